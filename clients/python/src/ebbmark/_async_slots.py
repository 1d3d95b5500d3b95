"""Runs a worker's slots as asyncio tasks. A slot is one unit of concurrency: it runs one handler at a time."""

import asyncio
import contextlib
import weakref
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import Future
from functools import partial
from typing import Any, cast

from ._engine import awaited
from ._errors import ClientClosedError, ClientDrainingError
from ._executor_jobs import adopt_job, record_jobs, until_finished, watch_executors
from ._outcomes import fail_unreadable, outcomes_of, settle_all, settle_early
from ._subtasks import on_subtask_exit, watch_subtasks
from ._task import AsyncTask
from ._worker import GRACE_SECONDS, TICK_SECONDS, Slot, Worker, is_abandoned

type BatchHandler = Callable[[Sequence[AsyncTask[Any]]], Awaitable[object]]
type _Cancels = weakref.WeakSet[Callable[[], None]]
"""One callback for each running handler. It cancels the handler if the attempts or the worker have ended."""


async def run_in_tasks(worker: Worker, handler: BatchHandler) -> None:
    """Supervises the slots until the client drains. If it is cancelled, it gives the running tasks back."""
    running: set[asyncio.Task[None]] = set()
    cancels: _Cancels = weakref.WeakSet()
    loop = asyncio.get_running_loop()
    watch_subtasks(loop)
    watch_executors(loop)

    def cancel_handlers() -> None:
        for cancel in list(cancels):
            cancel()

    # Cancels all handlers when the worker ends. Aborting their tasks would miss a handler that runs on after settling.
    worker.leasing.ended.add_done_callback(lambda _: _call_soon(loop, cancel_handlers))

    async def run(slot: Slot) -> None:
        with contextlib.suppress(ClientDrainingError, ClientClosedError):
            while not slot.is_hung:
                await _run_once(worker, slot, handler, cancels)

    def start(slot: Slot) -> None:
        def end(task: asyncio.Task[None]) -> None:
            running.discard(task)
            worker.end(slot, None if task.cancelled() else task.exception())

        task = asyncio.create_task(run(slot))
        task.add_done_callback(end)
        running.add(task)

    async def stop() -> None:
        worker.stop()
        if given_back := worker.given_back():
            await awaited(given_back)

    try:
        while (slots := worker.supervise()) is not None:
            for slot in slots:
                start(slot)
            cancel_handlers()  # A settlement can leave a batch with only aborted tasks.
            if running:
                await asyncio.wait(running, timeout=TICK_SECONDS, return_when=asyncio.FIRST_COMPLETED)
            else:
                await asyncio.sleep(TICK_SECONDS)
    except Exception, asyncio.CancelledError:
        await stop()
        if running:
            await asyncio.wait(running, timeout=GRACE_SECONDS)
        raise
    await stop()


def _call_soon(loop: asyncio.AbstractEventLoop, callback: Callable[[], None]) -> None:
    with contextlib.suppress(RuntimeError):  # The loop is closed.
        loop.call_soon_threadsafe(callback)


async def _resolved(outcomes: Sequence[object], settle: Callable[[list[object], int], None]) -> Sequence[object]:
    """Waits for the outcomes that are asyncio tasks or futures. Meanwhile, calls `settle` for each that is known."""
    outcomes = [adopt_job(cast("Future[object]", one)) if isinstance(one, Future) else one for one in outcomes]
    futures: dict[int, asyncio.Future[object]] = {at: one for at, one in enumerate(outcomes) if asyncio.isfuture(one)}
    if not futures:
        return outcomes
    left = list(outcomes)

    def settle_done(at: int, _: object) -> None:
        settle(left, at)

    for at in range(len(left)):
        if at in futures and not futures[at].done():
            futures[at].add_done_callback(partial(settle_done, at))
        else:
            settle(left, at)
    await asyncio.gather(*futures.values(), return_exceptions=True)
    return left


