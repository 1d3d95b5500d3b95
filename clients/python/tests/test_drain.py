"""How a client ends."""

import pickle
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from support import PATIENCE, Proxy, Server, eventually, running, server_of_its_own

from ebbmark import AttemptEndedError, Client, ClientClosedError, ClientDrainingError, EbbmarkError, NewTask, Task
from ebbmark._core import _LAST_CALL_SECONDS
from ebbmark._link import pause_after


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
    client.start_draining()
    may_end.set()
    client.drain()
    worker.join()
    done, given_back = sorted(server.tasks(topic), key=lambda task: task["state"])
    assert (done["state"], done["result"]) == ("done", "done")
    assert given_back["state"] == "ready"
    assert [one["outcome"] for one in given_back["attempts"]] in ([], ["released"])
    assert len(server.tasks(f"{topic}/next")) == 1


def test_a_drain_runs_the_task_whose_result_a_handler_waits_for(client: Client, server: Server, topic: str) -> None:
    def handle(task: Task) -> object:
        if task.topic.endswith("child"):
            return "answer"
        client.start_draining(timeout=PATIENCE)
        client.publisher().publish(f"{topic}/unwanted", None)
        return client.publisher().publish(f"{topic}/child", None).result()

    client.publisher().publish(f"{topic}/parent", None)
    client.subscriber(f"{topic}/*").run(handle, concurrency=2)
    assert [task.get("result") for task in server.tasks(f"{topic}/parent")] == ["answer"]
    assert [task["state"] for task in server.tasks(f"{topic}/unwanted")] == ["ready"]


def test_another_worker_runs_the_tasks_that_a_handler_awaits(client: Client, server: Server, topic: str) -> None:
    together = threading.Barrier(3, timeout=PATIENCE)

    def parent(_: Task) -> object:
        client.start_draining(timeout=2 * PATIENCE)
        eventually(lambda: client._use()._slots == 1)  # The idle slots of the other worker have ended.
        children = [client.publisher().publish(f"{topic}/child", number, max_attempts=1) for number in (1, 2, 3, 4)]
        return [child.result() for child in children]

    def child(task: Task) -> object:
        if task.payload > 1:
            together.wait()
        return task.payload

    with ThreadPoolExecutor() as pool:
        worker = pool.submit(client.subscriber(f"{topic}/child").run, child, 4)
        eventually(lambda: client._use()._slots == 4)
        client.publisher().publish(f"{topic}/parent", None)
        client.subscriber(f"{topic}/parent").run(parent)
        worker.result(PATIENCE)
    assert [task.get("result") for task in server.tasks(f"{topic}/parent")] == [[1, 2, 3, 4]]


def test_a_drain_ends_a_worker_that_a_handler_has_started(client: Client, server: Server, topic: str) -> None:
    def handle(_: Task) -> None:
        client.subscriber(f"{topic}/inner").run(lambda _: client.start_draining())

    for name in ("outer", "inner"):
        client.publisher().publish(f"{topic}/{name}", None)
    client.subscriber(f"{topic}/outer").run(handle)
    assert [task["state"] for task in server.tasks(f"{topic}/outer")] == ["done"]


@pytest.mark.parametrize("call", ["result", "drained"])
def test_the_end_of_an_attempt_ends_the_waits_of_its_handler(client: Client, topic: str, call: str) -> None:
    child = client.publisher().publish(f"{topic}/child", None)
    codes: list[str] = []

    def handle(_: Task) -> None:
        try:
            child.result() if call == "result" else client.drained(child.topic)
        except AttemptEndedError as error:
            codes.append(error.code)
        client.start_draining()

    client.publisher().publish(f"{topic}/parent", None)
    client.subscriber(f"{topic}/parent", max_run=0.3).run(handle)
    assert codes == ["timed-out"]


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
    eventually(lambda: client._use()._in_hand == 0)
    waiter.start()
    eventually(lambda: client._use()._in_hand == 1)
    drained = threading.Thread(target=client.drain)
    with Client(server.url) as other:
        task = other.subscriber(topic).next_task()
        drained.start()
        eventually(lambda: client._use().is_draining)
        task.success("late")
    drained.join()
    waiter.join()
    assert results == ["late"]


def test_a_closed_client_cannot_drain(client: Client, topic: str) -> None:
    client.publisher().publish(topic, 1)
    task = client.subscriber(topic).next_task()
    client.close()
    with pytest.raises(ClientClosedError):
        client.drain()
    with pytest.raises(AttemptEndedError, match="closed"):
        task.success()


def test_a_drain_in_a_loop_gives_the_task_back_at_its_deadline(client: Client, server: Server, topic: str) -> None:
    client.publisher().publish(topic, 1)
    for task in client.subscriber(topic):
        client.drain(timeout=0.1)
        with pytest.raises(AttemptEndedError, match="drained"):
            task.success()
    (stored,) = server.tasks(topic)
    assert (stored["state"], stored["attempt"], stored["attempts"][0]["outcome"]) == ("ready", 0, "released")


