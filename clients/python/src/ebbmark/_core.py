"""What a client does on the engine's thread: the calls of the API, and the order in which a client ends."""

from __future__ import annotations

import asyncio
import contextlib
import json
import ssl
import weakref
from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple, cast
from urllib.parse import quote

from ._batcher import Batcher, Item
from ._engine import Engine
from ._errors import (
    ClientClosedError,
    ClientDrainingError,
    Issue,
    QueueError,
    ResultTimeoutError,
    ServerUnreachableError,
    TaskFailedError,
    queue_error,
)
from ._http import Address, Answer, Http
from ._json import decode_content
from ._leasing import Leasing
from ._link import Link, pause_after, rest

if TYPE_CHECKING:
    from . import _wire as wire

_RESULT_WAIT_SECONDS = 20.0
_SHORT_WAIT_SECONDS = 1.0
_RESULTS_AT_ONCE = 256
"""Each wait for a result takes a connection. This is a quarter of what a server takes by default."""
_LAST_CALL_SECONDS = 3.0
"""How long a client that closes tries to give back its tasks."""


class Options(NamedTuple):
    address: Address
    key: str | None
    tls: ssl.SSLContext | None
    timeout: float
    retry_for: float


class Core:
    """One client in one process.

        open ──start_draining()──▶ draining ──(drain() waits, and nothing is in hand)──▶ closed
          └──────────────────────────┴──────────────close()──────────────────────────────▶

    In hand are: tasks that the client leased, publishes and settlements on their way, and waits for results.
    """

    def __init__(self, engine: Engine, options: Options, is_draining: bool, is_closed: bool) -> None:
        self.engine = engine
        self.loop = engine.loop
        self.link = Link()
        self.endings: Batcher[wire.Settled] = Batcher(self.loop, self._settle)
        """Settlements of all subscribers."""
        self.subscribers: weakref.WeakSet[Leasing] = weakref.WeakSet()
        self.is_draining = is_draining
        self.is_closed = is_closed
        self.retry_for = options.retry_for
        self._http = Http(options.address, options.key, options.tls, options.timeout)
        self._publishing: dict[tuple[str, bool], Batcher[wire.Enqueued]] = {}
        self._results: set[asyncio.Task[Any]] = set()
        self._turns = asyncio.Semaphore(_RESULTS_AT_ONCE)
        self._in_hand = 0
        self._emptied = asyncio.Event()
        self._is_drained = False
        engine.at_exit.add(self.close)

    # ── calls ───────────────────────────────────────────────────────────────────────────────────────────────────────

    async def request(
        self,
        method: str,
        path: str,
        body: bytes | None = None,
        waits: float = 0,
        stop: asyncio.Future[None] | None = None,
    ) -> Any:
        """Returns what the answer holds; None if the server had nothing more to say after `stop`."""
        answer = await self._http.call(method, path, body, waits=waits, stop=stop)
        return None if answer is None else self._read(answer)

    def _read(self, answer: Answer) -> Any:
        try:
            content = json.loads(answer.body.decode())
        except ValueError:
            content = None
        if answer.status < 300 and (content is not None or not answer.body):
            return content
        if isinstance(content, dict) and isinstance(cast("dict[str, object]", content).get("code"), str):
            problem = cast("wire.Problem", content)
            issues = [Issue(one["path"], one["message"], one.get("code")) for one in problem.get("errors", [])]
            raise queue_error(problem["code"], problem["detail"], issues)
        raise ServerUnreachableError(str(self._http.address), f"answered {answer.status}, and not as Ebbmark does")

    async def ask(self, method: str, path: str, body: object = None, waits: float = 0) -> Any:
        """Makes a call that is safe to repeat, and repeats it while the server cannot be reached or is busy."""
        text = None if body is None else json.dumps(body).encode()
        return await self.link.call(
            lambda: self.request(method, path, text, waits),
            retry_for=self.retry_for,
            may_repeat=lambda _: not self.is_closed,
        )

    # ── publishing ──────────────────────────────────────────────────────────────────────────────────────────────────

    def publish(self, topic: str, may_repeat: bool, item: Item[wire.Enqueued]) -> None:
        """May_repeat: whether a second call would find the task of the first."""
        # A worker may still publish what follows from its last tasks.
        is_over = self.is_draining and not any(subscriber.leases for subscriber in self.subscribers)
        if self.is_closed or is_over:
            item.answer.set_exception(ClientClosedError() if self.is_closed else ClientDrainingError())
            return
        self.hold()
        item.answer.add_done_callback(self.let_go)
        batcher = self._publishing.get((topic, may_repeat))
        if batcher is None:
            if len(self._publishing) % 256 == 255:
                # A publisher may see millions of topics.
                self._publishing = {key: one for key, one in self._publishing.items() if not one.is_idle}

            async def send(items: Sequence[Item[wire.Enqueued]]) -> Sequence[wire.Enqueued]:
                return await self._enqueue(topic, may_repeat, items)

            batcher = self._publishing[topic, may_repeat] = Batcher(self.loop, send)
        batcher.add(item)

    async def _enqueue(
        self, topic: str, may_repeat: bool, items: Sequence[Item[wire.Enqueued]]
    ) -> Sequence[wire.Enqueued]:
        body = b'{"tasks":[' + b",".join([item.text for item in items]) + b"]}"
        path = f"/v1/topics/{quote(topic, safe='')}/tasks"

        def is_repeatable(error: BaseException) -> bool:
            was_lost = isinstance(error, ServerUnreachableError) and error.may_have_arrived
            return may_repeat or not (was_lost or getattr(error, "code", None) == "outcome-unknown")

        try:
            answer: dict[str, list[wire.Enqueued]] = await self.link.call(
                lambda: self.request("POST", path, body), retry_for=self.retry_for, may_repeat=is_repeatable
            )
            return answer["tasks"]
        except QueueError as error:
            # If the server refuses every task, it refuses the call, and names the reason for each.
            refused = [issue for issue in error.issues if issue.code is not None]
            if len(refused) != len(items):
                raise
            return [
                {"id": None, "deduplicated": False, "code": one.code or "", "detail": one.message} for one in refused
            ]

    # ── results ─────────────────────────────────────────────────────────────────────────────────────────────────────

    async def result(self, topic: str, id: str, timeout: float | None) -> Any:
        """Waits until the task is settled."""
        if self.is_closed:
            raise ClientClosedError
        this = cast("asyncio.Task[Any]", asyncio.current_task())
        self._results.add(this)
        self.hold()
        try:
            task = await asyncio.wait_for(self._settled(topic, id), timeout)
        except asyncio.TimeoutError:
            raise ResultTimeoutError(
                f"Task {id} of {topic} was not settled within {timeout:g} s. It goes on; you can wait for it again."
            ) from None
        except asyncio.CancelledError:
            if self.is_closed:
                raise ClientClosedError from None
            raise
        finally:
            self._results.discard(this)
            self.let_go()
        if task["state"] != "done":
            raise TaskFailedError(topic, id, task["state"], task["reason"])
        return decode_content("result", task)

    async def _settled(self, topic: str, id: str) -> wire.Task:
        path = f"/v1/topics/{quote(topic, safe='')}/tasks/{quote(id, safe='')}"
        while True:
            async with self._turns:
                # If many wait, they take turns, in the order in which they came.
                is_crowded = len(self._results) > _RESULTS_AT_ONCE / 2
                waits = _SHORT_WAIT_SECONDS if is_crowded else _RESULT_WAIT_SECONDS
                asked_at = self.loop.time()
                ask = partial(self.request, "GET", f"{path}?waitMs={waits * 1000:.0f}", waits=waits)
                task: wire.Task = await self.link.call(ask, retry_for=self.retry_for)
                if task["settledAt"] is not None:
                    return task
            if self.loop.time() - asked_at < waits / 2:
                await rest(pause_after(1))  # The server is about to stop.

    # ── settling ────────────────────────────────────────────────────────────────────────────────────────────────────

    async def _settle(self, items: Sequence[Item[wire.Settled]]) -> Sequence[wire.Settled]:
        lists: dict[str, list[bytes]] = {}
        places: list[tuple[str, int]] = []
        for item in items:
            texts = lists.setdefault(item.kind, [])
            places.append((item.kind, len(texts)))
            texts.append(item.text)
        # A settlement that is repeated is answered as the first one was.
        answer = await self.settle(lists, self.retry_for)
        return [answer[kind][at] for kind, at in places]

    async def settle(self, lists: dict[str, list[bytes]], retry_for: float) -> dict[str, list[wire.Settled]]:
        body = b",".join(b'"%s":[%s]' % (kind.encode(), b",".join(texts)) for kind, texts in lists.items())
        answer: dict[str, list[wire.Settled]] = await self.link.call(
            lambda: self.request("POST", "/v1/leases/settle", b"{%s}" % body), retry_for=retry_for
        )
        return answer

    # ── ending ──────────────────────────────────────────────────────────────────────────────────────────────────────

    def hold(self) -> None:
        """Something is in hand from here on, until `let_go`."""
        self._in_hand += 1

    def let_go(self, _: object = None) -> None:
        self._in_hand -= 1
        if self._in_hand == 0:
            self._emptied.set()

    def start_draining(self) -> None:
        self.is_draining = True
        for subscriber in self.subscribers:
            subscriber.stop()

    async def drain(self) -> None:
        if not self.is_closed:
            self.start_draining()
        for subscriber in self.subscribers:
            subscriber.give_back()
        await self._empty()
        if not self.is_closed:
            self._is_drained = True
            await self.close()
        if not self._is_drained:
            raise ClientClosedError

    async def close(self) -> None:
        """Cuts short what is under way. Tasks in hand fail, so that other workers get them soon."""
        if self.is_closed:
            return
        self.is_closed = True
        self.start_draining()
        for batcher in self._publishing.values():
            batcher.close()
        for result in self._results:
            result.cancel()
        for subscriber in self.subscribers:
            subscriber.close()
        with contextlib.suppress(asyncio.TimeoutError):
            await asyncio.wait_for(self._empty(), _LAST_CALL_SECONDS)
        self.endings.close()
        self._http.close()
        self.engine.at_exit.discard(self.close)

    def close_soon(self) -> None:
        self._closing = self.loop.create_task(self.close())

    async def _empty(self) -> None:
        while self._in_hand > 0:
            self._emptied.clear()
            await self._emptied.wait()
