/** Status codes of HTTP and SMTP, or else addresses, ids and other numbers. `451 ms` is no status code. */
const NUMBERS = /(\b[45]\d\d\b(?!\.\d| ?m?s\b))|\b[0-9a-f]{8}[0-9a-f-]*\b|\d+(?:[.:]\d+)*/gi;

/** A reason without the parts that differ from task to task. `550 mailbox 7 is full` becomes `550 mailbox … is full`. */
export const reasonKind = (reason: string | null): string =>
  (reason ?? '').replace(NUMBERS, (_, status?: string) => status ?? '…');
