"""Scrapy's own tests of schedulers, on Ebbmark's. `test_foreign.py` puts this file among Scrapy's tests.

Left out, with the reason:
- The classes without `reopen`. They ask for an order among requests that are still on their way to the server.
- `TestMigration`, `TestIncompatibility`, `TestIntegrationWithDownloaderAwareInMemory` and the functions at the end of
  `test_scheduler.py`. They test queue classes and settings of Scrapy's own scheduler.
- The other classes of `test_scheduler_base.py`. They test the abstract class and two sample schedulers of that file.
"""

import time
from contextlib import asynccontextmanager
from types import SimpleNamespace
from uuid import uuid4

import pytest
from scrapy.spiders import Spider
from scrapy.utils.defer import ensure_awaitable
from scrapy.utils.misc import build_from_crawler
from scrapy.utils.request import RequestFingerprinter
from tests.test_scheduler import DownloaderAwareSchedulerTestMixin, MockCrawler, SchedulerTestMixin

from ebbmark.scrapy import Scheduler
from tests import test_scheduler_base


class Patient(Scheduler):
    """Scrapy's tests call a scheduler in a loop, and expect an answer at once. Its engine asks again later.

    So does this scheduler: it asks again until it has a request, or nothing is left.
    """

    _request = None

    def has_pending_requests(self):
        while self._request is None and super().has_pending_requests():
            self._request = super().next_request()
            self._flush()  # The tests never let the event loop turn.
            time.sleep(0.001)
        return self._request is not None

    def next_request(self):
        request, self._request = self._request, None
        return request

    def __len__(self):
        """An optional method, which Ebbmark's scheduler does not have: it would have to wait for the server."""
        return self._frontier.core.engine.start(self._count_tasks()).result()

    async def _count_tasks(self):
        page = await self._frontier.core.ask("GET", f"/v1/topics?prefix={self._frontier.prefix}")
        return sum(sum(topic["counts"].values()) for topic in page["topics"])


class Reopened:
    reopen = True
    scheduler_cls = Patient
    priority_queue_cls = "scrapy.pqueues.ScrapyPriorityQueue"

    @pytest.fixture
    def jobdir(self):
        """Names the crawl, as a folder does for Scrapy's own scheduler."""
        return f"scrapy-{uuid4()}"

    @asynccontextmanager
    async def create_scheduler(self, jobdir):
        crawler = MockCrawler(self.priority_queue_cls, None)
        crawler.settings.set("EBBMARK_CRAWL", jobdir)
        crawler.engine._stop_mode = "graceful"
        crawler.engine._slot = SimpleNamespace(
            inprogress=set(), add_request=None, remove_request=None, nextcall=SimpleNamespace(schedule=lambda: None)
        )
        crawler.engine.scraper = SimpleNamespace(
            enqueue_scrape=None,
            call_spider_async=None,
            _handle_spider_error=None,
            start_itemproc_async=None,
            _process_spidermw_output_async=None,
        )
        crawler.engine.downloader.middleware = SimpleNamespace(middlewares=())
        crawler.extensions = SimpleNamespace(middlewares=())
        crawler.request_fingerprinter = build_from_crawler(RequestFingerprinter, crawler)
        scheduler = self.scheduler_cls(crawler)  # `from_crawler` would take this idle crawler for the shell.
        await ensure_awaitable(scheduler.open(Spider.from_crawler(crawler, name="spider")))
        try:
            yield scheduler
        finally:
            await ensure_awaitable(scheduler.close("finished"))
            await crawler.stop_async()


class TestScheduler(Reopened, SchedulerTestMixin):
    pass


class Prefetched(Patient):
    """Hosts take turns among the requests that have arrived. So this scheduler first waits for all of them."""

    def has_pending_requests(self):
        prefetcher = self._prefetcher
        if not prefetcher._is_taking:
            prefetcher._is_taking = True
            prefetcher._submit(prefetcher._take, prefetcher._ahead)
            self._flush()
            while len(prefetcher._arrived) < len(self):
                time.sleep(0.001)
        return super().has_pending_requests()


class TestFairness(Reopened, DownloaderAwareSchedulerTestMixin):
    reopen = True
    scheduler_cls = Prefetched


class TestInterface(test_scheduler_base.InterfaceCheckMixin):
    def setup_method(self):
        self.scheduler = Scheduler(None)


class TestCrawl(test_scheduler_base.TestMinimalSchedulerCrawl):
    scheduler_cls = Scheduler
