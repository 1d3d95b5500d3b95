"""How attempts end: signals, time-outs, hung handlers, snoozes, errors and batches."""

import asyncio
import contextvars
import json
import smtplib
import socket
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from http import HTTPStatus
from types import SimpleNamespace
from typing import Any

import pytest
from support import PATIENCE, Proxy, Server, eventually, in_background

from ebbmark import AttemptEndedError, Client, NewTask, QueueError, Task, TaskFailedError, UnrecoverableError
from ebbmark._core import Core

ENDINGS: dict[str, Callable[[Client, Task], object]] = {
    "cancelled": lambda client, task: client.cancel(task.topic, task.id),
    "purged": lambda client, task: client.purge(task.topic),
    "aborted": lambda client, task: client.end_attempt(task.topic, task.id),
}


@pytest.mark.parametrize("code", ENDINGS)
def test_the_signal_aborts_without_an_extension(client: Client, topic: str, code: str) -> None:
    client.publisher().publish(topic, 1)
    task = client.subscriber(topic, lease_time=3600).next_task()
    assert not task.signal.wait(0)
    ENDINGS[code](client, task)
    assert task.signal.wait(PATIENCE)
    for call in (task.signal.raise_if_aborted, task.success):
        with pytest.raises(AttemptEndedError) as caught:
            call()
        assert caught.value.code == code


@pytest.mark.parametrize("of", ["task", "topic", "subscriber"])
def test_a_time_out_fails_the_attempt(client: Client, topic: str, of: str) -> None:
    client.configure(topic, max_run=0.2 if of == "topic" else None)
    published = client.publisher().publish(topic, 1, max_attempts=1, max_run=0.2 if of == "task" else None)
    task = client.subscriber(topic, lease_time=3600, max_run=0.2 if of == "subscriber" else 3600).next_task()
    assert task.is_last_attempt
    assert task.signal.wait(PATIENCE)
    assert task.signal.reason is not None and task.signal.reason.code == "timed-out"
    assert [one.outcome for one in client.task(topic, published.id, wait=60).attempts] == ["timed-out"]


def test_a_worker_that_is_cut_off_loses_its_lease(proxy: Proxy, topic: str) -> None:
    with Client(proxy.url) as client:
        client.publisher().publish(topic, 1)
        task = client.subscriber(topic, lease_time=0.3).next_task()
        proxy.close()
        assert task.signal.wait(PATIENCE)
        assert task.signal.reason is not None and task.signal.reason.code == "lease-lost"


