/** The parts of the engine that the files of this folder use. */
import type { Environment } from '../../api/environment.ts';
import type { Store } from '../../storage/store.ts';
import type { Table } from '../../storage/tables.ts';
import type { Counters } from '../counters.ts';
import type { TopicsUnavailableError } from '../loading/unavailable-topics.ts';
import type { TopicScan } from '../queries/topic-scan.ts';
import type { Scheduler } from '../scheduling/scheduler.ts';
import type { LimitClock } from '../state/limit-clock.ts';
import type { State } from '../state/state.ts';
import type { GroupCommit } from '../writing/group-commit.ts';

export interface ParkingContext {
  readonly env: Pick<Environment, 'now' | 'random' | 'monotonic' | 'timer' | 'isTenantActive'>;
  readonly limitClock: LimitClock;
  readonly store: Pick<Store, 'checkpoints' | 'readActive' | 'readTimers' | 'shards'>;
  readonly state: State;
  readonly scheduler: Scheduler;
  readonly commits: GroupCommit;
  readonly topicScan: TopicScan;
  readonly counters: Counters;
  /** See `Shards`. */
  readonly shards: {
    readonly served: ReadonlySet<number>;
    readonly loaded: ReadonlySet<number>;
    readonly areAllLoaded: boolean;
  };
  readonly hasLoadedAll: boolean;
  backOff(error: TopicsUnavailableError): void;
  logFailedRead(error: unknown): void;
  hasNoTasks(topic: string): boolean;
  owns(table: Table, key: object): boolean;
  execute<A>(decide: () => A, needsCommit?: (answer: A) => boolean): Promise<A>;
}
