"""The storage client for Crawlee."""

import asyncio
import json
import os
import subprocess
import sys
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest
from crawlee import Request, RequestState
from crawlee.crawlers import BasicCrawler, BasicCrawlingContext
from crawlee.errors import SessionError, UserDefinedErrorHandlerError
from crawlee.proxy_configuration import ProxyConfiguration
from crawlee.storages import RequestQueue
from support import PATIENCE, REPOSITORY, Server, Site, eventually, programs_of

from ebbmark import QueueError
from ebbmark.crawlee import EbbmarkStorageClient

EXAMPLE = programs_of(REPOSITORY / "docs/crawlee.md")["books.py"]


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("EBBMARK_URL", server.url)
    monkeypatch.chdir(tmp_path)


# ── the queue ───────────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.fixture
def in_queue(topic: str) -> Callable[[Callable[[RequestQueue], Awaitable[None]]], None]:
    """Runs a coroutine with a new queue."""

    def run(use: Callable[[RequestQueue], Awaitable[None]]) -> None:
        async def main() -> None:
            name = topic.replace("/", "-")
            await use(await RequestQueue.open(name=name, storage_client=EbbmarkStorageClient()))

        asyncio.run(main())

    return run


async def rest_of(queue: RequestQueue) -> AsyncIterator[str]:
    while request := await queue.fetch_next_request():
        yield request.url.rsplit("/", 1)[1]
        await queue.mark_request_as_handled(request)


def test_a_request_from_first_to_last(in_queue: Callable[..., None]) -> None:
    async def use(queue: RequestQueue) -> None:
        assert await queue.is_empty()
        assert await queue.is_finished()
        added = await queue.add_request(Request.from_url("http://a.example/1", user_data={"page": 1}))
        assert added is not None and not added.was_already_present
        assert not await queue.is_empty()

        request = await queue.fetch_next_request()
        assert request is not None and request.user_data["page"] == 1
        assert await queue.is_empty()
        assert not await queue.is_finished()
        request.retry_count = 2
        request.user_data["seen"] = True
        assert await queue.reclaim_request(request) is not None
        assert await queue.reclaim_request(request) is None

        request = await queue.fetch_next_request()
        assert request is not None and (request.retry_count, request.user_data["seen"]) == (2, True)
        handled = await queue.mark_request_as_handled(request)
        assert handled is not None and handled.was_already_handled
        assert await queue.mark_request_as_handled(request) is None
        assert await queue.is_finished()

        again = await queue.add_request("http://a.example/1")
        assert again is not None and again.was_already_present and again.was_already_handled
        found = await queue.get_request(request.unique_key)
        assert found is not None and found.was_already_handled
        assert await queue.get_request("http://a.example/2") is None
        assert await queue.get_handled_count() == 1

        await queue.purge()
        assert await queue.is_finished()
        again = await queue.add_request("http://a.example/1")
        assert again is not None and not again.was_already_present
        assert [name async for name in rest_of(queue)] == ["1"]

    in_queue(use)


@pytest.mark.parametrize("in_background", [False, True])
def test_a_refused_request_is_an_error_and_its_page_is_not_acknowledged(
    in_queue: Callable[..., None], in_background: bool
) -> None:
    async def use(queue: RequestQueue) -> None:
        await queue.add_request("http://a.example/")
        page = await queue.fetch_next_request()
        assert page is not None
        links = [page, Request.from_url("http://a.example/large", user_data={"a": "x" * 1_100_000})]
        with pytest.raises(QueueError, match="bytes"):
            await queue.add_requests(links, batch_size=1 if in_background else 2)
            await queue.mark_request_as_handled(page)
        assert await queue.get_handled_count() == 0
        if in_background:
            with pytest.raises(QueueError, match="bytes"):
                await queue.is_finished()

    in_queue(use)


def test_an_endless_link_is_dropped_aloud(in_queue: Callable[..., None], caplog: pytest.LogCaptureFixture) -> None:
    async def use(queue: RequestQueue) -> None:
        await queue.add_requests(["http://a.example/" + "x" * 600_000, "http://a.example/"])
        assert await queue.get_total_count() == 1

    in_queue(use)
    assert "more than 65536 characters" in caplog.text


