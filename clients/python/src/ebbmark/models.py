"""The values that the client's methods take and return.

Generated from the table of operations by `npm run generate:python`. Do not edit.
"""

from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any, Literal

from ._convert import Model


@dataclass(frozen=True, kw_only=True)
class AttemptErrorCause(Model):
    name: str
    """The class of the error."""
    code: str | None = None
    status: int | None = None
    """The status of HTTP or SMTP that the error reports."""
    message: str


@dataclass(frozen=True, kw_only=True)
class AttemptError(Model):
    name: str
    """The class of the error."""
    code: str | None = None
    status: int | None = None
    """The status of HTTP or SMTP that the error reports."""
    stack: str | None = None
    """The stack trace. The queue keeps the first 2,048 characters."""
    causes: list[AttemptErrorCause] | None = None
    """The errors behind this one, the nearest first. The queue keeps four, each with 256 characters of its message."""


@dataclass(frozen=True, kw_only=True)
class AttemptInfo(Model):
    attempt: int
    worker: str | None
    leased_at: datetime
    ended_at: datetime | None
    outcome: Literal["done", "nack", "dead", "lapsed", "timed-out", "aborted", "released", "cancelled"] | None
    """How the attempt ended. `lapsed`: its lease ran out. `aborted`: an operator ended it. None: it is still running.
    """
    reason: str | None
    error: AttemptError | None
    """The error that failed the attempt. Its message is the `reason`."""


@dataclass(frozen=True, kw_only=True)
class TaskInfo(Model):
    topic: str
    id: str
    message_id: str | None
    state: Literal["ready", "delayed", "leased", "done", "dead", "expired", "cancelled"]
    priority: int
    payload: Any
    """Any JSON value or bytes, at most 1 MiB by default (`EBBMARK_MAX_PAYLOAD_BYTES`). Numbers are 64-bit floats: the
    server refuses an integer beyond 2^53 that would lose digits, and a number beyond ±1.8e308. Send such numbers as
    strings.
    """
    metadata: dict[str, str]
    attempt: int
    """The number of attempts so far, including the current one."""
    max_attempts: int
    max_run: timedelta | None
    """The time-out of each attempt. None: none."""
    attempts: list[AttemptInfo]
    """The last twenty attempts, oldest first. In a long history, old errors have no `stack`."""
    progress: Any
    """The position that an earlier attempt saved. None: none."""
    result: Any
    """The result that the worker sent. None: none."""
    enqueued_at: datetime
    due_at: datetime | None
    """When a delayed task can be leased. None for a debounced task that waits for a running one."""
    expires_at: datetime | None
    lease_until: datetime | None
    settled_at: datetime | None
    reason: str | None
    """Why the task is a dead letter, was cancelled, or expired."""


@dataclass(frozen=True, kw_only=True)
class TaskPage(Model):
    tasks: list[TaskInfo]
    after: str | None = None
    """Send this as `after` to get the next page. Absent on the last page. A short or empty page can have a next one."""


@dataclass(frozen=True, kw_only=True)
class Refusal(Model):
    id: str
    code: str
    detail: str


@dataclass(frozen=True, kw_only=True)
class CancelAnswer(Model):
    cancelled: int
    refused: list[Refusal]
    """Tasks that do not exist, or were settled already."""


@dataclass(frozen=True, kw_only=True)
class TopicCounts(Model):
    ready: int
    delayed: int
    leased: int
    dead: int


@dataclass(frozen=True, kw_only=True)
class TopicSummary(Model):
    topic: str
    counts: TopicCounts
    paused: bool


@dataclass(frozen=True, kw_only=True)
class TopicPage(Model):
    topics: list[TopicSummary]
    after: str | None = None
    """Send this as `after` to get the next page. Absent on the last page."""


@dataclass(frozen=True, kw_only=True)
class Rate(Model):
    tasks: int
    per: timedelta
    burst: int


