/**
 * Fetches one URL. Everything has a limit: the times to connect, to the headers and in total, and the size of the body before and
 * after decompression. address-guard.ts limits the addresses. Redirects are returned, not followed, because each target must first
 * pass the scope and robots.txt.
 */
import { createHash } from 'node:crypto';
import type { Readable } from 'node:stream';
import { createBrotliDecompress, createGunzip, createInflate, constants as zlib } from 'node:zlib';
import { Agent } from 'undici';
import { AddressRefused, type GuardOptions, guardedConnector } from './address-guard.ts';

export interface FetcherOptions extends GuardOptions {
  readonly userAgent: string;
  /** The time limit for the response headers, in milliseconds. */
  readonly headersTimeoutMs: number;
  /** The time limit for the whole fetch, in milliseconds. It also stops servers that send very slowly. */
  readonly totalTimeoutMs: number;
  /** The most connections to one origin. */
  readonly connections: number;
}

export interface GetOptions {
  /** The largest body, both compressed and decompressed. */
  readonly maxBytes: number;
  /** What happens if the body is larger: `refuse` returns `too-large`, `cut` returns the first part. */
  readonly over: 'refuse' | 'cut';
  /** Whether to return the body. Otherwise only its length and hash are returned. */
  readonly keep: (contentType: string) => boolean;
  readonly signal?: AbortSignal;
}

export interface FetchedResponse {
  readonly kind: 'response';
  readonly status: number;
  /** The values of a header. */
  readonly header: (name: string) => readonly string[];
  /** Null if `keep` was false. */
  readonly body: Buffer | null;
  /** The size of the decompressed body. */
  readonly bytes: number;
  /** SHA-256 of the decompressed body, in hex. */
  readonly hash: string;
}

export type FetchFailure =
  /** The body is longer than allowed. */
  | { readonly kind: 'too-large'; readonly status: number }
  /** The address is not allowed. A retry would not help. */
  | { readonly kind: 'refused'; readonly reason: string }
  /** The caller's signal was aborted. */
  | { readonly kind: 'aborted' }
  /** There was no usable response: an error of DNS, connection, TLS or protocol, or a timeout. */
  | { readonly kind: 'network'; readonly reason: string; readonly retry: boolean };

export type FetchOutcome = FetchedResponse | FetchFailure;

/** The body of a redirect or an error is not needed. A short one is read anyway, to keep the connection open. */
const ERROR_BODY: GetOptions = { maxBytes: 64 * 1024, over: 'cut', keep: () => false };

/** The most Content-Encodings in a row. More would be an attack. */
const CODINGS = 2;

export class Fetcher {
  readonly #agent: Agent;
  readonly #options: FetcherOptions;

  constructor(options: FetcherOptions) {
    this.#options = options;
    this.#agent = new Agent({
      connect: guardedConnector(options),
      connections: options.connections,
      pipelining: 1,
      headersTimeout: options.headersTimeoutMs,
      bodyTimeout: options.headersTimeoutMs,
    });
  }

  /** @param url a normalised URL */
  async get(url: string, options: GetOptions): Promise<FetchOutcome> {
    const target = new URL(url);
    const timeout = AbortSignal.timeout(this.#options.totalTimeoutMs);
    const signal = options.signal === undefined ? timeout : AbortSignal.any([timeout, options.signal]);
    try {
      const response = await this.#agent.request({
        origin: target.origin,
        path: target.pathname + target.search,
        method: 'GET',
        headers: {
          'user-agent': this.#options.userAgent,
          accept: 'text/html,application/xhtml+xml;q=0.9,*/*;q=0.5',
          'accept-encoding': 'gzip, br, deflate',
        },
        signal,
      });
      const header = (name: string): readonly string[] => {
        const value = response.headers[name];
        return value === undefined ? [] : typeof value === 'string' ? [value] : value;
      };
      const bounds = response.statusCode >= 200 && response.statusCode < 300 ? options : ERROR_BODY;
      const read = await readBody(response.body, header, bounds);
      if (read === 'too-large') return { kind: 'too-large', status: response.statusCode };
      if (read === 'unreadable') return { kind: 'network', reason: 'unknown content-encoding', retry: false };
      return { kind: 'response', status: response.statusCode, header, ...read };
    } catch (error) {
      if (options.signal?.aborted) return { kind: 'aborted' };
      if (timeout.aborted) return { kind: 'network', reason: 'timeout', retry: true };
      return failureOf(error);
    }
  }

  /** Cancels running fetches. */
  async close(): Promise<void> {
    await this.#agent.destroy();
  }
}