def test_a_page_that_crawlee_gives_up_becomes_a_dead_letter_with_its_last_error(server: Server) -> None:
    async def main() -> None:
        queue = await RequestQueue.open(name="given-up", storage_client=EbbmarkStorageClient())
        crawler = BasicCrawler(
            request_manager=queue, max_request_retries=1, max_session_rotations=1, configure_logging=False
        )

        @crawler.router.default_handler
        async def handle(context: BasicCrawlingContext) -> None:
            if "bad" in context.request.url:
                raise OSError(f"no room at retry {context.request.retry_count}") from KeyError("disk")
            if "blocked" in context.request.url:
                raise SessionError("banned")

        await crawler.run(["http://bad/", "http://blocked/", "http://good/"])

    asyncio.run(main())
    bad, blocked, good = (server.tasks(f"given-up/{host}")[0] for host in ("bad", "blocked", "good"))
    assert [task["state"] for task in (bad, blocked, good)] == ["dead", "dead", "done"]
    assert (bad["reason"], blocked["reason"]) == ("no room at retry 1", "banned")
    error = bad["attempts"][-1]["error"]
    assert (error["name"], error["causes"][0]["name"]) == ("OSError", "KeyError") and "in handle" in error["stack"]


@pytest.mark.parametrize("culprit", ["error-handler", "proxy"])
def test_a_request_that_crawlee_abandons_comes_back_while_its_process_lives(server: Server, culprit: str) -> None:
    async def fail(*_: object, **__: object) -> None:
        raise OSError("no room")

    async def main() -> None:
        crawler = BasicCrawler(
            request_manager=await RequestQueue.open(name=culprit, storage_client=EbbmarkStorageClient()),
            proxy_configuration=ProxyConfiguration(new_url_function=fail) if culprit == "proxy" else None,
            configure_logging=False,
        )
        crawler.router.default_handler(fail)
        crawler.error_handler(fail)
        with pytest.raises(ValueError if culprit == "proxy" else UserDefinedErrorHandlerError):
            await crawler.run(["http://a/"])
        eventually(lambda: server.tasks(f"{culprit}/a")[0]["state"] != "leased")

    asyncio.run(main())
    assert server.tasks(f"{culprit}/a")[0]["attempts"][0]["reason"] == "the crawler stopped with an error"


def test_a_restart_keeps_the_key_value_store_of_a_named_queue() -> None:
    async def start() -> object:
        storage = EbbmarkStorageClient()
        await storage.create_rq_client(name="files")
        store = await storage.create_kvs_client()
        record = await store.get_value(key="file")
        await store.set_value(key="file", value="content")
        return record and record.value

    assert [asyncio.run(start()) for _ in range(2)] == [None, "content"]


def test_a_data_set_that_a_restart_would_empty_is_refused() -> None:
    async def start() -> None:
        storage = EbbmarkStorageClient()
        await storage.create_dataset_client()
        await storage.create_rq_client(name="late")

    with pytest.raises(RuntimeError, match="before Dataset"):
        asyncio.run(start())


def test_a_key_value_store_before_a_named_queue_warns(caplog: pytest.LogCaptureFixture) -> None:
    async def start() -> None:
        storage = EbbmarkStorageClient()
        await storage.create_kvs_client()
        await storage.create_rq_client(name="late")

    asyncio.run(start())
    assert "each start empties the key-value store" in caplog.text


def test_a_client_that_does_not_get_the_data_set_warns(caplog: pytest.LogCaptureFixture) -> None:
    asyncio.run(EbbmarkStorageClient().create_rq_client(name="alone"))
    assert "a restart will empty the default data set" in caplog.text


def test_a_further_queue_that_a_restart_would_empty_is_refused() -> None:
    async def start() -> None:
        storage = EbbmarkStorageClient()
        await storage.create_rq_client(name="inner")
        await storage.create_rq_client(alias="throttled-a.example")

    with pytest.raises(RuntimeError, match="give it a name too"):
        asyncio.run(start())


@pytest.mark.filterwarnings("ignore:Pydantic serializer warnings")
def test_a_retry_keeps_what_a_handler_has_assigned(in_queue: Callable[..., None]) -> None:
    async def use(queue: RequestQueue) -> None:
        data: Any = {"at": datetime(2026, 1, 2, tzinfo=UTC), "pair": (1, 2)}
        await queue.add_request("http://a.example/")
        request = await queue.fetch_next_request()
        assert request is not None
        request.user_data.update(data)
        for _ in range(2):
            await queue.reclaim_request(request)
            request = await queue.fetch_next_request()
            assert request is not None and {key: request.user_data[key] for key in data} == data

    in_queue(use)


