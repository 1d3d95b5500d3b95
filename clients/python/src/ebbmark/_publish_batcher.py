"""Sends the publishes of all topics in a few calls: each task once, and in order within its topic."""

import asyncio
import os
from collections import OrderedDict, deque
from collections.abc import Sequence
from dataclasses import dataclass, field

from . import _wire as wire
from ._batcher import CALL_BYTES, Item, deliver
from ._errors import ClientClosedError, QueueError, is_passing, is_too_large
lazy from ._core import Core

_CALLS = 4
_CALL_TASKS = 1000
_SHRINK_SECONDS = 60.0
"""How long calls stay smaller after a refusal for their size. The limit of a proxy may be temporary."""


@dataclass
class _Producer:
    """Numbers the tasks that it sends, so that the server recognises a repeated call. It has one call in flight."""

    id: bytes = field(default_factory=lambda: os.urandom(12).hex().encode())
    sequence: int = 0
    """The number of its next task."""


class PublishBatcher:
    """Batches publishes. A topic is in at most one call at a time, which keeps its order.

    The `kind` of an item is its topic.
    """

    def __init__(self, core: Core) -> None:
        self._core = core
        self._idle = [_Producer() for _ in range(_CALLS)]
        self._ready: OrderedDict[str, deque[Item[wire.Enqueued]]] = OrderedDict()
        """The waiting items of topics that are in no call."""
        self._in_flight: dict[str, deque[Item[wire.Enqueued]]] = {}
        """For each topic with a call in flight, the items that wait for a later call."""
        self._calls: set[asyncio.Task[None]] = set()
        self._call_bytes = CALL_BYTES
        """The current size limit of a call. It shrinks when a proxy or the server refuses a call as too large."""
        self._shrunk_at = 0.0
        self._is_flush_due = False
        self._has_given_up = False
        """Whether the latest call ran out of retries."""

    def add(self, item: Item[wire.Enqueued]) -> None:
        waiting = self._in_flight.get(item.kind)
        if waiting is None:
            waiting = self._ready.setdefault(item.kind, deque())
        waiting.append(item)
        if not self._is_flush_due:
            # Flushes in the next loop iteration, so that the call includes all items added by then.
            self._is_flush_due = True
            self._core.loop.call_soon(self._flush)

    def close(self) -> None:
        """Ends the calls that are under way. All items get a ClientClosedError."""
        for waiting in (*self._ready.values(), *self._in_flight.values()):
            while waiting:
                waiting.popleft().answer.set_exception(ClientClosedError())
        self._ready.clear()
        for call in self._calls:
            call.cancel()

    def _flush(self) -> None:
        self._is_flush_due = False
        while self._ready and self._idle:
            self._start(self._idle.pop(), self._next_batch())

    def _next_batch(self) -> list[Item[wire.Enqueued]]:
        batch: list[Item[wire.Enqueued]] = []
        if self._core.loop.time() - self._shrunk_at > _SHRINK_SECONDS:
            self._call_bytes = CALL_BYTES
        room = self._call_bytes

        def fits(item: Item[wire.Enqueued]) -> bool:
            # An item that exceeds the size limit gets a call of its own.
            return not batch or (len(batch) < _CALL_TASKS and len(item.text) < room)

        while self._ready and fits(next(iter(self._ready.values()))[0]):
            topic, waiting = self._ready.popitem(last=False)
            self._in_flight[topic] = waiting
            while waiting and fits(waiting[0]):
                batch.append(waiting.popleft())
                room -= len(batch[-1].text) + 1
        return batch

    def _start(self, producer: _Producer, batch: list[Item[wire.Enqueued]]) -> None:
        first = producer.sequence
        producer.sequence += len(batch)

        def finish(call: asyncio.Task[None]) -> None:
            self._calls.discard(call)
            self._idle.append(producer)
            for item in batch:
                if not item.answer.done():
                    item.answer.set_exception(ClientClosedError())
                if waiting := self._in_flight.pop(item.kind, None):
                    self._ready[item.kind] = waiting
            self._flush()

        call = self._core.loop.create_task(deliver(batch, lambda items, at: self._send(producer, first + at, items)))
        self._calls.add(call)
        call.add_done_callback(finish)

    async def _send(
        self, producer: _Producer, sequence: int, items: Sequence[Item[wire.Enqueued]]
    ) -> Sequence[wire.Enqueued]:
        core = self._core
        tasks = b",".join([item.text for item in items])
        body = b'{"producer":{"id":"%s","sequence":%d},"tasks":[%s]}' % (producer.id, sequence, tasks)
        # In an outage the time in the queue counts too. Otherwise each waiting batch would add another `retry_for`.
        waited = core.loop.time() - max(item.added_at for item in items) if self._has_given_up else 0
        try:
            answer: dict[str, list[wire.Enqueued]] = await core.link.call(
                lambda: core.request("POST", "/v1/tasks", body), retry_for=core.retry_for - waited
            )
        except Exception as error:
            self._has_given_up = is_passing(error)
            # Takes a new producer id if a copy of this process, such as a restored snapshot, has used the same one.
            if isinstance(error, QueueError) and error.code == "sequence-reused":
                producer.id = _Producer().id
            if is_too_large(error) and len(items) > 1:
                self._call_bytes = min(self._call_bytes, len(body) // 2)
                self._shrunk_at = core.loop.time()
            raise
        self._has_given_up = False
        return answer["tasks"]
