"""Leases tasks for one subscriber, and keeps the leases while a program works on them."""

from __future__ import annotations

import asyncio
import math
from collections import deque
from collections.abc import Coroutine
from concurrent.futures import Future
from typing import TYPE_CHECKING, Any, NamedTuple

from ._batcher import Item, answer_to_come
from ._errors import (
    ClientClosedError,
    ClientDrainingError,
    LeaseLostError,
    QueueError,
    is_refusal,
    queue_error,
)
from ._json import encode, encode_fields
from ._link import pause_after, rest
from ._log import log
from ._presence import Presence

if TYPE_CHECKING:
    from . import _wire as wire
    from ._core import Core

MOST_TASKS = 1000
"""That one call may lease or extend."""
_WAIT_SECONDS = 20.0
_EARLY_SECONDS = 10.0
"""An empty answer that comes sooner is that of a server that stops."""
_BEATS = 8


class LeaseOptions(NamedTuple):
    fields: bytes
    """Of each lease call: all but `worker`, `max` and `waitMs`, as JSON, each followed by a comma."""
    lease_seconds: float
    lead_seconds: float
    """How long before its end a lease is extended."""
    prefetch: int
    worker: str | None
    return_after_ms: int | None


class Lease:
    """A task that this client has leased. The client extends the lease until the task is settled, or the lease lost."""

    __slots__ = ("ends_at", "id_field", "is_extending", "is_kept", "is_lost", "is_over", "is_settled", "task", "until")

    def __init__(self, task: wire.LeasedTask, ends_at: float) -> None:
        self.task = task
        self.id_field = b'"leaseId":' + encode(task["leaseId"], "leaseId")
        self.ends_at = ends_at
        """By the engine's clock."""
        self.until = task["leaseUntil"]
        """The same, by the server's clock."""
        self.is_kept = True
        """Whether an extension can still help; not if the topic's `maxRunMs` cut the last one short."""
        self.is_extending = False
        self.is_settled = False
        """Whether a settlement is on its way, or was accepted."""
        self.is_lost = False
        self.is_over = False
        """Whether the client has nothing more to do with the task."""


