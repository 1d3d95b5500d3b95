"""One connection to a server, with TLS and the tunnel through a proxy."""

import asyncio
import contextlib
import ssl

from ._http_parser import Answer, read_answer

_ASKED_SECONDS = 5.0
"""After `end_sending`, how long the server may take to begin its answer before the client closes the connection."""


class Connection(asyncio.Protocol):
    """One connection. It carries one call at a time."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, tls: ssl.SSLContext | None, host: str, tunnel: bytes | None
    ) -> None:
        """Prepares the protocol. `tunnel` is the CONNECT request, if TLS has to pass through a proxy."""
        self._loop = loop
        self._tunnel = tunnel
        """The CONNECT request, until the proxy has accepted it."""
        self._received = bytearray()
        self._first_byte_at: float | None = None
        self._answer: asyncio.Future[Answer] | None = None
        self._transport: asyncio.Transport | None = None
        self.is_open = False
        self._error: Exception = ConnectionResetError("the connection was closed")
        """The error that calls raise once the connection is closed."""
        self.ready: asyncio.Future[None] = loop.create_future()
        """Done once a call can go out."""
        # Runs TLS over memory buffers, because asyncio's TLS transport cannot half-close a connection.
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = None if tls is None else tls.wrap_bio(self._incoming, self._outgoing, server_hostname=host)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport
        self.is_open = True
        if self._tunnel is not None:
            transport.write(self._tunnel)
        elif self._tls is None:
            self.ready.set_result(None)
        else:
            self._shake_hands(self._tls)

    def data_received(self, data: bytes) -> None:
        try:
            if self._tunnel is not None:
                self._enter_tunnel(data)
            elif self._tls is not None:
                self._incoming.write(data)
                if not self.ready.done():
                    self._shake_hands(self._tls)
                self._decrypt(self._tls)
            else:
                self._received += data
            self._look(has_ended=False)
        except (ValueError, ssl.SSLError) as error:
            self.close(error)

    def eof_received(self) -> None:
        self._look(has_ended=True)

    def connection_lost(self, exc: Exception | None) -> None:
        self.close(exc)

    async def call(self, request: bytes) -> Answer:
        """Sends a request, and returns its answer. Raises OSError, ValueError or ssl.SSLError if none arrives."""
        if not self.is_open or self._transport is None:
            raise self._error
        self._received.clear()
        self._first_byte_at = None
        self._answer = self._loop.create_future()
        if self._tls is None:
            self._transport.write(request)
        else:
            self._tls.write(request)
            self._transport.write(self._outgoing.read())
        return await self._answer

    def end_sending(self) -> None:
        """Half-closes the connection, which tells the server to end its long poll. The answer may still come."""
        if not self.is_open or self._transport is None:
            return
        if self._tls is not None:
            # `unwrap` writes TLS's close_notify, and then raises because the peer's has not arrived yet.
            with contextlib.suppress(ssl.SSLError):
                self._tls.unwrap()
            self._transport.write(self._outgoing.read())
        self._transport.write_eof()
        self._loop.call_later(_ASKED_SECONDS, self._close_if_silent)

    def _close_if_silent(self) -> None:
        # Lets an answer that has begun finish, because it may hold leased tasks. The call's time-out still applies.
        if self._first_byte_at is None:
            self.close()

    def close(self, error: Exception | None = None) -> None:
        self._error = error or self._error
        if self.is_open and self._transport is not None:
            self.is_open = False
            self._transport.abort()
        for waiting in (self.ready, self._answer):
            if waiting is not None and not waiting.done():
                waiting.set_exception(self._error)
                waiting.exception()  # Keeps asyncio from logging an error that no caller retrieves.

    def _enter_tunnel(self, data: bytes) -> None:
        self._received += data
        if (answer := read_answer(self._received, has_ended=False, has_body=False)) is None:
            return
        if answer.status >= 300:
            raise ValueError(f"the proxy answered {answer.status}")
        assert self._tls is not None
        self._tunnel = None
        self._shake_hands(self._tls)

    def _shake_hands(self, tls: ssl.SSLObject) -> None:
        try:
            tls.do_handshake()
            self.ready.set_result(None)
        except ssl.SSLWantReadError:
            pass
        finally:
            if self._transport is not None:
                self._transport.write(self._outgoing.read())

    def _decrypt(self, tls: ssl.SSLObject) -> None:
        with contextlib.suppress(ssl.SSLWantReadError, ssl.SSLZeroReturnError):
            while self.ready.done() and (plain := tls.read(256 * 1024)):
                self._received += plain

    def _look(self, has_ended: bool) -> None:
        if self._answer is None or self._answer.done() or not self._received:
            return
        self._first_byte_at = self._first_byte_at or self._loop.time()
        answer = read_answer(self._received, has_ended)
        if answer is not None:
            self._answer.set_result(answer._replace(download_seconds=self._loop.time() - self._first_byte_at))
