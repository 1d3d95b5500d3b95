"""Chooses the message id of a task. Celery copies the options of a group to all its tasks, which are no duplicates.

Celery's `group_index` cannot tell them apart: it restarts in a nested group, and the first task of a chain has none.
But one call publishes the tasks of a group in a fixed order, so their number in that order can. No field of a message
names that call, since a caller can repeat the group's id and the tasks' ids. So this module finds it on the stack.
"""
# kombu has no types.
# pyright: basic

from __future__ import annotations

import sys
from traceback import walk_stack
from typing import Any
from weakref import WeakKeyDictionary

from kombu.serialization import loads

_numbers: WeakKeyDictionary[object, dict[str, int]] = WeakKeyDictionary()
"""For each running publish of a group, the numbers of its tasks by their ids. Kombu repeats a task after an error."""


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
    if _last_options(_body_of(fields, channel)).get("chord"):
        raise _refusal_in_chord(id)
    if (publish := _group_publish_with(id)) is None:
        return id
    numbers = _numbers.setdefault(publish, {})
    number = numbers.setdefault(headers["id"], len(numbers))
    return f"{id}:group-member-{number}" if number else id


def _group_publish_with(id: str) -> object | None:
    """An object that lives as long as the outermost running `group.apply_async` that has this message id."""
    canvas = sys.modules.get("celery.canvas")
    if canvas is None:
        return None
    frames = [frame for frame, _ in walk_stack(sys._getframe()) if frame.f_globals is vars(canvas)]
    calls = [frame.f_locals for frame in reversed(frames) if frame.f_code.co_name == "apply_async"]
    groups = [call for call in calls if isinstance(call["self"], canvas.group)]
    return next((call["tasks"] for call in groups if call["options"].get("message_id") == id), None)


def _refusal_in_chord(id: str) -> ValueError:
    return ValueError(
        f"message_id {id!r} is not allowed in a chord, which would wait for ever for a duplicate; "
        f"let a task start the chord: start_chord.apply_async(message_id={id!r})"
    )


def _body_of(fields: dict[str, Any], channel: Any) -> Any:
    message = channel.Message(fields, channel=channel)
    return loads(message.body, message.content_type, message.content_encoding, force=True)


def _last_options(body: Any) -> Any:
    """The options of the last task in a message's chain. Only that task knows the chord of the chain."""
    embedded = body[2] or {}
    if not embedded.get("chain"):
        return embedded
    # Celery sends the rest of a chain in reverse order.
    last = embedded["chain"][0]
    while (kind := last.get("subtask_type")) in ("chord", "chain"):
        last = last["kwargs"]["body"] if kind == "chord" else last["kwargs"]["tasks"][-1]
    return last["options"]
