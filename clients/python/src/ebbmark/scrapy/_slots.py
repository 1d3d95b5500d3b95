"""A download slot is Scrapy's name for the requests that share a pace. Each slot is a topic.

Scrapy writes the host of a request into its `meta`, and a redirect to another host inherits it. In that topic, the
request would escape the pace and the message ids of its own host.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from scrapy.utils.httpobj import urlparse_cached

if TYPE_CHECKING:
    from scrapy import Request

_SLOT = "download_slot"
_DEFAULT_SLOT = "_ebbmark_default_slot"


def mark_default_slot(request: Request) -> None:
    """Call this before the download. It records that the slot will be Scrapy's choice, and not the spider's."""
    if request.meta.get(_SLOT) is None:
        request.meta[_DEFAULT_SLOT] = urlparse_cached(request).hostname


def drop_inherited_slot(request: Request) -> None:
    if request.meta.pop(_DEFAULT_SLOT, None) == request.meta.get(_SLOT):
        request.meta.pop(_SLOT, None)


def slot_of(request: Request) -> str:
    return str(request.meta.get(_SLOT) or urlparse_cached(request).hostname or "-")
