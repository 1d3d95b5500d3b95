"""A transport for kombu, the library by which Celery sends and receives messages.

A queue is a topic, and a message is a task. Kombu's classes for brokers without exchanges do the routing.
"""
# kombu has no types.
# pyright: basic

from __future__ import annotations

import queue
from collections import deque
from collections.abc import Iterator
from concurrent.futures import Future
from datetime import datetime
from functools import partial
from threading import Lock
from typing import Any, TypeAlias
from urllib.parse import quote

from kombu.transport import virtual
from kombu.utils.url import maybe_sanitize_url

from .._client import Client
from .._core import Core
from .._engine import wait_for
from .._errors import ClientClosedError, ClientDrainingError, EbbmarkError, QueueError, ServerUnreachableError
from .._json import encode_fields
from .._leasing import Lease, Leasing
from .._log import log

_UNLIMITED = 10
"""Messages that a consumer without a `prefetch_count` gets ahead."""
_END_SECONDS = 10.0


Leased: TypeAlias = tuple[Leasing, Lease]


class Channel(virtual.Channel):  # type: ignore[misc]
    """Takes as many messages as its `prefetch_count` allows, and keeps their leases until they are acknowledged."""

    default_priority = 5

    def __init__(self, connection: Transport, **arguments: Any) -> None:
        super().__init__(connection, **arguments)
        self._core: Core = connection.ebbmark._use()
        self._changing = Lock()
        """Celery acknowledges on other threads than it receives."""
        self._leasing: Leasing | None = None
        self._takers: set[Future[Lease]] = set()
        self._arrived: queue.SimpleQueue[Channel] = connection.arrived
        self._arriving: list[Leased | BaseException] = []
        """Messages of the answer that the client's thread is reading."""
        self._ready: deque[Leased | BaseException] = deque()
        self._held: dict[str, Leased] = {}
        """Messages that were delivered, by their lease."""
        self._unacknowledged: set[str] = set()
        """Queues whose consumers want no acknowledgements."""

    # ── sending ─────────────────────────────────────────────────────────────────────────────────────────────────────

    def _put(self, queue: str, message: dict[str, Any], **_: Any) -> None:
        properties = message["properties"]
        eta = message["headers"].get("eta")
        expiration = properties.get("expiration")
        self.connection.ebbmark.publisher().publish(
            queue,
            message,
            priority=self._get_message_priority(message),
            message_id=properties.get("message_id"),
            run_at=None if eta is None else datetime.fromisoformat(eta),
            ttl=None if expiration is None else int(expiration) / 1000,
        )

    def encode_body(self, body: Any, encoding: str | None = None) -> tuple[Any, str | None]:
        """Leaves text as it is, so that people can read it in the queue."""
        return (body, None) if isinstance(body, str) else super().encode_body(body, encoding)

    # ── receiving ───────────────────────────────────────────────────────────────────────────────────────────────────

    def basic_consume(self, queue: str, no_ack: bool, *arguments: Any, **options: Any) -> None:
        super().basic_consume(queue, no_ack, *arguments, **options)
        if no_ack:
            self._unacknowledged.add(queue)
        self._stop_taking()

    def basic_cancel(self, consumer_tag: str) -> None:
        self._unacknowledged.discard(self._tag_to_queue.get(consumer_tag, ""))
        super().basic_cancel(consumer_tag)
        self._stop_taking()

    def basic_qos(self, *arguments: Any, **options: Any) -> None:
        super().basic_qos(*arguments, **options)
        self.take()

    def basic_get(self, queue: str, no_ack: bool = False, **_: Any) -> Any:
        leasing = self.connection.ebbmark.subscriber(queue, lease_time=self.connection.lease_time)._use()
        lease = wait_for(self._core.engine.start(leasing.poll()))
        if lease is None:
            return None
        message = self.Message(self._message_of((leasing, lease)), channel=self)
        if no_ack:
            self.basic_ack(lease.task["leaseId"])
        else:
            self.qos.append(message, message.delivery_tag)
        return message

    def take(self) -> None:
        """Asks for as many messages as the consumers may have now."""
        with self._changing:
            if self.closed or not self._active_queues:
                return
            leasing = self._leasing
            if leasing is None:
                topics = list(dict.fromkeys(self._active_queues))
                subscriber = self.connection.ebbmark.subscriber(topics, lease_time=self.connection.lease_time)
                leasing = self._leasing = subscriber._use()
            ahead = len(self._takers) + len(self._arriving) + len(self._ready)
            most = self.qos.prefetch_count - len(self._held) if self.qos.prefetch_count else _UNLIMITED
            takers: list[Future[Lease]] = [Future() for _ in range(most - ahead)]
            self._takers.update(takers)
        for taker in takers:
            taker.add_done_callback(partial(self._took, leasing))
        # Together, so that one call leases for all of them.
        self._core.engine.submit(lambda: [leasing.take(taker) for taker in takers])

    def deliver(self) -> None:
        """Calls the consumers of all messages that are here."""
        while self._ready:
            leased = self._ready.popleft()
            if isinstance(leased, BaseException):
                raise leased
            task = leased[1].task
            for name in self._active_queues:
                if name == task["topic"] or (name.endswith("*") and task["topic"].startswith(name[:-1])):
                    message = self._message_of(leased)
                    if name in self._unacknowledged:
                        self.basic_ack(task["leaseId"])
                    self.connection._callbacks[name](message)
                    break

    def _message_of(self, leased: Leased) -> dict[str, Any]:
        task = leased[1].task
        message: dict[str, Any] = task.get("payload")  # type: ignore[assignment]
        message["properties"]["delivery_tag"] = task["leaseId"]
        message["properties"]["delivery_info"]["redelivered"] = task["attempt"] > 1
        # The message is due. With its time, Celery would wait for its own timer as well, which can take a second.
        message["headers"].pop("eta", None)
        self._held[task["leaseId"]] = leased
        return message

    def _stop_taking(self) -> None:
        """The next call takes messages for the consumers that there are then."""
        with self._changing:
            leasing, self._leasing = self._leasing, None
            takers = list(self._takers)
        for taker in takers:
            taker.cancel()
        if leasing is not None:
            self._core.engine.submit(leasing.leave)
        self._give_back()

    def _give_back(self) -> None:
        """Releases what nobody has received."""
        while self._ready:
            if not isinstance(leased := self._ready.popleft(), BaseException):
                self._settle(leased, "release")

    def _took(self, leasing: Leasing, taker: Future[Lease]) -> None:
        """Runs on the client's thread."""
        with self._changing:
            self._takers.discard(taker)
            if taker.cancelled():
                return
            error = taker.exception()
            if isinstance(error, (ClientClosedError, ClientDrainingError)):
                return
            if not self._arriving:
                # The messages of one answer are delivered together.
                self._core.loop.call_soon(self._arrive)
            self._arriving.append((leasing, taker.result()) if error is None else error)

    def _arrive(self) -> None:
        with self._changing:
            self._ready.extend(self._arriving)
            self._arriving = []
        if self.closed:
            self._give_back()
        else:
            self._arrived.put(self)

    # ── settling ────────────────────────────────────────────────────────────────────────────────────────────────────

    def basic_ack(self, delivery_tag: str, multiple: bool = False) -> None:
        self.qos.ack(delivery_tag)
        if leased := self._held.pop(delivery_tag, None):
            self._settle(leased, "ack")
        self.take()

    def basic_reject(self, delivery_tag: str, requeue: bool = False) -> None:
        """With `requeue`, the message comes back at once, and the attempt counts. Else it is a dead letter."""
        self.qos.ack(delivery_tag)
        if leased := self._held.pop(delivery_tag, None):
            fields = encode_fields(delayMs=0) if requeue else encode_fields(dead=True, reason="the worker rejected it")
            wait_for(self._settle(leased, "nack", fields))
        self.take()

    def _restore(self, message: Any) -> None:
        """Gives back a message that was not worked on."""
        if leased := self._held.pop(message.delivery_tag, None):
            self._settle(leased, "release")

    def _settle(self, leased: Leased, kind: str, fields: bytes = b"") -> Future[None]:
        answer: Future[None] = Future()
        answer.set_running_or_notify_cancel()
        answer.add_done_callback(_report)
        leasing, lease = leased
        self._core.engine.submit(leasing.settle, lease, kind, fields, answer)
        return answer

    # ── queues ──────────────────────────────────────────────────────────────────────────────────────────────────────

    def _size(self, queue: str) -> int:
        return sum(topic["counts"]["ready"] + topic["counts"]["delayed"] for topic in self._topics_of(queue))

    def _topics_of(self, queue: str) -> Iterator[Any]:
        if queue.endswith("*") and not queue.endswith("/*"):
            # The server adds up `tenant/*`, but not `tenant-*`.
            path = f"/v1/topics?limit=1000&prefix={quote(queue[:-1], safe='')}"
            page = self._ask("GET", path)
            yield from page["topics"]
            while "after" in page:
                page = self._ask("GET", f"{path}&after={quote(page['after'], safe='')}")
                yield from page["topics"]
            return
        try:
            yield self._ask("GET", f"/v1/topics/{quote(queue, safe='')}")
        except QueueError as error:
            if error.code != "topic-not-found":
                raise

    def _purge(self, queue: str) -> int:
        size = self._size(queue)
        if size > 0:
            self._ask("DELETE", f"/v1/topics/{quote(queue, safe='')}")
        return size

    def _ask(self, method: str, path: str) -> Any:
        return wait_for(self._core.engine.start(self._core.ask(method, path)))


