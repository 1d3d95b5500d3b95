"""A download slot is Scrapy's name for the requests that share a pace. Each slot is a topic.

Scrapy writes a request's host into `meta` as its slot, and a redirect to another host inherits that slot. This
module resets it. In the wrong topic, the request would escape the rate limit and deduplication of its own host.
"""

from scrapy import Request
from scrapy.utils.httpobj import urlparse_cached

_SLOT = "download_slot"
_DEFAULT_SLOT = "_ebbmark_default_slot"


def mark_default_slot(request: Request) -> None:
    """Records that Scrapy, and not the spider, will choose the request's slot. Call this before the download."""
    if request.meta.get(_SLOT) is None:
        request.meta[_DEFAULT_SLOT] = urlparse_cached(request).hostname


def drop_inherited_slot(request: Request) -> None:
    if request.meta.pop(_DEFAULT_SLOT, None) == request.meta.get(_SLOT):
        request.meta.pop(_SLOT, None)


def slot_of(request: Request) -> str:
    return str(request.meta.get(_SLOT) or urlparse_cached(request).hostname or "-")
