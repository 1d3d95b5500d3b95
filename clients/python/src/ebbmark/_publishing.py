"""Writes what a program publishes as the server takes it."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Future
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Literal, TypeAlias
from uuid import uuid4

from ._batcher import Item, answer_to_come
from ._errors import QueueError, invalid, queue_error
from ._json import encode_content, encode_fields, milliseconds, timestamp

if TYPE_CHECKING:
    from . import _wire as wire
    from ._core import Core

Duration: TypeAlias = float | timedelta
"""Seconds, or a timedelta."""
OnDuplicate: TypeAlias = Literal["keep", "again", "replace"]

MADE_HERE = "idempotency-key:"
"""Begins the message ids of tasks that their publisher gave none."""


def publish(
    core: Core,
    topic: str,
    payload: object,
    *,
    metadata: dict[str, str] | None,
    priority: int | None,
    message_id: str | None,
    delay: Duration | None,
    run_at: datetime | None,
    ttl: Duration | None,
    max_attempts: int | None,
    on_duplicate: OnDuplicate | None,
    submit: Callable[..., None] | None = None,
) -> Future[wire.Enqueued]:
    """Submit: passes the task to the engine's thread, in place of `Engine.submit`."""
    if not isinstance(topic, str) or not topic or topic.endswith("*"):
        raise invalid("topic", repr(topic), "the name of one topic", '"mail/welcome"')
    fields = encode_fields(
        metadata=metadata,
        priority=priority,
        # With an id, the server finds the task of a publish that the client had to repeat.
        messageId=f"{MADE_HERE}{uuid4()}:0" if message_id is None else message_id,
        delayMs=milliseconds(delay, "delay"),
        runAt=timestamp(run_at, "run_at"),
        ttlMs=milliseconds(ttl, "ttl"),
        maxAttempts=max_attempts,
        onDuplicate=None if message_id is None else on_duplicate,
    )
    may_repeat = on_duplicate != "again" or message_id is None
    item: Item[wire.Enqueued] = Item("", b"{%s%s}" % (fields, encode_content("payload", payload)), answer_to_come())
    (submit or core.engine.submit)(core.publish, topic, may_repeat, item)
    return item.answer


def refusal_of(answer: wire.Enqueued) -> QueueError | None:
    return queue_error(answer.get("code", "internal"), answer.get("detail", "")) if answer["id"] is None else None


def id_of(answer: wire.Enqueued) -> str:
    """Raises the error of a task that the server refused."""
    if error := refusal_of(answer):
        raise error
    assert answer["id"] is not None
    return answer["id"]
