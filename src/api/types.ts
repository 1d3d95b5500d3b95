/**
 * The public types, inferred from the schemas and the table of operations. The build expands each type, and adds its
 * schema's descriptions as doc comments (`scripts/documented-types.ts`).
 */
import type { Args, OnlyArg, Output, QueueOperation } from './operations/index.ts';
import type * as S from './schemas/index.ts';
import type { Infer } from './schemas/schema.ts';

export type QueueMethods = {
  readonly [N in QueueOperation]: (...args: [...Args<N>, ...OnlyArg<N>]) => Promise<Output<N>>;
};

export type TaskInput = Infer<typeof S.TaskInput>;
export type TopicTask = Infer<typeof S.TopicTask>;
export type Producer = Infer<typeof S.Producer>;
export type OnDuplicate = Infer<typeof S.OnDuplicate>;
export type EnqueueItem = Infer<typeof S.EnqueueItem>;
export type TaskState = Infer<typeof S.TaskState>;
export type AttemptInfo = Infer<typeof S.AttemptInfo>;
export type TaskInfo = Infer<typeof S.TaskInfo>;
export type ListRequest = Infer<typeof S.ListRequest>;
export type TaskPage = Infer<typeof S.TaskPage>;

export type LeaseOrder = Infer<typeof S.LeaseOrder>;
export type LeaseOptions = Infer<typeof S.LeaseOptions>;
export type LeasedTask = Infer<typeof S.LeasedTask>;
export type TaskChange = Infer<typeof S.TaskChange>;
export type EndedLease = Infer<typeof S.EndedLease>;
export type SettleRequest = Infer<typeof S.SettleRequest>;
export type SettleOutcome = Infer<typeof S.SettleOutcome>;

export type TopicCounts = Infer<typeof S.TopicCounts>;
export type TopicInfo = Infer<typeof S.TopicInfo>;
export type SettingsPatch = Infer<typeof S.SettingsPatch>;
export type TopicSummary = Infer<typeof S.TopicSummary>;
export type TopicPage = Infer<typeof S.TopicPage>;
export type BusyTopic = Infer<typeof S.BusyTopic>;
export type RedriveRequest = Infer<typeof S.RedriveRequest>;
export type RedriveResult = Infer<typeof S.RedriveResult>;

export type TopicSort = Infer<typeof S.TopicSort>;
export type TopTopicsRequest = Infer<typeof S.TopTopicsRequest>;
export type RankedTopic = Infer<typeof S.RankedTopic>;
export type TopicPrefix = Infer<typeof S.TopicPrefix>;
export type TopTopics = Infer<typeof S.TopTopics>;
export type DeadLetterGroup = Infer<typeof S.DeadLetterGroup>;
export type DeadLetterSummary = Infer<typeof S.DeadLetterSummary>;
export type WorkerInfo = Infer<typeof S.WorkerInfo>;
export type LeaseInfo = Infer<typeof S.LeaseInfo>;
export type WorkerList = Infer<typeof S.WorkerList>;
export type PriorityCursors = Infer<typeof S.PriorityCursors>;
export type ScannerStatus = Infer<typeof S.ScannerStatus>;
export type TopicCursors = Infer<typeof S.TopicCursors>;
export type Blocker = Infer<typeof S.Blocker>;
export type Explanation = Infer<typeof S.Explanation>;
export type TopicSnapshot = Infer<typeof S.TopicSnapshot>;
export type SearchResult = Infer<typeof S.SearchResult>;
export type FindTasksRequest = Infer<typeof S.FindTasksRequest>;
export type OverviewRequest = Infer<typeof S.OverviewRequest>;
export type Overview = Infer<typeof S.Overview>;
export type ScanTasksRequest = Infer<typeof S.ScanTasksRequest>;
export type ScannedTasks = Infer<typeof S.ScannedTasks>;
export type FoundTasks = Infer<typeof S.FoundTasks>;
export type HistorySpan = Infer<typeof S.HistorySpan>;
export type History = Infer<typeof S.History>;
export type Slowdown = Infer<typeof S.Slowdown>;
export type Trend = Infer<typeof S.Trend>;
export type Trends = Infer<typeof S.Trends>;
export type ScopeEvents = Infer<typeof S.ScopeEvents>;
export type RecentEvents = Infer<typeof S.RecentEvents>;
export type Backlogs = Infer<typeof S.Backlogs>;

export type ScheduleInput = Infer<typeof S.ScheduleInput>;
export type ScheduleRun = Infer<typeof S.ScheduleRun>;
export type ScheduleSummary = Infer<typeof S.ScheduleSummary>;
export type ScheduleInfo = Infer<typeof S.ScheduleInfo>;
export type SchedulePage = Infer<typeof S.SchedulePage>;

export type QueueStatus = Infer<typeof S.QueueStatus>;
export type ServerInfo = Infer<typeof S.ServerInfo>;
export type Readiness = Infer<typeof S.Readiness>;
