"""The transport for Celery, with workers that are processes of their own."""

import json
import os
import re
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest
from support import FORK_IN_C, PATIENCE, REPOSITORY, Server, eventually, programs_of, running

from ebbmark import Client

PROGRAMS = programs_of(REPOSITORY / "docs/celery.md")
TASKS = """
import asyncio, json, os, time
from pathlib import Path
from celery import signals
from celery.exceptions import Ignore
from reports import app

app.conf.broker_transport_options = {"lease_time": float(os.environ.get("LEASE_TIME", 30))}

def note(*words):
    with open("notes", "a") as notes:
        print(json.dumps([time.time(), os.getpid(), *words]), file=notes)

@app.task
def work(word):
    note(word)

@app.task
def hang(word):
    note(word)
    while os.path.exists("hang"):
        time.sleep(0.01)

@app.task(rate_limit="30/m")
def limited(word):
    note(word)

@app.task(bind=True)
def header(self):
    note(repr(self.request.headers["mine"]))

@app.task
def run_loop():
    note(asyncio.run(asyncio.sleep(0.1, "ran")))

@app.task
def crash():
    note("crash")
    os._exit(1)

class Declined(Exception):
    def __init__(self, *, card):  # Pickle cannot restore this class.
        super().__init__(f"card {card} was declined")

@app.task
def fail(word):
    note(word)
    raise Declined(card=7) from KeyError("bank")

@app.task(acks_on_failure_or_timeout=False)
def reject(word):
    fail.run(word)

@app.task(bind=True, max_retries=1)
def retry(self, word):
    note(word)
    raise self.retry(exc=OSError("busy"), countdown=0)

@app.task
def throw(name):
    note(name)
    raise {"exit": SystemExit(1), "cancel": asyncio.CancelledError(), "memory": MemoryError()}[name]

def no_mail(*_):
    raise OSError("no mail")

@app.task(on_failure=no_mail, after_return=no_mail)
def hooked(word):
    fail.run(word)

@app.task
def ignore(word):
    raise Ignore

@app.task
def hold(word):
    try:
        hang.run(word)
    finally:
        note(f"{word} ended")

@signals.task_received.connect
def received(request, **_):
    Path(f"{request.id}.received").touch()
    accept = request.on_accepted
    request.on_accepted = lambda *arguments: (accept(*arguments), Path(f"{request.id}.accepted").touch())
"""


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for name, text in PROGRAMS.items():
        Path(name).write_text(text.replace("http://127.0.0.1:8080", server.url))
    Path("tasks.py").write_text(TASKS)
    Path("notes").touch()


@contextmanager
def working(app: str, queues: str, *options: str) -> Iterator[subprocess.Popen[bytes]]:
    command = [sys.executable, "-m", "celery", "-A", app, "worker", "--queues", queues, *options]
    # In a group of its own, so that the processes of its pool end with it.
    worker = subprocess.Popen(command, start_new_session=True, stderr=subprocess.DEVNULL, stdout=subprocess.DEVNULL)
    try:
        yield worker
    finally:
        with suppress(ProcessLookupError):
            os.killpg(worker.pid, 9)
        worker.wait()


def notes() -> list[Any]:
    return [json.loads(line) for line in Path("notes").read_text().splitlines(keepends=True) if line.endswith("\n")]


def publish(*calls: str) -> None:
    program = "from tasks import *\n" + "\n".join(calls)
    subprocess.run([sys.executable, "-c", program], check=True, timeout=PATIENCE)


def test_the_example() -> None:
    with working("reports", "tenant/*", "--concurrency", "1"):
        command = [sys.executable, "request.py"]
        ended = subprocess.run(command, check=True, capture_output=True, text=True, timeout=PATIENCE)
        assert ended.stdout == "report for acme and report for globex\n"


def test_a_forked_process_publishes_on_the_connection_of_its_parent(server: Server, topic: str) -> None:
    publish(
        f"work.apply_async(['before'], queue='{topic}/parent')",
        "if os.fork() == 0:",
        f"    work.apply_async(['child'], queue='{topic}/child').state",
        "    os._exit(0)",
        "assert os.wait()[1] == 0",
        f"work.apply_async(['after'], queue='{topic}/parent')",
    )
    assert [len(server.tasks(f"{topic}/{name}")) for name in ("parent", "child")] == [2, 1]


CONSUMES_AFTER_FORK = """
import os, sys
from kombu import Connection
connection = Connection(sys.argv[1], transport="ebbmark.celery:Transport")
queue = connection.SimpleQueue(sys.argv[2])
queue.consumer.qos(prefetch_count=1)
queue.put("parent")
held = queue.get()
queue.put("child")
if fork_in_c() == 0:
    print(queue.get().payload)
    os._exit(0)
print(os.wait()[1])
"""


