"""Addresses, keys, TLS, and the client's reading of HTTP."""

import asyncio
import socket
import ssl
import subprocess
import threading
from collections import Counter
from pathlib import Path

import pytest
import trustme
from support import REPOSITORY, Proxy, Server, eventually, server_of_its_own

from ebbmark import AsyncClient, Client, QueueError, ServerUnreachableError
from ebbmark._address import parse_address
from ebbmark._http import Http
from ebbmark._http_parser import Answer, read_answer


def test_every_cut_of_an_answer_is_read_alike() -> None:
    chunked = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
    chunked += b"3;x=1\r\n{}\n\r\nA\r\n0123456789\r\n0\r\nTrailer: 1\r\n\r\n"
    busy = b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 503 No\r\ncontent-length:0\r\nConnection: close\r\n\r\n"
    for text, expected in [
        (b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}", Answer(200, b"{}", True)),
        (busy, Answer(503, b"", False)),
        (b"HTTP/1.1 204 No Content\r\n\r\n", Answer(204, b"", True)),
        (chunked, Answer(200, b"{}\n0123456789", True)),
        (b"HTTP/1.0 502 Bad Gateway\r\n\r\nno", Answer(502, b"no", False)),
    ]:
        received = bytearray()
        answers = []
        for byte in text:
            received.append(byte)
            answers.append(read_answer(received, has_ended=False))
        assert answers[:-1] == [None] * (len(text) - 1)
        assert (answers[-1] or read_answer(received, has_ended=True)) == expected


