"""Makes Scrapy's feeds (`-o items.jsonl`) survive a crash. The queue never hands out an acknowledged page again."""

from __future__ import annotations

import mmap
import re
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import urlparse

from scrapy import Spider, signals
from scrapy.extensions.feedexport import FeedExporter
from w3lib.url import file_uri_to_path

from .._log import log

if TYPE_CHECKING:
    from scrapy.crawler import Crawler

_JSON_LINES = ("jsonlines", "jsonl", "jl")
_PARAMETER = re.compile(r"%\((\w+)\)[-\d.]*[a-z]")
"""A parameter in the address of a feed, such as `%(name)s`."""


class Feeds:
    """Takes over the export of items, because Scrapy only logs the errors of a signal's handlers."""

    def __init__(self, crawler: Crawler, spider: Spider) -> None:
        self._spider = spider
        extensions = crawler.extensions.middlewares if crawler.extensions else ()
        self._exporters = [extension for extension in extensions if isinstance(extension, FeedExporter)]
        for exporter in self._exporters:
            crawler.signals.disconnect(exporter.item_scraped, signals.item_scraped)

    def prepare(self, is_resumed: bool) -> None:
        """Raises ValueError if a feed would overwrite the items of an earlier run of this crawl."""
        for exporter in self._exporters:
            feeds: dict[str, dict[str, Any]] = exporter.feeds  # pyright: ignore[reportUnknownMemberType]
            for uri, options in feeds.items():
                parameters = exporter._get_uri_params(self._spider, options["uri_params"]) if "%(" in uri else {}
                _prepare(_PARAMETER.sub(partial(_fill, parameters), uri), options, is_resumed)

    def export(self, item: object) -> None:
        """Passes an item to the operating system. Raises OSError, or another error if a format cannot hold the item."""
        for exporter in self._exporters:
            exporter.item_scraped(item, self._spider)
            for slot in exporter.slots:
                if slot.file is not None and "postprocessing" not in slot.feed_options:
                    slot.file.flush()


def _fill(parameters: dict[str, Any], match: re.Match[str]) -> str:
    # A spider can still set an attribute when it opens.
    return match[0] % parameters if match[1] in parameters else match[0]


def _prepare(uri: str, options: dict[str, Any], is_resumed: bool) -> None:
    scheme = urlparse(uri).scheme
    # A single letter is a drive of Windows.
    path = Path(file_uri_to_path(uri) if scheme == "file" else uri) if scheme == "file" or len(scheme) < 2 else None
    has_items = is_resumed and path is not None and path.is_file() and path.stat().st_size > 0
    if has_items and options.get("overwrite"):
        raise ValueError(f"{uri} has the items of pages that this crawl will not fetch again; append with -o, not -O")
    is_stream = (path is not None or scheme == "stdout") and "postprocessing" not in options
    if not is_stream or options["format"] not in (*_JSON_LINES, "csv"):
        # The address of a remote feed can hold a password.
        name = uri if path else f"to {scheme}"
        log.warning("the feed %s is complete only after a clean stop; to survive a crash, use -o items.jsonl", name)
    elif has_items and path is not None and options["format"] in _JSON_LINES:
        _drop_torn_line(path)


def _drop_torn_line(path: Path) -> None:
    """A crash can leave half an item, which would spoil the next line. Its page was not acknowledged."""
    with path.open("r+b") as file:
        with mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content:
            size, end = len(content), content.rfind(b"\n") + 1
            is_torn = end < size and content[end : end + 1] == b"{"
        if is_torn:
            file.truncate(end)