def test_a_fork_without_hooks_consumes_on_the_connection_of_its_parent(server: Server, topic: str) -> None:
    with running(FORK_IN_C + CONSUMES_AFTER_FORK, server.url, topic) as program:
        assert [program.line(), program.line()] == ["child", "0"]


def test_turns_and_delays(topic: str, monkeypatch: pytest.MonkeyPatch) -> None:
    publish(
        "for queue in 'abc':",
        "    for n in range(3):",
        f"        work.apply_async([queue], queue='{topic}/' + queue)",
        f"work.apply_async(['urgent'], queue='{topic}/a', priority=9)",
        f"work.apply_async(['later'], queue='{topic}/b', countdown=4)",
    )
    monkeypatch.setenv("LEASE_TIME", "1")
    with working("tasks", f"{topic}/*", "--concurrency", "1"):
        eventually(lambda: "later" in [word for _, _, word in notes()])
    words = [word for _, _, word in notes()]
    assert words[0] == "urgent"
    assert Counter(words) == {"a": 3, "b": 3, "c": 3, "urgent": 1, "later": 1}
    assert sorted(words[1:4]) == sorted(words[4:7]) == ["a", "b", "c"]


def test_a_task_that_kills_its_worker(server: Server, topic: str, is_long: bool) -> None:
    if not is_long:
        pytest.skip("Celery takes ten seconds to notice each time")
    server.call("PUT", f"/v1/topics/{topic.replace('/', '%2F')}", {"maxAttempts": 5})
    publish(f"crash.apply_async(queue='{topic}')")
    with working("tasks", topic, "--concurrency", "1"):
        eventually(lambda: [task["state"] for task in server.tasks(topic)] == ["dead"])
    assert len(notes()) == 5


def test_a_task_that_raises_no_ordinary_error_frees_its_lease_and_its_slot(server: Server, topic: str) -> None:
    server.call("PUT", f"/v1/topics/{topic.replace('/', '%2F')}", {"maxAttempts": 2})
    publish(f"for name in ('exit', 'cancel', 'memory'): throw.apply_async([name], queue='{topic}')")
    with working("tasks", topic, "--pool", "threads", "--concurrency", "1"):
        eventually(lambda: [task["state"] for task in server.tasks(topic)] == ["dead"] * 3)
    assert Counter(word for _, _, word in notes()) == {"exit": 2, "cancel": 2, "memory": 1}


@pytest.mark.parametrize("pool", ["threads", "gevent"])
def test_an_error_outside_of_a_task_frees_its_lease_and_its_slot(server: Server, topic: str, pool: str) -> None:
    publish(f"for number in range(2): hooked.apply_async([number], queue='{topic}')")
    with working("tasks", topic, "--pool", pool, "--concurrency", "1"):
        eventually(lambda: [task["state"] for task in server.tasks(topic)] == ["dead"] * 2)


