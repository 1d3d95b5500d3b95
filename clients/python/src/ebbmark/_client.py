"""The blocking client, for programs that do not use asyncio."""

import concurrent.futures
import math
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import nullcontext
from types import TracebackType
from typing import Any, Self, Unpack

from . import _base as base
from ._call import Call
from ._convert import from_json
from ._engine import check_wait, wait_for, wait_or_cancel
from ._errors import ClientClosedError, ClientDrainingError, QueueError
from ._json import Duration, in_seconds
from ._operations import Operations
from ._publishing import BulkPublish, NewTask, PublishOptions, PublishSummary, publish
from ._task import Task
from ._thread_slots import run_in_threads
from ._topic import AnyTopic, Topic, as_topic
from ._worker import calling_queue, wait_unless_abandoned
from .models import TaskInfo

type _Outcome[T] = T | BaseException | concurrent.futures.Future[T] | None
type _Outcomes[T] = Sequence[_Outcome[T]] | Iterator[_Outcome[T]] | BaseException


class Client(base.BaseClient, Operations):
    """Publishers, subscribers and all other calls of one server. All threads of a program may share a client.

    with Client("http://127.0.0.1:8080") as client:
        task = client.publisher().publish("mail/welcome", {"to": "ada@example.org"})
        print(task.result(timeout=30))
    """

    def publisher(self) -> Publisher:
        return Publisher(self)

    def subscriber[Payload = Any, Result = Any](
        self, topics: str | Topic[Payload, Result] | Sequence[AnyTopic], **options: Unpack[base.SubscriberOptions]
    ) -> Subscriber[Payload, Result]:
        """Returns a subscriber, which leases tasks of these topics.

        topics: names, or prefixes that end with `*`.
        lease_time: after so many seconds (30) other workers get the task of a worker that died. The client extends the
            lease of a worker that lives.
        max_run: an attempt fails after so many seconds, and its signal aborts. A shorter time-out of the task or its
            topic goes first.
        prefetch: how many tasks the client may lease ahead (0). It gives them back if they wait for a second.
        max_per_topic: how many tasks of one topic a call may lease.
        priorities: leases only tasks of these priorities.
        order: `fair` goes round the topics; `priority` takes the highest priority of all topics first.
        worker: names this worker in the history of its tasks; its host and process without one.
        return_after: if this process dies or is disconnected for so many seconds, the server takes back its tasks, and
            their attempts count. Without it, they return when their leases end.
        """
        return Subscriber(self, topics, **options)

    def result[Result = Any](self, topic: str | Topic[Any, Result], id: str, timeout: Duration | None = None) -> Result:
        """Like `PublishedTask.result`, for a task that any process has published."""
        result: Result = from_json(as_topic(topic).result, wait_unless_abandoned(self._result(topic, id, timeout)))
        return result

    def task_by_message_id(self, topic: AnyTopic, message_id: str) -> TaskInfo:
        """Returns the task with this message id. Raises QueueError `task-not-found` or `topic-not-found`."""
        return wait_or_cancel(self._start(lambda calls: calls.task_by_message_id(topic, message_id)))

    def drained(self, topic: AnyTopic, timeout: Duration | None = None) -> bool:
        """Waits until a topic or a prefix has no ready, delayed or leased tasks. Returns False after the time-out."""
        return wait_unless_abandoned(self._drained(topic, timeout))

    def drain(self, timeout: Duration | None = base.DRAIN_SECONDS) -> None:
        """Starts draining, waits for running tasks and calls, and closes the client. See `start_draining`.

        Raises TimeoutError if tasks could be neither settled nor given back, because the server did not answer.
        """
        wait_for(self._begin_drain(timeout))

    def close(self) -> None:
        """Closes the client at once: cancels its calls, and fails its unsettled tasks, so other workers get them."""
        if (future := self._begin_close()) is not None:
            wait_for(future)

    def _call[T](self, call: Call, output: type[T]) -> T:
        answer = self._start(lambda calls: calls.perform(call, output))
        if call.wait:
            return wait_unless_abandoned(answer)
        with calling_queue():
            return wait_or_cancel(answer)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        self.close()


class PublishedTask[Result = Any](base.BasePublishedTask):
    def result(self, timeout: Duration | None = None) -> Result:
        """Waits until the task is settled, and returns what its worker answered.

        Raises TaskFailedError if the task is dead, expired or cancelled.
        Raises ResultTimeoutError after `timeout` seconds.
        In a handler, raises AttemptEndedError once the handler's own attempt has ended.
        """
        value = wait_unless_abandoned(self._client._result(self._topic, self.id, timeout))
        result: Result = from_json(self._topic.result, value)
        return result


