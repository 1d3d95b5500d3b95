"""Makes Scrapy's feeds (`-o items.jsonl`) survive a crash. The queue never hands out an acknowledged page again."""

import codecs
import csv
import mmap
import re
from collections.abc import Iterable, Mapping
from functools import partial
from pathlib import Path
from typing import Any, cast
from urllib.parse import urlparse

from itemadapter import ItemAdapter
from scrapy import Spider, signals
from scrapy.crawler import Crawler
from scrapy.exporters import CsvItemExporter
from scrapy.extensions.feedexport import FeedExporter
from w3lib.url import file_uri_to_path

from .._log import log

_EXTENSION = "scrapy.extensions.feedexport.FeedExporter"
_JSON_LINES = ("jsonlines", "jsonl", "jl")
_PARAMETER = re.compile(r"%\((\w+)\)[-\d.]*[a-z]")
"""A parameter in the address of a feed, such as `%(name)s`."""
_TIME = re.compile(r"%\((batch_)?time\)")
_DOCUMENTS = ("json", "xml")
"""Formats with one root element. A file with two of them cannot be parsed."""


class _Header(list[str]):
    """The columns of a feed, if they come from its file and not from the settings."""


class Feeds:
    """Takes over the export of items, because Scrapy only logs the errors of a signal's handlers."""

    def __init__(self, crawler: Crawler, spider: Spider) -> None:
        self._spider = spider
        self._settings = crawler.settings
        self._dropped_fields: set[str] = set()
        extensions = crawler.extensions.middlewares if crawler.extensions else ()
        self._exporters = [extension for extension in extensions if isinstance(extension, FeedExporter)]
        for exporter in self._exporters:
            crawler.signals.disconnect(exporter.item_scraped, signals.item_scraped)

    def prepare(self, is_resumed: bool) -> None:
        """Raises ValueError if a feed cannot work, or would spoil the items of an earlier run of this crawl."""
        is_enabled = self._settings.getwithbase("EXTENSIONS").get(_EXTENSION) is not None
        if is_enabled and self._settings["FEEDS"] and not self._exporters:
            raise ValueError("Scrapy has turned off the feeds, so the items would be lost; its log above says why")
        for exporter in self._exporters:
            feeds: dict[str, dict[str, Any]] = exporter.feeds  # pyright: ignore[reportUnknownMemberType]
            for template, options in feeds.items():
                parameters = exporter._get_uri_params(self._spider, options["uri_params"]) if "%(" in template else {}
                uri = _PARAMETER.sub(partial(_fill, parameters), template)
                if is_resumed:
                    _check_upload(template, options)
                    _continue_file(uri, options, exporter)
                if not _survives_crash(uri, options):
                    # The address of a remote feed can hold a password.
                    name = uri if _path_of(uri) else f"to {urlparse(uri).scheme}"
                    advice = "to survive a crash, use -o items.jsonl"
                    log.warning("the feed %s is complete only after a clean stop; %s", name, advice)
            if is_resumed:
                _continue_later_files(exporter)

    async def export(self, item: object) -> None:
        """Writes an item to all feeds, and flushes them. Raises OSError, or another error if a format refuses it."""
        for exporter in self._exporters:
            if len(exporter.slots) < len(exporter.feeds):  # pyright: ignore[reportUnknownMemberType, reportUnknownArgumentType]
                raise OSError("Scrapy could not open the feed; its log above says why")
            # A slot is an open feed file. When an item fills a batch, `item_scraped` replaces that slot with a new one.
            # The copy keeps the old slot for the flush below, because Scrapy closes it in the background.
            earlier = list(exporter.slots)
            await exporter.item_scraped(item, self._spider)
            # Includes the new slots: another item may have replaced a slot while this one waited for Scrapy's lock.
            for slot in dict.fromkeys([*earlier, *exporter.slots]):
                if slot._skipped:
                    raise OSError("the feed's file exists, and its mode is 'create'; set the mode to 'append'")
                if slot.file is not None and "postprocessing" not in slot.feed_options and not slot.file.closed:
                    slot.file.flush()
                self._warn_of_dropped_fields(slot, item)

    def _warn_of_dropped_fields(self, slot: Any, item: object) -> None:
        """Warns of fields without a column in a resumed CSV file. Scrapy warns only if it chose the columns itself."""
        columns = slot.feed_options["fields"]
        if not isinstance(columns, _Header) or not slot.filter.accepts(item):
            return
        fields: set[str] = set(cast("Any", ItemAdapter(item)).field_names())
        if dropped := fields.difference(columns, self._dropped_fields):
            self._dropped_fields |= dropped
            advice = "set FEED_EXPORT_FIELDS, and name another file with -o"
            log.warning("dropping the fields %s, for which %s has no column; %s", sorted(dropped), slot.uri, advice)


