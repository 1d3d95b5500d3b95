"""A worker is one call of `run`. It has `concurrency` slots: threads or asyncio tasks that each run one handler."""

import math
import threading
import time
import weakref
from collections.abc import Generator, Sequence
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from ._batcher import answer_to_come
from ._engine import check_wait, wait_for
from ._errors import AttemptEndedError, count_in
from ._executor_jobs import Jobs, fill_an_executor
from ._forks import reset_sigterm_in_forks
from ._json import Duration, seconds
from ._lease import Lease
from ._lease_extender import MOST_TASKS
from ._leasing import Leasing, take_batch
from ._log import log
from ._task import BaseTask
lazy from ._base import BaseSubscriber

TICK_SECONDS = 0.25
GRACE_SECONDS = 1.0
"""How long a handler may take to return after its attempt has ended."""
_SPARE_SLOTS = 100
"""How many slots may hang beyond `concurrency`. One task with the default 15 attempts cannot use them up."""

handling: ContextVar[tuple[object, ...]] = ContextVar("ebbmark_handling", default=())
"""The clients in whose handlers the current code runs. Empty outside a handler."""
_workers: weakref.WeakSet[Worker] = weakref.WeakSet()
# While a worker exists, a fork on any thread but the main one counts as a handler's. Pool threads lack its context.
reset_sigterm_in_forks(lambda: handling.get() or (_workers and threading.current_thread() != threading.main_thread()))


class Health(NamedTuple):
    healthy: bool
    """False while hung handlers fill a worker's slots or an executor, or block its event loop, or if `run` raised."""
    running: int
    """Handlers that work on a task."""
    hung: int
    """Handlers that have not returned, although their attempts ended more than a second ago."""


@dataclass(eq=False)
class Slot:
    """Runs one handler after the other, until no task will come or a handler hangs."""

    tasks: Sequence[BaseTask[Any]] = ()
    """The tasks of the running handler."""
    leases: Sequence[Lease] = ()
    jobs: Jobs = field(default_factory=lambda: {})
    is_calling: bool = False
    """Whether the handler is waiting for a call to the server. See `calling_queue`."""
    overdue_since: float | None = None
    is_hung: bool = False
    has_ended: bool = False


def is_abandoned(tasks: Sequence[BaseTask[Any]]) -> bool:
    """Whether a handler should stop: at least one of its tasks is aborted, and all others are settled."""
    return any(task.signal.aborted for task in tasks) and all(task.signal.aborted or task.settled for task in tasks)


_handler_slot: ContextVar[Slot | None] = ContextVar("ebbmark_slot", default=None)
_handler_tasks: ContextVar[Sequence[BaseTask[Any]]] = ContextVar("ebbmark_tasks", default=())
"""The tasks of the calling handler. Its slot may have newer ones, if this code has outlived the handler."""


def wait_unless_abandoned[T](wait: Future[T]) -> T:
    """Like `wait_or_cancel`, but in a handler it raises the signal's reason once the attempt has ended."""
    tasks = _handler_tasks.get()
    try:
        check_wait()
        while tasks and not wait.done():
            if is_abandoned(tasks):
                next(task for task in tasks if task.signal.aborted).signal.raise_if_aborted()
            with suppress(TimeoutError):
                wait_for(wait, TICK_SECONDS)
        return wait_for(wait)
    finally:
        wait.cancel()


@contextmanager
def calling_queue() -> Generator[None]:
    """Keeps a handler from counting as hung during a call that it has begun before its attempt ended.

    The abort signal cannot interrupt such a call, and in an outage it lasts as long as the client retries.
    """
    slot = _handler_slot.get()
    if slot is None or is_abandoned(slot.tasks):
        yield
        return
    slot.is_calling = True
    try:
        yield
    finally:
        slot.is_calling = False


