"""The client for asyncio. Its methods are documented on their blocking counterparts in `_client`."""

import asyncio
import contextlib
import inspect
import math
import threading
import time
from collections import deque
from collections.abc import (
    AsyncGenerator,
    AsyncIterable,
    AsyncIterator,
    Awaitable,
    Callable,
    Iterable,
    Iterator,
    Sequence,
)
from concurrent.futures import Future
from types import TracebackType
from typing import Any, Self, Unpack

from . import _base as base
from ._async_operations import AsyncOperations
from ._async_slots import run_in_tasks
from ._batcher import answer_to_come
from ._call import Call
from ._convert import from_json
from ._engine import awaited
from ._errors import ClientClosedError, ClientDrainingError, EbbmarkError, QueueError
from ._json import Duration
from ._publishing import BulkPublish, NewTask, PublishOptions, PublishSummary, publish
from ._task import AsyncTask, Task
from ._topic import AnyTopic, Topic, as_topic
from ._worker import TICK_SECONDS
from .models import TaskInfo

type _Returned[T] = Awaitable[T] | T
type _Outcome[T] = T | BaseException | asyncio.Future[T] | Future[T] | None
type _Outcomes[T] = Sequence[_Outcome[T]] | Iterator[_Outcome[T]] | AsyncGenerator[_Outcome[T]] | BaseException

_HOLD_SECONDS = 0.005
"""How long `publish_many` runs before it yields to the event loop. With a fast server, it would never yield."""


class AsyncClient(base.BaseClient, AsyncOperations):
    """Publishers, subscribers and all other calls of one server, for asyncio.

    async with AsyncClient("http://127.0.0.1:8080") as client:
        task = await client.publisher().publish("mail/welcome", {"to": "ada@example.org"})
        print(await task.result(timeout=30))
    """

    def publisher(self) -> AsyncPublisher:
        return AsyncPublisher(self)

    def subscriber[Payload = Any, Result = Any](
        self, topics: str | Topic[Payload, Result] | Sequence[AnyTopic], **options: Unpack[base.SubscriberOptions]
    ) -> AsyncSubscriber[Payload, Result]:
        """See `Client.subscriber`."""
        return AsyncSubscriber(self, topics, **options)

    async def result[Result = Any](
        self, topic: str | Topic[Any, Result], id: str, timeout: Duration | None = None
    ) -> Result:
        """See `Client.result`."""
        result: Result = from_json(as_topic(topic).result, await awaited(self._result(topic, id, timeout)))
        return result

    async def task_by_message_id(self, topic: AnyTopic, message_id: str) -> TaskInfo:
        """See `Client.task_by_message_id`."""
        return await awaited(self._start(lambda calls: calls.task_by_message_id(topic, message_id)))

    async def drained(self, topic: AnyTopic, timeout: Duration | None = None) -> bool:
        """See `Client.drained`."""
        return await awaited(self._drained(topic, timeout))

    async def drain(self, timeout: Duration | None = base.DRAIN_SECONDS) -> None:
        """See `Client.drain`."""
        await awaited(self._begin_drain(timeout))

    async def close(self) -> None:
        """See `Client.close`."""
        try:
            # Yields once, so that a cancelled `run` can release its tasks. Closing would nack them.
            await asyncio.sleep(0)
        finally:
            future = self._begin_close()
        if future is not None:
            await awaited(future)

    async def _call[T](self, call: Call, output: type[T]) -> T:
        return await awaited(self._start(lambda calls: calls.perform(call, output)))

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None
    ) -> None:
        await self.close()


class AsyncPublishedTask[Result = Any](base.BasePublishedTask):
    async def result(self, timeout: Duration | None = None) -> Result:
        """See `PublishedTask.result`."""
        value = await awaited(self._client._result(self._topic, self.id, timeout))
        result: Result = from_json(self._topic.result, value)
        return result


