"""HTTP/1.1 to one server, on connections that are kept.

Written for this client because it has to close its sending half while an answer is still to come. That is how it tells
the server that it waits for no more tasks. Tasks that the server had handed out by then still arrive.
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
import os
import re
import ssl
from typing import NamedTuple
from urllib.parse import unquote, urlsplit

from ._errors import ServerUnreachableError, invalid

_ASKED_SECONDS = 5.0
"""How long the server may take to answer, or to close, once it knows that the client waits no longer."""
_CALLS_AT_ONCE = 16
"""A program may publish to thousands of topics in the same moment. Leases must not wait for that, and do not count.

A busy server accepts connections slowly. With 64, ten crawlers filled its backlog of 511, and lost their leases.
"""
_HEAD_BYTES = 64 * 1024
_LENGTH = re.compile(rb"\r\ncontent-length:[ \t]*(\d+)")
_CHUNKED = re.compile(rb"\r\ntransfer-encoding:[ \t]*chunked")
_CLOSE = re.compile(rb"\r\nconnection:[ \t]*close")


class Answer(NamedTuple):
    status: int
    body: bytes
    keeps: bool
    """Whether the connection can carry another call."""


def read_answer(data: bytearray, has_ended: bool) -> Answer | None:
    """The answer that the data holds; None while some of it is missing. Raises ValueError if it is not HTTP."""
    end = data.find(b"\r\n\r\n")
    if end < 0:
        if len(data) > _HEAD_BYTES or (data and not data.startswith(b"HTTP/"[: len(data)])):
            raise ValueError("does not speak HTTP")
        return None
    head = bytes(data[:end]).lower()
    status = int(head[9:12])
    if status < 200:
        del data[: end + 4]
        return read_answer(data, has_ended)
    start = end + 4
    keeps = head.startswith(b"http/1.1") and _CLOSE.search(head) is None
    if status in (204, 304):
        return Answer(status, b"", keeps)
    if _CHUNKED.search(head):
        body = _read_chunks(data, start)
        return None if body is None else Answer(status, body, keeps)
    if length := _LENGTH.search(head):
        stop = start + int(length[1])
        return Answer(status, bytes(data[start:stop]), keeps) if len(data) >= stop else None
    return Answer(status, bytes(data[start:]), False) if has_ended else None


def _read_chunks(data: bytearray, at: int) -> bytes | None:
    chunks: list[bytes] = []
    while (line := data.find(b"\r\n", at)) >= 0:
        size = int(bytes(data[at:line]).split(b";")[0], 16)
        at = line + 2
        if size == 0:
            # Trailers may follow, up to an empty line.
            return b"".join(chunks) if data.find(b"\r\n\r\n", line) >= 0 else None
        chunks.append(bytes(data[at : at + size]))
        at += size + 2
    return None


class _Connection(asyncio.Protocol):
    """One connection. It carries one call at a time."""

    def __init__(self, loop: asyncio.AbstractEventLoop, tls: ssl.SSLContext | None, host: str) -> None:
        self._loop = loop
        self._received = bytearray()
        self._answer: asyncio.Future[Answer] | None = None
        self._transport: asyncio.Transport | None = None
        self.is_open = False
        self._error: Exception = ConnectionResetError("the connection was closed")
        """Why it is closed."""
        self.ready: asyncio.Future[None] = loop.create_future()
        """Done once a call can go out."""
        # asyncio's own TLS cannot close one half.
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = None if tls is None else tls.wrap_bio(self._incoming, self._outgoing, server_hostname=host)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport
        self.is_open = True
        if self._tls is None:
            self.ready.set_result(None)
        else:
            self._shake_hands(self._tls)

    def data_received(self, data: bytes) -> None:
        try:
            if self._tls is not None:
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
        """Raises OSError, ValueError or ssl.SSLError if the connection ends before its answer."""
        if not self.is_open or self._transport is None:
            raise self._error
        self._received.clear()
        self._answer = self._loop.create_future()
        if self._tls is None:
            self._transport.write(request)
        else:
            self._tls.write(request)
            self._transport.write(self._outgoing.read())
        return await self._answer

    def end_sending(self) -> None:
        """Tells the server that the client waits no longer. The answer may still come."""
        if not self.is_open or self._transport is None:
            return
        if self._tls is not None:
            # It asks for more to read once it has written the notice that this half is closed.
            with contextlib.suppress(ssl.SSLError):
                self._tls.unwrap()
            self._transport.write(self._outgoing.read())
        self._transport.write_eof()
        self._loop.call_later(_ASKED_SECONDS, self.close)

    def close(self, error: Exception | None = None) -> None:
        self._error = error or self._error
        if self.is_open and self._transport is not None:
            self.is_open = False
            self._transport.abort()
        for waiting in (self.ready, self._answer):
            if waiting is not None and not waiting.done():
                waiting.set_exception(self._error)
                waiting.exception()  # Nobody may be waiting any more.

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
        if self._answer is None or self._answer.done():
            return
        answer = read_answer(self._received, has_ended)
        if answer is not None:
            self._answer.set_result(answer)


class Address(NamedTuple):
    is_tls: bool
    host: str
    port: int
    authority: str
    """Host and port as the address has them."""
    path: str
    login: str | None
    """User and password."""

    def __str__(self) -> str:
        return f"{'https' if self.is_tls else 'http'}://{self.authority}{self.path}"


def parse_address(text: str) -> Address:
    """Raises QueueError `invalid-input`."""
    try:
        url = urlsplit(text)
        port = url.port or {"http": 80, "https": 443}[url.scheme]
        if url.hostname and not url.query and not url.fragment and text.isascii() and text.isprintable():
            authority = url.netloc.rpartition("@")[2]
            login = f"{unquote(url.username)}:{unquote(url.password or '')}" if url.username else None
            return Address(url.scheme == "https", url.hostname, port, authority, url.path.rstrip("/"), login)
    except (ValueError, KeyError, AttributeError):
        pass
    # The text before an @ may be a password.
    shown = repr(re.sub(r"^.*@", "…@", str(text), flags=re.DOTALL))
    raise invalid("url", shown, "the address of a server", '"http://127.0.0.1:8080"')


class Http:
    """Calls to one server."""

    def __init__(self, address: Address, key: str | None, tls: ssl.SSLContext | None, timeout: float) -> None:
        self.address = address
        self._tls = (tls or ssl.create_default_context()) if address.is_tls else None
        self._timeout = timeout
        self._idle: list[_Connection] = []
        self._busy: set[_Connection] = set()
        self._turns = asyncio.Semaphore(_CALLS_AT_ONCE)
        headers = f"host: {address.authority}\r\naccept: application/json\r\n"
        if key is not None:
            headers += f"authorization: Bearer {key}\r\n"
        elif address.login is not None:
            headers += f"authorization: Basic {base64.b64encode(address.login.encode()).decode()}\r\n"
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

        waits: how long the server may wait for something before it answers, in seconds.
        stop: when this is done, the client tells the server that it waits no longer. The call then returns None if the
        server has no more to say.

        Raises ServerUnreachableError.
        """
        if waits > 0 or path.startswith("/v1/leases"):
            return await self._call(method, path, body, waits, stop)
        async with self._turns:
            return await self._call(method, path, body, waits, stop)

    async def _call(
        self, method: str, path: str, body: bytes | None, waits: float, stop: asyncio.Future[None] | None
    ) -> Answer | None:
        loop = asyncio.get_running_loop()
        request = f"{method} {self.address.path}{path} HTTP/1.1\r\n{self._headers}"
        if body is not None:
            request += f"content-type: application/json\r\ncontent-length: {len(body)}\r\n"
        connection = self._take_idle()
        was_idle = connection is not None
        connection = connection or await self._connect(loop)
        if stop is not None and stop.done():
            self._idle.append(connection)
            return None

        def end_sending(_: object) -> None:
            connection.end_sending()

        seconds = self._timeout + waits
        timer = loop.call_later(seconds, connection.close, TimeoutError(f"no answer within {seconds:g} s"))
        if stop is not None:
            stop.add_done_callback(end_sending)
        self._busy.add(connection)
        keeps = False
        try:
            answer = await connection.call(f"{request}\r\n".encode() + (body or b""))
            keeps = answer.keeps and connection.is_open and not (stop is not None and stop.done())
            return answer
        except (OSError, ValueError, ssl.SSLError) as error:
            if stop is not None and stop.done():
                return None
            was_reset = was_idle and isinstance(error, ConnectionError)
            raise ServerUnreachableError(str(self.address), f"gives no answer: {error}", True, was_reset) from error
        finally:
            timer.cancel()
            if stop is not None:
                stop.remove_done_callback(end_sending)
            self._busy.discard(connection)
            if keeps:
                self._idle.append(connection)
            else:
                connection.close()

    def close(self) -> None:
        for connection in [*self._busy, *self._idle]:
            connection.close()

    def _take_idle(self) -> _Connection | None:
        while self._idle:
            connection = self._idle.pop()
            if connection.is_open:
                return connection
        return None

    async def _connect(self, loop: asyncio.AbstractEventLoop) -> _Connection:
        connection = _Connection(loop, self._tls, self.address.host)

        async def connect() -> None:
            await loop.create_connection(
                lambda: connection, self.address.host, self.address.port, happy_eyeballs_delay=0.25
            )
            await connection.ready

        try:
            await asyncio.wait_for(connect(), self._timeout)
            return connection
        except (OSError, asyncio.TimeoutError, RuntimeError) as error:
            connection.close()
            what = str(error) or f"no connection within {self._timeout:g} s"
            if isinstance(error, ConnectionError) and error.errno is not None:
                what = os.strerror(error.errno)
            raise ServerUnreachableError(str(self.address), f"cannot be reached: {what}", False) from error
        except asyncio.CancelledError:
            connection.close()
            raise
