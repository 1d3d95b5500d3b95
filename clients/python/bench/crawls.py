"""Measures Scrapy and Crawlee on Ebbmark, beside their own queues: rounds in turns, on one server.

    npm run build && python clients/python/bench/crawls.py [--rounds 5] [--pages 3000] [--no-duplicates]

Scrapy crawls a local site of so many pages. Its own scheduler keeps requests in memory. Crawlee adds as many requests
to a queue, then 50 tasks fetch and handle them. Its own queue is a SQLite file, by `SqlStorageClient`.

Of the site's links, 19 in 20 are duplicates, which Ebbmark's scheduler drops faster than Scrapy's own.
`--no-duplicates` leaves them out, and is the harder case.
"""

import argparse
import asyncio
import gc
import json
import math
import os
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from uuid import uuid4

sys.path.append(str(Path(__file__).parents[1] / "tests"))
from support import server_of_its_own

LINKS = 20
WORDS = "<p>" + "Some text, as pages have it. " * 300
WORKERS = 50


async def serve(pages: int, has_duplicates: bool) -> None:
    """A site whose server takes next to no time."""

    class Site(asyncio.Protocol):
        def connection_made(self, transport: asyncio.BaseTransport) -> None:
            assert isinstance(transport, asyncio.Transport)
            self.transport = transport

        def data_received(self, data: bytes) -> None:
            number = int(data.split(b" ", 2)[1][1:] or b"0")
            first = number * LINKS + 1
            end = first + LINKS if has_duplicates else min(first + LINKS, pages)
            links = "".join(f'<a href="/{link % pages}">{link}</a>' for link in range(first, end))
            body = f"<html><title>{number}</title>{links}{WORDS}</html>".encode()
            head = f"HTTP/1.1 200 OK\r\ncontent-type: text/html\r\ncontent-length: {len(body)}\r\n\r\n"
            self.transport.write(head.encode() + body)

    server = await asyncio.get_running_loop().create_server(Site, "127.0.0.1", 0)
    print(server.sockets[0].getsockname()[1], flush=True)
    await server.serve_forever()


def seconds_without_core() -> float:
    """How long this thread was ready to run while other threads had the cores. Only Linux tells."""
    path = Path("/proc/thread-self/schedstat")
    return int(path.read_text().split()[1]) / 1e9 if path.exists() else math.nan


def scrapy(url: str, scheduler: str | None) -> dict[str, float]:
    """Pages a second, and the longest call of the scheduler in milliseconds."""
    from scrapy import Spider
    from scrapy.core.scheduler import Scheduler as InMemory
    from scrapy.crawler import CrawlerProcess
    from scrapy.http import TextResponse

    from ebbmark.scrapy import Scheduler

    calls: list[float] = []
    collecting = [0.0]
    """Seconds that garbage collections took. They come at any time, and belong to the whole process."""
    gc.callbacks.append(
        lambda phase, _: collecting.append(collecting.pop() + time.perf_counter() * (1 if phase == "stop" else -1))
    )

    def watch(kind: type, name: str) -> None:
        call = getattr(kind, name)

        def watched(*arguments: object) -> object:
            began = time.perf_counter() - collecting[0]
            try:
                return call(*arguments)
            finally:
                calls.append(time.perf_counter() - collecting[0] - began)

        setattr(kind, name, watched)

    kind = InMemory if scheduler is None else Scheduler
    for name in ("enqueue_request", "next_request", "has_pending_requests"):
        watch(kind, name)

    class Pages(Spider):
        name = "pages"
        start_urls = [url]  # noqa: RUF012

        def parse(self, response: TextResponse) -> object:  # type: ignore[override]
            yield from response.follow_all(css="a")

    settings: dict[str, object] = {"LOG_LEVEL": "WARNING", "TELNETCONSOLE_ENABLED": False}
    if scheduler is not None:
        settings |= {"SCHEDULER": Scheduler, "EBBMARK_CRAWL": f"bench-{uuid4()}", "EBBMARK_URL": scheduler}
    process = CrawlerProcess(settings)
    crawler = process.create_crawler(Pages)
    process.crawl(crawler)
    used, waited = time.process_time(), seconds_without_core()
    process.start()
    cost = time.process_time() - used
    assert crawler.stats is not None
    pages, seconds = (crawler.stats.get_value(name) for name in ("response_received_count", "elapsed_time_seconds"))
    return {
        "rate": pages / seconds,
        "cost": cost * 1000 / pages,
        "waited": (seconds_without_core() - waited) / seconds,
        "longest": max(calls) * 1000,
        "late": sum(seconds > 0.005 for seconds in calls),
    }


