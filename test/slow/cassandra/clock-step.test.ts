/** Servers follow a step of the node's wall clock within seconds. libfaketime steps it for the node alone. */
import { existsSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { machine } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { openQueue } from '../../../src/index.ts';
import { databaseAt } from '../../support/cassandra/database.ts';
import { jarsFault } from '../../support/cassandra/jars.ts';
import { startCluster } from '../../support/cassandra/node.ts';
import { tempDir } from '../../support/temp.ts';

const FAKETIME = `/usr/lib/${machine()}-linux-gnu/faketime/libfaketime.so.1`;
const fault = existsSync(FAKETIME) ? await jarsFault() : 'libfaketime is not installed';
const PATIENCE = { timeout: 30_000 };

test.skipIf(fault !== null)(
  `a server goes on after the node's clock has stepped by an hour${fault === null ? '' : ` (not: ${fault})`}`,
  async () => {
    const directory = tempDir();
    const offsetFile = join(directory, 'offset');
    await writeFile(offsetFile, '+0');
    const env = {
      ...{ LD_PRELOAD: FAKETIME, FAKETIME_TIMESTAMP_FILE: offsetFile, FAKETIME_CACHE_DURATION: '1' },
      ...{ FAKETIME_DONT_FAKE_MONOTONIC: '1', FAKETIME_FORCE_MONOTONIC_FIX: '0' },
    };
    const { nodes, options } = await startCluster(directory, 1, { env });
    onTestFinished(() => nodes[0]!.stop());
    const queue = await openQueue({ store: databaseAt(`${options[0]!.address}:${options[0]!.cqlPort}`).newAddress() });
    onTestFinished(() => queue.stop());
    const isReady = async () => (await queue.readiness()).ready;

    for (const offset of ['+1h', '+0', '-1h']) {
      await writeFile(offsetFile, offset);
      await expect.poll(isReady, PATIENCE).toBe(false);
      await expect.poll(isReady, PATIENCE).toBe(true);
      await queue.enqueue('t', { payload: offset });
      const [task] = await queue.lease();
      expect(task?.payload).toBe(offset);
      await queue.settle({ ack: [{ leaseId: task!.leaseId }] });
    }
  },
);
