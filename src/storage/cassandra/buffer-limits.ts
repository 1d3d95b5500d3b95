/** The limits on the memory of rows that are durable in the journal, but not in the tables yet (Q10). */

import { KNOBS } from '../../core/knobs.ts';
import { heapSize } from '../../heap-size.ts';

/** An eighth of the heap. It caps the unwritten rows if the heap is too small for `KNOBS.unwrittenBytes`. */
const HEAP_SHARE_BYTES = Math.floor(heapSize() / 8);

/** The store refuses new tasks while the row buffer holds more unwritten bytes than this. */
export const maxUnwrittenBytes = (): number => Math.min(KNOBS.unwrittenBytes, HEAP_SHARE_BYTES);

/**
 * The engine throttles writes above this many unwritten bytes, to keep the row buffer below `maxUnwrittenBytes`.
 */
export const maxBacklogBytes = (): number => maxUnwrittenBytes() / 3;

/**
 * Reads of tasks wait while `RowBuffer.retainedBytes` exceeds this limit. It is above `maxUnwrittenBytes`, so workers
 * can still lease when publishers are already refused.
 */
export const maxRetainedBytes = (): number => 1.5 * maxUnwrittenBytes();

/** The limit for rows that the tables already have, but that stay buffered for a running read (`read-pins.ts`). */
export const maxPinnedBytes = (): number => Math.min(KNOBS.bufferPinBytes, HEAP_SHARE_BYTES / 4);

/** How many bytes of records a failover reads at a time. A whole journal can take hundreds of megabytes. */
export const replayPartBytes = (): number => maxUnwrittenBytes() / 4;
