"""Makes one call of the settlements that come up within a few milliseconds, and splits a call that is refused."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, field
from typing import Any, Generic, TypeVar

from ._engine import signal_safe
from ._errors import ClientClosedError, is_about_an_item

T = TypeVar("T")

_LINGER_SECONDS = 0.003
_CALLS = 4
"""Calls under way at the same time. More of them would only slow down a slow server."""
_ITEMS = 200
CALL_BYTES = 1_000_000
"""Leaves room for the rest of the body within 1 MiB, the default limit of nginx."""


@dataclass(frozen=True)
class Item(Generic[T]):
    kind: str
    """The list of the settle call, or the topic of a task."""
    text: bytes
    """JSON."""
    answer: Future[T]
    added_at: float = field(default_factory=time.monotonic)


def answer_to_come() -> Future[Any]:
    """A future for an item. Its call has begun as far as the caller can tell, so it cannot be cancelled."""
    future: Future[Any] = signal_safe(Future())
    future.set_running_or_notify_cancel()
    return future


async def deliver(
    items: Sequence[Item[T]], send: Callable[[Sequence[Item[T]], int], Awaitable[Sequence[T]]], offset: int = 0
) -> None:
    """Sends the items, and gives each its answer or its error. If it is cancelled, the caller answers the rest.

    A call that is refused as a whole has done nothing. Its halves then go one after the other, so that a bad or a large
    item harms no other.

    send: also gets the position of its first item among all items.
    """
    try:
        answers = list(zip(items, await send(items, offset), strict=True))
    except Exception as error:
        if len(items) == 1 or not is_about_an_item(error):
            for item in items:
                item.answer.set_exception(error)
            return
    else:
        for item, answer in answers:
            item.answer.set_result(answer)
        return
    half = len(items) // 2
    await deliver(items[:half], send, offset)
    await deliver(items[half:], send, offset + half)


class Batcher(Generic[T]):
    """The first item goes out at once, with all that the program adds in the same moment.

    While a call is under way, further items wait for 3 ms, for the end of the call, or until there are enough for
    another one.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, send: Callable[[Sequence[Item[T]]], Awaitable[Sequence[T]]]):
        self._loop = loop
        self._send = send
        self._waiting: list[Item[T]] = []
        self._bytes = 0
        self._timer: asyncio.Handle | None = None
        self._calls: dict[asyncio.Task[None], list[Item[T]]] = {}
        self._is_closed = False

    def close(self) -> None:
        """Ends the calls that are under way. Their items get a ClientClosedError."""
        self._is_closed = True
        waiting, self._waiting = self._waiting, []
        for item in waiting:
            item.answer.set_exception(ClientClosedError())
        for call in self._calls:
            call.cancel()

    def add(self, item: Item[T]) -> None:
        if self._is_closed:
            item.answer.set_exception(ClientClosedError())
            return
        self._waiting.append(item)
        self._bytes += len(item.text)
        if len(self._calls) >= _CALLS:
            return
        if len(self._waiting) >= _ITEMS or self._bytes >= CALL_BYTES:
            self._flush()
        elif self._timer is None:
            soon = not self._calls
            self._timer = (
                self._loop.call_soon(self._flush) if soon else self._loop.call_later(_LINGER_SECONDS, self._flush)
            )

    def _flush(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        while self._waiting and len(self._calls) < _CALLS:
            batch = self._next_batch()
            call = self._loop.create_task(deliver(batch, lambda items, _: self._send(items)))
            self._calls[call] = batch
            call.add_done_callback(self._called)

    def _called(self, call: asyncio.Task[None]) -> None:
        for item in self._calls.pop(call):
            if not item.answer.done():
                item.answer.set_exception(ClientClosedError())
        self._flush()

    def _next_batch(self) -> list[Item[T]]:
        count = size = 0
        for item in self._waiting:
            # An item that is larger than a call should be goes alone.
            if count >= _ITEMS or (count > 0 and size + len(item.text) > CALL_BYTES):
                break
            count += 1
            size += len(item.text)
        self._bytes -= size
        batch, self._waiting = self._waiting[:count], self._waiting[count:]
        return batch