def _fill(parameters: dict[str, Any], match: re.Match[str]) -> str:
    # Leaves an unknown parameter as it is, because the spider can still set that attribute when it opens.
    return match[0] % parameters if match[1] in parameters else match[0]


def _check_upload(template: str, options: dict[str, Any]) -> None:
    """Raises ValueError if an upload would replace an earlier run's file, as even an empty run's upload does."""
    scheme = urlparse(template).scheme
    replaces = scheme in ("s3", "gs") or (scheme in ("ftp", "ftps") and options.get("overwrite", True))
    if replaces and not _TIME.search(template) and not options["uri_params"]:
        raise ValueError(
            f"the feed to {scheme} may have the items of pages that this crawl will not fetch again; "
            f"give each run its own file, for example {scheme}://…/items-%(time)s.jsonl"
        )


def _path_of(uri: str) -> Path | None:
    scheme = urlparse(uri).scheme
    # A single letter is a drive of Windows.
    return Path(file_uri_to_path(uri)) if scheme == "file" else Path(uri) if len(scheme) < 2 else None


def _survives_crash(uri: str, options: dict[str, Any]) -> bool:
    is_stream = (_path_of(uri) is not None or urlparse(uri).scheme == "stdout") and "postprocessing" not in options
    # Batched CSV cannot be resumed: its files share their options, so the header cannot be turned off for just one.
    is_table = options["format"] == "csv" and not options["batch_item_count"]
    return is_stream and (is_table or options["format"] in _JSON_LINES)


def _continue_later_files(exporter: Any) -> None:
    """Checks each file right before Scrapy opens it. Names of batches and late parameters are unknown until then."""
    new_slot = exporter._start_new_batch

    def new_checked_slot(*arguments: object, **options: object) -> object:
        slot = new_slot(*arguments, **options)
        start = slot.start_exporting

        async def check_and_start() -> None:
            if slot.file is None:
                try:
                    _continue_file(slot.uri, slot.feed_options, exporter)
                except ValueError as error:
                    raise OSError(str(error)) from None  # An OSError stops the crawler, not only the page.
            await start()

        slot.start_exporting = check_and_start
        return slot

    exporter._start_new_batch = new_checked_slot


def _continue_file(uri: str, options: dict[str, Any], exporter: FeedExporter) -> None:
    """Repairs the file of an earlier run, if there is one. Raises ValueError if this run would spoil it."""
    path = _path_of(uri)
    if path is None or not path.is_file() or path.stat().st_size == 0:
        return
    if options.get("overwrite"):
        raise ValueError(f"{uri} has the items of pages that this crawl will not fetch again; append with -o, not -O")
    if options["format"] in _DOCUMENTS:
        raise ValueError(f"{uri} is a complete document, and appending would spoil it; name another file with -o")
    if "postprocessing" in options:
        raise ValueError(f"a crash may have torn {uri}, so new items would be unreadable; name another file with -o")
    if options["format"] == "csv" and options["batch_item_count"]:
        raise ValueError(f"{uri} would get a second header; give each run its own files, with %(batch_time)s")
    if not _survives_crash(uri, options):
        return
    if options["format"] != "csv":
        _drop_torn_line(path)
    elif (is_stock := exporter.exporters.get("csv") is CsvItemExporter) or options["fields"]:
        _continue_table(path, options, is_stock)
    else:
        raise ValueError(
            f"the columns of {uri} are unknown, because it has an exporter of its own; "
            "set FEED_EXPORT_FIELDS, or name another file with -o"
        )