async def crawlee(pages: int, server: str | None) -> dict[str, float]:
    """Requests a second that are added, and that are fetched and handled."""
    from crawlee import Request
    from crawlee.storage_clients import SqlStorageClient, StorageClient
    from crawlee.storages import RequestQueue

    from ebbmark.crawlee import EbbmarkStorageClient

    client: StorageClient = SqlStorageClient() if server is None else EbbmarkStorageClient(server)
    queue = await RequestQueue.open(name=f"bench-{uuid4()}", storage_client=client)
    requests = [Request.from_url(f"http://site.example/{number}") for number in range(pages)]
    began = time.perf_counter()
    for at in range(0, pages, LINKS):
        await queue.add_requests(requests[at : at + LINKS])  # As many as a page has links.
    added = time.perf_counter()
    count = 0

    async def work() -> None:
        nonlocal count
        while request := await queue.fetch_next_request():
            await queue.mark_request_as_handled(request)
            count += 1

    await asyncio.gather(*(work() for _ in range(WORKERS)))
    assert count == pages, count
    return {"add": pages / (added - began), "work": pages / (time.perf_counter() - added)}


def run(*arguments: str) -> dict[str, float]:
    """One measurement, in a process of its own."""
    with tempfile.TemporaryDirectory() as folder:
        environment = {**os.environ, "CRAWLEE_STORAGE_DIR": folder}
        command = [sys.executable, str(Path(__file__).resolve()), "--one", *arguments]
        output = subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, cwd=folder, env=environment)
        answer: dict[str, float] = json.loads(output.stdout.splitlines()[-1])
        return answer


def crawl_twice(url: str, server: str, number: int) -> tuple[dict[str, float], dict[str, float]]:
    """One round. The schedulers take turns to go first, because the machine's speed drifts."""
    results = {one: run("scrapy", url, one) for one in (("", server) if number % 2 else (server, ""))}
    for name, one in (("its own", results[""]), ("Ebbmark's", results[server])):
        print(
            f"round {number}, {name} scheduler: {one['rate']:.1f} pages a second, longest call {one['longest']:.1f} ms,"
            f" {one['waited']:.0%} of the time without a core"
        )
    return results[""], results[server]


def show(title: str, rounds: list[tuple[dict[str, float], dict[str, float]]], name: str) -> None:
    own, ours = ([one[side][name] for one in rounds] for side in (0, 1))
    shares = [mine / theirs for theirs, mine in zip(own, ours, strict=True)]
    share = f"{statistics.median(shares):.2f} of that in its round (from {min(shares):.2f} to {max(shares):.2f})"
    print(f"{title}: {statistics.median(own):.1f} by its own queue, {statistics.median(ours):.1f} here, {share}")


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--pages", type=int, default=3000)
    parser.add_argument("--only", choices=["scrapy", "crawlee"])
    parser.add_argument("--no-duplicates", action="store_true")
    parser.add_argument("--one", nargs="+")
    options = parser.parse_args()
    if options.one is not None:
        what, where, server = options.one
        if what == "site":
            asyncio.run(serve(int(where), not options.no_duplicates))
        elif what == "scrapy":
            print(json.dumps(scrapy(where, server or None)))
        else:
            print(json.dumps(asyncio.run(crawlee(int(where), server or None))))
        return
    pages = str(options.pages)
    command = [sys.executable, __file__, *sys.argv[1:], "--one", "site", pages, ""]
    with server_of_its_own() as server, subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as site:
        try:
            assert site.stdout is not None
            url = f"http://127.0.0.1:{site.stdout.readline().strip()}/"
            if options.only != "crawlee":
                crawls = [crawl_twice(url, server.url, number + 1) for number in range(options.rounds)]
                show("Scrapy, pages a second", crawls, "rate")
                show("Scrapy, processor milliseconds a page", crawls, "cost")
                for side, name in enumerate(("its own", "Ebbmark's")):
                    longest = max(one[side]["longest"] for one in crawls)
                    late = sum(one[side]["late"] for one in crawls)
                    print(f"{name} scheduler: longest call {longest:.1f} ms; {late:.0f} calls took more than 5 ms")
            if options.only != "scrapy":
                queues = [(run("crawlee", pages, ""), run("crawlee", pages, server.url)) for _ in range(options.rounds)]
                show("Crawlee, requests added a second", queues, "add")
                show("Crawlee, requests fetched and handled a second", queues, "work")
        finally:
            site.kill()


if __name__ == "__main__":
    main()
