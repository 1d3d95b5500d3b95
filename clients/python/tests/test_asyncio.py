"""The same client for asyncio."""

import asyncio
import threading
import time
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Coroutine, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import pytest
from support import PATIENCE, Proxy, Server, eventually

from ebbmark import (
    AsyncClient,
    AsyncTask,
    Client,
    ClientDrainingError,
    EbbmarkError,
    NewTask,
    ResultTimeoutError,
    TaskFailedError,
    Topic,
)
from ebbmark._calls import Calls

Body = Callable[[AsyncClient], Awaitable[None]]


def run(server: Server | Proxy, body: Body) -> None:
    async def main() -> None:
        async with AsyncClient(server.url) as client:
            await body(client)

    asyncio.run(main())


def test_publishers_and_workers(server: Server, topic: str) -> None:
    async def handle(task: AsyncTask) -> object:
        if task.payload == 3:
            raise ValueError("three")
        await asyncio.sleep(0)
        return task.payload

    async def body(client: AsyncClient) -> None:
        publisher = client.publisher()
        worker = asyncio.create_task(client.subscriber(topic).run(handle, concurrency=10))
        tasks = await asyncio.gather(*(publisher.publish(topic, number, max_attempts=1) for number in range(50)))
        results = await asyncio.gather(*(task.result() for task in tasks), return_exceptions=True)
        assert isinstance(results.pop(3), TaskFailedError)
        assert results == [number for number in range(50) if number != 3]
        assert await client.result(topic, tasks[0].id) == 0
        client.start_draining()
        await worker
        await client.drain()

    run(server, body)


def test_a_loop_and_every_way_to_settle(server: Server, topic: str) -> None:
    async def body(client: AsyncClient) -> None:
        published = await client.publisher().publish(topic, b"\x00")
        async for task in client.subscriber(topic):
            if task.attempt == 1 and task.progress is None:
                await task.save_progress(1)
                await task.release()
            elif task.progress == 1 and task.attempt == 1:
                await task.save_progress(2)
                await task.fail("once more")
            else:
                assert task.payload == b"\x00"
                await task.success(task.progress)
                break
        assert await published.result(timeout=60) == 2

    run(server, body)


def test_cancelled_waits_take_no_task(server: Server, topic: str) -> None:
    async def body(client: AsyncClient) -> None:
        subscriber = client.subscriber(topic)
        with pytest.raises(asyncio.TimeoutError):
            await asyncio.wait_for(subscriber.next_task(), 0.2)
        published = await client.publisher().publish(topic, 1)
        with pytest.raises(ResultTimeoutError):
            await published.result(timeout=0.1)
        with pytest.raises(asyncio.TimeoutError):
            await asyncio.wait_for(published.result(), 0.1)
        task = await subscriber.next_task()
        assert task.attempt == 1
        await task.success()
        await client.drain()

    run(server, body)


def test_a_handler_that_blocks_the_event_loop_keeps_its_lease(server: Server, topic: str) -> None:
    async def handle(task: AsyncTask) -> Any:
        time.sleep(4)  # Two lease times.
        return task.attempt

    async def body(client: AsyncClient) -> None:
        published = await client.publisher().publish(topic, 1)
        worker = asyncio.create_task(client.subscriber(topic, lease_time=2).run(handle))
        assert await published.result() == 1
        client.start_draining()
        await worker

    run(server, body)


def test_a_task_that_waits_behind_blocking_handlers_goes_back_before_its_time_out(server: Server, topic: str) -> None:
    async def handle(task: AsyncTask) -> int:
        time.sleep(0.25)
        return task.attempt

    async def body(client: AsyncClient) -> None:
        await client.configure(topic, max_run=2, max_attempts=1)
        tasks = [await client.publisher().publish(topic, n) for n in range(10)]
        working = asyncio.create_task(client.subscriber(topic).run(handle, 10))
        assert [await task.result() for task in tasks] == [1] * 10
        client.start_draining()
        await working

    run(server, body)


