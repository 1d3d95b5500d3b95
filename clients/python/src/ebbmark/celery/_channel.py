"""A channel of kombu: it publishes messages as tasks, leases them, and settles them."""
# kombu has no types.
# pyright: basic

from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from functools import partial
from threading import Lock
from typing import Any

from kombu.transport import virtual

from .._core import Core
from .._engine import notice_fork, signal_safe, wait_for
from .._errors import ClientClosedError, ClientDrainingError, EbbmarkError
from .._failure import failure_fields
from .._json import encode_fields
from .._leasing import Lease, Leasing
from .._log import log
from ._message_ids import message_id_of
from ._messages import (
    Message,
    check_protocol,
    check_spares_replies,
    is_in_worker,
    is_reply_queue,
    message_of,
    payload_of,
    timing_of,
)
from ._queues import count_waiting, purge
from ._routing import bind_task_queues, matches, no_broadcasts
lazy from ._transport import Transport

_UNLIMITED = 10
"""How many messages a consumer without a `prefetch_count` prefetches."""
_IDLE_SECONDS = 0.1
"""A consumer of results stops leasing this long after its last wait. `get()` pauses for less between its waits."""
_MALFORMED = (LookupError, TypeError, ValueError, AttributeError)
"""The errors that Celery raises for a message with missing or wrong fields."""


type Leased = tuple[Leasing, Lease]


