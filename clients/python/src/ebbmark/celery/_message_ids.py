"""Chooses the message id of a task. Celery copies the options of a group to all its tasks, which are no duplicates.

Celery's `group_index` cannot tell them apart: it restarts in a nested group, and the first task of a chain has none.
But one thread publishes the tasks of a group in a fixed order, so their number in that order can.
"""
# kombu has no types.
# pyright: basic

from __future__ import annotations

from contextvars import ContextVar
from typing import Any, NamedTuple

from kombu.serialization import loads


class _Member(NamedTuple):
    group: str
    message_id: str
    task_id: str
    number: int


_latest: ContextVar[_Member | None] = ContextVar("latest_member", default=None)


def message_id_of(fields: dict[str, Any], channel: Any) -> str | None:
    """Raises ValueError for a task of a chord that has a message id."""
    id: str | None = fields["properties"].get("message_id")
    headers = fields["headers"]
    if headers.get("task") == "celery.chord_unlock":
        # Celery publishes this task before the members. It would poll for ever if only they were refused.
        (_, callback, *_), _, _ = _body_of(fields, channel)
        if (inherited := callback["options"].get("message_id")) is not None:
            raise _refusal_in_chord(inherited)
    if id is None or "task" not in headers:
        return id
    last = _last_options(_body_of(fields, channel))
    if last.get("chord"):
        raise _refusal_in_chord(id)
    group = headers.get("group") or last.get("group_id")
    if group is None:
        return id
    latest, number = _latest.get(), 0
    if latest is not None and (latest.group, latest.message_id) == (group, id):
        # Kombu repeats a publish after an error, with the same task id.
        number = latest.number if latest.task_id == headers["id"] else latest.number + 1
    _latest.set(_Member(group, id, headers["id"], number))
    return f"{id}:group-member-{number}" if number else id


def _refusal_in_chord(id: str) -> ValueError:
    return ValueError(
        f"message_id {id!r} is not allowed in a chord, which would wait for ever for a duplicate; "
        f"let a task start the chord: start_chord.apply_async(message_id={id!r})"
    )


def _body_of(fields: dict[str, Any], channel: Any) -> Any:
    message = channel.Message(fields, channel=channel)
    return loads(message.body, message.content_type, message.content_encoding, force=True)


def _last_options(body: Any) -> Any:
    """The options of the last task in a message's chain. Only that task knows the group or the chord of the chain."""
    embedded = body[2] or {}
    if not embedded.get("chain"):
        return embedded
    # Celery sends the rest of a chain in reverse order.
    last = embedded["chain"][0]
    while (kind := last.get("subtask_type")) in ("chord", "chain"):
        last = last["kwargs"]["body"] if kind == "chord" else last["kwargs"]["tasks"][-1]
    return last["options"]