type Header = (name: string) => readonly string[];

/** Reads a body up to its end or its limit. Afterwards, the stream is finished or destroyed. */
async function readBody(
  body: Readable,
  header: Header,
  options: GetOptions,
): Promise<Pick<FetchedResponse, 'body' | 'bytes' | 'hash'> | 'too-large' | 'unreadable'> {
  // A stream that is destroyed early emits an error. Nobody needs it.
  body.on('error', () => {});
  let plain: Readable = body;
  try {
    const length = Number(header('content-length')[0]);
    if (options.over === 'refuse' && length > options.maxBytes) return 'too-large';
    const decoded = decode(body, header('content-encoding').join(','));
    if (decoded === null) return 'unreadable';
    plain = decoded;
    let wire = 0;
    if (plain !== body) body.on('data', (chunk: Buffer) => (wire += chunk.length));

    const keep = options.keep(header('content-type')[0] ?? '');
    const kept: Buffer[] = [];
    const hash = createHash('sha256');
    let bytes = 0;
    for await (const piece of plain) {
      let chunk = piece as Buffer;
      const over = bytes + chunk.length > options.maxBytes || wire > options.maxBytes;
      if (over && options.over === 'refuse') return 'too-large';
      if (over) chunk = chunk.subarray(0, options.maxBytes - bytes);
      bytes += chunk.length;
      hash.update(chunk);
      if (keep) kept.push(chunk);
      if (over) break;
    }
    return { body: keep ? Buffer.concat(kept) : null, bytes, hash: hash.digest('hex') };
  } finally {
    plain.destroy();
    body.destroy();
  }
}

/**
 * Decompresses a body. zlib returns about 64 KiB at a time, and waits until they are read. So a compression bomb is
 * stopped soon after the limit.
 */
function decode(body: Readable, encoding: string): Readable | null {
  const codings = encoding
    .toLowerCase()
    .split(',')
    .map((coding) => coding.trim())
    .filter((coding) => coding !== '' && coding !== 'identity');
  if (codings.length > CODINGS) return null;
  let stream = body;
  for (const coding of codings.reverse()) {
    const decoder = decoderOf(coding);
    if (decoder === null) return null;
    const source = stream;
    source.once('error', (error) => decoder.destroy(error));
    decoder.once('close', () => source.destroy());
    stream = source.pipe(decoder);
    stream.on('error', () => {});
  }
  return stream;
}

function decoderOf(coding: string) {
  // Like browsers, accepts a compressed body whose end is missing.
  const lenient = { finishFlush: zlib.Z_SYNC_FLUSH };
  if (coding === 'gzip' || coding === 'x-gzip') return createGunzip(lenient);
  if (coding === 'deflate') return createInflate(lenient);
  if (coding === 'br') return createBrotliDecompress({ finishFlush: zlib.BROTLI_OPERATION_FLUSH });
  return null;
}

/** Errors that a retry would not solve: invalid certificates, and responses that are not HTTP. */
const FINAL = /CERT|SELF_SIGNED|ERR_TLS|UNABLE_TO_|HPE_|HEADERS_OVERFLOW|Z_DATA|Z_BUF|ERR_BROTLI|INVALID_ARG/;

function failureOf(error: unknown): FetchFailure {
  const inner = error instanceof AggregateError ? (error.errors[0] as unknown) : error;
  if (inner instanceof AddressRefused) return { kind: 'refused', reason: inner.message };
  const { code, message, name } = inner as NodeJS.ErrnoException;
  const reason = String(code ?? message ?? inner).slice(0, 200);
  return { kind: 'network', reason, retry: !FINAL.test(reason) && name !== 'HTTPParserError' };
}
