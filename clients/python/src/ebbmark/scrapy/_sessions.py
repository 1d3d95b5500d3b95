"""Reports lost sessions. Cookies stay in one process, but the requests that need them go to any crawler.

A payload only records that its request had cookies. Their values would give the session to each reader of the queue.
"""

from typing import Any

from scrapy import Request
from scrapy.crawler import Crawler
from scrapy.downloadermiddlewares.cookies import CookiesMiddleware

from .._log import log

_MARK = "_had_cookies"
_ADVICE = "if the site needs a login, log in when the spider opens (docs/scrapy.md), and start a new crawl"


class Sessions:
    def __init__(self, crawler: Crawler) -> None:
        assert crawler.engine is not None
        middlewares = crawler.engine.downloader.middleware.middlewares
        self._middlewares = [middleware for middleware in middlewares if isinstance(middleware, CookiesMiddleware)]
        self._lost = 0

    def mark(self, request: Request, payload: dict[str, Any]) -> dict[str, Any]:
        """Returns the payload, with a mark if this crawler would send cookies with the request."""
        return {**payload, _MARK: True} if self._has_cookies(request) else payload

    def check(self, request: Request, payload: dict[str, Any]) -> None:
        """Counts a marked request for which this crawler has no cookies, and warns of the first one."""
        if _MARK not in payload or request.cookies or self._has_cookies(request):
            return
        self._lost += 1
        if self._lost == 1:
            log.warning("fetching %.300s without the cookies that it was queued with; %s", request.url, _ADVICE)

    def report(self) -> None:
        if self._lost > 0:
            log.warning("fetched %d pages without the cookies that they were queued with; %s", self._lost, _ADVICE)

    def _has_cookies(self, request: Request) -> bool:
        if request.meta.get("dont_merge_cookies"):
            return False
        for middleware in self._middlewares:
            # Probes with a request for this URL, because the jar's length would count the cookies of all hosts.
            if (jar := middleware.jars.get(request.meta.get("cookiejar"))) is not None:
                probe = Request(request.url)
                jar.add_cookie_header(probe)
                return "Cookie" in probe.headers
        return False
