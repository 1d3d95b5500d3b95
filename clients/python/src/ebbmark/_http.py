"""An HTTP/1.1 client for one server, with keep-alive connections.

It is hand-written because it must half-close a connection while the answer is pending. That tells the server to end
a long poll. Tasks that the server has leased by then still arrive.
"""

import asyncio
import base64
import os
import ssl
import time

from ._address import Address, is_loopback
from ._connection import Connection
from ._errors import ServerUnreachableError
from ._http_parser import Answer

_CALLS_AT_ONCE = 8
"""The most concurrent calls, and the most idle connections. Long polls and calls to /v1/leases* bypass the limit.

A server has 1,024 connections for all clients, and accepts them slowly when it is busy.
"""
_SURPLUS_SECONDS = 0.1
_IDLE_SECONDS = 30.0
"""A connection that was idle for longer is not used again, because a load balancer may have dropped it silently."""
_PROXIED_POLL_SECONDS = 1.0
"""Behind a proxy, a long poll is not half-closed before it is this old. A busy queue answers sooner than that.

A proxy may take a half-close for an abort, and drop an answer that is on its way.
"""


def _basic(login: str) -> str:
    return f"Basic {base64.b64encode(login.encode()).decode()}"


class Http:
    """Calls to one server."""

    def __init__(
        self, address: Address, proxy: Address | None, key: str | None, tls: ssl.SSLContext | None, timeout: float
    ) -> None:
        self.address = address
        self._tls = (tls or ssl.create_default_context()) if address.is_tls else None
        self._timeout = timeout
        self._may_be_proxied = not is_loopback(address.host)
        """Whether a proxy may be in between. True for any remote address, as many load balancers add no header."""
        self._idle: dict[Connection, float] = {}
        """Idle connections with the time of their last use, the oldest first."""
        self._busy: set[Connection] = set()
        self._turns = asyncio.Semaphore(_CALLS_AT_ONCE)
        self._time_outs = 0
        headers = f"host: {address.authority}\r\naccept: application/json\r\n"
        if key is not None:
            headers += f"authorization: Bearer {key}\r\n"
        elif address.login is not None:
            headers += f"authorization: {_basic(address.login)}\r\n"
        self._peer = proxy or address
        self._base = address.path
        self._tunnel: bytes | None = None
        if proxy is not None:
            login = "" if proxy.login is None else f"proxy-authorization: {_basic(proxy.login)}\r\n"
            if address.is_tls:
                target = f"[{address.host}]:{address.port}" if ":" in address.host else f"{address.host}:{address.port}"
                self._tunnel = f"CONNECT {target} HTTP/1.1\r\nhost: {target}\r\n{login}\r\n".encode()
            else:
                self._base = str(address)
                headers += login
        self._headers = headers

    async def call(
        self,
        method: str,
        path: str,
        body: bytes | None = None,
        *,
        waits: float = 0,
        stop: asyncio.Future[None] | None = None,
    ) -> Answer | None:
        """Makes one call.

        waits: how many seconds the server may hold the call as a long poll.
        stop: when this future is done, the client half-closes the connection to end the long poll. The call then
        returns None if no answer comes.

        Raises ServerUnreachableError.
        """
        if waits > 0 or path.startswith("/v1/leases"):
            return await self._call(method, path, body, waits, stop)
        earlier_time_outs = self._time_outs
        async with self._turns:
            # Another call timed out while this one was queued. Fails at once, so that the time-outs do not add up.
            if self._time_outs > earlier_time_outs:
                raise ServerUnreachableError(str(self.address), "gave an earlier call no answer", False)
            try:
                return await self._call(method, path, body, waits, stop)
            except ServerUnreachableError as error:
                self._time_outs += isinstance(error.__cause__, TimeoutError)
                raise

    async def _call(
        self, method: str, path: str, body: bytes | None, waits: float, stop: asyncio.Future[None] | None
    ) -> Answer | None:
        loop = asyncio.get_running_loop()
        request = f"{method} {self._base}{path} HTTP/1.1\r\n{self._headers}"
        if body is not None:
            request += f"content-type: application/json\r\ncontent-length: {len(body)}\r\n"
        connection = self._take_idle()
        was_idle = connection is not None
        connection = connection or await self._connect(loop)
        if stop is not None and stop.done():
            self._keep(connection)
            return None

        seconds = self._timeout + waits
        timers = [loop.call_later(seconds, connection.close, TimeoutError(f"no answer within {seconds:g} s"))]
        sent_at = loop.time()

        def end_sending(_: object) -> None:
            if self._may_be_proxied:
                timers.append(loop.call_at(sent_at + _PROXIED_POLL_SECONDS, connection.end_sending))
            else:
                connection.end_sending()

        if stop is not None:
            stop.add_done_callback(end_sending)
        self._busy.add(connection)
        keeps = False
        try:
            answer = await connection.call(f"{request}\r\n".encode() + (body or b""))
            self._may_be_proxied = self._may_be_proxied or answer.is_proxied
            keeps = answer.keeps and connection.is_open and not (stop is not None and stop.done())
            return answer
        except (OSError, ValueError, ssl.SSLError) as error:
            if stop is not None and stop.done():
                return None
            if isinstance(error, TimeoutError):
                # Closes the idle connections too: a NAT may have dropped them all, and each would cost a time-out.
                self._close_idle(keep=0)
            was_reset = was_idle and isinstance(error, ConnectionError)
            raise ServerUnreachableError(str(self.address), f"gives no answer: {error}", True, was_reset) from error
        finally:
            for timer in timers:
                timer.cancel()
            if stop is not None:
                stop.remove_done_callback(end_sending)
            self._busy.discard(connection)
            if keeps:
                self._keep(connection)
            else:
                connection.close()

    def close(self) -> None:
        for connection in [*self._busy, *self._idle]:
            connection.close()

    def _keep(self, connection: Connection) -> None:
        self._idle[connection] = time.monotonic()
        if len(self._idle) > _CALLS_AT_ONCE:
            # Closes the surplus after a delay: when many long polls end together, the next ones soon reuse it.
            asyncio.get_running_loop().call_later(_SURPLUS_SECONDS, self._close_idle, _CALLS_AT_ONCE)

    def _close_idle(self, keep: int) -> None:
        for connection in list(self._idle)[: -keep or None]:
            del self._idle[connection]
            connection.close()

    def _take_idle(self) -> Connection | None:
        while self._idle:
            connection, used_at = self._idle.popitem()
            if connection.is_open and time.monotonic() - used_at < _IDLE_SECONDS:
                return connection
            connection.close()
        return None

    async def _connect(self, loop: asyncio.AbstractEventLoop) -> Connection:
        connection = Connection(loop, self._tls, self.address.host, self._tunnel)
        try:
            async with asyncio.timeout(self._timeout):
                await loop.create_connection(
                    lambda: connection, self._peer.host, self._peer.port, happy_eyeballs_delay=0.25
                )
                await connection.ready
            return connection
        except (OSError, ValueError, RuntimeError) as error:
            connection.close()
            what = str(error) or f"no connection within {self._timeout:g} s"
            if isinstance(error, ConnectionError) and error.errno is not None:
                what = os.strerror(error.errno)
            through = "" if self._peer is self.address else f" through {self._peer}"
            raise ServerUnreachableError(str(self.address), f"cannot be reached{through}: {what}", False) from error
        except asyncio.CancelledError:
            connection.close()
            raise