def test_a_killed_worker_loses_no_task(topic: str, is_long: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    count, lease_seconds = 16, 5 if is_long else 2
    monkeypatch.setenv("LEASE_TIME", str(lease_seconds))
    Path("hang").touch()
    publish(f"for n in range({count}): hang.apply_async([n], queue='{topic}')")
    pool = ("--pool", "threads", "--concurrency", str(count + 1))
    with working("tasks", topic, *pool) as one:
        eventually(lambda: len(notes()) == count)
        with working("tasks", f"{topic}*", *pool) as other:
            publish(f"hang.apply_async(['ready'], queue='{topic}/ready')")
            eventually(lambda: len(notes()) == count + 1)
            one.kill()
            killed_at = time.time()
            eventually(lambda: len(notes()) == 2 * count + 1)
            seconds = notes()[-1][0] - killed_at
            assert {pid for _, pid, _ in notes()[count:]} == {other.pid}
            Path("hang").unlink()
    words = Counter(str(word) for _, _, word in notes())
    assert words == {"ready": 1, **{str(number): 2 for number in range(count)}}
    print(f"{count} tasks in hand: all again after {seconds:.1f} s, with a lease time of {lease_seconds} s")
    if is_long:  # The short form may run on a busy machine.
        assert seconds < lease_seconds + 2


def test_a_cold_shutdown_of_greenlets_gives_their_tasks_back(server: Server, topic: str) -> None:
    Path("hang").touch()
    publish(f"hang.apply_async(['running'], queue='{topic}')")
    with working("tasks", topic, "--pool", "gevent", "--concurrency", "1") as worker:
        eventually(notes)
        worker.send_signal(signal.SIGQUIT)
        worker.wait(PATIENCE)
    eventually(lambda: [task["state"] for task in server.tasks(topic)] == ["ready"])


@pytest.mark.parametrize("pool", ["prefork", "gevent", "threads"])
def test_a_task_and_its_lease_end_together(server: Server, topic: str, pool: str) -> None:
    """The cases share a worker, because its start takes longer than they do."""
    Path("tasks.py").write_text(TASKS + 'app.conf.result_backend = "file://."')
    Path("hang").touch()
    options = ("--pool", pool, "--concurrency", "1", "--prefetch-multiplier", "2", "--logfile", "log")
    with (
        import_module("celery").Celery(broker=server.url, broker_transport="ebbmark.celery:Transport") as app,
        working("tasks", f"{topic}/*", *options),
    ):

        def send(task: str, name: str, **options: object) -> None:
            app.send_task(f"tasks.{task}", [name], task_id=name, queue=f"{topic}/{name}", **options)

        check_failures(server, topic, send, has_time_limits=pool != "threads")
        check_ended_leases(server, topic, send, can_stop=pool != "threads")
        if pool == "prefork" and sys.platform == "linux":
            # If a second thread took SIGTERM, the process could die with a lock of the pool.
            assert threads_that_take_sigterm(notes()[-1][1]) == 1


OUTAGE = """
from ebbmark import QueueError
from ebbmark._http import Http

app.conf.result_backend = "file://."
send = Http.call

async def send_in_outage(http, method, path, body=None, **options):
    if os.path.exists("outage") and path.startswith("/v1/leases/"):
        raise QueueError("store-unavailable", "no quorum")
    if path.endswith("/watch"):
        await asyncio.Event().wait()
    # The long lease stands for the server's grace period.
    return await send(http, method, path, body and body.replace(b'"leaseMs":2000', b'"leaseMs":600000'), **options)

Http.call = send_in_outage
"""


@pytest.mark.parametrize("is_kept", [True, False])
def test_a_last_attempt_is_revoked_only_if_the_server_has_not_kept_its_lease(
    client: Client, topic: str, monkeypatch: pytest.MonkeyPatch, is_kept: bool
) -> None:
    def states() -> list[str]:
        result = Path("celery-task-meta-last")
        return re.findall(r'"status": "(\w+)"', result.read_text()) if result.exists() else []

    monkeypatch.setenv("LEASE_TIME", "2")
    Path("tasks.py").write_text(TASKS + OUTAGE)
    Path("hang").touch()
    client.configure(topic, max_attempts=1)
    publish(f"hang.apply_async([1], task_id='last', queue='{topic}')")
    with working("tasks", topic, "--concurrency", "1"):
        eventually(notes)
        Path("outage").touch()
        assert eventually(states) == ["RETRY"]
        if not is_kept:
            client.end_attempt(topic, client.tasks(topic).tasks[0].id)
        eventually(lambda: not is_running(notes()[0][1]))
        Path("hang").unlink()
        Path("outage").unlink()
        eventually(lambda: states() == ["SUCCESS" if is_kept else "REVOKED"])


def noted() -> list[str]:
    return [word for _, _, word in notes()]


def check_failures(server: Server, topic: str, send: Callable[..., None], has_time_limits: bool) -> None:
    def settled(name: str, count: int = 1) -> list[Any]:
        eventually(lambda: sum(task["state"] in ("done", "dead") for task in server.tasks(f"{topic}/{name}")) == count)
        return sorted(server.tasks(f"{topic}/{name}"), key=lambda task: task["state"])

    for name in ("fail", "reject", "retry", "ignore"):
        send(name, name)
    for name in ("fail", "reject"):
        [task] = settled(name)
        assert (task["state"], task["reason"]) == ("dead", "card 7 was declined")
        [error] = [attempt["error"] for attempt in task["attempts"]]
        assert (error["name"], error["causes"]) == ("Declined", [{"name": "KeyError", "message": "'bank'"}])
        assert "in fail" in error["stack"]
    assert [(task["state"], task["reason"]) for task in settled("retry", 2)] == [("dead", "busy"), ("done", None)]
    assert settled("ignore")[0]["state"] == "done"
    assert Counter(noted()) == {"fail": 1, "reject": 1, "retry": 2}
    if has_time_limits:
        send("hang", "slow", time_limit=0.1)
        assert [attempt["error"]["name"] for attempt in settled("slow")[0]["attempts"]] == ["TimeLimitExceeded"]


def check_ended_leases(server: Server, topic: str, send: Callable[..., None], can_stop: bool) -> None:
    def path_of(name: str) -> str:
        return "/v1/topics/" + f"{topic}/{name}".replace("/", "%2F")

    def task_path_of(name: str) -> str:
        return f"{path_of(name)}/tasks/{server.tasks(f'{topic}/{name}')[0]['id']}"

    def has_state(name: str, state: str) -> bool:
        result = Path(f"celery-task-meta-{name}")
        return result.exists() and f'"status": "{state}"' in result.read_text()

    server.call("PUT", path_of("waiting"), {"maxRunMs": 200, "maxAttempts": 1})
    send("hold", "cancelled")
    eventually(lambda: "cancelled" in noted())
    send("work", "waiting")
    eventually(Path("waiting.received").exists)
    eventually(lambda: server.tasks(f"{topic}/waiting")[0]["state"] == "dead")
    server.call("DELETE", task_path_of("cancelled"))
    if can_stop:
        eventually(lambda: "cancelled ended" in noted() and has_state("cancelled", "REVOKED"))
        send("hold", "retried")
        eventually(lambda: "retried" in noted())
        server.call("PUT", path_of("retried"), {"paused": True})
        server.call("POST", f"{task_path_of('retried')}/end-attempt", {})
        eventually(lambda: "retried ended" in noted() and has_state("retried", "RETRY"))
    else:
        eventually(lambda: "failed to stop task tasks.hold[cancelled]" in Path("log").read_text())
        Path("hang").unlink()
    send("work", "next")
    eventually(lambda: "next" in noted())
    assert "waiting" not in noted()


def is_running(pid: int) -> bool:
    with suppress(OSError):
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    return False


def threads_that_take_sigterm(pid: int) -> int:
    statuses = "".join(path.read_text() for path in Path(f"/proc/{pid}/task").glob("*/status"))
    return sum(not int(mask, 16) >> (signal.SIGTERM - 1) & 1 for mask in re.findall(r"SigBlk:\s(\w+)", statuses))


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux kills a process with its parent")
@pytest.mark.parametrize("is_warm", [True, False])
def test_a_replaced_process_of_the_pool_outlasts_a_warm_shutdown_but_not_its_worker(
    server: Server, topic: str, is_warm: bool
) -> None:
    Path("hang").touch()
    publish(f"work.apply_async([1], queue='{topic}')", f"hang.apply_async([2], queue='{topic}')")
    options = ("--concurrency", "1", "--max-tasks-per-child", "1", "--loglevel", "debug", "--logfile", "log")
    with working("tasks", topic, *options) as worker:
        eventually(lambda: len(notes()) == 2 and len(list(Path().glob("*.accepted"))) == 2)
        if is_warm:
            worker.terminate()
            eventually(lambda: "Stopping Pool" in Path("log").read_text())
            Path("hang").unlink()
            eventually(lambda: not is_running(worker.pid))
            assert [task["state"] for task in server.tasks(topic)] == ["done", "done"]
        else:
            worker.kill()
            eventually(lambda: not is_running(notes()[1][1]))


def test_a_worker_goes_on_after_an_idle_process_of_its_pool_is_killed(server: Server, topic: str) -> None:
    publish(f"work.apply_async([1], queue='{topic}')")
    with working("tasks", topic, "--concurrency", "1"):
        eventually(lambda: server.tasks(topic)[0]["state"] == "done")
        os.kill(notes()[0][1], signal.SIGKILL)
        publish(f"work.apply_async([2], queue='{topic}')")
        eventually(lambda: len(notes()) == 2)


def test_a_failed_look_up_of_a_revocation_causes_no_reconnect(server: Server, topic: str) -> None:
    failing_once = """
from ebbmark import ServerUnreachableError
from ebbmark.celery._revocations import Revocations
def fail(*_):
    Revocations._has = has
    raise ServerUnreachableError.__new__(ServerUnreachableError)
has, Revocations._has = Revocations._has, fail
"""
    publish(f"work.apply_async([1], queue='{topic}')")
    Path("tasks.py").write_text(TASKS + failing_once)
    with working("tasks", topic, "--pool", "solo", "--loglevel", "info", "--logfile", "log"):
        eventually(notes)
    log = Path("log").read_text()
    assert ("gave it back" in log, log.count("Connected to")) == (True, 1)


def test_a_task_waits_for_the_server_when_it_opens_a_connection(server: Server, topic: str) -> None:
    connecting = """
from ebbmark import ServerUnreachableError
from ebbmark._core import Core
request = Core.request
async def fail_once(self, method, path, *others):
    if path != "/v1/topics?limit=1":
        return await request(self, method, path, *others)
    Core.request = request
    raise ServerUnreachableError(str(self), "refuses the connection", False, False)
@app.task(name="connect")
def connect():
    Core.request = fail_once
    app.connection_for_write().transport.establish_connection()
"""
    publish(f"app.send_task('connect', queue='{topic}')")
    Path("tasks.py").write_text(TASKS + connecting)
    with working("tasks", topic, "--pool", "threads"):
        eventually(lambda: server.tasks(topic)[0]["state"] in ("done", "dead"))
    assert server.tasks(topic)[0]["state"] == "done"


def test_a_wait_ends_also_if_a_signal_handler_outlasts_its_timeout() -> None:
    publish(
        "import contextlib, signal",
        "connection = app.connection_for_read().ensure_connection()",
        "signal.signal(signal.SIGALRM, lambda *_: time.sleep(0.3))",
        "signal.setitimer(signal.ITIMER_REAL, 0.1)",
        "with contextlib.suppress(TimeoutError):",
        "    connection.drain_events(timeout=0.3)",
    )


def test_a_task_that_waits_for_its_rate_limit_can_be_revoked(server: Server, topic: str) -> None:
    with working("tasks", topic, "--pool", "threads", "--concurrency", "4"):
        publish(
            "import os, time",
            f"app.conf.task_default_queue = '{topic}'",
            "results = [limited.delay(word) for word in ('first', 'second', 'revoked', 'last')]",
            "while not os.path.exists(f'{results[2].id}.received'): time.sleep(0.01)",
            "results[2].revoke()",
        )
        eventually(lambda: {task["state"] for task in server.tasks(topic)} == {"done"})
    assert [word for _, _, word in notes()] == ["first", "second", "last"]


def test_revoked_foreign_and_odd_tasks(server: Server, topic: str) -> None:
    path = f"/v1/topics/{topic.replace('/', '%2F')}/tasks"
    publish(
        "import datetime, uuid",
        f"app.conf.task_default_queue = '{topic}'",
        "work.apply_async(['model'], eta=datetime.datetime(1969, 1, 1))",
        "work.delay('revoked').revoke()",
        "for id in (uuid.uuid4(), 4711): work.apply_async(['revoked'], task_id=id).revoke()",
        "app.control.revoke([work.apply_async(['revoked'], countdown=0.1).id, 'unknown'])",
        "work.apply_async(['expired'], countdown=0.2, expires=0.1)",
        "work.apply_async(['expired'], expires=-1)",
        "header.apply_async(headers={'mine': [2**60 + 1, 1.0, datetime.date.min]})",
    )
    model = next(task["payload"] for task in server.tasks(topic) if "model" in task["payload"]["body"])
    foreign = [
        {"hello": 1},
        "text",
        {**model, "body": "{"},
        {**model, "body": "[1]"},
        {**model, "body": '[["php"], [], {}]'},
        {**model, "content-type": "application/x-python-serialize", "content-encoding": "binary"},
        {**model, "headers": {"task": "tasks.work"}},
        {**model, "headers": {**model["headers"], "compression": "application/x-gzip"}},
        {**model, "headers": {**model["headers"], "timelimit": ["30", None]}},
        {**model, "headers": {**model["headers"], "timelimit": [{"$int": "9" * 400}, None]}},
        {**model, "headers": {}, "body": '{"task": "tasks.work", "id": "v1", "args": [1], "timelimit": ["10", "5"]}'},
    ]
    server.call("POST", path, {"tasks": [{"payload": payload, "priority": 9} for payload in foreign]})
    Path("tasks.py").write_text(
        TASKS + 'os.environ["C_FORCE_ROOT"] = "1"\napp.conf.accept_content = ["json", "pickle"]'
    )
    with working("tasks", topic, "--pool", "solo") as worker:
        eventually(
            lambda: worker.poll() or {task["state"] for task in server.tasks(topic)} <= {"done", "dead", "expired"}
        )
        assert worker.poll() is None
    assert [word for _, _, word in notes()] == ["model", "[1152921504606846977, 1.0, datetime.date(1, 1, 1)]"]
    dead = [task["reason"] for task in server.tasks(topic) if task["state"] == "dead"]
    assert len(dead) == len(foreign)
    assert [reason for reason in dead if "no message of Celery" not in reason] == []


@pytest.mark.parametrize("pool", ["prefork", "threads"])
def test_a_task_that_the_pool_cannot_take_frees_its_slot(server: Server, topic: str, pool: str) -> None:
    publish(f"work.apply_async(['good'], queue='{topic}')")
    (model,) = [task["payload"] for task in server.tasks(topic)]
    faults: list[dict[str, Any]] = [{"timelimit": ["30", None]}, {"stamped_headers": 7}, {"shadow": ["x"]}] * 2
    tasks = [{"payload": {**model, "headers": {**model["headers"], **fault}}, "priority": 9} for fault in faults]
    server.call("POST", f"/v1/topics/{topic.replace('/', '%2F')}/tasks", {"tasks": tasks})
    with working("tasks", topic, "--pool", pool, "--concurrency", "1", "--prefetch-multiplier", "3"):
        eventually(lambda: Counter(task["state"] for task in server.tasks(topic)) == {"dead": 6, "done": 1})


def test_a_state_that_cannot_be_stored_fails_its_task_and_not_the_worker(server: Server, topic: str) -> None:
    publish(
        f"app.conf.task_default_queue = '{topic}'",
        "work.apply_async(['revoked'], reply_to='no*topic').revoke()",
        "work.delay('next')",
    )
    with working("tasks", topic, "--pool", "solo") as worker:
        eventually(
            lambda: (
                worker.poll()
                or (
                    notes()
                    and any(one["outcome"] == "nack" for task in server.tasks(topic) for one in task["attempts"])
                )
            )
        )
        assert worker.poll() is None
    assert [word for _, _, word in notes()] == ["next"]


def test_a_worker_refuses_a_prefix_that_covers_results() -> None:
    command = [sys.executable, "-m", "celery", "-A", "reports", "worker", "--queues", "*", "--pool", "solo"]
    worker = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE)
    assert worker.returncode != 0 and "also covers the results of the backend rpc://" in worker.stderr


