"""Keeps the leases of one subscriber: extends them, settles them, and ends each attempt in one place."""

import asyncio
import math
from concurrent.futures import Future
from functools import partial
from typing import NamedTuple

from . import _wire as wire
from ._batcher import Item, answer_to_come
from ._errors import (
    AttemptEndedError,
    LeaseLostError,
    QueueError,
    is_of_store,
    is_passing,
    is_refusal,
    is_too_large,
    queue_error,
)
from ._json import encode_fields
from ._lease import Lease, safe_id
from ._link import pause_after
from ._log import log
lazy from ._core import Core

MOST_TASKS = 1000
"""The most tasks that one call may lease or extend."""
_BEATS = 8
"""A beat is a check for leases that need an extension. This many beats run within `LeaseTimes.lead`."""
_CATCH_UP_SECONDS = 1.0
"""How long `Engine.catch_up` holds handlers back for late extensions. In an outage, those would never finish."""
_BACKGROUND_RETRY_SECONDS = 3600
"""How long a settlement is repeated after its caller has got an error."""


class LeaseTimes(NamedTuple):
    """A subscriber's lease time and related durations, in seconds."""

    lease: float
    lead: float
    """How long before its end a lease is extended."""
    max_run: float | None
    """The subscriber's time-out."""


class _Settlement(NamedTuple):
    lease: Lease
    kind: str
    text: bytes
    answer: Future[None]
    retry_until: float
    failures: int = 0
    is_awaited: bool = True