@pytest.mark.parametrize("waits_for", ["a result", "a drain", "nothing that ends"])
def test_the_deadline_ends_a_worker_whose_handler_waits(
    client: Client, server: Server, topic: str, waits_for: str
) -> None:
    def handle(task: Task) -> None:
        follower = client.publisher().publish(f"{topic}/next", 1)
        client.start_draining(timeout=0.1)
        if waits_for == "a result":
            follower.result()
        elif waits_for == "a drain":
            with ThreadPoolExecutor() as pool:
                pool.submit(client.drain, None).result()
        else:
            threading.Event().wait()

    client.publisher().publish(topic, 1)
    client.subscriber(topic).run(handle)
    client.drain()
    (stored,) = server.tasks(topic)
    assert (stored["state"], stored["attempt"]) == ("ready", 0)


def test_a_drain_outlasts_a_restart_of_the_server() -> None:
    with server_of_its_own() as server, Client(server.url) as client, ThreadPoolExecutor() as pool:
        for number in range(2):
            client.publisher().publish("a", number)
        subscriber = client.subscriber("a", lease_time=600)
        quick, slow = subscriber.next_task(), subscriber.next_task()
        drained = pool.submit(client.drain, PATIENCE)
        server.stop(kill=True)
        settled = pool.submit(quick.success)
        server.start()
        settled.result()
        slow.success()
        drained.result()
        assert [(task["state"], task["attempt"]) for task in server.tasks("a")] == [("done", 1)] * 2


@pytest.mark.parametrize("restarts", [True, False])
def test_a_drain_waits_for_a_settlement_that_is_retried_in_the_background(restarts: bool) -> None:
    with server_of_its_own() as server, Client(server.url, retry_for=0) as client, ThreadPoolExecutor() as pool:
        client.publisher().publish("a", 1)
        task = client.subscriber("a", lease_time=3).next_task()
        server.stop(kill=True)
        with pytest.raises(ConnectionError):
            task.success()
        if restarts:
            drained = pool.submit(client.drain, PATIENCE)
            server.start()
            drained.result()
            assert [(task["state"], task["attempt"]) for task in server.tasks("a")] == [("done", 1)]
        else:
            with pytest.raises(TimeoutError, match="failed to settle or give back 1 tasks"):
                client.drain(timeout=0)


def test_a_drain_says_that_it_could_not_give_tasks_back(proxy: Proxy, topic: str) -> None:
    with Client(proxy.url) as client:
        client.publisher().publish(topic, 1)
        task = client.subscriber(topic).next_task()
        proxy.close()
        with pytest.raises(TimeoutError, match="failed to settle or give back 1 tasks"):
            client.drain(timeout=0)
        assert task.signal.aborted


def test_a_handler_may_publish_after_it_has_settled_its_task(client: Client, server: Server, topic: str) -> None:
    def handle(task: Task) -> None:
        client.start_draining()
        task.success()
        client.publisher().publish(f"{topic}/next", 1)

    client.publisher().publish(topic, 1)
    client.subscriber(topic).run(handle)
    assert len(server.tasks(f"{topic}/next")) == 1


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


def test_a_settlement_outlasts_a_short_retry_for(client: Client, proxy: Proxy, topic: str) -> None:
    published = client.publisher().publish(topic, 1)
    with Client(proxy.url, retry_for=0, timeout=1) as worker, ThreadPoolExecutor() as pool:
        task = worker.subscriber(topic).next_task()
        proxy.hold()
        settling = pool.submit(task.success, "sent")
        assert published.result() == "sent"
        eventually(lambda: worker._use().link._failures or settling.done())
        proxy.release()
        settling.result()


def test_no_pause_outlasts_the_time_to_give_tasks_back() -> None:
    assert max(pause_after(failures) for failures in range(1, 100)) < _LAST_CALL_SECONDS


EXITS_AFTER_RUN = """
import asyncio, os, sys
from ebbmark import AsyncClient, Client
url, topic, kind = sys.argv[1:]
client = AsyncClient(url) if kind == "asyncio" else Client(url)

def handle(task):
    client.start_draining(timeout=0.6)  # By then, the lease watcher has taken the open connection.
    task.signal.wait()

if coroutine := client.subscriber(topic).run(handle):
    asyncio.new_event_loop().run_until_complete(coroutine)
os._exit(0)
"""


@pytest.mark.parametrize("kind", ["threads", "asyncio"])
def test_run_returns_after_its_tasks_are_back(client: Client, server: Server, topic: str, kind: str) -> None:
    id = client.publisher().publish(topic, 1).id
    with running(EXITS_AFTER_RUN, server.url, topic, kind) as worker:
        assert worker.end() == 0
    assert [attempt.outcome for attempt in client.task(topic, id).attempts] == ["released"]


@pytest.mark.parametrize("error", [ClientClosedError(), ClientDrainingError()])
def test_the_error_of_an_ended_client_can_reach_another_process(error: Exception) -> None:
    assert str(pickle.loads(pickle.dumps(error))) == str(error) != ""


def test_a_drain_lets_a_running_publish_many_finish(client: Client, topic: str) -> None:
    drains = []

    def tasks() -> Iterator[NewTask]:
        drains.append(client._begin_drain(None))
        eventually(lambda: client._use().is_draining)
        with pytest.raises(ClientDrainingError):
            client.publisher().publish_many([NewTask(topic, "too late")])
        yield NewTask(topic, 1)

    assert client.publisher().publish_many(tasks()).published == 1
    drains[0].result(PATIENCE)
