import { hash } from 'node:crypto';
import { Agent, type Dispatcher, request } from 'undici';
import { UnrecoverableError } from '../../client/errors.ts';
import { checkFields } from '../../core/fields.ts';
import type { Reader } from '../ports.ts';
import { MissingError, READER_OPTIONS, type ReaderOptions, readerOf } from './by-location.ts';

export interface HttpOptions<R> extends ReaderOptions<R> {
  /**
   * Sent with each request, for example `{ authorization: 'Bearer …' }`, but not after a redirect to another origin.
   */
  readonly headers?: Readonly<Record<string, string>>;
}

interface Answer extends Dispatcher.ResponseData {
  /** The path at which the redirects have ended. Null: there was no redirect. */
  readonly target: string | null;
}

const REDIRECTS = [300, 301, 302, 303, 307, 308];
const MAX_REDIRECTS = 5;

/**
 * Reads http and https addresses. It fetches any address that a message names, and sends `headers` there. So accept
 * messages only from trusted senders.
 */
export function http<R>(options: HttpOptions<R>): Reader<R> {
  checkFields(options, '', 'options of http', new Set([...READER_OPTIONS, 'headers']), '{"format": ndjson()}');
  const dispatcher = new Agent({ allowH2: false });
  return readerOf(options, ({ uri }, signal) => async (offset, tag) => {
    if (!/^https?:/i.test(uri) || !URL.canParse(uri)) {
      throw new UnrecoverableError(`${uri} is not an http address; for example: https://example.org/a.csv`);
    }
    const get = async (from: number, url = new URL(uri), redirects = 0): Promise<Answer> => {
      const headers = {
        // Sends the user's headers only to the original origin, because any of them may hold a secret.
        // undici's built-in redirects would strip only `authorization` and `cookie`.
        ...(url.origin === new URL(uri).origin && options.headers),
        // Offsets count stored bytes, so the server must not compress the response.
        'accept-encoding': 'identity',
        ...(from > 0 && { range: `bytes=${from}-` }),
      };
      const answer = await request(url, { dispatcher, signal, headers });
      const [location] = [answer.headers.location].flat();
      if (!REDIRECTS.includes(answer.statusCode) || !location || redirects === MAX_REDIRECTS)
        return { ...answer, target: redirects === 0 ? null : url.pathname };
      await answer.body.dump();
      // Re-decodes the Location header: servers send raw UTF-8, which undici has decoded as Latin-1.
      return get(from, new URL(Buffer.from(location, 'latin1').toString(), url), redirects + 1);
    };
    // Starts one byte early, because a server refuses a range that begins exactly at the end of the content.
    const start = Math.max(0, offset - 1);
    let answer = await get(start);
    // Refetches from byte 0 if the answer to a range request is unreliable. A 206 with only a part of the range would
    // look like the end of the content. A 200 may hold either the range or the whole content.
    if (answer.statusCode === 206 ? !isRest(answer, start) : answer.statusCode === 200 && start > 0) {
      await answer.body.dump();
      answer = await get(0);
    }
    const found = versionOf(answer);
    const error = errorOf(uri, answer, start, tag !== '' && tag !== found);
    if (error === null) {
      const isWeak = String(answer.headers.etag).startsWith('W/');
      const encoding = answer.headers['content-encoding']?.toString();
      return { stream: answer.body, start: answer.statusCode === 206 ? start : 0, tag: found, isWeak, encoding };
    }
    await answer.body.dump();
    throw error;
  });
}

/** Whether a partial response has all bytes from `start` to the end of the content. */
function isRest({ headers }: Dispatcher.ResponseData, start: number): boolean {
  const [, first, last, length] = /^bytes (\d+)-(\d+)\/(\d+)$/i.exec(String(headers['content-range'])) ?? [];
  return Number(first) === start && Number(last) + 1 === Number(length);
}

function errorOf(uri: string, answer: Answer, start: number, isChanged: boolean): Error | null {
  const status = answer.statusCode;
  if (status === 404 || status === 410) return new MissingError(`${uri} answers ${status}: it does not exist.`);
  if (status === 416) return new MissingError(`${uri} has become shorter since reading began.`);
  if (status !== 200 && !(status === 206 && isRest(answer, start)))
    return new Error(`${uri} answers ${status}; 200 was expected.`);
  if (answer.target !== null && /^\s*text\/html\b/i.test(String(answer.headers['content-type']))) {
    return new Error(
      `${uri} redirects to the HTML page ${answer.target}, which may be a login or a maintenance page; if that is the file, send its own address.`,
    );
  }
  if (status === 200 && 'content-range' in answer.headers && !isRest(answer, 0))
    return new Error(`${uri} answers with only a part of its content.`);
  // Refuses a body that is neither sized nor chunked, because a broken connection would look like its normal end.
  if (!('content-length' in answer.headers || /chunked$/i.test(String(answer.headers['transfer-encoding'])))) {
    return new UnrecoverableError(
      `${uri} answers without Content-Length or chunks, so a cut download would look complete; download it, and read the file.`,
    );
  }
  return isChanged ? new MissingError(`${uri} has changed since reading began.`) : null;
}

/** The version of a page, URL-encoded. Empty if the server sends neither an ETag nor a usable Last-Modified. */
function versionOf({ headers, target }: Answer): string {
  // Ignores Last-Modified under `no-store`. Such a page is usually generated, and the header is just the time of the
  // request.
  const isGenerated = /\bno-store\b/i.test(String(headers['cache-control']));
  const version = encodeURIComponent(String(headers.etag ?? (isGenerated ? '' : (headers['last-modified'] ?? ''))));
  // After a redirect, the version includes the target's path, because two targets can share an ETag. It omits the host
  // and the query, which differ between mirrors and between signed URLs of one file.
  return version === '' || target === null ? version : `${version}-${hash('sha1', target, 'base64url')}`;
}
