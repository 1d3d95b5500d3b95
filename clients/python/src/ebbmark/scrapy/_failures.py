"""Finds the pages that have failed for good. Scrapy has no signal for a failed download, or for `CloseSpider`."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from scrapy.exceptions import CloseSpider, IgnoreRequest, StopDownload
from scrapy.http import Response

if TYPE_CHECKING:
    from scrapy import Request
    from scrapy.crawler import Crawler


def watch_downloads(crawler: Crawler, on_failed: Callable[[Request, object], None]) -> None:
    """Calls `on_failed` with the request and the reason, after Scrapy's last retry and before the spider's errback."""
    assert crawler.engine is not None
    scraper: Any = crawler.engine.scraper
    enqueue_scrape = scraper.enqueue_scrape
    retried = {int(status) for status in crawler.settings.getlist("RETRY_HTTP_CODES")}

    def check(result: Any, request: Request, *others: object) -> Any:
        if isinstance(result, Response):
            if result.status in retried:
                on_failed(request, f"status {result.status}")
        elif not isinstance(result.value, (IgnoreRequest, StopDownload)):
            on_failed(request, result.value)
        return enqueue_scrape(result, request, *others)

    scraper.enqueue_scrape = check


def watch_callbacks(crawler: Crawler, on_failed: Callable[[Request, object], None]) -> None:
    """Calls `on_failed` with the request and the error if a callback or an errback raises, also `CloseSpider`."""
    assert crawler.engine is not None
    scraper: Any = crawler.engine.scraper
    handle_spider_error = scraper.handle_spider_error

    def check(failure: Any, request: Request, *others: object) -> Any:
        error = failure.value
        on_failed(request, f"CloseSpider: {error.reason}" if isinstance(error, CloseSpider) else error)
        return handle_spider_error(failure, request, *others)

    scraper.handle_spider_error = check
