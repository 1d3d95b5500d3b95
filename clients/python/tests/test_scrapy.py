"""The scheduler for Scrapy, in crawlers that are processes of their own."""

import json
import signal
import socket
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
from urllib.parse import urlparse

import pytest
from scrapy import Request
from scrapy.utils.request import RequestFingerprinter
from support import PATIENCE, REPOSITORY, Server, Site, eventually, programs_of

from ebbmark import Client
from ebbmark._frontier import Frontier
from ebbmark.scrapy._duplicates import Duplicates
from ebbmark.scrapy._prefetcher import Prefetcher

PROGRAMS = programs_of(REPOSITORY / "docs/scrapy.md")


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, server: Server, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("EBBMARK_URL", server.url)
    monkeypatch.chdir(tmp_path)
    return tmp_path


@contextmanager
def site_of(links: dict[str, list[str]]) -> Iterator[Site]:
    """The web site that the examples crawl."""
    site = Site(links)
    for name, text in PROGRAMS.items():
        text = text.replace("https://quotes.toscrape.com/", site.url).replace("https://docs.example.org/", site.url)
        Path(name).write_text(text.replace("docs.example.org", "127.0.0.1"))
    try:
        yield site
    finally:
        site.close()


@contextmanager
def crawling(crawl: str, *settings: str, run: str = "quotes.py") -> Iterator[subprocess.Popen[str]]:
    command = [sys.executable, "-m", "scrapy", "runspider", *run.split(), "-s", f"EBBMARK_CRAWL={crawl}"]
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


@pytest.mark.parametrize("is_start", [True, False])
def test_a_second_run_skips_start_requests_aloud_unless_they_are_new_work(topic: str, is_start: bool) -> None:
    pages = [f"/{number}" for number in range(30)]
    with site_of({page: [] for page in pages}) as site:
        start = f"""
    async def start(self):
        for page in {pages}:
            await self.crawler.signals.wait_for(scrapy.signals.scheduler_empty)
            yield scrapy.Request({site.url!r} + page[1:], dont_filter=True, meta={{"is_start_request": {is_start}}})
"""
        Path("quotes.py").write_text(Path("quotes.py").read_text() + start)
        for run in range(2):
            with crawling(topic, "DOWNLOAD_DELAY=0") as crawler:
                assert log_of(crawler).count("skipping the start requests") == (run if is_start else 0)
    assert Counter(path for path, _, _ in site.fetched) == dict.fromkeys(pages, 1 if is_start else 2)


@pytest.mark.parametrize("status", [503, 302])
def test_a_start_request_is_repeated_after_an_error_or_a_redirect(topic: str, status: int) -> None:
    with site_of({"/": ["/1"], "/1": []}) as site:
        site.detours = [(status, "/")] * 2
        with crawling(topic, "DOWNLOAD_DELAY=0") as crawler:
            log_of(crawler)
        assert [path for path, _, _ in site.fetched] == ["/", "/1"]


@pytest.mark.parametrize(
    ("status", "target"),
    [(302, "/maintenance"), (307, "http://status.invalid/"), (301, "/maintenance"), (200, "refresh:/maintenance")],
)
def test_a_crawler_warns_of_temporary_redirects(topic: str, status: int, target: str) -> None:
    with site_of({"/maintenance": []}) as site:
        site.detours = [(status, target)] * 3
        start = "\n    allowed_domains = ['127.0.0.1']\n\n    async def start(self):\n"
        start += "".join(f"        yield scrapy.Request({site.url + page!r})\n" for page in "abc")
        Path("quotes.py").write_text(Path("quotes.py").read_text() + start)
        with crawling(topic, "DOWNLOAD_DELAY=0") as crawler:
            log = log_of(crawler)
    assert log.count("3 pages count as done after a temporary redirect") == (status != 301)


