"""Finds the pages that have failed for good. Scrapy has no signal for a failed download, or for `CloseSpider`."""

from collections.abc import Callable
from typing import Any
from weakref import WeakKeyDictionary

from scrapy import Request, signals
from scrapy.crawler import Crawler
from scrapy.exceptions import CloseSpider, IgnoreRequest, StopDownload
from scrapy.http import Response
from scrapy.spidermiddlewares.httperror import HttpError
from scrapy.utils.url import url_is_from_any_domain

FINAL = (304, 404, 410)
"""HTTP statuses that are final for a page. Other errors, such as a 403 for a ban, may hide a page that exists."""
_FAILURES = ("max redirections reached", "Forbidden by robots.txt")
_LIMITS = ("DOWNLOAD_MAXSIZE", "COMPRESSION_MAX_ENCODINGS")


class Failures:
    """Calls `on_failed` with the request and the reason if a download, a callback, an errback or a pipeline fails."""

    def __init__(self, crawler: Crawler, on_failed: Callable[[Request, object], None]) -> None:
        self._crawler = crawler
        self._on_failed = on_failed
        self._retried = {int(status) for status in crawler.settings.getlist("RETRY_HTTP_CODES")}
        self._requests: WeakKeyDictionary[object, Request] = WeakKeyDictionary()
        """The scheduler's request for each response. A middleware can put another one into `response.request`."""
        self._interrupted: WeakKeyDictionary[object, str] = WeakKeyDictionary()
        """The responses with an item whose pipeline has ended without a signal, and the reason."""
        assert crawler.engine is not None
        scraper: Any = crawler.engine.scraper
        self._enqueue_scrape, scraper.enqueue_scrape = scraper.enqueue_scrape, self._on_downloaded
        self._call_spider, scraper.call_spider_async = scraper.call_spider_async, self._on_call_spider
        self._handle_spider_error, scraper._handle_spider_error = scraper._handle_spider_error, self._on_spider_error
        self._process_item, scraper.start_itemproc_async = scraper.start_itemproc_async, self._on_item
        crawler.signals.connect(self._on_item_error, signals.item_error)

    def request_of(self, response: object) -> Request | None:
        return self._requests.get(response)

    def fail_page(self, response: object, error: object) -> None:
        """Fails the page of an item that was not stored. Ignores an item without a response, as from `start`."""
        if response in self._requests:
            self._on_failed(self._requests[response], error)

    def _on_downloaded(self, result: Any, request: Request, *others: object) -> Any:
        """Fails a page whose download failed. Runs after Scrapy's last retry, and before the callback or errback."""
        self._requests[result] = request
        if isinstance(result, Response):
            if result.status in self._retried:
                self._on_failed(request, f"status {result.status}")
        elif not _is_on_purpose(result.value):
            self._on_failed(request, result.value)
        elif result.check(IgnoreRequest) and self._is_offsite(request):
            # Scrapy queues no offsite request, so it comes from a spider with other arguments, which still wants it.
            self._on_failed(request, "not in this spider's allowed_domains; give each crawl its own EBBMARK_CRAWL")
        return self._enqueue_scrape(result, request, *others).addBoth(self._on_scraped, result)

    async def _on_item(self, item: object, *, response: object) -> None:
        """Runs the item pipelines, and records an error such as `CancelledError`.

        Scrapy neither logs nor signals an error that is not an `Exception`.
        """
        try:
            await self._process_item(item, response=response)
        except BaseException as error:
            if response in self._requests:
                self._interrupted[response] = f"{type(error).__name__} in a pipeline"
            raise

    def _on_scraped(self, outcome: object, response: object) -> object:
        """Fails a page whose pipeline was interrupted.

        A forced stop also cancels pipelines, but its pages never get here. So they return in the next run.
        """
        if response in self._interrupted:
            self.fail_page(response, self._interrupted[response])
        return outcome

    def _is_offsite(self, request: Request) -> bool:
        domains: list[str] | None = getattr(self._crawler.spider, "allowed_domains", None)
        return bool(domains and not url_is_from_any_domain(request.url, filter(None, domains)))

    def _on_call_spider(self, result: Any, request: Request, *others: object) -> Any:
        """Fails a page whose status the callback does not handle (an HttpError), unless `_is_final` accepts it."""
        error = getattr(result, "value", None)
        if isinstance(error, HttpError) and not _is_final(error.response):
            self._on_failed(request, f"status {error.response.status}")
        return self._call_spider(result, request, *others)

    def _on_spider_error(self, error: BaseException, request: Request, *others: object) -> Any:
        self._on_failed(request, f"CloseSpider: {error.reason}" if isinstance(error, CloseSpider) else error)
        return self._handle_spider_error(error, request, *others)

    def _on_item_error(self, failure: Any, response: object) -> None:
        self.fail_page(response, failure.value)


def _is_on_purpose(error: BaseException) -> bool:
    """Whether a download was skipped or stopped on purpose.

    Scrapy also raises IgnoreRequest for failures: too many redirects, and a compressed body that exceeds a limit.

    A page that robots.txt forbids counts as failed too, because that file may stem from an outage.
    """
    if isinstance(error, IgnoreRequest):
        return str(error) not in _FAILURES and not any(limit in str(error) for limit in _LIMITS)
    return isinstance(error, StopDownload)


def _is_final(response: Response) -> bool:
    """Whether a status that the spider does not handle is a real answer. A redirect without a target is not."""
    return response.status in FINAL or (response.status < 400 and bool(response.headers.get("Location")))