@dataclass(frozen=True, kw_only=True)
class TopicSettings(Model):
    lease_time: timedelta
    """How long a lease lasts, unless the worker asks for another duration. The subscribers of the clients always ask:
    set the lease time in their options.
    """
    max_attempts: int
    """After this many failed attempts, a task becomes a dead letter. With the default back-off, they take 1.5 to 3
    hours.
    """
    max_run: timedelta | None
    """The time-out of one attempt. The attempt then fails, and the signal of its handler aborts. None: no limit."""
    backoff: timedelta
    """The delay before the second attempt. It doubles with each further attempt."""
    max_backoff: timedelta
    """The longest delay between two attempts."""
    max_in_flight: int | None
    """How many tasks workers can hold at the same time. None: no limit."""
    min_interval: timedelta | None
    """The shortest time between two leases. None: no limit."""
    cooldown: timedelta | None
    """The shortest time from the end of one lease to the next lease. None: no limit."""
    rate: Rate | None
    """Workers get `tasks` in `per` on average, and up to `burst` at once after a pause. None: no limit."""
    blocked_until: datetime | None
    """Workers get no tasks before this time. None: not blocked."""
    retention: timedelta
    """How long the queue keeps a settled task and its result; at least five minutes. A shorter value also applies to
    tasks that are settled already, unless an unsettled task comes before them. A longer one does not.
    """
    dead_retention: timedelta
    """How long the queue keeps a dead letter. A change applies only to later dead letters."""
    dedup_window: timedelta | None
    """How long a message id stays taken after its task is settled. None: for ever. A longer time may not apply to tasks
    that are settled already.
    """
    bands: list[int] | None
    """Allows priorities outside 0–9. Each number is the lowest priority of a band, in ascending order. Tasks of one
    band are equally urgent. None: priorities 0–9.
    """
    buckets: int | None
    """Ignores priorities, and spreads the tasks over this many logs, which are leased round robin. For a lease with
    `priorities`, the logs are the priorities from 0 up. A lease in the order of priority ranks the topic by its highest
    log. None: off.
    """
    ordered: bool
    """Whether a task is leased only when all tasks before it are settled. Ignores priorities. A failed task keeps its
    place, and the topic waits for its next attempt.
    """
    stop_at_dead: bool
    """Whether a dead letter stops an `ordered` topic until you redrive or cancel it."""
    weight: int
    """The share of the topic when workers serve several topics: 2 gets twice as many tasks as 1. It counts among the
    topics of one server.
    """
    tier_share: int | None
    """The percentage of leases for the priority that has waited longest, so that low priorities do not starve. None:
    the highest priority always comes first.
    """
    max_waiting: int | None
    """How many ready and delayed tasks the topic can hold. It refuses further tasks with `topic-full`, but never a
    retry. None: no quota.
    """
    max_waiting_bytes: int | None
    """How many bytes of ready and delayed tasks the topic can hold. A task counts its payload, metadata, message id and
    earlier attempts, and 120 bytes more. None: no quota.
    """
    paused: bool
    """Whether workers get no tasks."""
    purged_at: datetime | None
    """When the topic was last purged. None: never."""


@dataclass(frozen=True, kw_only=True)
class TopicInfo(Model):
    topic: str
    """The name of a topic, or a prefix such as `crawl/*`."""
    counts: TopicCounts
    done: int | None = None
    """Only for a prefix: tasks completed since the last purge with `forget`."""
    settings: TopicSettings
    sources: dict[str, str] | None = None
    """For each setting that is not a default, the topic or prefix that sets it."""


@dataclass(frozen=True, kw_only=True)
class RedriveResult(Model):
    redriven: int
    refused: list[Refusal]
    """The first 1,000 tasks that were not redriven: they are not dead letters, their `ttl` is over, or another task has
    their message id.
    """


@dataclass(frozen=True, kw_only=True)
class PriorityCursorsOldestUnsettled(Model):
    entry: int
    task: str
    lease_until: datetime | None


