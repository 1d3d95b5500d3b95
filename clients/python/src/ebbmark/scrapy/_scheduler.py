"""A scheduler for Scrapy that keeps requests in Ebbmark.

Scrapy calls it on the thread of its event loop, so nothing here waits. Requests go out and arrive on the client's own
thread, and the scheduler wakes Scrapy's engine when there is something for it to do.
"""

import asyncio
from bisect import bisect_right
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from typing import Any, Self, cast

from scrapy import Request, Spider, signals
from scrapy.core.scheduler import BaseScheduler
from scrapy.core.scheduler import Scheduler as MemoryScheduler
from scrapy.crawler import Crawler
from scrapy.utils.asyncio import call_later, is_asyncio_available
from scrapy.utils.defer import deferred_from_coro
from twisted.internet.defer import Deferred

from .. import _wire as wire
from .._client import Client
from .._errors import ClientClosedError
from .._frontier import PATIENCE, Frontier, limits_for
from .._leasing import Lease
from .._log import log
from ._defaults import drop_defaults
from ._duplicates import Duplicates, is_start
from ._failures import Failures
from ._feeds import Feeds
from ._in_progress import count_downloads
from ._prefetcher import Prefetcher
from ._redirects import TemporaryRedirects
from ._requests import RequestCodec
from ._sessions import Sessions
from ._slots import drop_inherited_slot, mark_default_slot, slot_of

_PRIORITIES = (-99, -9, -2, -1, 0, 1, 2, 10, 100)
"""For each Ebbmark priority from 1 to 9, the lowest Scrapy priority that maps to it."""
_END_SECONDS = 60.0
_AHEAD_WITHOUT_LIMIT = 16
"""Requests that are leased ahead if `CONCURRENT_REQUESTS` is 0, which means no limit."""


