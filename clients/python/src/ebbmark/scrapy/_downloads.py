"""Finds the downloads that have failed for good. Scrapy has no signal for them, and a `CrawlSpider` hides them."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from scrapy.exceptions import IgnoreRequest, StopDownload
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
