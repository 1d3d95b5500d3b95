"""Batches the settlements of a few milliseconds into one call, and splits a batch that the server refuses."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, field
from typing import Any

from ._engine import signal_safe
from ._errors import ClientClosedError, is_about_an_item

_LINGER_SECONDS = 0.003
_CALLS = 4
"""The most concurrent calls. More would only slow down a slow server."""
_ITEMS = 200
CALL_BYTES = 1_000_000
"""The most bytes of items in one call. The whole body must stay within 1 MiB, the default limit of nginx."""


@dataclass(frozen=True)
class Item[T]:
    kind: str
    """For a settlement, its kind, such as `ack` or `nack`. For a publish, the topic."""
    text: bytes
    """The item, encoded as JSON."""
    answer: Future[T]
    added_at: float = field(default_factory=time.monotonic)


def answer_to_come() -> Future[Any]:
    """Returns a future that is already marked as running, so that its waiter cannot cancel it."""
    future: Future[Any] = signal_safe(Future())
    future.set_running_or_notify_cancel()
    return future


async def deliver[T](
    items: Sequence[Item[T]], send: Callable[[Sequence[Item[T]], int], Awaitable[Sequence[T]]], offset: int = 0
) -> None:
    """Sends the items, and resolves the future of each. After a cancellation, the caller must resolve the rest.

    If the call is refused as invalid or too large, it had no effect. This then sends each half in turn, recursively,
    so that one bad item does not fail the others.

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


class Batcher[T]:
    """Collects items into batches. If no call is in flight, it sends them in the next iteration of the event loop.

    Otherwise, items wait until 3 ms have passed, a call has ended, or they fill a batch. With `_CALLS` calls in flight,
    they always wait until one has ended.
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
        """Cancels the calls in flight. All unanswered items get a ClientClosedError."""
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
            # An item that exceeds `CALL_BYTES` gets a call of its own.
            if count >= _ITEMS or (count > 0 and size + len(item.text) > CALL_BYTES):
                break
            count += 1
            size += len(item.text)
        self._bytes -= size
        batch, self._waiting = self._waiting[:count], self._waiting[count:]
        return batch
