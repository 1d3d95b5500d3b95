"""Leases tasks for one subscriber, and hands them to the callers that wait for one."""

import asyncio
import math
import random
import weakref
from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from typing import Any, NamedTuple

from ._engine import signal_safe
from ._errors import (
    AttemptEndedError,
    ClientClosedError,
    ClientDrainingError,
    QueueError,
    is_refusal,
    may_have_been_done,
)
from ._json import encode_fields
from ._lease import Lease as Lease
from ._lease_extender import MOST_TASKS, LeaseExtender, LeaseTimes
from ._lease_limit import LeaseLimit
from ._link import pause_after, rest
from ._log import log
from ._presence import Presence
from ._topic import Topic
lazy from ._core import Core

_WAIT_SECONDS = 20.0
_SHORT_WAIT_SECONDS = 1.0
"""The length of a poll for a caller that may stop waiting at any moment."""
_MOST_TOPICS = 1000
"""The most topics in one lease call."""
_PREFETCH_SECONDS = 1.0
"""A prefetched task that waits for longer goes back, because other workers may be idle."""
_HEAD_START_SECONDS = 30.0
_LAST_HEAD_START_SECONDS = 3600.0
"""The head start if either suspect is on its last attempt, where a crash would make it a dead letter."""
_BATCH_WAIT_SHARE = 0.1
"""A task's time-out runs from its lease on. The task waits for its batch to fill for at most this share of it."""
_LAST_POLL_SECONDS = 0.5
"""How long a batch waits beyond its `wait` for the answer to its last poll.

A task that misses its batch goes back, and wastes a turn of its topic's limit.
"""


class LeaseOptions(NamedTuple):
    topics: Sequence[Topic[Any, Any]]
    fields: bytes
    """The options of a lease call as JSON fields, each followed by a comma. `Leasing` adds the other fields."""
    times: LeaseTimes
    prefetch: int
    worker: str | None
    return_after_ms: int | None


