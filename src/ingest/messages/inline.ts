import type { Contents, Message } from '../ports.ts';

/** The `source` of an input whose data is in the message: a JSON value, or bytes as base64. */
export type Inline = { readonly value: unknown } | { readonly base64: string };

/** The preprocessor for messages that carry their own data. `payloads()` reads that data. */
export function inline({ id, payload }: Pick<Message, 'id' | 'payload'>): Contents {
  const source =
    payload instanceof Uint8Array ? { base64: Buffer.from(payload).toString('base64') } : { value: payload };
  return { inputs: [{ identity: ['message', id], name: `message ${id}`, source }] };
}