class LeaseExtender:
    """Holds a subscriber's leases. A lease is open, then settled (its settlement is sent), then over.

    If the server ends a lease, it goes straight from open to over. A refused settlement makes it open again.
    `abort` ends an attempt that the handler has not ended.
    """

    def __init__(self, core: Core, times: LeaseTimes) -> None:
        self.core = core
        self.leases: set[Lease] = set()
        self.background_retries = 0
        """Counts the settlements that are retried after their callers have got an error. A drain waits for them."""
        self._times = times
        self._loop = core.loop
        core.settle_for = max(core.settle_for, times.lease)
        core.engine.extenders.add(self)
        self._beat: asyncio.TimerHandle | None = None
        self._catches_up_until = 0.0
        self._extensions: set[asyncio.Task[None]] = set()
        self._postponed: list[_Settlement] = []
        """Settlements that wait for a retry. They are sent again together, which keeps their order."""

    def _hold(self, task: wire.LeasedTask, download_seconds: float) -> Lease:
        lease = Lease(task, self._loop.time(), self._times.lease - download_seconds)
        self.leases.add(lease)
        self.core.hold()
        self.core.watcher.add(lease, self._lose)
        self._set_timer(lease)
        if self._beat is None:
            self._beat = self._loop.call_later(0, self._extend_due)
        return lease

    def _end(self, lease: Lease) -> None:
        if not lease.is_over:
            lease.is_over = True
            if lease.timer is not None:
                lease.timer.cancel()
            self.leases.discard(lease)
            self.core.watcher.discard(lease)
            self.core.let_go()

    # ── ending attempts ─────────────────────────────────────────────────────────────────────────────────────────────

    def abort(self, lease: Lease, reason: AttemptEndedError, kind: str | None = None, fields: bytes = b"") -> None:
        """Ends an open attempt, and tells its handler.

        kind, fields: the settlement that tells the server. Without one, the server has ended the lease itself.
        """
        if not lease.is_open:
            return
        if kind == "release":
            lease.release_refused = Future()
        if kind is None:
            self._end(lease)
        else:
            self._settle_quietly(lease, kind, fields)
        lease.signal._abort(reason)
        # Fails pending `save_progress` calls. In an outage, they would block the handler and keep its process alive.
        for answer in list(lease.saves):
            answer.set_exception(AttemptEndedError(reason.code, reason.detail))

    def _lose(self, lease: Lease, reason: AttemptEndedError, kind: str | None = None) -> None:
        if lease.is_open and reason.code in ("lease-lost", "timed-out"):
            log.warning("lost task %s of %s: %s", safe_id(lease.task), lease.task["topic"], reason)
        self.abort(lease, reason, kind)

    def offer(self, lease: Lease) -> None:
        """Notes that a caller has got a task. Unless the caller calls `claim` in time, the task is released."""
        lease.offered_at = self._loop.time()

    def _take_back(self, lease: Lease) -> bool:
        """Releases an offered task, unless its handler has claimed it. Returns whether it released the task."""
        if lease.offered_at is None or not lease.claim():
            return False
        self.release(lease)
        return True

    def start(self, lease: Lease) -> None:
        """Starts the subscriber's time-out."""
        lease.started_at = self._loop.time()
        self._set_timer(lease)

    def _set_timer(self, lease: Lease) -> None:
        if lease.timer is not None:
            lease.timer.cancel()
        own = theirs = math.inf
        if lease.started_at is not None and self._times.max_run is not None:
            own = lease.started_at + self._times.max_run
        if lease.max_run_ms is not None:
            theirs = lease.leased_at + lease.max_run_ms / 1000
        lease.times_out_at = min(own, theirs)
        if lease.times_out_at < math.inf and not lease.is_over:
            seconds = (self._times.max_run or 0) if own < theirs else (lease.max_run_ms or 0) / 1000
            lease.timer = self._loop.call_at(lease.times_out_at, self._time_out, lease, seconds)

    def _time_out(self, lease: Lease, seconds: float) -> None:
        self._end_as_timed_out(lease, f"the attempt ran for longer than its time-out of {seconds:g} s", seconds)

    def _end_as_timed_out(self, lease: Lease, detail: str, seconds: float) -> None:
        """Reports the time-out to the server. Unreported, it would look like a crash, and make the task a suspect."""
        if self._take_back(lease):
            return
        if lease.is_open:
            log.warning("timed out task %s of %s after %g s", safe_id(lease.task), lease.task["topic"], seconds)
        self.abort(lease, AttemptEndedError("timed-out", detail), "nack", encode_fields(reason=detail, timedOut=True))

    # ── extending ───────────────────────────────────────────────────────────────────────────────────────────────────

    def is_behind(self) -> bool:
        """Whether `_extend_due` is overdue, or has just run late and its extensions are still in flight."""
        return self._is_beat_late() or (bool(self._extensions) and self._loop.time() < self._catches_up_until)

    def _is_beat_late(self) -> bool:
        return self._beat is not None and self._loop.time() > self._beat.when() + self._times.lead / _BEATS

    def _extend_due(self) -> None:
        """Extends, in batches, the leases that expire within `lead` seconds. Runs every `lead / _BEATS` seconds."""
        if self._is_beat_late():
            self._catches_up_until = self._loop.time() + _CATCH_UP_SECONDS
        self._beat = None
        if not self.leases:
            return
        self._beat = self._loop.call_later(self._times.lead / _BEATS, self._extend_due)
        now = self._loop.time()
        due: list[Lease] = []
        # Extends settled leases too, because their results may wait for a slow uplink.
        for lease in list(self.leases):
            if now - (lease.offered_at or now) > self._times.lease:
                self._take_back(lease)
            if now >= lease.ends_at and lease.is_open:
                # The handler must stop, because this worker may be cut off while another one has the task.
                # If the server was down instead, and has kept the lease, the release saves the attempt.
                reason = AttemptEndedError("lease-lost", "the lease ran out before the client could extend it")
                self._lose(lease, reason, "release")
            elif now >= lease.ends_at - self._times.lead and not lease.is_extending:
                lease.is_extending = True
                due.append(lease)
        for at in range(0, len(due), MOST_TASKS):
            # Stores the asyncio task, because the event loop keeps only a weak reference to it.
            call = self._loop.create_task(self._extend(due[at : at + MOST_TASKS]))
            self._extensions.add(call)
            call.add_done_callback(self._extensions.discard)

    async def _extend(self, due: list[Lease]) -> None:
        asked_at = self._loop.time()
        texts = [b'{%s,"leaseMs":%d}' % (lease.id_field, self._times.lease * 1000) for lease in due]
        try:
            # Retries for only `lead` seconds. After that, the leases have expired.
            answer = await self.core.settle({"extend": texts}, self._times.lead)
        except Exception as error:
            if is_too_large(error) and (half := len(due) // 2):
                await self._extend(due[:half])
                await self._extend(due[half:])
            else:
                log.warning("failed to extend %d leases: %s", len(due), error)
            return
        finally:
            for lease in due:
                lease.is_extending = False
        for lease, outcome in zip(due, answer["extend"], strict=True):
            if outcome["ok"]:
                lease.ends_at = asked_at + self._times.lease
                lease.max_run_ms = outcome.get("maxRunMs")
                self._set_timer(lease)
            elif outcome.get("code") == "run-limit":
                detail = "the attempt ran for longer than its topic's new time-out"
                self._end_as_timed_out(lease, detail, round(asked_at - lease.leased_at, 1))
            elif isinstance(refusal := _refusal(outcome), AttemptEndedError):
                self._lose(lease, refusal)

    # ── settling ────────────────────────────────────────────────────────────────────────────────────────────────────

    def settle(self, lease: Lease, kind: str, fields: bytes, answer: Future[None]) -> None:
        """Settles a task.

        kind: `ack`, `nack`, `release`, or `progress`, which leaves the lease open.
        fields: the settlement's JSON fields, each followed by a comma.
        """
        if reason := lease.signal.reason:
            answer.set_exception(AttemptEndedError(reason.code, reason.detail))
        elif not lease.is_open:
            answer.set_exception(QueueError("task-settled", "this worker has settled the task already"))
        else:
            lease.is_settled = kind != "progress"
            if kind == "progress":
                lease.saves.add(answer)
                answer.add_done_callback(lease.saves.discard)
            text = b"{%s%s}" % (fields, lease.id_field)
            self._send(_Settlement(lease, kind, text, answer, self._loop.time() + self.core.settle_for))

    def _send(self, settlement: _Settlement) -> None:
        settled: Future[wire.Settled] = answer_to_come()
        settled.add_done_callback(partial(self._answered, settlement))
        self.core.settlements.add(Item(settlement.kind, settlement.text, settled))

    def _send_postponed(self) -> None:
        postponed, self._postponed = self._postponed, []
        for settlement in postponed:
            self._send(settlement._replace(failures=settlement.failures + 1))

    def _answered(self, settlement: _Settlement, settled: Future[wire.Settled]) -> None:
        error = settled.exception()
        if error is None and not settled.result()["ok"]:
            error = _refusal(settled.result())
        if isinstance(error, AttemptEndedError) and settlement.kind == "release" and settlement.lease.release_refused:
            settlement.lease.release_refused.set_result(None)
        if is_of_store(error) and self._loop.time() < settlement.retry_until:
            self._postpone(settlement)
            return
        if settlement.is_awaited:
            self._settled(settlement.lease, settlement.kind, error, settlement.answer)
        # After a transient error, retries in the background although the caller has got the error. The server may keep
        # the lease through a long outage. Without the settlement, the lease would then expire and cost an attempt.
        has_time = self._loop.time() < settlement.retry_until + _BACKGROUND_RETRY_SECONDS
        if error is not None and is_passing(error) and settlement.kind != "progress" and has_time:
            if settlement.is_awaited:
                self.background_retries += 1
                self.core.hold()
            self._postpone(settlement._replace(is_awaited=False))
        elif not settlement.is_awaited:
            self.background_retries -= 1
            self.core.let_go()

    def _postpone(self, settlement: _Settlement) -> None:
        if not self._postponed:
            self._loop.call_later(pause_after(settlement.failures + 1), self._send_postponed)
        self._postponed.append(settlement)

    def _settled(self, lease: Lease, kind: str, error: BaseException | None, answer: Future[None]) -> None:
        if isinstance(error, AttemptEndedError):
            self._end(lease)
            lease.signal._abort(AttemptEndedError(error.code, error.detail))
        elif kind != "progress":
            lease.is_accepted = error is None and not lease.signal.aborted
            if error is not None and is_refusal(error) and not lease.signal.aborted:
                # Reopens the lease, so that the worker can send a smaller result or a nack.
                lease.is_settled = False
                self._set_timer(lease)
            else:
                self._end(lease)
        if answer.done():
            return  # `abort` has already failed this `save_progress` call.
        if error is None:
            answer.set_result(None)
        else:
            answer.set_exception(error)

    def release(self, lease: Lease, fields: bytes = b"") -> Future[None]:
        """Gives a task back, and logs any error. The attempt does not count."""
        return self._settle_quietly(lease, "release", fields)

    def drop(self, lease: Lease, reason: str) -> None:
        """Nacks a task that the program has abandoned without settling it."""
        self._settle_quietly(lease, "nack", encode_fields(reason=reason))

    def _settle_quietly(self, lease: Lease, kind: str, fields: bytes) -> Future[None]:
        """Settles a lease if it is open. Logs errors, so the returned future always succeeds."""
        answer: Future[None] = answer_to_come()
        done: Future[None] = answer_to_come()

        def report(answer: Future[None]) -> None:
            if (error := answer.exception()) and not isinstance(error, LeaseLostError):
                log.warning(
                    "failed to give back task %s: %s; it returns when its lease ends", safe_id(lease.task), error
                )
                self._end(lease)
            done.set_result(None)

        if lease.is_open:
            answer.add_done_callback(report)
            self.settle(lease, kind, fields, answer)
        else:
            done.set_result(None)
        return done


def _refusal(outcome: wire.Settled) -> QueueError:
    code, detail = outcome.get("code", "internal"), outcome.get("detail", "")
    if code in ("lease-lost", "lease-invalid"):
        return AttemptEndedError(outcome.get("cause", "lease-lost"), detail)
    return queue_error(code, detail)
