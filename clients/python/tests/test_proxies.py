"""HTTP proxies between the client and its server."""

import asyncio
import select
import socket
import ssl
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import urlsplit

import pytest
import trustme
from support import Proxy, Server, eventually, in_background, server_of_its_own

from ebbmark import Client, NewTask, QueueError, ServerUnreachableError, Task
from ebbmark._address import parse_address, proxy_for
from ebbmark._publishing import publish

LOGIN = "Basic YWRhOnNlY3JldA=="
"""ada:secret"""


@contextmanager
def http_proxy(
    port: int,
    *,
    max_bytes: int = 2**20,
    login: str | None = None,
    blocks_once: tuple[str, ...] = (),
    page: tuple[int, bytes] = (403, b"<html>"),
    cuts_waits: bool = False,
) -> Iterator[tuple[str, list[str]]]:
    """A forward and reverse proxy for one server. Yields its host and port, and the request lines that it has seen."""
    seen: list[str] = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            seen.append(self.requestline)
            body = self.rfile.read(int(self.headers.get("content-length", 0)))
            if self.headers["proxy-authorization"] != login:
                self.send_error(407)
            elif self.path in blocks_once and seen.count(self.requestline) == 1:
                self.send_response(page[0])
                self.end_headers()
                self.wfile.write(page[1])
            elif cuts_waits and "waitMs=" in self.path and not self.path.endswith("waitMs=0"):
                self.send_error(504)
            elif len(body) > max_bytes:
                self.send_error(413)
            elif self.command == "CONNECT":
                self.tunnel()
            else:
                upstream = HTTPConnection("127.0.0.1", port)
                target = urlsplit(self.path)._replace(scheme="", netloc="").geturl()
                upstream.request(self.command, target, body, {"content-type": "application/json"} if body else {})
                with upstream.getresponse() as answer:
                    self.send_response(answer.status)
                    self.end_headers()
                    self.wfile.write(answer.read())
                upstream.close()

        do_GET = do_CONNECT = do_POST

        def tunnel(self) -> None:
            self.send_response(200)
            self.send_header("transfer-encoding", "chunked")  # A client must ignore this header here.
            self.end_headers()
            with socket.create_connection(("127.0.0.1", port)) as far, suppress(OSError):
                while True:
                    source = select.select([self.connection, far], [], [])[0][0]
                    if not (data := source.recv(65536)):
                        return
                    (self.connection if source is far else far).sendall(data)

        def log_message(self, format: str, *_: object) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as proxy:
        proxy.handle_error = lambda *_: None  # type: ignore[method-assign]
        threading.Thread(target=proxy.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield f"127.0.0.1:{proxy.server_port}", seen
        finally:
            proxy.shutdown()


@pytest.fixture(autouse=True)
def no_proxies(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("http_proxy", "https_proxy", "no_proxy"):
        monkeypatch.delenv(name, raising=False)
        monkeypatch.delenv(name.upper(), raising=False)


def test_calls_that_a_proxy_finds_too_large_are_split(client: Client, server: Server, topic: str) -> None:
    text = "語" * 10_000
    with http_proxy(server.port, max_bytes=100_000) as (address, _), Client(f"http://{address}") as behind_proxy:
        behind_proxy.publisher().publish_many(NewTask(topic, [number, text]) for number in range(20))
        with pytest.raises(QueueError, match="body-too-large: A proxy in front of"):
            behind_proxy.publisher().publish(topic, text * 4)

        def echo(tasks: Sequence[Task]) -> list[str]:
            behind_proxy.start_draining()
            return [text] * len(tasks)

        behind_proxy.subscriber(topic).run_batch(echo, size=20, wait=60)
    tasks = client.tasks(topic).tasks
    assert [(task.payload[0], task.attempt, task.result) for task in tasks] == [(n, 1, text) for n in range(20)]


@pytest.mark.parametrize(
    "page", [(403, b"<html>"), (503, b'{"code": "unavailable", "detail": "a gateway"}'), (200, b'{"status": "away"}')]
)
def test_a_worker_outlasts_the_page_of_a_proxy(
    client: Client, server: Server, topic: str, page: tuple[int, bytes]
) -> None:
    with http_proxy(server.port, blocks_once=("/v1/leases", "/v1/leases/settle"), page=page) as (address, _):
        worker = Client(f"http://{address}")
        with worker, in_background(worker, worker.subscriber(topic).run, lambda task: task.attempt):
            assert client.publisher().publish(topic, 1).result(60) == 1


@pytest.mark.parametrize(
    "page",
    [
        (200, b'{"ack":[{"ok":false,"code":"store-unavailable","detail":"no quorum"}]}'),
        (503, b'{"type":"/docs/errors#store-unavailable","code":"store-unavailable","detail":"no quorum"}'),
    ],
    ids=["the item", "the call"],
)
def test_a_settlement_is_repeated_if_the_store_cannot_serve(
    client: Client, server: Server, topic: str, page: tuple[int, bytes]
) -> None:
    published = client.publisher().publish(topic, 1, max_attempts=1)
    with (
        http_proxy(server.port, blocks_once=("/v1/leases/settle",), page=page) as (address, seen),
        Client(f"http://{address}") as worker,
    ):
        worker.subscriber(topic).next_task().success("sent")
    assert sum("/settle" in line for line in seen) == 2
    assert published.result() == "sent"


def test_a_wait_outlasts_a_proxy_that_cuts_each_long_poll(client: Client, server: Server, topic: str) -> None:
    published = client.publisher().publish(topic, 1, delay=1)
    with (
        http_proxy(server.port, cuts_waits=True) as (address, _),
        Client(f"http://{address}", retry_for=0.5) as waiter,
        in_background(client, client.subscriber(topic).run, lambda _: "sent"),
    ):
        assert waiter.result(topic, published.id) == "sent"


def test_http_proxy(server: Server, topic: str, monkeypatch: pytest.MonkeyPatch) -> None:
    with http_proxy(server.port, login=LOGIN) as (address, seen):
        monkeypatch.setenv("HTTP_PROXY", address)
        with Client("http://queue.invalid") as client, pytest.raises(QueueError, match="status 407"):
            client.publisher().publish(topic, 1)
        monkeypatch.setenv("HTTP_PROXY", f"http://ada:secret@{address}")
        with Client("http://queue.invalid") as client:
            client.publisher().publish(topic, 1)
        with Client(server.url) as client:
            assert client.topic(topic).counts.ready == 1
        monkeypatch.setenv("NO_PROXY", "example.org,queue.invalid")
        with Client("http://queue.invalid", retry_for=0, timeout=1) as client, pytest.raises(ServerUnreachableError):
            client.topics()
        assert seen == ["POST http://queue.invalid/v1/tasks HTTP/1.1"] * 2


def test_https_proxy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    authority = trustme.CA()
    authority.issue_cert("queue.invalid").private_key_and_cert_chain_pem.write_to_path(tmp_path / "server.pem")
    context = ssl.create_default_context()
    authority.configure_trust(context)
    pem = str(tmp_path / "server.pem")
    with (
        server_of_its_own(EBBMARK_TLS_CERT=pem, EBBMARK_TLS_KEY=pem, EBBMARK_ALLOWED_HOSTS="queue.invalid") as server,
        http_proxy(server.port, login=LOGIN) as (address, seen),
    ):
        monkeypatch.setenv("HTTPS_PROXY", f"http://ada:wrong@{address}")
        with (
            Client("https://queue.invalid", ssl_context=context, retry_for=0) as client,
            pytest.raises(ServerUnreachableError, match=f"through http://{address}: the proxy answered 407"),
        ):
            client.topics()
        monkeypatch.setenv("HTTPS_PROXY", f"http://ada:secret@{address}")
        with Client("https://queue.invalid", ssl_context=context) as client:
            client.publisher().publish("a", 1)
            assert client.subscriber("a").next_task().payload == 1
        assert set(seen) == {"CONNECT queue.invalid:443 HTTP/1.1"}


def test_no_proxy_takes_ip_ranges(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HTTP_PROXY", "proxy.invalid:3128")
    monkeypatch.setenv("NO_PROXY", "example.org, 10.0.0.0/8")
    assert proxy_for(parse_address("http://10.1.2.3:8080")) is None
    assert proxy_for(parse_address("http://11.1.2.3:8080")) is not None


def test_extensions_that_a_proxy_finds_too_large_are_split(client: Client, server: Server, topic: str) -> None:
    client.publisher().publish_many(NewTask(topic, number) for number in range(20))
    with http_proxy(server.port, max_bytes=1000) as (address, _), Client(f"http://{address}") as worker:

        def wait_for_extension(tasks: Sequence[Task]) -> None:
            worker.start_draining()
            leased = client.task(topic, tasks[-1].id)
            eventually(lambda: client.task(topic, leased.id) != leased)

        worker.subscriber(topic, lease_time=4).run_batch(wait_for_extension, size=20, wait=60)
    assert [(task.state, task.attempt) for task in client.tasks(topic).tasks] == [("done", 1)] * 20


def test_watches_that_a_proxy_finds_too_large_are_split(client: Client, server: Server, topic: str) -> None:
    client.publisher().publish_many(NewTask(topic, number) for number in range(10))
    with http_proxy(server.port, max_bytes=300) as (address, _), Client(f"http://{address}") as worker:
        subscriber = worker.subscriber(topic, lease_time=3600, worker="w")
        tasks = [subscriber.next_task() for _ in range(10)]
        client.purge(topic)
        eventually(lambda: all(task.signal.aborted for task in tasks))


def test_a_drain_does_not_half_close_a_new_lease_call_through_a_proxy(
    client: Client, proxy: Proxy, topic: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ebbmark._http.is_loopback", lambda _: False)
    client.publisher().publish(topic, 1)
    proxy.hold()
    started_at = time.monotonic()
    with Client(proxy.url) as worker, in_background(worker, worker.subscriber(topic).run, print):
        eventually(lambda: client.topic(topic).counts.leased)
        worker.start_draining()
        eventually(lambda: proxy.half_closes)
        proxy.release()
        assert time.monotonic() - started_at >= 1


def test_calls_grow_again_after_a_proxy_has_refused_one(
    server: Server, topic: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ebbmark._publish_batcher._SHRINK_SECONDS", 0)
    with (
        http_proxy(server.port, blocks_once=("/v1/tasks",), page=(413, b"")) as (address, seen),
        Client(f"http://{address}") as client,
    ):
        core = client._use()

        async def publish_together() -> None:
            await asyncio.gather(*[asyncio.wrap_future(publish(core, topic, n)) for n in range(8)])

        core.engine.start(publish_together()).result()
        assert len(seen) == 3
        core.engine.start(publish_together()).result()
        assert len(seen) == 4


@pytest.mark.parametrize(
    ("status", "code"),
    [(400, "invalid-input"), (414, "headers-too-large"), (429, "rate-limited"), (431, "headers-too-large")],
)
def test_the_page_of_a_proxy_can_be_a_refusal(server: Server, topic: str, status: int, code: str) -> None:
    with (
        http_proxy(server.port, blocks_once=("/v1/tasks",), page=(status, b"<html>")) as (address, _),
        Client(f"http://{address}", retry_for=0) as client,
        pytest.raises(QueueError, match=f"{code}: A proxy in front of .* status {status}"),
    ):
        client.publisher().publish(topic, 1)
