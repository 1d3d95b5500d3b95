"""A transport for kombu, the library by which Celery sends and receives messages.

A queue is a topic, and a message is a task. Kombu's classes for brokers without exchanges do the routing.
"""
# kombu has no types.
# pyright: basic

import queue
from contextlib import ExitStack
from typing import Any
from weakref import WeakSet

from kombu.transport import virtual
from kombu.utils.url import maybe_sanitize_url

from .._client import Client
from .._engine import fork_callbacks, notice_fork, wait_for
from .._errors import ClientClosedError, EbbmarkError, QueueError, ServerUnreachableError
from .._log import log
from ._attempts import follow_attempts
from ._channel import Channel
from ._event_loop import EventLoopReader
from ._messages import is_in_task
from ._revocations import DEFAULT_TOPIC, Revocations

_END_SECONDS = 10.0


class Transport(virtual.Transport):  # type: ignore[misc]
    """Set `broker_transport = "ebbmark.celery:Transport"`. The page docs/celery.md has the other settings."""

    Channel = Channel
    can_parse_url = True
    driver_type = "ebbmark"
    driver_name = "ebbmark"
    implements = virtual.Transport.implements.extend(asynchronous=True)
    connection_errors = (*virtual.Transport.connection_errors, ServerUnreachableError, ClientClosedError)
    channel_errors = (*virtual.Transport.channel_errors, QueueError)

    def __init__(self, client: Any, **arguments: Any) -> None:
        notice_fork()  # Handles a past fork first. Noticed later, it would reset this new transport too.
        super().__init__(client, **arguments)
        self.lease_time: float = client.transport_options.get("lease_time", 30.0)
        # Not `SimpleQueue`: its `get` waits for ever if a signal handler, such as Celery's, outlasts the timeout.
        self.arrived: queue.Queue[Channel] = queue.Queue()
        """Channels that have messages to deliver."""
        self.event_loop: EventLoopReader | None = None
        self.ebbmark: Client
        self.revocations: Revocations
        _transports.add(self)
        follow_attempts()

    def establish_connection(self) -> Any:
        options = self.client.transport_options
        self.ebbmark = Client(
            self.client.hostname, key=self.client.password or None, retry_for=options.get("retry_for", 60.0)
        )
        self.revocations = Revocations(self.ebbmark, options.get("revocations", DEFAULT_TOPIC))
        core = self.ebbmark._use()
        # Probes the server. Inside a task this retries, as an error would fail the task. Elsewhere, Celery retries.
        probe = core.ask if is_in_task() else core.request
        wait_for(core.engine.start(probe("GET", "/v1/topics?limit=1")))
        return super().establish_connection()

    def register_with_event_loop(self, connection: Any, loop: Any) -> None:
        self._leave_event_loop()
        self.event_loop = EventLoopReader(self, loop)

    def _leave_event_loop(self) -> None:
        reader, self.event_loop = self.event_loop, None
        if reader is not None:
            reader.close()

    def announce(self, channel: Any) -> None:
        """Reports that a channel has messages to deliver. Any thread may call this."""
        self.arrived.put(channel)
        if reader := self.event_loop:
            reader.wake()

    def close_connection(self, connection: Any) -> None:
        notice_fork()
        self._leave_event_loop()
        super().close_connection(connection)
        try:
            self.ebbmark.drain(timeout=_END_SECONDS)
        except (TimeoutError, EbbmarkError) as error:
            log.warning("failed to settle all messages before the connection closed: %s", error)
            self.ebbmark.close()

    def drain_events(self, connection: Any, timeout: float | None = None) -> None:
        notice_fork()
        with ExitStack() as stack:
            for channel in self.channels or ():
                stack.enter_context(channel.receiving())
            try:
                self.arrived.get(timeout=timeout).deliver()
            except queue.Empty:
                raise TimeoutError from None

    def as_uri(self, uri: str, include_password: bool = False, mask: str = "**") -> str:
        return uri if include_password else maybe_sanitize_url(uri, mask)

    def driver_version(self) -> str:
        from importlib.metadata import version

        return version("ebbmark")


_transports: WeakSet[Transport] = WeakSet()


def _leave_leases_to_parent() -> None:
    """Makes a forked child forget the leases of its inherited transports, for example under `gunicorn --preload`."""
    for transport in _transports:
        transport.arrived = queue.Queue()
        transport.event_loop = None
        for channel in transport.channels or ():
            channel.forget_leases()


fork_callbacks.append(_leave_leases_to_parent)