@dataclass(frozen=True, kw_only=True)
class PriorityCursors(Model):
    priority: int
    """The priority, or `dead` for the dead letters. With `bands` or `buckets`, the index of the band or bucket. With
    `ordered`, 5.
    """
    next_id: int
    """The auto-increment id of the next task."""
    scan_cursor: int
    """All tasks below this id were leased or have ended."""
    completion_cursor: int
    """All tasks below this id are settled, or have moved, as a retry can."""
    trimmed: int
    """All tasks below this id were deleted after their retention."""
    lag: int
    """`scan_cursor` − `completion_cursor`."""
    ready: int
    ready_ahead: int
    """The ready tasks from the scan cursor on. The other ready tasks are retries that are due."""
    in_flight: int
    oldest_ready: timedelta | None
    """How long the oldest ready task has waited. None: no task is ready."""
    segments: int
    """The number of segments of the log that contain tasks."""
    oldest_unsettled: PriorityCursorsOldestUnsettled | None
    """The unsettled task that stops the completion cursor."""
    open_count: int
    """The number of tasks between the cursors that are not settled: leased tasks and retries."""
    open: list[int]
    """The first 100 ids between the cursors whose tasks are not settled."""


@dataclass(frozen=True, kw_only=True)
class ScannerStatusLastPass(Model):
    started_at: datetime
    finished_at: datetime


@dataclass(frozen=True, kw_only=True)
class ScannerStatusRepairs(Model):
    stalled_tasks: int
    """Tasks that the scanner re-enqueued or ended, because their timer had not fired."""
    completion_cursors: int
    """Completion cursors that were stuck at a settled task."""
    index_entries: int
    """Logs that the index of active logs, or the memory of their owner, lacked."""
    timers: int
    """Lost timers of delayed tasks, expiry or retention."""
    wake_ups: int
    """Topics with ready tasks that workers could not get."""


@dataclass(frozen=True, kw_only=True)
class ScannerStatus(Model):
    last_pass: ScannerStatusLastPass | None
    """Between these times, the scanner has read each checkpoint that existed at the start. None: it has not finished a
    pass yet.
    """
    repairs: ScannerStatusRepairs
    """The repairs of all passes. Each repair points to a bug or to a damaged store."""
    last_repair_at: datetime | None


@dataclass(frozen=True, kw_only=True)
class TopicCursors(Model):
    topic: str
    priorities: list[PriorityCursors]
    scanner: ScannerStatus
    """The completion scanner. These values cover all topics."""


@dataclass(frozen=True, kw_only=True)
class ExplanationTask(Model):
    id: str
    state: Literal["ready", "delayed", "leased", "done", "dead", "expired", "cancelled"]


@dataclass(frozen=True, kw_only=True)
class BlockerLease(Model):
    id: str
    worker: str | None
    until: datetime


@dataclass(frozen=True, kw_only=True)
class Blocker(Model):
    code: Literal["no-owner", "damaged", "paused", "blocked", "in-flight-limit", "interval", "cooldown", "rate", "no-ready-task", "behind-others", "in-order", "not-due", "leased", "dead", "settled"]
    detail: str
    """The reason, in a sentence."""
    until: datetime | None
    """When the blocker ends by itself. None: unknown, or never."""
    remedy: str
    """What you can do about it."""
    leases: list[BlockerLease]
    """The leases that cause it: the ten oldest, the oldest first."""


@dataclass(frozen=True, kw_only=True)
class ExplanationRunning(Model):
    oldest: str
    """The id of the task that has been running for longest."""
    oldest_at: datetime
    """When its attempt began."""
    newest_at: datetime
    """When the newest of the running attempts began."""


@dataclass(frozen=True, kw_only=True)
class Explanation(Model):
    topic: str
    task: ExplanationTask | None
    """None: the call asked about the topic."""
    servable: bool
    """Whether the next lease call can get a task. If so, there are no blockers."""
    blockers: list[Blocker]
    has_workers: bool | None = None
    """Whether a worker has asked for the topic within the last minute, or waits for it. A worker does not count if its
    `priorities` exclude the ready tasks.
    """
    running: ExplanationRunning | None = None
    """The topic's running tasks, across all priorities. Absent: no task is running."""


