/**
 * The WAL is SQLite's write-ahead log, the `-wal` file beside the store. This file checks that it still has all
 * commits.
 *
 * After a crash, SQLite reads the WAL up to the first frame with a wrong checksum, and silently ignores the rest. That
 * is right for an interrupted transaction. But a corrupted frame looks the same, and acknowledged tasks may follow it
 * (Q1).
 *
 * SQLite syncs each commit before the next begins, so a crash interrupts only the last transaction. A bad frame is
 * therefore corruption if its transaction has a commit frame, and a whole further transaction continues from there.
 * The check misses corruption in the last transaction, and in the header of the commit frame before it.
 *
 * A failed fsync also leaves commit frames past the end of the WAL. They raise no false alarm, because no later frame
 * continues their checksums.
 *
 * Format: https://sqlite.org/fileformat2.html#the_write_ahead_log
 */
import { closeSync, openSync, readSync } from 'node:fs';

const HEADER_BYTES = 32;
const FRAME_HEADER_BYTES = 24;
/** The magic number of a WAL header. Its last bit gives the byte order of the checksum. */
const MAGIC = 0x377f0682;

type Sums = readonly [number, number];

interface WalContent {
  /** Describes the corruption. Null: the WAL is intact. */
  readonly fault: string | null;
  /** The offset of each page's last committed frame, by page number. */
  readonly pages: ReadonlyMap<number, number>;
}

/** Describes the corruption of a WAL. Null: the WAL is intact. */
export function walFault(path: string): string | null {
  const descriptor = openSync(path, 'r');
  try {
    return readWal(descriptor).fault;
  } finally {
    closeSync(descriptor);
  }
}

export function readWal(descriptor: number): WalContent {
  const pages = new Map<number, number>();
  const uncommitted: (readonly [number, number])[] = [];
  const fault = faultOf(descriptor, (page, offset, isCommit) => {
    uncommitted.push([page, offset]);
    if (isCommit) for (const frame of uncommitted.splice(0)) pages.set(...frame);
  });
  return { fault, pages };
}

/** Reads a WAL, and describes its corruption. Null: it is intact. @param onFrame runs for each valid frame */
function faultOf(
  descriptor: number,
  onFrame: (page: number, offset: number, isCommit: boolean) => void,
): string | null {
  const header = new DataView(new ArrayBuffer(HEADER_BYTES));
  if (readSync(descriptor, header, 0, HEADER_BYTES, 0) < HEADER_BYTES) return null;
  const magic = header.getUint32(0);
  // A header of zeros means that the power failed before the first write. Such a WAL has no commits.
  if (magic === 0 && header.getUint32(24) === 0 && header.getUint32(28) === 0) return null;
  const isLittle = magic === MAGIC;
  const seed = checksum(header, 0, 24, [0, 0], isLittle);
  if (magic >>> 1 !== MAGIC >>> 1 || seed[0] !== header.getUint32(24) || seed[1] !== header.getUint32(28)) {
    return 'the header of its log (-wal) is wrong';
  }
  const pageSize = header.getUint32(8);
  const frame = new DataView(new ArrayBuffer(FRAME_HEADER_BYTES + pageSize));
  const checksumAfter = (sums: Sums): Sums =>
    checksum(frame, FRAME_HEADER_BYTES, pageSize, checksum(frame, 0, 8, sums, isLittle), isLittle);
  const isStored = ([first, second]: Sums): boolean => first === frame.getUint32(16) && second === frame.getUint32(20);
  let previous = { stored: seed, isCommit: false, isTorn: false };
  let bad: number | null = null;
  let [hasLaterTransaction, laterCommits] = [false, 0];
  for (let number = 0; ; number++) {
    const offset = HEADER_BYTES + number * frame.byteLength;
    if (readSync(descriptor, frame, 0, frame.byteLength, offset) < frame.byteLength) break;
    const hasCurrentSalt = frame.getUint32(8) === header.getUint32(16) && frame.getUint32(12) === header.getUint32(20);
    const [computed, isCommit] = [checksumAfter(previous.stored), hasCurrentSalt && frame.getUint32(4) !== 0];
    if (bad !== null) {
      hasLaterTransaction ||= previous.isCommit && (isStored(computed) || previous.isTorn);
      if (hasLaterTransaction && isCommit) laterCommits++;
    } else if (hasCurrentSalt && isStored(computed)) onFrame(frame.getUint32(0), offset + FRAME_HEADER_BYTES, isCommit);
    else bad = number;
    // A wrong checksum usually means that the frame is torn (damaged). The exception is the frame right after a commit:
    // SQLite reuses the WAL file, so that frame may just be left over from an older transaction.
    const isTorn = !isStored(computed) && !previous.isCommit;
    previous = { stored: [frame.getUint32(16), frame.getUint32(20)], isCommit, isTorn };
  }
  return laterCommits === 0
    ? null
    : `frame ${bad} of its log (-wal) is wrong, and at least ${laterCommits} committed transactions follow it`;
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
