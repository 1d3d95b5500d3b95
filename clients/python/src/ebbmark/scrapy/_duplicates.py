"""Decides which requests are the same. The server filters by message id, and a cache saves most of those calls."""

import hashlib
import json
from collections import Counter, OrderedDict
from typing import Any
from weakref import WeakKeyDictionary

from scrapy import Request
from scrapy.utils.request import RequestFingerprinter, RequestFingerprinterProtocol

from .. import _wire as wire

_CACHED_KEYS = 50_000
_STARTED = "_ebbmark_started"
"""Marks a start request that Scrapy has dequeued. Its retries and redirects copy `meta`, but are not start requests."""
_SKIP_ONCE = "skip_dupefilter_once"
"""Scrapy marks a retry with this. It acts like `dont_filter`, but the request's redirects must not inherit it."""


def is_start(request: Request) -> bool:
    """Whether a request comes straight from the spider's `start`."""
    return bool(request.meta.get("is_start_request")) and _STARTED not in request.meta


def _is_filtered(request: Request) -> bool:
    return not (request.dont_filter or request.meta.get(_SKIP_ONCE))


def _stable_part(payload: dict[str, Any]) -> dict[str, Any]:
    """Omits the values that Scrapy chooses anew in each run: the ids of requests, and the end of a delay."""
    stable = {name: value for name, value in payload.items() if name not in ("id", "parent_id")}
    if "meta" in stable:
        stable["meta"] = {name: value for name, value in stable["meta"].items() if name != "_delay_deadline"}
    return stable


class _Source:
    """Gives message ids to the `dont_filter` requests of one source: a spider's `start`, or one attempt at a page.

    A source that runs again gives the same ids. But its own requests are never duplicates of each other: they may
    differ only in their cookie jars, or not at all.
    """

    def __init__(self, name: str) -> None:
        self._name = name
        self._counts: Counter[bytes] = Counter()
        """How often each request has occurred. Never evicted, because a restarted count would repeat a message id."""

    def next_id(self, payload: dict[str, Any]) -> str:
        key = hashlib.sha256(json.dumps([self._name, _stable_part(payload)]).encode()).digest()
        self._counts[key] += 1
        return f"unfiltered:{key.hex()}:{self._counts[key]}"


class Duplicates:
    def __init__(self, fingerprinter: RequestFingerprinterProtocol) -> None:
        self._fingerprinter = fingerprinter
        self._has_plain_fingerprints = type(fingerprinter) is RequestFingerprinter
        self._latest_keys: OrderedDict[str, None] = OrderedDict()
        self._start = _Source("start")
        self._pages: WeakKeyDictionary[Request, _Source] = WeakKeyDictionary()
        """For each page in progress, the source of its links' ids."""
        self._links: WeakKeyDictionary[Request, _Source] = WeakKeyDictionary()
        """For each `dont_filter` link, its page's source. Without ids, a retried page would queue its links twice."""

    def is_known(self, request: Request) -> bool:
        """Records a request, and returns whether this crawler has seen it recently."""
        if not _is_filtered(request):
            return False
        # Uses the URL as the key of a plain GET. Most links are duplicates, and their fingerprints took 7% of a crawl.
        is_link = request.method == "GET" and not request.body and "verbatim_url" not in request.meta
        key = request.url.partition("#")[0] if is_link and self._has_plain_fingerprints else self._fingerprint(request)
        is_known = key in self._latest_keys
        self._latest_keys[key] = None
        if len(self._latest_keys) > _CACHED_KEYS:
            self._latest_keys.popitem(last=False)
        return is_known

    def check_url(self, request: Request) -> None:
        """Raises ValueError if the URL has no fingerprint. Scrapy caches the result for `message_id`."""
        if _is_filtered(request):
            self._fingerprint(request)

    def message_id(self, request: Request, payload: dict[str, Any]) -> str | None:
        if _is_filtered(request):
            return self._fingerprint(request)
        source = self._start if is_start(request) else self._links.pop(request, None)
        return source.next_id(payload) if source else None

    def mark_started(self, request: Request, task: wire.LeasedTask) -> None:
        self._pages[request] = _Source(f"{task['topic']} {task['id']} {task['enqueuedAt']}")
        request.meta.pop(_SKIP_ONCE, None)
        if request.meta.get("is_start_request"):
            request.meta[_STARTED] = True

    def mark_link(self, link: Request, page: Request | None) -> None:
        if not _is_filtered(link) and page is not None and page in self._pages:
            self._links[link] = self._pages[page]

    def _fingerprint(self, request: Request) -> str:
        return self._fingerprinter.fingerprint(request).hex()