@dataclass(frozen=True, kw_only=True)
class TopicSnapshot(Model):
    info: TopicInfo
    why: Explanation
    cursors: TopicCursors
    waiting_bytes: int
    """The size of the waiting tasks. An estimate, unless the topic has `max_waiting_bytes`."""
    is_store_full: bool
    """Whether the store refuses new tasks with `store-full`."""


@dataclass(frozen=True, kw_only=True)
class SearchResult(Model):
    tasks: list[TaskInfo]
    """At most 20 tasks with this id or message id, as previews."""
    topics: list[TopicSummary]
    """At most 20 active topics whose names contain the text, in any case."""
    matching_topics: int
    """The number of such topics. With `is_sampled`, it is a lower bound."""
    active_topics: int
    """The number of active topics with the prefix."""
    is_lower_bound: bool
    """True: only a sample is counted in `active_topics`. That happens among many topics, unless the prefix ends with a
    slash.
    """
    sampled_topics: int
    """The number of topics in whose names the servers have looked for the text."""
    is_sampled: bool
    """True: these are only a sample. Names that begin with the text, in the same case, are found among all topics."""
    searched_topics: int
    """The number of topics in which the servers have looked for the id."""


@dataclass(frozen=True, kw_only=True)
class FoundTasks(Model):
    tasks: list[TaskInfo]
    """Previews of the tasks, the most recently changed first."""
    matching_topics: int
    """The number of topics with the prefix that have tasks in this state."""
    is_sampled: bool
    """True: only a sample is counted in `matching_topics`."""
    searched_topics: int
    """The number of these topics that the servers have read."""
    searched_tasks: int
    """The number of tasks that they have read."""
    is_complete: bool
    """False: there may be more tasks. `scan_tasks` finds them all."""


@dataclass(frozen=True, kw_only=True)
class ScannedTasks(Model):
    tasks: list[TaskInfo]
    """Previews of the tasks."""
    searched_tasks: int
    """The number of tasks that the servers have read for this page."""
    damaged_topic: str | None = None
    """A topic with an unreadable task. The scan leaves out the rest of this topic."""
    after: str | None = None
    """Send this as `after` to get the next page. Absent on the last page."""


@dataclass(frozen=True, kw_only=True)
class TopicPrefix(Model):
    prefix: str
    topics: int
    counts: TopicCounts
    is_lower_bound: bool
    """True: only a sample is counted in `topics` and `counts`. That happens among many topics, unless the prefix ends
    with a slash.
    """


@dataclass(frozen=True, kw_only=True)
class RankedTopicBlocker(Model):
    code: Literal["no-owner", "damaged", "paused", "blocked", "in-flight-limit", "interval", "cooldown", "rate", "no-ready-task", "behind-others", "in-order", "not-due", "leased", "dead", "settled"]
    detail: str
    """The reason, in a sentence."""
    until: datetime | None
    """When the blocker ends by itself. None: unknown, or never."""


@dataclass(frozen=True, kw_only=True)
class RankedTopic(Model):
    topic: str
    counts: TopicCounts
    paused: bool
    waiting_bytes: int
    """The size of the waiting tasks. An estimate, unless the topic has `max_waiting_bytes`."""
    oldest_ready: timedelta | None
    """How long the oldest ready task has waited. None: no task is ready."""
    stuck: timedelta | None
    """How long tasks have been ready without a lease. None: no task is ready."""
    has_workers: bool
    """Whether a worker has asked for the topic within the last minute, or waits for it. A worker does not count if its
    `priorities` exclude the ready tasks.
    """
    blocker: RankedTopicBlocker | None
    """The first reason why workers cannot lease its ready tasks. None: they can."""


