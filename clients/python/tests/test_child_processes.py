"""Handlers in child processes."""

import asyncio
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from child_handlers import handle
from support import PATIENCE, Server, eventually, in_background, running

from ebbmark import AsyncClient, Client, QueueError, TaskFailedError


def is_alive(pid: int) -> bool:
    state = subprocess.run(["ps", "-o", "stat=", "-p", str(pid)], check=False, capture_output=True, text=True).stdout
    return state.strip()[:1] not in ("", "Z")


def test_a_child_serves_tasks_until_it_crashes_or_its_attempt_ends(client: Client, topic: str) -> None:
    def run(payload: str) -> object:
        return client.publisher().publish(topic, payload, max_attempts=1).result()

    with in_background(client, client.subscriber(topic).run_in_processes, handle):
        first = run("works")
        with pytest.raises(TaskFailedError, match="KeyError: 'to'") as caught:
            run("raises")
        assert caught.value.error is not None and "child_handlers.py" in (caught.value.error.stack or "")
        assert run("works") == first != os.getpid()
        assert run("forks") == first
        assert isinstance(first, int)
        os.kill(first, signal.SIGKILL)
        eventually(lambda: not is_alive(first))
        assert run("works") != first, "a process that dies while it is idle fails no task"
        with pytest.raises(TaskFailedError, match="process ended with exit code 7"):
            run("crashes")
        id = client.publisher().publish(topic, "computes").id
        pids = eventually(lambda: client.task(topic, id).progress)
        client.cancel(topic, id)
        eventually(lambda: not any(map(is_alive, pids)))
        last = run("works")
        assert client.health().hung == 0
    assert isinstance(last, int) and not is_alive(last)


def test_a_crash_loses_no_output_of_earlier_tasks(
    client: Client, topic: str, capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("PYTHONUNBUFFERED", raising=False)
    for payload in ("prints", "crashes"):
        client.publisher().publish(topic, payload, max_attempts=1)
    with in_background(client, client.subscriber(topic).run_in_processes, handle):
        assert client.drained(topic)
    assert "printed" in capfd.readouterr().out


def test_a_late_call_for_a_task_does_not_reach_the_next_task(client: Client, topic: str) -> None:
    with in_background(client, client.subscriber(topic).run_in_processes, handle):
        pid = client.publisher().publish(topic, "keeps its task").result()
        second = client.publisher().publish(topic, "uses the kept task")
        assert second.result() == pid
        assert client.task(topic, second.id).progress is None


def test_an_interrupted_call_does_not_fail_the_next_task(client: Client, topic: str) -> None:
    first, interrupted, last = (
        client.publisher().publish(topic, payload, max_attempts=1) for payload in ("works", "is interrupted", "works")
    )
    with in_background(client, client.subscriber(topic).run_in_processes, handle):
        with pytest.raises(TaskFailedError, match="KeyboardInterrupt"):
            interrupted.result()
        assert last.result() == first.result()


def test_a_child_has_no_terminal_that_could_stop_it(client: Client, topic: str) -> None:
    with in_background(client, client.subscriber(topic).run_in_processes, handle):
        pid = client.publisher().publish(topic, "works").result()
        assert os.getsid(pid) == pid


WORKER = f"""
import sys
sys.path.insert(0, {str(Path(__file__).parent)!r})
from child_handlers import handle
from ebbmark import Client
Client(sys.argv[1]).subscriber(sys.argv[2]).run_in_processes(handle)
"""


def test_children_end_with_a_worker_that_is_killed(client: Client, server: Server, topic: str) -> None:
    with running(WORKER, server.url, topic) as worker:
        id = client.publisher().publish(topic, "computes").id
        pids = eventually(lambda: client.task(topic, id).progress)
        worker.process.kill()
        eventually(lambda: not any(map(is_alive, pids)))


STARTS_A_HELPER = """
import subprocess, sys
from ebbmark import Client

def handle(task):
    return helper.pid

if __name__ == "__main__":
    Client(sys.argv[1]).subscriber(sys.argv[2]).run_in_processes(handle)
else:
    helper = subprocess.Popen([sys.executable, "-c", "import time; time.sleep(1000)"])
"""


def test_a_program_that_the_imports_of_a_child_start_ends_with_it(
    client: Client, server: Server, topic: str, tmp_path: Path
) -> None:
    (tmp_path / "worker.py").write_text(STARTS_A_HELPER)
    with subprocess.Popen([sys.executable, "worker.py", server.url, topic], cwd=tmp_path) as worker:
        try:
            helper = client.publisher().publish(topic, None).result(PATIENCE)
        finally:
            worker.kill()
    eventually(lambda: not is_alive(helper))


def test_an_asyncio_program_has_child_processes_too(server: Server, topic: str) -> None:
    async def main() -> None:
        async with AsyncClient(server.url) as client:
            with pytest.raises(QueueError, match="a function that a child process can import"):
                await client.subscriber(topic).run_in_processes(lambda task: None)
            worker = asyncio.create_task(client.subscriber(topic).run_in_processes(handle))
            assert await (await client.publisher().publish(topic, "works")).result() != os.getpid()
            await client.drain()
            await worker

    asyncio.run(main())


def test_an_exit_fails_its_task_and_ends_a_child_that_has_threads(client: Client, topic: str) -> None:
    with in_background(client, client.subscriber(topic).run_in_processes, handle):
        first = client.publisher().publish(topic, "works").result()
        with pytest.raises(TaskFailedError, match="SystemExit: bad input"):
            client.publisher().publish(topic, "exits", max_attempts=1).result(PATIENCE)
        assert client.publisher().publish(topic, "works").result(PATIENCE) != first


SCRIPT = """
import os, sys, threading
from ebbmark import Client

url, topic, case = sys.argv[1:]
if __name__ != "__main__" and case == "the first child dies" and not os.path.exists("died"):
    os.mkdir("died")
    os._exit(1)

def handle(task):
    if case.startswith("the program ends"):
        task.success(1) if case.endswith("a success") else task.save_progress(1)
        threading.Event().wait()

def run():
    if case == "the main thread ends":
        threading.main_thread().join()
    client.subscriber(topic).run_in_processes(handle)

if __name__ == "__main__":
    client = Client(url)
    threading.Thread(target=lambda: client.drained(topic) and client.start_draining(), daemon=True).start()
    worker = threading.Thread(target=run, daemon=case.startswith("the program ends"))
    worker.start()
    if case == "the first child dies":
        worker.join()
    while worker.daemon and not ((task := client.task_by_message_id(topic, "m")).progress or task.result):
        worker.join(0.02)
"""


@pytest.mark.parametrize(
    ("case", "state"),
    [
        ("the first child dies", "done"),
        ("the main thread ends", "done"),
        ("the program ends", "ready"),
        ("the program ends after a success", "done"),
    ],
)
def test_a_worker_starts_children_until_its_program_ends(
    server: Server, topic: str, tmp_path: Path, case: str, state: str
) -> None:
    with Client(server.url) as client:
        id = client.publisher().publish(topic, 1, max_attempts=1, message_id="m").id
        (tmp_path / "worker.py").write_text(SCRIPT)
        command = [sys.executable, "worker.py", server.url, topic, case]
        subprocess.run(command, cwd=tmp_path, check=True, timeout=PATIENCE)
        assert client.task(topic, id).state == state