@pytest.mark.parametrize("limit", [{"max_run": 4}, {"lease_time": 2}])
def test_tasks_that_never_began_go_back_while_the_loop_is_blocked(
    client: Client, server: Server, topic: str, limit: dict[str, Any]
) -> None:
    client.publisher().publish_many(NewTask(topic, number, max_attempts=1) for number in range(3))
    worker = AsyncClient(server.url)
    started: list[int] = []

    async def handle(task: AsyncTask[int]) -> None:
        started.append(task.payload)
        eventually(lambda: client.topic(topic).counts.ready == 2)
        worker.start_draining()

    async def main() -> None:
        run = asyncio.create_task(worker.subscriber(topic, **limit).run(handle, concurrency=3))
        for _ in range(2):  # One turn starts the worker, and one its slots.
            await asyncio.sleep(0)
        eventually(lambda: len(worker._live_workers()[0].leasing.leases) == 3)
        await run

    asyncio.run(main())
    assert started == [0]
    assert [(task.state, task.attempt) for task in client.tasks(topic).tasks if task.payload] == [("ready", 0)] * 2


def test_a_drain_begins_no_task_that_waits_behind_a_blocking_handler(
    client: Client, server: Server, topic: str
) -> None:
    client.publisher().publish_many(NewTask(topic, number) for number in range(3))
    worker = AsyncClient(server.url)

    async def handle(task: AsyncTask[int]) -> None:
        worker.start_draining()
        eventually(lambda: worker._live_workers()[0].leasing.is_stopped)

    asyncio.run(worker.subscriber(topic).run(handle, concurrency=3))
    assert sorted(task.state for task in client.tasks(topic).tasks) == ["done", "ready", "ready"]


def test_a_task_that_an_iterator_could_not_begin_in_time_keeps_its_attempt(
    client: Client, server: Server, topic: str
) -> None:
    async def body(worker: AsyncClient) -> None:
        taking = asyncio.create_task(worker.subscriber(topic).next_task())
        await asyncio.sleep(0)
        client.publisher().publish(topic, 1, max_run=4, max_attempts=1)
        eventually(lambda: client.topic(topic).counts.leased == 1)
        eventually(lambda: client.topic(topic).counts.ready == 1)
        await (await taking).success()

    run(server, body)


def test_plain_handlers_and_draining_inside_one(server: Server, topic: str) -> None:
    async def body(client: AsyncClient) -> None:
        published = await client.publisher().publish(topic, 1)

        async def handle(task: AsyncTask) -> str:
            with pytest.raises(EbbmarkError, match="would wait for the handler"):
                await client.drain()
            return "ok"

        worker = asyncio.create_task(client.subscriber(topic).run(handle))
        assert await published.result() == "ok"
        client.start_draining()
        await worker
        with pytest.raises(ClientDrainingError):
            await client.publisher().publish(topic, 1)

    run(server, body)


def test_an_abort_cancels_the_handler_and_frees_its_slot(server: Server, topic: str) -> None:
    async def body(client: AsyncClient) -> None:
        codes: list[str] = []
        began = asyncio.Event()

        async def handle(task: AsyncTask[str]) -> None:
            if task.payload == "cancels itself":
                raise asyncio.CancelledError
            try:
                if task.payload == "waits":
                    began.set()
                    await asyncio.Event().wait()
            except asyncio.CancelledError:
                assert task.signal.reason is not None
                codes.append(task.signal.reason.code)
                raise

        for payload in ("waits", "cancels itself", "works"):
            await client.publisher().publish(topic, payload, max_attempts=1)
        worker = asyncio.create_task(client.subscriber(topic).run(handle))
        await began.wait()
        await client.cancel(topic, (await client.tasks(topic, state="leased")).tasks[0].id)
        assert await client.drained(topic)
        states = {task.payload: task.state for task in (await client.tasks(topic)).tasks}
        assert states == {"waits": "cancelled", "cancels itself": "dead", "works": "done"}
        assert codes == ["cancelled"]
        await client.drain()
        await worker

    run(server, body)


def test_a_handler_that_resists_its_cancellation_is_hung(server: Server, topic: str) -> None:
    async def body(client: AsyncClient) -> None:
        began, may_end = asyncio.Event(), asyncio.Event()

        async def handle(task: AsyncTask[str]) -> None:
            try:
                if task.payload == "hangs":
                    began.set()
                    await may_end.wait()
            except asyncio.CancelledError:
                await may_end.wait()

        hanging = await client.publisher().publish(topic, "hangs")
        later = await client.publisher().publish(topic, "works")
        worker = asyncio.create_task(client.subscriber(topic).run(handle))
        await began.wait()
        await client.cancel(topic, hanging.id)
        await later.result()
        assert client.health() == (False, 0, 1)
        await client.drain()
        await worker
        may_end.set()

    run(server, body)


