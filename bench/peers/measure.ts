/** A child process that measures one queue under one load. The load runs twice, and the first run is the warm-up. */
import type { PoolConfig } from 'pg';
import { answerRequests } from '../processes/child.ts';
import { type Contender, LOADS } from './loads.ts';

export interface Servers {
  readonly folder: string;
  readonly postgres: PoolConfig;
  /** The path of Redis's Unix socket. */
  readonly redis: string;
  readonly ebbmark?: string | undefined;
}

export interface MeasureRequest {
  readonly queue: string;
  readonly load: string;
  readonly scale: number;
  readonly servers: Servers;
}

answerRequests(async ({ queue, load, scale, servers }: MeasureRequest) => {
  const { topics, measure } = LOADS[load]!;
  const names = Array.from({ length: topics }, (_, index) => `topic-${index}`);
  const { open } = await import(`./queues/${queue}.mjs`);
  const contender: Contender = await open(servers, names);
  await measure(contender, names, scale);
  return [await measure(contender, names, scale)].flat();
});