@pytest.mark.parametrize("status", [503, 403])
def test_an_error_page_with_a_meta_refresh_becomes_a_dead_letter(server: Server, topic: str, status: int) -> None:
    with site_of({"/": [], "/maintenance": []}) as site:
        site.detours = [(status, "refresh:/maintenance")]
        with crawling(topic, "DOWNLOAD_DELAY=0") as crawler:
            assert "1 pages failed and are dead letters" in log_of(crawler)
    dead = [task for task in server.tasks(f"{topic}/127.0.0.1") if task["state"] == "dead"]
    assert [task["reason"] for task in dead] == [f"status {status}, with a meta refresh"]


def test_a_page_that_robots_txt_forbids_becomes_a_dead_letter(server: Server, topic: str) -> None:
    with site_of({"/": ["/1"], "/1": []}) as site:
        site.robots = "User-agent: *\nDisallow: /1"
        with crawling(topic, "DOWNLOAD_DELAY=0", "ROBOTSTXT_OBEY=1") as crawler:
            assert "1 pages failed and are dead letters" in log_of(crawler)
    dead = [task for task in server.tasks(f"{topic}/127.0.0.1") if task["state"] == "dead"]
    assert [task["reason"] for task in dead] == ["Forbidden by robots.txt"]


def test_equal_start_requests_differ_in_their_ids_however_many_others_lie_between() -> None:
    duplicates = Duplicates(RequestFingerprinter())
    start = Request("http://a/", dont_filter=True, meta={"is_start_request": True})
    ids = [duplicates.message_id(start, {"body": body}) for body in ("poll", *range(50_001), "poll")]
    assert len(set(ids)) == len(ids)


@pytest.mark.parametrize(("meta", "slot"), [("{}", "localhost"), ("{'download_slot': 'own'}", "own")])
def test_a_redirect_joins_its_host_unless_the_spider_chose_a_slot(
    server: Server, topic: str, meta: str, slot: str
) -> None:
    with site_of({"/1": []}) as site:
        site.detours = [(302, site.url.replace("127.0.0.1", "localhost") + "1")]
        start = f"\n    async def start(self):\n        yield scrapy.Request(self.start_urls[0], meta={meta})\n"
        Path("quotes.py").write_text(Path("quotes.py").read_text() + start)
        with crawling(topic, "DOWNLOAD_DELAY=0") as crawler:
            log_of(crawler)
    assert any(task["payload"]["url"].endswith("/1") for task in server.tasks(f"{topic}/{slot}"))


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


CHAIN = """
    async def parse(self, response):
        import asyncio, os, signal
        for link in response.follow_all(css="a", dont_filter=True, meta=response.meta | {"delay": 0.01}):
            yield link
        open(f"parsed{response.url[-1]}".rstrip("/"), "w").close()
        if response.url.endswith("/1") and not os.path.exists("killed"):
            while not os.path.exists("parsed2"):
                await asyncio.sleep(0.01)
            open("killed", "w").close()
            os.kill(os.getpid(), signal.SIGKILL)
"""


def test_a_repeated_page_does_not_repeat_its_unfiltered_links(server: Server, topic: str) -> None:
    with site_of({"/": ["/1"], "/1": ["/2"], "/2": ["/3", "/3"], "/3": []}):
        Path("quotes.py").write_text(Path("quotes.py").read_text() + CHAIN)
        with crawling(topic, "EBBMARK_LEASE_TIME=2", "DOWNLOAD_DELAY=0") as crawler:
            assert crawler.wait(PATIENCE) < 0
        with crawling(topic, "DOWNLOAD_DELAY=0") as crawler:
            log_of(crawler)
    paths = [urlparse(task["payload"]["url"]).path for task in server.tasks(f"{topic}/127.0.0.1")]
    assert sorted(paths) == ["/", "/1", "/2", "/3", "/3"]


REFETCH = """
    async def parse(self, response):
        await self.crawler.engine.download_async(response.request)
        # The scheduler looks for pages that have ended.
        self.crawler.engine._slot.scheduler.has_pending_requests()
        raise ValueError("no item")
"""


