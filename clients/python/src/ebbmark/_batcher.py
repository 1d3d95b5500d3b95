"""Makes one call of what comes up within a few milliseconds."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

from ._errors import ClientClosedError, is_refusal, is_true_of_all

T = TypeVar("T")

_LINGER_SECONDS = 0.003
_CALLS = 4
"""Calls under way at the same time. More of them would only slow down a slow server."""
_ITEMS = 200
_BYTES = 1024 * 1024


@dataclass(frozen=True)
class Item(Generic[T]):
    kind: str
    text: bytes
    """JSON."""
    answer: Future[T]


def answer_to_come() -> Future[Any]:
    """A future for an item. Its call has begun as far as the caller can tell, so it cannot be cancelled."""
    future: Future[Any] = Future()
    future.set_running_or_notify_cancel()
    return future


class Batcher(Generic[T]):
    """The first item goes out at once, with all that the program adds in the same moment.

    While a call is under way, further items wait for 3 ms, for the end of the call, or until there are enough for
    another one. If the server refuses a call of several items as a whole, it has done nothing. Each item then goes
    again alone, so that a bad one harms no other.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, send: Callable[[Sequence[Item[T]]], Awaitable[Sequence[T]]]):
        self._loop = loop
        self._send = send
        self._waiting: list[Item[T]] = []
        self._bytes = 0
        self._timer: asyncio.Handle | None = None
        self._calls: set[asyncio.Task[None]] = set()
        self._is_closed = False

    @property
    def is_idle(self) -> bool:
        return not self._waiting and not self._calls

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
        if len(self._waiting) >= _ITEMS or self._bytes >= _BYTES:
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
            call = self._loop.create_task(self._carry(self._next_batch()))
            self._calls.add(call)
            call.add_done_callback(self._called)

    def _called(self, call: asyncio.Task[None]) -> None:
        self._calls.discard(call)
        self._flush()

    def _next_batch(self) -> list[Item[T]]:
        count = size = 0
        for item in self._waiting:
            # An item that is larger than a call should be goes alone.
            if count >= _ITEMS or (count > 0 and size + len(item.text) > _BYTES):
                break
            count += 1
            size += len(item.text)
        self._bytes -= size
        batch, self._waiting = self._waiting[:count], self._waiting[count:]
        return batch

    async def _carry(self, batch: list[Item[T]]) -> None:
        try:
            answers = await self._send(batch)
        except asyncio.CancelledError:
            for item in batch:
                item.answer.set_exception(ClientClosedError())
            raise
        except Exception as error:
            if len(batch) > 1 and is_refusal(error) and not is_true_of_all(error):
                await asyncio.gather(*(self._carry([item]) for item in batch))
            else:
                for item in batch:
                    item.answer.set_exception(error)
        else:
            for item, answer in zip(batch, answers, strict=True):
                item.answer.set_result(answer)