class Publisher:
    def __init__(self, client: Client) -> None:
        self._client = client

    def publish[Payload = Any, Result = Any](
        self, topic: str | Topic[Payload, Result], payload: Payload, **options: Unpack[PublishOptions]
    ) -> PublishedTask[Result]:
        """Puts a task into a topic, which needs no creation. Returns once the task is on disk.

        payload: a JSON value, a dataclass, a pydantic model, a msgspec struct, or bytes.
        metadata: strings for the worker.
        priority: 0 to 9; 9 goes first, 5 is the default.
        message_id: your own id for the task. The topic has at most one task with this id.
        delay, run_at: when the task is due, as seconds from now or as a datetime.
        ttl: the task expires if it still waits after so many seconds. A running attempt may finish.
        max_attempts: after so many failures the task goes to the dead letters.
        max_run: an attempt fails after so many seconds.
        on_duplicate: what happens if the topic has a task with this message id: `keep` it (the default), publish it
            `again` if it is settled, or `replace` it if it still waits. `debounce` does both, and runs the task once
            more if it is running.
        max_delay: replacements delay the task for at most so many seconds after its first publish.

        If an answer is lost, the client repeats the call. The task is still stored once.

        Raises BrokerBusyError, ClientDrainingError, ServerUnreachableError, or QueueError.
        """
        with calling_queue():
            return PublishedTask(self._client, topic, wait_for(publish(self._client._use(), topic, payload, **options)))

    def publish_many(
        self, tasks: Iterable[NewTask], *, on_refused: Callable[[QueueError, NewTask], object] | None = None
    ) -> PublishSummary:
        """Publishes tasks of any topics, in order within each topic. Reads at most 4,000 tasks ahead.

        on_refused: gets each task that the server refuses. Without it, the first refusal is raised.

        After an error, also one of the iterable, this waits for the tasks that it has read, and then raises the error.
        """
        check_wait()
        bulk = BulkPublish(self._client._use(), on_refused)
        try:
            for task in tasks:
                bulk.add(task)
                while answer := bulk.blocker():
                    with calling_queue():
                        answer.exception()
            with calling_queue():
                while answer := bulk.blocker(is_last=True):
                    answer.exception()
        except Exception:
            concurrent.futures.wait(bulk.under_way())
            bulk.report_refusals()
            raise
        finally:
            bulk.close()
        return bulk.summary


class Subscriber[Payload = Any, Result = Any](base.BaseSubscriber[Payload, Result]):
    def next_task(self, timeout: Duration | None = None) -> Task[Payload]:
        """Waits for a task. Signal handlers run while this waits.

        Raises TimeoutError after `timeout` seconds, and ClientDrainingError once no more will come.
        The time includes the call to the server, so `timeout=0` does not poll: give it a second or more.
        """
        taker = self._take(math.inf if timeout is None else in_seconds(timeout))
        try:
            lease = wait_for(taker, timeout)
        except BaseException as error:
            self._leave(taker)
            if isinstance(error, TimeoutError):
                raise TimeoutError(f"no task came within {timeout} s") from None
            raise
        return Task(*self._begin(self._use(), lease))

    def __iter__(self) -> Iterator[Task[Payload]]:
        """Yields tasks until the client drains or closes. The caller must settle each of them."""
        try:
            while True:
                yield self.next_task()
        except ClientDrainingError, ClientClosedError:
            return
        finally:
            self._give_back()

    def run(self, handler: Callable[[Task[Payload]], Result | None], concurrency: int = 1) -> None:
        """Calls the handler for each task, in one of `concurrency` threads, until the client drains or closes.

        What the handler returns is the task's result. If it raises, the task fails (see `Task.fail`). If it has not
        returned a second after `task.signal` aborted, it counts as hung, and a new thread takes its place.
        """
        base.check_plain(handler)
        self.run_batch(lambda tasks: [handler(tasks[0])], size=1, concurrency=concurrency)

    def run_batch(
        self,
        handler: Callable[[Sequence[Task[Payload]]], _Outcomes[Result] | None],
        *,
        size: int = 100,
        wait: Duration = 0,
        concurrency: int = 1,
    ) -> None:
        """Like `run`, but the handler gets up to `size` tasks at once: a tuple, because outcomes go by position.

        The handler returns None if all are done, or a list with a result or an exception for each task. If it raises
        or returns one exception, all tasks fail that it has not settled itself. Any other return value turns those
        tasks into dead letters.
        A future in the list settles its task as soon as it ends. An iterator, such as a `map`, counts as its list.
        A payload that does not fit the class of its `Topic` fails only its own task.

        wait: how many seconds a batch waits to fill up after its first task; at most a tenth of a task's `max_run`.
        """
        base.check_plain(handler)
        run_in_threads(self._worker(concurrency, size, wait), lambda: nullcontext(lambda: handler))

    def run_in_processes(self, handler: Callable[[Task[Payload]], Result | None], concurrency: int = 1) -> None:
        """Like `run`, but in `concurrency` child processes. When `task.signal` aborts, the task's process is killed.

        A process that crashes fails only its own task. The children import the handler's module, so guard the main
        program with `if __name__ == "__main__":`.
        """
        self._run_in_processes(self._worker(concurrency), handler)
