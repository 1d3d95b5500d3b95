/** Fields and path parameters that several operations share. */
import { DEFAULT_LIMITS, TOPIC_BYTES } from '../../core/bounds.ts';
import { IDEMPOTENCY_KEY } from '../../core/message-keys.ts';
import { Count, Flag, Nullable, Optional, type Schema, Strict, Text, Within } from './schema.ts';

/** A path parameter. It is also a leading argument of the operation's method. */
export interface Param {
  readonly name: string;
  readonly schema: Schema<string>;
}

const param = (name: string, description: string, ...examples: string[]): Param => ({
  name,
  schema: Text(description, examples.length === 0 ? {} : { examples }),
});

export const TOPIC = param('topic', 'The name of the topic.', 'mail/example.org');
export const TOPIC_OR_PREFIX = param(
  'topic',
  'The name of the topic. `crawl/*` stands for all topics that begin with `crawl/`.',
  'mail/example.org',
  'crawl/*',
);
export const TASK_ID = param('id', 'The id of the task, as `enqueue` returned it.');
export const WORKER = param('worker', 'The name of the worker.');
export const MESSAGE_ID = param('messageId', 'The message id of the task.');
export const SCHEDULE_NAME = param('name', 'The name of the schedule.', 'nightly-report');
export const KEY_ID = param('id', 'The id of the key, not the key itself.', '4f0c1d2e3b5a');

export const IdempotencyKey = (description: string) =>
  Text(description, { pattern: IDEMPOTENCY_KEY.pattern.source, title: IDEMPOTENCY_KEY.rule, examples: ['2f1c8a'] });

/**
 * Schemas without fields. `Empty` is the query of an operation without options, and `NoBody` the body of a POST without
 * input.
 */
export const Empty = Strict({});
export const NoBody = Strict({}, undefined, { examples: [{}] });

/** The field `limit` of a request. */
export const Limit = (items: string, max: number, fallback: number) =>
  Optional(Within({ min: 1, max }, `The maximum number of ${items}. Default: ${fallback}.`, fallback));

/** The fields of a request for one page of a list. */
export const pageRequest = (items: string, max: number, afterLength: number) => ({
  after: Optional(Text('The `after` of the previous page.', { maxLength: afterLength })),
  limit: Limit(`${items} on the page`, max, DEFAULT_LIMITS.page),
});

export const NextPage = Optional(Text('Send this as `after` to get the next page. Absent on the last page.'));

export const prefixFilter = (items: string) =>
  Optional(
    Text(`Selects only ${items} whose names begin with this text.`, { maxLength: TOPIC_BYTES, examples: ['crawl/'] }),
  );

export const PrefixFilter = prefixFilter('topics');

export const TaskId = (description?: string) => Text(description, { minLength: 1, maxLength: 8192 });

/** A task that a bulk operation has skipped, with the reason. */
export const Refusal = Strict({ id: Text(), code: Text(), detail: Text() });

export const OldestReadyMs = Nullable(
  Count('How long the oldest ready task has waited, in milliseconds. Null: no task is ready.'),
);

/** Makes the schema of an `isLowerBound` flag. @param fields the counts that may be too low, for the description */
export const lowerBound = (fields: string) =>
  Flag(
    `True: only a sample is counted in ${fields}. That happens among many topics, unless the prefix ends with a slash.`,
  );
