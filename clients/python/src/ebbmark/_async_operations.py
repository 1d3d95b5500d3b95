"""The methods of `AsyncClient` that make one call of the API.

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


class AsyncOperations(ABC):
    @abstractmethod
    async def _call[T](self, call: Call, output: type[T]) -> T: ...

    async def tasks(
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
        """List the tasks of a topic. See `Client.tasks`."""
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
        return await self._call(call, models.TaskPage)

    async def task(
        self,
        topic: AnyTopic,
        id: str,
        *,
        wait: Duration | None = None,
    ) -> models.TaskInfo:
        """Read a task: its state, attempts and result. Can wait for the result. See `Client.task`."""
        call = Call(
            "GET",
            "/v1/topics/{}/tasks/{}",
            params=[topic, id],
            query={
                "waitMs": wait,
            },
            wait=wait,
        )
        return await self._call(call, models.TaskInfo)

    async def cancel(
        self,
        topic: AnyTopic,
        id: str,
        *,
        reason: str | None = None,
        if_state: Literal["ready", "delayed", "leased", "done", "dead", "expired", "cancelled"] | None = None,
        if_leased_at: datetime | None = None,
    ) -> models.TaskInfo:
        """Cancel a task; its worker loses the lease. See `Client.cancel`."""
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
        return await self._call(call, models.TaskInfo)

    async def cancel_tasks(
        self,
        topic: AnyTopic,
        *,
        reason: str | None = None,
        ids: Sequence[str],
    ) -> models.CancelAnswer:
        """Cancel up to 100 tasks by their ids. See `Client.cancel_tasks`."""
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
        return await self._call(call, models.CancelAnswer)

    async def end_attempt(
        self,
        topic: AnyTopic,
        id: str,
        *,
        if_state: Literal["ready", "delayed", "leased", "done", "dead", "expired", "cancelled"] | None = None,
        if_leased_at: datetime | None = None,
        reason: str | None = None,
    ) -> models.TaskInfo:
        """End the running attempt of a task; it counts as failed. See `Client.end_attempt`."""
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
        return await self._call(call, models.TaskInfo)

    async def reschedule(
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
        """Change the priority or the due time of a waiting task. See `Client.reschedule`."""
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
        return await self._call(call, models.TaskInfo)

    async def topics(
        self,
        *,
        after: str | None = None,
        limit: int | None = None,
        prefix: str | None = None,
    ) -> models.TopicPage:
        """List active topics by name. See `Client.topics`."""
        call = Call(
            "GET",
            "/v1/topics",
            query={
                "after": after,
                "limit": limit,
                "prefix": prefix,
            },
        )
        return await self._call(call, models.TopicPage)

    async def topic(
        self,
        topic: AnyTopic,
    ) -> models.TopicInfo:
        """Read the counts and settings of a topic, or the sums of all topics with a prefix. See `Client.topic`."""
        call = Call(
            "GET",
            "/v1/topics/{}",
            params=[topic],
            query={},
        )
        return await self._call(call, models.TopicInfo)

    async def configure(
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
        """Change the settings of a topic or a prefix. See `Client.configure`."""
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
        return await self._call(call, models.TopicInfo)

    async def pause(
        self,
        topic: AnyTopic,
    ) -> models.TopicInfo:
        """Pause a topic or a prefix: workers get no tasks until it is resumed. See `Client.pause`."""
        call = Call(
            "POST",
            "/v1/admin/topics/{}/pause",
            params=[topic],
            body={},
        )
        return await self._call(call, models.TopicInfo)

    async def resume(
        self,
        topic: AnyTopic,
    ) -> models.TopicInfo:
        """Resume a paused topic or prefix. See `Client.resume`."""
        call = Call(
            "POST",
            "/v1/admin/topics/{}/resume",
            params=[topic],
            body={},
        )
        return await self._call(call, models.TopicInfo)

    async def purge(
        self,
        topic: AnyTopic,
        *,
        forget: bool | None = None,
        idempotency_key: str | None = None,
    ) -> None:
        """Purge a topic or a prefix: cancel all of its tasks. Workers lose their leases. See `Client.purge`."""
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
        await self._call(call, object)

    async def redrive(
        self,
        topic: AnyTopic,
        *,
        ids: Sequence[str] | None = None,
        reason: str | None = None,
        limit: int | None = None,
    ) -> models.RedriveResult:
        """Make the dead letters of a topic or a prefix ready again, with new attempts. See `Client.redrive`."""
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
        return await self._call(call, models.RedriveResult)

    async def cursors(
        self,
        topic: AnyTopic,
    ) -> models.TopicCursors:
        """Show the scan cursor and the completion cursor of each priority of a topic, and the last pass of the
        completion scanner. See `Client.cursors`.
        """
        call = Call(
            "GET",
            "/v1/admin/topics/{}/cursors",
            params=[topic],
        )
        return await self._call(call, models.TopicCursors)

    async def why(
        self,
        topic: AnyTopic,
        *,
        task: str | None = None,
    ) -> models.Explanation:
        """Explain why workers cannot lease from a topic, or cannot lease one of its tasks. See `Client.why`."""
        call = Call(
            "GET",
            "/v1/admin/topics/{}/why",
            params=[topic],
            query={
                "task": task,
            },
        )
        return await self._call(call, models.Explanation)

    async def inspect(
        self,
        topic: AnyTopic,
    ) -> models.TopicSnapshot:
        """Read the counts, the settings, the blockers and the cursors of a topic at one moment. See `Client.inspect`.
        """
        call = Call(
            "GET",
            "/v1/admin/topics/{}",
            params=[topic],
        )
        return await self._call(call, models.TopicSnapshot)

    async def search(
        self,
        *,
        text: str | None = None,
        prefix: str | None = None,
    ) -> models.SearchResult:
        """Find a task by its id or message id without knowing its topic, and topics by a part of their names. See
        `Client.search`.
        """
        call = Call(
            "GET",
            "/v1/admin/search",
            query={
                "text": text,
                "prefix": prefix,
            },
        )
        return await self._call(call, models.SearchResult)

    async def find_tasks(
        self,
        *,
        prefix: str | None = None,
        state: Literal["ready", "delayed", "leased", "done", "dead", "expired", "cancelled"] | None = None,
        contains: str | None = None,
        reason: str | None = None,
        limit: int | None = None,
    ) -> models.FoundTasks:
        """List the newest tasks across topics. See `Client.find_tasks`."""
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
        return await self._call(call, models.FoundTasks)

    async def scan_tasks(
        self,
        *,
        prefix: str | None = None,
        state: Literal["ready", "delayed", "leased", "done", "dead", "expired", "cancelled"] | None = None,
        contains: str | None = None,
        reason: str | None = None,
        limit: int | None = None,
        after: str | None = None,
    ) -> models.ScannedTasks:
        """List all tasks across topics, page by page. See `Client.scan_tasks`."""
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
        return await self._call(call, models.ScannedTasks)

    async def overview(
        self,
        *,
        prefix: str | None = None,
        limit: int | None = None,
    ) -> models.Overview:
        """Rank topics in all orders at once. See `Client.overview`."""
        call = Call(
            "GET",
            "/v1/admin/overview",
            query={
                "prefix": prefix,
                "limit": limit,
            },
        )
        return await self._call(call, models.Overview)

    async def top_topics(
        self,
        *,
        prefix: str | None = None,
        sort: Literal["stuck", "oldest", "ready", "delayed", "leased", "dead", "bytes", "paused"] | None = None,
        limit: int | None = None,
    ) -> models.TopTopics:
        """Rank topics by their counts or their waiting time, and sum them up by prefix. See `Client.top_topics`."""
        call = Call(
            "GET",
            "/v1/admin/topics",
            query={
                "prefix": prefix,
                "sort": sort,
                "limit": limit,
            },
        )
        return await self._call(call, models.TopTopics)

    async def dead_letter_summary(
        self,
        *,
        prefix: str | None = None,
    ) -> models.DeadLetterSummary:
        """Group dead letters by reason, over all topics or those with a prefix. See `Client.dead_letter_summary`."""
        call = Call(
            "GET",
            "/v1/admin/dead-letters",
            query={
                "prefix": prefix,
            },
        )
        return await self._call(call, models.DeadLetterSummary)

    async def discard_dead_letters(
        self,
        *,
        prefix: str | None = None,
        reason: str,
        until: datetime | None = None,
        topics: Sequence[models.DeadLetterGroupTopic] | None = None,
    ) -> models.DiscardResult:
        """Cancel all dead letters of one reason, over all topics or those with a prefix. See
        `Client.discard_dead_letters`.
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
        return await self._call(call, models.DiscardResult)

    async def schedules(
        self,
        *,
        after: str | None = None,
        limit: int | None = None,
        prefix: str | None = None,
    ) -> models.SchedulePage:
        """List schedules. See `Client.schedules`."""
        call = Call(
            "GET",
            "/v1/schedules",
            query={
                "after": after,
                "limit": limit,
                "prefix": prefix,
            },
        )
        return await self._call(call, models.SchedulePage)

    async def schedule(
        self,
        name: str,
    ) -> models.ScheduleInfo:
        """Read a schedule, with its next runs and the number of missed runs. See `Client.schedule`."""
        call = Call(
            "GET",
            "/v1/schedules/{}",
            params=[name],
        )
        return await self._call(call, models.ScheduleInfo)

    async def set_schedule(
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
        """Create a schedule, or replace it. See `Client.set_schedule`."""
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
        return await self._call(call, models.ScheduleInfo)

    async def delete_schedule(
        self,
        name: str,
    ) -> None:
        """Delete a schedule; tasks that it has enqueued stay. See `Client.delete_schedule`."""
        call = Call(
            "DELETE",
            "/v1/schedules/{}",
            params=[name],
            is_repeatable=False,
        )
        await self._call(call, object)

    async def workers(
        self,
    ) -> models.WorkerList:
        """List the workers, and the oldest leases. See `Client.workers`."""
        call = Call(
            "GET",
            "/v1/admin/workers",
        )
        return await self._call(call, models.WorkerList)

    async def servers(
        self,
    ) -> models.Servers:
        """List the servers of this store, with their shards and counters. See `Client.servers`."""
        call = Call(
            "GET",
            "/v1/admin/servers",
        )
        return await self._call(call, models.Servers)

    async def history(
        self,
        topic: AnyTopic,
        *,
        span: Literal["5m", "1h", "1d", "7d"] | None = None,
    ) -> models.History:
        """Show the rates, the backlog, and the waiting and running times of a topic or a prefix, for up to a week. See
        `Client.history`.
        """
        call = Call(
            "GET",
            "/v1/admin/topics/{}/history",
            params=[topic],
            query={
                "span": span,
            },
        )
        return await self._call(call, models.History)

    async def trends(
        self,
    ) -> models.Trends:
        """Compare the waiting times, running times and failures of the latest work with those of yesterday. See
        `Client.trends`.
        """
        call = Call(
            "GET",
            "/v1/admin/trends",
        )
        return await self._call(call, models.Trends)

    async def me(
        self,
    ) -> models.Me:
        """Tell what the caller may do. See `Client.me`."""
        call = Call(
            "GET",
            "/v1/me",
        )
        return await self._call(call, models.Me)

    async def create_key(
        self,
        *,
        name: str,
        description: str | None = None,
        roles: Sequence[Literal["produce", "consume", "observe", "admin"]],
        prefixes: Sequence[str] | None = None,
        rate: models.KeyRate | None = None,
        ttl: Duration | None = None,
    ) -> models.NewKey:
        """Create an API key; only this answer shows it. See `Client.create_key`."""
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
        return await self._call(call, models.NewKey)

    async def list_keys(
        self,
        *,
        after: str | None = None,
        limit: int | None = None,
    ) -> models.KeyList:
        """List API keys, including those that expired or were revoked within the last month. See `Client.list_keys`."""
        call = Call(
            "GET",
            "/v1/admin/keys",
            query={
                "after": after,
                "limit": limit,
            },
        )
        return await self._call(call, models.KeyList)

    async def revoke_key(
        self,
        id: str,
    ) -> models.KeyInfo:
        """Revoke an API key; other servers follow within five seconds. See `Client.revoke_key`."""
        call = Call(
            "DELETE",
            "/v1/admin/keys/{}",
            params=[id],
        )
        return await self._call(call, models.KeyInfo)
