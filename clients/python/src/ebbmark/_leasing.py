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


class Held:
    """A task that this client has leased. The client extends the lease until the task is settled, or the lease lost."""

    __slots__ = ("ends_at", "is_extending", "is_kept", "is_lost", "is_over", "is_settled", "lease", "task", "until")

    def __init__(self, task: wire.LeasedTask, ends_at: float) -> None:
        self.task = task
        self.lease = b'"leaseId":' + encode(task["leaseId"], "leaseId")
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
        self.held: set[Held] = set()
        self.core = core
        self.presence = Presence(core, options.worker, options.return_after_ms)
        self._fields = options.fields + encode_fields(worker=self.presence.worker)
        self._options = options
        self._loop = core.loop
        self._takers: deque[Future[Held]] = deque()
        self._ahead: deque[Held] = deque()
        self._polling = asyncio.Lock()
        self._polled_at = math.inf
        self._is_due = False
        self._stop: asyncio.Future[None] | None = None
        """Ends the lease call that is under way; None if there is none."""
        self._beat: asyncio.TimerHandle | None = None
        self._calls: set[asyncio.Task[None]] = set()

    # ── taking ──────────────────────────────────────────────────────────────────────────────────────────────────────

    def take(self, taker: Future[Held]) -> None:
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

    def _hand_over(self, held: Held) -> None:
        while self._takers:
            taker = self._takers.popleft()
            if taker.set_running_or_notify_cancel():
                taker.set_result(held)
                return
        if len(self._ahead) < self._options.prefetch and not self.core.is_draining:
            self._ahead.append(held)
        else:
            self.release(held)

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
        for held in [held for held in self.held if not held.is_settled]:
            self.release(held)

    def close(self) -> None:
        self.presence.stop()
        self.give_back()
        for held in [held for held in self.held if not held.is_settled]:
            self.drop(held, "the worker closed its client before it settled the task")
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

    async def poll(self, most: int = 1) -> Held | None:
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

    def _hold(self, task: wire.LeasedTask) -> Held:
        held = Held(task, self._loop.time() + self._options.lease_seconds)
        self.held.add(held)
        self.core.hold()
        if self._beat is None:
            self._keep()
        return held

    # ── keeping leases ──────────────────────────────────────────────────────────────────────────────────────────────

    def _keep(self) -> None:
        """Looks at all leases several times in each lead, and extends those that are near their end in one call."""
        self._beat = None
        if not self.held:
            return
        lead = self._options.lead_seconds
        self._beat = self._loop.call_later(lead / _BEATS, self._keep)
        now = self._loop.time()
        if now - self._polled_at > lead:
            # The caller has stopped polling, but its process may live on.
            self._polled_at = math.inf
            self.give_back()
        due: list[Held] = []
        for held in [held for held in self.held if not held.is_settled]:
            if now >= held.ends_at:
                self._lose(held)
            elif now >= held.ends_at - lead and held.is_kept and not held.is_extending:
                due.append(held)
        for at in range(0, len(due), MOST_TASKS):
            self._run(self._extend(due[at : at + MOST_TASKS]))

    async def _extend(self, due: list[Held]) -> None:
        lease_seconds = self._options.lease_seconds
        asked_at = self._loop.time()
        texts = [b'{%s,"leaseMs":%d}' % (held.lease, lease_seconds * 1000) for held in due]
        for held in due:
            held.is_extending = True
        try:
            # An extension that comes after the end of the lease would help nobody.
            answer = await self.core.settle({"extend": texts}, self._options.lead_seconds)
        except Exception as error:
            log.warning("failed to extend %d leases: %s", len(due), error)
            return
        finally:
            for held in due:
                held.is_extending = False
        for held, extended in zip(due, answer["extend"], strict=True):
            if held.is_settled or held.is_over:
                continue
            code = extended.get("code")
            if extended["ok"]:
                # The two clocks need not agree, so only the difference counts.
                until = extended.get("leaseUntil", held.until)
                held.ends_at = min(asked_at + lease_seconds, held.ends_at + (until - held.until) / 1000)
                held.is_kept = until > held.until
                held.until = until
            elif code in ("lease-lost", "lease-invalid"):
                self._lose(held)
            elif code == "run-limit":
                held.is_kept = False

    def _lose(self, held: Held) -> None:
        held.is_lost = True
        log.warning(
            "lost the lease of task %s of %s; another worker may get it", safe_id(held.task), held.task["topic"]
        )
        self._end(held)

    def _end(self, held: Held) -> None:
        if not held.is_over:
            held.is_over = True
            self.held.discard(held)
            self.core.let_go()

    # ── settling ────────────────────────────────────────────────────────────────────────────────────────────────────

    def settle(self, held: Held, kind: str, fields: bytes, answer: Future[None]) -> None:
        """Settles a task.

        kind: the list of the settle call that the item goes into.
        fields: of the item, as JSON, each followed by a comma.
        """
        if held.is_lost:
            answer.set_exception(LeaseLostError("lease-lost", "the lease ran out before the client could extend it"))
        elif held.is_settled or held.is_over:
            answer.set_exception(QueueError("task-settled", "this worker has settled the task already"))
        else:
            held.is_settled = kind != "progress"
            settled: Future[wire.Settled] = answer_to_come()
            settled.add_done_callback(lambda _: self._settled(held, kind, settled, answer))
            self.core.endings.add(Item(kind, b"{%s%s}" % (fields, held.lease), settled))

    def _settled(self, held: Held, kind: str, settled: Future[wire.Settled], answer: Future[None]) -> None:
        error = settled.exception()
        if error is None and not (item := settled.result())["ok"]:
            error = queue_error(item.get("code", "internal"), item.get("detail", ""))
        if error is None:
            if kind != "progress":
                self._end(held)
            answer.set_result(None)
            return
        if isinstance(error, LeaseLostError):
            held.is_lost = True
            self._end(held)
        elif kind != "progress":
            # The task is as it was if the server refused the settlement: a smaller result may follow, or a failure.
            held.is_settled = not is_refusal(error)
            if held.is_settled:
                self._end(held)
        answer.set_exception(error)

    def release(self, held: Held) -> None:
        """Gives a task back that nobody has begun. The attempt does not count."""
        self._settle_quietly(held, "release", b"")

    def drop(self, held: Held, reason: str) -> None:
        """Fails a task that the program let go of."""
        if not held.is_settled and not held.is_over:
            self._settle_quietly(held, "nack", encode_fields(reason=reason))

    def _settle_quietly(self, held: Held, kind: str, fields: bytes) -> None:
        answer: Future[None] = answer_to_come()

        def report(_: object) -> None:
            if error := answer.exception():
                log.warning(
                    "failed to give back task %s: %s; it returns when its lease ends", safe_id(held.task), error
                )

        answer.add_done_callback(report)
        self.settle(held, kind, fields, answer)

    def _run(self, coroutine: Coroutine[Any, Any, None]) -> None:
        # The loop itself keeps only weak references to tasks.
        call = self._loop.create_task(coroutine)
        self._calls.add(call)
        call.add_done_callback(self._calls.discard)


def safe_id(task: wire.LeasedTask) -> str:
    """The id without the message id behind the ~, which may be an address with a password in it."""
    return task["id"].split("~", 1)[0]