@dataclass(frozen=True, kw_only=True)
class Rankings(Model):
    stuck: list[RankedTopic]
    oldest: list[RankedTopic]
    ready: list[RankedTopic]
    delayed: list[RankedTopic]
    leased: list[RankedTopic]
    dead: list[RankedTopic]
    bytes: list[RankedTopic]
    paused: list[RankedTopic]


@dataclass(frozen=True, kw_only=True)
class Overview(Model):
    count: int
    """The number of active topics with the prefix."""
    counts: TopicCounts
    is_lower_bound: bool
    """True: only a sample is counted in `count` and `counts`. That happens among many topics, unless the prefix ends
    with a slash.
    """
    sampled_topics: int
    """The number of topics that the servers have ranked."""
    is_sampled: bool
    """True: the servers have ranked only a sample, so `topics` and `prefixes` may lack any other topic."""
    prefixes: list[TopicPrefix]
    """Sums for each longer prefix, up to the next `/`. The 100 prefixes with the most topics."""
    topics: Rankings
    """The first topics for each `sort` of `top_topics`."""


@dataclass(frozen=True, kw_only=True)
class TopTopics(Model):
    count: int
    """The number of active topics with the prefix."""
    counts: TopicCounts
    is_lower_bound: bool
    """True: only a sample is counted in `count` and `counts`. That happens among many topics, unless the prefix ends
    with a slash.
    """
    sampled_topics: int
    """The number of topics that the servers have ranked."""
    is_sampled: bool
    """True: the servers have ranked only a sample, so `topics` and `prefixes` may lack any other topic."""
    prefixes: list[TopicPrefix]
    """Sums for each longer prefix, up to the next `/`. The 100 prefixes with the most topics."""
    topics: list[RankedTopic]


@dataclass(frozen=True, kw_only=True)
class DeadLetterGroupTopic(Model):
    topic: str
    count: int


@dataclass(frozen=True, kw_only=True)
class DeadLetterGroupLast(Model):
    topic: str
    id: str
    at: datetime
    reason: str | None


@dataclass(frozen=True, kw_only=True)
class DeadLetterGroup(Model):
    reason: str
    """What the failures have in common: the class and the place of the error, or else its message with `…` for names
    and numbers. Empty: workers gave no reason.
    """
    count: int
    topic_count: int
    topics: list[DeadLetterGroupTopic]
    """The ten topics with the most dead letters of this group."""
    last: DeadLetterGroupLast
    """The newest dead letter of this group."""


@dataclass(frozen=True, kw_only=True)
class DeadLetterSummary(Model):
    at: datetime
    """When `dead` was counted. The groups include only some of the later dead letters."""
    dead: int
    """The number of all dead letters."""
    is_lower_bound: bool
    """True: only a sample is counted in `dead`. That happens among many topics, unless the prefix ends with a slash."""
    read: int
    """The size of the sample: the newest dead letters of some topics with many or recent failures."""
    groups: list[DeadLetterGroup]
    """The sample, grouped by reason. At most 100 groups, the largest first. If they do not add up to `dead`, the count
    of each can be too low.
    """


@dataclass(frozen=True, kw_only=True)
class DiscardResult(Model):
    discarded: int
    """The number of discarded letters. It can be too low if a server fails during the call."""


@dataclass(frozen=True, kw_only=True)
class ScheduleRun(Model):
    task: str
    """The id of its task."""
    outcome: Literal["done", "dead", "expired", "cancelled"] | None
    """How the task has ended. The server records that every 4 minutes, and it outlasts the task. None: no end is
    recorded.
    """


