"""Encodes a task for the server, and tracks the progress of `publish_many`."""

from collections import deque
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Literal, TypedDict, Unpack

from . import _wire as wire
from ._batcher import Item, answer_to_come
from ._convert import encode_payload
from ._core import Core
from ._errors import QueueError, invalid, is_refusal, queue_error
from ._json import Duration as Duration
from ._json import encode_fields, milliseconds, timestamp
from ._topic import AnyTopic, Topic

type OnDuplicate = Literal["keep", "again", "replace", "debounce"]

_WINDOW_TASKS = 4000
_WINDOW_BYTES = 8_000_000
"""`publish_many` reads this far ahead of the server's answers."""


class PublishOptions(TypedDict, total=False):
    """The options of a task. `Publisher.publish` explains them."""

    metadata: Mapping[str, str] | None
    priority: int | None
    message_id: str | None
    delay: Duration | None
    max_delay: Duration | None
    run_at: datetime | None
    ttl: Duration | None
    max_attempts: int | None
    max_run: Duration | None
    on_duplicate: OnDuplicate | None


class NewTask:
    """One task for `publish_many`, with the arguments of `publish`."""

    def __init__[Payload = Any](
        self, topic: str | Topic[Payload, Any], payload: Payload, **options: Unpack[PublishOptions]
    ) -> None:
        self.topic: AnyTopic = topic
        self.payload: Any = payload
        self.options = options

    def __repr__(self) -> str:
        return f"NewTask({self.topic!r}, {self.payload!r})"


@dataclass
class PublishSummary:
    """How many tasks of `publish_many` were new, were duplicates, and were refused."""

    published: int = 0
    deduplicated: int = 0
    refused: int = 0


def _encode(topic: AnyTopic, payload: object, options: PublishOptions) -> Item[wire.Enqueued]:
    name = topic.name if isinstance(topic, Topic) else topic
    if not isinstance(name, str) or not name or name.endswith("*"):
        raise invalid("topic", repr(name), "the name of one topic", '"mail/welcome"')
    if unknown := options.keys() - PublishOptions.__optional_keys__:
        raise TypeError(f"{min(unknown)!r} is no option of a task; use: {', '.join(PublishOptions.__annotations__)}")
    fields = encode_fields(
        topic=name,
        metadata=options.get("metadata"),
        priority=options.get("priority"),
        messageId=options.get("message_id"),
        delayMs=milliseconds(options.get("delay"), "delay"),
        maxDelayMs=milliseconds(options.get("max_delay"), "max_delay"),
        runAt=timestamp(options.get("run_at"), "run_at"),
        ttlMs=milliseconds(options.get("ttl"), "ttl"),
        maxAttempts=options.get("max_attempts"),
        maxRunMs=milliseconds(options.get("max_run"), "max_run"),
        onDuplicate=options.get("on_duplicate"),
    )
    content = encode_payload(topic.payload if isinstance(topic, Topic) else None, payload)
    return Item(name, b"{%s%s}" % (fields, content), answer_to_come())


def publish(
    core: Core,
    topic: AnyTopic,
    payload: object,
    *,
    submit: Callable[..., None] | None = None,
    **options: Unpack[PublishOptions],
) -> Future[wire.Enqueued]:
    """Encodes a task and queues it for sending. Returns the future of the server's answer.

    submit: passes the task to the engine's thread, in place of `Engine.submit`.
    """
    item = _encode(topic, payload, options)
    (submit or core.engine.submit)(core.publish, item)
    return item.answer


def refusal_of(answer: wire.Enqueued) -> QueueError | None:
    return queue_error(answer.get("code", "internal"), answer.get("detail", "")) if answer["id"] is None else None


def id_of(answer: wire.Enqueued) -> str:
    """Returns the id of a published task. Raises QueueError if the server refused the task."""
    if error := refusal_of(answer):
        raise error
    assert answer["id"] is not None
    return answer["id"]


class BulkPublish:
    """The state of one `publish_many`. Its window holds the tasks whose answers are not counted yet, oldest first."""

    def __init__(self, core: Core, on_refused: Callable[[QueueError, NewTask], object] | None) -> None:
        self.summary = PublishSummary()
        self._core = core
        self._on_refused = on_refused
        self._window: deque[tuple[NewTask, Item[wire.Enqueued]]] = deque()
        self._bytes = 0
        core.engine.submit(core.begin_bulk, self)

    def close(self) -> None:
        self._core.engine.submit(self._core.end_bulk, self)

    def add(self, task: NewTask) -> None:
        if not isinstance(task, NewTask):
            raise invalid("tasks", repr(task), "a NewTask", 'NewTask("mail/welcome", {"to": "ada@example.org"})')
        try:
            item = _encode(task.topic, task.payload, task.options)
        except QueueError as error:
            item = Item[Any]("", b"", answer_to_come())
            item.answer.set_exception(error)
        else:
            self._core.engine.submit(self._core.publish, item, self)
        self._window.append((task, item))
        self._bytes += len(item.text)

    def blocker(self, *, is_last: bool = False) -> Future[wire.Enqueued] | None:
        """Counts the answers that have arrived. Returns an answer to wait for if the window is full.

        is_last: no task follows, so the caller waits until the window is empty.
        """
        while self._window and self._window[0][1].answer.done():
            task, item = self._window.popleft()
            self._bytes -= len(item.text)
            self._count(task, item.answer)
        is_full = len(self._window) >= _WINDOW_TASKS or self._bytes >= _WINDOW_BYTES
        return self._window[0][1].answer if self._window and (is_last or is_full) else None

    def under_way(self) -> list[Future[wire.Enqueued]]:
        """Returns the uncounted answers. Wait for them before raising: closing the client would cancel their calls."""
        return [item.answer for _, item in self._window]

    def report_refusals(self) -> None:
        """Passes the remaining refusals to `on_refused`. Call this once the answers of `under_way` have arrived.

        Ignores further errors, because the caller is about to raise the first one.
        """
        for _ in range(len(self._window)):
            with suppress(Exception):
                self.blocker()

    def _count(self, task: NewTask, answer: Future[wire.Enqueued]) -> None:
        error = answer.exception() or refusal_of(answer.result())
        if error is None and answer.result()["deduplicated"]:
            self.summary.deduplicated += 1
        elif error is None:
            self.summary.published += 1
        elif isinstance(error, QueueError) and is_refusal(error) and self._on_refused is not None:
            self.summary.refused += 1
            self._on_refused(error, task)
        else:
            raise error.with_traceback(None)