class Worker:
    """Tracks the slots of one `run`, and replaces those whose handlers hang, because Python cannot kill a thread.

    It stops replacing slots while `concurrency + _SPARE_SLOTS` of them hang.
    """

    def __init__(self, subscriber: BaseSubscriber[Any, Any], concurrency: int, size: int, wait: Duration) -> None:
        self.subscriber = subscriber
        self._concurrency = count_in(concurrency, "concurrency", 1, MOST_TASKS)
        self._size = count_in(size, "size", 1, MOST_TASKS)
        self._wait = seconds(wait, "wait")
        self.leasing = Leasing(subscriber._client._use(), subscriber._options)
        self._engine = self.leasing.core.engine
        self._slots: list[Slot] = []
        self._lock = threading.Lock()
        self._error: BaseException | None = None
        self._supervised_at: float | None = None
        self._probed_at = -math.inf
        self._is_in_handler = subscriber._client in handling.get()
        _workers.add(self)

    def health(self) -> Health:
        slots = [slot for slot in self._slots if not slot.has_ended]
        hung = sum(slot.is_hung for slot in slots)
        is_healthy = hung < (1 if self._is_blocked() else self._concurrency) and not fill_an_executor(self.hung_jobs())
        return Health(is_healthy, sum(bool(slot.tasks) and not slot.is_hung for slot in slots), hung)

    def hung_jobs(self) -> list[Jobs]:
        return [slot.jobs for slot in self._slots if slot.is_hung]

    def _is_blocked(self) -> bool:
        """Whether a handler blocks the event loop, and with it the supervisor and all other slots."""
        is_late = self._supervised_at is not None and time.monotonic() - self._supervised_at > GRACE_SECONDS
        return is_late and not self.leasing.is_stopped

    def stop(self) -> None:
        """Gives back the running tasks, and ends the slots."""
        self._engine.submit(self.leasing.shut_down)

    def given_back(self) -> Future[None] | None:
        """Returns a future that waits up to 3 s for the server to confirm the releases of `stop`, or None if it has.

        `run` waits for this, because a process of `multiprocessing` ends without the hooks of `atexit`.
        """
        is_idle = self.leasing.is_idle
        return None if is_idle() else self._engine.start(self.leasing.core.wait_for_last_calls(is_idle))

    # ── called by slots ─────────────────────────────────────────────────────────────────────────────────────────────

    def take(self) -> Future[list[Lease]]:
        """Requests the next batch. The future fails with ClientDrainingError or ClientClosedError if none will come."""
        if self.leasing.is_stopped and self.leasing.awaited_topics():
            return self._engine.start(self.leasing.take_awaited(self._size))
        batch: Future[list[Lease]] = answer_to_come()
        self._engine.submit(take_batch, self.leasing, self._size, self._wait, batch)
        return batch

    def enter_handler(self, slot: Slot) -> None:
        """Records the handler's client, slot and tasks in context variables. Call this in the handler's own context."""
        handling.set((*handling.get(), self.subscriber._client))
        _handler_slot.set(slot)
        _handler_tasks.set(slot.tasks)

    def leave_handler(self, slot: Slot) -> None:
        with self._lock:
            slot.tasks, slot.leases, slot.jobs, slot.overdue_since = (), (), {}, None

    def end(self, slot: Slot, error: BaseException | None) -> None:
        with self._lock:
            slot.has_ended = True
            if not slot.is_hung:
                self._error = self._error or error
                self._engine.submit(self.leasing.core.count_slots, -1)

    # ── called by the supervisor (the loop in `run`), once in each tick ─────────────────────────────────────────────

    def supervise(self) -> list[Slot] | None:
        """Returns the slots to start, or None if the work is over. Raises the error that has ended a slot."""
        if self._supervised_at is None:
            self._engine.submit(self._watch)
        self._supervised_at = time.monotonic()
        may_be_needed = self.leasing.is_stopped and self._may_be_needed()
        with self._lock:
            if self._error is not None:
                self.subscriber._client._failed_topics |= self.subscriber._topics
                raise self._error
            self._slots = [slot for slot in self._slots if not slot.has_ended]
            self._find_hung()
            hung = sum(slot.is_hung for slot in self._slots)
            active = len(self._slots) - hung
            free = self._concurrency - active if hung < self._concurrency + _SPARE_SLOTS else 0
            if self.leasing.is_stopped:
                if not active and not may_be_needed:
                    return None
                free = self._slots_for_awaited(free)
            added = [Slot() for _ in range(free)]
            if added:
                self._slots = [*self._slots, *added]
                self._engine.submit(self.leasing.core.count_slots, len(added))
            return added

    def _may_be_needed(self) -> bool:
        """Whether a handler of this client still runs, and so may come to await a task of this worker's topics."""
        # A handler that has called this `run` would wait for itself.
        if self._is_in_handler or self.leasing.is_shut_down or self.leasing.core.is_closed:
            return False
        workers = self.subscriber._client._live_workers()
        return any(worker.health().running for worker in workers if not worker.leasing.is_shut_down)

    def _slots_for_awaited(self, free: int) -> int:
        """Returns how many slots to add during a drain: all while awaited tasks come, or else one in each tick."""
        if not free or not self.leasing.awaited_topics():
            return 0
        if self.leasing.finds_awaited:
            return free
        if time.monotonic() - self._probed_at < TICK_SECONDS:
            return 0
        self._probed_at = time.monotonic()
        return 1

    def _watch(self) -> None:
        """Finds hung handlers in place of a supervisor that is blocked. Runs on the engine's thread."""
        if not self.leasing.is_stopped:
            self._engine.loop.call_later(TICK_SECONDS, self._watch)
        # Never blocks on the lock. The supervisor may hold it, interrupted by a signal handler that awaits the engine.
        if self._is_blocked() and self._lock.acquire(blocking=False):
            try:
                self._find_hung()
            finally:
                self._lock.release()

    def _find_hung(self) -> None:
        for slot in self._slots:
            if not slot.is_hung:
                self._check(slot)

    def _check(self, slot: Slot) -> None:
        # A handler that goes on after it has settled its task still occupies the slot, so the time-out still applies.
        for lease in slot.leases:
            if lease.is_over and not lease.signal.aborted and self._engine.loop.time() >= lease.times_out_at:
                reason = AttemptEndedError("timed-out", "timed out after the task was settled")
                self._engine.submit(lease.signal._abort, reason)
        if not slot.tasks or slot.is_calling or not (self.leasing.core.is_closed or is_abandoned(slot.tasks)):
            return
        slot.overdue_since = slot.overdue_since or time.monotonic()
        if time.monotonic() - slot.overdue_since < GRACE_SECONDS:
            return
        slot.is_hung = True
        self._engine.submit(self.leasing.core.count_slots, -1)
        task, health = slot.tasks[0], self.health()
        log.error(
            "the handler of %r hangs: it has not returned after the end of its attempt (%s). %d handlers hang%s",
            task,
            task.signal.reason or "the client is closed",
            health.hung,
            "" if health.healthy else "; the worker is unhealthy, restart it",
        )


def health_of(workers: Sequence[Worker]) -> Health:
    each = [worker.health() for worker in workers]
    # Checks the hung jobs of all workers together, because workers on one event loop share its default executor.
    is_starved = fill_an_executor(jobs for worker in workers for jobs in worker.hung_jobs())
    is_healthy = all(one.healthy for one in each) and not is_starved
    return Health(is_healthy, sum(one.running for one in each), sum(one.hung for one in each))