def test_calls_that_need_broadcasts_raise(server: Server) -> None:
    kombu = import_module("kombu")
    with import_module("celery").Celery(broker=server.url, broker_transport="ebbmark.celery:Transport") as app:
        calls: list[Callable[[], object]] = [
            lambda: app.control.inspect().active(),
            lambda: app.control.rate_limit("tasks.work", "1/s"),
            lambda: app.control.revoke("id", terminate=True),
            lambda: app.control.revoke("id", reply=True),
            lambda: app.events.Receiver(app.connection()).capture(limit=1, wakeup=False, timeout=1),
            lambda: kombu.Queue("all", kombu.Exchange("all", "fanout")).declare(channel=app.connection().channel()),
            lambda: app.connection().Producer().publish(1, exchange="news", declare=[kombu.Exchange("news", "fanout")]),
        ]
        for call in calls:
            with pytest.raises(NotImplementedError, match="Ebbmark"):
                call()


def test_a_task_for_an_exchange_reaches_its_queue_or_raises(server: Server, topic: str) -> None:
    kombu = import_module("kombu")
    with import_module("celery").Celery(broker=server.url, broker_transport="ebbmark.celery:Transport") as app:
        app.conf.task_queues = [kombu.Queue(topic, kombu.Exchange("media", "topic"), routing_key="video.#")]
        # A worker publishes a retry in the same way: with an exchange and a routing key, but without a queue.
        with ThreadPoolExecutor() as threads:  # Celery's `current_app` is another one there.
            threads.submit(app.send_task, "work", exchange="media", routing_key="video.cut").result()
        assert len(server.tasks(topic)) == 1
        with pytest.raises(ValueError, match="no queue is bound to the exchange media"):
            app.send_task("work", exchange="media", routing_key="audio.cut")


