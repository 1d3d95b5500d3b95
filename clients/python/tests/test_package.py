"""The wheel in an empty environment, and a user's program under strict type checks."""

import re
import subprocess
import sys
import venv
from pathlib import Path

from support import PATIENCE, Server

PACKAGE = Path(__file__).parent.parent

PROGRAM = """
import asyncio
import sys
from dataclasses import dataclass
from datetime import timedelta
from typing import TypedDict

from ebbmark import AsyncClient, AsyncTask, Client, QueueError, Task, Topic


@dataclass
class Mail:
    to: str


class Receipt(TypedDict):
    sent: bool


WELCOME = Topic("mail/welcome", payload=Mail, result=Receipt)


def typed(client: Client) -> bool:
    client.subscriber(WELCOME).run(lambda task: {"sent": task.payload.to != ""})
    waiting: int = client.topic(WELCOME).counts.ready
    return client.publisher().publish(WELCOME, Mail("ada"), priority=waiting).result()["sent"]


EITHER = Topic("mail/either", payload=Mail | str, result=Receipt | None)


def with_unions(client: Client) -> Receipt | None:
    client.publisher().publish(EITHER, "ada")
    return client.publisher().publish(EITHER, Mail("ada")).result()


def handle(task: Task) -> dict[str, int]:
    return {"length": len(task.payload)}


async def handle_too(task: AsyncTask) -> str:
    await task.save_progress({"page": task.attempt})
    return task.topic


def main(url: str) -> None:
    with Client(url, timeout=timedelta(seconds=5)) as client:
        published = client.publisher().publish("typed/mail", "hello", metadata={"lang": "en"}, delay=0.1)
        for task in client.subscriber(["typed/*"], priorities=[5], order="fair"):
            task.success(handle(task))
            break
        result: dict[str, int] = published.result(timeout=60)
        print(result["length"], published.deduplicated)


async def later(url: str) -> None:
    async with AsyncClient(url) as client:
        try:
            await client.subscriber("typed/*").run(handle_too, concurrency=2)
        except QueueError as error:
            print(error.code, [issue.path for issue in error.issues])


if __name__ == "__main__":
    main(sys.argv[1])
    if len(sys.argv) > 2:
        asyncio.run(later(sys.argv[1]))
"""
WRONG = """
from ebbmark import Client, Topic

Client().publisher().publish("mail/welcome", 1, priorty=9)
Client().publisher().publish("mail/welcome", 1, on_duplicate="ignore")
squares = Topic("math/square", payload=int, result=int)
Client().publisher().publish(squares, "seven")
Client().publisher().publish(squares, 7).result().upper()
Client().subscriber(squares).run(lambda task: task.payload.lower())
Client().subscriber(squares).run(lambda task: "forty-nine")
Client().configure("mail/*", max_in_flight="two")
either = Topic("math/either", payload=int | str, result=int | None)
Client().publisher().publish(either, [7])
Client().publisher().publish(either, 7).result().bit_length()
"""


def run(*command: str | Path, cwd: Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, check=False, cwd=cwd, capture_output=True, text=True, timeout=PATIENCE)


def test_the_wheel_works_in_an_empty_environment(server: Server, tmp_path: Path) -> None:
    built = run(sys.executable, "-m", "pip", "wheel", "-q", "--no-deps", "-w", tmp_path, PACKAGE, cwd=tmp_path)
    assert built.returncode == 0, built.stderr
    (wheel,) = tmp_path.glob("*.whl")
    venv.create(tmp_path / "empty")
    python = tmp_path / "empty/bin/python"
    # Without an index, pip could not install a dependency.
    installed = run(sys.executable, "-m", "pip", "--python", python, "install", "-q", "--no-index", wheel, cwd=tmp_path)
    assert installed.returncode == 0, installed.stderr
    (tmp_path / "program.py").write_text(PROGRAM)
    ended = run(python, "-I", "program.py", server.url, cwd=tmp_path)
    assert (ended.stdout, ended.stderr) == ("5 False\n", "")


def test_strict_type_checks_of_a_user_s_program(tmp_path: Path) -> None:
    (tmp_path / "program.py").write_text(PROGRAM)
    (tmp_path / "wrong.py").write_text(WRONG)
    (tmp_path / "pyrightconfig.json").write_text('{"typeCheckingMode": "strict"}')
    mypy = [sys.executable, "-m", "mypy", "--strict"]
    pyright = [sys.executable, "-m", "pyright", "--pythonpath", sys.executable]
    for checker in (mypy, pyright):
        right = run(*checker, "program.py", cwd=tmp_path)
        assert right.returncode == 0, right.stdout
        wrong = run(*checker, "wrong.py", cwd=tmp_path)
        lines = {int(line) for line in re.findall(r"wrong.py:(\d+):.* error", wrong.stdout)}
        assert lines == {4, 5, 7, 8, 9, 10, 11, 13, 14}, wrong.stdout
