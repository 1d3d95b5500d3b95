"""The methods of `Client` that make one call of the API.

Generated from the table of operations by `npm run generate:python`. Do not edit.
"""

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Literal

from . import models
from ._call import UNSET, Call, Unset, nullable
from ._json import Duration
from ._topic import AnyTopic


class Operations(ABC):
    @abstractmethod
    def _call[T](self, call: Call, output: type[T]) -> T: ...

    def tasks(
        self,
        topic: AnyTopic,
        *,
        state: Literal["ready", "delayed", "leased", "done", "dead", "expired", "cancelled"] | None = None,
        contains: str | None = None,
        reason: str | None = None,
        order: Literal["oldest", "newest"] | None = None,
        preview: bool | None = None,
        after: str | None = None,
        limit: int | None = None,
    ) -> models.TaskPage:
        """List the tasks of a topic.

        Raises QueueError: `topic-invalid`, `topic-not-found`.

        state: Lists only tasks in this state. Default: all.
        contains: Lists only tasks with this text in their payload, message id or metadata, in the message, class, code
            or status of an error, or with this short id. Ignores case, and reads bytes as UTF-8. One call searches a
            few thousand tasks.
        reason: Lists only tasks that failed for this reason, as `dead_letter_summary` reports it.
        order: The order within a priority. Delayed tasks come in the order of their due times. Default: `oldest`.
        preview: Omits progress, results and the errors of attempts, and gives only 200 characters of each payload, as
            text: the first ones, or those around the text of `contains`. Default: false.
        after: The `after` of the previous page.
        limit: The maximum number of tasks on the page. Default: 100.
        """
        call = Call(
            "GET",
            "/v1/topics/{}/tasks",
            params=[topic],
            query={
                "state": state,
                "contains": contains,
                "reason": reason,
                "order": order,
                "preview": preview,
                "after": after,
                "limit": limit,
            },
        )
        return self._call(call, models.TaskPage)

    def task(
        self,
        topic: AnyTopic,
        id: str,
        *,
        wait: Duration | None = None,
    ) -> models.TaskInfo:
        """Read a task: its state, attempts and result. Can wait for the result.

        Raises QueueError: `topic-invalid`, `task-not-found`.

        wait: Waits until the task is settled, at most this long. Default: 0.
        """
        call = Call(
            "GET",
            "/v1/topics/{}/tasks/{}",
            params=[topic, id],
            query={
                "waitMs": wait,
            },
            wait=wait,
        )
        return self._call(call, models.TaskInfo)

    def cancel(
        self,
        topic: AnyTopic,
        id: str,
        *,
        reason: str | None = None,
        if_state: Literal["ready", "delayed", "leased", "done", "dead", "expired", "cancelled"] | None = None,
        if_leased_at: datetime | None = None,
    ) -> models.TaskInfo:
        """Cancel a task; its worker loses the lease.

        Raises QueueError: `topic-invalid`, `task-not-found`, `task-settled`, `task-changed`, `outcome-unknown`.

        reason: Why the task is cancelled, for people to read.
        if_state: Fails with `task-changed`, unless the task is in this state.
        if_leased_at: Fails with `task-changed`, unless the attempt with this `leased_at` is still running.
        """
        call = Call(
            "DELETE",
            "/v1/topics/{}/tasks/{}",
            params=[topic, id],
            query={
                "reason": reason,
                "ifState": if_state,
                "ifLeasedAt": if_leased_at,
            },
            is_repeatable=False,
        )
        return self._call(call, models.TaskInfo)

    def cancel_tasks(
        self,
        topic: AnyTopic,
        *,
        reason: str | None = None,
        ids: Sequence[str],
    ) -> models.CancelAnswer:
        """Cancel up to 100 tasks by their ids.

        A failed call may have cancelled some of the tasks. The caller can safely repeat it.

        Raises QueueError: `topic-invalid`, `outcome-unknown`.

        reason: Why the task is cancelled, for people to read.
        ids: The ids of the tasks to cancel.
        """
        call = Call(
            "POST",
            "/v1/admin/topics/{}/cancel",
            params=[topic],
            query={
                "reason": reason,
            },
            body={
                "ids": ids,
            },
        )
        return self._call(call, models.CancelAnswer)

    def end_attempt(
        self,
        topic: AnyTopic,
        id: str,
        *,
        if_state: Literal["ready", "delayed", "leased", "done", "dead", "expired", "cancelled"] | None = None,
        if_leased_at: datetime | None = None,
        reason: str | None = None,
    ) -> models.TaskInfo:
        """End the running attempt of a task; it counts as failed.

        The worker loses its lease. The task is retried after its back-off, or becomes a dead letter if no attempt is
        left.

        Raises QueueError: `topic-invalid`, `task-not-found`, `task-not-leased`, `task-changed`, `outcome-unknown`.

        if_state: Fails with `task-changed`, unless the task is in this state.
        if_leased_at: Fails with `task-changed`, unless the attempt with this `leased_at` is still running.
        reason: Why the attempt is ended, for people to read.
        """
        call = Call(
            "POST",
            "/v1/topics/{}/tasks/{}/end-attempt",
            params=[topic, id],
            query={
                "ifState": if_state,
                "ifLeasedAt": if_leased_at,
            },
            body={
                "reason": reason,
            },
            is_repeatable=False,
        )
        return self._call(call, models.TaskInfo)

    def reschedule(
        self,
        topic: AnyTopic,
        id: str,
        *,
        if_state: Literal["ready", "delayed", "leased", "done", "dead", "expired", "cancelled"] | None = None,
        if_leased_at: datetime | None = None,
        priority: int | None = None,
        delay: Duration | None = None,
        run_at: datetime | None = None,
    ) -> models.TaskInfo:
        """Change the priority or the due time of a waiting task.

        Raises QueueError: `topic-invalid`, `task-not-found`, `task-settled`, `task-leased`, `task-changed`,
        `store-full`, `outcome-unknown`.

        if_state: Fails with `task-changed`, unless the task is in this state.
        if_leased_at: Fails with `task-changed`, unless the attempt with this `leased_at` is still running.
        priority: 0 to 9; 9 is the most urgent. Any integer, if the topic has `bands`.
        delay: Delays the task by this long.
        run_at: Delays the task until this time; at most 366 days ahead. Excludes `delay`.
        """
        call = Call(
            "PATCH",
            "/v1/topics/{}/tasks/{}",
            params=[topic, id],
            query={
                "ifState": if_state,
                "ifLeasedAt": if_leased_at,
            },
            body={
                "priority": priority,
                "delayMs": delay,
                "runAt": run_at,
            },
            is_repeatable=False,
        )
        return self._call(call, models.TaskInfo)

    def topics(
        self,
        *,
        after: str | None = None,
        limit: int | None = None,
        prefix: str | None = None,
    ) -> models.TopicPage:
        """List active topics by name.

        after: The `after` of the previous page.
        limit: The maximum number of topics on the page. Default: 100.
        prefix: Selects only topics whose names begin with this text.
        """
        call = Call(
            "GET",
            "/v1/topics",
            query={
                "after": after,
                "limit": limit,
                "prefix": prefix,
            },
        )
        return self._call(call, models.TopicPage)

    def topic(
        self,
        topic: AnyTopic,
    ) -> models.TopicInfo:
        """Read the counts and settings of a topic, or the sums of all topics with a prefix.

        Raises QueueError: `topic-invalid`, `topic-not-found`.
        """
        call = Call(
            "GET",
            "/v1/topics/{}",
            params=[topic],
            query={},
        )
        return self._call(call, models.TopicInfo)

    def configure(
        self,
        topic: AnyTopic,
        *,
        lease_time: Duration | None = None,
        max_attempts: int | None = None,
        max_run: Duration | None | Unset = UNSET,
        backoff: Duration | None = None,
        max_backoff: Duration | None = None,
        max_in_flight: int | None | Unset = UNSET,
        min_interval: Duration | None | Unset = UNSET,
        cooldown: Duration | None | Unset = UNSET,
        rate: models.Rate | None | Unset = UNSET,
        blocked_until: datetime | None | Unset = UNSET,
        retention: Duration | None = None,
        dead_retention: Duration | None = None,
        dedup_window: Duration | None | Unset = UNSET,
        bands: Sequence[int] | None | Unset = UNSET,
        buckets: int | None | Unset = UNSET,
        ordered: bool | None = None,
        stop_at_dead: bool | None = None,
        weight: int | None = None,
        tier_share: int | None | Unset = UNSET,
        max_waiting: int | None | Unset = UNSET,
        max_waiting_bytes: int | None | Unset = UNSET,
        paused: bool | None = None,
        unset: Sequence[Literal["leaseMs", "maxAttempts", "maxRunMs", "backoffMs", "maxBackoffMs", "maxInFlight", "minIntervalMs", "cooldownMs", "rate", "blockedUntil", "retentionMs", "deadRetentionMs", "dedupWindowMs", "bands", "buckets", "ordered", "stopAtDead", "weight", "tierShare", "maxWaiting", "maxWaitingBytes", "paused"]] | None = None,
        if_own: Mapping[str, object] | None = None,
        purged_at: datetime | None | Unset = UNSET,
    ) -> models.TopicInfo:
        """Change the settings of a topic or a prefix.

        Absent settings stay as they are; None removes a limit. Settings of `crawl/*` apply to all topics that begin
        with `crawl/`, also to later ones. A topic, or a longer prefix, can override them. Answers once new leases
        follow the new settings.

        Raises QueueError: `topic-invalid`, `settings-conflict`, `store-full`, `outcome-unknown`.

        lease_time: How long a lease lasts, unless the worker asks for another duration. The subscribers of the clients
            always ask: set the lease time in their options.
        max_attempts: After this many failed attempts, a task becomes a dead letter. With the default back-off, they
            take 1.5 to 3 hours.
        max_run: The time-out of one attempt. The attempt then fails, and the signal of its handler aborts. None: no
            limit.
        backoff: The delay before the second attempt. It doubles with each further attempt.
        max_backoff: The longest delay between two attempts.
        max_in_flight: How many tasks workers can hold at the same time. None: no limit.
        min_interval: The shortest time between two leases. None: no limit.
        cooldown: The shortest time from the end of one lease to the next lease. None: no limit.
        rate: Workers get `tasks` in `per` on average, and up to `burst` at once after a pause. None: no limit.
        blocked_until: Workers get no tasks before this time. None: not blocked.
        retention: How long the queue keeps a settled task and its result; at least five minutes. A shorter value also
            applies to tasks that are settled already, unless an unsettled task comes before them. A longer one does
            not.
        dead_retention: How long the queue keeps a dead letter. A change applies only to later dead letters.
        dedup_window: How long a message id stays taken after its task is settled. None: for ever. A longer time may not
            apply to tasks that are settled already.
        bands: Allows priorities outside 0–9. Each number is the lowest priority of a band, in ascending order. Tasks of
            one band are equally urgent. None: priorities 0–9.
        buckets: Ignores priorities, and spreads the tasks over this many logs, which are leased round robin. For a
            lease with `priorities`, the logs are the priorities from 0 up. A lease in the order of priority ranks the
            topic by its highest log. None: off.
        ordered: Whether a task is leased only when all tasks before it are settled. Ignores priorities. A failed task
            keeps its place, and the topic waits for its next attempt.
        stop_at_dead: Whether a dead letter stops an `ordered` topic until you redrive or cancel it.
        weight: The share of the topic when workers serve several topics: 2 gets twice as many tasks as 1. It counts
            among the topics of one server.
        tier_share: The percentage of leases for the priority that has waited longest, so that low priorities do not
            starve. None: the highest priority always comes first.
        max_waiting: How many ready and delayed tasks the topic can hold. It refuses further tasks with `topic-full`,
            but never a retry. None: no quota.
        max_waiting_bytes: How many bytes of ready and delayed tasks the topic can hold. A task counts its payload,
            metadata, message id and earlier attempts, and 120 bytes more. None: no quota.
        paused: Whether workers get no tasks.
        unset: Settings that the topic takes from its prefix again, or from the defaults.
        if_own: A precondition, in the form of a change. Fails with `settings-conflict`, unless the topic itself sets
            these values, and none of the settings in `unset`.
        purged_at: Changes nothing. It must be None or the current value, so you can send back settings that you have
            read.
        """
        call = Call(
            "PUT",
            "/v1/topics/{}",
            params=[topic],
            body={
                "leaseMs": lease_time,
                "maxAttempts": max_attempts,
                "maxRunMs": nullable(max_run),
                "backoffMs": backoff,
                "maxBackoffMs": max_backoff,
                "maxInFlight": nullable(max_in_flight),
                "minIntervalMs": nullable(min_interval),
                "cooldownMs": nullable(cooldown),
                "rate": nullable(rate),
                "blockedUntil": nullable(blocked_until),
                "retentionMs": retention,
                "deadRetentionMs": dead_retention,
                "dedupWindowMs": nullable(dedup_window),
                "bands": nullable(bands),
                "buckets": nullable(buckets),
                "ordered": ordered,
                "stopAtDead": stop_at_dead,
                "weight": weight,
                "tierShare": nullable(tier_share),
                "maxWaiting": nullable(max_waiting),
                "maxWaitingBytes": nullable(max_waiting_bytes),
                "paused": paused,
                "unset": unset,
                "ifOwn": if_own,
                "purgedAt": nullable(purged_at),
            },
        )
        return self._call(call, models.TopicInfo)

    def pause(
        self,
        topic: AnyTopic,
    ) -> models.TopicInfo:
        """Pause a topic or a prefix: workers get no tasks until it is resumed.

        Raises QueueError: `topic-invalid`, `settings-conflict`, `store-full`, `outcome-unknown`.
        """
        call = Call(
            "POST",
            "/v1/admin/topics/{}/pause",
            params=[topic],
            body={},
        )
        return self._call(call, models.TopicInfo)

    def resume(
        self,
        topic: AnyTopic,
    ) -> models.TopicInfo:
        """Resume a paused topic or prefix.

        Raises QueueError: `topic-invalid`, `settings-conflict`, `store-full`, `outcome-unknown`.
        """
        call = Call(
            "POST",
            "/v1/admin/topics/{}/resume",
            params=[topic],
            body={},
        )
        return self._call(call, models.TopicInfo)

    def purge(
        self,
        topic: AnyTopic,
        *,
        forget: bool | None = None,
        idempotency_key: str | None = None,
    ) -> None:
        """Purge a topic or a prefix: cancel all of its tasks. Workers lose their leases.

        Raises QueueError: `topic-invalid`, `topic-not-found`, `outcome-unknown`.

        forget: Frees all message ids, so that the same tasks can be enqueued again. Default: false.
        idempotency_key: Makes it safe to retry this call: a retry skips the topics that an earlier try has purged, and
            does not free message ids again. Use a new key for each new purge. Default: the client makes one.
        """
        call = Call(
            "DELETE",
            "/v1/topics/{}",
            params=[topic],
            query={
                "forget": forget,
                "idempotencyKey": idempotency_key,
            },
            is_bulk=True,
        )
        self._call(call, object)

    def redrive(
        self,
        topic: AnyTopic,
        *,
        ids: Sequence[str] | None = None,
        reason: str | None = None,
        limit: int | None = None,
    ) -> models.RedriveResult:
        """Make the dead letters of a topic or a prefix ready again, with new attempts.

        Raises QueueError: `topic-invalid`, `topic-not-found`, `outcome-unknown`.

        ids: The ids of the tasks to redrive. Default: all dead letters.
        reason: Redrives only tasks that failed for this reason, as `dead_letter_summary` reports it.
        limit: Redrives at most this many tasks: topic by topic, and the oldest first in each. Default: all.
        """
        call = Call(
            "POST",
            "/v1/admin/topics/{}/redrive",
            params=[topic],
            body={
                "ids": ids,
                "reason": reason,
                "limit": limit,
            },
            is_bulk=True,
            is_repeatable=False,
        )
        return self._call(call, models.RedriveResult)

    def cursors(
        self,
        topic: AnyTopic,
    ) -> models.TopicCursors:
        """Show the scan cursor and the completion cursor of each priority of a topic, and the last pass of the
        completion scanner.

        Raises QueueError: `topic-invalid`, `topic-not-found`.
        """
        call = Call(
            "GET",
            "/v1/admin/topics/{}/cursors",
            params=[topic],
        )
        return self._call(call, models.TopicCursors)

    def why(
        self,
        topic: AnyTopic,
        *,
        task: str | None = None,
    ) -> models.Explanation:
        """Explain why workers cannot lease from a topic, or cannot lease one of its tasks.

        Raises QueueError: `topic-invalid`, `topic-not-found`, `task-not-found`.

        task: The id of a task. Default: explains the topic as a whole.
        """
        call = Call(
            "GET",
            "/v1/admin/topics/{}/why",
            params=[topic],
            query={
                "task": task,
            },
        )
        return self._call(call, models.Explanation)

    def inspect(
        self,
        topic: AnyTopic,
    ) -> models.TopicSnapshot:
        """Read the counts, the settings, the blockers and the cursors of a topic at one moment.

        Raises QueueError: `topic-invalid`, `topic-not-found`.
        """
        call = Call(
            "GET",
            "/v1/admin/topics/{}",
            params=[topic],
        )
        return self._call(call, models.TopicSnapshot)

    def search(
        self,
        *,
        text: str | None = None,
        prefix: str | None = None,
    ) -> models.SearchResult:
        """Find a task by its id or message id without knowing its topic, and topics by a part of their names.

        Each server looks for the id in the 5,000 largest topics of its sample of the prefix.

        text: A task id, a message id, or a part of the name of a topic. Default: finds nothing.
        prefix: Selects only topics whose names begin with this text.
        """
        call = Call(
            "GET",
            "/v1/admin/search",
            query={
                "text": text,
                "prefix": prefix,
            },
        )
        return self._call(call, models.SearchResult)

    def find_tasks(
        self,
        *,
        prefix: str | None = None,
        state: Literal["ready", "delayed", "leased", "done", "dead", "expired", "cancelled"] | None = None,
        contains: str | None = None,
        reason: str | None = None,
        limit: int | None = None,
    ) -> models.FoundTasks:
        """List the newest tasks across topics.

        Each server reads up to 20,000 tasks: of 50 recently changed topics with the prefix, and of the 50 largest. With
        a filter, it reads the 200 largest.

        prefix: Selects only topics whose names begin with this text.
        state: Lists only tasks in this state. Default: all.
        contains: Lists only tasks with this text in their payload, message id or metadata, in the message, class, code
            or status of an error, or with this short id. Ignores case, and reads bytes as UTF-8. One call searches a
            few thousand tasks.
        reason: Lists only tasks that failed for this reason, as `dead_letter_summary` reports it.
        limit: The maximum number of tasks. Default: 50.
        """
        call = Call(
            "GET",
            "/v1/admin/tasks",
            query={
                "prefix": prefix,
                "state": state,
                "contains": contains,
                "reason": reason,
                "limit": limit,
            },
        )
        return self._call(call, models.FoundTasks)

    def scan_tasks(
        self,
        *,
        prefix: str | None = None,
        state: Literal["ready", "delayed", "leased", "done", "dead", "expired", "cancelled"] | None = None,
        contains: str | None = None,
        reason: str | None = None,
        limit: int | None = None,
        after: str | None = None,
    ) -> models.ScannedTasks:
        """List all tasks across topics, page by page.

        The topics come in the order of their names. For one page, each server reads up to 20,000 tasks of 500 topics.
        So even an empty page may be followed by more.

        prefix: Selects only topics whose names begin with this text.
        state: Lists only tasks in this state. Default: all.
        contains: Lists only tasks with this text in their payload, message id or metadata, in the message, class, code
            or status of an error, or with this short id. Ignores case, and reads bytes as UTF-8. One call searches a
            few thousand tasks.
        reason: Lists only tasks that failed for this reason, as `dead_letter_summary` reports it.
        limit: The maximum number of tasks from each server. Default: 50.
        after: The `after` of the page before.
        """
        call = Call(
            "GET",
            "/v1/admin/tasks/scan",
            query={
                "prefix": prefix,
                "state": state,
                "contains": contains,
                "reason": reason,
                "limit": limit,
                "after": after,
            },
        )
        return self._call(call, models.ScannedTasks)

    def overview(
        self,
        *,
        prefix: str | None = None,
        limit: int | None = None,
    ) -> models.Overview:
        """Rank topics in all orders at once.

        prefix: Selects only topics whose names begin with this text.
        limit: The maximum number of topics in each order. Default: 20.
        """
        call = Call(
            "GET",
            "/v1/admin/overview",
            query={
                "prefix": prefix,
                "limit": limit,
            },
        )
        return self._call(call, models.Overview)

    def top_topics(
        self,
        *,
        prefix: str | None = None,
        sort: Literal["stuck", "oldest", "ready", "delayed", "leased", "dead", "bytes", "paused"] | None = None,
        limit: int | None = None,
    ) -> models.TopTopics:
        """Rank topics by their counts or their waiting time, and sum them up by prefix.

        With very many topics, the ranking is a few seconds old, and may cover only a sample: see `is_sampled`.

        prefix: Selects only topics whose names begin with this text.
        sort: The sort key: `stuck`, `oldest_ready`, one of the counts, or `waiting_bytes`. Topics with a key of zero
            are omitted. `paused` lists only paused topics. `stuck` lists other topics whose ready tasks are held back
            by a limit, by their order, or by a lack of workers. Default: `ready`.
        limit: The maximum number of topics. Default: 20.
        """
        call = Call(
            "GET",
            "/v1/admin/topics",
            query={
                "prefix": prefix,
                "sort": sort,
                "limit": limit,
            },
        )
        return self._call(call, models.TopTopics)

    def dead_letter_summary(
        self,
        *,
        prefix: str | None = None,
    ) -> models.DeadLetterSummary:
        """Group dead letters by reason, over all topics or those with a prefix.

        prefix: Selects only topics whose names begin with this text.
        """
        call = Call(
            "GET",
            "/v1/admin/dead-letters",
            query={
                "prefix": prefix,
            },
        )
        return self._call(call, models.DeadLetterSummary)

    def discard_dead_letters(
        self,
        *,
        prefix: str | None = None,
        reason: str,
        until: datetime | None = None,
        topics: Sequence[models.DeadLetterGroupTopic] | None = None,
    ) -> models.DiscardResult:
        """Cancel all dead letters of one reason, over all topics or those with a prefix.

        Raises QueueError: `outcome-unknown`.

        prefix: Selects only topics whose names begin with this text.
        reason: The reason of a group, as `dead_letter_summary` reports it.
        until: Spares the tasks that became dead letters after this time, such as `last.at` of the group.
        topics: Discards only in these topics, and at most `count` letters in each, the oldest first. Pass `topics` of
            the group. Default: no limit.
        """
        call = Call(
            "POST",
            "/v1/admin/dead-letters/discard",
            body={
                "prefix": prefix,
                "reason": reason,
                "until": until,
                "topics": topics,
            },
            is_bulk=True,
            is_repeatable=False,
        )
        return self._call(call, models.DiscardResult)

    def schedules(
        self,
        *,
        after: str | None = None,
        limit: int | None = None,
        prefix: str | None = None,
    ) -> models.SchedulePage:
        """List schedules.

        after: The `after` of the previous page.
        limit: The maximum number of schedules on the page. Default: 100.
        prefix: Selects only schedules whose names begin with this text.
        """
        call = Call(
            "GET",
            "/v1/schedules",
            query={
                "after": after,
                "limit": limit,
                "prefix": prefix,
            },
        )
        return self._call(call, models.SchedulePage)

    def schedule(
        self,
        name: str,
    ) -> models.ScheduleInfo:
        """Read a schedule, with its next runs and the number of missed runs.

        Raises QueueError: `schedule-not-found`.
        """
        call = Call(
            "GET",
            "/v1/schedules/{}",
            params=[name],
        )
        return self._call(call, models.ScheduleInfo)

    def set_schedule(
        self,
        name: str,
        *,
        topic: AnyTopic,
        pattern: str,
        time_zone: str | None = None,
        payload: object,
        priority: int | None = None,
        ttl: Duration | None = None,
        metadata: Mapping[str, str] | None = None,
        max_attempts: int | None = None,
        catch_up: Duration | None = None,
        paused: bool | None = None,
        if_updated_at: datetime | None = None,
    ) -> models.ScheduleInfo:
        """Create a schedule, or replace it.

        Enqueues exactly one task at each time of the pattern, also if servers fail. A change applies from now on: runs
        that were already due follow the old schedule. It is safe to retry this call. Each task has the metadata
        `ebbmark-schedule` (the name) and `ebbmark-fired-for` (the time of the run, in ISO 8601). Your own metadata
        names must not begin with `ebbmark-`.

        Raises QueueError: `topic-invalid`, `payload-too-large`, `schedule-not-found`, `settings-conflict`,
        `store-full`, `outcome-unknown`, `not-owner`.

        topic: The topic that gets a task at each time of the pattern.
        pattern: A cron pattern with five fields: minute, hour, day of the month, month, weekday. A sixth field in front
            sets the seconds. Names, lists, ranges, steps, `L`, `#` and nicknames such as `@daily` work too.
        time_zone: The IANA name of the time zone of the pattern. Default: `UTC`.
        payload: Any JSON value or bytes, at most 1 MiB by default (`EBBMARK_MAX_PAYLOAD_BYTES`). Numbers are 64-bit
            floats: the server refuses an integer beyond 2^53 that would lose digits, and a number beyond ±1.8e308. Send
            such numbers as strings.
        priority: 0 to 9; 9 is the most urgent. Any integer, if the topic has `bands`. Default: 5, or the start of the
            middle band.
        ttl: The task expires if it is not completed within this long. Default: never.
        metadata: Strings that the worker gets with the task; at most 8 KiB. The queue adds the `traceparent` and
            `tracestate` of the call, unless you set them here.
        max_attempts: After this many failed attempts the task becomes a dead letter. Default: the topic's
            `max_attempts`.
        catch_up: After downtime, the schedule makes up for all runs that are late by at most this long. If there are
            none, it makes up for the latest older run. The other runs count as missed. Default: 60,000 ms.
        paused: A paused schedule enqueues nothing. Absent: a paused schedule stays paused.
        if_updated_at: Changes the schedule only if it exists and still has this `updated_at`.
        """
        call = Call(
            "PUT",
            "/v1/schedules/{}",
            params=[name],
            body={
                "topic": topic,
                "pattern": pattern,
                "timeZone": time_zone,
                "payload": nullable(payload),
                "priority": priority,
                "ttlMs": ttl,
                "metadata": metadata,
                "maxAttempts": max_attempts,
                "catchUpMs": catch_up,
                "paused": paused,
                "ifUpdatedAt": if_updated_at,
            },
        )
        return self._call(call, models.ScheduleInfo)

    def delete_schedule(
        self,
        name: str,
    ) -> None:
        """Delete a schedule; tasks that it has enqueued stay.

        Raises QueueError: `schedule-not-found`, `outcome-unknown`, `not-owner`.
        """
        call = Call(
            "DELETE",
            "/v1/schedules/{}",
            params=[name],
            is_repeatable=False,
        )
        self._call(call, object)

    def workers(
        self,
    ) -> models.WorkerList:
        """List the workers, and the oldest leases."""
        call = Call(
            "GET",
            "/v1/admin/workers",
        )
        return self._call(call, models.WorkerList)

    def servers(
        self,
    ) -> models.Servers:
        """List the servers of this store, with their shards and counters."""
        call = Call(
            "GET",
            "/v1/admin/servers",
        )
        return self._call(call, models.Servers)

    def history(
        self,
        topic: AnyTopic,
        *,
        span: Literal["5m", "1h", "1d", "7d"] | None = None,
    ) -> models.History:
        """Show the rates, the backlog, and the waiting and running times of a topic or a prefix, for up to a week.

        The history covers `*`, the 20 busiest topics, the 20 shortest and busiest prefixes, and as many of yesterday.
        It survives a restart.

        Raises QueueError: `topic-invalid`.

        span: How far back to look. The steps are 10 seconds, 30 seconds, 10 minutes and an hour. Default: `1h`.
        """
        call = Call(
            "GET",
            "/v1/admin/topics/{}/history",
            params=[topic],
            query={
                "span": span,
            },
        )
        return self._call(call, models.History)

    def trends(
        self,
    ) -> models.Trends:
        """Compare the waiting times, running times and failures of the latest work with those of yesterday."""
        call = Call(
            "GET",
            "/v1/admin/trends",
        )
        return self._call(call, models.Trends)

    def me(
        self,
    ) -> models.Me:
        """Tell what the caller may do."""
        call = Call(
            "GET",
            "/v1/me",
        )
        return self._call(call, models.Me)

    def create_key(
        self,
        *,
        name: str,
        description: str | None = None,
        roles: Sequence[Literal["produce", "consume", "observe", "admin"]],
        prefixes: Sequence[str] | None = None,
        rate: models.KeyRate | None = None,
        ttl: Duration | None = None,
    ) -> models.NewKey:
        """Create an API key; only this answer shows it.

        Raises QueueError: `topic-invalid`, `too-many-keys`, `outcome-unknown`.

        name: Tells people whose key it is. At most 128 bytes.
        description: At most 1,024 bytes.
        roles: What the key allows: `produce` adds tasks, `consume` works on them, `observe` reads everything, `admin`
            manages topics.
        prefixes: Limits the key to topics whose names begin with one of these. Each must end with a slash. Default: all
            topics.
        rate: How many requests each server accepts. The calls below /v1/leases/ do not count, so that no task loses its
            lease. `burst` defaults to `per_second`. Default: no limit.
        ttl: How long the key is valid. Default: until it is revoked.
        """
        call = Call(
            "POST",
            "/v1/admin/keys",
            body={
                "name": name,
                "description": description,
                "roles": roles,
                "prefixes": prefixes,
                "rate": rate,
                "ttlMs": ttl,
            },
            is_repeatable=False,
        )
        return self._call(call, models.NewKey)

    def list_keys(
        self,
        *,
        after: str | None = None,
        limit: int | None = None,
    ) -> models.KeyList:
        """List API keys, including those that expired or were revoked within the last month.

        Raises QueueError: `key-not-found`.

        after: The `after` of the previous page.
        limit: The maximum number of keys on the page. Default: 100.
        """
        call = Call(
            "GET",
            "/v1/admin/keys",
            query={
                "after": after,
                "limit": limit,
            },
        )
        return self._call(call, models.KeyList)

    def revoke_key(
        self,
        id: str,
    ) -> models.KeyInfo:
        """Revoke an API key; other servers follow within five seconds.

        Raises QueueError: `key-not-found`, `outcome-unknown`.
        """
        call = Call(
            "DELETE",
            "/v1/admin/keys/{}",
            params=[id],
        )
        return self._call(call, models.KeyInfo)
