/**
 * Reads JSON bodies: bounded, decompressed, and strict. A payload must be stored exactly as the caller sent it, so a
 * body that JSON.parse would change is refused.
 */
import { isUtf8 } from 'node:buffer';
import { type Readable, Writable } from 'node:stream';
import zlib from 'node:zlib';
import type { FastifyInstance, FastifyRequest } from 'fastify';
import { JSON_DEPTH } from '../../core/bounds.ts';
import { QueueError } from '../../core/errors.ts';
import type { Admission } from '../overload/admission.ts';
import { MAX_ITEMS, MAX_NAME_BYTES, MAX_PARTS, numberFault, STEP_BYTES, structureFault } from './json-checks.ts';

/** A body may decompress to this size regardless of its compression ratio. */
const FREE_BYTES = 1024 * 1024;
/** The maximum compression ratio of a body above FREE_BYTES. JSON seldom compresses better than 20 to 1. */
const MAX_GROWTH = 100;

type Done = (error: Error | null, body?: unknown) => void;
type JsonParser = (request: FastifyRequest, text: string, done: Done) => void;

/** Makes the server read `application/json`, and refuse every other type. */
export function readsJson(app: FastifyInstance): void {
  // Refuses the keys `__proto__` and `constructor.prototype`, to prevent prototype pollution.
  const parse = app.getDefaultJsonParser('error', 'error') as unknown as JsonParser;
  app.removeAllContentTypeParsers();
  app.addContentTypeParser('application/json', (request, _payload, done: Done) => {
    const charset = /;\s*charset\s*=\s*"?([^";\s]+)/i.exec(request.headers['content-type'] ?? '')?.[1];
    if (charset !== undefined && !/^utf-?8$/i.test(charset)) {
      done(new QueueError('unsupported-media-type', `The charset is ${charset}, but JSON must be UTF-8 (RFC 8259)`));
      return;
    }
    readBytes(request, (error, bytes) => {
      if (error) done(error);
      else request.admission.scheduleSteps(parseJson(request, bytes as Buffer, parse), done);
    });
  });
}

/** Makes the routes of a scope accept raw bytes of the given content type. */
export function readsBytes(scope: FastifyInstance, type: string): void {
  scope.addContentTypeParser(type, (request, _payload, done: Done) => readBytes(request, done));
}

/** Parses a body. A large one takes several steps, because 8 MB of numbers need half a second. @throws QueueError */
function* parseJson(request: FastifyRequest, bytes: Buffer, parse: JsonParser): Generator<void, unknown> {
  // An empty body counts as absent. Validation refuses it if the route needs a body.
  if (bytes.length === 0) return undefined;
  const isLarge = bytes.length > STEP_BYTES;
  const refusal = refusalOfBytes(bytes);
  if (refusal !== null) throw refusal;
  const text = bytes.toString('utf8');
  request.admission.parses(text);
  if (isLarge) yield;
  let body: unknown;
  // Fastify's parser calls back synchronously. `body` stays undefined only if parsing has failed.
  parse(request, text, (_error, parsed) => (body = parsed));
  if (isLarge) yield;
  if (body === undefined) throw invalidBody(faultOf(text));
  const fault = yield* numberFault(bytes);
  if (fault !== null) throw invalidBody(NUMBER_FAULTS[fault]);
  return body;
}

const invalidBody = (message: string): QueueError => new QueueError('invalid-input', `body: ${message}`);

function refusalOfBytes(bytes: Buffer): QueueError | null {
  if (!isUtf8(bytes)) return invalidBody('it is not valid UTF-8');
  const fault = structureFault(bytes);
  if (fault === 'deep') return invalidBody(`it nests arrays and objects more than ${JSON_DEPTH} levels deep`);
  if (fault === 'long')
    return invalidBody(`a field's name has more than ${MAX_NAME_BYTES} bytes; for example: make that text a value`);
  return fault === 'many' ? new QueueError('body-too-large', TOO_MANY) : null;
}

const TOO_MANY = `The body has more than ${MAX_PARTS.toLocaleString('en-US')} arrays, objects and fields, or more than ${MAX_ITEMS.toLocaleString('en-US')} values; send fewer tasks in one call`;

const NUMBER_FAULTS = {
  infinite: 'a number is outside the range of a 64-bit float (±1.8e308); for example: send it as a string, "1e999"',
  rounded:
    'an integer beyond 2^53 would lose digits in a 64-bit float; for example: send it as a string, "9007199254740993"',
};

function faultOf(text: string): string {
  try {
    JSON.parse(text);
    return 'the keys "__proto__" and "constructor" with "prototype" are not allowed';
  } catch (error) {
    return `it is not valid JSON: ${(error as Error).message}`;
  }
}

