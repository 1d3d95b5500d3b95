"""The client for programs with threads: its calls wait."""

from __future__ import annotations

import concurrent.futures
import inspect
import threading
from collections.abc import Callable, Iterator, Sequence
from datetime import datetime
from typing import TYPE_CHECKING, Any

from . import _base as base
from ._base import Order
from ._engine import wait_for
from ._errors import ClientClosedError, ClientDrainingError, EbbmarkError, invalid
from ._log import log
from ._publishing import Duration, OnDuplicate, id_of, publish

if TYPE_CHECKING:
    from types import TracebackType

    from typing_extensions import Self


class Client(base.BaseClient):
    """Publishers and subscribers of one server. All threads of a program may share a client.

    with Client("http://127.0.0.1:8080") as client:
        task = client.publisher().publish("mail/welcome", {"to": "ada@example.org"})
        print(task.result(timeout=30))
    """

    def publisher(self) -> Publisher:
        return Publisher(self)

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
    ) -> Subscriber:
        """Takes tasks of these topics.

        topics: names, or prefixes that end with `*`.
        lease_time: after so many seconds other workers get the task of a worker that died. The client extends the lease
            of a worker that lives.
        prefetch: how many tasks the client leases ahead, so that the worker need not wait for the next one.
        max_per_topic: how many tasks of one topic a call may lease.
        priorities: leases only tasks of these priorities.
        order: `fair` goes round the topics; `priority` takes the highest priority of all topics first.
        worker: names this worker in the history of its tasks; its host and process without one.
        return_after: if this process dies or is disconnected for so many seconds, the server takes back its tasks, and
            their attempts count. Without it, they return when their leases end.
        """
        return Subscriber(self, topics, lease_time, prefetch, max_per_topic, priorities, order, worker, return_after)

    def task(self, topic: str, id: str) -> PublishedTask:
        """A task that any process has published, to wait for its result."""
        return PublishedTask(self, topic, id)

    def drain(self, timeout: Duration | None = None) -> None:
        """Starts draining, waits until nothing is in hand, and closes the client.

        Raises TimeoutError if that takes longer. The client goes on draining; `close()` ends it.
        """
        future = self._begin_drain()
        try:
            wait_for(future, timeout)
        except concurrent.futures.TimeoutError:
            raise TimeoutError(f"tasks are still in hand after {timeout} s") from None

    def close(self) -> None:
        """Cuts short what is under way. Tasks in hand fail, so that other workers get them soon."""
        if (future := self._begin_close()) is not None:
            wait_for(future)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        self.close()


class PublishedTask(base.BasePublishedTask):
    def result(self, timeout: Duration | None = None) -> Any:
        """Waits until the task is settled, and returns what its worker answered.

        Raises TaskFailedError if the task is dead, expired or cancelled.
        Raises ResultTimeoutError after `timeout` seconds.
        """
        return wait_for(self._result(timeout))


