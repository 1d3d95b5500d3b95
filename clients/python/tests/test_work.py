"""Leasing tasks and working on them."""

import asyncio
import gc
import threading
import time
from datetime import timedelta

import pytest
from support import Proxy, Server, eventually

from ebbmark import (
    Client,
    QueueError,
    RetryAfterError,
    Task,
    TaskFailedError,
    UnrecoverableError,
)


def no_backoff(server: Server, topic: str) -> None:
    server.call("PUT", f"/v1/topics/{topic.replace('/', '%2F')}", {"backoffMs": 0})


def test_a_failed_task_comes_back_with_its_progress(client: Client, server: Server, topic: str) -> None:
    no_backoff(server, topic)
    published = client.publisher().publish(topic, 1)
    subscriber = client.subscriber(topic)
    task = subscriber.next_task()
    task.save_progress({"page": 3})
    task.fail(ValueError("no such page"))
    again = subscriber.next_task()
    assert (again.attempt, again.progress) == (2, {"page": 3})
    again.release(payload=[2], priority=9)
    third = subscriber.next_task()
    assert third.attempt == 2, "a release does not count"
    assert (third.payload, third.priority) == ([2], 9)
    third.fail(UnrecoverableError("gone"))
    with pytest.raises(TaskFailedError, match="is dead: UnrecoverableError: gone"):
        published.result()
    (task_seen,) = server.tasks(topic)
    assert task_seen["attempts"][0]["reason"] == "no such page"


def test_a_task_is_settled_once(client: Client, topic: str) -> None:
    client.publisher().publish(topic, 1)
    task = client.subscriber(topic).next_task()
    with pytest.raises(QueueError, match=r"/result/image: b'\\xff' \(bytes\) is not a JSON value.*base64"):
        task.success({"image": b"\xff"})
    with pytest.raises(QueueError, match="result-too-large"):
        task.success("x" * 1_100_000)
    assert not task.settled
    task.success(b"".decode())
    assert task.settled
    with pytest.raises(QueueError, match="task-settled"):
        task.fail("late")


def test_results_and_progress_can_be_bytes(client: Client, server: Server, topic: str) -> None:
    no_backoff(server, topic)
    published = client.publisher().publish(topic, bytearray(b"image"))
    subscriber = client.subscriber(topic)
    task = subscriber.next_task()
    task.save_progress(b"\x00\xff")
    task.fail("again")
    again = subscriber.next_task()
    assert (again.payload, again.progress) == (b"image", b"\x00\xff")
    again.success(b"\xff" * 500_000)
    assert published.result() == b"\xff" * 500_000


def test_handlers_run_side_by_side(client: Client, topic: str) -> None:
    together = threading.Barrier(4)

    def handle(task: Task) -> object:
        together.wait()  # Passes only if four handlers run at the same time.
        return task.payload

    published = [client.publisher().publish(topic, number) for number in range(8)]
    worker = threading.Thread(target=client.subscriber(topic, prefetch=2).run, args=(handle, 4))
    worker.start()
    assert [task.result() for task in published] == list(range(8))
    client.start_draining()
    worker.join()


def test_what_a_handler_raises_fails_its_task(client: Client, server: Server, topic: str) -> None:
    no_backoff(server, topic)
    seen: list[int] = []

    def handle(task: Task) -> object:
        seen.append(task.attempt)
        if task.attempt == 1:
            raise KeyError("to")
        if task.attempt == 2:
            raise RetryAfterError(0.001)
        if task.payload == "dies":
            raise UnrecoverableError("bad address")
        task.success("by hand")
        return "ignored"

    published = [client.publisher().publish(topic, payload) for payload in ("dies", "lives")]
    threading.Thread(target=client.subscriber(topic).run, args=(handle,), daemon=True).start()
    with pytest.raises(TaskFailedError, match="is dead: UnrecoverableError: bad address"):
        published[0].result()
    assert published[1].result() == "by hand"
    assert sorted(seen) == [1, 1, 2, 2, 3, 3]
    attempts = server.tasks(topic)[0]["attempts"]
    assert [one["reason"] for one in attempts[:2]] == ["'to'", "to be tried again in 0.001 s"]


def test_a_coroutine_function_needs_the_other_client(client: Client, topic: str) -> None:
    async def handle(task: Task) -> None:
        pass

    with pytest.raises(QueueError, match="AsyncClient"):
        client.subscriber(topic).run(handle)


def test_a_lease_lives_as_long_as_its_worker(client: Client, topic: str) -> None:
    client.publisher().publish(topic, 1)
    subscriber = client.subscriber(topic, lease_time=2)
    task = subscriber.next_task()
    with pytest.raises(TimeoutError):
        client.subscriber(topic).next_task(timeout=5)
    assert not task.signal.aborted
    task.success()


