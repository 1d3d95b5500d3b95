/** How JSON carries bytes: the field `payload` becomes `payloadBase64`. Server and clients share this code. */
import type { PresentWorker } from './present-workers.ts';

/** Fields that may be a JSON value or bytes. */
export const BYTES_FIELDS = ['payload', 'progress', 'result', 'position'] as const;
type Field = (typeof BYTES_FIELDS)[number];
/** Pairs each field with the name of its base64 form. */
const NAMES = BYTES_FIELDS.map((field) => [field, `${field}Base64`] as const);

/** An object in its JSON form. */
export type OnWire<T> = Omit<T, Field> & {
  readonly [F in Field & keyof T]?: Exclude<T[F], Uint8Array>;
} & { readonly [F in Field & keyof T as `${F}Base64`]?: string };

export function toWire<T extends object>(item: T): OnWire<T> {
  let wire = item as Record<string, unknown>;
  for (const [field, name] of NAMES) {
    const value = wire[field];
    if (!(value instanceof Uint8Array)) continue;
    const { [field]: _, ...rest } = wire;
    const bytes = Buffer.from(value.buffer, value.byteOffset, value.byteLength);
    wire = { ...rest, [name]: bytes.toString('base64') };
  }
  return wire as OnWire<T>;
}

export function fromWire<T extends object>(wire: object): T {
  let item = wire as Record<string, unknown>;
  for (const [field, name] of NAMES) {
    const text = item[name];
    if (typeof text !== 'string') continue;
    const { [name]: _, ...rest } = item;
    item = { ...rest, [field]: new Uint8Array(Buffer.from(text, 'base64')) };
  }
  return item as T;
}

/** The path at which a server answers its peers, the other servers of the same store. */
export const PEER_PATH = '/internal/peers';
export const PEER_CONTENT_TYPE = 'application/vnd.ebbmark.peer';
/** The header with the id of the API key whose call a peer forwards. */
export const PEER_KEY_HEADER = 'ebbmark-key-id';
/**
 * The header that names the operation of a forwarded call. The URL path does not always tell it, because all calls that
 * go to every peer share one RPC method, `share`.
 */
export const PEER_OPERATION_HEADER = 'ebbmark-operation';

/** Answers calls of peers. */
export interface PeerAnswers {
  /** The workers that are connected to this server, once for each connection. */
  readonly present: PresentWorker[];
  /** Whether the secret matches this server's secret. Peers read the secret from the database. */
  knows(secret: string): boolean;
  /** Handles one call of a peer. Returns the response body, and a callback that runs if sending the body fails. */
  answer(
    method: string,
    body: Uint8Array,
    signal: AbortSignal,
  ): Promise<{ readonly body: Uint8Array; readonly unsent: () => void }>;
}
