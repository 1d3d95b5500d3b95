"""Chooses the message id of a task. Celery copies a group's `message_id` to all members, but they are not duplicates.

Celery's `group_index` cannot tell them apart: it restarts in a nested group, and the first task of a chain has none.
So this module numbers the members in the fixed order in which one `apply_async` call publishes them. It finds that
call on the stack. No message field identifies the call, since a caller can reuse the ids of a group and its tasks.
"""
# kombu has no types.
# pyright: basic

import sys
from traceback import walk_stack
from typing import Any
from weakref import WeakKeyDictionary

from kombu.serialization import loads

_numbers: WeakKeyDictionary[object, dict[str, int]] = WeakKeyDictionary()
"""For each group being published, its members' numbers by task id. A publish that kombu retries keeps its number."""


def message_id_of(fields: dict[str, Any], channel: Any) -> str | None:
    """Returns the message id to publish with, or None. Raises ValueError for a task of a chord that has one."""
    id: str | None = fields["properties"].get("message_id")
    headers = fields["headers"]
    if headers.get("task") == "celery.chord_unlock":
        # Refuses `chord_unlock` too. Celery publishes it first, and it would poll for ever for the refused members.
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
    """Returns an object that identifies the outermost running `group.apply_async` with this message id, or None."""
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
