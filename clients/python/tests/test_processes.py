"""What happens when processes die, restart, fork and get signals."""

import importlib
import os
import signal
import subprocess
import sys
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from support import FORK_IN_C, PATIENCE, Proxy, Server, eventually, running, server_of_its_own

from ebbmark import Client, EbbmarkError, NewTask

START = """
import os, signal, sys, threading, time
from ebbmark import *
client = Client(sys.argv[1])
topic = sys.argv[2]
"""

HANGS = """
for task in client.subscriber(topic, lease_time=1):
    print(task.attempt)
    time.sleep(1000)
"""


BLOCKS_GEVENT = """
from time import sleep as block
from gevent import monkey
monkey.patch_all()
"""


def test_the_blocks_of_greenlets_do_not_add_up(client: Client, server: Server, topic: str) -> None:
    publisher = client.publisher()
    tasks = [publisher.publish(topic, number, max_attempts=1) for number in range(30)]
    work = "client.subscriber(topic, lease_time=3).run(lambda task: block(0.2), concurrency=30)"
    with running(BLOCKS_GEVENT + START + work, server.url, topic):
        assert [task.result(PATIENCE) for task in tasks] == [None] * 30


def test_a_worker_that_is_killed_loses_no_task(client: Client, server: Server, topic: str) -> None:
    published = client.publisher().publish(topic, 1)
    with running(START + HANGS, server.url, topic) as worker:
        assert worker.line() == "1"
        worker.process.kill()
        task = client.subscriber(topic).next_task()
        assert task.attempt == 2
        task.success("by another worker")
        assert published.result() == "by another worker"


OUTLIVES = """
def publish():
    threading.main_thread().join()
    print(Client(sys.argv[1], retry_for=1).publisher().publish(topic, 1).topic)

client.publisher().publish(topic, 0)
threading.Thread(target=publish).start()
"""


def test_a_thread_resolves_a_host_name_after_the_main_thread_has_ended(server: Server, topic: str) -> None:
    with running(START + OUTLIVES, server.url.replace("127.0.0.1", "localhost"), topic) as program:
        assert program.line() == topic


STAYS = """
subscriber = client.subscriber(topic, lease_time=3600, return_after=1, worker="one-name")
task = subscriber.next_task()
if os.fork() == 0:
    own = subscriber.next_task()
    own.save_progress("begun")
    print("ready")
sys.stdin.read()
"""


def test_only_the_task_of_a_killed_worker_returns_early(client: Client, server: Server, topic: str) -> None:
    for payload in ("of the parent", "of its child"):
        client.publisher().publish(topic, payload)
    with running(START + STAYS, server.url, topic) as worker:
        assert worker.line() == "ready"
        killed_at = time.monotonic()
        worker.process.kill()
        task = client.subscriber(topic).next_task(timeout=PATIENCE)
        assert time.monotonic() - killed_at > 0.9
        assert (task.payload, task.attempt) == ("of the parent", 2)
        task.success()
        assert Counter(one["state"] for one in server.tasks(topic)) == {"done": 1, "leased": 1}


def test_a_worker_that_reconnects_in_time_keeps_its_task(server: Server, topic: str) -> None:
    with closing(Proxy(server.port)) as proxy, Client(proxy.url) as client:
        client.publisher().publish(topic, 1)
        task = client.subscriber(topic, lease_time=3600, return_after=2).next_task()
        task.save_progress("begun")
        proxy.cut()
        time.sleep(3)  # Nothing must happen, so there is no signal to wait for.
        assert [one["state"] for one in server.tasks(topic)] == ["leased"]
        task.success()


def test_the_connection_ends_with_its_subscriber() -> None:
    with server_of_its_own() as server, Client(server.url) as client:
        client.publisher().publish("a", 1)
        subscriber = client.subscriber("a", return_after=1)
        subscriber.next_task().success()
        before = server.connections()
        del subscriber
        eventually(lambda: server.connections() < before)


