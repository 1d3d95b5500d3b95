"""Real servers and breakable connections for tests."""

import json
import os
import re
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from ebbmark import Client

REPOSITORY = Path(__file__).parents[3]
PATIENCE = 120.0
"""Seconds. Only a test that fails waits for so long; the machine may be busy."""


class Server:
    """A server with a store of its own. It keeps port and store across restarts."""

    def __init__(self, folder: Path, **environment: str) -> None:
        self.folder = folder
        self.port = 0
        self.tls: ssl.SSLContext | None = None
        """For calls of the test, if the server speaks TLS."""
        self.environment = environment
        self.start()

    def start(self) -> None:
        log_path = self.folder / f"server-{time.monotonic_ns()}.log"
        command = ["node", "dist/cli.js", "serve", "--listen", f"127.0.0.1:{self.port}"]
        command += ["--store", f"sqlite:{self.folder / 'queue.db'}"]
        with log_path.open("wb") as log:
            self.process = subprocess.Popen(
                command, cwd=REPOSITORY, stdout=log, stderr=log, env={**os.environ, **self.environment}
            )

        def address() -> str | None:
            text = log_path.read_text()
            assert self.process.poll() is None, text
            lines = [json.loads(line) for line in text.splitlines(keepends=True) if line.endswith("\n")]
            return next((line["url"] for line in lines if line.get("msg") == "listening"), None)

        self.url = eventually(address)
        self.port = int(self.url.rsplit(":", 1)[1])

    def stop(self, kill: bool = False) -> None:
        if kill:
            self.process.kill()
        else:
            self.process.terminate()
        self.process.wait(PATIENCE)

    def call(self, method: str, path: str, body: object = None) -> Any:
        """A call of the API without the client."""
        data = None if body is None else json.dumps(body).encode()
        headers = {"accept": "application/json", **({} if body is None else {"content-type": "application/json"})}
        request = Request(self.url + path, data, headers, method=method)
        with urlopen(request, timeout=PATIENCE, context=self.tls) as answer:
            text = answer.read()
        return json.loads(text) if text else None

    def connections(self) -> int:
        return int(self.call("GET", "/status")["budgets"]["connections"]["now"])

    def tasks(self, topic: str) -> list[dict[str, Any]]:
        """All tasks of a topic; none if there is no such topic yet."""
        path = f"/v1/topics/{topic.replace('/', '%2F')}/tasks?limit=1000"
        tasks: list[dict[str, Any]] = []
        try:
            page = self.call("GET", path)
        except HTTPError as error:
            if error.code == 404:
                return []
            raise
        while True:
            tasks += page["tasks"]
            if "after" not in page:
                return tasks
            page = self.call("GET", f"{path}&after={page['after']}")


class Site:
    """A web site with these pages, each a list of links. It notes when a request came and when its answer went out."""

    def __init__(self, pages: Mapping[str, Sequence[str]], host: str = "127.0.0.1") -> None:
        self.fetched: list[tuple[str, float, float]] = []
        self.held: list[str] = []
        """Pages that were asked for while the site kept its answers back."""
        self.detours: list[tuple[int, str]] = []
        """Status and location of the next answers, which replace their pages. `refresh:/a` is a meta refresh."""
        self.robots: str | None = None
        self.redirects: dict[str, str] = {}
        """The pages that always answer 302, and their targets."""
        self.cookies: dict[str, str | None] = {}
        """The Cookie header of the last request for each page. Any POST sets a cookie."""
        self.answers = threading.Event()
        self.answers.set()
        site = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_POST(self) -> None:
                self.rfile.read(int(self.headers["content-length"]))
                self.send_response(200)
                self.send_header("set-cookie", "session=1")
                self.send_header("content-length", "0")
                self.end_headers()

            def do_GET(self) -> None:
                asked_at = time.monotonic()
                site.cookies[self.path] = self.headers["cookie"]
                if site.detours or self.path in site.redirects:
                    status, location = site.detours.pop(0) if site.detours else (302, site.redirects[self.path])
                    self.send_response(status)
                    is_refresh = location.startswith("refresh:")
                    html = f'<meta http-equiv="refresh" content="30; url={location[8:]}">' if is_refresh else ""
                    if is_refresh:
                        self.send_header("content-type", "text/html")
                    elif location:
                        self.send_header("location", location)
                    self.send_header("content-length", str(len(html)))
                    self.end_headers()
                    self.wfile.write(html.encode())
                    return
                if self.path == "/robots.txt" and site.robots is not None:
                    self.send_response(200)
                    self.send_header("content-length", str(len(site.robots)))
                    self.end_headers()
                    self.wfile.write(site.robots.encode())
                    return
                if self.path not in pages:
                    self.send_error(404)
                    return
                if self.path != "/" and not site.answers.is_set():
                    site.held.append(self.path)
                    site.answers.wait()
                links = "".join(f'<a href="{link}">{link}</a>' for link in pages[self.path])
                body = f"<html><title>{self.path}</title>{links}</html>".encode()
                site.fetched.append((self.path, asked_at, time.monotonic()))
                with suppress(OSError):
                    self.send_response(200)
                    self.send_header("content-type", "text/html")
                    self.send_header("content-length", str(len(body)))
                    self.end_headers()
                    self.wfile.write(body)

            def log_message(self, format: str, *_: object) -> None:
                pass

        self._server = ThreadingHTTPServer((host, 0), Handler)
        self._server.socket.listen(1024)  # The default of 5 drops connections that come together.
        self._server.daemon_threads = True
        self._server.handle_error = lambda *_: None  # type: ignore[method-assign]
        self.url = f"http://{host}:{self._server.server_port}/"
        threading.Thread(target=self._server.serve_forever, daemon=True).start()

    def close(self) -> None:
        self.answers.set()
        self._server.shutdown()
        self._server.server_close()


