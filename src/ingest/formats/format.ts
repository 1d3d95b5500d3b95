import type { Step } from '../ports.ts';
import type { Content } from '../readers/content.ts';

/** Parses records from bytes, beginning at `content.from`. */
export type Format<R> = (content: Content) => AsyncIterable<readonly Step<R>[]>;

/** The size limit of one record. Several records must fit into memory at once. */
export const RECORD_BYTES = 16 * 1024 * 1024;
