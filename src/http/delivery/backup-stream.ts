import { Readable } from 'node:stream';
import type { Backup } from '../../api/queue.ts';

/**
 * The minimum number of bytes that a client must download in each EVERY_MS. A slower client would block other backups.
 */
const LEAST_BYTES = 1024 * 1024;
const EVERY_MS = 30_000;

/**
 * Wraps a backup in a stream with backpressure.
 * @param everyMs how often the stream checks the progress of its reader
 */
export function backupStream(backup: Backup, everyMs = EVERY_MS): Readable {
  let taken = 0;
  let takenBefore = 0;
  const stream = new Readable({
    highWaterMark: 1,
    read() {
      backup.read().then(
        (piece) => {
          taken += piece?.length ?? 0;
          this.push(piece);
        },
        (error: Error) => this.destroy(error),
      );
    },
    destroy(error, done) {
      clearInterval(timer);
      backup.close();
      done(error);
    },
  });
  const timer = setInterval(() => {
    if (taken - takenBefore < LEAST_BYTES) {
      stream.destroy(
        new Error(
          `the reader received only ${taken - takenBefore} bytes in ${everyMs} ms; it must receive at least ${LEAST_BYTES}`,
        ),
      );
    }
    takenBefore = taken;
  }, everyMs);
  timer.unref();
  return stream;
}
