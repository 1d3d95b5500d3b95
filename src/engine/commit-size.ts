/**
 * Estimates the size of a commit, which a remote store limits. Large payloads and results are written before the commit
 * (see `state/content-write-ahead.ts`), so they count only up to a cap.
 */
import { KNOBS } from '../core/knobs.ts';
import type { Change } from '../storage/store.ts';
import { jsonBytes } from './state/task-row.ts';

/**
 * The maximum size of one decision's changes. A store refuses a commit above 12 MiB, and with it the calls of all tenants
 * that share the commit. A larger decision fails alone instead (Q10).
 */
export const MAX_WRITTEN_BYTES = 10 * 1024 * 1024;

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
      if (typeof text === 'string' && text !== before?.[column]) bytes += jsonBytes(text);
    }
    for (const column of CONTENTS) {
      const content = after[column];
      if (!content || content === before?.[column]) continue;
      if (content.length >= KNOBS.largeInLargeRecordBytes) bytes += KNOBS.largeInLargeRecordBytes;
      else bytes += typeof content === 'string' ? jsonBytes(content) : content.length;
    }
  }
  return bytes;
}
