"""Publishing tasks, and waiting for their results."""

import dataclasses
import itertools
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

import pytest
from support import Proxy, Server, eventually, server_of_its_own

from ebbmark import (
    BrokerBusyError,
    Client,
    ClientClosedError,
    ClientDrainingError,
    NewTask,
    PublishOptions,
    PublishSummary,
    QueueError,
    ResultTimeoutError,
    ServerUnreachableError,
    TaskFailedError,
)


def test_a_result_reaches_its_publisher(client: Client, topic: str) -> None:
    published = client.publisher().publish(topic, {"to": "ada"}, metadata={"lang": "en"}, priority=7, message_id="m1")
    task = client.subscriber(topic).next_task()
    assert (task.topic, task.id, task.message_id, task.attempt) == (topic, published.id, "m1", 1)
    assert (task.payload, task.metadata, task.priority) == ({"to": "ada"}, {"lang": "en"}, 7)
    assert abs(datetime.now(UTC) - task.enqueued_at) < timedelta(minutes=5)
    task.success({"sent": True})
    assert published.result(timeout=60) == {"sent": True}
    # Any process that knows the id can ask.
    assert client.result(topic, published.id) == {"sent": True}


def test_every_option_reaches_the_server(client: Client, server: Server, topic: str) -> None:
    publisher = client.publisher()
    later = datetime.now(UTC) + timedelta(hours=1)
    publisher.publish(topic, 1, run_at=later, ttl=timedelta(hours=2), max_attempts=3)
    publisher.publish(topic, 2, delay=0.5, ttl=3600)
    first, second = sorted(server.tasks(topic), key=lambda task: task["payload"])
    assert first["dueAt"] == round(later.timestamp() * 1000)
    assert first["maxAttempts"] == 3
    assert first["expiresAt"] - first["enqueuedAt"] == 7_200_000
    assert second["expiresAt"] - second["enqueuedAt"] == 3_600_000


def test_a_message_id_has_one_task(client: Client, topic: str) -> None:
    publisher = client.publisher()
    first = publisher.publish(topic, 1, message_id="once")
    second = publisher.publish(topic, 2, message_id="once")
    assert (first.deduplicated, second.deduplicated, second.id) == (False, True, first.id)
    assert publisher.publish(topic, 3, message_id="once", on_duplicate="replace").replaced
    task = client.subscriber(topic).next_task()
    assert task.payload == 3
    assert not second.settled
    task.success()
    assert publisher.publish(topic, 4, message_id="once").settled
    assert not publisher.publish(topic, 4, message_id="once", on_duplicate="again").deduplicated


def test_bytes_and_objects_as_payload(client: Client, topic: str) -> None:
    @dataclasses.dataclass
    class Mail:
        to: str
        parts: list[bytes | str]

    class Model:
        """As pydantic's models have it."""

        def model_dump(self, mode: str, **_: bool) -> dict[str, str]:
            return {"mode": mode}

    publisher, subscriber = client.publisher(), client.subscriber(topic)
    for payload, expected in [
        (b"\x00\xff", b"\x00\xff"),
        (bytearray(b"a"), b"a"),
        (memoryview(b""), b""),
        (Mail("ada", ["é"]), {"to": "ada", "parts": ["é"]}),
        ([Model()], [{"mode": "json"}]),
        (2**53, 2**53),
        (10**18, 10**18),
        (None, None),
    ]:
        publisher.publish(topic, payload)
        task = subscriber.next_task()
        assert task.payload == expected
        assert type(task.payload) is type(expected)
        task.success()


@pytest.mark.parametrize(
    ("payload", "said"),
    [
        ({"a": [1, float("nan")]}, "/payload/a/1: nan is not"),
        ([2**53 + 1], "/payload/0: 9007199254740993 is not"),
        ({"image": b"\x00"}, "/payload/image: b'\\x00' (bytes) is not"),
        ({(1, 2): 3}, "/payload: (1, 2) is not a key"),
        ({"a": object}, "/payload/a: <class 'object'> (type) is not"),
        ("\ud800", "/payload: '\\ud800' is not"),
        ("x" * 1_048_576, "payload-too-large"),
    ],
)
def test_a_payload_that_is_refused_is_named(client: Client, topic: str, payload: object, said: str) -> None:
    with pytest.raises(QueueError) as caught:
        client.publisher().publish(topic, payload)
    assert said in str(caught.value)


def test_a_cycle_is_refused(client: Client, topic: str) -> None:
    cycle: list[object] = []
    cycle.append(cycle)
    with pytest.raises(QueueError, match="without cycles"):
        client.publisher().publish(topic, cycle)