def _continue_table(path: Path, options: dict[str, Any], is_stock: bool) -> None:
    """Prepares a CSV file for appending: drops a torn row, reuses the file's columns, and turns off the header.

    Scrapy would append a second header, and order the columns as the next item has them.
    """
    arguments: dict[str, Any] = options["item_export_kwargs"]
    dialect = {name: value for name, value in arguments.items() if name == "dialect" or hasattr(csv.excel, name)}
    encoding = options["encoding"] or "utf-8"
    if is_stock and not dialect and codecs.lookup(encoding).name.startswith("utf-8"):
        _drop_torn_row(path)
    elif not _ends_with_line_end(path):
        raise ValueError(f"{path} ends inside a row; delete that row, or name another file with -o")
    if path.stat().st_size == 0:
        return
    if not arguments.get("include_headers_line", True):
        if not options["fields"]:
            log.warning("%s has no header, so its new rows may have other columns; set FEED_EXPORT_FIELDS", path)
        return
    with path.open(encoding=encoding, newline="") as file:
        first, *others = next(csv.reader(file, **dialect)) or [""]
    header = _Header([first.removeprefix("\ufeff"), *others])
    if options["fields"]:
        _check_header(path, header, options["fields"])
    else:
        options["fields"] = header
    options["item_export_kwargs"] = {**arguments, "include_headers_line": False}


def _check_header(path: Path, header: list[str], fields: Mapping[str, str] | Iterable[str]) -> None:
    """Raises ValueError if the header does not match the fields. Ignores delimiters: exporters can choose any."""
    titles = list(cast("Iterable[str]", fields.values()) if isinstance(fields, Mapping) else fields)
    found, wanted = (re.findall(r"\w+", " ".join(names).lower()) for names in (header, titles))
    if found != wanted:
        advice = "restore its fields, or name another file with -o"
        raise ValueError(f"{path} has the columns {header}, but the feed has {titles}; {advice}")


def _ends_with_line_end(path: Path) -> bool:
    with path.open("rb") as file:
        file.seek(max(0, path.stat().st_size - 4))
        # UTF-16 and UTF-32 can have zeros after the byte of the line end.
        return file.read().rstrip(b"\0").endswith((b"\n", b"\r"))


def _drop_torn_row(path: Path) -> None:
    """Truncates a CSV row that a crash left half-written. A row ends at the first line end outside of quotes."""
    with path.open("r+b") as file:
        size = end = quotes = 0
        line = b""
        for line in file:
            size += len(line)
            quotes += line.count(b'"')
            if quotes % 2 == 0 and line.endswith(b"\n"):
                end = size
        if end < size and line.endswith(b"\n"):
            # This may be a torn quoted field, or a stray quote with valid rows after it. So it deletes nothing.
            raise ValueError(
                f"{path} ends inside a quoted field; name another file with -o, "
                f"or drop its last row if a crash has torn it: truncate -s {end} {path}"
            )
        file.truncate(end)


def _drop_torn_line(path: Path) -> None:
    """Truncates a JSON line that a crash left half-written. Its page was not acknowledged, so the item comes again."""
    with path.open("r+b") as file:
        with mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content:
            end = content.rfind(b"\n") + 1
            is_torn = content[end : end + 4].removeprefix(codecs.BOM_UTF8).startswith(b"{")
        if is_torn:
            file.truncate(end)
    if not is_torn and not _ends_with_line_end(path):
        raise ValueError(f"{path} ends inside a line; delete that line, or name another file with -o")