@dataclass(frozen=True, kw_only=True)
class ScheduleSummary(Model):
    name: str
    topic: str
    pattern: str
    """A cron pattern with five fields: minute, hour, day of the month, month, weekday. A sixth field in front sets the
    seconds. Names, lists, ranges, steps, `L`, `#` and nicknames such as `@daily` work too.
    """
    time_zone: str
    priority: int | None
    """None: the default of the topic."""
    ttl: timedelta | None
    max_attempts: int | None
    catch_up: timedelta
    paused: bool
    """A paused schedule enqueues nothing, and does not make up for the skipped runs."""
    created_at: datetime
    updated_at: datetime
    """When the schedule was last changed. Runs do not count as changes."""
    fired_up_to: datetime
    """All runs up to this time have enqueued their task, or count as missed."""
    next_at: datetime | None
    """The time of the next run. None: there is none."""
    last_fired_for: datetime | None
    """The time of the last run. None: there was none yet."""
    last_runs: list[ScheduleRun]
    """The last 6 runs, the oldest first. A change of the topic empties the list."""
    fired: int
    """The number of runs that enqueued a task."""
    missed: int
    """The number of runs that the topic refused, or that were skipped after downtime: at most 100 for each outage."""
    refusal: str | None
    """Why the task of the last run was refused. None: it was accepted."""


@dataclass(frozen=True, kw_only=True)
class SchedulePage(Model):
    schedules: list[ScheduleSummary]
    after: str | None = None
    """Send this as `after` to get the next page. Absent on the last page."""


@dataclass(frozen=True, kw_only=True)
class ScheduleInfo(Model):
    name: str
    topic: str
    pattern: str
    """A cron pattern with five fields: minute, hour, day of the month, month, weekday. A sixth field in front sets the
    seconds. Names, lists, ranges, steps, `L`, `#` and nicknames such as `@daily` work too.
    """
    time_zone: str
    priority: int | None
    """None: the default of the topic."""
    ttl: timedelta | None
    max_attempts: int | None
    catch_up: timedelta
    paused: bool
    """A paused schedule enqueues nothing, and does not make up for the skipped runs."""
    created_at: datetime
    updated_at: datetime
    """When the schedule was last changed. Runs do not count as changes."""
    fired_up_to: datetime
    """All runs up to this time have enqueued their task, or count as missed."""
    next_at: datetime | None
    """The time of the next run. None: there is none."""
    last_fired_for: datetime | None
    """The time of the last run. None: there was none yet."""
    last_runs: list[ScheduleRun]
    """The last 6 runs, the oldest first. A change of the topic empties the list."""
    fired: int
    """The number of runs that enqueued a task."""
    missed: int
    """The number of runs that the topic refused, or that were skipped after downtime: at most 100 for each outage."""
    refusal: str | None
    """Why the task of the last run was refused. None: it was accepted."""
    payload: Any
    """Any JSON value or bytes, at most 1 MiB by default (`EBBMARK_MAX_PAYLOAD_BYTES`). Numbers are 64-bit floats: the
    server refuses an integer beyond 2^53 that would lose digits, and a number beyond ±1.8e308. Send such numbers as
    strings.
    """
    metadata: dict[str, str]
    next: list[datetime]
    """The times of the next three runs."""


@dataclass(frozen=True, kw_only=True)
class WorkerInfo(Model):
    name: str | None
    """The name that the worker gives. None: all workers without a name."""
    leases: int
    """The number of the worker's leases."""
    topics: int
    """The number of topics of these leases."""
    waiting: int
    """Lease calls that wait for a task."""
    completed: int
    """Tasks that the worker has completed within the last minute."""
    failed: int
    """Its failed attempts within the last minute."""
    recent_topics: list[str]
    """Up to five topics that the worker has worked on or waits for."""


@dataclass(frozen=True, kw_only=True)
class LeaseInfo(Model):
    topic: str
    id: str
    message_id: str | None
    attempt: int
    worker: str | None
    leased_at: datetime
    lease_until: datetime


@dataclass(frozen=True, kw_only=True)
class WorkerList(Model):
    workers: list[WorkerInfo]
    """The 1,000 workers with the most leases."""
    leases: list[LeaseInfo]
    """The 100 oldest leases."""


@dataclass(frozen=True, kw_only=True)
class QueueStatusSpace(Model):
    bytes: int
    """Size of the store file."""
    free_bytes: int
    """Free space inside the file."""
    log_bytes: int
    """Size of the write-ahead log beside the file."""
    limit_bytes: int | None
    """The store refuses new tasks when it uses this much. None: no limit."""


