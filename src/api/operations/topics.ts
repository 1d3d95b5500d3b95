/** The operations on topics and prefixes. */
import { NoBody, TOPIC, TOPIC_OR_PREFIX } from '../schemas/common.ts';
import * as S from '../schemas/index.ts';
import { Flag, type Infer } from '../schemas/schema.ts';
import { ANY_ROLE, OBSERVERS, type Operation } from './operation.ts';

/** The columns that `configure`, `pause` and `resume` share. */
// biome-ignore format: one line for each group of columns
const CHANGES_SETTINGS = {
  roles: ['admin'], params: [TOPIC_OR_PREFIX], output: S.TopicInfo, errors: ['topic-invalid', 'settings-conflict', 'store-full', 'outcome-unknown'],
  route: 'topic-or-prefix', scope: 'topic', writes: true, repeatable: true, storesSettings: true,
} as const;

// biome-ignore format: one line for each group of columns
export const TOPIC_OPERATIONS = {
  topics: {
    summary: 'List active topics by name',
    http: 'GET /v1/topics', tag: 'topics', roles: ANY_ROLE,
    query: S.TopicsQuery, output: S.TopicPage,
    route: 'all', scope: 'custom', writes: false,
  },
  topic: {
    summary: 'Read the counts and settings of a topic, or the sums of all topics with a prefix',
    http: 'GET /v1/topics/:topic', tag: 'topics', roles: ANY_ROLE,
    params: [TOPIC_OR_PREFIX], query: S.TopicQuery, output: S.TopicInfo, errors: ['topic-invalid', 'topic-not-found'],
    route: 'topic-or-prefix', scope: 'topic', writes: false, storesSettings: false,
  },
  drained: {
    summary: 'Wait until a topic or a prefix has no ready, delayed or leased tasks',
    http: null,
    params: [TOPIC_OR_PREFIX], query: S.DrainedOptions, output: Flag('False: the wait ended first.'), errors: ['topic-invalid'],
    route: 'topic-or-prefix', scope: 'topic', writes: false, storesSettings: false, waits: 'timeoutMs',
  },
  configure: {
    summary: 'Change the settings of a topic or a prefix',
    description:
      'Absent settings stay as they are; null removes a limit. Settings of `crawl/*` apply to all topics that begin with `crawl/`, also to later ones. A topic, or a longer prefix, can override them. Answers once new leases follow the new settings.',
    http: 'PUT /v1/topics/:topic', tag: 'topics', body: S.SettingsPatch, ...CHANGES_SETTINGS,
  },
  checkPrefixQuota: {
    summary: 'Check that an API key with prefixes may store settings for a prefix',
    http: null,
    params: [TOPIC_OR_PREFIX], errors: ['forbidden'],
    route: 'all', scope: 'filter', writes: false,
  },
  pause: {
    summary: 'Pause a topic or a prefix: workers get no tasks until it is resumed',
    http: 'POST /v1/admin/topics/:topic/pause', tag: 'admin', body: NoBody, optionalBody: true, ...CHANGES_SETTINGS,
  },
  resume: {
    summary: 'Resume a paused topic or prefix',
    http: 'POST /v1/admin/topics/:topic/resume', tag: 'admin', body: NoBody, optionalBody: true, ...CHANGES_SETTINGS,
  },
  purge: {
    summary: 'Purge a topic or a prefix: cancel all of its tasks. Workers lose their leases',
    http: 'DELETE /v1/topics/:topic', tag: 'topics', roles: ['admin'],
    params: [TOPIC_OR_PREFIX], query: S.PurgeQuery, errors: ['topic-invalid', 'topic-not-found', 'outcome-unknown'],
    route: 'topic-or-prefix', scope: 'topic', writes: true, repeatable: true, bulk: true,
    storesSettings: (_topic: string, { forget }: Infer<typeof S.PurgeQuery>) => forget === true,
  },
  redrive: {
    summary: 'Make the dead letters of a topic or a prefix ready again, with new attempts',
    http: 'POST /v1/admin/topics/:topic/redrive', tag: 'admin', roles: ['admin'],
    params: [TOPIC_OR_PREFIX], body: S.RedriveRequest, optionalBody: true, output: S.RedriveResult,
    errors: ['topic-invalid', 'topic-not-found', 'outcome-unknown'],
    route: 'topic-or-prefix', scope: 'topic', writes: true, bulk: true, storesSettings: false,
    // A retry is safe only without `limit` and `ids`. With `limit`, it could redrive a second batch. With `ids`, it
    // would report the tasks that the first call redrove as refused.
    repeatable: (_topic: string, { limit, ids }: Infer<typeof S.RedriveRequest>) => limit === undefined && ids === undefined,
  },
  cursors: {
    summary: 'Show the scan cursor and the completion cursor of each priority of a topic, and the last pass of the completion scanner',
    http: 'GET /v1/admin/topics/:topic/cursors', tag: 'admin', roles: OBSERVERS,
    params: [TOPIC], output: S.TopicCursors, errors: ['topic-invalid', 'topic-not-found'],
    route: 'topic', scope: 'topic', writes: false,
  },
  why: {
    summary: 'Explain why workers cannot lease from a topic, or cannot lease one of its tasks',
    http: 'GET /v1/admin/topics/:topic/why', tag: 'admin', roles: OBSERVERS,
    params: [TOPIC], query: S.WhyQuery, output: S.Explanation, errors: ['topic-invalid', 'topic-not-found', 'task-not-found'],
    route: 'topic', scope: 'topic', writes: false,
  },
  inspect: {
    summary: 'Read the counts, the settings, the blockers and the cursors of a topic at one moment',
    http: 'GET /v1/admin/topics/:topic', tag: 'admin', roles: OBSERVERS,
    params: [TOPIC], output: S.TopicSnapshot, errors: ['topic-invalid', 'topic-not-found'],
    route: 'topic', scope: 'topic', writes: false,
  },
  search: {
    summary: 'Find a task by its id or message id without knowing its topic, and topics by a part of their names',
    description: 'Each server looks for the id in the 5,000 largest topics of its sample of the prefix.',
    http: 'GET /v1/admin/search', tag: 'admin', roles: OBSERVERS,
    query: S.SearchQuery, output: S.SearchResult,
    route: 'all', scope: 'filter', writes: false,
  },
  findTasks: {
    summary: 'List the newest tasks across topics',
    description: 'Each server reads up to 20,000 tasks: of 50 recently changed topics with the prefix, and of the 50 largest. With a filter, it reads the 200 largest.',
    http: 'GET /v1/admin/tasks', tag: 'admin', roles: OBSERVERS,
    query: S.FindTasksRequest, output: S.FoundTasks,
    route: 'all', scope: 'filter', writes: false,
  },
  scanTasks: {
    summary: 'List all tasks across topics, page by page',
    description: 'The topics come in the order of their names. For one page, each server reads up to 20,000 tasks of 500 topics. So even an empty page may be followed by more.',
    http: 'GET /v1/admin/tasks/scan', tag: 'admin', roles: OBSERVERS,
    query: S.ScanTasksRequest, output: S.ScannedTasks,
    route: 'all', scope: 'filter', writes: false,
  },
  overview: {
    summary: 'Rank topics in all orders at once',
    http: 'GET /v1/admin/overview', tag: 'admin', roles: OBSERVERS,
    query: S.OverviewRequest, output: S.Overview,
    route: 'all', scope: 'filter', writes: false,
  },
  topTopics: {
    summary: 'Rank topics by their counts or their waiting time, and sum them up by prefix',
    description: 'With very many topics, the ranking is a few seconds old, and may cover only a sample: see `isSampled`.',
    http: 'GET /v1/admin/topics', tag: 'admin', roles: OBSERVERS,
    query: S.TopTopicsRequest, output: S.TopTopics,
    route: 'all', scope: 'filter', writes: false,
  },
  deadLetterSummary: {
    summary: 'Group dead letters by reason, over all topics or those with a prefix',
    http: 'GET /v1/admin/dead-letters', tag: 'admin', roles: OBSERVERS,
    query: S.DeadLetterQuery, output: S.DeadLetterSummary,
    route: 'all', scope: 'filter', writes: false,
  },
  discardDeadLetters: {
    summary: 'Cancel all dead letters of one reason, over all topics or those with a prefix',
    http: 'POST /v1/admin/dead-letters/discard', tag: 'admin', roles: ['admin'],
    body: S.DiscardRequest, output: S.DiscardResult, errors: ['outcome-unknown'],
    route: 'all', scope: 'filter', writes: true, bulk: true,
    // `topics` limits how many letters to discard in each topic. A retry could discard that many again.
    repeatable: ({ topics }: Infer<typeof S.DiscardRequest>) => topics === undefined,
  },
} as const satisfies Record<string, Operation>;