def test_requests_come_back_as_they_were(in_queue: Callable[..., None]) -> None:
    async def use(queue: RequestQueue) -> None:
        data: Any = {"id": 2**60 + 1, "price": 1.0, "20": {"3": [1e20]}}
        given = Request.from_url(
            "http://a.example/", method="POST", payload=b"\xff", user_data=data, label="detail", max_retries=7
        )
        given.crawl_depth, given.state = 2, RequestState.ERROR_HANDLER
        await queue.add_request(given)
        for _ in range(2):
            request = await queue.fetch_next_request()
            assert request is not None
            assert repr({key: request.user_data[key] for key in data}) == repr(data)
            assert (request.payload, request.label, request.max_retries) == (b"\xff", "detail", 7)
            assert (request.crawl_depth, request.state) == (2, RequestState.ERROR_HANDLER)
            await queue.reclaim_request(request)

    in_queue(use)


def test_each_request_is_settled_by_its_own_lease(server: Server) -> None:
    async def main() -> None:
        queue = await EbbmarkStorageClient().create_rq_client(name="same")
        server.call("POST", "/v1/topics/same%2Fforeign/tasks", {"tasks": [{"payload": {"hello": 1}}]})
        assert await queue.fetch_next_request() is None
        await queue.add_batch_of_requests([Request.from_url(f"http://{host}/", unique_key="key") for host in "ab"])
        requests = [await queue.fetch_next_request(), await queue.fetch_next_request()]
        a, b = sorted(filter(None, requests), key=lambda request: request.url)
        await queue.mark_request_as_handled(a)
        await queue.reclaim_request(b.model_copy())

    asyncio.run(main())
    assert [server.tasks(f"same/{host}")[0]["state"] for host in ("foreign", "a", "b")] == ["dead", "done", "ready"]
    assert "in _request_of" in server.tasks("same/foreign")[0]["attempts"][0]["error"]["stack"]


def test_a_request_whose_changes_cannot_be_saved_fails_with_the_error(server: Server) -> None:
    async def main() -> None:
        queue = await EbbmarkStorageClient().create_rq_client(name="grown")
        await queue.add_batch_of_requests([Request.from_url("http://a/")])
        request = await queue.fetch_next_request()
        assert request is not None
        request.user_data["a"] = "x" * 1_100_000
        await queue.reclaim_request(request)

    asyncio.run(main())
    [task] = server.tasks("grown/a")
    assert task["state"] == "ready" and "in reclaim_request" in task["attempts"][0]["error"]["stack"]


def test_a_page_is_acknowledged_after_the_links_that_crawlee_adds_in_the_background(
    in_queue: Callable[..., None],
) -> None:
    async def use(queue: RequestQueue) -> None:
        await queue.add_request("http://a.example/")
        request = await queue.fetch_next_request()
        assert request is not None
        links = [f"http://a.example/{number}" for number in range(4)]
        await queue.add_requests(links, batch_size=1, wait_time_between_batches=timedelta(seconds=0.1))
        await queue.mark_request_as_handled(request)
        assert await queue.get_total_count() == 5

    in_queue(use)


def test_requests_in_front(in_queue: Callable[..., None]) -> None:
    async def use(queue: RequestQueue) -> None:
        await queue.add_requests([Request.from_url(f"http://a.example/{name}", label="DETAIL") for name in "abc"])
        await queue.add_request("http://a.example/d", forefront=True)
        await queue.add_request("http://a.example/c", forefront=True)
        request = await queue.fetch_next_request()
        assert request is not None and request.url.endswith("c")
        assert request.label == "DETAIL"
        await queue.add_requests([request.url, "http://a.example/e"], forefront=True)
        await queue.reclaim_request(request, forefront=True)
        assert [name async for name in rest_of(queue)] == ["c", "e", "d", "a", "b"]

    in_queue(use)


def test_a_crawler_that_has_stopped_gives_back_the_requests_that_it_leased_ahead(server: Server) -> None:
    async def main() -> None:
        queue = await RequestQueue.open(name="stopped", storage_client=EbbmarkStorageClient(lease_time=3))
        await queue.add_request("http://a.example/")
        assert not await queue.is_empty()
        tasks = server.call("POST", "/v1/leases", {"topics": ["stopped/*"], "waitMs": 10_000})["tasks"]
        assert [task["attempt"] for task in tasks] == [1]

    asyncio.run(main())


# ── the example, in crawlers that are processes of their own ────────────────────────────────────────────────────────


