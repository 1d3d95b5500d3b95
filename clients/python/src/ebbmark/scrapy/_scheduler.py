"""A scheduler for Scrapy that keeps requests in Ebbmark.

Scrapy calls it on the thread of its event loop, so nothing here waits. Requests go out and arrive on the client's own
thread, and the scheduler wakes Scrapy's engine when there is something for it to do.
"""

from __future__ import annotations

import asyncio
import heapq
from bisect import bisect_right
from collections import OrderedDict, deque
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from itertools import count
from typing import TYPE_CHECKING, Any, cast

from scrapy.core.scheduler import BaseScheduler
from scrapy.utils.asyncio import call_later, is_asyncio_available
from scrapy.utils.httpobj import urlparse_cached
from scrapy.utils.request import RequestFingerprinter
from twisted.internet.defer import Deferred

from .._client import Client
from .._errors import ClientClosedError, EbbmarkError
from .._frontier import PATIENCE, Feed, Frontier, limits_for
from .._log import log
from ._requests import Form, NoJson

if TYPE_CHECKING:
    from scrapy import Request, Spider
    from scrapy.crawler import Crawler
    from typing_extensions import Self

    from .._leasing import Lease

_PRIORITIES = (-99, -9, -2, -1, 0, 1, 2, 10, 100)
"""The lowest priority of Scrapy for each of Ebbmark's from 1 to 9."""
_SEEN = 50_000
_END_SECONDS = 60.0
_STARTED = "_ebbmark_started"
"""Marks a start request that the engine has got. Its retries and redirects copy its `meta`, but are no duplicates."""