def test_priority_0_is_the_lowest_and_the_default(server: Server, topic: str) -> None:
    with import_module("celery").Celery(broker=server.url, broker_transport="ebbmark.celery:Transport") as app:
        for priority in (0, 1, None):
            app.send_task("work", queue=topic, priority=priority)
        app.send_task("work", queue=topic)
    assert sorted(task["priority"] for task in server.tasks(topic)) == [0, 0, 0, 1]


def test_protocol_1_is_refused(server: Server, topic: str) -> None:
    with import_module("celery").Celery(broker=server.url, broker_transport="ebbmark.celery:Transport") as app:
        app.conf.task_protocol = 1
        with pytest.raises(NotImplementedError, match="task_protocol"):
            app.send_task("work", queue=topic)
        app.conf.task_protocol = 2  # The app stays Celery's current one.


@pytest.mark.parametrize(
    "member",
    [
        "work",
        "work | work",
        "group(work, work)",
        "work | group(work, work)",
        "work | group(work, work) | work",
    ],
)
@pytest.mark.parametrize("options", [{}, {"serializer": "pickle", "compression": "gzip"}, {"task_id": "same"}])
def test_a_group_with_a_message_id_stores_each_of_its_tasks_once(
    server: Server, topic: str, member: str, options: dict[str, str]
) -> None:
    celery = import_module("celery")
    with celery.Celery(broker=server.url, backend="cache+memory://") as app:
        app.conf.broker_transport = "ebbmark.celery:Transport"
        for _ in range(2):
            members = [eval(member, {"work": app.signature("work"), "group": celery.group}) for _ in range(3)]
            celery.group(members, app=app).apply_async(queue=topic, message_id="batch", **options)
    assert len(server.tasks(topic)) == (6 if member.startswith("group") else 3)