class Scheduler(BaseScheduler):
    """Set `SCHEDULER = "ebbmark.scrapy.Scheduler"`. The page docs/scrapy.md has the other settings."""

    supports_skip_dupefilter_once = True

    def __init__(self, crawler: Crawler) -> None:
        self.crawler = crawler
        self._working: dict[Request, Lease] = {}
        self._dead_letters = 0
        self._redirects = TemporaryRedirects(self._working, self._fail_request)
        self._is_gathering = False
        self._has_worked = False
        self._has_skipped_start = False
        self._is_waiting = False
        """Whether Scrapy's engine has found no request, and must be woken when one arrives."""

    @classmethod
    def from_crawler(cls, crawler: Crawler) -> Self:
        if not crawler.crawling:
            # `scrapy shell` opens a spider without a crawl. It must not take the requests of the crawl.
            return cast("Self", MemoryScheduler.from_crawler(crawler))
        return cls(crawler)

    # ── opening and closing ─────────────────────────────────────────────────────────────────────────────────────────

    def open(self, spider: Spider) -> Deferred[None]:
        settings = self.crawler.settings
        self._slot: Any = getattr(self.crawler.engine, "_slot", None)
        if not hasattr(self._slot, "inprogress") or not hasattr(self._slot, "nextcall"):
            # The scheduler needs these internals, because Scrapy has no public way to tell that a request is done.
            raise RuntimeError("ebbmark.scrapy.Scheduler does not know this release of Scrapy; use 2.20")
        count_downloads(self._slot)
        self._soon = _caller()
        self._codec = RequestCodec(spider)
        self._feeds = Feeds(self.crawler, spider)
        assert self.crawler.stats is not None and self.crawler.request_fingerprinter is not None
        self._count = self.crawler.stats.inc_value
        self._duplicates = Duplicates(self.crawler.request_fingerprinter)
        if settings.getpriority("DUPEFILTER_CLASS"):
            log.warning("ignoring DUPEFILTER_CLASS; use REQUEST_FINGERPRINTER_CLASS, or dont_filter=True on a request")
        self._sessions = Sessions(self.crawler)
        self._failures = Failures(self.crawler, self._fail_request)
        scraper = cast("Any", self.crawler.engine).scraper
        self._process_output = scraper._process_spidermw_output_async
        scraper._process_spidermw_output_async = self._on_output
        self.crawler.signals.connect(self._store_item, signals.item_scraped)
        self.crawler.signals.connect(self._redirects.on_response, signals.response_downloaded)
        self.crawler.signals.connect(self._redirects.on_request, signals.request_scheduled)
        self._client = Client(settings.get("EBBMARK_URL"), retry_for=PATIENCE)
        self._name: str = settings.get("EBBMARK_CRAWL") or spider.name
        self._frontier = Frontier(self._client, self._name)
        subscriber = self._client.subscriber(
            f"{self._frontier.prefix}*", lease_time=settings.getfloat("EBBMARK_LEASE_TIME", 30.0)
        )
        ahead = settings.getint("CONCURRENT_REQUESTS") or _AHEAD_WITHOUT_LIMIT
        self._prefetcher = Prefetcher(self._frontier, subscriber, ahead, self._wake, self._submit)
        return self._deferred(self._begin())

    def close(self, reason: str) -> Deferred[None]:
        if reason == "finished" and self._prefetcher.duplicates > 0 and not self._has_worked:
            log.warning(
                "the crawl %s has no pages left; to fetch them again: npx ebbmark purge '%s*' --forget",
                self._name,
                self._frontier.prefix,
            )
        if self._dead_letters > 0:
            advice = f"remove the cause, run npx ebbmark redrive '{self._frontier.prefix}*', and crawl again"
            log.warning("%d pages failed and are dead letters; %s", self._dead_letters, advice)
        self._sessions.report()
        self._redirects.report()
        self._finish_requests()
        self._flush()
        return self._deferred(self._end())

    async def _begin(self) -> None:
        """Sets the hosts' limits, and prepares the feeds. If the server refuses a call, the crawler fails to start."""
        settings = self.crawler.settings
        delay = settings.getfloat("DOWNLOAD_DELAY")
        most = settings.getint("CONCURRENT_REQUESTS_PER_DOMAIN")
        hosts = {
            host: limits_for(float(own.get("delay", delay)), int(own.get("concurrency", most)))
            for host, own in settings.getdict("DOWNLOAD_SLOTS").items()
        }
        try:
            await self._frontier.set_limits(limits_for(delay, most), hosts)
            self._prefetcher.is_drained = await self._frontier.is_drained()
            counts = await self._frontier.counts()
            self._dead_letters = counts["dead"]
            self._feeds.prepare(is_resumed=any(counts.values()))
        except Exception:
            await self._client._use().close()
            raise

    async def _end(self) -> None:
        try:
            async with asyncio.timeout(_END_SECONDS):
                await self._prefetcher.end()
        except TimeoutError:
            log.warning("gave up settling requests after %g s; other crawlers will work on them again", _END_SECONDS)
        await self._client._use().close()

    # ── called by Scrapy's engine ───────────────────────────────────────────────────────────────────────────────────

    def enqueue_request(self, request: Request) -> bool:
        try:
            if self._duplicates.is_known(request):
                self._count("dupefilter/filtered")
                return False
            self._duplicates.check_url(request)
        except ValueError as error:
            # Drops the request and goes on, as Scrapy's own scheduler does. Any site can have an invalid link.
            log.error("dropped %.300s, whose URL is invalid: %s", request, error)
            self._count("scheduler/invalid_urls/ebbmark")
            return False
        drop_inherited_slot(request)
        drop_defaults(request, self.crawler)
        try:
            payload = self._codec.write(request)
            answer = self._frontier.add(
                slot_of(request),
                self._sessions.mark(request, payload),
                message_id=self._duplicates.message_id(request, payload),
                priority=bisect_right(_PRIORITIES, request.priority),
                submit=self._submit,
            )
        except Exception as error:
            self._refuse(request, error)
            return False
        self._prefetcher.add(answer, partial(self._refuse, request))
        if is_start(request):
            answer.add_done_callback(partial(self._on_start_added, request))
        self._count("scheduler/enqueued/ebbmark")
        return True

    def next_request(self) -> Request | None:
        self._finish_requests()
        if self._prefetcher.failure:
            return None
        # Sets the flag before `take`, so that a request that arrives in between still wakes Scrapy's engine.
        self._is_waiting = True
        while lease := self._prefetcher.take():
            try:
                payload: Any = lease.task.get("payload")
                request = self._codec.read(payload)
                self._sessions.check(request, payload)
            except Exception as error:
                log.error("failed to read a request of the crawl %s: %s", self._name, error)
                self._give_up(lease, error)
                continue
            self._is_waiting = False
            self._has_worked = True
            self._count("scheduler/dequeued/ebbmark")
            self._duplicates.mark_started(request, lease.task)
            mark_default_slot(request)
            self._working[request] = lease
            return request
        if self._prefetcher.error is not None:
            # Stops the spider instead of raising. Scrapy would only log an exception, and call again for ever.
            self._stop("lease_refused", "failed to lease requests", self._prefetcher.error)
        return None

    def has_pending_requests(self) -> bool:
        """Whether a request is waiting or in progress, in any crawler. Other crawlers may still find further pages."""
        self._finish_requests()
        if self._working or self._prefetcher.failure:
            return True
        if not self._prefetcher.is_over:
            self._prefetcher.watch()
        return not self._prefetcher.is_over

    # ── results of pages ────────────────────────────────────────────────────────────────────────────────────────────

    def _finish_requests(self) -> None:
        """Passes the requests that have left Scrapy's `inprogress` set to the prefetcher, which settles them.

        A request leaves that set when Scrapy has scheduled all its links, and the pipelines have stored its items.
        """
        if self.crawler.engine._stop_mode == "fast":
            return  # After a second Ctrl-C, cancelled downloads leave that set too. `_end` releases their requests.
        for request in [request for request in self._working if request not in self._slot.inprogress]:
            self._prefetcher.done(self._working.pop(request))

    async def _on_output(self, output: object, response: object) -> None:
        """Records from which page a callback's request comes, because no signal tells that. Passes all output on."""
        if isinstance(output, Request):
            self._duplicates.mark_link(output, self._failures.request_of(response))
        await self._process_output(output, response)

    async def _store_item(self, item: object, response: object) -> None:
        try:
            await self._feeds.export(item)
        except OSError as error:
            self._stop("feed_failed", "failed to write a feed", error)
        except Exception as error:
            self._failures.fail_page(response, error)
            raise

    def _fail_request(self, request: Request, error: object) -> None:
        if request in self._working:
            self._give_up(self._working.pop(request), error)

    def _give_up(self, lease: Lease, error: object) -> None:
        self._dead_letters += 1
        self._count("scheduler/dead_letters/ebbmark")
        self._prefetcher.give_up(lease, error)

    def _refuse(self, request: Request, error: BaseException) -> None:
        if not isinstance(error, ClientClosedError):
            self._stop("request_refused", f"failed to queue {request!s:.300}", error)

    def _stop(self, reason: str, message: str, error: BaseException) -> None:
        """Closes the spider. The pages in progress come back, because any of them may lack a link or an item.

        Scrapy's thread and the client's thread both call this.
        """
        if not self._prefetcher.failure:
            self._prefetcher.failure = error
            log.error("%s: %s; the crawler stops, and its next run repeats the unfinished pages", message, error)
            engine = self.crawler.engine
            assert engine is not None
            self._soon(lambda: deferred_from_coro(engine.close_spider_async(reason=reason)))

    # ── between the threads ─────────────────────────────────────────────────────────────────────────────────────────

    def _submit(self, function: Callable[..., object], *arguments: object) -> None:
        """Passes a call to the client's thread, and wakes that thread once for each turn of Scrapy's event loop.

        Waking less often halves the calls to the server. Longer waits would save more, but leave Scrapy idle.
        """
        self._frontier.core.engine.post(function, *arguments)
        if not self._is_gathering:
            self._is_gathering = True
            call_later(0, self._flush)

    def _flush(self) -> None:
        self._is_gathering = False
        self._frontier.core.engine.wake()

    def _on_start_added(self, request: Request, answer: Future[wire.Enqueued]) -> None:
        """If a start request was a duplicate, wakes Scrapy and may warn once. Runs on the client's thread."""
        if answer.exception() is not None or not answer.result().get("deduplicated"):
            return
        self._wake()  # `start` may wait for the signal `scheduler_empty`.
        if request.dont_filter and not self._has_skipped_start:
            self._has_skipped_start = True
            log.warning(
                "skipping the start requests that the crawl %s already has, such as %.300s; "
                'if start() yields new work with known addresses, add meta={"is_start_request": False}',
                self._name,
                request.url,
            )

    def _wake(self) -> None:
        """Wakes Scrapy's engine if it waits for a request. Runs on the client's thread."""
        if self._is_waiting:
            self._is_waiting = False
            self._soon(self._slot.nextcall.schedule)

    def _deferred(self, coroutine: Any) -> Deferred[None]:
        """Runs a coroutine on the client's thread. Returns a Deferred that works with each of Scrapy's event loops."""
        deferred: Deferred[None] = Deferred()

        def fire(done: Future[None]) -> None:
            error = done.exception()
            self._soon(deferred.callback if error is None else deferred.errback, error)

        self._frontier.core.engine.start(coroutine).add_done_callback(fire)
        return deferred


def _caller() -> Callable[..., object]:
    """Returns a thread-safe function that schedules a call on Scrapy's event loop."""
    if is_asyncio_available():
        return asyncio.get_event_loop().call_soon_threadsafe
    from twisted.internet import reactor

    call: Callable[..., object] = cast("Any", reactor).callFromThread
    return call