def _report(answer: Future[None]) -> None:
    if error := answer.exception():
        log.warning("failed to settle a message: %s; a worker may get it again", error)


class Transport(virtual.Transport):  # type: ignore[misc]
    """Set `broker_transport = "ebbmark.celery:Transport"`. The page docs/celery.md has the other settings."""

    Channel = Channel
    can_parse_url = True
    driver_type = "ebbmark"
    driver_name = "ebbmark"
    connection_errors = (*virtual.Transport.connection_errors, ServerUnreachableError, ClientClosedError)
    channel_errors = (*virtual.Transport.channel_errors, QueueError)

    def __init__(self, client: Any, **arguments: Any) -> None:
        super().__init__(client, **arguments)
        self.lease_time: float = client.transport_options.get("lease_time", 30.0)
        self.arrived: queue.SimpleQueue[Channel] = queue.SimpleQueue()
        """Channels that have messages to deliver."""
        self.ebbmark: Client

    def establish_connection(self) -> Any:
        options = self.client.transport_options
        self.ebbmark = Client(
            self.client.hostname, key=self.client.password or None, retry_for=options.get("retry_for", 60.0)
        )
        core = self.ebbmark._use()
        wait_for(core.engine.start(core.request("GET", "/v1/topics?limit=1")))
        return super().establish_connection()

    def close_connection(self, connection: Any) -> None:
        super().close_connection(connection)
        try:
            self.ebbmark.drain(timeout=_END_SECONDS)
        except (TimeoutError, EbbmarkError) as error:
            log.warning("failed to settle all messages before the connection closed: %s", error)
            self.ebbmark.close()

    def drain_events(self, connection: Any, timeout: float | None = None) -> None:
        for channel in self.channels or ():
            channel.take()
        try:
            self.arrived.get(timeout=timeout).deliver()
        except queue.Empty:
            raise TimeoutError from None

    def as_uri(self, uri: str, include_password: bool = False, mask: str = "**") -> str:
        return uri if include_password else maybe_sanitize_url(uri, mask)

    def driver_version(self) -> str:
        from importlib.metadata import version

        return version("ebbmark")
