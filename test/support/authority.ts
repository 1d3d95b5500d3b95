/** Creates valid and invalid TLS certificates in memory. */
import 'reflect-metadata';
import { webcrypto } from 'node:crypto';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import {
  BasicConstraintsExtension,
  ExtendedKeyUsage,
  ExtendedKeyUsageExtension,
  KeyUsageFlags,
  KeyUsagesExtension,
  SubjectAlternativeNameExtension,
  X509CertificateGenerator,
} from '@peculiar/x509';
import { tempDir } from './temp.ts';

const ALGORITHM = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' };
/** A key size that OpenSSL rejects as too weak. */
const WEAK = {
  name: 'RSASSA-PKCS1-v1_5',
  modulusLength: 512,
  publicExponent: new Uint8Array([1, 0, 1]),
  hash: 'SHA-256',
};
const DAY_MS = 86_400_000;

export interface Pair {
  readonly cert: string;
  readonly key: string;
}

export interface CertificateOptions {
  /** The certificate's extended key usages. Default: both. */
  readonly uses?: readonly ('server' | 'client')[];
  /** The start and the end of validity, in days from now. Default: yesterday to tomorrow. */
  readonly days?: readonly [number, number];
  /** The IP addresses in the certificate. Default: 127.0.0.1. */
  readonly addresses?: readonly string[];
  /** Uses a key that is too short. */
  readonly isWeak?: boolean;
}

export interface Authority {
  /** The authority's certificate. */
  readonly ca: string;
  issue(name: string, options?: CertificateOptions): Promise<Pair>;
}

const pem = (label: string, der: ArrayBuffer): string =>
  `-----BEGIN ${label}-----\n${Buffer.from(der).toString('base64').replace(/.{64}/g, '$&\n').trimEnd()}\n-----END ${label}-----\n`;

const newKeys = (isWeak = false) =>
  isWeak
    ? webcrypto.subtle.generateKey(WEAK, true, ['sign', 'verify'])
    : webcrypto.subtle.generateKey(ALGORITHM, true, ['sign', 'verify']);
const between = (from: number, to: number) => ({
  notBefore: new Date(Date.now() + from * DAY_MS),
  notAfter: new Date(Date.now() + to * DAY_MS),
});

/** Creates a certificate authority. */
export async function makeAuthority(name: string): Promise<Authority> {
  const keys = await newKeys();
  const own = await X509CertificateGenerator.createSelfSigned({
    name: `CN=${name}`,
    keys,
    signingAlgorithm: ALGORITHM,
    ...between(-1, 30),
    extensions: [
      new BasicConstraintsExtension(true, undefined, true),
      new KeyUsagesExtension(KeyUsageFlags.keyCertSign, true),
    ],
  });
  return {
    ca: pem('CERTIFICATE', own.rawData),
    async issue(subject, options = {}) {
      const { uses = ['server', 'client'], days: [from, to] = [-1, 1], addresses = ['127.0.0.1'] } = options;
      const { publicKey, privateKey } = await newKeys(options.isWeak);
      const certificate = await X509CertificateGenerator.create({
        subject: `CN=${subject}`,
        issuer: own.subject,
        publicKey,
        signingKey: keys.privateKey,
        signingAlgorithm: ALGORITHM,
        ...between(from, to),
        extensions: [
          new ExtendedKeyUsageExtension(
            uses.map((use) => (use === 'server' ? ExtendedKeyUsage.serverAuth : ExtendedKeyUsage.clientAuth)),
          ),
          new SubjectAlternativeNameExtension(addresses.map((value) => ({ type: 'ip', value }))),
        ],
      });
      return {
        cert: pem('CERTIFICATE', certificate.rawData),
        key: pem('PRIVATE KEY', await webcrypto.subtle.exportKey('pkcs8', privateKey)),
      };
    },
  };
}

/** Writes each text to a temporary file that only its owner can read. Returns the paths. */
export async function writeFiles<N extends string>(texts: Readonly<Record<N, string>>): Promise<Record<N, string>> {
  const directory = tempDir();
  const paths = {} as Record<N, string>;
  for (const name in texts) {
    paths[name] = join(directory, name);
    await writeFile(paths[name], texts[name], { mode: 0o600 });
  }
  return paths;
}