@pytest.mark.parametrize("how", ["to_thread", "own executor", "subtask", "suppressed cancellation"])
def test_a_thread_that_outlasts_the_time_out_of_its_handler_is_hung(
    server: Server, topic: str, how: str, caplog: pytest.LogCaptureFixture
) -> None:
    may_end = threading.Event()

    async def handle(task: AsyncTask[str]) -> None:
        if task.payload == "works":
            return
        if how == "own executor":
            await asyncio.get_running_loop().run_in_executor(executor, may_end.wait, PATIENCE)
        elif how == "subtask":
            await asyncio.gather(asyncio.to_thread(may_end.wait, PATIENCE))
        elif how == "to_thread":
            await asyncio.to_thread(may_end.wait, PATIENCE)
        else:
            with suppress(asyncio.CancelledError):
                await asyncio.to_thread(may_end.wait, PATIENCE)

    async def body(client: AsyncClient) -> None:
        await client.publisher().publish(topic, "hangs", max_attempts=1, max_run=0.5)
        later = await client.publisher().publish(topic, "works")
        worker = asyncio.create_task(client.subscriber(topic).run(handle))
        await later.result()
        health = client.health()
        may_end.set()
        assert health == (False, 0, 1)
        await asyncio.to_thread(eventually, lambda: client.health() == (True, 0, 0) and "hangs:" in caplog.text)
        await client.drain()
        await worker

    with ThreadPoolExecutor() as executor:
        run(server, body)


def test_a_future_of_a_batch_can_hang_or_raise_stop_iteration(server: Server, topic: str) -> None:
    may_end = threading.Event()

    def send(task: AsyncTask[str]) -> object:
        return may_end.wait(PATIENCE) if task.payload == "hangs" else next(iter(list[int]()))

    async def body(client: AsyncClient) -> None:
        await client.publisher().publish(topic, "hangs", max_attempts=1, max_run=0.5)
        later = await client.publisher().publish(topic, "stops", max_attempts=1)
        worker = asyncio.create_task(
            client.subscriber(topic).run_batch(lambda tasks: [executor.submit(send, task) for task in tasks], size=1)
        )
        with pytest.raises(TaskFailedError, match="StopIteration"):
            await later.result(PATIENCE)
        health = client.health()
        may_end.set()
        assert (health.healthy, health.hung) == (False, 1)
        await client.drain()
        await worker

    with ThreadPoolExecutor() as executor:
        run(server, body)


@pytest.mark.parametrize("workers", [1, 2])
def test_hung_threads_that_fill_their_executor_make_the_client_unhealthy(
    server: Server, topic: str, workers: int
) -> None:
    may_end = threading.Event()

    async def body(client: AsyncClient) -> None:
        loop = asyncio.get_running_loop()
        loop.set_default_executor(ThreadPoolExecutor(2))
        subscribers = [client.subscriber(f"{topic}/{number}") for number in range(workers)]
        runs = asyncio.gather(*(one.run(lambda _: asyncio.to_thread(may_end.wait), 10) for one in subscribers))
        try:
            for hung, is_healthy in [(1, True), (2, False)]:
                await client.publisher().publish(f"{topic}/{hung % workers}", 1, max_attempts=1, max_run=0.5)
                await loop.run_in_executor(observer, eventually, lambda hung=hung: client.health().hung == hung)
                assert client.health().healthy == is_healthy
        finally:
            may_end.set()
        await client.drain()
        await runs

    with ThreadPoolExecutor() as observer:
        run(server, body)


def test_a_thread_holds_no_slot_if_it_obeys_the_signal_or_its_handler_succeeds(server: Server, topic: str) -> None:
    may_end = threading.Event()

    async def handle(task: AsyncTask[str]) -> None:
        if task.payload == "obeys":
            await asyncio.to_thread(task.signal.wait)
        elif task.payload == "leaves a thread":
            asyncio.get_running_loop().run_in_executor(None, may_end.wait, PATIENCE)

    async def body(client: AsyncClient) -> None:
        await client.publisher().publish(topic, "obeys", max_attempts=1, max_run=0.5)
        await client.publisher().publish(topic, "leaves a thread")
        last = await client.publisher().publish(topic, "works")
        worker = asyncio.create_task(client.subscriber(topic).run(handle))
        await last.result(PATIENCE / 2)
        assert client.health() == (True, 0, 0)
        may_end.set()
        await client.drain()
        await worker

    run(server, body)