class Leasing(LeaseExtender):
    """Leases one task for each waiting caller, and up to `prefetch` more. Makes one lease call at a time.

    A taker is the future on which a caller waits for a task. If a task arrives after its taker was cancelled, it goes
    to the next taker, is kept as prefetched, or is released.

    Only a worker that stops cuts its lease call short. That half-closes the connection, so a proxy may drop an answer
    with tasks, and each loses an attempt. For a caller with a time-out, the long poll is made to end by itself instead.
    """

    def __init__(self, core: Core, options: LeaseOptions) -> None:
        super().__init__(core, options.times)
        self.presence = Presence(core, options.worker, options.return_after_ms)
        self._topics = options.topics
        self._common_fields = options.fields + encode_fields(worker=self.presence.worker)
        self._fields = encode_fields(topics=[topic.name for topic in options.topics]) + self._common_fields
        self._max_prefetch = options.prefetch
        self._prefetch = options.prefetch
        """The current prefetch count. It adapts to how many tasks the worker starts within `_PREFETCH_SECONDS`."""
        self._limit = LeaseLimit(MOST_TASKS, options.times.lead / 3)
        self._handed_over_at = -math.inf
        self._takers: deque[Future[Lease]] = deque()
        self._deadlines: weakref.WeakKeyDictionary[Future[Lease], float | None] = weakref.WeakKeyDictionary()
        """When takers with a time-out stop waiting, in loop time. None: at any moment."""
        self.batch_starts_at = math.inf
        """When a partly filled batch stops waiting for more tasks, in loop time. Infinity: no batch is filling.

        One value suffices: tasks go to the waiting callers in order, so only one batch fills at a time.
        """
        self._ahead: deque[Lease] = deque()
        self._give_back_timer: asyncio.TimerHandle | None = None
        self._polling = asyncio.Lock()
        self._is_due = False
        self.finds_awaited = False
        """Whether the last call of `take_awaited` got a task."""
        self.is_shut_down = False
        self.ended: Future[None] = signal_safe(Future())
        """Done once `shut_down` or `close` has aborted the open tasks."""
        self._stop: asyncio.Future[None] | None = None
        """Resolving this future ends the lease call in flight. None if there is no such call."""
        self._calling: asyncio.Task[None] | None = None
        self._after_call: list[Callable[[], None]] = []

    @property
    def is_stopped(self) -> bool:
        """Whether no further task will be leased."""
        return self.is_shut_down or self.core.is_draining

    def is_idle(self) -> bool:
        """Whether this subscriber has neither a lease call nor a lease. Any thread may call this."""
        return self._stop is None and not self.leases

    # ── taking ──────────────────────────────────────────────────────────────────────────────────────────────────────

    def take(self, taker: Future[Lease], timeout: float | None = math.inf) -> None:
        """Queues a taker. It gets a lease, or an error such as ClientDrainingError once no more tasks will come.

        timeout: after how many seconds the caller will cancel the taker. None: it may do so at any moment.
        """
        if timeout != math.inf:
            self._deadlines[taker] = None if timeout is None else self._loop.time() + timeout
        self.core.subscribers.add(self)
        self._takers.append(taker)
        while self._ahead and self._takers:
            self._hand_over(self._ahead.popleft())
        # Prefetches more only for a fast worker. A slow one would release tasks, which puts them behind the backlog.
        if not self._ahead and self._loop.time() - self._handed_over_at < _PREFETCH_SECONDS / 2:
            self._prefetch = min(self._max_prefetch, max(1, self._prefetch * 2))
        self._lease_soon()
        self._end_takers()

    def awaited_topics(self) -> list[str]:
        """Returns this subscriber's topics in which a handler awaits a task's result. Any thread may call this."""
        names = set[str]() if self.is_shut_down else set(self.core.result_waits.copy().values())
        return [name for name in names if any(topic.matches(name) for topic in self._topics)][:_MOST_TOPICS]

    async def take_awaited(self, most: int) -> list[Lease]:
        """Leases from `awaited_topics` although the client drains. Raises ClientDrainingError if it gets no task."""
        if not (topics := self.awaited_topics()):
            raise ClientDrainingError
        try:
            leases = await self._request(encode_fields(topics=topics) + self._common_fields, most)
        except Exception as failure:
            log.warning("failed to lease tasks: %s; will retry", failure)
            leases = []
        self.finds_awaited = bool(leases)
        if leases and not (self.is_shut_down or self.core.is_closed):
            return leases
        for lease in leases:
            self.release(lease)
        raise ClientDrainingError

    def leave(self) -> None:
        """Removes the cancelled takers of a worker that stops. If no taker remains, ends the lease call in flight."""
        self.forget_cancelled()
        if not self._takers:
            self._stop_call()

    def forget_cancelled(self) -> None:
        self._takers = deque(taker for taker in self._takers if not taker.cancelled())

    def _hand_over(self, lease: Lease) -> None:
        if not lease.is_open:
            return
        while self._takers and not self.is_stopped:
            taker = self._takers.popleft()
            if taker.set_running_or_notify_cancel():
                self._handed_over_at = self._loop.time()
                taker.set_result(lease)
                return
        # No taker is left, for example because a batch has started. Keeps the task as prefetched, unless its time-out
        # is running or this is its last attempt. The server applies the same rules to prefetching.
        may_wait = lease.max_run_ms is None and not lease.is_last_attempt
        if may_wait and len(self._ahead) < self._max_prefetch and not self.is_stopped:
            self._ahead.append(lease)
        else:
            self.release(lease)

    def _end_takers(self, error: Exception | None = None) -> None:
        if error is None and not self.is_stopped:
            return
        while self._takers:
            taker = self._takers.popleft()
            if taker.set_running_or_notify_cancel():
                taker.set_exception(error or (ClientClosedError() if self.core.is_closed else ClientDrainingError()))

    # ── giving back ─────────────────────────────────────────────────────────────────────────────────────────────────

    def stop(self) -> None:
        """Ends all waits, and releases what was leased ahead. Call this once `is_stopped` holds."""
        self._stop_call()
        self._end_takers()
        self.give_back()

    def shut_down(self) -> None:
        """Stops for good, and releases the tasks that handlers still work on. Their attempts do not count."""
        self.is_shut_down = True
        self.stop()
        self.presence.stop()
        for lease in list(self.leases):
            self.abort(lease, AttemptEndedError("drained", "the worker stopped, and gave the task back"), "release")
        self._report_end()

    def close(self) -> None:
        self.stop()
        self.presence.stop()
        detail = "the worker closed its client before it settled the task"
        for lease in list(self.leases):
            self.abort(lease, AttemptEndedError("closed", detail), "nack", encode_fields(reason=detail))
        self._report_end()

    def _report_end(self) -> None:
        if not self.ended.done():
            self.ended.set_result(None)

    def give_back(self) -> None:
        """Releases what was leased ahead."""
        while self._ahead:
            self.release(self._ahead.popleft())

    async def give_back_all(self) -> None:
        """Releases all tasks of this subscriber."""
        self._ahead.clear()
        for lease in list(self.leases):
            self.release(lease)

    def _give_back_after(self, seconds: float) -> None:
        def expire() -> None:
            if self._ahead:
                self._prefetch = min(self._max_prefetch, max(0, self._prefetch - len(self._ahead)))
                self.give_back()

        if self._give_back_timer is not None:
            self._give_back_timer.cancel()
        self._give_back_timer = self._loop.call_later(seconds, expire) if self._ahead else None

    # ── leasing ─────────────────────────────────────────────────────────────────────────────────────────────────────

    def after_call(self, callback: Callable[[], None]) -> None:
        """Calls back when the current lease call has handed over its tasks, or at once if there is none."""
        if self._stop is None:
            callback()
        else:
            self._after_call.append(callback)

    def _stop_call(self) -> None:
        if self._stop is not None and not self._stop.done():
            self._stop.set_result(None)

    def _lease_soon(self) -> None:
        """Schedules a lease call for the next loop iteration, so that one call serves all takers queued by then."""
        if not self._is_due and self._stop is None:
            self._is_due = True
            self._loop.call_soon(self._lease)

    def _lease(self) -> None:
        self._is_due = False
        takers = min(sum(not taker.cancelled() for taker in self._takers), MOST_TASKS)
        if takers > 0 and not self.is_stopped:
            self.presence.start()
            self.core.hold()
            self._stop = self._loop.create_future()
            ahead = min(self._prefetch, MOST_TASKS - takers)
            self._calling = self._loop.create_task(self._call(takers + ahead, ahead, self._stop))

    def _poll_seconds(self, now: float) -> float:
        """Returns the time until a filling batch starts, or the last taker stops waiting, at most `_WAIT_SECONDS`.

        A task that a longer poll leased would use up its topic's limit for nothing.
        """
        deadlines = (self._deadlines.get(taker, math.inf) for taker in self._takers if not taker.cancelled())
        last = max((now + _SHORT_WAIT_SECONDS if at is None else at for at in deadlines), default=now)
        return max(0, min(_WAIT_SECONDS, last - now, self.batch_starts_at - now))

    async def _call(self, most: int, ahead: int, stop: asyncio.Future[None]) -> None:
        core = self.core
        fields = self._fields + (b'"runsSuspect":true,' if self._suspects() else b"")
        asked_at = self._loop.time()
        waits = self._poll_seconds(asked_at)
        error: Exception | None = None
        try:
            leases = await core.link.call(
                lambda: self._request(fields, most, ahead, waits, stop), retry_for=math.inf, stop=stop
            )
            await self._snooze_suspects(leases)
            for lease in leases:
                self._hand_over(lease)
            self._give_back_after(_PREFETCH_SECONDS)
            if not leases and self._loop.time() - asked_at < waits / 2:
                # An early empty answer suggests that the server is stopping. The pause avoids a busy loop.
                await rest(min(waits, pause_after(1)), stop)
        except Exception as failure:
            if is_refusal(failure) or not isinstance(failure, QueueError):
                # Passes the error to the waiting callers, because the next call would fail too.
                error = None if stop.done() else failure
            else:
                log.warning("failed to lease tasks: %s; will retry", failure)
                await rest(pause_after(3), stop)
        finally:
            self._stop = None
            core.let_go()
            self._end_takers(error)
            while self._after_call:
                self._after_call.pop()()
            self._lease_soon()

    async def _request(
        self,
        fields: bytes,
        wanted: int,
        ahead: int | None = None,
        waits: float = 0,
        stop: asyncio.Future[None] | None = None,
    ) -> list[Lease]:
        """Makes one lease call within the lease limit."""
        most = min(wanted, self._limit.value)
        if ahead is not None:
            fields += b'"ahead":%d,' % max(0, ahead - (wanted - most))
        body = b'{%s"max":%d,"waitMs":%d}' % (fields, most, math.ceil(waits * 1000))
        try:
            tasks, download_seconds = await self.core.lease(body, waits, stop)
        except Exception as error:
            if may_have_been_done(error):
                self._limit.failed(most)
            raise
        max_run_ms = min((task.get("maxRunMs") or math.inf for task in tasks), default=math.inf)
        self._limit.succeeded(len(tasks), download_seconds, max_run_ms)
        return [self._hold(task, download_seconds) for task in tasks]

    async def _snooze_suspects(self, leases: list[Lease]) -> None:
        """Admits each suspect among these leases, or snoozes it while another suspect has its head start.

        A suspect is a task with lapses: attempts that ended without a report, perhaps because it crashed its worker.
        Its head start is the time in which this process starts no other suspect. So a crash costs those no attempt.
        """
        engine = self.core.engine
        releases: list[Future[None]] = []
        for lease in [lease for lease in leases if lease.task.get("lapses")]:
            if all(lease.leased_at - other.leased_at >= self._head_start(other, lease) for other in self._suspects()):
                engine.suspects.append(lease)
            else:
                releases.append(self.release(lease, encode_fields(delayMs=random.randint(1000, 2000))))
        if releases:
            await asyncio.wait([asyncio.wrap_future(release) for release in releases])

    def _suspects(self) -> list[Lease]:
        """The suspects of this process that may still have a head start."""
        engine, since = self.core.engine, self._loop.time() - _LAST_HEAD_START_SECONDS
        engine.suspects = [lease for lease in engine.suspects if not lease.is_over and lease.leased_at > since]
        return engine.suspects

    def _head_start(self, *suspects: Lease) -> float:
        """Returns how many seconds must lie between the starts of these suspects.

        The time is bounded (promise Q5), because a suspect may run for ever, or wait for the other one's result.
        """
        if any(suspect.is_last_attempt for suspect in suspects):
            return _LAST_HEAD_START_SECONDS
        # One lapse proves little, because a worker that dies loses all of its leases.
        if any(suspect.task.get("lapses") == 1 for suspect in suspects):
            return 0
        return min(self._times.lease, _HEAD_START_SECONDS)

    async def poll(self, most: int = 1) -> Lease | None:
        """Takes a task if one is ready now, without waiting. See `has_ready`."""
        return self._ahead.popleft() if await self.has_ready(most) else None

    async def has_ready(self, most: int = 1) -> bool:
        """Whether a task is ready now. If so, the client has leased up to `most`, and keeps them for `poll`."""
        async with self._polling:
            while self._ahead and not self._ahead[0].is_open:
                self._ahead.popleft()
            if not self._ahead and not self.is_stopped:
                self.core.subscribers.add(self)
                leases = await self.core.link.call(
                    lambda: self._request(self._fields, most), retry_for=self.core.retry_for
                )
                self._ahead.extend(leases)
            # Releases the prefetched tasks after a while, because the caller may never poll again.
            self._give_back_after(self._times.lead)
            return bool(self._ahead)


