/** Matches numbers, addresses and ids. Group 1 captures an HTTP or SMTP status code, but no duration such as `451 ms`. */
const NUMBERS = /(\b[45]\d\d\b(?!\.\d| ?m?s\b))|\b[0-9a-f]{8}[0-9a-f-]*\b|\d+(?:[.:]\d+)*/gi;

/** Masks the parts of a failure reason that differ between tasks: `550 mailbox 7 is full` becomes `550 mailbox … is full`. */
export const reasonKind = (reason: string | null): string =>
  (reason ?? '').replace(NUMBERS, (_, status?: string) => status ?? '…');
