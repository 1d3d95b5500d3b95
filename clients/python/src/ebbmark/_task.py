"""A leased task, as handlers and loops see it."""

import time
from concurrent.futures import Future
from datetime import datetime, timedelta
from functools import cached_property
from typing import Any, Protocol

from . import _wire as wire
from ._batcher import answer_to_come
from ._call import UNSET
from ._convert import encode_payload, from_json, time_of
from ._engine import awaited, wait_for
from ._errors import LeaseLostError
from ._failure import failure_fields
from ._json import Duration, decode_content, encode_content, encode_fields, milliseconds
from ._lease import AbortSignal, Lease, safe_id
from ._leasing import Leasing

_FROM_KEY = "idempotency-key:"
"""The prefix of the message ids that the server derives from an `Idempotency-Key` header."""


class Settler(Protocol):
    """Passes a task's settlements to its `LeaseExtender`, which may be in the parent process."""

    signal: AbortSignal

    @property
    def is_settled(self) -> bool: ...

    def settle(self, kind: str, fields: bytes) -> Future[None]: ...


class LocalSettler:
    """Settles a task of this process. If the task is garbage-collected while it is unsettled, this nacks it."""

    def __init__(self, leasing: Leasing, lease: Lease, owner: object) -> None:
        """Keeps a reference to `owner`, the subscriber, so that its client is not garbage-collected and closed."""
        self.signal = lease.signal
        self._leasing = leasing
        self._lease = lease
        self._owner = owner

    @property
    def is_settled(self) -> bool:
        return self._lease.is_accepted or (self._lease.is_settled and not self.signal.aborted)

    def settle(self, kind: str, fields: bytes) -> Future[None]:
        engine = self._leasing.core.engine
        if engine.is_of_parent:
            raise LeaseLostError("lease-lost", "the parent process holds this task: it leased the task before the fork")
        answer: Future[None] = answer_to_come()
        engine.submit(self._leasing.settle, self._lease, kind, fields, answer)
        return answer

    def __del__(self) -> None:
        engine = self._leasing.core.engine
        if self._lease.is_open and not engine.is_of_parent:
            engine.submit(self._leasing.drop, self._lease, "the worker let go of the task without settling it")


class BaseTask[Payload = Any]:
    """A task that a worker has leased. The client extends the lease until the task is settled."""

    def __init__(self, task: wire.LeasedTask, payload_type: object, settler: Settler) -> None:
        self.topic = task["topic"]
        self.id = task["id"]
        message_id = task["messageId"]
        self.message_id = None if message_id is None or message_id.startswith(_FROM_KEY) else message_id
        """The publisher's own id of the task; None if it gave none."""
        self.metadata = task["metadata"]
        self.priority = task["priority"]
        self.attempt = task["attempt"]
        """The number of this attempt, from 1. Failures increase it; releases and snoozes do not."""
        self.max_attempts = task["maxAttempts"]
        self.progress: Any = decode_content("progress", task)
        """What an earlier attempt saved with `save_progress`; None if none did."""
        self.signal = settler.signal
        """Aborts if the attempt ends early. Another worker may have the task then, so this one should stop."""
        self._wire = task
        self._payload_type = payload_type
        self._settler = settler
        self._begun_at = time.monotonic()

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {safe_id(self._wire)} of {self.topic}, attempt {self.attempt}>"

    @cached_property
    def payload(self) -> Payload:
        """The payload, as the type that the `Topic` names. Raises TypeError or ValueError if it does not fit."""
        payload: Payload = from_json(self._payload_type, decode_content("payload", self._wire))
        return payload

    @property
    def enqueued_at(self) -> datetime:
        return time_of(self._wire["enqueuedAt"])

    @property
    def is_last_attempt(self) -> bool:
        """Whether a failure makes the task a dead letter."""
        return self.attempt >= self.max_attempts

    @property
    def settled(self) -> bool:
        """Whether this worker has settled the task."""
        return self._settler.is_settled

    def _success(self, result: object) -> Future[None]:
        content = b"" if result is None else encode_content("result", result) + b","
        return self._settler.settle("ack", content + self._running_time())

    def _fail(self, reason: object, payload: object = UNSET, priority: int | None = None) -> Future[None]:
        return self._settler.settle(
            "nack", failure_fields(reason) + self._change(payload, priority) + self._running_time()
        )

    def _running_time(self) -> bytes:
        return b'"ranMs":%d,' % round((time.monotonic() - self._begun_at) * 1000)

    def _release(self, delay: Duration | None, payload: object, priority: int | None) -> Future[None]:
        # Treats a negative delay, such as a late `reset_at - now`, as 0. An error would fail the attempt.
        if isinstance(delay, (int, float, timedelta)):
            delay = max(delay.total_seconds() if isinstance(delay, timedelta) else delay, 0)
        fields = encode_fields(delayMs=milliseconds(delay, "delay"))
        return self._settler.settle("release", fields + self._change(payload, priority))

    def _save_progress(self, position: object) -> Future[None]:
        return self._settler.settle("progress", encode_content("position", position) + b",")

    def _change(self, payload: object, priority: int | None) -> bytes:
        content = b"" if payload is UNSET else encode_payload(self._payload_type, payload) + b","
        return content + encode_fields(priority=priority)


class Task[Payload = Any](BaseTask[Payload]):
    """A leased task. Its methods raise AttemptEndedError if the attempt was aborted, for example by a time-out."""

    def success(self, result: object = None) -> None:
        """Completes the task. `result` is any JSON value or bytes, for callers that wait for it."""
        wait_for(self._success(result))

    def fail(self, reason: object, *, payload: object = UNSET, priority: int | None = None) -> None:
        """Fails the attempt. The task returns after the topic's backoff, or is a dead letter after its last attempt.

        reason: text, or an exception, whose class, causes and traceback the queue keeps. An UnrecoverableError sends
            the task to the dead letters at once, and a RetryAfterError says when it comes back.
        payload, priority: new ones for the next attempt.
        """
        wait_for(self._fail(reason, payload, priority))

    def release(self, *, payload: object = UNSET, priority: int | None = None) -> None:
        """Gives the task back to the queue without a delay. The attempt does not count.

        payload, priority: new ones for the next attempt.
        """
        wait_for(self._release(None, payload, priority))

    def snooze(self, delay: Duration, *, payload: object = UNSET, priority: int | None = None) -> None:
        """Like `release`, but the task comes back after so many seconds."""
        wait_for(self._release(delay, payload, priority))

    def save_progress(self, position: object) -> None:
        """Keeps any JSON value or bytes, at most 64 KiB, for the next attempt, which finds it in `progress`."""
        wait_for(self._save_progress(position))


class AsyncTask[Payload = Any](BaseTask[Payload]):
    async def success(self, result: object = None) -> None:
        """See `Task.success`."""
        await awaited(self._success(result))

    async def fail(self, reason: object, *, payload: object = UNSET, priority: int | None = None) -> None:
        """See `Task.fail`."""
        await awaited(self._fail(reason, payload, priority))

    async def release(self, *, payload: object = UNSET, priority: int | None = None) -> None:
        """See `Task.release`."""
        await awaited(self._release(None, payload, priority))

    async def snooze(self, delay: Duration, *, payload: object = UNSET, priority: int | None = None) -> None:
        """See `Task.snooze`."""
        await awaited(self._release(delay, payload, priority))

    async def save_progress(self, position: object) -> None:
        """See `Task.save_progress`."""
        await awaited(self._save_progress(position))
