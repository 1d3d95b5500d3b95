"""Reports temporary redirects, and error pages that redirect.

A page that redirects counts as done, even if its target is a duplicate, offsite, a maintenance page or a login form.
Only a person can tell an outage from a real answer.
"""

from collections.abc import Callable, Collection
from weakref import WeakKeyDictionary

from scrapy import Request
from scrapy.http import Response

from .._log import log
from ._failures import FINAL

_REFRESH = "meta refresh"
_TEMPORARY = (302, 303, 307, _REFRESH)


class TemporaryRedirects:
    def __init__(self, in_progress: Collection[Request], on_failed: Callable[[Request, object], None]) -> None:
        self._in_progress = in_progress
        self._on_failed = on_failed
        self._errors: WeakKeyDictionary[Request, int] = WeakKeyDictionary()
        """The status of each page that got an error. Scrapy follows its meta refresh before it looks at the status."""
        self._count = 0
        self._example = ""

    def on_response(self, response: Response, request: Request) -> None:
        """Records an error status. Receives the signal `response_downloaded`, which comes before any middleware."""
        if response.status >= 400 and response.status not in FINAL:
            self._errors[request] = response.status

    def on_request(self, request: Request) -> None:
        """Counts a temporary redirect, or fails an error page that redirects by a meta refresh.

        Receives the signal `request_scheduled`, which comes before any filter.
        """
        reasons, sources = request.meta.get("redirect_reasons"), request.meta.get("redirect_urls")
        if not (reasons and sources and reasons[-1] in _TEMPORARY):
            return
        # Requires the redirecting page to be in progress. Retries and some links only copy a redirect's `meta`.
        pages = [page for page in self._in_progress if page.url == sources[-1]]
        failed = next((page for page in pages if page in self._errors), None)
        if failed is not None and reasons[-1] == _REFRESH:
            self._on_failed(failed, f"status {self._errors[failed]}, with a meta refresh")
        elif pages:
            self._count += 1
            self._example = f"{sources[-1]:.300} to {request.url:.300}"
            log.info("temporary redirect: %s", self._example)

    def report(self) -> None:
        if self._count > 0:
            log.warning(
                "%d pages count as done after a temporary redirect, such as %s; "
                "if the site was down or wanted a login, start a new crawl",
                self._count,
                self._example,
            )