def test_a_frozen_group_and_members_with_ids_of_their_own_are_stored_once(server: Server, topic: str) -> None:
    publish(
        f"import celery; app.conf.task_default_queue = '{topic}'",
        "frozen = celery.group(work.s(1), work.s(2)); frozen.freeze()",
        "for _ in range(2): frozen.apply_async(message_id='frozen')",
        "celery.group([work.s(3).set(message_id='own') for _ in range(2)]).delay()",
    )
    assert len(server.tasks(topic)) == 3


def test_a_chord_with_a_message_id_is_refused(server: Server, topic: str) -> None:
    celery = import_module("celery")
    # With this backend, a task polls for the end of a chord.
    with celery.Celery(broker=server.url, backend=f"file://{Path.cwd()}") as app:
        app.conf.update(broker_transport="ebbmark.celery:Transport", task_default_queue=topic)
        work = app.signature("work")
        work.delay()
        for member in (work, work | work):
            with pytest.raises(ValueError, match="not allowed in a chord"):
                celery.chord([member, member], work, app=app).apply_async(message_id="batch")
        assert len(server.tasks(topic)) == 1
        with pytest.raises(ValueError, match="not allowed in a chord"):
            celery.chord([work.clone().set(message_id="own")], work, app=app).delay()


def test_a_chord_with_an_expired_member_fails(topic: str) -> None:
    settings = f"app.conf.task_default_queue = '{topic}'"
    Path("reports.py").write_text(Path("reports.py").read_text().replace("rpc://", f"file://{Path.cwd()}") + settings)
    chord = "celery.chord([work.si('late').set(expires=0.001)], work.si('end').on_error(work.si('failed')))"
    publish("import celery", f"{chord}.delay()")
    with working("tasks", topic, "--pool", "solo"):
        eventually(notes)
    assert [note[2] for note in notes()] == ["failed"]


