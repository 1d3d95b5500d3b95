"""The scheduler for Scrapy, in crawlers that are processes of their own."""

from __future__ import annotations

import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest
from scrapy import FormRequest, Request, Spider
from support import PATIENCE, REPOSITORY, Server, Site, eventually, programs_of

from ebbmark import Client
from ebbmark._frontier import Feed, Frontier
from ebbmark.scrapy._requests import Form, NoJson

EXAMPLE = programs_of(REPOSITORY / "docs/scrapy.md")["quotes.py"]


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, server: Server, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("EBBMARK_URL", server.url)
    monkeypatch.chdir(tmp_path)
    return tmp_path


@contextmanager
def site_of(links: dict[str, list[str]]) -> Iterator[Site]:
    """The web site that the example crawls."""
    site = Site(links)
    Path("quotes.py").write_text(EXAMPLE.replace("https://quotes.toscrape.com/", site.url))
    try:
        yield site
    finally:
        site.close()


@contextmanager
def crawling(crawl: str, *settings: str) -> Iterator[subprocess.Popen[str]]:
    command = [sys.executable, "-m", "scrapy", "runspider", "quotes.py", "-s", f"EBBMARK_CRAWL={crawl}"]
    command += [part for setting in settings for part in ("-s", setting)]
    crawler = subprocess.Popen(command, stderr=subprocess.PIPE, text=True)
    try:
        yield crawler
    finally:
        crawler.kill()
        crawler.communicate()


def log_of(crawler: subprocess.Popen[str]) -> str:
    log = crawler.communicate(timeout=PATIENCE)[1]
    assert crawler.returncode == 0, log
    assert "ERROR" not in log, log
    return log


def test_two_crawlers_share_a_crawl_and_its_pace(topic: str) -> None:
    pages = [f"/{number}" for number in range(8)]
    with site_of({"/": pages, **{page: ["/", *pages] for page in pages}}) as site:
        pace = "DOWNLOAD_DELAY=0.2"
        with crawling(topic, pace) as one, crawling(topic, pace) as other:
            logs = [log_of(one), log_of(other)]
        # The start request and a link to its page are two requests for Scrapy's own scheduler, too.
        assert Counter(path for path, _, _ in site.fetched) == {"/": 2, **dict.fromkeys(pages, 1)}
        fetched = sorted((asked_at, answered_at) for _, asked_at, answered_at in site.fetched)
        assert min(next_[0] - last[1] for last, next_ in pairwise(fetched)) >= 0.2
        assert all("'finish_reason': 'finished'" in log for log in logs)

        with crawling(topic) as late:
            assert "has no pages left" in log_of(late)
        assert len(site.fetched) == 10


@pytest.mark.parametrize("status", [503, 302])
def test_a_start_request_is_repeated_after_an_error_or_a_redirect(topic: str, status: int) -> None:
    with site_of({"/": ["/1"], "/1": []}) as site:
        site.detours = [(status, "/")] * 2
        with crawling(topic, "DOWNLOAD_DELAY=0") as crawler:
            log_of(crawler)
        assert [path for path, _, _ in site.fetched] == ["/", "/1"]


VARIANTS = """
        for changes in ({}, {"method": "HEAD"}, {"body": b"1"}, {"dont_filter": True}, {"headers": {"a": "1"}}):
            yield response.follow("/1", self.ignore, **changes)

    def ignore(self, response): ...


class ByHeader:
    def fingerprint(self, request):
        return scrapy.utils.request.fingerprint(request, include_headers=["a"])
"""


@pytest.mark.parametrize(("settings", "count"), [([], 5), (["REQUEST_FINGERPRINTER_CLASS=quotes.ByHeader"], 6)])
def test_one_url_can_have_several_requests(topic: str, settings: list[str], count: int) -> None:
    with site_of({"/": [], "/1": []}):
        Path("quotes.py").write_text(Path("quotes.py").read_text() + VARIANTS)
        with crawling(topic, "DOWNLOAD_DELAY=0", "RETRY_ENABLED=0", *settings) as crawler:
            assert f"'scheduler/dequeued/ebbmark': {count}," in log_of(crawler)


