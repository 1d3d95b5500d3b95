"""How a client ends."""

from __future__ import annotations

import threading

import pytest
from support import Server, eventually

from ebbmark import Client, ClientClosedError, ClientDrainingError, EbbmarkError, Task


def test_draining_ends_a_worker_after_the_task_in_hand(client: Client, server: Server, topic: str) -> None:
    began, may_end = threading.Event(), threading.Event()

    def handle(task: Task) -> str:
        began.set()
        may_end.wait()
        # What follows from a task in hand can still be published.
        client.publisher().publish(f"{topic}/next", task.payload)
        return "done"

    for number in range(2):
        client.publisher().publish(topic, number)
    worker = threading.Thread(target=client.subscriber(topic, prefetch=1).run, args=(handle,))
    worker.start()
    began.wait()
    with pytest.raises(TimeoutError, match="tasks are still in hand"):
        client.drain(timeout=0.1)
    may_end.set()
    client.drain()
    worker.join()
    done, given_back = sorted(server.tasks(topic), key=lambda task: task["state"])
    assert (done["state"], done["result"]) == ("done", "done")
    assert given_back["state"] == "ready"
    assert [one["outcome"] for one in given_back["attempts"]] in ([], ["released"])
    assert len(server.tasks(f"{topic}/next")) == 1


def test_a_waiting_worker_ends_at_once(client: Client, topic: str) -> None:
    ended = threading.Event()

    def work() -> None:
        for _ in client.subscriber(topic):
            pass
        ended.set()

    threading.Thread(target=work).start()
    client.start_draining()
    assert ended.wait(60)
    with pytest.raises(ClientDrainingError):
        client.subscriber(topic).next_task()
    client.drain()
    client.drain()
    with pytest.raises(ClientClosedError):
        client.subscriber(topic).next_task()


def test_draining_waits_for_results(client: Client, server: Server, topic: str) -> None:
    published = client.publisher().publish(topic, 1)
    results: list[object] = []
    waiter = threading.Thread(target=lambda: results.append(published.result()))
    waiter.start()
    drained = threading.Thread(target=client.drain)
    with Client(server.url) as other:
        task = other.subscriber(topic).next_task()
        drained.start()
        task.success("late")
    drained.join()
    waiter.join()
    assert results == ["late"]


def test_closing_ends_a_drain(client: Client, topic: str) -> None:
    client.publisher().publish(topic, 1)
    task = client.subscriber(topic).next_task()
    with pytest.raises(TimeoutError):
        client.drain(timeout=0.1)
    client.close()
    with pytest.raises(ClientClosedError):
        client.drain()
    with pytest.raises(EbbmarkError):
        task.success()


def test_closing_cuts_waits_short(client: Client, topic: str) -> None:
    published = client.publisher().publish(f"{topic}/other", 1)
    caught: list[type[Exception]] = []

    def expect_end(wait: object) -> None:
        try:
            wait()  # type: ignore[operator]
        except EbbmarkError as error:
            caught.append(type(error))

    threads = [
        threading.Thread(target=expect_end, args=(one,))
        for one in (published.result, client.subscriber(topic).next_task)
    ]
    for thread in threads:
        thread.start()
    eventually(lambda: client._core is not None and client._core._in_hand == 2)
    client.close()
    client.close()
    for thread in threads:
        thread.join()
    assert caught == [ClientClosedError, ClientClosedError]


def test_a_handler_cannot_wait_for_itself(client: Client, topic: str) -> None:
    published = client.publisher().publish(topic, 1)

    def handle(task: Task) -> str:
        with pytest.raises(EbbmarkError, match=r"Call start_draining\(\) there"):
            client.drain()
        client.start_draining()
        return "ended"

    client.subscriber(topic).run(handle)
    assert published.result() == "ended"