async def _run_once(worker: Worker, slot: Slot, handler: BatchHandler, cancels: _Cancels) -> None:
    was_stopped = worker.leasing.is_stopped
    leases = [lease for lease in await awaited(worker.take()) if lease.is_open]
    tasks: list[AsyncTask[Any]] = [AsyncTask(*worker.subscriber._begin(worker.leasing, lease)) for lease in leases]
    if not tasks:
        return

    is_cancelled = False
    fatal: SystemExit | None = None
    answers: list[Future[None]] = []

    async def handle() -> BaseException | None:
        """Runs the handler, and settles its results. If the handler raises, returns the error instead.

        The slot nacks the tasks a few loop iterations later, so that a shutdown can release them first.
        """
        nonlocal fatal, tasks
        core = worker.leasing.core
        now = core.loop.time()
        # Checks again before the start: while other handlers blocked the loop, a drain or an abort may have come.
        is_unwanted = is_abandoned(tasks) or (worker.leasing.is_stopped and not was_stopped)
        if is_unwanted or any(lease.has_waited_too_long(now) or not lease.claim() for lease in leases):
            for lease in leases:
                core.engine.submit(worker.leasing.release, lease)
            return None
        # Rebuilds the payloads only now, so that this time does not count as a wait for the event loop.
        if not (tasks := fail_unreadable(tasks)):
            return None
        worker.enter_handler(slot)
        on_subtask_exit(fail)
        record_jobs(slot.jobs)
        try:
            outcomes = await _resolved(outcomes_of(await handler(tuple(tasks)), len(tasks)), settle_one)
        except KeyboardInterrupt, GeneratorExit:
            raise
        except BaseException as error:
            # Defers `sys.exit()` until after the nack. A release would let the task end one worker after another.
            fatal = error if isinstance(error, SystemExit) else None
            return None if is_cancelled and isinstance(error, asyncio.CancelledError) else error
        # Settles at once, because other handlers may block the loop beyond a time-out or a deadline.
        # Skips this if the slot was cancelled, as in a loop's shutdown: the handler may have returned unfinished.
        if not ended.cancelled() and not has_abandoned_jobs():
            worker.leave_handler(slot)
            answers.extend(settle_all(tasks, outcomes))
        return None

    def settle_one(outcomes: list[object], at: int) -> None:
        if not ended.cancelled():
            answers.extend(settle_early(tasks, outcomes, at))

    def has_abandoned_jobs() -> bool:
        return bool(slot.jobs) and is_abandoned(tasks)

    def fail(error: SystemExit) -> None:
        settle_all(tasks, [error] * len(tasks))

    def cancel_if_abandoned() -> None:
        nonlocal is_cancelled
        # Cancels only once, because a second cancellation would interrupt the handler's cleanup.
        if not is_cancelled and (is_abandoned(tasks) or worker.leasing.ended.done()):
            is_cancelled = handling.cancel()

    # The abort signals get a weak reference, because a cycle would keep the payloads and outcomes in memory.
    weak_cancel = weakref.ref(cancel_if_abandoned)

    def on_abort() -> None:
        if cancel := weak_cancel():
            _call_soon(loop, cancel)

    loop = asyncio.get_running_loop()
    slot.tasks, slot.leases = tasks, leases
    ended: asyncio.Future[None] = loop.create_future()
    # Runs the handler in a separate asyncio task. So it has its own context variables, and can be cancelled alone.
    handling = loop.create_task(handle())
    cancels.add(cancel_if_abandoned)
    for task in tasks:
        task.signal._on_abort(on_abort)
    handling.add_done_callback(lambda _: None if ended.cancelled() else ended.set_result(None))
    await ended
    if fatal is None and has_abandoned_jobs():
        await until_finished(slot.jobs)
    worker.leave_handler(slot)
    if not handling.cancelled() and handling.result() is not None:
        answers.extend(settle_all(tasks, [handling.result()] * len(tasks)))
    for answer in answers:
        await awaited(answer)
    if fatal is not None:
        raise fatal