def test_a_page_that_downloads_its_own_request_again_stays_in_progress(server: Server, topic: str) -> None:
    with site_of({"/": []}):
        Path("quotes.py").write_text(Path("quotes.py").read_text() + REFETCH)
        with crawling(topic) as crawler:
            crawler.communicate(timeout=PATIENCE)
    assert [task["state"] for task in server.tasks(f"{topic}/127.0.0.1")] == ["dead"]


def test_a_crawler_stops_leasing_while_its_links_are_not_stored(client: Client, server: Server, topic: str) -> None:
    frontier = Frontier(client, topic)
    server.call("POST", f"{frontier.path_of('a')}/tasks", {"tasks": [{"payload": 1}] * 100})
    feed = Prefetcher(frontier, client.subscriber(f"{topic}/*"), 1, lambda: None, frontier.core.engine.submit)
    link: Future[Any] = Future()
    feed.add(link, print)
    for _ in range(65):
        feed.done(eventually(feed.take))
    frontier.core.engine.start(frontier.counts()).result()  # The client's thread has caught up.
    assert Counter(task["state"] for task in server.tasks(f"{topic}/a")) == {"leased": 65, "ready": 35}
    frontier.core.engine.submit(link.set_result, {"id": "1", "deduplicated": False})
    eventually(feed.take)


def test_a_request_that_is_cancelled_after_its_prefetch_is_skipped(client: Client, server: Server, topic: str) -> None:
    frontier = Frontier(client, topic)
    feed = Prefetcher(frontier, client.subscriber(f"{topic}/*"), 2, lambda: None, frontier.core.engine.submit)
    assert feed.take() is None
    path = f"{frontier.path_of('a')}/tasks"
    server.call("POST", path, {"tasks": [{"payload": "cancelled"}, {"payload": "kept"}]})
    eventually(lambda: len(feed._arrived) == 2)
    server.call("DELETE", f"{path}/{feed._arrived[0].task['id']}")
    assert feed._arrived[0].signal.wait(PATIENCE)
    assert eventually(feed.take).task["payload"] == "kept"