class Leasing:
    """As many tasks are leased as callers wait for one, and `prefetch` more, by one call after the other.

    A task that arrives for a caller that has gone is given back at once.
    """

    def __init__(self, core: Core, options: LeaseOptions) -> None:
        self.leases: set[Lease] = set()
        self.core = core
        self.presence = Presence(core, options.worker, options.return_after_ms)
        self._fields = options.fields + encode_fields(worker=self.presence.worker)
        self._options = options
        self._loop = core.loop
        self._takers: deque[Future[Lease]] = deque()
        self._ahead: deque[Lease] = deque()
        self._polling = asyncio.Lock()
        self._polled_at = math.inf
        self._is_due = False
        self._stop: asyncio.Future[None] | None = None
        """Ends the lease call that is under way; None if there is none."""
        self._beat: asyncio.TimerHandle | None = None
        self._calls: set[asyncio.Task[None]] = set()

    # ── taking ──────────────────────────────────────────────────────────────────────────────────────────────────────

    def take(self, taker: Future[Lease]) -> None:
        """Gives the caller a task, or ClientDrainingError once no more will come."""
        self.core.subscribers.add(self)
        self._takers.append(taker)
        while self._ahead and self._takers:
            self._hand_over(self._ahead.popleft())
        self._lease_soon()
        self._end_takers()

    def leave(self) -> None:
        """A caller waits no longer."""
        if self._stop is not None and not self._stop.done() and all(taker.cancelled() for taker in self._takers):
            self._stop.set_result(None)

    def _hand_over(self, lease: Lease) -> None:
        while self._takers:
            taker = self._takers.popleft()
            if taker.set_running_or_notify_cancel():
                taker.set_result(lease)
                return
        if len(self._ahead) < self._options.prefetch and not self.core.is_draining:
            self._ahead.append(lease)
        else:
            self.release(lease)

    def _end_takers(self, error: Exception | None = None) -> None:
        if error is None and (self._stop is not None or not self.core.is_draining):
            return
        while self._takers:
            taker = self._takers.popleft()
            if taker.set_running_or_notify_cancel():
                taker.set_exception(error or (ClientClosedError() if self.core.is_closed else ClientDrainingError()))

    def stop(self) -> None:
        if self._stop is not None and not self._stop.done():
            self._stop.set_result(None)
        self._end_takers()

    def give_back(self) -> None:
        """Releases what was leased ahead."""
        while self._ahead:
            self.release(self._ahead.popleft())

    async def give_back_all(self) -> None:
        """Releases all tasks of this subscriber."""
        self._ahead.clear()
        for lease in [lease for lease in self.leases if not lease.is_settled]:
            self.release(lease)

    def close(self) -> None:
        self.presence.stop()
        self.give_back()
        for lease in [lease for lease in self.leases if not lease.is_settled]:
            self.drop(lease, "the worker closed its client before it settled the task")
        self._end_takers(ClientClosedError())

    # ── leasing ─────────────────────────────────────────────────────────────────────────────────────────────────────

    def _lease_soon(self) -> None:
        """At the end of this turn of the loop, so that one call serves all callers that wait by then."""
        if not self._is_due and self._stop is None:
            self._is_due = True
            self._loop.call_soon(self._lease)

    def _lease(self) -> None:
        self._is_due = False
        takers = sum(not taker.cancelled() for taker in self._takers)
        if takers > 0 and not self.core.is_draining:
            self.presence.start()
            wanted = takers + self._options.prefetch - len(self._ahead)
            self._stop = self._loop.create_future()
            self._run(self._call(min(wanted, MOST_TASKS), self._stop))

    async def _call(self, most: int, stop: asyncio.Future[None]) -> None:
        core = self.core
        core.hold()
        body = b'{%s"max":%d,"waitMs":%d}' % (self._fields, most, _WAIT_SECONDS * 1000)
        asked_at = self._loop.time()
        error: Exception | None = None
        try:
            answer: dict[str, list[wire.LeasedTask]] | None = await core.link.call(
                lambda: core.request("POST", "/v1/leases", body, _WAIT_SECONDS, stop), retry_for=math.inf, stop=stop
            )
            tasks = answer["tasks"] if answer else []
            for task in tasks:
                self._arrived(task)
            if not tasks and self._loop.time() - asked_at < _EARLY_SECONDS:
                await rest(pause_after(1), stop)
        except Exception as failure:
            if is_refusal(failure) or not isinstance(failure, QueueError):
                # The server would refuse the next call as well, so the callers have to know.
                error = None if stop.done() else failure
            else:
                log.warning("failed to lease tasks: %s; will retry", failure)
                await rest(pause_after(3), stop)
        finally:
            self._stop = None
            core.let_go()
            self._end_takers(error)
            self._lease_soon()

    async def poll(self, most: int = 1) -> Lease | None:
        """Takes a task if one is ready now, without waiting. See `has_ready`."""
        return self._ahead.popleft() if await self.has_ready(most) else None

    async def has_ready(self, most: int = 1) -> bool:
        """Whether a task is ready now. If so, the client has leased up to `most`, and keeps them for `poll`."""
        async with self._polling:
            if not self._ahead and not self.core.is_draining:
                self.core.subscribers.add(self)
                body = b'{%s"max":%d,"waitMs":0}' % (self._fields, most)
                answer: dict[str, list[wire.LeasedTask]] = await self.core.link.call(
                    lambda: self.core.request("POST", "/v1/leases", body), retry_for=self.core.retry_for
                )
                self._ahead.extend([self._hold(task) for task in answer["tasks"]])
            self._polled_at = self._loop.time()
            return bool(self._ahead)

    def _arrived(self, task: wire.LeasedTask) -> None:
        self._hand_over(self._hold(task))

    def _hold(self, task: wire.LeasedTask) -> Lease:
        lease = Lease(task, self._loop.time() + self._options.lease_seconds)
        self.leases.add(lease)
        self.core.hold()
        if self._beat is None:
            self._keep()
        return lease

    # ── keeping leases ──────────────────────────────────────────────────────────────────────────────────────────────

    def _keep(self) -> None:
        """Looks at all leases several times in each lead, and extends those that are near their end in one call."""
        self._beat = None
        if not self.leases:
            return
        lead = self._options.lead_seconds
        self._beat = self._loop.call_later(lead / _BEATS, self._keep)
        now = self._loop.time()
        if now - self._polled_at > lead:
            # The caller has stopped polling, but its process may live on.
            self._polled_at = math.inf
            self.give_back()
        due: list[Lease] = []
        for lease in [lease for lease in self.leases if not lease.is_settled]:
            if now >= lease.ends_at:
                self._lose(lease)
            elif now >= lease.ends_at - lead and lease.is_kept and not lease.is_extending:
                due.append(lease)
        for at in range(0, len(due), MOST_TASKS):
            self._run(self._extend(due[at : at + MOST_TASKS]))

    async def _extend(self, due: list[Lease]) -> None:
        lease_seconds = self._options.lease_seconds
        asked_at = self._loop.time()
        texts = [b'{%s,"leaseMs":%d}' % (lease.id_field, lease_seconds * 1000) for lease in due]
        for lease in due:
            lease.is_extending = True
        try:
            # An extension that comes after the end of the lease would help nobody.
            answer = await self.core.settle({"extend": texts}, self._options.lead_seconds)
        except Exception as error:
            log.warning("failed to extend %d leases: %s", len(due), error)
            return
        finally:
            for lease in due:
                lease.is_extending = False
        for lease, extended in zip(due, answer["extend"], strict=True):
            if lease.is_settled or lease.is_over:
                continue
            code = extended.get("code")
            if extended["ok"]:
                # The two clocks need not agree, so only the difference counts.
                until = extended.get("leaseUntil", lease.until)
                lease.ends_at = min(asked_at + lease_seconds, lease.ends_at + (until - lease.until) / 1000)
                lease.is_kept = until > lease.until
                lease.until = until
            elif code in ("lease-lost", "lease-invalid"):
                self._lose(lease)
            elif code == "run-limit":
                lease.is_kept = False

    def _lose(self, lease: Lease) -> None:
        lease.is_lost = True
        log.warning(
            "lost the lease of task %s of %s; another worker may get it", safe_id(lease.task), lease.task["topic"]
        )
        self._end(lease)

    def _end(self, lease: Lease) -> None:
        if not lease.is_over:
            lease.is_over = True
            self.leases.discard(lease)
            self.core.let_go()

    # ── settling ────────────────────────────────────────────────────────────────────────────────────────────────────

    def settle(self, lease: Lease, kind: str, fields: bytes, answer: Future[None]) -> None:
        """Settles a task.

        kind: the list of the settle call that the item goes into.
        fields: of the item, as JSON, each followed by a comma.
        """
        if lease.is_lost:
            answer.set_exception(LeaseLostError("lease-lost", "the lease ran out before the client could extend it"))
        elif lease.is_settled or lease.is_over:
            answer.set_exception(QueueError("task-settled", "this worker has settled the task already"))
        else:
            lease.is_settled = kind != "progress"
            settled: Future[wire.Settled] = answer_to_come()
            settled.add_done_callback(lambda _: self._settled(lease, kind, settled, answer))
            self.core.endings.add(Item(kind, b"{%s%s}" % (fields, lease.id_field), settled))

    def _settled(self, lease: Lease, kind: str, settled: Future[wire.Settled], answer: Future[None]) -> None:
        error = settled.exception()
        if error is None and not (item := settled.result())["ok"]:
            error = queue_error(item.get("code", "internal"), item.get("detail", ""))
        if error is None:
            if kind != "progress":
                self._end(lease)
            answer.set_result(None)
            return
        if isinstance(error, LeaseLostError):
            lease.is_lost = True
            self._end(lease)
        elif kind != "progress":
            # The task is as it was if the server refused the settlement: a smaller result may follow, or a failure.
            lease.is_settled = not is_refusal(error)
            if lease.is_settled:
                self._end(lease)
        answer.set_exception(error)

    def release(self, lease: Lease) -> None:
        """Gives a task back that nobody has begun. The attempt does not count."""
        self._settle_quietly(lease, "release", b"")

    def drop(self, lease: Lease, reason: str) -> None:
        """Fails a task that the program let go of."""
        if not lease.is_settled and not lease.is_over:
            self._settle_quietly(lease, "nack", encode_fields(reason=reason))

    def _settle_quietly(self, lease: Lease, kind: str, fields: bytes) -> None:
        answer: Future[None] = answer_to_come()

        def report(_: object) -> None:
            if error := answer.exception():
                log.warning(
                    "failed to give back task %s: %s; it returns when its lease ends", safe_id(lease.task), error
                )

        answer.add_done_callback(report)
        self.settle(lease, kind, fields, answer)

    def _run(self, coroutine: Coroutine[Any, Any, None]) -> None:
        # The loop itself keeps only weak references to tasks.
        call = self._loop.create_task(coroutine)
        self._calls.add(call)
        call.add_done_callback(self._calls.discard)


def safe_id(task: wire.LeasedTask) -> str:
    """The id without the message id behind the ~, which may be an address with a password in it."""
    return task["id"].split("~", 1)[0]