def test_hung_handlers_are_reported_and_replaced_up_to_a_bound(
    client: Client, topic: str, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ebbmark._worker._SPARE_SLOTS", 1)
    may_end = threading.Event()
    subscriber = client.subscriber(topic)

    def publish(payload: str) -> str:
        id = client.publisher().publish(topic, payload).id
        if payload == "hangs":
            eventually(lambda: subscriber.health().running == 1)
            client.cancel(topic, id)
        return id

    with in_background(client, subscriber.run, lambda task: task.payload == "hangs" and may_end.wait()):
        publish("hangs")
        assert client.result(topic, publish("works")) is False
        assert subscriber.health() == client.health() == (False, 0, 1)
        eventually(lambda: "the worker is unhealthy" in caplog.text)
        publish("hangs")
        waiting = publish("works")
        eventually(lambda: subscriber.health().hung == 2)
        assert client.task(topic, waiting, wait=0.3).state == "ready"
        may_end.set()
        assert client.result(topic, waiting) is False
        eventually(lambda: subscriber.health() == (True, 0, 0))


def test_a_snooze_uses_no_attempt(client: Client, topic: str) -> None:
    def handle(task: Task[int]) -> int | None:
        if task.payload < 3:
            task.snooze(0.01, payload=task.payload + 1)
        return task.attempt

    with in_background(client, client.subscriber(topic).run, handle):
        assert client.publisher().publish(topic, 0, max_attempts=1).result() == 1


def test_a_long_traceback_keeps_the_frame_of_the_handler(client: Client, topic: str) -> None:
    library: dict[str, Callable[[], None]] = {}
    calls = "".join(f"def f{depth}(): f{depth + 1}()\n" for depth in range(50))
    exec(compile(calls + "def f50(): raise ValueError('x' * 3000)", "/venv/site-packages/deep.py", "exec"), library)

    def deliver(task: Task) -> None:
        library["f0"]()

    with in_background(client, client.subscriber(topic).run, deliver), pytest.raises(TaskFailedError) as caught:
        client.publisher().publish(topic, 1, max_attempts=1).result()
    stack = caught.value.error and caught.value.error.stack
    assert stack and "in deliver" in stack and stack.endswith("in f50\n")


def test_a_failure_keeps_a_falsy_cause(client: Client, topic: str) -> None:
    class EmptyError(Exception):
        def __len__(self) -> int:
            return 0

    def fail(task: Task) -> None:
        raise LookupError from EmptyError()

    with in_background(client, client.subscriber(topic).run, fail), pytest.raises(TaskFailedError) as caught:
        client.publisher().publish(topic, 1, max_attempts=1).result()
    assert caught.value.error is not None and len(caught.value.error.causes or []) == 1


def test_a_failure_keeps_its_class_code_causes_and_traceback(client: Client, topic: str) -> None:
    def connect(task: Task) -> None:
        try:
            socket.create_connection(("127.0.0.1", 1))
        except OSError as error:
            raise LookupError from error

    with in_background(client, client.subscriber(topic).run, connect), pytest.raises(TaskFailedError) as caught:
        client.publisher().publish(topic, 1, max_attempts=1).result()
    error = caught.value.error
    assert error is not None and error.name == "LookupError"
    assert "in connect" in (error.stack or "")
    assert [(cause.name, cause.code) for cause in error.causes or []] == [("ConnectionRefusedError", "ECONNREFUSED")]
    assert "Connection refused" in (caught.value.reason or ""), "an error without a message has that of its cause"


@pytest.mark.parametrize(
    ("error", "status"),
    [
        (smtplib.SMTPDataError(451, b"later"), 451),
        (type("HTTPError", (Exception,), {"response": SimpleNamespace(status_code=HTTPStatus.GONE)})(), 410),
        (type("ClientError", (Exception,), {"response": {"ResponseMetadata": {"HTTPStatusCode": 503}}})(), 503),
        (type("Odd", (Exception,), {"status": 7, "code": property(lambda _: 1 / 0)})(), None),
    ],
)
def test_a_failure_keeps_its_status(client: Client, topic: str, error: Exception, status: int | None) -> None:
    def fail(task: Task) -> None:
        raise error

    with in_background(client, client.subscriber(topic).run, fail), pytest.raises(TaskFailedError) as caught:
        client.publisher().publish(topic, 1, max_attempts=1).result()
    assert caught.value.error is not None and caught.value.error.status == status


def test_odd_errors_and_results_fail_only_their_tasks(client: Client, topic: str) -> None:
    class Unprintable(Exception):
        def __str__(self) -> str:
            raise RuntimeError

    looped = ValueError("\ud800" + "x" * 1_000_000)
    looped.__cause__ = looped
    errors = [Unprintable(), looped, GeneratorExit()]

    def handle(task: Task[int]) -> object:
        if task.payload < len(errors):
            raise errors[task.payload]
        # Python refuses to print an integer this large.
        return {1, 2} if task.payload == len(errors) else 10**5_000

    with in_background(client, client.subscriber(topic).run, handle):
        for index, said in enumerate(
            ["Unprintable", r"ValueError: \?xxx", "GeneratorExit", *["is not a JSON value"] * 2]
        ):
            with pytest.raises(TaskFailedError, match=said):
                client.publisher().publish(topic, index, max_attempts=1).result()


def test_a_task_does_not_see_the_context_of_the_one_before(client: Client, topic: str) -> None:
    tenant = contextvars.ContextVar("tenant", default="none")

    def handle(task: Task[str]) -> str:
        before = tenant.get()
        tenant.set(task.payload)
        return before

    with in_background(client, client.subscriber(topic).run, handle):
        assert [client.publisher().publish(topic, name).result() for name in "ab"] == ["none", "none"]


def test_prefetched_tasks_go_back_while_the_worker_is_busy(client: Client, topic: str) -> None:
    client.publisher().publish_many(NewTask(topic, number) for number in range(20))
    subscriber = client.subscriber(topic, prefetch=10)
    first = subscriber.next_task()
    eventually(lambda: client.topic(topic).counts.leased == 1)
    first.success()
    second = subscriber.next_task()
    assert client.topic(topic).counts.leased <= 2, "it has learnt to prefetch less"
    second.success()


def test_a_batch_has_an_outcome_for_each_task(client: Client, topic: str) -> None:
    client.publisher().publish_many(NewTask(topic, number, max_attempts=1) for number in range(9))
    batches: list[list[int]] = []

    def handle(tasks: Sequence[Task[int]]) -> list[object]:
        batches.append([task.payload for task in tasks])
        if len(batches) == 1:
            return ["a result", UnrecoverableError("its own error"), None]
        if len(batches) == 2:
            tasks[0].success("by hand")
            raise ValueError("the error of all")
        return ["too few"]

    with in_background(client, lambda: client.subscriber(topic).run_batch(handle, size=3)):
        assert client.drained(topic)
        tasks = sorted(client.tasks(topic).tasks, key=lambda task: task.payload)
    assert batches == [[0, 1, 2], [3, 4, 5], [6, 7, 8]]
    ends = [task.result if task.state == "done" else task.reason for task in tasks]
    assert ends[:6] == ["a result", "its own error", None, "by hand", "the error of all", "the error of all"]
    assert all("a list of 3 results" in str(end) for end in ends[6:])


def test_a_handler_cannot_reorder_its_batch(client: Client, topic: str) -> None:
    def handle(tasks: Any) -> list[int]:
        tasks.sort(key=lambda task: task.payload)
        return [task.payload for task in tasks]

    first, _ = [client.publisher().publish(topic, number, max_attempts=1) for number in (2, 1)]
    with in_background(client, client.subscriber(topic).run_batch, handle):
        with pytest.raises(TaskFailedError, match="sort"):
            first.result()


def test_a_batch_waits_to_become_full(client: Client, topic: str) -> None:
    def handle(tasks: Sequence[Task]) -> list[int]:
        return [len(tasks)] * len(tasks)

    with in_background(client, lambda: client.subscriber(topic).run_batch(handle, size=2, wait=3600)):
        first = client.publisher().publish(topic, 1)
        eventually(lambda: client.task(topic, first.id).state == "leased")
        assert client.publisher().publish(topic, 2).result() == first.result() == 2


def test_a_task_does_not_spend_its_time_out_waiting_for_a_batch(client: Client, topic: str) -> None:
    client.publisher().publish(topic, 1)
    published = client.publisher().publish(topic, 2, max_run=3, max_attempts=1)
    with in_background(client, lambda: client.subscriber(topic).run_batch(lambda _: None, wait=3600)):
        assert published.result() is None


def test_a_handler_that_settles_and_then_hangs_loses_its_slot(client: Client, topic: str) -> None:
    may_end = threading.Event()

    def handle(task: Task[str]) -> None:
        task.success()
        if task.payload == "hangs":
            may_end.wait()

    client.publisher().publish(topic, "hangs")
    with in_background(client, client.subscriber(topic, max_run=0.5).run, handle):
        eventually(lambda: client.health().hung == 1)
        assert client.drained(topic)
        may_end.set()


def test_a_client_is_unhealthy_once_the_server_has_refused_its_worker(client: Client, topic: str) -> None:
    refused = client.subscriber(topic, max_per_topic=-1)
    with pytest.raises(QueueError, match="maxPerTopic"):
        refused.run(lambda task: None)
    assert not client.health().healthy
    with in_background(client, client.subscriber(f"{topic}/other").run, lambda task: None):
        client.publisher().publish(f"{topic}/other", 1).result()
        assert not client.health().healthy, "a worker for other topics does not replace the failed one"
        assert not refused.health().healthy
        with in_background(client, client.subscriber(topic).run, lambda task: None):
            eventually(lambda: client.health().healthy)


def test_a_batch_that_is_not_full_ends_no_lease_call(client: Client, proxy: Proxy, topic: str) -> None:
    """A reverse proxy would take that for an abort, and drop the tasks that are on their way."""
    worker = Client(proxy.url)
    with worker, in_background(worker, lambda: worker.subscriber(topic).run_batch(lambda _: None, wait=0.05)):
        for number in range(3):
            client.publisher().publish(topic, number).result()
        assert proxy.half_closes == 0


def test_a_time_out_of_next_task_ends_no_lease_call(client: Client, proxy: Proxy, topic: str) -> None:
    with Client(proxy.url) as worker:
        subscriber = worker.subscriber(topic)
        for _ in range(3):
            with pytest.raises(TimeoutError):
                subscriber.next_task(timeout=0.05)
        client.publisher().publish(topic, 1)
        subscriber.next_task(PATIENCE).success()
        assert proxy.half_closes == 0


def test_a_future_of_a_batch_settles_its_task_as_soon_as_it_ends(client: Client, topic: str) -> None:
    may_end = threading.Event()

    def invert(task: Task) -> object:
        return may_end.wait(PATIENCE) if task.payload is None else 1 / task.payload

    def handle(tasks: Sequence[Task]) -> list[object]:
        return ["plain" if task.payload == 1 else executor.submit(invert, task) for task in tasks]

    slow, plain, good, bad = [client.publisher().publish(topic, number, max_attempts=1) for number in (None, 1, 2, 0)]
    subscriber = client.subscriber(topic)
    with ThreadPoolExecutor(4) as executor, in_background(client, lambda: subscriber.run_batch(handle, size=4)):
        assert (plain.result(PATIENCE), good.result(PATIENCE)) == ("plain", 0.5)
        with pytest.raises(TaskFailedError, match="ZeroDivisionError"):
            bad.result(PATIENCE)
        may_end.set()
        assert slow.result(PATIENCE) is True


def test_a_batch_handler_that_returns_one_exception_is_retried(client: Client, topic: str) -> None:
    def handle(tasks: Sequence[Task]) -> Exception | None:
        return ConnectionError("database down") if tasks[0].attempt == 1 else None

    client.configure(topic, backoff=0)
    with in_background(client, client.subscriber(topic).run_batch, handle):
        assert client.publisher().publish(topic, 1).result(PATIENCE) is None


def test_a_batch_handler_may_return_an_iterator(client: Client, topic: str) -> None:
    def invert(tasks: Sequence[Task]) -> Iterator[float]:
        return (1 / task.payload for task in tasks)

    with in_background(client, client.subscriber(topic).run_batch, invert):
        assert client.publisher().publish(topic, 2).result(PATIENCE) == 0.5
        with pytest.raises(TaskFailedError, match="ZeroDivisionError"):
            client.publisher().publish(topic, 0, max_attempts=1).result(PATIENCE)


def test_a_batch_whose_iterator_ends_early_is_retried(client: Client, topic: str) -> None:
    def send(task: Task) -> int:
        return next(number for number in [task.attempt] if number > 1)

    client.configure(topic, backoff=0)
    with in_background(client, client.subscriber(topic).run_batch, partial(map, send)):
        assert client.publisher().publish(topic, 1).result(PATIENCE) == 2


def test_a_batch_handler_that_returns_an_unusable_value_does_not_run_again(client: Client, topic: str) -> None:
    published = client.publisher().publish(topic, 1)
    with (
        in_background(client, client.subscriber(topic).run_batch, len),
        pytest.raises(TaskFailedError, match="the handler had finished"),
    ):
        published.result(PATIENCE)


def test_a_batch_takes_the_task_that_is_on_its_way_when_its_wait_ends(
    client: Client, proxy: Proxy, topic: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ebbmark._leasing._LAST_POLL_SECONDS", 60)
    client.publisher().publish_many(NewTask(topic, "x" * 30_000) for _ in range(2))
    proxy.bytes_per_second = 50_000
    sizes: list[int] = []
    with Client(proxy.url) as worker:
        run_batch = worker.subscriber(topic, max_per_topic=1).run_batch
        with in_background(worker, lambda: run_batch(lambda tasks: sizes.append(len(tasks)), wait=0.3)):
            assert client.drained(topic)
    assert sizes == [2]


def test_the_poll_that_fills_a_batch_ends_when_the_batch_starts(
    client: Client, topic: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    lease = Core.lease
    polls: list[int] = []

    def record(core: Core, body: bytes, *rest: Any) -> Any:
        polls.append(json.loads(body)["waitMs"])
        return lease(core, body, *rest)

    monkeypatch.setattr(Core, "lease", record)
    published = client.publisher().publish(topic, 1)
    with in_background(client, lambda: client.subscriber(topic).run_batch(lambda _: [polls.copy()], wait=0.2)):
        assert [ms for ms in published.result() if ms > 1000] == [20_000]
        eventually(lambda: polls.count(20_000) > 1)


def test_a_task_with_a_time_out_goes_back_if_it_comes_too_late_for_its_batch(
    client: Client, topic: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    lease = Core.lease

    def prolong(core: Core, body: bytes, _: float, stop: Any) -> Any:
        """The longer poll stands for a call that the network has delayed."""
        return lease(core, json.dumps(json.loads(body) | {"waitMs": 20_000}).encode(), 20, stop)

    monkeypatch.setattr(Core, "lease", prolong)
    monkeypatch.setattr("ebbmark._leasing._PREFETCH_SECONDS", 2 * PATIENCE)
    may_end = threading.Event()
    subscriber = client.subscriber(topic, prefetch=10)
    client.publisher().publish(topic, 1)

    def handle(_: Sequence[Task]) -> None:
        may_end.wait()

    with in_background(client, lambda: subscriber.run_batch(handle, wait=0.2)):
        eventually(lambda: subscriber.health().running == 1)
        late = client.publisher().publish(topic, 2, max_run=3600, max_attempts=1)
        eventually(lambda: any(one.ended_at for one in client.task(topic, late.id).attempts))
        may_end.set()
        assert late.result() is None


@pytest.mark.parametrize(("max_attempts", "bound"), [(15, "_HEAD_START_SECONDS"), (3, "_LAST_HEAD_START_SECONDS")])
def test_a_suspect_delays_the_next_one_of_its_process_only_by_its_head_start(
    client: Client, server: Server, topic: str, monkeypatch: pytest.MonkeyPatch, max_attempts: int, bound: str
) -> None:
    monkeypatch.setattr("ebbmark._leasing._HEAD_START_SECONDS", 0 if max_attempts == 3 else 30)
    monkeypatch.setattr("ebbmark._leasing.random.randint", lambda *_: 50)
    client.configure(f"{topic}/*", max_attempts=max_attempts, backoff=0)
    client.publisher().publish_many(NewTask(f"{topic}/{name}", 1) for name in "ab")
    for _ in range(2):
        server.call("POST", "/v1/leases", {"topics": [f"{topic}/*"], "max": 2, "leaseMs": 100})
        eventually(lambda: client.topic(f"{topic}/*").counts.ready == 2)
    first = client.subscriber(f"{topic}/a").next_task()
    with Client(server.url) as other, ThreadPoolExecutor() as pool:
        second = pool.submit(other.subscriber(f"{topic}/b").next_task, PATIENCE)
        eventually(lambda: any(one["outcome"] == "released" for one in server.tasks(f"{topic}/b")[0]["attempts"]))
        monkeypatch.setattr(f"ebbmark._leasing.{bound}", 0)
        assert second.result().attempt == first.attempt == 3
        assert not first.signal.aborted


def test_a_suspect_on_its_last_attempt_waits_for_a_task_with_one_lapse(
    client: Client, server: Server, topic: str
) -> None:
    client.configure(topic, backoff=0, max_run=0.1)
    client.publisher().publish(topic, "guilty", max_attempts=3, priority=9)
    neighbour = client.publisher().publish(topic, "neighbour", max_attempts=2)
    server.call("POST", "/v1/leases", {"topics": [topic], "max": 2})
    eventually(lambda: client.topic(topic).counts.ready == 2)
    client.configure(topic, max_run=3600)
    subscriber = client.subscriber(topic)
    guilty = subscriber.next_task()
    with ThreadPoolExecutor() as pool:
        second = pool.submit(subscriber.next_task, PATIENCE)
        eventually(lambda: second.done() or client.task(topic, neighbour.id).state == "delayed")
        assert not second.done()
        guilty.success()
        assert second.result().attempt == 2


def test_save_progress_ends_with_its_attempt_in_an_outage(client: Client, proxy: Proxy, topic: str) -> None:
    client.publisher().publish(topic, 1)
    with Client(proxy.url, timeout=5, retry_for=0) as worker:
        task = worker.subscriber(topic, max_run=0.3, lease_time=5).next_task()
        proxy.hold()
        with pytest.raises(AttemptEndedError, match="timed-out"):
            task.save_progress(1)
        proxy.release()


def test_a_handler_that_waits_for_a_publish_in_an_outage_is_not_hung(
    client: Client, proxy: Proxy, topic: str, caplog: pytest.LogCaptureFixture
) -> None:
    returns = threading.Event()
    with Client(proxy.url) as cut_off:

        def handle(task: Task) -> None:
            if task.payload == "publish":
                cut_off.publisher().publish(f"{topic}/child", 1)
            returns.wait(PATIENCE)

        proxy.hold()
        client.publisher().publish(topic, "publish", max_attempts=1, max_run=0.5)
        hanging = client.publisher().publish(topic, "hang", max_attempts=1, max_run=1.5)
        with in_background(client, lambda: client.subscriber(topic).run(handle, concurrency=2)):
            eventually(lambda: any("hangs" in line and hanging.id in line for line in caplog.messages))
            assert client.health() == (True, 1, 1)
            proxy.release()
            eventually(lambda: client.health().hung == 2)
            returns.set()


@pytest.mark.parametrize("outcome", ["released", "done"])
def test_an_outage_that_outlasts_the_lease_and_the_retries_costs_no_attempt(
    client: Client, server: Server, topic: str, monkeypatch: pytest.MonkeyPatch, outcome: str
) -> None:
    async def request_in_outage(method: str, path: str, body: bytes, *rest: Any, **options: Any) -> Any:
        if path.endswith("/settle"):
            raise QueueError("store-unavailable", "no quorum")
        # The long lease stands for the server's grace period.
        return await request(method, path, body.replace(b'"leaseMs":300', b'"leaseMs":600000'), *rest, **options)

    client.publisher().publish(topic, 1, max_attempts=1)
    with Client(server.url, retry_for=0) as worker:
        request = worker._use()._http.call
        monkeypatch.setattr(worker._use()._http, "call", request_in_outage)
        subscriber = worker.subscriber(topic, lease_time=0.3 if outcome == "released" else 60)
        task = subscriber.next_task()
        worker._use().settle_for = 0
        if outcome == "done":
            with pytest.raises(QueueError, match="store-unavailable"):
                task.success()
        else:
            assert task.signal.wait(60)
        eventually(lambda: not subscriber._use().leases)
        monkeypatch.undo()
        assert eventually(lambda: client.task(topic, task.id).attempts[0].outcome) == outcome


def test_a_worker_leases_fewer_tasks_after_a_lost_answer(client: Client, proxy: Proxy, topic: str) -> None:
    client.publisher().publish_many(NewTask(topic, number) for number in range(23))
    sizes: list[int] = []
    proxy.hold()
    with Client(proxy.url) as worker:
        run_batch = worker.subscriber(topic, lease_time=3600).run_batch
        with in_background(worker, lambda: run_batch(lambda tasks: sizes.append(len(tasks)), size=8)):
            eventually(lambda: client.topic(topic).counts.leased)
            proxy.cut()
            proxy.release()
            eventually(lambda: sum(sizes) == 15)
    assert sizes == [1, 2, 4, 8]


def test_a_slow_download_counts_against_the_lease(client: Client, proxy: Proxy, topic: str) -> None:
    published = client.publisher().publish(topic, "x" * 900_000, max_attempts=1)
    proxy.bytes_per_second = 250_000
    with Client(proxy.url) as worker:
        task = worker.subscriber(topic, lease_time=6).next_task()
        assert not task.signal.wait(5)
        task.success("done")
    assert published.result() == "done"


def test_a_download_that_is_slow_for_the_time_out_shrinks_the_next_call(
    client: Client, proxy: Proxy, topic: str
) -> None:
    client.publisher().publish_many(NewTask(topic, "x" * 100_000, max_run=2) for _ in range(8))
    proxy.bytes_per_second = 300_000
    sizes: list[int] = []
    with Client(proxy.url) as worker:
        run_batch = worker.subscriber(topic, lease_time=3600).run_batch
        with in_background(worker, lambda: run_batch(lambda tasks: sizes.append(len(tasks)), size=4)):
            eventually(lambda: len(sizes) >= 2)
    assert sizes[1] < 4


def test_a_drain_waits_for_the_download_of_a_lease(
    client: Client, proxy: Proxy, topic: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ebbmark._connection._ASKED_SECONDS", 1.5)
    published = client.publisher().publish(topic, "x" * 900_000)
    proxy.bytes_per_second = 300_000
    with Client(proxy.url) as worker, in_background(worker, worker.subscriber(topic).run, lambda _: None):
        eventually(lambda: client.topic(topic).counts.leased)
        worker.drain()
    assert client.task(topic, published.id).state != "leased"


def test_a_lease_is_extended_while_its_result_waits_for_a_connection(
    client: Client, topic: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    client.publisher().publish(topic, 1)
    task = client.subscriber(topic, lease_time=3).next_task()
    monkeypatch.setattr("ebbmark._batcher._CALLS", 0)
    task._success("large")
    first_end = client.task(topic, task.id).lease_until
    eventually(lambda: client.task(topic, task.id).lease_until != first_end)
    assert client.task(topic, task.id).state == "leased"
    monkeypatch.undo()
    client._use().engine.submit(client._use().settlements._flush)
    assert client.result(topic, task.id) == "large"


def test_a_time_out_that_is_set_during_the_attempt_is_reported(client: Client, topic: str) -> None:
    published = client.publisher().publish(topic, 1, max_attempts=1)
    task = client.subscriber(topic, lease_time=4).next_task()
    client.configure(topic, max_run=0.2)
    with pytest.raises(TaskFailedError, match="ran for longer than its topic's new time-out"):
        published.result(PATIENCE)
    assert task.signal.reason is not None
    assert task.signal.reason.code == "timed-out"


def test_a_cancel_arrives_over_a_slow_link_while_new_leases_keep_arriving(
    client: Client, topic: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    request = Core.request

    async def delay_watches(core: Core, method: str, path: str, *rest: Any, **options: Any) -> Any:
        answer = await request(core, method, path, *rest, **options)
        # The answer is in transit for longer than the watcher's tick.
        return await asyncio.sleep(0.7, answer) if path.endswith("/watch") else answer

    monkeypatch.setattr(Core, "request", delay_watches)
    client.publisher().publish_many(NewTask(topic, number) for number in range(100))
    subscriber = client.subscriber(topic, lease_time=3600)
    held = [subscriber.next_task()]
    client.cancel(topic, held[0].id)
    while len(held) < 100 and not held[0].signal.wait(0.1):
        held.append(subscriber.next_task())
    assert held[0].signal.aborted
    for task in held[1:]:
        task.release()
