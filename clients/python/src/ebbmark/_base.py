"""The code that the blocking client and the asyncio client share."""

import atexit
import inspect
import os
import ssl
import weakref
from collections.abc import Callable, Coroutine, Sequence
from concurrent.futures import Future
from typing import Any, Literal, TypedDict

from . import _engine
from . import _wire as wire
from ._address import parse_address, proxy_for
from ._calls import Calls
from ._child_process import ChildProcess, check_importable
from ._core import Core, Options
from ._errors import EbbmarkError, count_in, invalid
from ._json import Duration, encode_fields, milliseconds, seconds
from ._key import check_key, key_from_environment
from ._lease import Lease
from ._lease_extender import MOST_TASKS, LeaseTimes
from ._leasing import LeaseOptions, Leasing
from ._publishing import id_of
from ._task import LocalSettler, Task
from ._thread_slots import run_in_threads
from ._topic import AnyTopic, Topic, as_topic
from ._worker import Health, Worker, handling, health_of

type Order = Literal["fair", "priority"]

DRAIN_SECONDS = 25.0
"""The default time-out of a drain. Kubernetes kills a process 30 s after SIGTERM."""


class BaseClient:
    def __init__(
        self,
        url: str | None = None,
        *,
        key: str | None = None,
        timeout: Duration = 10.0,
        retry_for: Duration = 60.0,
        ssl_context: ssl.SSLContext | None = None,
    ) -> None:
        """Connects with the first call, through the proxy in HTTPS_PROXY or HTTP_PROXY, unless NO_PROXY has the host.

        url: the server's address. Without one: EBBMARK_URL, or http://127.0.0.1:8080.
        key: the API key, if the server asks for one. Without one: EBBMARK_KEY, or the file that EBBMARK_KEY_FILE names.
        timeout: how many seconds the server may take to answer, in addition to the wait of a long poll.
        retry_for: how long the client repeats a call, from its first failure on, while the server cannot be reached or
            is busy. Subscribers retry lease calls without limit, and settlements for at least their `lease_time`.
            The server recognises a repeated publish for a day.
        ssl_context: for an https address, if the system's CA certificates are not enough.

        Raises QueueError `invalid-input`.
        """
        address = parse_address(url or os.environ.get("EBBMARK_URL") or "http://127.0.0.1:8080")
        self._options = Options(
            address,
            proxy_for(address),
            key_from_environment() if key is None else check_key(key, "key"),
            ssl_context,
            seconds(timeout, "timeout"),
            seconds(retry_for, "retry_for"),
        )
        self._core: Core | None = None
        self._workers: weakref.WeakSet[Worker] = weakref.WeakSet()
        self._failed_topics: set[str] = set()
        """The topics of workers that have ended with an error, until another worker starts for them."""
        self._is_draining = False
        self._is_closed = False

    @property
    def draining(self) -> bool:
        """Whether the client has stopped accepting new work. Once true, it stays true."""
        return self._is_draining

    def start_draining(self, timeout: Duration | None = None) -> None:
        """Stops leasing tasks and accepting new publishes. Returns at once; a signal handler may call this.

        Loops over subscribers end after their current task. Running handlers go on, and may still publish.

        timeout: after so many seconds the client aborts the signals of its tasks, gives them back, and closes. Their
            attempts do not count. Without one, the handlers take as long as they need.
        """
        limit = None if timeout is None else seconds(timeout, "timeout")
        self._is_draining = True
        if (core := self._live_core()) is not None:
            core.engine.submit(core.start_draining, limit)

    def health(self) -> Health:
        """Returns the health of all handlers of this client, for a liveness probe. Any thread may call this."""
        health = health_of(self._live_workers())
        return health._replace(healthy=health.healthy and not self._failed_topics)

    def _live_workers(self) -> list[Worker]:
        with _engine.starting():
            return list(self._workers)

    def _live_core(self) -> Core | None:
        """The core, if there is one in this process."""
        return None if self._core is None or self._core.engine.is_of_parent else self._core

    def _use(self) -> Core:
        """Returns the client's `Core`, and creates it on first use. A forked process creates its own."""
        if (core := self._live_core()) is None:
            with _engine.starting():
                if (core := self._live_core()) is None:
                    core = self._core = Core(_engine.current(), self._options, self._is_draining, self._is_closed)
                    if self in handling.get():
                        # A handler has forked this process. Counts it as running, so it may publish during a drain.
                        core.engine.submit(core.count_slots, 1)
                    if self._is_draining:
                        # Tells the new core to drain or close. `start_draining` takes no lock, and may have missed it.
                        core.engine.submit(core.close_soon if self._is_closed else core.start_draining)
        return core

    def _start[T](self, call: Callable[[Calls], Coroutine[Any, Any, T]]) -> Future[T]:
        core = self._use()
        return core.engine.start(call(core.calls))

    def _result(self, topic: AnyTopic, id: str, timeout: Duration | None) -> Future[Any]:
        limit = None if timeout is None else seconds(timeout, "timeout")
        wait = self._start(lambda calls: calls.result(as_topic(topic), id, limit))
        if self in handling.get():
            waits = self._use().result_waits
            waits[wait] = as_topic(topic).name
            wait.add_done_callback(waits.pop)
        return wait

    def _drained(self, topic: AnyTopic, timeout: Duration | None) -> Future[bool]:
        limit = None if timeout is None else seconds(timeout, "timeout")
        return self._start(lambda calls: calls.drained(topic, limit))

    def _begin_drain(self, timeout: Duration | None) -> Future[None]:
        if self in handling.get():
            raise EbbmarkError("drain() would wait for the handler that calls it. Call start_draining() there.")
        limit = None if timeout is None else seconds(timeout, "timeout")
        self._is_draining = True
        core = self._use()
        return core.engine.start(core.drain(limit))

    def _begin_close(self) -> Future[None] | None:
        self._is_draining = self._is_closed = True
        core = self._live_core()
        if core is not None and not core.engine.can_answer():
            core.engine.submit(core.close_soon)
            return None
        return None if core is None else core.engine.start(core.close())

    def __del__(self) -> None:
        core = getattr(self, "_core", None)
        if core is not None and not core.is_closed and not core.engine.is_of_parent:
            core.engine.submit(core.close_soon)


