/**
 * The decode budget limits the bytes of payloads and results that queries decode at the same time (Q10). Each caller gets its
 * own copy. Without the budget, a thousand waits for one large result would hold a thousand copies.
 */
import type { Engine } from '../engine.ts';

/** The maximum number of bytes being decoded at once. Kept low, because parsed JSON can be 20 times larger than its text. */
const MAX_RUNNING_BYTES = 1024 * 1024;

interface Reads {
  runningBytes: number;
  /** The reads that wait for room, the oldest first. */
  readonly queued: { readonly bytes: number; readonly start: () => void }[];
}

const readsOfEngine = new WeakMap<Engine, Reads>();

/** Runs a read once the running reads leave room for its bytes. A single read may exceed the limit. */
export async function largeRead<T>(engine: Engine, bytes: number, read: () => Promise<T>): Promise<T> {
  const reads = readsOfEngine.get(engine) ?? { runningBytes: 0, queued: [] };
  readsOfEngine.set(engine, reads);
  await new Promise<void>((start) => {
    reads.queued.push({ bytes, start });
    startQueued(reads);
  });
  try {
    return await read();
  } finally {
    reads.runningBytes -= bytes;
    startQueued(reads);
  }
}

function startQueued(reads: Reads): void {
  for (let next = reads.queued[0]; next !== undefined; next = reads.queued[0]) {
    if (reads.runningBytes > 0 && reads.runningBytes + next.bytes > MAX_RUNNING_BYTES) return;
    reads.queued.shift();
    reads.runningBytes += next.bytes;
    next.start();
  }
}
