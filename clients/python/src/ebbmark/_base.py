"""What both clients share, whether they wait or await."""

from __future__ import annotations

import os
import ssl
from collections.abc import Generator, Sequence
from concurrent.futures import Future
from contextlib import contextmanager
from contextvars import ContextVar
from datetime import datetime, timezone
from typing import TYPE_CHECKING, Any, Literal, TypeAlias

from . import _engine
from ._batcher import answer_to_come
from ._core import Core, Options
from ._errors import (
    EbbmarkError,
    LeaseLostError,
    RetryAfterError,
    UnrecoverableError,
    invalid,
    is_refusal,
)
from ._http import parse_address
from ._json import decode_content, encode_content, encode_fields, milliseconds
from ._key import check_key, key_from_environment
from ._leasing import MOST_TASKS, Lease, LeaseOptions, Leasing, safe_id
from ._log import log
from ._publishing import MADE_HERE, Duration

if TYPE_CHECKING:
    from . import _wire as wire

Order: TypeAlias = Literal["fair", "priority"]

_handling: ContextVar[tuple[object, ...]] = ContextVar("ebbmark_handling", default=())


class BaseClient:
    def __init__(
        self,
        url: str | None = None,
        *,
        key: str | None = None,
        timeout: Duration = 10.0,
        retry_for: Duration = 60.0,
        ssl_context: ssl.SSLContext | None = None,
    ) -> None:
        """Connects with the first call.

        url: the server's address. Without one: EBBMARK_URL, or http://127.0.0.1:8080.
        key: the API key, if the server asks for one. Without one: EBBMARK_KEY, or the file that EBBMARK_KEY_FILE names.
        timeout: how long the server may take to answer, in seconds, beyond the time that a call waits for something.
        retry_for: how long the client repeats a call, from its first failure on, while the server cannot be reached or
            is busy. Subscribers try for as long as they live.
        ssl_context: for an https address, if the system's CA certificates are not enough.

        Raises QueueError `invalid-input`.
        """
        self._options = Options(
            parse_address(url or os.environ.get("EBBMARK_URL") or "http://127.0.0.1:8080"),
            key_from_environment() if key is None else check_key(key, "key"),
            ssl_context,
            _seconds(timeout, "timeout"),
            _seconds(retry_for, "retry_for"),
        )
        self._core: Core | None = None
        self._is_draining = False
        self._is_closed = False

    @property
    def draining(self) -> bool:
        """Whether the client takes on nothing new any more. Once true, it stays so."""
        return self._is_draining

    def start_draining(self) -> None:
        """Takes on nothing new from here on. Returns at once; a signal handler may call this.

        Loops over subscribers end after the task in hand. Work on tasks in hand goes on, and may still publish.
        """
        self._is_draining = True
        if (core := self._live_core()) is not None:
            core.engine.submit(core.start_draining)

    def _live_core(self) -> Core | None:
        """The core, if there is one in this process."""
        return None if self._core is None or self._core.engine.is_of_parent else self._core

    def _use(self) -> Core:
        """The core of this process. A process that was forked makes one of its own."""
        if (core := self._live_core()) is None:
            with _engine.starting():
                if (core := self._live_core()) is None:
                    core = self._core = Core(_engine.current(), self._options, self._is_draining, self._is_closed)
        return core

    def _begin_drain(self) -> Future[None]:
        if self in _handling.get():
            raise EbbmarkError("drain() would wait for the handler that calls it. Call start_draining() there.")
        self._is_draining = True
        core = self._use()
        return core.engine.start(core.drain())

    def _begin_close(self) -> Future[None] | None:
        self._is_draining = self._is_closed = True
        core = self._live_core()
        return None if core is None else core.engine.start(core.close())

    def __del__(self) -> None:
        core = getattr(self, "_core", None)
        if core is not None and not core.is_closed and not core.engine.is_of_parent:
            core.engine.submit(core.close_soon)