def test_a_killed_crawler_loses_no_request(topic: str, is_long: bool) -> None:
    count, lease_seconds = 16, 5 if is_long else 2
    pages = [f"/{number}" for number in range(count)]
    settings = [f"EBBMARK_LEASE_TIME={lease_seconds}", "DOWNLOAD_DELAY=0", f"CONCURRENT_REQUESTS={count}"]
    settings.append(f"CONCURRENT_REQUESTS_PER_DOMAIN={count}")
    with site_of({"/": pages, **{page: [] for page in pages}}) as site:
        site.answers.clear()
        with crawling(topic, *settings) as one:
            eventually(lambda: len(site.held) == count)
            with crawling(topic, *settings) as other:
                eventually(lambda: other.stderr is not None and "Spider opened" in other.stderr.readline())
                one.kill()
                killed_at = time.monotonic()
                eventually(lambda: len(site.held) == 2 * count)
                seconds = time.monotonic() - killed_at
                site.answers.set()
                log_of(other)
        assert Counter(site.held) == dict.fromkeys(pages, 2)
    print(f"{count} requests in flight: all again after {seconds:.1f} s, with a lease time of {lease_seconds} s")
    if is_long:  # The short form may run on a busy machine.
        assert seconds < lease_seconds + 2


def test_a_crawler_stops_leasing_while_its_links_are_not_stored(client: Client, server: Server, topic: str) -> None:
    frontier = Frontier(client, topic)
    server.call("POST", f"{frontier.path_of('a')}/tasks", {"tasks": [{"payload": 1}] * 100})
    feed = Feed(frontier, client.subscriber(f"{topic}/*"), 1, lambda: None, frontier.core.engine.submit)
    link: Future[Any] = Future()
    feed.add(link, print)
    for _ in range(65):
        feed.done(eventually(feed.take))
    frontier.core.engine.start(frontier.counts()).result()  # The client's thread has caught up.
    assert Counter(task["state"] for task in server.tasks(f"{topic}/a")) == {"leased": 65, "ready": 35}
    frontier.core.engine.submit(link.set_result, {"id": "1", "deduplicated": False})
    eventually(feed.take)


def test_a_crawl_ends_without_a_pause(
    client: Client, server: Server, topic: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ebbmark._frontier._PAUSE_SECONDS", 2 * PATIENCE)
    frontier = Frontier(client, topic)
    server.call("POST", f"{frontier.path_of('a')}/tasks", {"tasks": [{"payload": 1}]})
    feed = Feed(frontier, client.subscriber(f"{topic}/*"), 1, lambda: None, frontier.core.engine.submit)
    feed.watch()
    held = eventually(feed.take)
    assert not feed.is_over
    feed.done(held)
    eventually(lambda: feed.is_over)


class Shop(Spider):
    name = "shop"

    def parse_item(self, response: object) -> None: ...


def test_requests_come_back_as_they_were() -> None:
    spider = Shop()
    form = Form(spider)
    plain = Request(
        "http://example.org/ü?q=1",
        callback=spider.parse_item,
        headers={"Referer": "http://example.org/", "X-Bytes": b"\xff\x00"},
        body=b"\x00\xff",
        method="PUT",
        cookies={"session": "1"},
        meta={"depth": 2, "pair": (1, b"2"), "$own": [None, {3: 4.5}]},
        cb_kwargs={"page": 1},
        priority=-7,
        flags=["cached"],
    )
    for request in (plain, FormRequest("http://example.org/", formdata={"a": "b"}, errback=spider.parse_item)):
        copy = form.read(form.write(request))
        assert type(copy) is type(request)
        assert copy.to_dict(spider=spider) == request.to_dict(spider=spider)


@pytest.mark.parametrize(
    "request_",
    [Request("http://a/", callback=print), Request("http://a/", meta={"when": object()})],
)
def test_requests_that_json_cannot_hold(request_: Request) -> None:
    with pytest.raises(NoJson):
        Form(Shop()).write(request_)


@pytest.mark.parametrize("value", ["object()", "'x' * 1_100_000"])
def test_requests_that_the_server_cannot_hold_stay_in_memory(topic: str, value: str) -> None:
    pages = ["/1", "/2"]
    with site_of({"/": pages, "/1": [], "/2": []}) as site:
        Path("quotes.py").write_text(
            Path("quotes.py").read_text().replace("a[href^='/']\"", f"a[href^='/']\", meta=dict(a={value})")
        )
        with crawling(topic, "DOWNLOAD_DELAY=0") as crawler:
            log = log_of(crawler)
        assert "stays in memory" in log
        assert "'scheduler/unserializable': 2" in log
        assert sorted(path for path, _, _ in site.fetched) == ["/", *pages]
