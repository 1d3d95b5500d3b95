"""A job is a call that a handler has passed to an executor, through `asyncio.to_thread` or `run_in_executor`.

So is an executor's future that a batch handler returns.

Cancelling a handler does not stop its running job. So the job keeps the handler's slot, and can count as hung.
asyncio does not tell when such a job ends, so this module wraps the event loop's `run_in_executor`. A call that
names its executor goes straight to that executor. The jobs of asyncio tasks that a handler starts count as its own.
"""

import asyncio
import math
from collections import Counter
from collections.abc import Callable, Iterable
from concurrent.futures import Executor, Future
from contextlib import suppress
from contextvars import ContextVar
from typing import Any

from ._batcher import answer_to_come
from ._engine import awaited

type Jobs = dict[Future[Any], Executor | None]
"""The unfinished jobs of a handler, each with its executor if that is known. Any thread may remove a job."""

_jobs: ContextVar[Jobs] = ContextVar("ebbmark_jobs")


def watch_executors(loop: asyncio.AbstractEventLoop) -> None:
    """Wraps the loop's `run_in_executor`, once."""
    if not isinstance(loop.run_in_executor, _RunInExecutor):
        with suppress(AttributeError):  # A loop that is written in C may not allow this assignment.
            loop.run_in_executor = _RunInExecutor(loop)  # type: ignore[assignment, method-assign]


def record_jobs(jobs: Jobs) -> None:
    """Makes the current handler's executor calls register in `jobs`. Call this in the handler's context."""
    _jobs.set(jobs)


def adopt_job(job: Future[Any]) -> asyncio.Future[object]:
    """Makes an executor's future a job of the current handler. Returns a future with its result, or its exception.

    The exception comes as a value, because asyncio cannot pass on a StopIteration.
    """
    jobs = _jobs.get()
    jobs[job] = None
    job.add_done_callback(lambda _: jobs.pop(job, None))

    async def outcome() -> object:
        await awaited(_end_of(job))
        return job.result() if job.exception() is None else job.exception()

    future = asyncio.ensure_future(outcome())
    future.add_done_callback(lambda _: job.cancel())
    return future


async def until_finished(jobs: Jobs) -> None:
    for job in list(jobs):
        await awaited(_end_of(job))


def fill_an_executor(jobs_of_handlers: Iterable[Jobs]) -> bool:
    """Whether these jobs take all threads or processes of one executor."""
    counts = Counter(executor for jobs in jobs_of_handlers for executor in jobs.copy().values())
    return any(count >= getattr(executor, "_max_workers", math.inf) for executor, count in counts.items())


def _end_of(job: Future[Any]) -> Future[None]:
    """A future that ends with the job, but shares neither its error nor its cancellation."""
    ended: Future[None] = answer_to_come()
    job.add_done_callback(lambda _: ended.set_result(None))
    return ended


class _RunInExecutor:
    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._inner = loop.run_in_executor

    def __call__(self, executor: Executor | None, func: Callable[..., Any], *args: Any) -> asyncio.Future[Any]:
        if (jobs := _jobs.get(None)) is None:
            return self._inner(executor, func, *args)
        if executor is None:
            job, future = self._run_in_default_executor(func, args)
        else:
            job = executor.submit(func, *args)
            future = asyncio.wrap_future(job, loop=self._loop)
        jobs[job] = executor or getattr(self._loop, "_default_executor", None)
        job.add_done_callback(jobs.pop)
        return future

    def _run_in_default_executor(
        self, func: Callable[..., Any], args: tuple[Any, ...]
    ) -> tuple[Future[Any], asyncio.Future[Any]]:
        """Runs `func` in the default executor. Returns a future that ends with the thread's work, and asyncio's future.

        The first is a substitute, because the loop does not expose the executor's own future.
        """
        job: Future[None] = Future()

        def run() -> Any:
            if not job.set_running_or_notify_cancel():
                return None
            try:
                return func(*args)
            finally:
                job.set_result(None)

        future = self._inner(None, run)
        future.add_done_callback(lambda _: job.cancel())
        return job, future
