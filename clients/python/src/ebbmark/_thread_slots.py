"""Runs a worker's slots as threads. A slot is one unit of concurrency: it runs one handler at a time."""

import contextvars
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from contextlib import AbstractContextManager, suppress
from functools import partial
from queue import SimpleQueue
from typing import Any, cast

from ._errors import ClientClosedError, ClientDrainingError
from ._outcomes import fail_unreadable, outcomes_of, settle_all, settle_early
from ._task import Task
from ._worker import GRACE_SECONDS, TICK_SECONDS, Slot, Worker

type BatchHandler = Callable[[Sequence[Task[Any]]], object]
type Runner = AbstractContextManager[Callable[[], BatchHandler]]
"""A context that stays open as long as its slot. It yields a function that prepares and returns the handler."""


def run_in_threads(worker: Worker, new_runner: Callable[[], Runner]) -> None:
    """Supervises the slots in the calling thread, until the client drains. Signal handlers run meanwhile."""
    context = contextvars.copy_context()
    # A slot releases this lock when it ends. `Event.wait` could raise a RuntimeError if Ctrl-C interrupted it.
    ended = threading.Lock()
    ended.acquire()
    threads: list[threading.Thread] = []

    def run(slot: Slot) -> None:
        failure: BaseException | None = None
        try:
            with suppress(ClientDrainingError, ClientClosedError), new_runner() as prepare:
                while not slot.is_hung:
                    _run_once(worker, slot, prepare(), context.copy())
        except BaseException as error:
            failure = error
        worker.end(slot, failure)
        with suppress(RuntimeError):  # Another slot has released it already.
            ended.release()

    try:
        while (slots := worker.supervise()) is not None:
            # Uses daemon threads. With an executor, the program would wait at exit for running handlers.
            added = [threading.Thread(target=run, args=(slot,), name="ebbmark-slot", daemon=True) for slot in slots]
            for thread in added:
                thread.start()
            threads = [thread for thread in threads if thread.is_alive()] + added
            ended.acquire(timeout=TICK_SECONDS)
    except BaseException:
        worker.stop()
        deadline = time.monotonic() + GRACE_SECONDS
        for thread in threads:
            thread.join(max(0, deadline - time.monotonic()))
        raise
    finally:
        worker.stop()
        if given_back := worker.given_back():
            given_back.result()


def _resolved(tasks: Sequence[Task[Any]], outcomes: Sequence[object], answers: list[Future[None]]) -> Sequence[object]:
    """Waits for the outcomes that are futures. Meanwhile, settles each task whose outcome is known."""
    if not any(isinstance(outcome, Future) for outcome in outcomes):
        return outcomes
    left = list(outcomes)
    known: SimpleQueue[int] = SimpleQueue()

    def put(at: int, _: object) -> None:
        known.put(at)

    for at, outcome in enumerate(left):
        if isinstance(outcome, Future):
            cast("Future[object]", outcome).add_done_callback(partial(put, at))
        else:
            known.put(at)
    for _ in left:
        answers.extend(settle_early(tasks, left, known.get()))
    return left


def _run_once(worker: Worker, slot: Slot, handler: BatchHandler, context: contextvars.Context) -> None:
    taken = worker.take().result()
    worker.leasing.core.engine.catch_up()
    leases = [lease for lease in taken if lease.is_open and lease.claim()]
    tasks: list[Task[Any]] = [Task(*worker.subscriber._begin(worker.leasing, lease)) for lease in leases]
    if not tasks:
        return
    slot.tasks, slot.leases = tasks, leases
    if not (tasks := fail_unreadable(tasks)):
        worker.leave_handler(slot)
        return
    context.run(worker.enter_handler, slot)
    outcomes: Sequence[object]
    answers: list[Future[None]] = []
    fatal: BaseException | None = None
    try:
        outcomes = _resolved(tasks, context.run(lambda: outcomes_of(handler(tuple(tasks)), len(tasks))), answers)
    except BaseException as error:
        outcomes = [error] * len(tasks)
        fatal = error if isinstance(error, (SystemExit, KeyboardInterrupt)) else None
    worker.leave_handler(slot)
    for answer in answers + settle_all(tasks, outcomes):
        answer.result()
    del outcomes  # A traceback refers to this frame. The cycle would keep the handler's variables in memory.
    if fatal is not None:
        raise fatal
