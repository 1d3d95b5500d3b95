/**
 * Checks whether a log (`-wal`) still has all committed transactions.
 *
 * After a crash, SQLite reads the log up to the first frame with a wrong checksum, and silently ignores the rest. It assumes
 * that the crash interrupted this transaction. But a frame that was damaged later looks the same, and acknowledged tasks may
 * follow it (promise Q1).
 *
 * The two can be told apart. Each commit is synced before the next one begins, so a crash interrupts only one transaction. Its
 * frames include at most one commit frame. Two commit frames after a bad frame mean damage. Damage in the last transaction
 * itself cannot be detected.
 *
 * Format: https://sqlite.org/fileformat2.html#the_write_ahead_log
 */
import { closeSync, openSync, readSync } from 'node:fs';

const HEADER_BYTES = 32;
const FRAME_HEADER_BYTES = 24;
/** The last bit gives the byte order of the checksum. */
const MAGIC = 0x377f0682;

type Sums = readonly [number, number];

interface LogContent {
  /** The damage of the log. Null: it has none. */
  readonly fault: string | null;
  /** The offset in the log of the last committed content of each page, by the number of the page. */
  readonly pages: ReadonlyMap<number, number>;
}

/** @returns the damage of the log, or null */
export function logFault(path: string): string | null {
  const descriptor = openSync(path, 'r');
  try {
    return readLog(descriptor).fault;
  } finally {
    closeSync(descriptor);
  }
}

export function readLog(descriptor: number): LogContent {
  const pages = new Map<number, number>();
  const uncommitted: (readonly [number, number])[] = [];
  const fault = faultOf(descriptor, (page, offset, isCommit) => {
    uncommitted.push([page, offset]);
    if (isCommit) for (const frame of uncommitted.splice(0)) pages.set(...frame);
  });
  return { fault, pages };
}

/** @param found called for each valid frame */
function faultOf(descriptor: number, found: (page: number, offset: number, isCommit: boolean) => void): string | null {
  const header = new DataView(new ArrayBuffer(HEADER_BYTES));
  if (readSync(descriptor, header, 0, HEADER_BYTES, 0) < HEADER_BYTES) return null;
  const magic = header.getUint32(0);
  // The file was extended just before a power failure, and never written. So it has no commits.
  if (magic === 0 && header.getUint32(24) === 0 && header.getUint32(28) === 0) return null;
  const isLittle = magic === MAGIC;
  const seed = checksum(header, 0, 24, [0, 0], isLittle);
  if (magic >>> 1 !== MAGIC >>> 1 || seed[0] !== header.getUint32(24) || seed[1] !== header.getUint32(28)) {
    return 'the header of its log (-wal) is wrong';
  }
  const pageSize = header.getUint32(8);
  const frame = new DataView(new ArrayBuffer(FRAME_HEADER_BYTES + pageSize));
  let sums: Sums | null = seed;
  let bad = 0;
  let commitsBehind = 0;
  for (let number = 0; ; number++) {
    const offset = HEADER_BYTES + number * frame.byteLength;
    if (readSync(descriptor, frame, 0, frame.byteLength, offset) < frame.byteLength) break;
    const isOfThisRound = frame.getUint32(8) === header.getUint32(16) && frame.getUint32(12) === header.getUint32(20);
    if (sums !== null) {
      sums = isOfThisRound ? checksum(frame, 0, 8, sums, isLittle) : null;
      if (sums !== null) sums = checksum(frame, FRAME_HEADER_BYTES, pageSize, sums, isLittle);
      if (sums?.[0] === frame.getUint32(16) && sums[1] === frame.getUint32(20)) {
        found(frame.getUint32(0), offset + FRAME_HEADER_BYTES, frame.getUint32(4) !== 0);
        continue;
      }
      sums = null;
      bad = number;
    }
    if (isOfThisRound && frame.getUint32(4) !== 0) commitsBehind++;
  }
  return commitsBehind < 2
    ? null
    : `frame ${bad} of its log (-wal) is wrong, and at least ${commitsBehind - 1} committed transactions stand behind it`;
}

/** The running checksum of SQLite, over pairs of words. */
function checksum(view: DataView, from: number, bytes: number, [a, b]: Sums, isLittle: boolean): Sums {
  let first = a | 0;
  let second = b | 0;
  for (let at = from; at < from + bytes; at += 8) {
    first = (first + view.getInt32(at, isLittle) + second) | 0;
    second = (second + view.getInt32(at + 4, isLittle) + first) | 0;
  }
  return [first >>> 0, second >>> 0];
}
