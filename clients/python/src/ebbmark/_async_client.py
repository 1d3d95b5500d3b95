"""The client for asyncio: its calls are awaited. What each one does stands with its twin in `_client`."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import AsyncIterator, Callable, Sequence
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any

from . import _base as base
from ._base import Order
from ._engine import awaited
from ._errors import ClientClosedError, ClientDrainingError, EbbmarkError
from ._log import log
from ._publishing import Duration, OnDuplicate, id_of, publish

if TYPE_CHECKING:
    from types import TracebackType

    from typing_extensions import Self


class AsyncClient(base.BaseClient):
    """Publishers and subscribers of one server, for asyncio.

    async with AsyncClient("http://127.0.0.1:8080") as client:
        task = await client.publisher().publish("mail/welcome", {"to": "ada@example.org"})
        print(await task.result(timeout=30))
    """

    def publisher(self) -> AsyncPublisher:
        return AsyncPublisher(self)

    def subscriber(
        self,
        topics: str | Sequence[str],
        *,
        lease_time: Duration = 30.0,
        prefetch: int = 0,
        max_per_topic: int | None = None,
        priorities: Sequence[int] | None = None,
        order: Order | None = None,
        worker: str | None = None,
        return_after: Duration | None = None,
    ) -> AsyncSubscriber:
        """See `Client.subscriber`."""
        return AsyncSubscriber(
            self, topics, lease_time, prefetch, max_per_topic, priorities, order, worker, return_after
        )

    def task(self, topic: str, id: str) -> AsyncPublishedTask:
        """See `Client.task`."""
        return AsyncPublishedTask(self, topic, id)

    async def drain(self, timeout: Duration | None = None) -> None:
        """See `Client.drain`."""
        drained = asyncio.wrap_future(self._begin_drain())
        seconds = timeout.total_seconds() if isinstance(timeout, timedelta) else timeout
        done, _ = await asyncio.wait({drained}, timeout=seconds)
        if not done:
            raise TimeoutError(f"tasks are still in hand after {timeout} s")
        drained.result()

    async def close(self) -> None:
        """See `Client.close`."""
        if (future := self._begin_close()) is not None:
            await awaited(future)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None
    ) -> None:
        await self.close()


class AsyncPublishedTask(base.BasePublishedTask):
    async def result(self, timeout: Duration | None = None) -> Any:
        """See `PublishedTask.result`."""
        return await awaited(self._result(timeout))


class AsyncPublisher:
    def __init__(self, client: AsyncClient) -> None:
        self._client = client

    async def publish(
        self,
        topic: str,
        payload: object,
        *,
        metadata: dict[str, str] | None = None,
        priority: int | None = None,
        message_id: str | None = None,
        delay: Duration | None = None,
        run_at: datetime | None = None,
        ttl: Duration | None = None,
        max_attempts: int | None = None,
        on_duplicate: OnDuplicate | None = None,
    ) -> AsyncPublishedTask:
        """See `Publisher.publish`."""
        answer = await awaited(
            publish(
                self._client._use(),
                topic,
                payload,
                metadata=metadata,
                priority=priority,
                message_id=message_id,
                delay=delay,
                run_at=run_at,
                ttl=ttl,
                max_attempts=max_attempts,
                on_duplicate=on_duplicate,
            )
        )
        return AsyncPublishedTask(self._client, topic, id_of(answer), answer if message_id is not None else None)


class AsyncTask(base.BaseTask):
    async def success(self, result: object = None) -> None:
        """See `Task.success`."""
        await awaited(self._success(result))

    async def fail(self, reason: object, *, payload: object = base.KEEP, priority: int | None = None) -> None:
        """See `Task.fail`."""
        await awaited(self._fail(reason, payload, priority))

    async def release(self, *, payload: object = base.KEEP, priority: int | None = None) -> None:
        """See `Task.release`."""
        await awaited(self._release(payload, priority))

    async def save_progress(self, position: object) -> None:
        """See `Task.save_progress`."""
        await awaited(self._save_progress(position))


class AsyncSubscriber(base.BaseSubscriber):
    async def next_task(self) -> AsyncTask:
        """See `Subscriber.next_task`. For a time limit, use `asyncio.wait_for`: no task is lost."""
        taker = self._take()
        try:
            lease = await awaited(taker)
        except asyncio.CancelledError:
            self._leave(taker)
            raise
        return AsyncTask(self, self._use(), lease)

    async def __aiter__(self) -> AsyncIterator[AsyncTask]:
        """See `Subscriber.__iter__`."""
        try:
            while True:
                yield await self.next_task()
        except (ClientDrainingError, ClientClosedError):
            return
        finally:
            self._give_back()

    async def run(self, handler: Callable[[AsyncTask], object], concurrency: int = 1) -> None:
        """See `Subscriber.run`. The handler is a coroutine function, or a plain one."""
        await asyncio.gather(*(self._work(handler) for _ in range(base.concurrency_of(concurrency))))

    async def _work(self, handler: Callable[[AsyncTask], object]) -> None:
        async for task in self:
            reason = await self._attempt(task, handler)
            if reason is not None and not task.settled:
                try:
                    await task.fail(reason)
                except EbbmarkError as error:
                    log.warning("failed to settle %r: %s", task, error)

    async def _attempt(self, task: AsyncTask, handler: Callable[[AsyncTask], object]) -> Exception | None:
        """Returns why the task fails."""
        try:
            with base.in_handler(self._client):
                result = handler(task)
                if inspect.isawaitable(result):
                    result = await result
        except Exception as error:
            base.handler_failed(task, error)
            return error
        try:
            if not task.settled:
                await task.success(result)
        except EbbmarkError as error:
            return base.after_refused_result(task, error)
        return None
