/** Creates TLS certificates for a node and a client with openssl, and the key stores that Java needs. */
import { execFile } from 'node:child_process';
import { mkdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';

const run = promisify(execFile);

/** The password of the temporary Java key stores. */
export const STORE_PASSWORD = 'test-store';

export interface Certificates {
  /** The certificate of the authority that signed the node's and the client's certificates. */
  readonly ca: string;
  readonly cert: string;
  readonly key: string;
  /** The certificate of an unrelated authority. */
  readonly otherCa: string;
  /** The node's Java key store. */
  readonly keystore: string;
  readonly truststore: string;
}

/** @param address the IP address in the node's certificate */
export async function makeCertificates(directory: string, address: string): Promise<Certificates> {
  await mkdir(directory, { recursive: true });
  const at = (name: string): string => join(directory, name);
  const openssl = (...args: readonly string[]) => run('openssl', args);
  const newKey = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:prime256v1', '-nodes'];
  const days = ['-days', '2'];
  const makeCa = (name: string) =>
    openssl(
      'req',
      '-x509',
      ...newKey,
      ...days,
      '-subj',
      `/CN=${name}`,
      '-keyout',
      at(`${name}.key`),
      '-out',
      at(`${name}.crt`),
    );
  const sign = async (name: string, extension: string): Promise<void> => {
    await openssl('req', ...newKey, '-subj', `/CN=${name}`, '-keyout', at(`${name}.key`), '-out', at(`${name}.csr`));
    await writeFile(at(`${name}.ext`), extension);
    const signer = ['-CA', at('ca.crt'), '-CAkey', at('ca.key'), '-CAcreateserial', '-extfile', at(`${name}.ext`)];
    await openssl('x509', '-req', ...days, '-in', at(`${name}.csr`), ...signer, '-out', at(`${name}.crt`));
  };
  await makeCa('ca');
  await makeCa('other');
  await sign('node', `subjectAltName=IP:${address}\n`);
  await sign('client', 'extendedKeyUsage=clientAuth\n');
  const bundle = ['-inkey', at('node.key'), '-in', at('node.crt'), '-certfile', at('ca.crt')];
  await openssl(
    'pkcs12',
    '-export',
    ...bundle,
    '-name',
    'node',
    '-passout',
    `pass:${STORE_PASSWORD}`,
    '-out',
    at('keystore.p12'),
  );
  const store = ['-keystore', at('truststore.p12'), '-storetype', 'PKCS12', '-storepass', STORE_PASSWORD];
  await run('keytool', ['-importcert', '-noprompt', '-alias', 'ca', '-file', at('ca.crt'), ...store]);
  return {
    ca: at('ca.crt'),
    cert: at('client.crt'),
    key: at('client.key'),
    otherCa: at('other.crt'),
    keystore: at('keystore.p12'),
    truststore: at('truststore.p12'),
  };
}