class BasePublishedTask:
    """A task that was published."""

    def __init__(self, client: BaseClient, topic: str, id: str, answer: wire.Enqueued | None = None) -> None:
        """Answer: to the call that has published it with a message id."""
        self.topic = topic
        self.id = id
        self.deduplicated = answer is not None and answer["deduplicated"]
        """Whether the topic had a task with this message id already. Then this is that task."""
        self.settled = answer is not None and answer.get("settled", False)
        """Whether the task that the topic had already is done, dead, expired or cancelled."""
        self.replaced = answer is not None and answer.get("replaced", False)
        """Whether `on_duplicate="replace"` has changed that task. A task that a worker had begun stays as it was."""
        self._client = client

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.id} of {self.topic}>"

    def _result(self, timeout: Duration | None) -> Future[Any]:
        core = self._client._use()
        return core.engine.start(
            core.result(self.topic, self.id, None if timeout is None else _seconds(timeout, "timeout"))
        )


class BaseSubscriber:
    def __init__(
        self,
        client: BaseClient,
        topics: str | Sequence[str],
        lease_time: Duration,
        prefetch: int,
        max_per_topic: int | None,
        priorities: Sequence[int] | None,
        order: Order | None,
        worker: str | None,
        return_after: Duration | None,
    ) -> None:
        self._client = client
        names = [topics] if isinstance(topics, str) else list(topics)
        if not names:
            raise invalid("topics", "[]", "at least one topic", '["mail/welcome", "crawl/*"]')
        lease_seconds = _seconds(lease_time, "lease_time")
        fields = encode_fields(
            topics=names,
            leaseMs=milliseconds(lease_seconds, "lease_time"),
            maxPerTopic=max_per_topic,
            priorities=None if priorities is None else list(priorities),
            order=order,
        )
        # An extension has to reach the server before the lease ends, even if the server takes as long as it may.
        lead = min(client._options.timeout + 1, lease_seconds / 2)
        return_after_ms = milliseconds(return_after, "return_after")
        if return_after_ms is not None and not 100 <= return_after_ms <= 12 * 3_600_000:
            raise invalid("return_after", repr(return_after), "from 0.1 seconds to 12 hours", "5")
        prefetch = _count(prefetch, "prefetch", 0)
        self._options = LeaseOptions(fields, lease_seconds, lead, prefetch, worker, return_after_ms)
        self._leasing: Leasing | None = None

    def _use(self) -> Leasing:
        core = self._client._use()
        if self._leasing is None or self._leasing.core is not core:
            with _engine.starting():
                if self._leasing is None or self._leasing.core is not core:
                    self._leasing = Leasing(core, self._options)
        return self._leasing

    def _take(self) -> Future[Lease]:
        leasing = self._use()
        taker: Future[Lease] = Future()
        leasing.core.engine.submit(leasing.take, taker)
        return taker

    def _leave(self, taker: Future[Lease]) -> None:
        """The caller waits no longer. If a task is on its way to it, the task goes back."""
        leasing = self._use()
        if taker.cancel():
            leasing.core.engine.submit(leasing.leave)
        elif taker.exception() is None:
            leasing.core.engine.submit(leasing.release, taker.result())

    def __del__(self) -> None:
        leasing = getattr(self, "_leasing", None)
        if leasing is not None and not leasing.core.engine.is_of_parent:
            leasing.core.engine.submit(leasing.give_back)
            leasing.core.engine.submit(leasing.presence.stop)

    def _give_back(self) -> None:
        leasing = self._use()
        leasing.core.engine.submit(leasing.give_back)