WAITS = """
def end(*_):
    print(time.monotonic())
    client.start_draining()

signal.signal(signal.SIGTERM, end)
print("ready")
for task in client.subscriber(topic):
    pass
print("ended")
client.drain()
"""


def test_a_signal_is_heard_while_a_worker_waits(server: Server, topic: str) -> None:
    delays: list[float] = []
    for _ in range(5):
        with running(START + WAITS, server.url, topic) as worker:
            assert worker.line() == "ready"
            eventually(lambda: server.call("GET", "/status")["queue"]["waiting"] > 0)
            sent_at = time.monotonic()
            worker.process.terminate()
            delays.append(float(worker.line()) - sent_at)
            assert worker.line() == "ended"
            assert worker.end() == 0
    # The machine may be busy: the best of five shows what the client adds.
    assert min(delays) < 0.1, delays


LOAD = """
def handle(task):
    time.sleep(0.01)
    return task.payload

signal.signal(signal.SIGTERM, lambda *_: client.start_draining())
print("ready")
client.subscriber(topic, prefetch=20).run(handle, concurrency=8)
client.drain()
"""


def test_draining_under_load_redelivers_nothing(server: Server, topic: str, is_long: bool) -> None:
    count, drains = (5_000, 10) if is_long else (600, 3)

    def states() -> Counter[str]:
        return Counter(task["state"] for task in server.tasks(topic))

    with ThreadPoolExecutor(32) as pool, Client(server.url) as client:
        publisher = client.publisher()
        tasks = list(pool.map(lambda number: publisher.publish(topic, number), range(count)))
        for drain in range(1, drains + 1):
            with running(START + LOAD, server.url, topic) as worker:
                assert worker.line() == "ready"
                eventually(lambda least=50 * drain: states()["done"] > least)  # type: ignore[misc]
                worker.process.terminate()
                assert worker.end() == 0
                assert states()["leased"] == 0
        threading.Thread(target=client.subscriber(topic, prefetch=50).run, args=(lambda task: task.payload, 8)).start()
        assert list(pool.map(lambda task: task.result(), tasks)) == list(range(count))
    outcomes = Counter(one["outcome"] for task in server.tasks(topic) for one in task["attempts"])
    assert outcomes["done"] == count
    assert set(outcomes) <= {"done", "released"}
    assert max(task["attempt"] for task in server.tasks(topic)) == 1


def test_waits_for_results_survive_a_restart() -> None:
    count, topic = 200, "test/waits"
    # The client closes before the pool, or a failure would leave threads that wait.
    with server_of_its_own() as server, ThreadPoolExecutor(count) as pool, Client(server.url) as client:
        publisher = client.publisher()
        tasks = list(pool.map(lambda number: publisher.publish(topic, number), range(count)))
        results = [pool.submit(task.result) for task in tasks]
        eventually(lambda: server.connections() > 16)
        server.stop()
        server.start()
        threading.Thread(target=client.subscriber(topic).run, args=(lambda task: task.payload, 32)).start()
        assert [result.result(PATIENCE) for result in results] == list(range(count))


