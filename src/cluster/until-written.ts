/** Waits until the write-behind has written a row that other servers read directly from the tables. */
import { pause } from '../api/environment.ts';
import { QueueError } from '../core/errors.ts';
import type { Membership } from './membership.ts';

/** The time-out for a row to reach the tables. The store usually writes it right after its commit. */
const WRITTEN_MS = 15_000;
const POLL_MS = { first: 5, longest: 100 };

type Shared = 'apiKey' | 'prefix';

/** The version of a row in the tables. 0: they lack the row. */
export async function writtenVersion(self: Membership, table: Shared, key: object): Promise<number> {
  const [row] = await self.joined.keyspace.reader.find(table, [key]);
  return row?.version ?? 0;
}

/** Waits until the tables have this version of a row, or a later one. @throws QueueError `outcome-unknown` */
export async function untilWritten(self: Membership, table: Shared, key: object, version: number): Promise<void> {
  const { env } = self;
  const deadline = env.monotonic() + WRITTEN_MS;
  for (let ms = POLL_MS.first; (await writtenVersion(self, table, key).catch(() => 0)) < version; ms *= 2) {
    if (env.monotonic() >= deadline || self.isStopped) throw new QueueError('outcome-unknown');
    await pause(env, Math.min(ms, POLL_MS.longest));
  }
}
