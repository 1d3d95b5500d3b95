/**
 * Binds each API operation (`OPERATIONS`) to its command or query. The compiler refuses an operation without a binding.
 */
import type { QueueLogger } from '../api/logger.ts';
import type { FullArgs, Implementations, NamesWith, Output, QueueOperation } from '../api/operations/index.ts';
import { cancel, cancelTasks } from './commands/cancel.ts';
import { configure } from './commands/configure.ts';
import { deleteSchedule, schedule, schedules, setSchedule } from './commands/cron-schedules.ts';
import { discardDeadLetters } from './commands/discard.ts';
import { endAttempt } from './commands/end-attempt.ts';
import { purgeTopics } from './commands/purge.ts';
import { redrive } from './commands/redrive.ts';
import { reschedule } from './commands/reschedule-task.ts';
import type { Engine } from './engine.ts';
import { comparePayload } from './queries/compare-payload.ts';
import { deadLetterSummary, mergeDeadLetterSummaries } from './queries/dead-letters.ts';
import { taskByMessageId } from './queries/get-task.ts';
import { backlogs, history } from './queries/history.ts';
import { listTasks } from './queries/list-tasks.ts';
import {
  mergeFoundTasks,
  mergeScans,
  mergeSearches,
  mergeTopicPages,
  mergeTopTopics,
  mergeWorkers,
  sumOf,
} from './queries/merge-answers.ts';
import { mergeOverviews, overview } from './queries/overview.ts';
import { search } from './queries/search-box.ts';
import { findTasks, scanTasks } from './queries/tasks-across-topics.ts';
import { topTopics } from './queries/top-topics.ts';
import { cursors, existingTopic, infoOf, topic, topics } from './queries/topic-info.ts';
import { trends } from './queries/trends.ts';
import { waitForDrain, waitForTask } from './queries/wait-for.ts';
import { watchLeases } from './queries/watch-leases.ts';
import { why } from './queries/why.ts';
import { endLeases, workers } from './queries/workers.ts';
import type { EventWaits } from './scheduling/event-waits.ts';
import type { Services } from './services/create-services.ts';
import { scannerStatus } from './services/scanner-progress.ts';

export const bindOperations = (
  engine: Engine,
  events: EventWaits,
  services: Services,
  log: QueueLogger,
): Implementations<QueueOperation> => ({
  tasks: (name, request) => listTasks(engine, name, request),
  task: (name, id, options) => waitForTask(engine, events, name, id, options),
  taskByMessageId: (name, messageId) => taskByMessageId(engine, name, messageId),
  comparePayload: (name, messageId, { payload }) => comparePayload(engine, name, messageId, payload),
  cancel: (name, id, options) => cancel(engine, name, id, options),
  cancelTasks: (name, request) => cancelTasks(engine, name, request),
  endAttempt: (name, id, options) => endAttempt(engine, name, id, options),
  watchLeases: (request) => watchLeases(engine, events, request),
  reschedule: (name, id, change) => reschedule(engine, name, id, change),
  endLeases: (worker, only, leasedUntil?: number) => endLeases(engine, worker, only ?? null, leasedUntil),
  topics: (request) => topics(engine, request),
  topic: (name) => topic(engine, name),
  drained: (name, options) => waitForDrain(engine, events, name, options),
  configure: (name, patch) => configure(engine, name, patch),
  checkPrefixQuota: async (name, only) => engine.memory.checkPrefixQuota(name, only ?? null),
  pause: (name) => configure(engine, name, { paused: true }),
  resume: (name) => configure(engine, name, { paused: false }),
  purge: (name, options) => purgeTopics(engine, name, options, (names) => services.purgeFinisher.add(names)),
  redrive: (name, request) => redrive(engine, name, request),
  cursors: async (name) => ({
    ...(await engine.execute(() => cursors(engine, name))),
    scanner: await scannerStatus(engine),
  }),
  why: (name, { task }) => engine.execute(() => why(engine, name, task)),
  inspect: async (name) => {
    const scanner = await scannerStatus(engine);
    return engine.execute(() => ({
      info: infoOf(engine, existingTopic(engine, name)),
      why: why(engine, name, undefined),
      cursors: { ...cursors(engine, name), scanner },
      waitingBytes: existingTopic(engine, name).waitingBytes,
      isStoreFull: engine.store.isFull(),
    }));
  },
  search: (request, only) => search(engine, request, only ?? null),
  findTasks: (request, only) => findTasks(engine, request, only ?? null),
  scanTasks: (request, only) => scanTasks(engine, request, only ?? null),
  overview: (request, only) => overview(engine, request, only ?? null),
  discardDeadLetters: (request, only) => discardDeadLetters(engine, request, only ?? null),
  history: (scope, { span }) => history(engine, scope, span),
  trends: () => trends(engine),
  recentEvents: async ({ scopes }) => engine.activity.recentEvents(engine.env.now(), scopes),
  backlogs: async (request) => backlogs(engine, request),
  topTopics: (request, only) => topTopics(engine, request, only ?? null),
  deadLetterSummary: ({ prefix = '' }, only) => deadLetterSummary(engine, prefix, only ?? null),
  workers: () => workers(engine),
  schedules: (request) => schedules(engine, request),
  schedule: (name) => schedule(engine, name),
  setSchedule: (name, input) => setSchedule(engine, name, input, log),
  deleteSchedule: (name) => deleteSchedule(engine, name),
});

/** The functions that merge the answers of all servers, one for each operation with the route `all`. */
export const MERGES: {
  readonly [N in NamesWith<{ route: 'all' }>]: (answers: readonly Output<N>[], ...args: FullArgs<N>) => Output<N>;
} = {
  endLeases: () => {},
  checkPrefixQuota: () => {},
  topics: mergeTopicPages,
  topTopics: mergeTopTopics,
  deadLetterSummary: mergeDeadLetterSummaries,
  workers: mergeWorkers,
  search: mergeSearches,
  findTasks: mergeFoundTasks,
  scanTasks: mergeScans,
  overview: mergeOverviews,
  discardDeadLetters: (answers) => ({ discarded: answers.reduce((sum, { discarded }) => sum + discarded, 0) }),
  recentEvents: (answers) => ({ intervals: answers.flatMap(({ intervals }) => intervals) }),
  backlogs: (answers, { scopes }) => ({
    counts: scopes.map((_, at) => sumOf(answers.map(({ counts }) => counts[at]!))),
  }),
};
