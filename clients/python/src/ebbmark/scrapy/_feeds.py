"""Makes Scrapy's feeds (`-o items.jsonl`) survive a crash. The queue never hands out an acknowledged page again."""

from __future__ import annotations

import mmap
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import urlparse

from scrapy.extensions.feedexport import FeedExporter
from w3lib.url import file_uri_to_path

from .._log import log

if TYPE_CHECKING:
    from scrapy.crawler import Crawler

_JSON_LINES = ("jsonlines", "jsonl", "jl")


class Feeds:
    def __init__(self, crawler: Crawler) -> None:
        extensions = crawler.extensions.middlewares if crawler.extensions else ()
        self._exporters = [extension for extension in extensions if isinstance(extension, FeedExporter)]

    def prepare(self, is_resumed: bool) -> None:
        """Raises ValueError if a feed would overwrite the items of an earlier run of this crawl."""
        for exporter in self._exporters:
            feeds: dict[str, dict[str, Any]] = exporter.feeds  # pyright: ignore[reportUnknownMemberType]
            for uri, options in feeds.items():
                _prepare(uri, options, is_resumed)

    def flush(self) -> None:
        """Passes the exported items to the operating system. Raises OSError."""
        for exporter in self._exporters:
            for slot in exporter.slots:
                if slot.file is not None and "postprocessing" not in slot.feed_options:
                    slot.file.flush()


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
