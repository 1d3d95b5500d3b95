/**
 * The operations on a prefix such as `crawl/*`, in a cluster. The topics of a prefix are spread over all servers, and
 * the owner of shard 0 stores the prefix's settings. So each of these operations combines several calls.
 */
import type { Implementations, NamesWith } from '../api/operations/index.ts';
import type { RedriveRequest, RedriveResult, SettingsPatch, TopicInfo } from '../api/queue.ts';
import { QueueError } from '../core/errors.ts';
import { sumOf } from '../engine/queries/merge-answers.ts';
import { failAfterChange, stopIfAborted } from '../engine/store-errors.ts';
import type { Membership } from './membership.ts';
import type { ArgsOf } from './peer-methods.ts';
import type { Router } from './router.ts';
import { untilWritten } from './until-written.ts';

export type PrefixCalls = Implementations<NamesWith<{ route: 'topic-or-prefix' }>>;

export function prefixCalls(self: Membership, router: Router): PrefixCalls {
  async function topic(prefix: string): Promise<TopicInfo> {
    const [settings, infos] = await Promise.all([router.of(null, 'topic', [prefix]), router.each('topic', [prefix])]);
    return {
      ...settings,
      counts: sumOf(infos.map(({ counts }) => counts)),
      done: infos.reduce((sum, { done = 0 }) => sum + done, 0),
    };
  }

  /**
   * Waits until the tables have the prefix's row, then sends the row to all owners. A server that takes a shard later
   * reads the row from the tables, so no owner misses the change.
   */
  async function broadcast(prefix: string): Promise<void> {
    const rows = await router.of(null, 'prefix', [prefix]);
    // If the row is missing, the prefix cleaner has deleted it since the change. Then there is no row to send to the
    // owners, and they may keep the old settings for a while. So this call must not report success.
    if (rows[0] === null) throw new QueueError('outcome-unknown');
    const written = Promise.all(rows.map((row) => row && untilWritten(self, 'prefix', row, row.version)));
    await written.finally(() => rows[0] && router.each('applyPrefix', [rows[0]]));
  }

  async function configure(prefix: string, patch: SettingsPatch): Promise<TopicInfo> {
    await router.of(null, 'configure', [prefix, patch]);
    return broadcast(prefix)
      .then(() => topic(prefix))
      .catch(failAfterChange);
  }

  return {
    topic,
    configure,
    pause: (prefix) => configure(prefix, { paused: true }),
    resume: (prefix) => configure(prefix, { paused: false }),

    async purge(prefix, options) {
      try {
        await router.eachShard('purge', (): ArgsOf<'purge'> => [prefix, { ...options, forget: false }], 'parallel');
        if (!options.forget) return;
        stopIfAborted(options.signal);
        await router.of(null, 'freeMessageIds', [prefix, options.idempotencyKey ?? null]);
        await broadcast(prefix);
      } catch (error) {
        failAfterChange(error);
      }
    },

    async redrive(prefix, request) {
      const { limit } = request;
      // Asks one server after the other, so that their total stays within the limit.
      const results = await router.eachShard('redrive', (results, isPartial): [string, RedriveRequest] | null => {
        if (limit == null) return [prefix, request];
        if (isPartial) return null;
        // The first owner gets the request as it is, and validates it.
        if (results.length === 0) return [prefix, request];
        const left = limit - mergeRedrives(results).redriven;
        return left > 0 ? [prefix, { ...request, limit: left }] : null;
      });
      return mergeRedrives(results);
    },

    async drained(prefix, options) {
      if (!(await router.each('drained', [prefix, options])).every(Boolean)) return false;
      // All servers have answered "drained", but at different times, so a task may remain. Example: server A answers.
      // Then a worker enqueues a task on A, and acks the last task on B. Then B answers.
      // One read of the counts could miss a task in the same way. So this reads the counts twice. Both reads must be
      // empty, and the numbers of done and dead tasks must not change between them.
      const [first, second] = [await topic(prefix), await topic(prefix)];
      return (
        isEmpty(first) && isEmpty(second) && first.done === second.done && first.counts.dead === second.counts.dead
      );
    },
  };
}

const isEmpty = ({ counts }: TopicInfo): boolean => counts.ready + counts.delayed + counts.leased === 0;

const mergeRedrives = (results: readonly RedriveResult[]): RedriveResult => ({
  redriven: results.reduce((sum, { redriven }) => sum + redriven, 0),
  refused: results.flatMap(({ refused }) => refused),
});
