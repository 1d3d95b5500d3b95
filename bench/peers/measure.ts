/** A process that measures one queue under one load. The load runs twice, and the first run only warms up. */
import type { PoolConfig } from 'pg';
import { answerOrders } from '../child.ts';
import { type Contender, LOADS } from './loads.ts';

export interface Servers {
  readonly folder: string;
  readonly postgres: PoolConfig;
  /** The path of a socket. */
  readonly redis: string;
  readonly ebbmark?: string | undefined;
}

export interface Order {
  readonly queue: string;
  readonly load: string;
  readonly servers: Servers;
}

answerOrders(async ({ queue, load, servers }: Order) => {
  const { topics, measure } = LOADS[load]!;
  const names = Array.from({ length: topics }, (_, index) => `topic-${index}`);
  const { open } = await import(`./queues/${queue}.mjs`);
  const contender: Contender = await open(servers, names);
  await measure(contender, names);
  return measure(contender, names);
});