class Proxy:
    """A way to a server that a test can break."""

    def __init__(self, port: int) -> None:
        self._port = port
        self.half_closes = 0
        """How often a client has closed its sending half."""
        self.bytes_per_second: float | None = None
        self._sockets: set[socket.socket] = set()
        self._silent: set[socket.socket] = set()
        self._answers = threading.Event()
        self._answers.set()
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.url = f"http://127.0.0.1:{self._listener.getsockname()[1]}"
        self._acceptor = threading.Thread(target=self._accept, daemon=True)
        self._acceptor.start()

    def accepted(self) -> int:
        """The number of connections so far, including closed ones."""
        return len(self._sockets) // 2

    def cut(self) -> None:
        """Breaks all connections. New ones are accepted."""
        self.silence()  # The server answers a long poll when its side is shut. That answer must not slip through.
        for one in self._silent:
            _shut(one)

    def hold(self) -> None:
        """Keeps back what the server answers from here on, until `cut`."""
        self._answers.clear()

    def silence(self) -> None:
        """Drops all that the open connections carry, without closing them. New ones work."""
        self._silent = set(self._sockets)

    def release(self) -> None:
        self._answers.set()

    def close(self) -> None:
        _shut(self._listener)  # Closing alone does not end an `accept` that is under way.
        self._listener.close()
        self._acceptor.join(PATIENCE)  # Otherwise a connection that it has just accepted would survive the cut.
        self.release()
        self.cut()
        for one in self._sockets:
            one.close()

    def _accept(self) -> None:
        while True:
            try:
                near, _ = self._listener.accept()
            except OSError:
                return
            try:
                far = socket.create_connection(("127.0.0.1", self._port))
            except OSError:
                near.close()
                continue
            self._sockets |= {near, far}
            threading.Thread(target=self._pass, args=(near, far, None), daemon=True).start()
            threading.Thread(target=self._pass, args=(far, near, self._answers), daemon=True).start()

    def _pass(self, source: socket.socket, target: socket.socket, gate: threading.Event | None) -> None:
        try:
            while data := source.recv(65536):
                if gate is not None:
                    gate.wait()
                if self.bytes_per_second is not None:
                    time.sleep(len(data) / self.bytes_per_second)
                if source not in self._silent:
                    target.sendall(data)
            self.half_closes += gate is None
            target.shutdown(socket.SHUT_WR)
        except OSError:
            _shut(source)
            _shut(target)


def _shut(one: socket.socket) -> None:
    with suppress(OSError):
        one.shutdown(socket.SHUT_RDWR)


FORK_IN_C = """
def fork_in_c():
    import ctypes, sys, threading
    from ebbmark import _engine
    holds, has_forked = threading.Event(), threading.Event()

    def hold_lock():
        with _engine.starting():
            holds.set()
            has_forked.wait()

    # The engine must not be waiting for the global lock at the fork. The child's interpreter would hang.
    interval = sys.getswitchinterval()
    sys.setswitchinterval(1000)
    _engine.current().submit(hold_lock)
    holds.wait()
    child = ctypes.PyDLL(None).fork()
    sys.setswitchinterval(interval)
    if child:
        has_forked.set()
    else:
        ctypes.PyDLL(None).alarm(30)  # Ends a child that hangs.
    return child
"""
"""Forks without the hooks of `os.register_at_fork`, as uWSGI does, while another thread holds the clients' lock."""


class Program:
    """A Python program in a process of its own, which a test talks to by lines."""

    def __init__(self, text: str, *arguments: str) -> None:
        self.process = subprocess.Popen(
            [sys.executable, "-u", "-c", text, *arguments], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )

    def line(self) -> str:
        assert self.process.stdout is not None
        return self.process.stdout.readline().strip()

    def end(self) -> int:
        return self.process.wait(PATIENCE)


@contextmanager
def running(text: str, *arguments: str) -> Iterator[Program]:
    program = Program(text, *arguments)
    try:
        yield program
    finally:
        program.process.kill()
        program.process.communicate()


@contextmanager
def in_background(client: Client, run: Callable[..., None], *arguments: Any) -> Iterator[None]:
    """Runs a worker of the client in a thread, and drains the client at the end."""
    with ThreadPoolExecutor() as pool:
        worker = pool.submit(run, *arguments)
        try:
            yield
        finally:
            client.start_draining(timeout=5)
            worker.result(PATIENCE)


def eventually(look: Callable[[], Any]) -> Any:
    """The first answer that is true."""
    deadline = time.monotonic() + PATIENCE
    while not (answer := look()):
        assert time.monotonic() < deadline, "it did not happen in time"
        time.sleep(0.02)
    return answer


@contextmanager
def server_of_its_own(**environment: str) -> Iterator[Server]:
    with tempfile.TemporaryDirectory() as folder:
        server = Server(Path(folder), **environment)
        try:
            yield server
        finally:
            server.stop(kill=True)


def programs_of(page: Path) -> dict[str, str]:
    """The Python programs of a page. Each one names its file in its first line."""
    blocks: list[str] = re.findall(r"```python\n(.*?)```", page.read_text(), re.DOTALL)
    return {block.split()[1].rstrip(","): block for block in blocks}