def test_sigterm_stops_a_worker_that_has_a_backlog(topic: str) -> None:
    Path("tasks.py").write_text(TASKS + "app.conf.worker_prefetch_multiplier = 10")
    Path("hang").touch()
    publish(f"for number in range(30): hang.apply_async([number], queue='{topic}')")
    with working("tasks", topic, "--pool", "solo") as worker:
        eventually(notes)
        worker.terminate()
        Path("hang").unlink()
        worker.wait(PATIENCE)
    # Celery's loop takes one more message after it has seen the signal.
    assert len(notes()) <= 2


def test_an_eta_without_a_time_zone_is_in_utc(server: Server, topic: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TZ", "JST-9")
    publish(
        "from datetime import datetime, timedelta, timezone",
        "eta = datetime.now(timezone.utc).replace(tzinfo=None) + timedelta(hours=1)",
        f"work.apply_async(['later'], queue='{topic}', eta=eta)",
    )
    assert [task["state"] for task in server.tasks(topic)] == ["delayed"]


def test_a_result_that_nobody_reads_expires(server: Server, topic: str) -> None:
    Path("tasks.py").write_text(TASKS + "app.conf.result_expires = 0.1")
    publish(f"work.apply_async([1], queue='{topic}')")
    replies = server.tasks(topic)[0]["payload"]["properties"]["reply_to"]
    with working("tasks", topic, "--pool", "solo"):
        eventually(lambda: server.tasks(topic)[0]["state"] == "done")
    eventually(lambda: [task["state"] for task in server.tasks(replies)] == ["expired"])


@pytest.mark.parametrize("pool", ["threads", "gevent"])
def test_a_worker_does_not_pause_between_tasks(topic: str, pool: str) -> None:
    # With a pause of a second after each task, the wait would time out.
    count = int(PATIENCE) + 5
    publish(f"for n in range({count}): work.apply_async([n], queue='{topic}')")
    with working("tasks", topic, "--concurrency", "1", "--pool", pool):
        eventually(lambda: len(notes()) == count)


def test_reading_the_state_of_a_task_does_not_use_it_up(server: Server) -> None:
    celery = import_module("celery")
    with celery.Celery(broker=server.url, broker_transport="ebbmark.celery:Transport", backend="rpc://") as app:
        request = import_module("celery.app.task").Context(reply_to=app.backend.oid, correlation_id="id")
        app.backend.store_result("id", {"percent": 50}, "PROGRESS", request=request)
        assert {app.AsyncResult("id").state for _ in range(20)} == {"PROGRESS"}


@contextmanager
def storing_states(server: Server) -> Iterator[tuple[Any, Callable[[str, str], None]]]:
    """An app with the backend `rpc://`, and a function that stores the state of a task as a worker does."""
    celery = import_module("celery")
    with celery.Celery(broker=server.url, broker_transport="ebbmark.celery:Transport", backend="rpc://") as app:

        def store(id: str, state: str) -> None:
            request = import_module("celery.app.task").Context(reply_to=app.backend.oid, correlation_id=id)
            app.backend.store_result(id, id, state, request=request)

        yield app, store


def test_a_finished_wait_for_a_result_hides_no_later_result(server: Server) -> None:
    with storing_states(server) as (app, store):
        store("first", "SUCCESS")
        assert app.AsyncResult("first").get(timeout=PATIENCE) == "first"
        store("second", "SUCCESS")
        eventually(app.AsyncResult("second").ready)
        late = app.AsyncResult("late")
        with pytest.raises(import_module("celery.exceptions").TimeoutError):
            late.get(timeout=0.1)
        store("late", "SUCCESS")
        eventually(late.ready)


def test_a_requeued_state_does_not_replace_a_later_one(server: Server) -> None:
    with storing_states(server) as (app, store), connect(server) as connection:
        store("id", "PROGRESS")
        progress = connection.channel().basic_get(app.backend.oid)
        store("id", "SUCCESS")
        progress.requeue()
        assert app.AsyncResult("id").state == "SUCCESS"


def test_a_task_under_gevent_does_not_see_the_event_loop_of_the_client(server: Server, topic: str) -> None:
    publish(f"run_loop.apply_async(queue='{topic}')")
    with working("tasks", topic, "--pool", "gevent"):
        eventually(lambda: server.tasks(topic)[0]["state"] == "done")
    assert [word for _, _, word in notes()] == ["ran"]


def connect(server: Server) -> Any:
    """A connection of kombu, which has no types."""
    return import_module("kombu").Connection(server.url, transport="ebbmark.celery:Transport")


def test_a_consumer_without_a_prefetch_count_leases_ten_messages_ahead(server: Server, topic: str) -> None:
    with connect(server) as connection:
        channel = connection.channel()
        received: list[object] = []
        channel.basic_consume(topic, False, received.append, "tag")
        for _ in range(20):
            with suppress(TimeoutError):
                connection.drain_events(timeout=0)
        for number in range(30):
            connection.Producer(channel).publish(number, routing_key=topic)
        eventually(lambda: channel._size(topic) <= 20)
        assert channel._size(topic) == 20
        # Messages that the consumer has received do not count, even without an acknowledgement.
        while len(received) < 30:
            connection.drain_events(timeout=PATIENCE)


def test_a_message_that_is_cancelled_after_its_prefetch_is_not_delivered(server: Server, topic: str) -> None:
    with connect(server) as connection:
        channel = connection.channel()
        channel.basic_qos(0, 1, False)
        received: list[Any] = []
        channel.basic_consume(topic, False, received.append, "tag")
        with suppress(TimeoutError):
            connection.drain_events(timeout=0)
        for payload in ("cancelled", "kept"):
            connection.Producer(channel).publish(payload, routing_key=topic)
        _, lease = eventually(lambda: channel._ready)[0]
        server.call("DELETE", f"/v1/topics/{topic.replace('/', '%2F')}/tasks/{lease.task['id']}")
        assert lease.signal.wait(PATIENCE)
        while not received:
            connection.drain_events(timeout=PATIENCE)
        assert [message.payload for message in received] == ["kept"]


def test_the_size_of_more_than_a_thousand_queues(server: Server, topic: str) -> None:
    def fill(number: int) -> None:
        server.call("POST", f"/v1/topics/{topic.replace('/', '%2F')}%2Fq{number}/tasks", {"tasks": [{"payload": 1}]})

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(fill, range(1001)))
    with connect(server) as connection:
        channel = connection.channel()
        sizes = [channel.queue_declare(f"{topic}/{name}").message_count for name in ("*", "q*", "q1", "x", "x/*")]
        assert sizes == [1001, 1001, 1, 0, 0]
        assert channel.queue_purge(f"{topic}/*") == 1001


def test_a_purge_leaves_running_tasks_and_dead_letters(server: Server, topic: str) -> None:
    path = f"/v1/topics/{topic.replace('/', '%2F')}/tasks"
    server.call("POST", path, {"tasks": [{"payload": 1}] * 252 + [{"payload": 2, "delayMs": 60_000}]})
    dead, _ = server.call("POST", "/v1/leases", {"topics": [topic], "max": 2})["tasks"]
    server.call("POST", "/v1/leases/settle", {"nack": [{"leaseId": dead["leaseId"], "dead": True}]})
    with connect(server) as connection:
        assert connection.channel().queue_purge(topic) == 251
    counts = server.call("GET", path.removesuffix("/tasks"))["counts"]
    assert [counts[state] for state in ("ready", "delayed", "leased", "dead")] == [0, 0, 1, 1]