@dataclass(frozen=True, kw_only=True)
class QueueStatusShards(Model):
    owned: int
    total: int


@dataclass(frozen=True, kw_only=True)
class QueueStatus(Model):
    started_at: datetime
    store: str
    space: QueueStatusSpace | None
    """The disk space of a SQLite store. None for Cassandra, and before the store was reached."""
    active_topics: int
    """This server's topics that have tasks, or had some recently."""
    resident_topics: int
    """The topics in memory. The server loads the others when it needs them."""
    topic_memory: float
    """The share of the cache of topics that is in use. At 1, the server evicts topics."""
    timer_lag: timedelta
    """How long the oldest due timer in the store has waited to be read."""
    shards: QueueStatusShards
    """How many of the shards this server owns. Each topic belongs to one shard."""
    servers: int
    """Servers that share the store, including this one."""
    ready: int
    delayed: int
    leased: int
    dead: int
    oldest_ready: timedelta | None
    """An upper bound for how long the oldest ready task of the topics in memory has waited. None: they have none. With
    more than 1,000 active topics, it comes from the last scan for the busiest topics.
    """
    waiting: int
    """Lease calls that wait for a task."""
    enqueued: int
    deduplicated: int
    refused: int
    """Tasks refused because their topic or the store was full."""
    delivered: int
    redelivered: int
    succeeded: int
    failed: int
    dead_lettered: int
    expired: int
    firings: int
    """Tasks enqueued by schedules."""
    firings_missed: int
    """Runs of schedules that were skipped after downtime."""
    loads: int
    """Topics that the server has loaded into memory."""
    evictions: int
    """Topics that the server has evicted from memory."""
    rounds: int
    """Rounds that the feeder has finished over the topics of one shard and selection."""
    scanned_rows: int
    """Rows that the completion scanner has read. A query counts as ten."""
    repairs: int
    """Faults that the completion scanner has repaired on this server."""


@dataclass(frozen=True, kw_only=True)
class ServerInfo(Model):
    name: str
    address: str | None
    """Where other servers reach this one. None: the store has a single server."""
    shards: list[int]
    """The shards that the server owns."""
    status: QueueStatus | None
    """None: the server does not answer."""


@dataclass(frozen=True, kw_only=True)
class ServersGone(Model):
    address: str
    last_seen_at: datetime


@dataclass(frozen=True, kw_only=True)
class Servers(Model):
    servers: list[ServerInfo]
    gone: list[ServersGone]
    """Servers that stopped or died in the last three days, and that no new server has replaced. The latest comes first.
    """


@dataclass(frozen=True, kw_only=True)
class HistoryWaitMs(Model):
    p50: list[int | None]
    p95: list[int | None]
    p99: list[int | None]


@dataclass(frozen=True, kw_only=True)
class History(Model):
    step: timedelta
    """The length of a step."""
    until: datetime
    """The end of the last step, which may be shorter than the others."""
    at: list[datetime]
    """The start of each step."""
    enqueued: list[int | None]
    """New tasks."""
    completed: list[int | None]
    failed: list[int | None]
    """Failed attempts."""
    dead_lettered: list[int | None]
    expired: list[int | None]
    """Tasks whose time to live ended while they waited."""
    ready: list[int | None]
    """This count and the next three are those at the end of the step."""
    delayed: list[int | None]
    leased: list[int | None]
    dead: list[int | None]
    wait_ms: HistoryWaitMs
    """How long tasks were ready before their lease. Off by at most 13 %."""
    run_ms: HistoryWaitMs
    """How long handlers ran: the `ran` of a settlement, or else the length of the lease. Off by at most 13 %."""


@dataclass(frozen=True, kw_only=True)
class TrendRecent(Model):
    at: datetime
    """The start of the last step in which an attempt ended."""
    completed: int
    failed: int
    wait: timedelta | None
    """The 95th percentile."""
    run: timedelta | None
    """The 95th percentile."""