def test_a_worker_that_is_cancelled_gives_its_task_back(server: Server, topic: str) -> None:
    async def body(client: AsyncClient) -> None:
        began = asyncio.Event()

        async def handle(task: AsyncTask) -> None:
            began.set()
            await asyncio.Event().wait()

        await client.publisher().publish(topic, 1)
        worker = asyncio.create_task(client.subscriber(topic).run(handle))
        await began.wait()
        worker.cancel()
        await asyncio.wait({worker})
        assert (await client.subscriber(topic).next_task()).attempt == 1

    run(server, body)


def test_many_tasks_in_and_a_batch_out(server: Server, topic: str) -> None:
    async def tasks() -> AsyncIterator[NewTask]:
        for number in range(6):
            yield NewTask(f"{topic}/{number % 2}", number)

    async def body(client: AsyncClient) -> None:
        batches: list[list[int]] = []

        async def handle(batch: Sequence[AsyncTask[int]]) -> None:
            assert isinstance(batch, tuple)
            batches.append(sorted(task.payload for task in batch))
            client.start_draining()

        assert (await client.publisher().publish_many(tasks())).published == 6
        await client.subscriber(f"{topic}/*").run_batch(handle, size=6, wait=60)
        assert batches == [[0, 1, 2, 3, 4, 5]]
        assert (await client.topic(f"{topic}/*")).done == 6

    run(server, body)


async def wrap_in_error(call: Coroutine[Any, Any, None]) -> None:
    try:
        await call
    except EbbmarkError as error:
        raise RuntimeError("failed to import") from error


async def wrap_in_group(call: Coroutine[Any, Any, None]) -> None:
    async with asyncio.TaskGroup() as group:
        group.create_task(wrap_in_error(call))


@pytest.mark.parametrize("wrap", [asyncio.ensure_future, wrap_in_error, wrap_in_group])
def test_a_cancelled_task_that_stops_its_batch_fails_no_other_task(
    server: Server, topic: str, wrap: Callable[[Coroutine[Any, Any, None]], Awaitable[None]]
) -> None:
    async def body(client: AsyncClient) -> None:
        async def handle(batch: Sequence[AsyncTask[int]]) -> None:
            if len(batch) == 3:
                await client.cancel(topic, batch[0].id)
                await wrap(batch[0].success())

        await client.publisher().publish_many(NewTask(topic, number, max_attempts=1) for number in range(3))
        worker = asyncio.create_task(client.subscriber(topic).run_batch(handle))
        await client.drained(topic)
        assert sorted(task.state for task in (await client.tasks(topic)).tasks) == ["cancelled", "done", "done"]
        await client.drain()
        await worker

    run(server, body)


