"""The client keeps in step with the server's OpenAPI document."""

from __future__ import annotations

import inspect
import sys
from pathlib import Path

from support import Server

from ebbmark import AsyncPublisher, Client, Publisher

sys.path.append(str(Path(__file__).parent.parent / "tools"))
import wire_types

CALLS = {
    "enqueue": "Publisher.publish",
    "task": "PublishedTask.result",
    "lease": "Subscriber",
    "presence": "Subscriber",
    "settle": "Task",
}
"""Operations that the client makes."""
ELSEWHERE = """
    tasks cancel cancelTasks reschedule topics topic configure purge
    schedules schedule setSchedule deleteSchedule cursors why pause resume redrive
    createKey listKeys revokeKey backup health ready metrics errors status me
    topTopics deadLetterSummary workers servers history trends
    inspect search findTasks discardDeadLetters
""".split()
"""Operations for people and their tools."""
IN_PYTHON = {
    "payloadBase64": "payload",
    "messageId": "message_id",
    "delayMs": "delay",
    "runAt": "run_at",
    "ttlMs": "ttl",
    "maxAttempts": "max_attempts",
    "onDuplicate": "on_duplicate",
    "maxPerTopic": "max_per_topic",
    "leaseMs": "lease_time",
}
CLIENT_S_OWN = {"waitMs", "max", "ahead"}


def test_wire_types_are_as_the_server_describes_them(server: Server) -> None:
    assert wire_types.TARGET.read_text() == wire_types.generate(server.url), (
        "the API has changed; run tools/wire_types.py with the address of a server, and look at what changes"
    )


def test_each_operation_has_a_method_or_is_listed(server: Server) -> None:
    document = server.call("GET", "/docs/json")
    operations = [operation["operationId"] for path in document["paths"].values() for operation in path.values()]
    assert sorted(operations) == sorted([*CALLS, *ELSEWHERE])


def test_each_field_has_a_parameter(server: Server) -> None:
    document = server.call("GET", "/docs/json")
    task = document["components"]["schemas"]["TaskInput"]["properties"]
    body = document["paths"]["/v1/leases"]["post"]["requestBody"]["content"]["application/json"]
    lease = body["schema"]["properties"]
    publish = inspect.signature(Publisher.publish).parameters
    assert {IN_PYTHON.get(name, name) for name in task} == set(publish) - {"self", "topic"}
    assert inspect.signature(AsyncPublisher.publish).parameters.keys() == publish.keys()
    subscriber = inspect.signature(Client.subscriber).parameters
    assert {IN_PYTHON.get(name, name) for name in set(lease) - CLIENT_S_OWN} == set(subscriber) - {
        "self",
        "prefetch",
        "return_after",
    }
