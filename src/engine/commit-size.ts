/**
 * Estimates the size of a commit, which a remote store limits. Large payloads and results are written before the commit
 * (see `state/content-write-ahead.ts`), so they count only up to a cap.
 */
import { KNOBS } from '../core/knobs.ts';
import type { Change } from '../storage/store.ts';

/** The estimated size of a row's key and short columns. */
const ROW_BYTES = 300;
const TEXTS = ['metadata', 'history', 'reason', 'messageId', 'key'] as const;
const CONTENTS = ['payload', 'result', 'progress'] as const;

type Columns = Readonly<Partial<Record<string, string | Uint8Array | null>>>;

/**
 * Estimates the bytes that these changes add to a commit. Texts are measured as JSON, where a control character takes
 * six bytes.
 */
export function inlineBytesOf(changes: readonly Change[]): number {
  let bytes = changes.length * ROW_BYTES;
  for (const change of changes) {
    const [before, after] = [change.before, change.after] as unknown as readonly [Columns | null, Columns | null];
    if (after === null) continue;
    for (const column of TEXTS) {
      const text = after[column];
      if (text && text !== before?.[column]) bytes += Buffer.byteLength(JSON.stringify(text));
    }
    for (const column of CONTENTS) {
      const content = after[column];
      if (content && content !== before?.[column]) bytes += Math.min(content.length, KNOBS.largeInLargeRecordBytes);
    }
  }
  return bytes;
}
