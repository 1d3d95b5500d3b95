/**
 * A bounded request limits the pieces in which its body arrives (Q10). Node makes a Buffer for each TCP read. So a body
 * in pieces of one byte would take 200 times its size in memory, and seconds to read or discard.
 *
 * Node joins the HTTP chunks of one read, but parsing them still takes time. So the bytes that frame the chunks are
 * limited too.
 */
import { IncomingMessage } from 'node:http';
import { QueueError } from '../../core/errors.ts';
import { lastAnswer } from '../errors/lingering-close.ts';

/** A body may arrive in 4,096 pieces, plus one per 512 bytes. Usual TCP segments are larger than 512 bytes. */
const PIECES = { free: 4_096, bytes: 512 };
/**
 * The framing of HTTP chunks (size lines and line breaks) may take `freeBytes`, plus `share` of the body's size.
 * `freeBytes` is generous, because the measured framing can include up to 64 KiB of the next request.
 */
const FRAMING = { freeBytes: 128 * 1024, share: 1 / 8 };
/** `push` passes on a body's first 64 pieces unchanged. After that, it joins up to 64 small pieces into one Buffer. */
const JOINED_PIECES = 64;

const TOO_MANY_PIECES = lastAnswer(
  new QueueError(
    'body-too-large',
    `The body comes in thousands of tiny pieces; send it at once, or in chunks of at least ${PIECES.bytes} bytes`,
  ),
);

export class BoundedRequest extends IncomingMessage {
  readonly #unjoined: Buffer[] = [];
  readonly #readBefore = this.socket.bytesRead;
  #hasTooManyPieces = false;
  #pieces = 0;
  #bytes = 0;

  /** Node's parser calls this with each piece of the body, and with null at its end. */
  override push(piece: Buffer | null): boolean {
    if (this.#hasTooManyPieces) return false;
    if (piece === null) {
      if (this.#unjoined.length > 0) this.#pushJoined();
      return super.push(null);
    }
    this.#pieces++;
    this.#bytes += piece.length;
    this.#hasTooManyPieces = this.#exceedsLimits();
    if (this.#hasTooManyPieces) {
      // Destroys the socket at once. Reading on until the client closes would mean parsing all remaining pieces.
      if (this.socket.writable) this.socket.write(TOO_MANY_PIECES);
      this.socket.destroy();
      return false;
    }
    if (this.#pieces <= JOINED_PIECES) return super.push(piece);
    this.#unjoined.push(piece);
    return (piece.length < PIECES.bytes && this.#unjoined.length < JOINED_PIECES) || this.#pushJoined();
  }

  /** Replaces the private method by which Node discards an unread body, because that method bypasses `push`. */
  _dump(): void {
    this.removeAllListeners('data').resume();
  }

  #exceedsLimits(): boolean {
    if (this.#pieces > PIECES.free + this.#bytes / PIECES.bytes) return true;
    const framingBytes = this.socket.bytesRead - this.#readBefore - this.#bytes;
    return framingBytes > FRAMING.freeBytes + FRAMING.share * this.#bytes && 'transfer-encoding' in this.headers;
  }

  #pushJoined(): boolean {
    const pieces = this.#unjoined.splice(0);
    return super.push(pieces.length === 1 ? pieces[0] : Buffer.concat(pieces));
  }
}