def test_no_publish_is_lost_or_doubled_by_reconnections(
    server: Server, proxy: Proxy, topic: str, is_long: bool
) -> None:
    count, cuts = (5_000, 20) if is_long else (1_000, 5)
    done = 0

    def publish(number: int) -> None:
        nonlocal done
        publisher.publish(topic, number)
        done += 1

    with ThreadPoolExecutor(32) as pool, Client(proxy.url) as client:
        publisher = client.publisher()
        published = [pool.submit(publish, number) for number in range(count)]
        for cut in range(1, cuts + 1):
            eventually(lambda at=cut: done >= at * count // (cuts + 1))  # type: ignore[misc]
            proxy.cut()
        for one in published:
            one.result(PATIENCE)
    assert sorted(task["payload"] for task in server.tasks(topic)) == list(range(count))


FORKS = """
publisher = client.publisher()
publisher.publish(topic, "parent")
task = client.subscriber(topic, lease_time=2).next_task()
child = os.fork()
if child == 0:
    try:
        task.success("from the child")
    except LeaseLostError as error:
        print(error)
    publisher.publish(topic, "child")
    print(client.result(topic, task.id))
    sys.exit()
time.sleep(5)
task.success("from the parent")
print("child ended with", os.waitpid(child, 0)[1])
publisher.publish(topic, "parent again")
client.close()
"""


def test_a_fork_leaves_both_processes_with_a_client(client: Client, server: Server, topic: str) -> None:
    with running(START + FORKS, server.url, topic) as program:
        assert "the parent process holds this task" in program.line()
        assert program.line() == "from the parent"
        assert program.line() == "child ended with 0"
        assert program.end() == 0
    assert sorted(task["payload"] for task in server.tasks(topic)) == ["child", "parent", "parent again"]
    assert [task["attempt"] for task in server.tasks(topic) if task["state"] == "done"] == [1]


FORKS_WITHOUT_HOOKS = """
client.publisher().publish(topic, "parent")
task = client.subscriber(topic).next_task()
if fork_in_c() == 0:
    if sys.argv[3] == "publishes":
        try:
            task.success("from the child")
        except LeaseLostError:
            client.publisher().publish(topic, "child")
    sys.exit()
print("child ended with", os.wait()[1])
task.success("from the parent")
"""


@pytest.mark.parametrize("child", ["publishes", "only exits"])
def test_a_fork_without_hooks_leaves_both_processes_with_a_client(server: Server, topic: str, child: str) -> None:
    url = f"http://localhost:{server.port}"  # A name needs a thread that resolves it.
    command = [sys.executable, "-c", START + FORK_IN_C + FORKS_WITHOUT_HOOKS, url, topic, child]
    ended = subprocess.run(command, check=True, capture_output=True, text=True, timeout=PATIENCE)
    assert (ended.stdout, ended.stderr) == ("child ended with 0\n", "")
    results = {task["payload"]: task.get("result") for task in server.tasks(topic)}
    assert results == {"parent": "from the parent", **({"child": None} if child == "publishes" else {})}


DIES = """
task = client.subscriber(topic, prefetch=5).next_task()
raise SystemExit("a bug")
"""


def test_a_program_that_ends_gives_its_tasks_back(client: Client, server: Server, topic: str) -> None:
    for number in range(3):
        client.publisher().publish(topic, number)
    program = subprocess.run(
        [sys.executable, "-X", "dev", "-c", START + DIES, server.url, topic],
        capture_output=True,
        text=True,
        timeout=PATIENCE,
    )
    assert program.stderr.splitlines() == ["a bug"]
    assert Counter(task["state"] for task in server.tasks(topic))["leased"] == 0


def test_ctrl_c_ends_a_worker(server: Server, topic: str) -> None:
    with running(
        START + "print('ready')\nclient.subscriber(topic).run(print, concurrency=4)", server.url, topic
    ) as worker:
        assert worker.line() == "ready"
        eventually(lambda: server.call("GET", "/status")["queue"]["waiting"] > 0)
        worker.process.send_signal(signal.SIGINT)
        assert worker.end() == -signal.SIGINT


POISONED = """
def handle(task):
    if task.payload == "poison":
        os._exit(1)
    time.sleep(0.3)

threading.Thread(target=lambda: client.drained(topic) and client.start_draining(), daemon=True).start()
client.subscriber(topic, lease_time=1).run(handle, concurrency=3)
"""


def test_a_task_that_kills_its_worker_takes_no_neighbour_along(client: Client, server: Server, topic: str) -> None:
    client.configure(topic, max_attempts=2, backoff=0)
    client.publisher().publish_many(NewTask(topic, payload) for payload in ("a", "poison", "b"))
    while True:
        with running(START + POISONED, server.url, topic) as worker:
            if worker.end() == 0:
                break
    states = {task.payload: task.state for task in client.tasks(topic).tasks}
    assert states == {"a": "done", "b": "done", "poison": "dead"}


FORKING_WORKER = """
import multiprocessing, signal, sys, threading, time
from ebbmark import Client

client = Client(sys.argv[1])
signal.signal(signal.SIGTERM, lambda *_: client.start_draining())

def handle(task):
    process = multiprocessing.get_context("fork").Process(target=time.sleep, args=(20,))
    thread = threading.Thread(target=process.start)
    if task.payload == "in a thread":
        thread.start()
        thread.join()
    else:
        process.start()
    process.terminate()
    process.join()
    return process.exitcode

client.subscriber(sys.argv[2]).run(handle)
"""


def test_sigterm_ends_a_process_that_a_handler_has_forked(client: Client, server: Server, topic: str) -> None:
    with running(FORKING_WORKER, server.url, topic) as worker:
        assert client.publisher().publish(topic, 1).result() == -signal.SIGTERM
        assert client.publisher().publish(topic, "in a thread").result() == -signal.SIGTERM
        worker.process.terminate()
        assert worker.end() == 0


WORKER_WITHOUT_COLLECTOR = """
import asyncio, gc, sys, weakref
import ebbmark

gc.disable()
client = getattr(ebbmark, sys.argv[3])(sys.argv[1])
leases = weakref.WeakSet()

def handle(task):
    if task.payload == "counts":
        return len(leases)
    leases.add(task._settler._lease)
    if task.payload == "raises":
        raise ValueError
    if task.payload == "times out":
        task.signal.wait()
        task.signal.raise_if_aborted()

asyncio.run(client.subscriber(sys.argv[2]).run(handle))
"""


@pytest.mark.parametrize("kind", ["Client", "AsyncClient"])
def test_ended_tasks_are_freed_without_the_cycle_collector(
    client: Client, server: Server, topic: str, kind: str
) -> None:
    for payload in ("works", "raises", "times out"):
        client.publisher().publish(topic, payload, max_attempts=1, max_run=0.5)
    with running(WORKER_WITHOUT_COLLECTOR, server.url, topic, kind):
        assert client.drained(topic)
        eventually(lambda: client.publisher().publish(topic, "counts").result() == 0)


def test_calls_after_the_exit_hook_do_not_hang(server: Server, topic: str) -> None:
    text = """
import atexit, sys

@atexit.register  # Runs after the hook of ebbmark.
def last_words():
    for call in (lambda: publisher.publish(sys.argv[2], 2), lambda: publisher.publish_many([NewTask(sys.argv[2], 3)])):
        try:
            call()
        except ClientClosedError:
            print("refused")

from ebbmark import Client, ClientClosedError, NewTask

def publishers():
    with Client(sys.argv[1]) as client:
        yield client.publisher()

suspended = publishers()
publisher = next(suspended)
publisher.publish(sys.argv[2], 1)
"""
    with running(text, server.url, topic) as program:
        assert program.end() == 0
        assert program.line() == program.line() == "refused"


def test_a_finalizer_may_close_a_client_on_the_thread_of_the_engine(server: Server) -> None:
    text = """
import sys
from ebbmark import Client

client = Client(sys.argv[1])
core = client._use()
core.engine.submit(client.close)  # The garbage collector runs finalizers on any thread.
Client(sys.argv[1]).topics()
assert core.is_closed
"""
    with running(text, server.url) as program:
        assert program.end() == 0


def test_a_process_that_a_handler_forks_may_publish_during_a_drain(client: Client, server: Server, topic: str) -> None:
    text = """
import multiprocessing

def handle(task):
    client.start_draining()
    child = multiprocessing.get_context("fork").Process(target=client.publisher().publish, args=(topic, 2))
    child.start()
    child.join()
    return child.exitcode

client.subscriber(topic).run(handle)
"""
    with running(START + text, server.url, topic):
        assert client.publisher().publish(topic, 1).result() == 0


def test_a_log_handler_that_publishes_or_raises_does_not_stop_a_time_out(server: Server, topic: str) -> None:
    text = """
import logging

class Publishing(logging.Handler):
    def emit(self, record):
        client.publisher().publish(topic + "/logs", record.getMessage())

logging.getLogger().addHandler(Publishing())
client.publisher().publish(topic, 1)
task = client.subscriber(topic, max_run=0.1).next_task()
task.signal.wait()
"""
    with running(START + text, server.url, topic) as program:
        assert program.end() == 0


def test_a_log_handler_may_publish_while_the_client_logs(client: Client, server: Server, topic: str) -> None:
    text = """
import logging

class Publishing(logging.Handler):
    def emit(self, record):
        if record.name == "root":
            task = client.subscriber(topic, max_run=0.1).next_task()
            task.signal.wait()
        client.publisher().publish(topic + "/logs", record.name)

logging.getLogger().addHandler(Publishing())
client.publisher().publish(topic, 1)
logging.warning("holds the lock of the handler")
time.sleep(600)
"""
    with running(START + text, server.url, topic):
        eventually(lambda: len(server.tasks(f"{topic}/logs")) == 2)
    assert [task.payload for task in client.tasks(f"{topic}/logs").tasks] == ["root", "ebbmark"]


def test_an_interrupted_publish_does_not_block_later_ones(server: Server, topic: str) -> None:
    text = """
from contextlib import suppress

loop = client._use().loop

def interrupt(*_):
    del loop.call_soon_threadsafe
    raise KeyboardInterrupt

loop.call_soon_threadsafe = interrupt
with suppress(KeyboardInterrupt):
    client.publisher().publish(topic, 1)
client.publisher().publish(topic, 2)
"""
    with running(START + text, server.url, topic) as program:
        assert program.end() == 0


def test_a_drain_does_not_wait_for_an_interrupted_result(server: Server, topic: str) -> None:
    text = """
published = client.publisher().publish(topic, 1)
signal.signal(signal.SIGALRM, signal.default_int_handler)
try:
    signal.alarm(1)
    published.result()
except KeyboardInterrupt:
    client.drain(None)
"""
    with running(START + text, server.url, topic) as program:
        assert program.end() == 0


@pytest.mark.parametrize(
    "future", ["answer_to_come()", "client._result('a', '1', None)", "client.subscriber('a')._take(None)"]
)
def test_an_interrupt_does_not_leave_the_lock_of_an_answer_taken(future: str) -> None:
    text = f"""
import sys, threading
from contextlib import suppress
from ebbmark import Client
from ebbmark._batcher import answer_to_come

def interrupt(frame, *_):
    if frame.f_code.co_name == "__exit__" and frame.f_globals is vars(threading):
        raise KeyboardInterrupt

client = Client("http://127.0.0.1:1")
answer = {future}
sys.settrace(interrupt)
with suppress(KeyboardInterrupt):
    answer.done()
sys.settrace(None)
threading.Thread(target=answer.done).start()
"""
    with running(text) as program:
        assert program.end() == 0


def handler_from_module(name: str, in_child: str, folder: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    """Returns the handler of a new module. Importing that module in a child process runs the statement `in_child`."""
    source = f"import os, threading\nif os.getpid() != {os.getpid()}: {in_child}\ndef handle(*_): pass"
    (folder / f"{name}.py").write_text(source)
    monkeypatch.setattr(sys, "path", [str(folder), *sys.path])
    return importlib.import_module(name).handle


def test_a_child_that_hangs_in_its_imports_ends_the_worker(
    client: Client, topic: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    handler = handler_from_module("hangs_in_child", "threading.Event().wait()", tmp_path, monkeypatch)
    monkeypatch.setattr("ebbmark._child_process._START_SECONDS", 0.5)
    with pytest.raises(EbbmarkError, match="has not finished its imports"):
        client.subscriber(topic).run_in_processes(handler)


def test_a_child_that_dies_in_its_imports_ends_the_worker_although_the_handler_is_large(
    client: Client, topic: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    handler = handler_from_module("dies_in_child", "os._exit(3)", tmp_path, monkeypatch)
    with pytest.raises(EbbmarkError, match="exit code 3"):
        client.subscriber(topic).run_in_processes(partial(handler, [str(number) for number in range(100_000)]))
