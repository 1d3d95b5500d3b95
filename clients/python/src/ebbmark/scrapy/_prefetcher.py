"""Connects Scrapy's thread with the client's thread: leases requests ahead, and settles them in a safe order."""

import asyncio
import math
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future

from .. import _wire as wire
from .._base import BaseSubscriber
from .._batcher import answer_to_come
from .._errors import ClientClosedError, ClientDrainingError, EbbmarkError
from .._failure import failure_fields
from .._frontier import Frontier
from .._leasing import Lease, Leasing
from .._log import log
from .._publishing import refusal_of

_WAIT_SECONDS = 20.0
_PAUSE_SECONDS = 0.1
_MOST_DONE = 64
"""Leasing stops while so many finished requests wait for the server to store their links."""


class Prefetcher:
    """Leases requests ahead for a crawler that must never wait, and settles those that the crawler has done.

    A request is settled only when the server has stored all requests that the crawler added before finishing it.
    So a crash cannot lose the links of an acknowledged page.
    """

    def __init__(
        self,
        frontier: Frontier,
        subscriber: BaseSubscriber,
        ahead: int,
        wake: Callable[[], None],
        submit: Callable[..., None],
    ) -> None:
        """Prefetches up to `ahead` requests.

        wake: called on the client's thread when the crawler may have something to do.
        submit: passes a call to the client's thread, as `Engine.submit` does.
        """
        self.is_drained = False
        """Whether the server has no requests left."""
        self.error: BaseException | None = None
        """Why no further request will arrive."""
        self.failure: BaseException | None = None
        """Why the crawler has to stop. Requests that it finishes from then on fail, so that they come back."""
        self.duplicates = 0
        """How many added requests the server already had."""
        self._frontier = frontier
        self._core = frontier.core
        self._subscriber = subscriber  # If it were garbage-collected, it would release its prefetched tasks.
        self._leasing: Leasing = subscriber._use()
        self._ahead = ahead
        self._wake = wake
        self._submit = submit
        self._arrived: deque[Lease] = deque()
        self._turns: dict[str, deque[Lease]] = {}
        """The leased requests that wait for the crawler, by topic. Only the crawler's thread uses this."""
        self._takers: set[Future[Lease]] = set()
        self._wanted = 0
        """How many requests the crawler has room for, beyond those that a future in `_takers` already awaits."""
        self._is_taking = False
        self._offered = 0
        """How many requests the crawler has added."""
        self._added = 0
        """How many of the added requests have reached the client's thread."""
        self._adding: dict[int, Future[wire.Enqueued]] = {}
        """Publishes on their way, by their number, the oldest first."""
        self._done: deque[tuple[int, Lease]] = deque()
        """Finished requests that are not settled yet, as (number of the latest publish when it finished, lease).

        `_settle` settles a request only after all publishes up to that number have been answered.
        """
        self._is_watching = False
        self._changes = 0

    # ── called by the crawler, on its own thread ────────────────────────────────────────────────────────────────────

    @property
    def is_over(self) -> bool:
        """Whether no crawler has anything left to do."""
        return self._added == self._offered and self.is_drained

    def add(self, answer: Future[wire.Enqueued], refused: Callable[[BaseException], None]) -> None:
        """Tracks a publish of `Frontier.add`, so that pages finished later are settled only after its answer.

        refused: gets the error, on the client's thread, if the server does not take the request. It can set `failure`
        before the page with this link is acknowledged.
        """
        self._offered += 1
        self._submit(self._add, answer, refused)

    def take(self) -> Lease | None:
        """Returns a leased request, or None if none has arrived. The hosts take turns.

        Skips a request whose lease has ended while it waited, for example by a cancel or a purge.
        """
        if not self._is_taking:
            self._is_taking = True
            self._submit(self._take, self._ahead)
        while self._arrived:
            lease = self._arrived.popleft()
            self._turns.setdefault(lease.task["topic"], deque()).append(lease)
        while self._turns:
            topic = next(iter(self._turns))
            waiting = self._turns.pop(topic)
            lease = waiting.popleft()
            if waiting:
                self._turns[topic] = waiting
            self._submit(self._take, 1)
            if lease.is_open:
                return lease
        return None

    def done(self, lease: Lease) -> None:
        self._submit(self._finish, lease)

    def give_up(self, lease: Lease, reason: object) -> None:
        """Sends a request to the dead letters, without further attempts."""
        fields = failure_fields(reason, is_final=True)
        self._submit(self._leasing.settle, lease, "nack", fields, _to_report())

    def watch(self) -> None:
        """Finds out when the crawl is over, and wakes the crawler then."""
        if not self._is_watching:
            self._is_watching = True
            self._submit(lambda: self._core.engine.start(self._watch()))

    # ── on the client's thread ──────────────────────────────────────────────────────────────────────────────────────

    async def end(self) -> None:
        """Settles the finished requests, releases the others, and drains the client."""
        self._wanted = 0
        for taker in list(self._takers):
            taker.cancel()
        self._leasing.leave()
        done = {lease for _, lease in self._done}
        for lease in [lease for lease in self._leasing.leases if not lease.is_settled and lease not in done]:
            self._leasing.release(lease)
        while self._adding:
            await asyncio.wait([asyncio.wrap_future(answer) for answer in self._adding.values()])
        await self._core.drain()

    def _take(self, count: int) -> None:
        self._wanted += count
        while self._wanted > 0 and len(self._done) < _MOST_DONE:
            self._wanted -= 1
            taker: Future[Lease] = Future()
            self._takers.add(taker)
            taker.add_done_callback(self._took)
            self._leasing.take(taker)

    def _took(self, taker: Future[Lease]) -> None:
        self._takers.discard(taker)
        if taker.cancelled():
            return
        error = taker.exception()
        if error is None:
            self._changes += 1
            self.is_drained = False
            self._arrived.append(taker.result())
        elif not isinstance(error, (ClientClosedError, ClientDrainingError)):
            self.error = error
        self._wake()

    def _add(self, answer: Future[wire.Enqueued], refused: Callable[[BaseException], None]) -> None:
        self._changes += 1
        self.is_drained = False
        self._added += 1
        number = self._added
        self._adding[number] = answer

        def added(_: object) -> None:
            error = answer.exception() or refusal_of(answer.result())
            if not isinstance(error, ClientClosedError):
                del self._adding[number]
            if error is not None:
                refused(error)
            elif answer.result()["deduplicated"]:
                self.duplicates += 1
            self._settle()

        answer.add_done_callback(added)

    def _finish(self, lease: Lease) -> None:
        self._done.append((self._added, lease))
        self._settle()

    def _settle(self) -> None:
        oldest = next(iter(self._adding), math.inf)
        while self._done and self._done[0][0] < oldest:
            kind, fields = ("nack", failure_fields(self.failure)) if self.failure else ("ack", b"")
            self._leasing.settle(self._done.popleft()[1], kind, fields, _to_report())
        self._take(0)

    async def _watch(self) -> None:
        try:
            while True:
                # An enqueue call in flight may reach the server after the is_drained() call.
                changes, is_quiet = self._changes, not self._adding
                is_drained = await self._frontier.is_drained(_WAIT_SECONDS)
                if is_drained and is_quiet and changes == self._changes:
                    break
                # A "drained" answer gets here only if it may be stale, which is common at the end of a crawl. The loop
                # then asks again without a pause, unless a publish is still in flight.
                if not is_drained or self._adding:
                    await asyncio.sleep(_PAUSE_SECONDS)
            self.is_drained = True
        except EbbmarkError as error:
            if not self._core.is_closed:
                log.warning("failed to find out whether the crawl is over: %s", error)
        finally:
            self._is_watching = False
        self._wake()


def _to_report() -> Future[None]:
    answer: Future[None] = answer_to_come()

    def report(_: object) -> None:
        if error := answer.exception():
            log.warning("failed to settle a request: %s; another crawler may work on it again", error)

    answer.add_done_callback(report)
    return answer