class AsyncPublisher:
    def __init__(self, client: AsyncClient) -> None:
        self._client = client

    async def publish[Payload = Any, Result = Any](
        self, topic: str | Topic[Payload, Result], payload: Payload, **options: Unpack[PublishOptions]
    ) -> AsyncPublishedTask[Result]:
        """See `Publisher.publish`."""
        answer = await awaited(publish(self._client._use(), topic, payload, **options))
        return AsyncPublishedTask(self._client, topic, answer)

    async def publish_many(
        self,
        tasks: Iterable[NewTask] | AsyncIterable[NewTask],
        *,
        on_refused: Callable[[QueueError, NewTask], object] | None = None,
    ) -> PublishSummary:
        """See `Publisher.publish_many`. `on_refused` may be async, and can run while `tasks` waits for an item.

        After an error, or when the client closes, this cancels an async iterable that waits for its next item.
        """
        core = self._client._use()
        if core.engine.has_stopped:
            raise ClientClosedError
        refusals: deque[tuple[QueueError, NewTask]] = deque()
        bulk = BulkPublish(core, on_refused and (lambda error, task: refusals.append((error, task))))
        catching_up = asyncio.Lock()

        async def catch_up(is_last: bool = False) -> None:
            async with catching_up:
                try:
                    while answer := bulk.blocker(is_last=is_last):
                        await _until_done(answer)
                finally:
                    while on_refused is not None and refusals:
                        await _resolved(on_refused(*refusals.popleft()))

        async def read(source: AsyncIterable[NewTask]) -> None:
            yielded_at = time.monotonic()
            async for task in source:
                bulk.add(task)
                await catch_up()
                if time.monotonic() - yielded_at >= _HOLD_SECONDS:
                    await asyncio.sleep(0)
                    yielded_at = time.monotonic()

        async def check() -> None:
            if not catching_up.locked():
                await catch_up()
                if core.is_closed:
                    raise ClientClosedError

        try:
            await (_supervise(read(tasks), check) if isinstance(tasks, AsyncIterable) else read(_each(tasks)))
            await catch_up(is_last=True)
        except Exception:
            for answer in bulk.under_way():
                await _until_done(answer)
            bulk.report_refusals()
            with contextlib.suppress(Exception):
                await catch_up()
            raise
        finally:
            bulk.close()
        return bulk.summary


class AsyncSubscriber[Payload = Any, Result = Any](base.BaseSubscriber[Payload, Result]):
    async def next_task(self) -> AsyncTask[Payload]:
        """See `Subscriber.next_task`. For a time limit, use `asyncio.wait_for`: no task is lost."""
        return await self._next_task(None)

    async def _next_task(self, timeout: float | None) -> AsyncTask[Payload]:
        while True:
            taker = self._take(timeout, must_claim=True)
            try:
                lease = await awaited(taker)
            except asyncio.CancelledError:
                self._leave(taker)
                raise
            if lease.claim():
                return AsyncTask(*self._begin(self._use(), lease))

    async def __aiter__(self) -> AsyncIterator[AsyncTask[Payload]]:
        """See `Subscriber.__iter__`."""
        try:
            while True:
                yield await self._next_task(math.inf)
        except ClientDrainingError, ClientClosedError:
            return
        finally:
            self._give_back()

    async def run(
        self, handler: Callable[[AsyncTask[Payload]], _Returned[Result | None]], concurrency: int = 1
    ) -> None:
        """See `Subscriber.run`. The handler is a coroutine function, or a plain one that does not block.

        When `task.signal` aborts, the handler is cancelled. Cancelling `run` gives the running tasks back.
        """

        async def handle(tasks: Sequence[AsyncTask[Payload]]) -> list[object]:
            return [await _resolved(handler(tasks[0]))]

        await run_in_tasks(self._worker(concurrency), handle)

    async def run_batch(
        self,
        handler: Callable[[Sequence[AsyncTask[Payload]]], _Returned[_Outcomes[Result] | None]],
        *,
        size: int = 100,
        wait: Duration = 0,
        concurrency: int = 1,
    ) -> None:
        """See `Subscriber.run_batch`. After an abort, the handler is cancelled once all its tasks have ended."""
        await run_in_tasks(self._worker(concurrency, size, wait), lambda tasks: _outcomes(handler(tasks)))

    async def run_in_processes(self, handler: Callable[[Task[Payload]], Result | None], concurrency: int = 1) -> None:
        """See `Subscriber.run_in_processes`. The handler is a plain function."""
        worker = self._worker(concurrency)
        ended: Future[None] = answer_to_come()

        def supervise() -> None:
            try:
                self._run_in_processes(worker, handler)
                ended.set_result(None)
            except Exception as error:
                ended.set_exception(error)

        # Avoids `to_thread`: its executor has few threads, and the supervisor needs one until the worker ends.
        threading.Thread(target=supervise, name="ebbmark-supervisor", daemon=True).start()
        try:
            await awaited(ended)
        finally:
            worker.stop()


async def _resolved(value: object) -> object:
    # Awaits repeatedly, because a coroutine may return another one, as in `return task.snooze(60)`.
    while inspect.isawaitable(value):
        value = await value
    return value


async def _outcomes(returned: object) -> object:
    """Awaits what a batch handler has returned. An async generator does its work only now."""
    value = await _resolved(returned)
    return iter([one async for one in value]) if inspect.isasyncgen(value) else value


async def _supervise(work: Awaitable[None], check: Callable[[], Awaitable[None]]) -> None:
    """Awaits the work, and calls `check` every `TICK_SECONDS`. An error of `check` cancels the work."""
    running = asyncio.ensure_future(work)
    try:
        while (await asyncio.wait({running}, timeout=TICK_SECONDS))[1]:
            await check()
        running.result()
    finally:
        if running.cancel():
            await asyncio.wait({running})


async def _until_done(answer: Future[Any]) -> None:
    with contextlib.suppress(EbbmarkError):
        await awaited(answer)


async def _each(tasks: Iterable[NewTask]) -> AsyncIterator[NewTask]:
    for task in tasks:
        yield task