def test_a_task_that_is_let_go_fails(client: Client, server: Server, topic: str) -> None:
    no_backoff(server, topic)
    client.publisher().publish(topic, 1)
    subscriber = client.subscriber(topic)
    subscriber.next_task()
    gc.collect()
    again = subscriber.next_task()
    assert again.attempt == 2
    again.success()
    assert "let go" in server.tasks(topic)[0]["attempts"][0]["reason"]


def test_a_wait_for_a_task_ends_in_time_and_takes_none(client: Client, server: Server, topic: str) -> None:
    subscriber = client.subscriber(topic)
    began = time.monotonic()
    with pytest.raises(TimeoutError, match="no task came within 0.2 s"):
        subscriber.next_task(timeout=0.2)
    assert time.monotonic() - began < 60
    client.publisher().publish(topic, 1)
    with Client(server.url) as other:
        assert other.subscriber(topic).next_task(timeout=60).attempt == 1


def test_a_loop_that_is_left_gives_back_what_it_leased_ahead(client: Client, server: Server, topic: str) -> None:
    for number in range(5):
        client.publisher().publish(topic, number)
    subscriber = client.subscriber(topic, prefetch=4)
    for task in subscriber:
        task.success()
        break
    eventually(lambda: sum(task["state"] == "ready" for task in server.tasks(topic)) == 4)


def test_closing_gives_tasks_back(server: Server, topic: str) -> None:
    no_backoff(server, topic)
    with Client(server.url) as client:
        for number in range(3):
            client.publisher().publish(topic, number)
        in_hand = client.subscriber(topic, prefetch=2).next_task()
    states = [(task["state"], [one["outcome"] for one in task["attempts"]]) for task in server.tasks(topic)]
    assert sorted(states, key=str) == [("ready", ["nack"]), ("ready", ["released"]), ("ready", ["released"])]
    del in_hand


def test_options_reach_the_server(client: Client, server: Server, topic: str) -> None:
    for priority in (1, 9):
        client.publisher().publish(topic, priority, priority=priority)
    subscriber = client.subscriber([topic, "none/*"], priorities=[1], order="priority", max_per_topic=1, worker="w1")
    subscriber.next_task().success()
    (done,) = [task for task in server.tasks(topic) if task["state"] == "done"]
    assert (done["payload"], done["attempts"][0]["worker"]) == (1, "w1")


def test_bad_options_are_refused(client: Client, topic: str) -> None:
    with pytest.raises(QueueError, match="at least one topic"):
        client.subscriber([])
    with pytest.raises(QueueError, match="prefetch: -1 is not an integer from 0 to 1000"):
        client.subscriber(topic, prefetch=-1)
    with pytest.raises(QueueError, match="concurrency: 0 is not an integer from 1 to 1000"):
        client.subscriber(topic).run(print, concurrency=0)
    for subscriber in (client.subscriber(topic, lease_time=0.01), client.subscriber("a b\n")):
        with pytest.raises(QueueError) as caught:
            subscriber.next_task()
        assert caught.value.code in ("invalid-input", "topic-invalid")


def test_a_settlement_whose_answer_is_lost_counts_once(server: Server, proxy: Proxy, topic: str) -> None:
    with Client(proxy.url) as client:
        published = client.publisher().publish(topic, 1)
        task = client.subscriber(topic).next_task()
        proxy.hold()
        thread = threading.Thread(target=task.success, args=("done",))
        thread.start()
        eventually(lambda: server.tasks(topic)[0]["state"] == "done")
        proxy.cut()
        proxy.release()
        thread.join()
        assert published.result() == "done"


@pytest.mark.parametrize("method", ["run", "run_batch"])
def test_a_returned_coroutine_makes_no_dead_letter(client: Client, topic: str, method: str) -> None:
    def handle(_: object) -> object:
        client.start_draining()
        return asyncio.Event().wait()

    published = client.publisher().publish(topic, 1)
    getattr(client.subscriber(topic), method)(handle)
    task = client.task(topic, published.id)
    assert task.state in ("delayed", "ready")
    assert "returned a coroutine" in str(task.attempts[0].reason)


def test_a_snooze_until_a_past_time_is_a_release(client: Client, topic: str) -> None:
    client.publisher().publish(topic, 1)
    subscriber = client.subscriber(topic)
    subscriber.next_task().snooze(-5)
    subscriber.next_task().snooze(timedelta(seconds=-5))
    assert subscriber.next_task().attempt == 1
