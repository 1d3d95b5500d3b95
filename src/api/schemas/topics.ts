/** The schemas of topics: counts, lists, purge and redrive. */
import { PAGE_TASKS, REDRIVE_TASKS, WAIT_MS } from '../../core/bounds.ts';
import { IdempotencyKey, NextPage, PrefixFilter, pageRequest, Refusal, TaskId } from './common.ts';
import { Component, Count, Flag, HttpOnly, List, Optional, Strict, Strings, Text, Within } from './schema.ts';
import { TopicSettings } from './topic-settings.ts';

export const TopicCounts = Strict({ ready: Count(), delayed: Count(), leased: Count(), dead: Count() });

export const TopicInfo = Component(
  'Topic',
  Strict({
    topic: Text('The name of a topic, or a prefix such as `crawl/*`.'),
    counts: TopicCounts,
    done: Optional(
      Count('Only for a prefix: tasks completed since the last purge with `forget`.', { examples: [120] }),
    ),
    settings: TopicSettings,
    sources: Optional(
      Strings('For each setting that is not a default, the topic or prefix that sets it.', {
        examples: [{ maxInFlight: 'crawl/*' }],
      }),
    ),
    drained: HttpOnly(Flag('Whether the topic has no ready, delayed or leased tasks. Only with `drainedWaitMs`.')),
  }),
);

export const TopicQuery = Strict({
  drainedWaitMs: HttpOnly(
    Within(
      { min: 0, max: WAIT_MS },
      'Waits until the topic has no ready, delayed or leased tasks, at most this many milliseconds.',
      10_000,
    ),
  ),
});

export const DrainedOptions = Strict({
  timeoutMs: Optional(Count('The longest wait, in milliseconds. Default: no limit.')),
});

export const PurgeQuery = Strict({
  forget: Optional(
    Flag('Frees all message ids, so that the same tasks can be enqueued again. Default: false.', { examples: [true] }),
  ),
  idempotencyKey: Optional(
    IdempotencyKey(
      'Makes it safe to retry this call: a retry skips the topics that an earlier try has purged, and does not free message ids again. Use a new key for each new purge. Default: the client makes one.',
    ),
  ),
});

export const TopicsQuery = Strict({ ...pageRequest('topics', PAGE_TASKS, 1024), prefix: PrefixFilter });

export const topicSummary = { topic: Text(), counts: TopicCounts, paused: Flag() };
export const TopicSummary = Strict(topicSummary);
export const TopicPage = Strict({ topics: List(TopicSummary), after: NextPage });

export const WaitingBytes = Count(
  'The size of the waiting tasks. An estimate, unless the topic has `maxWaitingBytes`.',
);

export const BusyTopic = Strict({
  ...topicSummary,
  waitingBytes: WaitingBytes,
  subscribers: Count(
    'Workers that got a task of this topic within the last minute, or wait for one. Each call without a worker name counts as one.',
  ),
  idle: Count('Lease calls that wait for a task of this topic.'),
});

export const RedriveRequest = Strict(
  {
    ids: Optional(
      List(TaskId(), 'The ids of the tasks to redrive. Default: all dead letters.', {
        minItems: 1,
        maxItems: PAGE_TASKS,
      }),
    ),
    reason: Optional(
      Text('Redrives only tasks that failed for this reason, as `deadLetterSummary` reports it.', {
        maxLength: 10_000,
        examples: ['connect ETIMEDOUT …'],
      }),
    ),
    limit: Optional(
      Within(
        { min: 1, max: REDRIVE_TASKS },
        'Redrives at most this many tasks: topic by topic, and the oldest first in each. Default: all.',
        100,
      ),
    ),
  },
  undefined,
  { examples: [{ limit: 100 }] },
);

export const RedriveResult = Strict({
  redriven: Count(),
  refused: List(
    Refusal,
    'The first 1,000 tasks that were not redriven: they are not dead letters, their `ttlMs` is over, or another task has their message id.',
  ),
});
