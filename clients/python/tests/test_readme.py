"""Runs every program of the README, as it stands there."""

import json
import os
import re
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.request import Request, urlopen

import pytest
from support import PATIENCE, REPOSITORY, Server, eventually, programs_of

from ebbmark import Client, TaskFailedError

PROGRAMS = programs_of(REPOSITORY / "clients/python/README.md")


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, server: Server, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Holds the programs. The server of the tests stands for the one on port 8080."""
    monkeypatch.setenv("EBBMARK_URL", server.url)
    for name, text in PROGRAMS.items():
        (tmp_path / name).write_text(text)
    monkeypatch.chdir(tmp_path)
    return tmp_path


def output_of(name: str, log: str = "") -> list[str]:
    command = [sys.executable, name]
    ended = subprocess.run(command, check=False, capture_output=True, text=True, timeout=PATIENCE)
    assert ended.returncode == 0 and re.fullmatch(log, ended.stderr), ended.stderr
    return ended.stdout.splitlines()


@contextmanager
def background(*command: str) -> Iterator[subprocess.Popen[str]]:
    environment = {**os.environ, "PYTHONUNBUFFERED": "1"}
    process = subprocess.Popen([sys.executable, *command], stdout=subprocess.PIPE, text=True, env=environment)
    try:
        yield process
    finally:
        process.kill()
        process.communicate()


def test_all_programs_are_run() -> None:
    text = Path(__file__).read_text()
    assert [name for name in PROGRAMS if f'"{name}"' not in text and f'"{name[:-3]}:app"' not in text] == []


def test_a_worker_and_a_publisher() -> None:
    with background("worker.py") as worker:
        assert output_of("publish.py") == ["{'sent': True}"]
        assert worker.stdout is not None
        assert worker.stdout.readline() == "sending to ada@example.org\n"
        worker.send_signal(signal.SIGINT)
        assert worker.wait(PATIENCE) != 0


def test_the_gpu_worker() -> None:
    with background("caption.py") as worker, Client() as client:
        publisher = client.publisher()
        image, empty = (publisher.publish("images/caption", data) for data in (b"\xff\xd8\xff", b""))
        assert image.result() == {"caption": "an image of 3 bytes"}
        with pytest.raises(TaskFailedError, match="the image is empty"):
            empty.result()
        worker.terminate()
        assert worker.wait(PATIENCE) == 0


def test_the_programs_that_end_by_themselves(server: Server) -> None:
    assert output_of("later.py")[-1] == "no worker has printed it yet"
    assert output_of("loop.py") == []
    assert {task["state"] for task in server.tasks("import/pages")} == {"done"}
    assert output_of("typed.py") == ["Receipt(sent_to='ada@example.org')"]
    assert output_of("manage.py") == ["1000 tasks, 1000 ready", "cancelled", "['paused']", "True"]
    assert output_of("batch.py") == ["10 rows in one insert"]
    printed = output_of("render.py", log=r"timed out task \S+ of math/sum after 1 s\n")
    assert printed == ["499500", "the attempt ran for longer than its time-out of 1 s"]
    assert output_of("both.py") == ["[0, 1, 4, 9, 16]"]


def test_the_web_application(server: Server) -> None:
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]

    def post() -> str | None:
        try:
            with urlopen(Request(f"http://127.0.0.1:{port}/welcome?to=web", method="POST")) as answer:
                return str(json.load(answer)["id"])
        except OSError:
            return None

    with background("-m", "uvicorn", "web:app", "--port", str(port), "--log-level", "warning"):
        id = eventually(post)
    assert id in [task["id"] for task in server.tasks("mail/welcome")]