class BaseTask:
    """A task that a worker has leased. The client extends the lease until the task is settled.

    If the program lets go of a task without settling it, the task fails.
    """

    def __init__(self, subscriber: BaseSubscriber, leasing: Leasing, lease: Lease) -> None:
        task = lease.task
        self.topic = task["topic"]
        self.id = task["id"]
        message_id = task["messageId"]
        self.message_id = None if message_id is None or message_id.startswith(MADE_HERE) else message_id
        """The publisher's own id of the task; None if it gave none."""
        self.payload: Any = decode_content("payload", task)
        self.metadata = task["metadata"]
        self.priority = task["priority"]
        self.attempt = task["attempt"]
        """1 for the first delivery."""
        self.progress: Any = decode_content("progress", task)
        """What an earlier attempt saved with `save_progress`; None if none did."""
        self._subscriber = subscriber  # Keeps the client open.
        self._leasing = leasing
        self._lease = lease

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {safe_id(self._lease.task)} of {self.topic}, attempt {self.attempt}>"

    @property
    def enqueued_at(self) -> datetime:
        return datetime.fromtimestamp(self._lease.task["enqueuedAt"] / 1000, timezone.utc)

    @property
    def lost(self) -> bool:
        """Whether the lease is lost. Another worker may have the task, so this one can stop."""
        return self._lease.is_lost

    @property
    def settled(self) -> bool:
        """Whether this worker has settled the task."""
        return self._lease.is_settled

    def _settle(self, kind: str, fields: bytes) -> Future[None]:
        leasing = self._leasing
        if leasing.core.engine.is_of_parent:
            raise LeaseLostError("lease-lost", "the parent process holds this task: it leased the task before the fork")
        answer: Future[None] = answer_to_come()
        leasing.core.engine.submit(leasing.settle, self._lease, kind, fields, answer)
        return answer

    def _success(self, result: object) -> Future[None]:
        return self._settle("ack", b"" if result is None else encode_content("result", result) + b",")

    def _fail(self, reason: object, payload: object, priority: int | None) -> Future[None]:
        is_plain = isinstance(reason, (UnrecoverableError, RetryAfterError)) or not isinstance(reason, BaseException)
        text = str(reason) if is_plain else f"{type(reason).__name__}: {reason}"
        delay = milliseconds(reason.seconds, "seconds") if isinstance(reason, RetryAfterError) else None
        dead = isinstance(reason, UnrecoverableError) or None
        # The server cuts a long reason; half a surrogate pair is no reason to keep the task.
        text = text[:1024].encode(errors="replace").decode()
        fields = encode_fields(reason=text, delayMs=delay, dead=dead)
        return self._settle("nack", fields + _change(payload, priority))

    def _release(self, payload: object, priority: int | None) -> Future[None]:
        return self._settle("release", _change(payload, priority))

    def _save_progress(self, position: object) -> Future[None]:
        return self._settle("progress", encode_content("position", position) + b",")

    def __del__(self) -> None:
        lease = getattr(self, "_lease", None)
        if lease is None or lease.is_over or lease.is_settled or self._leasing.core.engine.is_of_parent:
            return
        self._leasing.core.engine.submit(self._leasing.drop, lease, "the worker let go of the task without settling it")


KEEP: Any = object()
"""A task that is given back keeps its payload."""


def _change(payload: object, priority: int | None) -> bytes:
    content = b"" if payload is KEEP else encode_content("payload", payload) + b","
    return content + encode_fields(priority=priority)


@contextmanager
def in_handler(client: BaseClient) -> Generator[None]:
    token = _handling.set((*_handling.get(), client))
    try:
        yield
    finally:
        _handling.reset(token)


def handler_failed(task: BaseTask, error: Exception) -> None:
    log.warning("the handler failed on %r", task, exc_info=error)


def after_refused_result(task: BaseTask, error: Exception) -> UnrecoverableError | None:
    """Why a task fails whose result could not be stored; None if its end is not up to this worker any more."""
    log.warning("failed to store the result of %r: %s", task, error)
    # The same result would be refused after every further attempt.
    return UnrecoverableError(str(error)) if is_refusal(error) and not task.settled and not task.lost else None


def concurrency_of(value: int) -> int:
    return _count(value, "concurrency", 1)


def _count(value: int, path: str, least: int) -> int:
    if isinstance(value, int) and not isinstance(value, bool) and least <= value <= MOST_TASKS:
        return value
    raise invalid(path, repr(value), f"an integer from {least} to {MOST_TASKS}", "10")


def _seconds(value: Duration, path: str) -> float:
    return (milliseconds(value, path) or 0) / 1000
