"""Delivers messages in the event loop of a Celery worker.

Only with an event loop does Celery give each process of its prefork pool a pipe of its own. Otherwise they share a
lock, and a process that is killed while it holds the lock stops all others.
"""
# kombu has no types.
# pyright: basic

import socket
from contextlib import suppress
from typing import Any

lazy from ._transport import Transport


class EventLoopReader:
    """Connects a transport to kombu's `Hub`, until `close`."""

    def __init__(self, transport: Transport, hub: Any) -> None:
        self._transport = transport
        self._hub = hub
        self._reader, self._writer = socket.socketpair()
        self._writer.setblocking(False)
        hub.add_reader(self._reader, self._deliver)
        hub.on_tick.add(self._take)

    def wake(self) -> None:
        """Makes the loop deliver a message. Any thread may call this."""
        # Ignores errors: a full socket wakes the loop anyway, and a closed one has no reader.
        with suppress(OSError):
            self._writer.send(b"\0")

    def close(self) -> None:
        self._hub.on_tick.discard(self._take)
        self._hub.remove(self._reader)
        self._reader.close()
        self._writer.close()

    def _take(self) -> None:
        for channel in self._transport.channels or ():
            channel.take()

    def _deliver(self) -> None:
        self._reader.recv(4096)
        arrived = self._transport.arrived
        try:
            # `get_nowait` may raise `Empty`, which kombu's hub ignores.
            arrived.get_nowait().deliver()
        finally:
            if not arrived.empty():
                self.wake()