def test_bad_options_are_refused(client: Client, topic: str) -> None:
    publisher = client.publisher()
    for delay in (-1, float("inf"), "1", True):
        with pytest.raises(QueueError, match="delay: .* is not a number of seconds"):
            publisher.publish(topic, 1, delay=delay)  # type: ignore[arg-type]
    with pytest.raises(QueueError, match="run_at: 5 is not a datetime"):
        publisher.publish(topic, 1, run_at=5)  # type: ignore[arg-type]
    with pytest.raises(QueueError, match="priority: 99 is not"):
        publisher.publish(topic, 1, priority=99)
    with pytest.raises(QueueError, match="needs a message id"):
        publisher.publish(topic, 1, on_duplicate="debounce")
    with pytest.raises(TypeError, match="'priorty' is no option of a task"):
        publisher.publish(topic, 1, priorty=9)  # type: ignore[call-arg]
    for name in ("", "mail/*", 5):
        with pytest.raises(QueueError, match="topic: .* is not the name of one topic"):
            publisher.publish(name, 1)  # type: ignore[arg-type]


def test_one_bad_task_harms_no_other(client: Client, server: Server, topic: str) -> None:
    publisher = client.publisher()
    caught: list[QueueError] = []

    def publish(number: int) -> None:
        try:
            publisher.publish(topic, number, priority=99 if number == 7 else 5)
        except QueueError as error:
            caught.append(error)

    threads = [threading.Thread(target=publish, args=(number,)) for number in range(20)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert [error.code for error in caught] == ["invalid-input"]
    assert sorted(task["payload"] for task in server.tasks(topic)) == [n for n in range(20) if n != 7]


def test_a_full_topic_is_busy(client: Client, server: Server, topic: str) -> None:
    server.call("PUT", f"/v1/topics/{topic.replace('/', '%2F')}", {"maxWaiting": 1})
    client.publisher().publish(topic, 1)
    with pytest.raises(BrokerBusyError) as caught:
        client.publisher().publish(topic, 2)
    assert caught.value.code == "topic-full"


def test_a_wait_for_a_result_ends_in_time(client: Client, topic: str) -> None:
    published = client.publisher().publish(topic, 1)
    began = time.monotonic()
    with pytest.raises(ResultTimeoutError, match="was not settled within 0.2 s"):
        published.result(timeout=0.2)
    assert 0.2 <= time.monotonic() - began < 60
    client.subscriber(topic).next_task().success("late")
    assert published.result() == "late"


def test_a_task_without_a_result_says_why(client: Client, server: Server, topic: str) -> None:
    published = client.publisher().publish(topic, 1)
    server.call("DELETE", f"/v1/topics/{topic.replace('/', '%2F')}/tasks/{published.id}?reason=no+need")
    with pytest.raises(TaskFailedError, match="is cancelled: no need") as caught:
        published.result()
    assert (caught.value.topic, caught.value.state, caught.value.reason) == (topic, "cancelled", "no need")
    with pytest.raises(QueueError) as unknown:
        client.result(topic, "none")
    assert unknown.value.code == "task-not-found"


@pytest.mark.parametrize("options", [{}, {"message_id": "m", "on_duplicate": "again"}])
def test_a_publish_whose_answer_is_lost_is_stored_once(
    client: Client, server: Server, proxy: Proxy, topic: str, options: PublishOptions
) -> None:
    with Client(proxy.url) as behind_proxy, ThreadPoolExecutor() as pool:
        proxy.hold()
        published = pool.submit(lambda: behind_proxy.publisher().publish(topic, 1, **options))
        client.subscriber(topic).next_task().success()
        proxy.cut()
        proxy.release()
        assert not published.result().deduplicated
        assert [task["messageId"] for task in server.tasks(topic)] == [options.get("message_id")]


def test_a_debounced_task_runs_once_more(client: Client, topic: str) -> None:
    publisher, subscriber = client.publisher(), client.subscriber(topic)
    publisher.publish(topic, 1, message_id="m", on_duplicate="debounce", delay=3600, max_delay=0.1)
    running = subscriber.next_task()
    for payload in (2, 3):
        publisher.publish(topic, payload, message_id="m", on_duplicate="debounce")
    running.success()
    assert subscriber.next_task().payload == 3


def test_many_tasks_keep_their_order_in_each_topic(client: Client, server: Server, topic: str) -> None:
    def tasks() -> Iterator[NewTask]:
        for number in range(4500):
            # The reader stays within its window.
            assert number != 4400 or client.topic(f"{topic}/*").counts.ready >= 400
            padding = "x" * 400_000 if number % 700 == 0 else ""
            yield NewTask(f"{topic}/{number % 3}", [number, padding])

    assert client.publisher().publish_many(tasks()) == PublishSummary(published=4500)
    for rest in range(3):
        assert [task["payload"][0] for task in server.tasks(f"{topic}/{rest}")] == list(range(rest, 4500, 3))


def test_many_tasks_with_bad_ones_among_them(client: Client, server: Server, topic: str) -> None:
    bad = [NewTask(topic, float("nan")), NewTask(topic, 0, max_attempts=-1), NewTask("a\nb", 0)]
    tasks = [NewTask(topic, 1, message_id="m"), *bad, NewTask(topic, 2), NewTask(topic, 3, message_id="m")]
    refused: list[tuple[str, NewTask]] = []
    summary = client.publisher().publish_many(tasks, on_refused=lambda error, task: refused.append((error.code, task)))
    assert summary == PublishSummary(published=2, deduplicated=1, refused=3)
    assert refused == list(zip(["invalid-input", "invalid-input", "topic-invalid"], bad, strict=True))
    assert [task["payload"] for task in server.tasks(topic)] == [1, 2]
    with pytest.raises(QueueError, match="nan is not"):
        client.publisher().publish_many(NewTask(topic, float("nan")) for _ in itertools.count())


def test_a_client_needs_few_connections() -> None:
    with server_of_its_own() as server, ThreadPoolExecutor(100) as pool, Client(server.url) as client:
        client.publisher().publish_many(NewTask(f"t/{number}", 1) for number in range(2000))
        assert server.connections() <= 4 + 1, "one is that of this question"
        list(pool.map(lambda number: client.topic(f"t/{number}"), range(100)))
        eventually(lambda: server.connections() <= 8 + 1)


def test_no_server() -> None:
    with Client("http://127.0.0.1:1", retry_for=0) as client:
        with pytest.raises(ServerUnreachableError, match="http://127.0.0.1:1 cannot be reached"):
            client.publisher().publish("mail/welcome", 1)


def test_a_draining_client_publishes_nothing(client: Client, topic: str) -> None:
    client.publisher().publish(topic, 1)
    assert not client.draining
    client.start_draining()
    assert client.draining
    with pytest.raises(ClientDrainingError):
        client.publisher().publish(topic, 1)
    client.close()
    with pytest.raises(ClientClosedError):
        client.publisher().publish(topic, 1)


def test_publish_many_stores_what_it_has_read_before_its_iterable_fails(
    client: Client, server: Server, topic: str
) -> None:
    def rows() -> Iterator[NewTask]:
        yield from (NewTask(topic, number) for number in range(1500))
        raise OSError("the file is cut off")

    with pytest.raises(OSError, match="cut off"), Client(server.url) as short_lived:
        short_lived.publisher().publish_many(rows())
    assert client.topic(topic).counts.ready == 1500


def test_the_payload_of_a_schedule_is_encoded_on_the_thread_of_its_caller(client: Client, topic: str) -> None:
    threads: list[threading.Thread] = []

    class Model:
        def model_dump(self, **_: object) -> None:
            threads.append(threading.current_thread())

    client.set_schedule("encoded", topic=topic, pattern="0 3 29 2 *", payload=Model())
    client.delete_schedule("encoded")
    assert threads == [threading.current_thread()]


@pytest.mark.parametrize("failure", [UnicodeDecodeError("utf-8", b"\xff", 0, 1, "invalid"), KeyError("name")])
def test_a_payload_whose_serializer_fails_is_refused(client: Client, topic: str, failure: Exception) -> None:
    class Model:
        def model_dump(self, **_: object) -> None:
            raise failure

    refused: list[str] = []
    tasks = [NewTask(topic, payload) for payload in (1, {"file": Model()}, 3)]
    summary = client.publisher().publish_many(tasks, on_refused=lambda error, _: refused.append(str(error)))
    assert summary == PublishSummary(published=2, refused=1)
    assert refused[0].startswith(f"invalid-input: /payload/file: a value that raises {type(failure).__name__}")


def test_publish_many_reports_refusals_before_the_error_of_its_iterable(client: Client, topic: str) -> None:
    def tasks() -> Iterator[NewTask]:
        yield from (NewTask(topic, 1), NewTask(topic, 2, priority=77))
        raise OSError("the disk is gone")

    refused: list[object] = []
    with pytest.raises(OSError, match="the disk is gone"):
        client.publisher().publish_many(tasks(), on_refused=lambda _, task: refused.append(task.payload))
    assert refused == [2]