class Scheduler(BaseScheduler):
    """Set `SCHEDULER = "ebbmark.scrapy.Scheduler"`. The page docs/scrapy.md has the other settings."""

    def __init__(self, crawler: Crawler) -> None:
        self.crawler = crawler
        self._numbers = count()
        self._in_memory: list[tuple[int, int, Request]] = []
        """A heap of requests that have no JSON text, or that the server refused."""
        self._refused: deque[tuple[Request, BaseException]] = deque()
        self._working: dict[Request, Lease | None] = {}
        self._seen: OrderedDict[str, None] = OrderedDict()
        """Keys of the latest requests, so that most duplicates need no call."""
        self._is_gathering = False
        self._has_worked = False
        self._has_warned = False
        self._is_waiting = False
        """Whether the engine wants to be woken."""

    @classmethod
    def from_crawler(cls, crawler: Crawler) -> Self:
        return cls(crawler)

    # ── opening and closing ─────────────────────────────────────────────────────────────────────────────────────────

    def open(self, spider: Spider) -> Deferred[None]:
        settings = self.crawler.settings
        self._slot: Any = getattr(self.crawler.engine, "_slot", None)
        if not hasattr(self._slot, "inprogress") or not hasattr(self._slot, "nextcall"):
            # Scrapy has no public way to tell that a request is done.
            raise RuntimeError("ebbmark.scrapy.Scheduler does not know this release of Scrapy; use 2.14 to 2.19")
        self._soon = _caller()
        self._form = Form(spider)
        # Each link needs these two, and Scrapy is slow to look them up.
        assert self.crawler.stats is not None
        self._count = self.crawler.stats.inc_value
        self._has_plain_fingerprints = type(self.crawler.request_fingerprinter) is RequestFingerprinter
        self._client = Client(settings.get("EBBMARK_URL"), retry_for=PATIENCE)
        self._name: str = settings.get("EBBMARK_CRAWL") or spider.name
        self._frontier = Frontier(self._client, self._name)
        subscriber = self._client.subscriber(
            f"{self._frontier.prefix}*", lease_time=settings.getfloat("EBBMARK_LEASE_TIME", 30.0)
        )
        self._feed = Feed(self._frontier, subscriber, settings.getint("CONCURRENT_REQUESTS"), self._wake, self._submit)
        return self._deferred(self._begin())

    def close(self, reason: str) -> Deferred[None]:
        if reason == "finished" and self._feed.duplicates > 0 and not self._has_worked:
            log.warning(
                "the crawl %s has no pages left; to fetch them again: npx ebbmark purge '%s*' --forget",
                self._name,
                self._frontier.prefix,
            )
        self._flush()
        return self._deferred(self._end())

    async def _begin(self) -> None:
        """Fails now if the server refuses this crawler, and not with the first request."""
        settings = self.crawler.settings
        delay = settings.getfloat("DOWNLOAD_DELAY")
        most = settings.getint("CONCURRENT_REQUESTS_PER_DOMAIN")
        hosts = {
            host: limits_for(float(own.get("delay", delay)), int(own.get("concurrency", most)))
            for host, own in settings.getdict("DOWNLOAD_SLOTS").items()
        }
        try:
            await self._frontier.set_limits(limits_for(delay, most), hosts)
            self._feed.is_drained = await self._frontier.is_drained()
        except EbbmarkError:
            await self._client._use().close()
            raise

    async def _end(self) -> None:
        try:
            await asyncio.wait_for(self._feed.end(), _END_SECONDS)
        except asyncio.TimeoutError:
            log.warning("gave up settling requests after %g s; other crawlers will work on them again", _END_SECONDS)
        await self._client._use().close()

    # ── called by Scrapy's engine ───────────────────────────────────────────────────────────────────────────────────

    def enqueue_request(self, request: Request) -> bool:
        key = self._key_of(request)
        if key is not None:
            if key in self._seen:
                self._count("dupefilter/filtered")
                return False
            self._seen[key] = None
            if len(self._seen) > _SEEN:
                self._seen.popitem(last=False)
        try:
            host = request.meta.get("download_slot") or urlparse_cached(request).hostname or "-"
            priority = bisect_right(_PRIORITIES, request.priority)
            answer = self._frontier.add(
                host, self._form.write(request), message_id=self._id_of(request), priority=priority, submit=self._submit
            )
        except (NoJson, EbbmarkError) as error:
            self._keep(request, error)
        else:
            self._feed.add(answer, partial(self._refuse, request))
            self._count("scheduler/enqueued/ebbmark")
        return True

    def next_request(self) -> Request | None:
        self._finish_requests()
        while self._refused:
            self._keep(*self._refused.popleft())
        if self._in_memory:
            return self._hand_out(heapq.heappop(self._in_memory)[2], None)
        # The engine has to be woken by what arrives from here on.
        self._is_waiting = True
        while lease := self._feed.take():
            try:
                request = self._form.read(lease.task.get("payload"))
            except Exception as error:
                log.error("failed to read a request of the crawl %s: %s", self._name, error)
                self._feed.give_up(lease, f"{type(error).__name__}: {error}")
                continue
            self._is_waiting = False
            self._has_worked = True
            self._count("scheduler/dequeued/ebbmark")
            return self._hand_out(request, lease)
        if self._feed.error is not None:
            raise self._feed.error
        return None

    def has_pending_requests(self) -> bool:
        """Also true while other crawlers work on this crawl: they may find further pages."""
        self._finish_requests()
        if self._in_memory or self._refused or self._working:
            return True
        if not self._feed.is_over:
            self._feed.watch()
        return not self._feed.is_over

    def finish_request(self, request: Request) -> None:
        """The spider has worked on the request, and the engine has all that followed from it."""
        lease = self._working.pop(request)
        if lease is not None:
            self._feed.done(lease)

    # ── details ─────────────────────────────────────────────────────────────────────────────────────────────────────

    def _hand_out(self, request: Request, lease: Lease | None) -> Request:
        if request.meta.get("is_start_request"):
            request.meta[_STARTED] = True
        self._working[request] = lease
        return request

    def _finish_requests(self) -> None:
        for request in [request for request in self._working if request not in self._slot.inprogress]:
            self.finish_request(request)

    def _submit(self, function: Callable[..., object], *arguments: object) -> None:
        """Passes a call to the client's thread, and wakes that thread once for each turn of Scrapy's event loop.

        That halves the calls to the server. Longer waits save more calls, but leave Scrapy without requests.
        """
        self._frontier.core.engine.post(function, *arguments)
        if not self._is_gathering:
            self._is_gathering = True
            call_later(0, self._flush)

    def _flush(self) -> None:
        self._is_gathering = False
        self._frontier.core.engine.wake()

    def _key_of(self, request: Request) -> str | None:
        """Requests with the same key are duplicates. Most links are, and their fingerprints took 7% of a crawl."""
        is_link = request.method == "GET" and not (
            request.body or request.dont_filter or "verbatim_url" in request.meta
        )
        if is_link and self._has_plain_fingerprints:
            return request.url.partition("#")[0]
        return self._id_of(request)

    def _id_of(self, request: Request) -> str | None:
        fingerprint = self.crawler.request_fingerprinter
        assert fingerprint is not None
        if not request.dont_filter:
            return fingerprint.fingerprint(request).hex()
        # Each crawler begins with the same requests, and begins with them again after a restart.
        is_start = request.meta.get("is_start_request") and _STARTED not in request.meta
        return f"start:{fingerprint.fingerprint(request).hex()}" if is_start else None

    def _keep(self, request: Request, error: BaseException) -> None:
        """Keeps a request in memory, as Scrapy does with those that it cannot write to disk."""
        self._count("scheduler/unserializable")
        if not self._has_warned:
            self._has_warned = True
            log.warning("%s stays in memory, where it is lost with the process: %s", request, error)
        heapq.heappush(self._in_memory, (-request.priority, next(self._numbers), request))

    # ── on the client's thread ──────────────────────────────────────────────────────────────────────────────────────

    def _refuse(self, request: Request, error: BaseException) -> None:
        if not isinstance(error, ClientClosedError):
            self._refused.append((request, error))
            self._wake()

    def _wake(self) -> None:
        if self._is_waiting:
            self._is_waiting = False
            self._soon(self._slot.nextcall.schedule)

    def _deferred(self, coroutine: Any) -> Deferred[None]:
        """What Scrapy can wait for, with each of its event loops."""
        deferred: Deferred[None] = Deferred()

        def fire(done: Future[None]) -> None:
            error = done.exception()
            self._soon(deferred.callback if error is None else deferred.errback, error)

        self._frontier.core.engine.start(coroutine).add_done_callback(fire)
        return deferred


def _caller() -> Callable[..., object]:
    """What calls a function on the thread of Scrapy's event loop."""
    if is_asyncio_available():
        return asyncio.get_event_loop().call_soon_threadsafe
    from twisted.internet import reactor

    call: Callable[..., object] = cast("Any", reactor).callFromThread
    return call