def test_a_crawl_ends_without_a_pause(
    client: Client, server: Server, topic: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ebbmark.scrapy._prefetcher._PAUSE_SECONDS", 2 * PATIENCE)
    frontier = Frontier(client, topic)
    server.call("POST", f"{frontier.path_of('a')}/tasks", {"tasks": [{"payload": 1}]})
    feed = Prefetcher(frontier, client.subscriber(f"{topic}/*"), 1, lambda: None, frontier.core.engine.submit)
    feed.watch()
    held = eventually(feed.take)
    assert not feed.is_over
    feed.done(held)
    eventually(lambda: feed.is_over)


def urls_in(feed: str) -> list[str]:
    return sorted(urlparse(json.loads(line)["url"]).path for line in Path(feed).read_text().splitlines())


def change(program: str, old: str, new: str) -> None:
    text = Path(program).read_text()
    assert old in text
    Path(program).write_text(text.replace(old, new))


def test_a_killed_crawl_spider_keeps_its_requests_and_its_feed(server: Server, topic: str) -> None:
    settings = ("EBBMARK_LEASE_TIME=2", "DOWNLOAD_DELAY=0")
    with site_of({"/": ["/1", "/2"], "/1": [], "/2": []}) as site:
        site.answers.clear()
        with crawling(topic, *settings, run="manual.py -o items.jsonl"):
            eventually(lambda: site.held and "done" in [task["state"] for task in server.tasks(f"{topic}/127.0.0.1")])
        site.answers.set()
        assert urls_in("items.jsonl") == ["/"]
        with crawling(topic, *settings, run="manual.py -a stem=items -O %(stem)s.jsonl") as crawler:
            assert "append with -o, not -O" in crawler.communicate(timeout=PATIENCE)[1]
        with open("items.jsonl", "a") as feed:
            feed.write('{"url": "torn')
        with crawling(topic, *settings, run="manual.py -o items.jsonl -o items.json") as crawler:
            log = log_of(crawler)
        assert urls_in("items.jsonl") == ["/", "/1", "/2"]
        assert log.count("is complete only after a clean stop") == 1


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_no_item_is_appended_to_a_torn_line(server: Server, topic: str, encoding: str) -> None:
    kept, torn = '{"url": "kept"}\n'.encode(encoding), '{"url": "torn'.encode(encoding)
    Path("items.jsonl").write_bytes(kept + torn)
    with site_of({"/": []}) as site:
        path = f"/v1/topics/{topic.replace('/', '%2F')}%2F127.0.0.1/tasks"
        server.call("POST", path, {"tasks": [{"payload": {"url": site.url}}]})
        with crawling(topic, f"FEED_EXPORT_ENCODING={encoding}", run="quotes.py -o items.jsonl") as crawler:
            log = crawler.communicate(timeout=PATIENCE)[1]
    after = Path("items.jsonl").read_bytes()
    if encoding == "utf-16":
        assert "ends inside a line" in log and after == kept + torn
    else:
        assert [json.loads(line)["url"] for line in after.splitlines()] == ["kept", site.url, site.url]


def test_a_resumed_crawl_continues_its_table(server: Server, topic: str) -> None:
    with site_of({"/": []}) as site:
        path = f"/v1/topics/{topic.replace('/', '%2F')}%2F127.0.0.1/tasks"
        server.call("POST", path, {"tasks": [{"payload": {"url": site.url}}]})
        Path("items.csv").write_bytes(b'url,title\r\nold,"two\r\nlines"\r\ntorn,"one\r\ntw')
        with crawling(topic, "DOWNLOAD_DELAY=0", run="quotes.py -o items.csv") as crawler:
            log_of(crawler)
        assert Path("items.csv").read_text() == 'url,title\nold,"two\nlines"\n' + f"{site.url},/\n" * 2


def test_a_resumed_table_refuses_other_columns_and_warns_of_dropped_fields(server: Server, topic: str) -> None:
    with site_of({"/": []}) as site:
        path = f"/v1/topics/{topic.replace('/', '%2F')}%2F127.0.0.1/tasks"
        server.call("POST", path, {"tasks": [{"payload": {"url": site.url}}]})
        Path("items.csv").write_text("\ufeffurl\nold\n")
        with crawling(topic, "FEED_EXPORT_FIELDS=title,url", run="quotes.py -o items.csv") as crawler:
            assert (
                "has the columns ['url'], but the feed has ['title', 'url']" in crawler.communicate(timeout=PATIENCE)[1]
            )
        with crawling(topic, "DOWNLOAD_DELAY=0", run="quotes.py -o items.csv") as crawler:
            assert log_of(crawler).count("dropping the fields ['title']") == 1
        assert Path("items.csv").read_text() == "\ufeffurl\nold\n" + f"{site.url}\n" * 2


def test_a_crawler_warns_that_it_ignores_a_filter_of_duplicates(topic: str) -> None:
    with site_of({"/": []}):
        with crawling(topic, "DUPEFILTER_CLASS=scrapy.dupefilters.BaseDupeFilter") as crawler:
            assert "ignoring DUPEFILTER_CLASS" in log_of(crawler)
        with crawling(topic) as crawler:
            assert "ignoring DUPEFILTER_CLASS" not in log_of(crawler)


def test_a_resumed_table_without_a_header_warns(server: Server, topic: str) -> None:
    feeds = {"items.csv": {"format": "csv", "item_export_kwargs": {"include_headers_line": False}}}
    with site_of({"/": []}) as site:
        path = f"/v1/topics/{topic.replace('/', '%2F')}%2F127.0.0.1/tasks"
        server.call("POST", path, {"tasks": [{"payload": {"url": site.url}}]})
        Path("items.csv").write_text("old,row\n")
        with crawling(topic, "DOWNLOAD_DELAY=0", f"FEEDS={json.dumps(feeds)}") as crawler:
            assert "its new rows may have other columns" in log_of(crawler)


OWN_EXPORTER = "\nfrom scrapy.exporters import CsvItemExporter\nclass Own(CsvItemExporter): ...\n"


def test_a_retry_keeps_no_setting_of_its_crawler(server: Server, topic: str) -> None:
    with site_of({"/": []}) as site:
        site.detours = [(503, "/")]
        with crawling(topic, "DOWNLOAD_DELAY=0", "USER_AGENT=banned", "DOWNLOAD_TIMEOUT=77") as crawler:
            log_of(crawler)
    payloads = [str(task["payload"]) for task in server.tasks(f"{topic}/127.0.0.1")]
    assert sum("retry_times" in payload for payload in payloads) == 1
    assert not any("banned" in payload or "download_timeout" in payload for payload in payloads)


FAILING = """
        if response.url.endswith("/callback"):
            raise KeyError("in the callback")
        if response.url.endswith("/feed"):
            yield {"url": "", "bytes": b"no JSON"}

class Pipeline:
    def process_item(self, item):
        if item["url"].endswith("/pipeline"):
            raise OSError("in the pipeline")
        if item["url"].endswith("/cancelled"):
            raise __import__("asyncio").CancelledError
        return item

class Proxy:
    def process_response(self, request, response):
        return response.replace(request=request.copy())
"""


def test_a_page_whose_items_are_not_stored_becomes_a_dead_letter(server: Server, topic: str) -> None:
    server.call("POST", f"/v1/topics/{topic.replace('/', '%2F')}%2F127.0.0.1/tasks", {"tasks": [{"payload": 1}]})
    pages = ["/callback", "/pipeline", "/cancelled", "/feed", "/good"]
    with site_of({"/": pages, **{page: [] for page in pages}}):
        Path("quotes.py").write_text(Path("quotes.py").read_text() + FAILING)
        pipelines = 'ITEM_PIPELINES={"quotes.Pipeline": 1}'
        proxy = 'DOWNLOADER_MIDDLEWARES={"quotes.Proxy": 1}'
        with crawling(topic, "DOWNLOAD_DELAY=0", pipelines, proxy, run="quotes.py -o items.jsonl") as crawler:
            assert "5 pages failed and are dead letters" in crawler.communicate(timeout=PATIENCE)[1]
    tasks = server.tasks(f"{topic}/127.0.0.1")
    assert Counter(task["state"] for task in tasks) == {"done": 2, "dead": 5}
    errors = {task["reason"]: task["attempts"][-1]["error"] for task in tasks}
    for reason, name in (("'in the callback'", "KeyError"), ("in the pipeline", "OSError")):
        assert errors[reason]["name"] == name and f"raise {name}" in errors[reason]["stack"]


def test_a_page_whose_callback_closes_the_spider_becomes_a_dead_letter(server: Server, topic: str) -> None:
    with site_of({"/": []}):
        change("quotes.py", 'yield {"title"', 'raise scrapy.exceptions.CloseSpider("banned")\n        yield {"title"')
        with crawling(topic, "DOWNLOAD_DELAY=0") as crawler:
            assert "'finish_reason': 'banned'" in log_of(crawler)
        with crawling(topic) as later:
            assert "1 pages failed and are dead letters" in log_of(later)
    (task,) = server.tasks(f"{topic}/127.0.0.1")
    assert (task["state"], task["reason"]) == ("dead", "CloseSpider: banned")


def test_a_download_that_a_second_ctrl_c_cancels_returns_to_the_queue(server: Server, topic: str) -> None:
    with site_of({}) as site, socket.create_server(("127.0.0.1", 0)) as silent:
        silent.settimeout(PATIENCE)
        change("quotes.py", site.url, f"http://127.0.0.1:{silent.getsockname()[1]}/")
        with crawling(topic) as crawler, silent.accept()[0]:
            crawler.send_signal(signal.SIGINT)
            assert any("Closing spider" in line for line in crawler.stderr or ())
            crawler.send_signal(signal.SIGINT)
            assert "Fast shutdown dropped 1" in crawler.communicate(timeout=PATIENCE)[1]
    assert [task["state"] for task in server.tasks(f"{topic}/127.0.0.1")] == ["ready"]


def test_a_page_that_cannot_be_downloaded_becomes_a_dead_letter(server: Server, topic: str) -> None:
    foreign = {"tasks": [{"payload": {"url": "http://other.invalid/"}}]}  # From the same spider with other domains.
    server.call("POST", f"/v1/topics/{topic.replace('/', '%2F')}%2Fother.invalid/tasks", foreign)
    with site_of({"/": []}) as site:
        site.detours = [(503, "/")] * 2
        change("manual.py", f'"{site.url}"', f'"{site.url}", "http://127.0.0.1:1/", *["{site.url}missing"] * 2')
        with crawling(topic, "DOWNLOAD_DELAY=0", "RETRY_TIMES=0", run="manual.py") as crawler:
            assert "4 pages failed and are dead letters" in crawler.communicate(timeout=PATIENCE)[1]
    tasks = server.tasks(f"{topic}/127.0.0.1")
    assert Counter(task["state"] for task in tasks) == {"done": 1, "dead": 3}
    assert "allowed_domains" in server.tasks(f"{topic}/other.invalid")[0]["reason"]


def test_a_refused_page_becomes_a_dead_letter_unless_the_spider_handles_its_status(server: Server, topic: str) -> None:
    with site_of({}) as site:
        site.detours = [(status, "/") for status in (401, 403, 410, 451, 520)] + [(302, "")]
        change("quotes.py", f'["{site.url}"]', f'["{site.url}"] * 6\n    handle_httpstatus_list = [451]')
        change("quotes.py", "def parse(self, response):", "def parse(self, response):\n        return")
        with crawling(topic, "DOWNLOAD_DELAY=0") as crawler:
            assert "4 pages failed and are dead letters" in log_of(crawler)
    dead = [task["reason"] for task in server.tasks(f"{topic}/127.0.0.1") if task["state"] == "dead"]
    assert sorted(dead) == ["status 302", "status 401", "status 403", "status 520"]


BOMB = """

class Bomb:
    def process_response(self, request, response):
        body = __import__("gzip").compress(b" " * 10_000)
        return response.replace(body=body, headers={"content-encoding": "gzip"}) if response.status == 200 else response
"""


def test_a_page_that_scrapy_ignores_after_a_failure_becomes_a_dead_letter(topic: str) -> None:
    with site_of({"/": []}) as site:
        site.detours = [(302, "/")]
        change("quotes.py", f'["{site.url}"]', f'["{site.url}"] * 2')
        Path("quotes.py").write_text(Path("quotes.py").read_text() + BOMB)
        limits = ("REDIRECT_MAX_TIMES=0", "DOWNLOAD_MAXSIZE=1000", 'DOWNLOADER_MIDDLEWARES={"quotes.Bomb": 900}')
        with crawling(topic, "DOWNLOAD_DELAY=0", *limits) as crawler:
            assert "2 pages failed and are dead letters" in log_of(crawler)


@pytest.mark.parametrize(
    ("feed", "advice"),
    [
        ("ftp://127.0.0.1:1/items.jsonl", "give each run its own file"),
        ("items.json", "another file"),
        ('items.json:csv -s FEED_EXPORTERS={"csv":"quotes.Own"}', "set FEED_EXPORT_FIELDS"),
        ("items.jsonl -o nowhere://items.jsonl", "has turned off the feeds"),
    ],
)
def test_a_resumed_crawl_refuses_a_feed_that_would_spoil_earlier_items(
    server: Server, topic: str, feed: str, advice: str
) -> None:
    with site_of({"/": []}) as site:
        path = f"/v1/topics/{topic.replace('/', '%2F')}%2F127.0.0.1/tasks"
        server.call("POST", path, {"tasks": [{"payload": {"url": site.url}}]})
        Path("items.json").write_text("[1]")
        Path("quotes.py").write_text(Path("quotes.py").read_text() + OWN_EXPORTER)
        with crawling(topic, run=f"quotes.py -o {feed}") as crawler:
            log = crawler.communicate(timeout=PATIENCE)[1]
    assert advice in log and "Error storing" not in log
    assert (site.fetched, Path("items.json").read_text()) == ([], "[1]")


@pytest.mark.parametrize(
    ("feed", "advice"),
    [
        ("-o %(batch_id)d.jsonl -s FEED_EXPORT_BATCH_ITEM_COUNT=1", None),
        ("-O %(batch_id)d.jsonl -s FEED_EXPORT_BATCH_ITEM_COUNT=1", "append with -o"),
        (
            '-s FEEDS={"2.jsonl":{"format":"jl","postprocessing":["scrapy.extensions.postprocessing.GzipPlugin"]}}',
            "crash",
        ),
        ("-o 2.jsonl:csv", "ends inside a quoted field"),
        ("-o 2.jsonl:csv -s FEED_EXPORT_ENCODING=cp1252", "ends inside a row"),
    ],
)
def test_a_resumed_crawl_checks_each_file_of_a_feed(server: Server, topic: str, feed: str, advice: str | None) -> None:
    before = '{"url": "kept"}\n{"url": "torn' + ("\n" if feed.endswith("csv") else "")
    Path("2.jsonl").write_text(before)
    with site_of({"/": ["/1"], "/1": []}) as site:
        path = f"/v1/topics/{topic.replace('/', '%2F')}%2F127.0.0.1/tasks"
        server.call("POST", path, {"tasks": [{"payload": {"url": site.url}}]})
        with crawling(topic, "DOWNLOAD_DELAY=0", run=f"quotes.py {feed}") as crawler:
            log = crawler.communicate(timeout=PATIENCE)[1]
    after = Path("2.jsonl").read_text()
    if advice is None:
        assert ["title" in json.loads(line) for line in after.splitlines()] == [False, True]
    else:
        assert advice in log and after == before


@pytest.mark.parametrize(
    ("options", "feed", "reason"),
    [
        (", meta=dict(a=object())", "", "request_refused"),
        (", meta=dict(a='x' * 1_100_000)", "", "request_refused"),
        ("", "-o /dev/full:jsonlines", "feed_failed"),
        ("", "-o %(unknown)s.jsonl", "feed_failed"),
        ("", "-o quotes.py:jsonlines -s FEED_MODE=create", "feed_failed"),
        # An item that is larger than the file's buffer fails in `write`, and not in `flush`.
        ("", "-o /dev/full:jsonlines -a padding=1000000", "feed_failed"),
    ],
)
def test_a_request_or_item_that_cannot_be_kept_stops_the_crawler_and_keeps_the_page(
    server: Server, topic: str, options: str, feed: str, reason: str
) -> None:
    with site_of({"/": ["/1"], "/1": []}):
        change("quotes.py", "a[href^='/']\"", f"a[href^='/']\"{options}")
        change("quotes.py", '{"title"', '{"padding": " " * int(getattr(self, "padding", 0)), "title"')
        with crawling(topic, "DOWNLOAD_DELAY=0", run=f"quotes.py {feed}") as crawler:
            log = crawler.communicate(timeout=PATIENCE)[1]
    assert "the crawler stops" in log and f"'finish_reason': '{reason}'" in log
    tasks = server.tasks(f"{topic}/127.0.0.1")
    assert {task["state"] for task in tasks} <= {"ready", "delayed"}
    errors = [attempt["error"] for task in tasks for attempt in task["attempts"]]
    if "/dev/full" in feed:
        assert errors[0]["code"] == "ENOSPC" and "in _store_item" in errors[0]["stack"]


def test_an_invalid_link_and_an_endless_link_text_stop_no_crawl(server: Server, topic: str) -> None:
    with site_of({"/": ["//://[", "/1"], "/1": []}):
        change("quotes.py", "a[href^='/']\"", "a[href^='/']\", meta=dict(link_text='x' * 1_100_000)")
        with crawling(topic, "DOWNLOAD_DELAY=0") as crawler:
            log = crawler.communicate(timeout=PATIENCE)[1]
    assert "whose URL is invalid" in log and "'finish_reason': 'finished'" in log
    assert [task["state"] for task in server.tasks(f"{topic}/127.0.0.1")] == ["done", "done"]


JARS = """
    async def start(self):
        for user in ("ada", "bob", "bob"):
            yield scrapy.Request(self.start_urls[0], meta={"cookiejar": user}, dont_filter=True)
        yield scrapy.Request(self.start_urls[0] + "1")
"""


def test_start_requests_are_not_duplicates_of_each_other_and_have_the_session(topic: str) -> None:
    with site_of({"/": [], "/1": []}) as site:
        Path("members.py").write_text(Path("members.py").read_text() + JARS)
        for _ in range(2):
            with crawling(topic, "DOWNLOAD_DELAY=0", run="members.py") as crawler:
                assert "without the cookies" not in log_of(crawler)
        assert Counter(path for path, _, _ in site.fetched) == {"/": 3, "/1": 1}
        assert site.cookies == {"/": None, "/1": "session=1"}


LOGIN = """
    async def start(self):
        yield scrapy.Request(self.start_urls[0], self.logged_in, method="POST", body="ada")

    def logged_in(self, response):
        self.crawler.engine.pause()
        yield scrapy.Request(self.start_urls[0])
        raise scrapy.exceptions.CloseSpider
"""


def test_a_crawler_warns_of_pages_whose_cookies_it_lacks(server: Server, topic: str) -> None:
    with site_of({"/": []}) as site:
        Path("quotes.py").write_text(Path("quotes.py").read_text() + LOGIN)
        with crawling(topic, "DOWNLOAD_DELAY=0") as crawler:
            assert "without the cookies" not in log_of(crawler)
        with crawling(topic, "DOWNLOAD_DELAY=0") as crawler:
            log = log_of(crawler)
        assert f"fetching {site.url} without the cookies" in log and "fetched 1 pages without the cookies" in log
    assert "session=1" not in json.dumps(server.tasks(f"{topic}/127.0.0.1"))


def test_a_crawler_whose_key_cannot_lease_stops(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    create = ["node", "dist/cli.js", "keys", "create", "crawler", "--role", "admin", "--role", "produce"]
    key = subprocess.check_output([*create, "--store", f"sqlite:{folder / 'queue.db'}"], cwd=REPOSITORY, text=True)
    monkeypatch.setenv("EBBMARK_KEY", key.strip())
    server = Server(folder, EBBMARK_REQUIRE_KEYS="on")
    try:
        with site_of({"/": []}), crawling("refused", f"EBBMARK_URL={server.url}") as crawler:
            log = crawler.communicate(timeout=PATIENCE)[1]
    finally:
        server.stop(kill=True)
    assert "the role consume" in log and "'finish_reason': 'lease_refused'" in log


def test_a_crawler_without_a_limit_of_concurrency_gets_requests(topic: str) -> None:
    with site_of({"/": ["/1"], "/1": []}) as site:
        with crawling(topic, "DOWNLOAD_DELAY=0", "CONCURRENT_REQUESTS=0") as crawler:
            log_of(crawler)
        assert [path for path, _, _ in site.fetched] == ["/", "/1"]


def test_the_shell_works_without_the_queue() -> None:
    with site_of({"/": []}) as site:
        settings = ["-s", "SCHEDULER=ebbmark.scrapy.Scheduler", "-s", "EBBMARK_URL=http://127.0.0.1:1"]
        command = [sys.executable, "-m", "scrapy", "shell", "--nolog", *settings, site.url, "-c", "response.status"]
        assert subprocess.check_output(command, text=True, timeout=PATIENCE) == "200\n"
