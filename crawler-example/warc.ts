/** The format WARC 1.1 (ISO 28500), in which web archives keep pages. Each record is a gzip member of its own. */
import { randomUUID } from 'node:crypto';
import { STATUS_CODES } from 'node:http';
import { gzipSync } from 'node:zlib';
import type { Answer } from './fetch.ts';

/** These headers describe the transfer. They are wrong for the stored body, which is decoded. */
const TRANSFER_HEADERS = ['content-encoding', 'content-length', 'transfer-encoding'];

export function warcRecord(url: string, { status, headers, body, isTruncated }: Answer): Buffer {
  const kept = Object.entries(headers).filter(([name]) => !TRANSFER_HEADERS.includes(name));
  const http = headerBlock([
    `HTTP/1.1 ${status} ${STATUS_CODES[status] ?? ''}`,
    ...kept.flatMap(([name, values = []]) => [values].flat().map((value) => `${name}: ${value}`)),
    `content-length: ${body.length}`,
  ]);
  const warc = headerBlock([
    'WARC/1.1',
    'WARC-Type: response',
    `WARC-Record-ID: <urn:uuid:${randomUUID()}>`,
    `WARC-Date: ${new Date().toISOString()}`,
    `WARC-Target-URI: ${url}`,
    // The crawler reads no body of a redirect or an error.
    ...(isTruncated || status >= 300 ? [`WARC-Truncated: ${isTruncated ? 'length' : 'unspecified'}`] : []),
    'Content-Type: application/http; msgtype=response',
    `Content-Length: ${http.length + body.length}`,
  ]);
  return gzipSync(Buffer.concat([warc, http, body, Buffer.from('\r\n\r\n')]));
}

/** undici decodes headers as Latin-1, so this restores their bytes. */
const headerBlock = (lines: readonly string[]): Buffer => Buffer.from(`${lines.join('\r\n')}\r\n\r\n`, 'latin1');