class Channel(virtual.Channel):  # type: ignore[misc]
    """Takes as many messages as its `prefetch_count` allows, and keeps their leases until they are acknowledged."""

    Message = Message
    default_priority = 5
    supports_fanout = True
    """Makes kombu call `_put_fanout`. Otherwise it would silently drop the messages of a fanout exchange."""

    def __init__(self, connection: Transport, **arguments: Any) -> None:
        super().__init__(connection, **arguments)
        self._client = connection.ebbmark
        self._announce = partial(connection.announce, self)
        self._consumers_by_queue: dict[str, Callable[[Any], object]] = {}
        self._unacknowledged: set[str] = set()
        """Queues whose consumers want no acknowledgements."""
        self.forget_leases()

    @property
    def _core(self) -> Core:
        """The client's `Core`. Never cache it: a forked process has its own, and calls to the parent's would hang."""
        return self._client._use()

    def forget_leases(self) -> None:
        self._changing = Lock()
        """Guards `_leasing`, `_takers` and `_arriving`. Celery acknowledges and receives on different threads."""
        self._leasing: Leasing | None = None
        self._takers: set[Future[Lease]] = set()
        self._arriving: list[Leased | BaseException] = []
        """Messages of the answer that the client's thread is reading."""
        self._ready: deque[Leased | BaseException] = deque()
        self._held: dict[str, Leased] = {}
        """Delivered messages that are not settled yet, by lease id, which is also the delivery tag."""
        self._receiving = Lock()
        self._waiters = 0
        self._ended_waits = 0

    # ── sending ─────────────────────────────────────────────────────────────────────────────────────────────────────

    def prepare_message(self, body: Any, priority: int | None = None, *others: Any, **options: Any) -> Any:
        message: Any = super().prepare_message(body, priority, *others, **options)
        # Gives a task without a priority 0. Celery passes None or 0, depending on the route; kombu would make both a 5.
        if not priority and "task" in message["headers"]:
            message["properties"]["priority"] = 0
        return message

    def basic_publish(self, message: dict[str, Any], exchange: str, routing_key: str, **options: Any) -> Any:
        check_protocol(message, self)
        if exchange and "task" in message["headers"]:
            bind_task_queues(self, exchange, routing_key)
        return super().basic_publish(message, exchange, routing_key, **options)

    def _put(self, queue: str, message: dict[str, Any], **_: Any) -> None:
        self.connection.ebbmark.publisher().publish(
            queue,
            payload_of(message),
            priority=self._get_message_priority(message),
            message_id=message_id_of(message, self),
            **timing_of(queue, message),
        )

    def _put_fanout(self, exchange: str, message: dict[str, Any], *_: Any, **__: Any) -> None:
        if not exchange.endswith(".pidbox"):
            raise no_broadcasts(exchange)
        self.connection.revocations.run_command(self.Message(message, channel=self))

    def _queue_bind(self, exchange: str, *_: Any) -> None:
        """Refuses a binding that needs broadcasts. Kombu calls this for each binding."""
        # Celery's events (`celeryev`) need broadcasts too: only their monitors know the queues that they go to.
        if self.typeof(exchange).type == "fanout" or exchange == "celeryev":
            raise no_broadcasts(exchange)

    def encode_body(self, body: Any, encoding: str | None = None) -> tuple[Any, str | None]:
        """Leaves text as it is, so that people can read it in the queue."""
        return (body, None) if isinstance(body, str) else super().encode_body(body, encoding)

    # ── receiving ───────────────────────────────────────────────────────────────────────────────────────────────────

    def basic_consume(self, queue: str, no_ack: bool, callback: Any, consumer_tag: str, **options: Any) -> None:
        check_spares_replies(queue, self)
        super().basic_consume(queue, no_ack, callback, consumer_tag, **options)
        self._consumers_by_queue[queue] = callback
        if no_ack:
            self._unacknowledged.add(queue)
        self._stop_taking()

    def basic_cancel(self, consumer_tag: str) -> None:
        queue = self._tag_to_queue.get(consumer_tag, "")
        self._unacknowledged.discard(queue)
        self._consumers_by_queue.pop(queue, None)
        super().basic_cancel(consumer_tag)
        self._stop_taking()

    def basic_qos(self, *arguments: Any, **options: Any) -> None:
        super().basic_qos(*arguments, **options)
        self.take()

    def basic_get(self, queue: str, no_ack: bool = False, **_: Any) -> Any:
        leasing = self.connection.ebbmark.subscriber(queue, lease_time=self.connection.lease_time)._use()
        while lease := wait_for(self._core.engine.start(leasing.poll())):
            if message := self._open((leasing, lease), no_ack):
                message.is_polled = True
                return message
        return None

    @contextmanager
    def receiving(self) -> Iterator[None]:
        """Leases messages for a caller that waits for them.

        The backend `rpc://` never cancels its consumer. So that consumer leases only while its caller waits. Otherwise
        it would hide results from `ready()`, and from a later thread that has the same reply queue.
        """
        with self._receiving:
            self._waiters += 1
        try:
            self.take(is_waiting=True)
            yield
        finally:
            with self._receiving:
                self._waiters -= 1
                self._ended_waits += 1
            if self._consumes_results:
                core = self._core
                core.engine.submit(core.loop.call_later, _IDLE_SECONDS, self._stop_if_idle, self._ended_waits)

    @property
    def _consumes_results(self) -> bool:
        return len(self._active_queues) == 1 and any(map(is_reply_queue, list(self._unacknowledged)))

    def _stop_if_idle(self, ended_waits: int) -> None:
        """Stops leasing results if no caller has waited since this was scheduled. Runs on the client's thread."""
        with self._receiving:
            if not self._waiters and ended_waits == self._ended_waits:
                if self._arriving:
                    self._arrive()
                self._stop_taking()

    def take(self, is_waiting: bool = False) -> None:
        """Requests as many messages as the prefetch limit allows now, with one future (a taker) for each."""
        notice_fork()
        with self._changing:
            if self.closed or not self._active_queues or (self._consumes_results and not is_waiting):
                return
            leasing = self._leasing
            if leasing is None:
                topics = list(dict.fromkeys(self._active_queues))
                subscriber = self.connection.ebbmark.subscriber(topics, lease_time=self.connection.lease_time)
                leasing = self._leasing = subscriber._use()
            ahead = len(self._takers) + len(self._arriving) + len(self._ready)
            most = self.qos.prefetch_count - len(self._held) if self.qos.prefetch_count else _UNLIMITED
            if self._consumes_results:
                most = self._waiters
            takers: list[Future[Lease]] = [signal_safe(Future()) for _ in range(most - ahead)]
            self._takers.update(takers)
        for taker in takers:
            taker.add_done_callback(partial(self._took, leasing))
        # Submits the takers together, so that one lease call serves all of them.
        if takers:
            self._core.engine.submit(lambda: [leasing.take(taker) for taker in takers])

    def deliver(self) -> None:
        """Passes all messages that have arrived to their consumers, as users of kombu expect.

        A Celery worker gets only one message per call, because Celery notices SIGTERM only between calls.
        """
        try:
            for _ in range(1 if is_in_worker() else len(self._ready)):
                self._deliver_next()
        finally:
            if self._ready:
                self._announce()

    def _deliver_next(self) -> None:
        try:
            leased = self._ready.popleft()
        except IndexError:
            return  # `_give_back` has released the waiting tasks meanwhile.
        if isinstance(leased, BaseException):
            raise leased
        topic = leased[1].task["topic"]
        name = next((name for name in self._consumers_by_queue if matches(name, topic)), None)
        if not leased[1].is_open:
            self.take()  # The lease has ended while the message waited, so another message takes its place.
        elif name is None:
            self._settle(leased, "release")
        elif message := self._open(leased, name in self._unacknowledged):
            self._consume(self._consumers_by_queue[name], message)

    def _open(self, leased: Leased, no_ack: bool) -> Any:
        """Builds and tracks a task's message. If the task is unreadable, dead-letters it and returns None."""
        task = leased[1].task
        try:
            message = message_of(task, self)
        except Exception as error:
            self._give_up(leased, error)
            return None
        message.lease = leased[1]
        self._held[message.delivery_tag] = leased
        self.qos.append(message, message.delivery_tag)
        if no_ack:
            self.basic_ack(message.delivery_tag)
        return message

    def _consume(self, consumer: Callable[[Any], object], message: Any) -> None:
        if not is_in_worker():
            consumer(message)
            return
        try:
            self.connection.revocations.apply(message)
            consumer(message)
        except Exception as error:
            self.handle_error(message, error)

    def handle_error(self, message: Any, error: Exception) -> None:
        """Settles a message on which Celery has raised. Uncaught, the error would end one worker after another."""
        if isinstance(error, self.connection.connection_errors):
            # Does not re-raise: Celery would reconnect, and before 5.7 forget its time limits and its busy processes.
            log.warning("failed to pass a task to Celery, and gave it back: %s", error)
            self._restore(message)
            self.qos.ack(message.delivery_tag)
        else:
            self._fail(message, error)
        self.take()

    def _fail(self, message: Any, error: Exception) -> None:
        """Nacks a message on which Celery has raised an error. A malformed message becomes a dead letter at once.

        Celery does not validate messages, so a bad field raises one of `_MALFORMED`. Other errors allow a retry. For
        example, Celery may have failed to store the state of a revoked task.
        """
        leased = self._held.pop(message.delivery_tag, None)
        self.qos.ack(message.delivery_tag)
        if leased and isinstance(error, _MALFORMED) and not isinstance(error, EbbmarkError):
            self._give_up(leased, error)
            return
        log.error("failed to pass a task to Celery: %s", error)
        if leased:
            self._settle(leased, "nack", failure_fields(error))

    def _give_up(self, leased: Leased, error: Exception) -> None:
        reason = f"the payload is no message of Celery: {type(error).__name__}: {error!s:.900}"
        log.error("failed to read a task of %s, which becomes a dead letter: %s", leased[1].task["topic"], reason)
        self._settle(leased, "nack", failure_fields(reason, is_final=True))

    def _stop_taking(self) -> None:
        """Stops leasing, and releases undelivered messages. The next `take` starts anew with the current queues."""
        notice_fork()
        with self._changing:
            leasing, self._leasing = self._leasing, None
            takers = list(self._takers)
        for taker in takers:
            taker.cancel()
        if leasing is not None:
            self._core.engine.submit(leasing.leave)
        self._give_back()

    def _give_back(self) -> None:
        """Releases the messages that have not been delivered to a consumer."""
        while self._ready:
            if not isinstance(leased := self._ready.popleft(), BaseException):
                self._settle(leased, "release")

    def _took(self, leasing: Leasing, taker: Future[Lease]) -> None:
        """Queues the lease or the error of a resolved taker for delivery. Runs on the client's thread."""
        with self._changing:
            self._takers.discard(taker)
            if taker.cancelled():
                return
            error = taker.exception()
            if isinstance(error, (ClientClosedError, ClientDrainingError)):
                return
            if not self._arriving:
                # Defers `_arrive`, so that all messages of one lease call become ready together.
                self._core.loop.call_soon(self._arrive)
            self._arriving.append((leasing, taker.result()) if error is None else error)

    def _arrive(self) -> None:
        with self._changing:
            self._ready.extend(self._arriving)
            self._arriving = []
        if self.closed:
            self._give_back()
        else:
            self._announce()

    # ── settling ────────────────────────────────────────────────────────────────────────────────────────────────────

    def basic_ack(self, delivery_tag: str, multiple: bool = False) -> None:
        if multiple:
            raise NotImplementedError("Ebbmark does not support ack(multiple=True); acknowledge each message")
        if leased := self._held.pop(delivery_tag, None):
            error = self.qos.get(delivery_tag).decode_error
            if error is not None and is_in_worker():
                self._give_up(leased, error)
            elif not leased[1].signal.aborted:
                self._settle(leased, "ack")
        self.qos.ack(delivery_tag)
        self.take()

    def basic_reject(self, delivery_tag: str, requeue: bool = False) -> None:
        """Nacks a message. With `requeue`, it returns at once, and the attempt counts. Else it is a dead letter."""
        leased = self._held.pop(delivery_tag, None)
        message: Any = leased and self.qos.get(delivery_tag)
        self.qos.ack(delivery_tag)
        if leased is not None:
            # The backend `rpc://` reads a task's state with `basic_get`, and requeues it. That is no failed attempt.
            is_peek = requeue and message.is_polled
            fields = message.failure + (encode_fields(delayMs=0) if requeue else encode_fields(dead=True))
            wait_for(self._settle(leased, "release") if is_peek else self._settle(leased, "nack", fields))
        self.take()

    def _restore(self, message: Any) -> None:
        """Gives back a message that was not worked on."""
        if leased := self._held.pop(message.delivery_tag, None):
            self._settle(leased, "release")

    def _settle(self, leased: Leased, kind: str, fields: bytes = b"") -> Future[None]:
        answer: Future[None] = signal_safe(Future())
        answer.set_running_or_notify_cancel()
        answer.add_done_callback(_report)
        leasing, lease = leased
        if kind == "release" and is_reply_queue(lease.task["topic"]):
            # Releases at top priority, so that an old PROGRESS is not read after SUCCESS. Celery keeps the last state.
            fields = encode_fields(priority=self.max_priority)
        self._core.engine.submit(leasing.settle, lease, kind, fields, answer)
        return answer

    # ── queues ──────────────────────────────────────────────────────────────────────────────────────────────────────

    def _size(self, queue: str) -> int:
        return count_waiting(self._core, queue)

    def _purge(self, queue: str) -> int:
        return purge(self._core, queue)


def _report(answer: Future[None]) -> None:
    if error := answer.exception():
        log.warning("failed to settle a message: %s; a worker may get it again", error)