@dataclass(frozen=True, kw_only=True)
class Slowdown(Model):
    measure: Literal["runMs", "waitMs"]
    percentile: int
    """95, or 50 if only the median has risen."""
    recent: timedelta
    yesterday: timedelta


@dataclass(frozen=True, kw_only=True)
class Trend(Model):
    scope: str
    """A topic, or a prefix such as `crawl/*`."""
    recent: TrendRecent
    """The latest 100 or more attempts of the last 24 hours, in whole steps of ten minutes, and from at most two hours.
    While tasks are ready or leased, the percentiles weight the oldest step down to reach 100. The current step counts
    only for work that has just begun. A job that finished before the current hour counts in whole hours.
    """
    baseline: str
    """The scope that `yesterday` describes: this one, or its nearest recorded prefix if this one has no earlier record.
    """
    yesterday: TrendRecent
    """The same steps of yesterday. If they have under 20 attempts, or `recent` is over two hours old, the nearest hours
    of the last week.
    """
    slowdowns: list[Slowdown]
    """The measures that have risen by half or more, beyond what chance explains: in `recent`, or else over two hours.
    """


@dataclass(frozen=True, kw_only=True)
class Trends(Model):
    trends: list[Trend]
    """The busiest topics and prefixes of both periods."""


@dataclass(frozen=True, kw_only=True)
class Me(Model):
    requires_keys: bool
    """Whether the server asks for keys. If not, every caller can do everything."""
    name: str | None
    """The name of the key."""
    roles: list[Literal["produce", "consume", "observe", "admin"]]
    """What the key allows: `produce` adds tasks, `consume` works on them, `observe` reads everything, `admin` manages
    topics.
    """
    prefixes: list[str] | None
    """The key works only for topics whose names begin with one of these. None: for all topics."""
    expires_at: datetime | None
    """When the key expires. None: never."""


@dataclass(frozen=True, kw_only=True)
class NewKeyRate(Model):
    per_second: int
    burst: int


@dataclass(frozen=True, kw_only=True)
class NewKey(Model):
    id: str
    """Also part of the key. It is not secret."""
    name: str
    description: str | None
    roles: list[Literal["produce", "consume", "observe", "admin"]]
    """What the key allows: `produce` adds tasks, `consume` works on them, `observe` reads everything, `admin` manages
    topics.
    """
    prefixes: list[str] | None
    """The key works only for topics whose names begin with one of these. None: for all topics."""
    rate: NewKeyRate | None
    """How many requests each server accepts. None: no limit."""
    created_at: datetime
    expires_at: datetime | None
    """When the key expires. None: never."""
    revoked_at: datetime | None
    """When the key was revoked. None: it was not."""
    key: str
    """The key itself. Keep it: the server shows it only here, and does not store it."""


@dataclass(frozen=True, kw_only=True)
class KeyRate(Model):
    per_second: int
    burst: int | None = None


@dataclass(frozen=True, kw_only=True)
class KeyInfo(Model):
    id: str
    """Also part of the key. It is not secret."""
    name: str
    description: str | None
    roles: list[Literal["produce", "consume", "observe", "admin"]]
    """What the key allows: `produce` adds tasks, `consume` works on them, `observe` reads everything, `admin` manages
    topics.
    """
    prefixes: list[str] | None
    """The key works only for topics whose names begin with one of these. None: for all topics."""
    rate: NewKeyRate | None
    """How many requests each server accepts. None: no limit."""
    created_at: datetime
    expires_at: datetime | None
    """When the key expires. None: never."""
    revoked_at: datetime | None
    """When the key was revoked. None: it was not."""


@dataclass(frozen=True, kw_only=True)
class KeyList(Model):
    keys: list[KeyInfo]
    """The oldest keys first."""
    after: str | None = None
    """Send this as `after` to get the next page. Absent on the last page."""
