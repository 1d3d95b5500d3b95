"""Crawls as large as people run them. Only `test.sh --long` runs these."""

import subprocess
import sys
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from support import PATIENCE, Server, Site, eventually

HOSTS = 10_000
SPIDER = """
import scrapy

class Pages(scrapy.Spider):
    name = "pages"
    start_urls = ["http://start.example/"]
    custom_settings = {"SCHEDULER": "ebbmark.scrapy.Scheduler", "LOG_LEVEL": "WARNING", "TELNETCONSOLE_ENABLED": False}

    def parse(self, response):
        yield from response.follow_all(css="a")
"""


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, server: Server, is_long: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    if not is_long:
        pytest.skip("takes minutes")
    monkeypatch.setenv("EBBMARK_URL", server.url)
    monkeypatch.chdir(tmp_path)
    Path("pages.py").write_text(SPIDER)


def crawl(*settings: str) -> subprocess.Popen[bytes]:
    options = [part for setting in settings for part in ("-s", setting)]
    return subprocess.Popen([sys.executable, "-m", "scrapy", "runspider", "pages.py", *options])


def test_ten_crawlers_keep_the_pace_of_each_host(topic: str, monkeypatch: pytest.MonkeyPatch) -> None:
    hosts = [f"http://host-{number}.example" for number in range(HOSTS)]
    pages = {"http://start.example/": [f"{host}/1" for host in hosts]}
    for host in hosts:
        pages |= {f"{host}/1": ["/2"], f"{host}/2": []}
    site = Site(pages)
    # As a proxy, the site stands for all hosts.
    monkeypatch.setenv("http_proxy", site.url)
    begun_at = time.monotonic()
    crawlers = [crawl(f"EBBMARK_CRAWL={topic}", "DOWNLOAD_DELAY=1") for _ in range(10)]
    try:
        assert [crawler.wait(20 * PATIENCE) for crawler in crawlers] == [0] * 10
    finally:
        for crawler in crawlers:
            crawler.kill()
    seconds = time.monotonic() - begun_at
    site.close()
    assert sorted(url for url, _, _ in site.fetched) == sorted(pages)
    ends: dict[str, float] = defaultdict(float)
    pauses: list[float] = []
    for url, asked_at, answered_at in sorted(site.fetched, key=lambda one: one[1]):
        host = url.split("/")[2]
        if host in ends:
            pauses.append(asked_at - ends[host])
        ends[host] = answered_at
    print(f"{len(pages)} pages in {seconds:.0f} s; the shortest of {len(pauses)} pauses: {min(pauses):.3f} s")
    assert min(pauses) >= 1


def test_a_crawler_begins_at_once_with_a_million_requests(server: Server, topic: str) -> None:
    site = Site({"/": []})

    def fill(host: int) -> None:
        tasks = [{"payload": {"url": site.url}, "messageId": str(number)} for number in range(1000)]
        server.call("POST", f"/v1/topics/{topic.replace('/', '%2F')}%2Fhost-{host}/tasks", {"tasks": tasks})

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(fill, range(1000)))
    crawler = crawl(f"EBBMARK_CRAWL={topic}", "LOG_LEVEL=INFO", "LOG_FILE=log")
    try:
        eventually(lambda: Path("log").exists() and "Spider opened" in Path("log").read_text())
        opened_at = time.monotonic()
        eventually(lambda: site.held or site.fetched)
        print(f"a million requests wait: the first one went out {time.monotonic() - opened_at:.2f} s after the start")
        assert time.monotonic() - opened_at < 2
    finally:
        crawler.kill()
        crawler.wait()
        site.close()