class BasePublishedTask:
    """A task that was published."""

    def __init__(self, client: BaseClient, topic: AnyTopic, answer: wire.Enqueued) -> None:
        self._client = client
        self._topic = as_topic(topic)
        self.topic = self._topic.name
        self.id = id_of(answer)
        self.deduplicated = answer["deduplicated"]
        """Whether the topic already had a task with this message id. If so, this object refers to that task."""
        self.settled = answer.get("settled", False)
        """For a duplicate: whether the existing task is done, dead, expired or cancelled."""
        self.replaced = answer.get("replaced", False)
        """Whether `on_duplicate` has changed the existing task. A task that a worker has begun stays as it was."""

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.id} of {self.topic}>"


class SubscriberOptions(TypedDict, total=False):
    """The options of a subscriber. `Client.subscriber` explains them."""

    lease_time: Duration
    max_run: Duration | None
    prefetch: int
    max_per_topic: int | None
    priorities: Sequence[int] | None
    order: Order | None
    worker: str | None
    return_after: Duration | None


class BaseSubscriber[Payload = Any, Result = Any]:
    def __init__(
        self,
        client: BaseClient,
        topics: AnyTopic | Sequence[AnyTopic],
        *,
        lease_time: Duration = 30.0,
        max_run: Duration | None = None,
        prefetch: int = 0,
        max_per_topic: int | None = None,
        priorities: Sequence[int] | None = None,
        order: Order | None = None,
        worker: str | None = None,
        return_after: Duration | None = None,
    ) -> None:
        self._client = client
        given = [as_topic(topics)] if isinstance(topics, (str, Topic)) else [as_topic(topic) for topic in topics]
        if not given:
            raise invalid("topics", "[]", "at least one topic", '["mail/welcome", "crawl/*"]')
        self._topics = {topic.name for topic in given}
        # The first match gives a task's payload type. So exact names come first, then prefixes from long to short.
        typed = [topic for topic in given if topic.payload is not None]
        self._typed = sorted(typed, key=lambda topic: (topic.name.endswith("*"), -len(topic.name)))
        lease_seconds = seconds(lease_time, "lease_time")
        fields = encode_fields(
            leaseMs=milliseconds(lease_seconds, "lease_time"),
            maxPerTopic=max_per_topic,
            priorities=None if priorities is None else list(priorities),
            order=order,
        )
        # Extends a lease `lead` seconds before it ends. That leaves time for a retry if the first try gets no answer.
        lead = min(2 * client._options.timeout + 1, lease_seconds / 2)
        if milliseconds(max_run, "max_run") == 0:
            raise invalid("max_run", repr(max_run), "a time of 1 ms or more", "60")
        times = LeaseTimes(lease_seconds, lead, None if max_run is None else seconds(max_run, "max_run"))
        return_after_ms = milliseconds(return_after, "return_after")
        if return_after_ms is not None and not 100 <= return_after_ms <= 12 * 3_600_000:
            raise invalid("return_after", repr(return_after), "from 0.1 seconds to 12 hours", "5")
        prefetch = count_in(prefetch, "prefetch", 0, MOST_TASKS)
        self._options = LeaseOptions(given, fields, times, prefetch, worker, return_after_ms)
        self._leasing: Leasing | None = None

    def health(self) -> Health:
        """Returns the health of this subscriber's handlers. See `Client.health`."""
        health = health_of([worker for worker in self._client._live_workers() if worker.subscriber is self])
        return health._replace(healthy=health.healthy and self._topics.isdisjoint(self._client._failed_topics))

    def _worker(self, concurrency: int, size: int = 1, wait: Duration = 0) -> Worker:
        worker = Worker(self, concurrency, size, wait)
        with _engine.starting():
            self._client._workers.add(worker)
            self._client._failed_topics -= self._topics
        return worker

    def _run_in_processes(self, worker: Worker, handler: Callable[[Task[Any]], object]) -> None:
        check_plain(handler)
        check_importable(handler)
        # Stops the worker at exit, which ends its child processes. Otherwise multiprocessing would wait for them.
        atexit.register(worker.stop)
        try:
            run_in_threads(worker, lambda: ChildProcess(handler, worker.leasing))
        finally:
            atexit.unregister(worker.stop)

    def _begin(self, leasing: Leasing, lease: Lease) -> tuple[wire.LeasedTask, object, LocalSettler]:
        """Starts the subscriber's `max_run` timer for a task. Returns the arguments for `Task` or `AsyncTask`."""
        if self._options.times.max_run is not None:
            leasing.core.engine.submit(leasing.start, lease)
        payload_type = next((topic.payload for topic in self._typed if topic.matches(lease.task["topic"])), None)
        return lease.task, payload_type, LocalSettler(leasing, lease, self)

    def _use(self) -> Leasing:
        core = self._client._use()
        if self._leasing is None or self._leasing.core is not core:
            with _engine.starting():
                if self._leasing is None or self._leasing.core is not core:
                    self._leasing = Leasing(core, self._options)
        return self._leasing

    def _take(self, timeout: float | None, must_claim: bool = False) -> Future[Lease]:
        """Requests one task, and returns the future that receives its lease (a taker).

        timeout: see `Leasing.take`.
        must_claim: the caller will call `Lease.claim` before it starts the task. Until then, the engine can release the
            task, in case the caller's event loop stays blocked. See `LeaseExtender.offer`.
        """
        leasing = self._use()
        taker: Future[Lease] = _engine.signal_safe(Future())

        def offer(done: Future[Lease]) -> None:
            if not done.cancelled() and done.exception() is None:
                leasing.offer(done.result())

        if must_claim:
            taker.add_done_callback(offer)
        leasing.core.engine.submit(leasing.take, taker, timeout)
        return taker

    def _leave(self, taker: Future[Lease]) -> None:
        """Cancels a request of `_take`. If its task has already arrived, releases the task."""
        leasing = self._use()
        if taker.cancel():
            leasing.core.engine.submit(leasing.forget_cancelled)
        elif taker.exception() is None:
            leasing.core.engine.submit(leasing.release, taker.result())

    def _give_back(self) -> None:
        leasing = self._use()
        leasing.core.engine.submit(leasing.give_back)

    def __del__(self) -> None:
        leasing = getattr(self, "_leasing", None)
        if leasing is not None and not leasing.core.engine.is_of_parent:
            leasing.core.engine.submit(leasing.give_back)
            leasing.core.engine.submit(leasing.presence.stop)


def check_plain(handler: object) -> None:
    if inspect.iscoroutinefunction(handler):
        raise invalid("handler", repr(handler), "a plain function", "AsyncClient's `run`, which takes coroutines")