class Publisher:
    def __init__(self, client: Client) -> None:
        self._client = client

    def publish(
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
    ) -> PublishedTask:
        """Puts a task into a topic, which needs no creation. Returns once the task is on disk.

        payload: a JSON value, a dataclass, a pydantic model, a msgspec struct, or bytes.
        metadata: strings for the worker.
        priority: 0 to 9; 9 goes first, 5 is the default.
        message_id: your own id for the task. The topic has at most one task with this id.
        delay, run_at: when the task is due, as seconds from now or as a datetime.
        ttl: the task expires if no worker has completed it after so many seconds.
        max_attempts: how often workers get the task before it goes to the dead letters.
        on_duplicate: what happens if the topic has a task with this message id: `keep` it (the default), publish it
            `again` if it is settled, or `replace` its payload if it still waits.

        If an answer is lost, the client repeats the call. The task is still stored once.

        Raises BrokerBusyError, ClientDrainingError, ServerUnreachableError, or QueueError.
        """
        answer = wait_for(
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
        return PublishedTask(self._client, topic, id_of(answer), answer if message_id is not None else None)


class Task(base.BaseTask):
    def success(self, result: object = None) -> None:
        """The task is done. `result` is any JSON value or bytes, for callers that wait for it.

        Raises LeaseLostError if another worker may have the task by now.
        """
        wait_for(self._success(result))

    def fail(self, reason: object, *, payload: object = base.KEEP, priority: int | None = None) -> None:
        """The task comes back after the topic's backoff, or goes to the dead letters after its last attempt.

        reason: text or an exception. An UnrecoverableError sends the task to the dead letters at once, and a
            RetryAfterError says when it comes back.
        payload, priority: new ones for the next attempt.
        """
        wait_for(self._fail(reason, payload, priority))

    def release(self, *, payload: object = base.KEEP, priority: int | None = None) -> None:
        """Gives the task back unworked. Another worker gets it at once, and the attempt does not count.

        payload, priority: new ones for the next attempt.
        """
        wait_for(self._release(payload, priority))

    def save_progress(self, position: object) -> None:
        """Keeps any JSON value or bytes, at most 64 KiB, for the next attempt, which finds it in `progress`."""
        wait_for(self._save_progress(position))


class Subscriber(base.BaseSubscriber):
    def next_task(self, timeout: Duration | None = None) -> Task:
        """Waits for a task. Signal handlers run while this waits.

        Raises TimeoutError after `timeout` seconds, and ClientDrainingError once no more will come.
        """
        taker = self._take()
        try:
            lease = wait_for(taker, timeout)
        except BaseException as error:
            self._leave(taker)
            if isinstance(error, concurrent.futures.TimeoutError):
                raise TimeoutError(f"no task came within {timeout} s") from None
            raise
        return Task(self, self._use(), lease)

    def __iter__(self) -> Iterator[Task]:
        """Tasks one by one, until the client drains or closes. The program settles each of them."""
        try:
            while True:
                yield self.next_task()
        except (ClientDrainingError, ClientClosedError):
            return
        finally:
            self._give_back()

    def run(self, handler: Callable[[Task], object], concurrency: int = 1) -> None:
        """Calls the handler for each task, until the client drains or closes.

        What the handler returns is the task's result. If it raises, the task fails (see `Task.fail`).

        concurrency: how many tasks are worked on at the same time. With 1, the handler runs in this thread. With more,
            each task runs in one of as many further threads.
        """
        if inspect.iscoroutinefunction(handler):
            raise invalid("handler", repr(handler), "a plain function", "AsyncClient, which takes coroutines")
        if base.concurrency_of(concurrency) == 1:
            self._work(handler)
            return
        slots: list[concurrent.futures.Future[None]] = []
        for _ in range(concurrency):
            slot: concurrent.futures.Future[None] = concurrent.futures.Future()
            slots.append(slot)
            # Not an executor's: a program that gets Ctrl-C would wait for its handlers.
            threading.Thread(target=self._work_in_thread, args=(handler, slot), daemon=True).start()
        for slot in slots:
            wait_for(slot)

    def _work_in_thread(self, handler: Callable[[Task], object], slot: concurrent.futures.Future[None]) -> None:
        try:
            self._work(handler)
            slot.set_result(None)
        except BaseException as error:
            slot.set_exception(error)

    def _work(self, handler: Callable[[Task], object]) -> None:
        for task in self:
            reason = self._attempt(task, handler)
            if reason is not None and not task.settled:
                try:
                    task.fail(reason)
                except EbbmarkError as error:
                    log.warning("failed to settle %r: %s", task, error)

    def _attempt(self, task: Task, handler: Callable[[Task], object]) -> Exception | None:
        """Returns why the task fails."""
        try:
            with base.in_handler(self._client):
                result = handler(task)
        except Exception as error:
            base.handler_failed(task, error)
            return error
        try:
            if not task.settled:
                task.success(result)
        except EbbmarkError as error:
            return base.after_refused_result(task, error)
        return None