def test_waits_find_their_results_although_the_line_outlasts_their_time_outs(
    server: Server, topic: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    send = Calls._send

    async def send_far(*args: Any) -> Any:
        await asyncio.sleep(0.1)  # The latency of a distant server.
        return await send(*args)

    async def body(client: AsyncClient) -> None:
        published = await client.publisher().publish(topic, 1)
        await (await client.subscriber(topic).next_task()).success("done")
        monkeypatch.setattr(Calls, "_send", send_far)
        assert set(await asyncio.gather(*(published.result(number % 2) for number in range(400)))) == {"done"}

    run(server, body)


def test_a_batch_handler_may_be_a_plain_function(server: Server, topic: str) -> None:
    async def body(client: AsyncClient) -> None:
        worker = asyncio.create_task(client.subscriber(topic).run_batch(lambda _: ["stored"]))
        assert await (await client.publisher().publish(topic, 1, max_attempts=1)).result() == "stored"
        await client.drain()
        await worker

    run(server, body)


@pytest.mark.parametrize("form", ["async generator", "futures of threads"])
def test_a_batch_handler_may_return_its_outcomes_lazily(server: Server, topic: str, form: str) -> None:
    async def generate(tasks: Sequence[AsyncTask]) -> AsyncGenerator[str]:
        for task in tasks:
            yield str(task.payload)

    def submit(tasks: Sequence[AsyncTask]) -> list[Future[str]]:
        return [executor.submit(str, task.payload) for task in tasks]

    async def body(client: AsyncClient) -> None:
        worker = asyncio.create_task(
            client.subscriber(topic).run_batch(generate if form == "async generator" else submit)
        )
        assert await (await client.publisher().publish(topic, 1, max_attempts=1)).result() == "1"
        await client.drain()
        await worker

    with ThreadPoolExecutor(1) as executor:
        run(server, body)


def test_publish_many_yields_to_the_event_loop(server: Server, topic: str) -> None:
    async def body(client: AsyncClient) -> None:
        turned = asyncio.Event()
        asyncio.get_running_loop().call_soon(turned.set)

        def slow_rows() -> Iterator[NewTask]:
            time.sleep(0.02)
            yield NewTask(topic, 1)
            assert turned.is_set()

        await client.publisher().publish_many(slow_rows())

    run(server, body)


def test_publish_many_awaits_on_refused(server: Server, topic: str) -> None:
    refused: list[object] = []

    async def keep(_: EbbmarkError, task: NewTask) -> None:
        refused.append(task.payload)

    async def body(client: AsyncClient) -> None:
        await client.publisher().publish_many([NewTask(topic, 1), NewTask(topic, 2, priority=99)], on_refused=keep)

    run(server, body)
    assert refused == [2]


def test_a_hung_handler_that_blocks_the_event_loop_makes_the_worker_unhealthy(
    server: Server, topic: str, caplog: pytest.LogCaptureFixture
) -> None:
    async def body(client: AsyncClient) -> None:
        async def handle(task: AsyncTask) -> None:
            if task.payload == "blocks":
                eventually(lambda: client.health() == (False, 0, 1) and "restart it" in caplog.text)

        await client.publisher().publish(topic, "blocks", max_attempts=1, max_run=0.5)
        worker = asyncio.create_task(client.subscriber(topic).run(handle, concurrency=3))
        await client.drained(topic)
        assert "the worker is unhealthy" in caplog.text
        await (await client.publisher().publish(topic, "works")).result()
        assert client.health().hung == 0
        client.start_draining()
        await worker

    run(server, body)


def test_any_exception_fails_the_attempt_and_only_an_exit_ends_the_worker(server: Server, topic: str) -> None:
    async def handle(task: AsyncTask) -> None:
        raise SystemExit(2) if task.payload == "exits" else Panic()

    class Panic(BaseException):
        pass

    async def body(client: AsyncClient) -> None:
        await client.publisher().publish_many(NewTask(topic, name, max_attempts=1) for name in ("panics", "exits"))
        await client.subscriber(topic).run(handle)

    with pytest.raises(SystemExit):
        run(server, body)
    names = {task["payload"]: task["attempts"][0]["error"]["name"] for task in server.tasks(topic)}
    assert names == {"panics": "Panic", "exits": "SystemExit"}


def test_an_exit_in_a_subtask_fails_only_the_attempt_of_its_handler(server: Server, topic: str) -> None:
    began = asyncio.Event()

    async def step(payload: str) -> None:
        if payload == "exits":
            await began.wait()
            raise SystemExit(2)
        began.set()
        await asyncio.Event().wait()

    async def body(client: AsyncClient) -> None:
        await client.publisher().publish_many(NewTask(topic, name, max_attempts=1) for name in ("waits", "exits"))
        await client.subscriber(topic).run(lambda task: asyncio.gather(step(task.payload)), 2)

    with pytest.raises(SystemExit):
        run(server, body)
    ends = {task["payload"]: (task["state"], task["reason"]) for task in server.tasks(topic)}
    assert ends == {"waits": ("ready", None), "exits": ("dead", "2")}


def test_a_handler_can_return_its_snooze(server: Server, topic: str) -> None:
    async def body(client: AsyncClient) -> None:
        async def handle(task: AsyncTask) -> object:
            client.start_draining()
            return task.snooze(3600)

        await client.publisher().publish(topic, 1)
        await client.subscriber(topic).run(handle)

    run(server, body)
    assert [task["state"] for task in server.tasks(topic)] == ["delayed"]


@pytest.mark.parametrize("is_async", [False, True])
def test_a_bad_payload_fails_only_its_own_task_of_a_batch(
    client: Client, server: Server, topic: str, is_async: bool
) -> None:
    @dataclass
    class Mail:
        to: str

    def work(worker: Client | AsyncClient) -> Any:
        def handle(tasks: Sequence[Any]) -> list[str]:
            worker.start_draining()
            return [task.payload.to for task in tasks]

        return worker.subscriber(Topic(topic, Mail)).run_batch(handle, size=2, wait=60)

    client.publisher().publish_many(NewTask(topic, payload, max_attempts=1) for payload in ({}, {"to": "ada"}))
    if is_async:
        run(server, work)
    else:
        work(client)
    assert {(task.state, task.result) for task in client.tasks(topic).tasks} == {("dead", None), ("done", "ada")}


def test_a_cancelled_worker_gives_its_task_back_before_the_client_closes(server: Server, topic: str) -> None:
    began = asyncio.Event()

    async def handle(task: AsyncTask) -> None:
        began.set()
        await asyncio.Event().wait()

    async def body(client: AsyncClient) -> None:
        await client.publisher().publish(topic, 1, max_attempts=1)
        worker = asyncio.create_task(client.subscriber(topic).run(handle))
        await began.wait()
        # The client's thread wins the race if the event loop is slow.
        asyncio.get_running_loop().call_soon(eventually, lambda: not client.draining or client._use().is_closed)
        worker.cancel()

    run(server, body)
    assert [task["state"] for task in server.tasks(topic)] == ["ready"]


@pytest.mark.parametrize("error", ["priority", "closed"])
def test_publish_many_ends_while_its_stream_is_idle(proxy: Proxy, topic: str, error: str) -> None:
    async def body(client: AsyncClient) -> None:
        idle: asyncio.Future[None] = asyncio.Future()

        async def stream() -> AsyncIterator[NewTask]:
            if error == "closed":
                await client.close()
            else:
                proxy.hold()  # The refusal must not arrive before the stream is idle.
                yield NewTask(topic, 1, priority=99)
                proxy.release()
            await idle

        with pytest.raises(EbbmarkError, match=error):
            await asyncio.wait_for(client.publisher().publish_many(stream()), PATIENCE)
        assert idle.cancelled()

    run(proxy, body)


def test_a_blocked_loop_neither_repeats_finished_work_nor_starts_ended_attempts(
    client: Client, server: Server, topic: str
) -> None:
    client.publisher().publish_many(NewTask(topic, number) for number in range(3))
    worker = AsyncClient(server.url)
    started: list[int] = []

    def handle(task: AsyncTask[int]) -> None:
        started.append(task.payload)
        if task.payload == 1:
            worker.start_draining(timeout=0)
            eventually(lambda: client.topic(topic).counts.leased == 0)

    async def main() -> None:
        run = asyncio.create_task(worker.subscriber(topic).run(handle, concurrency=3))
        for _ in range(2):  # One turn starts the worker, and one its slots.
            await asyncio.sleep(0)
        eventually(lambda: len(worker._live_workers()[0].leasing.leases) == 3)
        await run

    asyncio.run(main())
    assert started == [0, 1]
    assert {task.payload: task.state for task in client.tasks(topic).tasks} == {0: "done", 1: "ready", 2: "ready"}


def test_a_typed_result_is_built_on_the_thread_of_its_caller(client: Client, server: Server, topic: str) -> None:
    threads: list[threading.Thread] = []

    @dataclass
    class Receipt:
        number: int

        def __post_init__(self) -> None:
            threads.append(threading.current_thread())

    async def body(other: AsyncClient) -> None:
        again = await other.publisher().publish(typed, 1, message_id="one")
        assert (await again.result()).number == (await other.result(typed, again.id)).number == 7

    typed = Topic(topic, payload=int, result=Receipt)
    published = client.publisher().publish(typed, 1, message_id="one")
    client.subscriber(topic).next_task().success({"number": 7})
    assert published.result().number == client.result(typed, published.id).number == 7
    run(server, body)
    assert threads == [threading.current_thread()] * 4


@pytest.mark.parametrize("end", ["cancel", "close", "deadline"])
def test_the_end_of_a_worker_cancels_a_handler_that_has_settled_its_task(
    server: Server, topic: str, end: str, caplog: pytest.LogCaptureFixture
) -> None:
    async def body(client: AsyncClient) -> None:
        settled = asyncio.Event()
        cancelled: list[bool] = []

        async def handle(task: AsyncTask[int]) -> None:
            await task.success()
            settled.set()
            try:
                await asyncio.Event().wait()
            finally:
                cancelled.append(task.settled)

        await client.publisher().publish(topic, 1)
        worker = asyncio.create_task(client.subscriber(topic).run(handle))
        await settled.wait()
        if end == "cancel":
            worker.cancel()
        else:
            await (client.close() if end == "close" else client.drain(timeout=0))
        await asyncio.wait([worker])
        assert cancelled == [True]

    run(server, body)
    assert "the handler" not in caplog.text


def test_publish_many_reports_refusals_before_the_error_of_its_iterable(server: Server, topic: str) -> None:
    def tasks() -> Iterator[NewTask]:
        yield from (NewTask(topic, 1), NewTask(topic, 2, priority=77))
        raise OSError("the disk is gone")

    async def body(client: AsyncClient) -> None:
        refused: list[object] = []
        with pytest.raises(OSError, match="the disk is gone"):
            await client.publisher().publish_many(tasks(), on_refused=lambda _, task: refused.append(task.payload))
        assert refused == [2]

    run(server, body)


def test_a_batch_is_cancelled_once_only_its_aborted_task_is_left(server: Server, topic: str) -> None:
    async def body(client: AsyncClient) -> None:
        cancelled = asyncio.Event()

        async def handle(tasks: Sequence[AsyncTask]) -> None:
            await client.cancel(topic, tasks[0].id)
            await asyncio.to_thread(tasks[0].signal.wait, PATIENCE)
            try:
                await tasks[1].success()
                await asyncio.Future()
            finally:
                cancelled.set()

        await client.publisher().publish_many([NewTask(topic, 1), NewTask(topic, 2)])
        worker = asyncio.create_task(client.subscriber(topic).run_batch(handle, size=2))
        await asyncio.wait_for(cancelled.wait(), PATIENCE)
        await client.drain()
        await worker

    run(server, body)


def test_a_completed_task_of_a_batch_stays_settled_beyond_its_time_out(server: Server, topic: str) -> None:
    async def body(client: AsyncClient) -> None:
        async def handle(tasks: Sequence[AsyncTask]) -> list[object]:
            await tasks[0].success()
            await asyncio.to_thread(tasks[0].signal.wait, PATIENCE)
            return [None, tasks[0].settled]

        await client.publisher().publish(topic, 1, max_run=2)
        last = await client.publisher().publish(topic, 2, max_run=60)
        worker = asyncio.create_task(client.subscriber(topic).run_batch(handle, size=2))
        assert await last.result(PATIENCE) is True
        await client.drain()
        await worker

    run(server, body)


@dataclass
class SlowRow:
    number: int

    def __post_init__(self) -> None:
        time.sleep(0.3)


def test_the_time_to_rebuild_a_batch_does_not_send_it_back(server: Server, topic: str) -> None:
    async def body(client: AsyncClient) -> None:
        published = [await client.publisher().publish(topic, {"number": number}) for number in range(5)]
        subscriber = client.subscriber(Topic(topic, payload=SlowRow), max_run=4)
        worker = asyncio.create_task(subscriber.run_batch(lambda tasks: [len(tasks)] * len(tasks), size=5))
        assert await published[-1].result(PATIENCE) >= 4
        await client.drain()
        await worker

    run(server, body)


def test_a_batch_handler_may_return_asyncio_tasks(server: Server, topic: str) -> None:
    async def invert(task: AsyncTask) -> object:
        await (asyncio.Event().wait() if task.payload is None else asyncio.sleep(0))
        return 1 / task.payload

    async def body(client: AsyncClient) -> None:
        async def handle(tasks: Sequence[AsyncTask]) -> list[object]:
            return [asyncio.create_task(invert(task)) for task in tasks]

        endless, good, bad = [await client.publisher().publish(topic, one, max_attempts=1) for one in (None, 2, 0)]
        worker = asyncio.create_task(client.subscriber(topic).run_batch(handle, size=3))
        assert await good.result(PATIENCE) == 0.5
        with pytest.raises(TaskFailedError, match="ZeroDivisionError"):
            await bad.result(PATIENCE)
        await client.cancel(topic, endless.id)
        await client.drain()
        await worker

    run(server, body)


def test_a_time_limit_around_next_task_ends_no_lease_call(client: Client, proxy: Proxy, topic: str) -> None:
    """A reverse proxy would take that for an abort, and drop the tasks that are on their way."""

    async def main() -> None:
        async with AsyncClient(proxy.url) as worker:
            subscriber = worker.subscriber(topic)
            for _ in range(3):
                with pytest.raises(asyncio.TimeoutError):
                    await asyncio.wait_for(subscriber.next_task(), 0.05)
            client.publisher().publish(topic, 1)
            await (await subscriber.next_task()).success()
            assert proxy.half_closes == 0

    asyncio.run(main())