def take_batch(leasing: Leasing, size: int, wait: float, batch: Future[list[Lease]]) -> None:
    """Gives the caller up to `size` tasks: the first one, and those that arrive within `wait` seconds after it."""
    loop = leasing.core.loop
    takers: list[Future[Lease]] = [Future() for _ in range(size)]
    timers: list[asyncio.Handle] = []
    is_finished = False

    def finish(_: object = None) -> None:
        nonlocal is_finished
        if is_finished:
            return
        is_finished = True
        leasing.batch_starts_at = math.inf
        for timer in timers:
            timer.cancel()
        if sum([taker.cancel() for taker in takers]):
            leasing.forget_cancelled()
        if error := takers[0].exception():
            batch.set_exception(error)
        else:
            leases = [taker.result() for taker in takers if not taker.cancelled() and not taker.exception()]
            for lease in leases:
                leasing.offer(lease)
            batch.set_result(leases)
        takers.clear()  # Their callbacks refer to this list. The cycle would keep the payloads in memory.

    def limit_wait(taker: Future[Lease]) -> None:
        if is_finished:
            return
        max_run_ms = None if taker.exception() else taker.result().max_run_ms
        longest = wait + _LAST_POLL_SECONDS if wait else 0
        limit = min(longest, (max_run_ms or math.inf) / 1000 * _BATCH_WAIT_SHARE)
        if taker is takers[0] and wait:
            timers.append(loop.call_later(wait, leasing.after_call, finish))
        if taker is takers[0] or limit < longest:
            leasing.batch_starts_at = min(leasing.batch_starts_at, loop.time() + min(wait, limit))
            timers.append(loop.call_later(limit, finish) if limit else loop.call_soon(finish))

    for taker in takers[:-1]:
        taker.add_done_callback(limit_wait)
    takers[-1].add_done_callback(finish)
    for taker in takers:
        leasing.take(taker)