@contextmanager
def site_of(links: dict[str, list[str]], name: str, options: str) -> Iterator[Site]:
    site = Site(links)
    program = EXAMPLE.replace("https://books.toscrape.com/", site.url).replace("books-1", name.replace("/", "-"))
    # A busy machine would make Crawlee work on fewer pages at the same time.
    ten = "concurrency_settings=ConcurrencySettings(min_concurrency=10), request_manager="
    program = program.replace("request_manager=", ten).replace(
        "from crawlee import ", "from crawlee import ConcurrencySettings, "
    )
    Path("books.py").write_text(program.replace("delay=0.5", options))
    try:
        yield site
    finally:
        site.close()


@contextmanager
def crawling(folder: str) -> Iterator[subprocess.Popen[bytes]]:
    # Crawlee's files are in the working folder, and a second process would delete the first one's.
    os.makedirs(folder, exist_ok=True)
    with open(f"{folder}/log", "w") as log:
        crawler = subprocess.Popen([sys.executable, "../books.py"], cwd=folder, stdout=log, stderr=log)
    try:
        yield crawler
    finally:
        crawler.kill()
        crawler.wait()


def test_two_crawlers_share_a_crawl_and_its_pace(topic: str) -> None:
    pages = ["/FAQ", "/faq", *(f"/{number}" for number in range(6))]
    with site_of({"/": pages, **{page: ["/", *pages] for page in pages}}, topic, "delay=0.2") as site:
        with crawling("one") as one, crawling("other") as other:
            assert (one.wait(PATIENCE), other.wait(PATIENCE)) == (0, 0)
        assert Counter(path for path, _, _ in site.fetched) == dict.fromkeys(["/", *pages], 1)
        fetched = sorted((asked_at, answered_at) for _, asked_at, answered_at in site.fetched)
        assert min(next_[0] - last[1] for last, next_ in pairwise(fetched)) >= 0.2


@pytest.mark.parametrize(("host", "is_skipped"), [("localhost", True), ("127.0.0.1", False)])
def test_a_crawler_warns_of_a_page_that_redirects_out_of_its_crawl(topic: str, host: str, is_skipped: bool) -> None:
    with site_of({"/": ["/1"], "/maintenance": []}, topic, "delay=0") as site:
        target = site.url.replace("127.0.0.1", host) + "maintenance"
        site.redirects["/1"] = target
        with crawling("one") as crawler:
            assert crawler.wait(PATIENCE) == 0
    assert (f"Crawlee skipped its redirect to {target}" in Path("one/log").read_text()) == is_skipped


def test_a_waiting_page_that_robots_txt_forbids_becomes_a_dead_letter(server: Server) -> None:
    async def main(url: str) -> None:
        queue = await RequestQueue.open(name="forbidden", storage_client=EbbmarkStorageClient())
        await queue.add_request(url)
        await BasicCrawler(request_manager=queue, respect_robots_txt_file=True, configure_logging=False).run()

    with site_of({"/": []}, "forbidden", "") as site:
        site.robots = "User-agent: *\nDisallow: /"
        asyncio.run(main(site.url))
    [task] = server.tasks("forbidden/127.0.0.1")
    assert (task["state"], task["reason"]) == ("dead", "forbidden by robots.txt")


def test_a_killed_crawler_loses_no_request_and_no_result(topic: str, is_long: bool) -> None:
    lease_seconds = 5 if is_long else 2
    pages = [f"/{number}" for number in range(10)]
    with site_of(
        {"/": pages, "/new": [], **{page: [] for page in pages}}, topic, f"lease_time={lease_seconds}"
    ) as site:
        site.answers.clear()
        with crawling("one") as one:
            eventually(lambda: len(site.held) == 10)
            with crawling("other") as other:
                eventually(lambda: "Crawled 0/" in Path("other/log").read_text())
                one.kill()
                killed_at = time.monotonic()
                eventually(lambda: len(site.held) == 20)
                seconds = time.monotonic() - killed_at
                site.answers.set()
                assert other.wait(PATIENCE) == 0
        # Crawlee empties a data set when it first writes to it, so the restarted crawler gets a new page.
        Path("books.py").write_text(Path("books.py").read_text().replace(site.url, f"{site.url}new"))
        with crawling("one") as restarted:
            assert restarted.wait(PATIENCE) == 0
        records = [json.loads(path.read_text()) for path in Path().glob("*/storage/datasets/default/0*.json")]
        assert {record["title"] for record in records} == {"/", "/new", *pages}
        assert Counter(site.held) == dict.fromkeys(pages, 2)
    print(f"10 requests in flight: all again after {seconds:.1f} s, with a lease time of {lease_seconds} s")
    if is_long:  # The short form may run on a busy machine.
        assert seconds < lease_seconds + 2