def test_a_hostile_answer_causes_no_endless_loop_and_no_deep_recursion() -> None:
    with pytest.raises(ValueError, match="negative size"):
        read_answer(bytearray(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n-6\r\n"), has_ended=False)
    interim = b"HTTP/1.1 100 Continue\r\n\r\n" * 5_000
    assert read_answer(bytearray(interim + b"HTTP/1.1 204 No Content\r\n\r\n"), False) == Answer(204, b"", True)


def test_addresses() -> None:
    address = parse_address("https://ada:p%40ss@queue.example.org/base/")
    assert (str(address), address.port, address.login) == ("https://queue.example.org/base", 443, "ada:p@ss")
    assert parse_address("http://[::1]:81").host == "::1"
    for text in ("", "localhost:8080", "ftp://a", "http://", "http://a:b", "http://a/?x=1", "http://a\r\nb"):
        with pytest.raises(QueueError, match=r"url: .* is not the address of a server; for example"):
            parse_address(text)
    with pytest.raises(QueueError) as caught:
        Client("ftp://ada:secret@host")
    assert "secret" not in str(caught.value)


def test_something_else_listens() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def answer() -> None:
            while True:
                try:
                    one, _ = listener.accept()
                except OSError:
                    return
                one.recv(1000)
                one.sendall(b"SSH-2.0-OpenSSH_9.2\r\n")
                one.close()

        threading.Thread(target=answer, daemon=True).start()
        with (
            Client(f"http://127.0.0.1:{listener.getsockname()[1]}", retry_for=0) as client,
            pytest.raises(ServerUnreachableError, match="does not speak HTTP"),
        ):
            client.publisher().publish("mail/welcome", 1)


def test_keys(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with server_of_its_own() as server:
        server.stop()
        create = ["node", "dist/cli.js", "keys", "create", "mailer", "--role", "produce", "--prefix", "mail/"]
        create += ["--store", f"sqlite:{server.folder / 'queue.db'}"]
        key = subprocess.run(create, check=True, cwd=REPOSITORY, stdout=subprocess.PIPE, text=True).stdout.strip()
        server.environment["EBBMARK_REQUIRE_KEYS"] = "on"
        server.start()
        with Client(server.url) as client, pytest.raises(QueueError, match="unauthenticated"):
            client.publisher().publish("mail/welcome", 1)
        with Client(server.url, key=key) as client:
            client.publisher().publish("mail/welcome", 1)
            with pytest.raises(QueueError, match="forbidden"):
                client.subscriber("mail/welcome").next_task()
        path = tmp_path / "key"
        path.write_text(f"{key}\n")
        monkeypatch.setenv("EBBMARK_KEY_FILE", str(path))
        with Client(server.url) as client:
            client.publisher().publish("mail/welcome", 1)
        monkeypatch.setenv("EBBMARK_KEY", key)
        with pytest.raises(QueueError, match="both set"):
            Client()
        monkeypatch.delenv("EBBMARK_KEY")
        monkeypatch.setenv("EBBMARK_KEY_FILE", str(tmp_path / "none"))
        with pytest.raises(QueueError, match="cannot be read"):
            Client()
    with pytest.raises(QueueError, match="is not an API key") as caught:
        Client(key="secret")
    assert "secret" not in str(caught.value)


def test_tls_with_client_certificates_and_drains(tmp_path: Path) -> None:
    authority = trustme.CA()
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    certificate = authority.issue_cert("127.0.0.1")
    certificate.private_key_pem.write_to_path(tmp_path / "key.pem")
    certificate.cert_chain_pems[0].write_to_path(tmp_path / "cert.pem")
    stranger = ssl.create_default_context(cafile=str(tmp_path / "ca.pem"))
    context = ssl.create_default_context(cafile=str(tmp_path / "ca.pem"))
    authority.issue_cert("worker@example.org").configure_cert(context)
    files = {
        "EBBMARK_TLS_CERT": str(tmp_path / "cert.pem"),
        "EBBMARK_TLS_KEY": str(tmp_path / "key.pem"),
        "EBBMARK_TLS_CLIENT_CA": str(tmp_path / "ca.pem"),
    }
    with server_of_its_own(**files) as server:
        server.tls = context
        assert server.url.startswith("https://")
        for wrong in (None, stranger):
            with (
                Client(server.url, ssl_context=wrong, retry_for=0) as client,
                pytest.raises(ServerUnreachableError, match="certificate"),
            ):
                client.publisher().publish("tls/test", 1)
        with Client(server.url, ssl_context=context) as publishing:
            publisher = publishing.publisher()
            published = [publisher.publish("tls/test", "x" * 100_000) for _ in range(30)]
            # Draining closes one half of a connection on which tasks may still come. None of them is lost.
            while server.call("GET", "/v1/topics/tls%2Ftest")["counts"]["ready"] > 0:
                with Client(server.url, ssl_context=context) as client:

                    def handle(task: object, client: Client = client) -> None:
                        client.start_draining()

                    client.subscriber("tls/test", prefetch=3).run(handle)
                    client.drain(timeout=60)
            for task in published:
                assert task.result(timeout=60) is None
        outcomes = Counter(one["outcome"] for task in server.tasks("tls/test") for one in task["attempts"])
        assert set(outcomes) <= {"done", "released"}


@pytest.mark.parametrize("are_old", [False, True])
def test_silent_connections_cost_one_time_out_and_old_ones_none(
    proxy: Proxy, topic: str, monkeypatch: pytest.MonkeyPatch, are_old: bool
) -> None:
    async def main() -> None:
        async with AsyncClient(proxy.url, timeout=10 if are_old else 1.5, retry_for=0 if are_old else 1) as client:
            await asyncio.gather(*(client.topics() for _ in range(8)))
            proxy.silence()
            if are_old:
                monkeypatch.setattr("ebbmark._http._IDLE_SECONDS", 0)
            assert not (await client.publisher().publish(topic, 1)).deduplicated

    asyncio.run(main())


def test_bulk_calls_and_waits_for_tasks_share_connections(proxy: Proxy, topic: str) -> None:
    async def main() -> None:
        async with AsyncClient(proxy.url) as client:
            id = (await client.publisher().publish(topic, 1)).id
            await asyncio.gather(*(client.redrive(topic) for _ in range(20)))
            assert proxy.accepted() <= 4
            tasks = await asyncio.gather(*(client.task(topic, id, wait=0.1) for _ in range(100)))
            assert {task.state for task in tasks} == {"ready"}
            assert proxy.accepted() < 100

    asyncio.run(main())


def test_many_waits_share_a_few_connections(
    server: Server, proxy: Proxy, topic: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def main() -> None:
        async with AsyncClient(proxy.url) as client, AsyncClient(server.url) as worker:
            tasks = [await client.publisher().publish(topic, number) for number in range(100)]
            results = asyncio.gather(*(task.result() for task in tasks))
            await client.task(topic, tasks[0].id, wait=0.001)  # The last wait in line.
            for _ in tasks:
                task = await worker.subscriber(topic).next_task()
                await task.success(task.payload)
            assert await results == list(range(100))
            assert proxy.accepted() <= 16 + 8, "the first look of each wait is an ordinary call"

    # No idle connection is closed and replaced, so the proxy's count is the most that were in use at once.
    monkeypatch.setattr("ebbmark._http._SURPLUS_SECONDS", 3600)
    asyncio.run(main())


def test_queued_calls_do_not_time_out_one_after_another(proxy: Proxy, topic: str) -> None:
    async def main() -> None:
        async with AsyncClient(proxy.url, timeout=0.5, retry_for=0) as client:
            proxy.hold()
            errors = await asyncio.gather(*(client.topic(topic) for _ in range(40)), return_exceptions=True)
            assert {type(error) for error in errors} == {ServerUnreachableError}
            assert proxy.accepted() < 40

    asyncio.run(main())


def test_queued_waits_fail_with_the_first_ones(proxy: Proxy, topic: str, monkeypatch: pytest.MonkeyPatch) -> None:
    async def main() -> None:
        async with AsyncClient(proxy.url, retry_for=0) as client:
            id = (await client.publisher().publish(topic, 1)).id
            waits = asyncio.gather(*(client.result(topic, id) for _ in range(3)), return_exceptions=True)
            await asyncio.to_thread(eventually, lambda: len(client._use().calls._turns._waiters or ()) == 2)
            proxy.close()
            first, *others = await waits
            assert isinstance(first, ServerUnreachableError)
            assert sum("an earlier wait" in str(error) for error in (first, *others)) == 2

    monkeypatch.setattr("ebbmark._calls._LONG_POLLS", 1)
    monkeypatch.setattr("ebbmark._calls._SHORTEST_TURN_SECONDS", 20)
    asyncio.run(main())


@pytest.mark.parametrize("is_listening", [False, True])
def test_a_call_can_be_cancelled_at_each_step_of_connecting(is_listening: bool) -> None:
    """Time-outs of waits and `close` rely on it."""

    async def cancel_after(turns: int, port: int) -> None:
        http = Http(parse_address(f"http://127.0.0.1:{port}"), None, None, None, timeout=5)
        call = asyncio.create_task(http.call("GET", "/"))
        for _ in range(turns):
            await asyncio.sleep(0)
        if call.cancel():
            await asyncio.wait({call})
            assert call.cancelled()

    with socket.socket() as peer:
        peer.bind(("127.0.0.1", 0))
        if is_listening:
            peer.listen()
        for turns in range(30):
            asyncio.run(cancel_after(turns, peer.getsockname()[1]))
