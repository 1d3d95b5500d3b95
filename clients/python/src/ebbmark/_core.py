"""The state of one client on the engine's thread, and the order in which the client ends."""

import asyncio
import contextlib
import json
import ssl
import weakref
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from . import _wire as wire
from ._address import Address
from ._answers import content_of
from ._batcher import Batcher, Item
from ._calls import Calls
from ._engine import Engine
from ._errors import ClientClosedError, ClientDrainingError, is_of_store
from ._http import Http
from ._lease_watcher import LeaseWatcher
from ._leasing import Leasing
from ._link import Link
from ._publish_batcher import PublishBatcher

_LAST_CALL_SECONDS = 3.0
"""How long a closing client waits for its last calls, such as the releases of its tasks."""


class Options(NamedTuple):
    address: Address
    proxy: Address | None
    key: str | None
    tls: ssl.SSLContext | None
    timeout: float
    retry_for: float


class Core:
    """One client in one process.

        open ──start_draining()──▶ draining ──(drain() finds nothing in hand, or the deadline passes)──▶ closed
          └──────────────────────────┴─────────────────────────close()────────────────────────────────────▶

    "In hand" means the client's leased tasks and its calls in flight. A drain also waits for the slots of workers,
    and for running calls of `publish_many`.
    """

    def __init__(self, engine: Engine, options: Options, is_draining: bool, is_closed: bool) -> None:
        self.engine = engine
        self.loop = engine.loop
        self.link = Link()
        self.calls = Calls(self)
        self.settlements: Batcher[wire.Settled] = Batcher(self.loop, self._settle)
        self.watcher = LeaseWatcher(self)
        self.subscribers: weakref.WeakSet[Leasing] = weakref.WeakSet()
        self.result_waits: dict[object, str] = {}
        """For each result that a handler waits for, the topic of its task. Any thread may use this."""
        self.is_draining = is_draining
        self.is_closed = is_closed
        self.retry_for = options.retry_for
        self.settle_for = options.retry_for
        """How long settlements are retried: at least the longest lease time, within which they prevent a rerun."""
        self._http = Http(options.address, options.proxy, options.key, options.tls, options.timeout)
        self._publishes = PublishBatcher(self)
        self._in_hand = 0
        self._slots = 0
        self._bulks: set[object] = set()
        """The running calls of `publish_many`. A drain lets them finish."""
        self._changed = asyncio.Event()
        self._deadline: asyncio.TimerHandle | None = None
        self._closing: asyncio.Task[int] | None = None
        self._is_drained = False
        engine.at_exit.add(self.close)

    # ── calls ───────────────────────────────────────────────────────────────────────────────────────────────────────

    async def request(self, method: str, path: str, body: bytes | None = None, waits: float = 0) -> Any:
        """Makes one call without retries, and returns the JSON of its answer."""
        answer = await self._http.call(method, path, body, waits=waits)
        return None if answer is None else content_of(answer, self._http.address, path)

    async def lease(
        self, body: bytes, waits: float, stop: asyncio.Future[None] | None
    ) -> tuple[list[wire.LeasedTask], float]:
        """Makes one lease call. Returns the tasks, and the seconds that their download took."""
        answer = await self._http.call("POST", "/v1/leases", body, waits=waits, stop=stop)
        if answer is None:
            return [], 0
        return content_of(answer, self._http.address, "/v1/leases")["tasks"], answer.download_seconds

    async def ask(self, method: str, path: str, body: object = None, waits: float = 0) -> Any:
        """Makes a call that is safe to repeat, and repeats it while the server cannot be reached or is busy."""
        text = None if body is None else json.dumps(body).encode()
        return await self.link.call(
            lambda: self.request(method, path, text, waits),
            retry_for=self.retry_for,
            may_repeat=lambda _: not self.is_closed,
        )

    @property
    def _accepts_publishes(self) -> bool:
        """Whether new publishes are allowed. During a drain they are, while workers may still publish follow-ups."""
        return not self.is_draining or self._slots > 0 or any(one.leases for one in self.subscribers)

    def publish(self, item: Item[wire.Enqueued], bulk: object = None) -> None:
        if self.is_closed or not (bulk in self._bulks or self._accepts_publishes):
            item.answer.set_exception(ClientClosedError() if self.is_closed else ClientDrainingError())
            return
        self.hold()
        item.answer.add_done_callback(self.let_go)
        self._publishes.add(item)

    def begin_bulk(self, bulk: object) -> None:
        if self._accepts_publishes:
            self._bulks.add(bulk)

    def end_bulk(self, bulk: object) -> None:
        self._bulks.discard(bulk)
        self._changed.set()

    async def _settle(self, items: Sequence[Item[wire.Settled]]) -> Sequence[wire.Settled]:
        lists: dict[str, list[bytes]] = {}
        places: list[tuple[str, int]] = []
        for item in items:
            texts = lists.setdefault(item.kind, [])
            places.append((item.kind, len(texts)))
            texts.append(item.text)
        # Retries are safe: the server answers a repeated settlement as it answered the first one.
        # Store errors may hit only some topics. `LeaseExtender` retries those, so that they do not block the batcher.
        answer = await self.settle(lists, self.settle_for, lambda error: not is_of_store(error))
        return [answer[kind][at] for kind, at in places]

    async def settle(
        self,
        lists: dict[str, list[bytes]],
        retry_for: float,
        may_repeat: Callable[[BaseException], bool] = lambda _: True,
    ) -> dict[str, list[wire.Settled]]:
        body = b",".join(b'"%s":[%s]' % (kind.encode(), b",".join(texts)) for kind, texts in lists.items())
        answer: dict[str, list[wire.Settled]] = await self.link.call(
            lambda: self.request("POST", "/v1/leases/settle", b"{%s}" % body),
            retry_for=retry_for,
            may_repeat=may_repeat,
        )
        return answer

    # ── ending ──────────────────────────────────────────────────────────────────────────────────────────────────────

    def hold(self) -> None:
        """Counts one more task or call that a drain must wait for, until `let_go`."""
        self._in_hand += 1

    def let_go(self, _: object = None) -> None:
        self._in_hand -= 1
        self._changed.set()

    def count_slots(self, change: int) -> None:
        self._slots += change
        self._changed.set()

    def start_draining(self, timeout: float | None = None) -> None:
        """Stops leasing, and sets the drain's deadline. If this is called again, the earliest deadline applies."""
        self.is_draining = True
        for subscriber in list(self.subscribers):
            subscriber.stop()
        if timeout is None or self.is_closed:
            return
        if self._deadline is None or self.loop.time() + timeout < self._deadline.when():
            if self._deadline is not None:
                self._deadline.cancel()
            self._deadline = self.loop.call_later(timeout, self._finish_drain)

    async def drain(self, timeout: float | None = None) -> None:
        self.start_draining(timeout)
        await self._until(lambda: self.is_closed or self._in_hand + self._slots + len(self._bulks) == 0)
        self._finish_drain()
        if not self._is_drained:
            raise ClientClosedError
        if stranded := await asyncio.shield(self.close_soon()):
            raise TimeoutError(f"failed to settle or give back {stranded} tasks; they return when their leases end")

    def _finish_drain(self) -> None:
        if not self.is_closed:
            self._is_drained = True
            for subscriber in list(self.subscribers):
                subscriber.shut_down()
            self.close_soon()

    async def close(self) -> None:
        """Cancels all calls, nacks the unsettled tasks so that other workers get them soon, and disconnects."""
        await asyncio.shield(self.close_soon())

    def close_soon(self) -> asyncio.Task[int]:
        """Starts closing. Returns an asyncio task, whose result counts the leases that may remain on the server."""
        if self._closing is None:
            self.is_closed = self.is_draining = True
            self._changed.set()
            if self._deadline is not None:
                self._deadline.cancel()
            self._publishes.close()
            self.calls.close()
            self.watcher.close()
            for subscriber in list(self.subscribers):
                subscriber.close()
            self._closing = self.loop.create_task(self._disconnect())
        return self._closing

    async def wait_for_last_calls(self, are_over: Callable[[], bool]) -> None:
        """Waits until `are_over()` is true, for at most `_LAST_CALL_SECONDS`. Checks it after each `let_go`."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_LAST_CALL_SECONDS):
                await self._until(are_over)

    async def _disconnect(self) -> int:
        await self.wait_for_last_calls(lambda: self._in_hand == 0)
        stranded = sum(len(subscriber.leases) + subscriber.background_retries for subscriber in self.subscribers)
        self.settlements.close()
        self._http.close()
        self.engine.at_exit.discard(self.close)
        return stranded

    async def _until(self, condition: Callable[[], bool]) -> None:
        while not condition():
            self._changed.clear()
            await self._changed.wait()
