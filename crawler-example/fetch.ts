/** One GET request, with limits on its time, its size and its address. The caller follows redirects. */
import { pipeline, type Readable } from 'node:stream';
import { createGunzip } from 'node:zlib';
import { Agent, request } from 'undici';
import { AddressRefused, guardedConnector } from './address-guard.ts';
import { normaliseUrl } from './url.ts';

/** The name of the crawler in its user agent and in robots.txt. */
export const PRODUCT = 'ebbmark-crawler';
const MAX_RETRY_AFTER_MS = 3_600_000;

export interface FetchOptions {
  readonly contact?: string;
  readonly allowPrivate?: boolean;
  /** For the whole fetch, so that a slow trickle ends, too. */
  readonly timeoutMs?: number;
}

export interface Answer {
  readonly status: number;
  readonly headers: NodeJS.Dict<string | string[]>;
  /** The normalised target of a redirect. */
  readonly location: string | null;
  /** The first `maxBytes` after decompression. */
  readonly body: Buffer;
}

/** @throws FetchError, also for the statuses 408, 429 and 5xx */
export type Get = (url: string, options?: { maxBytes?: number; signal?: AbortSignal | undefined }) => Promise<Answer>;

export class FetchError extends Error {
  constructor(
    message: string,
    readonly remedy: 'retry' | 'pause-host' | 'none',
    readonly retryAfterMs: number | null = null,
  ) {
    super(message);
  }
}

export function newGet({ contact, allowPrivate, timeoutMs = 60_000 }: FetchOptions): Get {
  const dispatcher = new Agent({ connect: guardedConnector(allowPrivate) });
  const sent = { 'user-agent': `${PRODUCT}/0.1${contact ? ` (+${contact})` : ''}`, 'accept-encoding': 'gzip' };
  return async (url, { maxBytes = 5 * 1024 * 1024, signal: lost } = {}) => {
    const timeout = AbortSignal.timeout(timeoutMs);
    const signal = AbortSignal.any(lost ? [timeout, lost] : [timeout]);
    try {
      const { statusCode: status, headers, body } = await request(url, { dispatcher, headers: sent, signal });
      const isSuccess = status < 300;
      if (!isSuccess) await body.dump();
      if (status >= 500 || status === 429 || status === 408) {
        const waitMs = parseRetryAfter(String(headers['retry-after']), Date.now());
        throw new FetchError(`status ${status}`, status === 429 || waitMs !== null ? 'pause-host' : 'retry', waitMs);
      }
      const location = !isSuccess && status < 400 && headers.location ? normaliseUrl(`${headers.location}`, url) : null;
      const encoding = String(headers['content-encoding'] || 'identity').toLowerCase();
      return { status, headers, location, body: isSuccess ? await read(body, encoding, maxBytes) : Buffer.alloc(0) };
    } catch (error) {
      lost?.throwIfAborted();
      if (error instanceof FetchError) throw error;
      if (error instanceof AddressRefused) throw new FetchError(error.message, 'none');
      const { code, message } = error as NodeJS.ErrnoException;
      throw new FetchError(timeout.aborted ? 'timeout' : (code ?? message), 'retry');
    }
  };
}

/** zlib waits until each chunk is read, so a compression bomb stops at the limit. */
async function read(body: Readable, encoding: string, maxBytes: number): Promise<Buffer> {
  const chunks: Buffer[] = [];
  let bytes = 0;
  for await (const chunk of encoding === 'gzip' ? pipeline(body, createGunzip(), () => {}) : body) {
    if (encoding !== 'gzip' && encoding !== 'identity') throw new FetchError('unknown content-encoding', 'none');
    chunks.push(chunk);
    bytes += chunk.length;
    if (bytes >= maxBytes) break;
  }
  return Buffer.concat(chunks, Math.min(bytes, maxBytes));
}

/** Reads seconds or a date (RFC 9110 §10.2.3). @returns milliseconds from now, or null if the text is invalid */
export function parseRetryAfter(text: string, now: number): number | null {
  const ms = /^\d+$/.test(text) ? Number(text) * 1000 : /^[a-z]{3}/i.test(text) ? Date.parse(text) - now : Number.NaN;
  return Number.isNaN(ms) ? null : Math.min(Math.max(0, ms), MAX_RETRY_AFTER_MS);
}