/** Reads and decompresses a body, within the memory budget of its request. */
function readBytes({ raw, admission }: FastifyRequest, done: (error: Error | null, bytes?: Buffer) => void): void {
  const encoding = raw.headers['content-encoding']?.trim().toLowerCase() ?? 'identity';
  const newDecompressor = DECOMPRESSORS.get(encoding);
  if (newDecompressor === undefined) {
    const detail = `The server does not read the Content-Encoding ${encoding}; send gzip, deflate, or none`;
    done(new QueueError('unsupported-encoding', detail));
    return;
  }
  admission.readsBody();
  const decompressor = newDecompressor?.() ?? null;
  const admit = (length: number): void => {
    admission.hasBody(length);
    if (decompressor === null || length <= Math.max(FREE_BYTES, decompressor.bytesWritten * MAX_GROWTH)) return;
    const detail = `The decompressed body is more than ${MAX_GROWTH} times as large as what was sent; send it uncompressed, or in parts`;
    throw new QueueError('body-too-large', detail);
  };
  if (decompressor !== null) raw.pipe(inTurns(decompressor, admission));
  collect({ raw, admission }, decompressor ?? raw, admit, done);
  // Destroys the decompressor when the request is over. If the whole body has already arrived, a disconnect raises no
  // stream error. Without this, the body would stay queued for decompression, in memory that no budget counts (Q10).
  if (decompressor !== null) admission.whenOver(() => decompressor.destroy(new Error('the request is over')));
}

/**
 * Makes a stream that feeds a decompressor. All requests of one API key together decompress only one chunk at a time. A
 * crafted body takes 80 ms for each megabyte, so one key could otherwise occupy Node's whole thread pool (Q10).
 */
function inTurns(decompressor: Decompressor, admission: Admission): Writable {
  const closing = new AbortController();
  let endWrite = (): void => {};
  // A failed decompressor never calls the callback of `write`. So `close` ends the pending write, which would otherwise
  // block the key's other bodies.
  decompressor.once('close', () => {
    closing.abort();
    endWrite();
  });
  const write = (chunk: Buffer): Promise<void> =>
    new Promise((resolve) => {
      endWrite = resolve;
      decompressor.write(chunk, () => resolve());
    });
  return new Writable({
    write(chunk: Buffer, _encoding, done) {
      const next = (): void => done();
      admission.decompresses(() => write(chunk), closing.signal).then(next, next);
    },
    final: (done) => void decompressor.end(() => done()),
  });
}

/**
 * Buffers a body from `source`. Calls `admit` with the size so far after each chunk; `admit` throws to refuse the body.
 */
function collect(
  { raw, admission }: Pick<FastifyRequest, 'raw' | 'admission'>,
  source: Readable,
  admit: (length: number) => void,
  done: (error: Error | null, bytes?: Buffer) => void,
): void {
  const chunks: Buffer[] = [];
  let [length, compressedLength] = [0, 0];
  let finished = false;
  const finish = (error: Error | null, bytes?: Buffer): void => {
    if (finished) return;
    finished = true;
    source.off('data', onData);
    raw.off('data', onCompressed);
    // Frees the chunks now, because the listeners that stay attached still reference them. Otherwise the chunks would
    // stay in memory until the connection closes, long after the request has released its budget (Q10).
    chunks.length = 0;
    if (error) {
      if (source !== raw) {
        raw.unpipe();
        source.destroy();
      }
      // Discards the rest of the body, so that the answer arrives and the connection stays usable.
      raw.resume();
    }
    done(error, bytes);
  };
  const fail = () => finish(invalidBody('it ended early, or does not fit its Content-Encoding'));
  const onData = (chunk: Buffer): void => {
    length += chunk.length;
    try {
      admit(length);
      chunks.push(chunk);
    } catch (error) {
      finish(error as Error);
    }
  };
  // Applies the body limit to the compressed bytes too, because an endless stream can decompress to nothing.
  const onCompressed = (chunk: Buffer): void => {
    compressedLength += chunk.length;
    try {
      admission.hasBody(compressedLength);
    } catch (error) {
      finish(error as Error);
    }
  };
  source.on('data', onData);
  source.on('end', () => finish(null, chunks.length === 1 ? chunks[0] : Buffer.concat(chunks, length)));
  source.on('error', fail);
  // Listens for errors on `raw` too, because `pipe` does not pass a connection's error on to the decompressor.
  if (source !== raw) raw.on('error', fail).on('data', onCompressed);
}

type Decompressor = zlib.Gunzip | zlib.Inflate;

/**
 * A decompressor factory for each Content-Encoding. Null means that the body is not compressed. Brotli is absent,
 * because a body of 26 bytes can make its decoder fill a window of 16 MiB.
 */
const DECOMPRESSORS: ReadonlyMap<string, (() => Decompressor) | null> = new Map([
  ['identity', null],
  ['gzip', () => zlib.createGunzip()],
  ['x-gzip', () => zlib.createGunzip()],
  ['deflate', () => zlib.createInflate()],
]);
