"""Converts between kombu's messages and tasks."""
# kombu has no types.
# pyright: basic

import re
import sys
import time
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

from kombu.transport import virtual

from .._json import encode_fields
from .._lease import Lease
from .._tagged_json import TaggedJson
from ._routing import apps_of

_JSON = TaggedJson()
_LONGEST_TTL_SECONDS = 365 * 86_400
_REPLY_QUEUE = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_REPLY_PREFIX = re.compile(r"[0-9a-f]{0,8}\*")


class Message(virtual.Message):  # type: ignore[misc]
    """A message that records its decode error. Celery acknowledges such a message; the channel dead-letters it."""

    decode_error: Exception | None = None
    is_polled = False
    """Whether `basic_get` has returned it."""
    lease: Lease | None = None
    failure = encode_fields(reason="the worker rejected it")
    """The fields that tell the server why the message is rejected."""

    def decode(self) -> Any:
        try:
            return super().decode()
        except Exception as error:
            self.decode_error = error
            raise


def check_protocol(message: dict[str, Any], channel: Any) -> None:
    """Refuses Celery's protocol 1. Delays, revocations and message ids need the headers of protocol 2."""
    may_be_old = "task" not in message["headers"] and "reply_to" in message["properties"]
    if may_be_old and any(app.conf.task_protocol == 1 for app in apps_of(channel)):
        raise NotImplementedError("Ebbmark does not support task_protocol = 1; use 2, Celery's default")


def payload_of(message: dict[str, Any]) -> Any:
    """Converts a message to tagged JSON, because headers and properties can hold dates and large integers."""
    return _JSON.pack(message)


def timing_of(queue: str, message: dict[str, Any]) -> dict[str, Any]:
    """The options `run_at` and `ttl` of a publish."""
    eta, expiration = message["headers"].get("eta"), message["properties"].get("expiration")
    run_at = _parse_eta(eta) if eta else None
    delay = 0.0 if run_at is None else max(0.0, run_at.timestamp() - time.time())
    ttl = _result_ttl(queue, message) if expiration is None else max(1, int(expiration)) / 1000
    # A Celery task gets no ttl. Even when expired, it must reach a worker, which stores its state and fails its chord.
    if "task" in message["headers"]:
        ttl = None
    # Omits a ttl that the server would refuse: one that is too long, or ends before the message is due.
    is_valid = ttl is not None and (delay + 1 if delay else 0) < ttl <= _LONGEST_TTL_SECONDS
    return {"run_at": run_at if delay else None, "ttl": ttl if is_valid else None}


def _parse_eta(eta: str) -> datetime:
    """Parses an ISO time. Without a zone it is UTC, as in Celery; Python would assume local time."""
    parsed = datetime.fromisoformat(eta)
    return parsed if parsed.tzinfo else parsed.replace(tzinfo=UTC)


def is_reply_queue(queue: str) -> bool:
    """Whether the queue is named like those in which the backend `rpc://` gets the states of tasks."""
    return _REPLY_QUEUE.fullmatch(queue) is not None


def check_spares_replies(queue: str, channel: Any) -> None:
    """Raises ValueError for a prefix that covers reply queues. A worker would take their results for foreign tasks."""
    if _REPLY_PREFIX.fullmatch(queue) and any(app.backend.as_uri() == "rpc://" for app in apps_of(channel)):
        raise ValueError(
            f"the queue {queue!r} also covers the results of the backend rpc://, whose topics are UUIDs; "
            "give your queues a common prefix: --queues 'tasks/*'"
        )


def _result_ttl(queue: str, message: dict[str, Any]) -> float | None:
    """`result_expires` in seconds, for a result of `rpc://`. That backend relies on the broker to delete results."""
    is_reply = is_reply_queue(queue) and "correlation_id" in message["properties"]
    if not is_reply or "task" in message["headers"] or not is_in_worker():
        return None
    backend = sys.modules["celery"].current_app.backend
    return backend.expires if backend.as_uri() == "rpc://" else None


def message_of(task: Mapping[str, Any], channel: Any) -> Any:
    """Rebuilds the kombu message in a task. Raises KeyError or another error if the payload is no valid message."""
    fields = _JSON.unpack(task.get("payload"))
    fields["properties"]["delivery_tag"] = task["leaseId"]
    fields["properties"]["delivery_info"]["redelivered"] = task["attempt"] > 1
    # Removes `eta`, because the message is due. Celery would otherwise set its own timer, which can add a second.
    fields["headers"].pop("eta", None)
    message = channel.Message(fields, channel=channel)
    # Raises a decompression error now. Celery would acknowledge such a message, and so lose it.
    if message.errors:
        raise message.errors[0][1]
    return message


def is_in_worker() -> bool:
    """Whether this process is a worker of Celery, and not another user of kombu."""
    return "celery.worker.consumer" in sys.modules


def is_in_task() -> bool:
    """Whether this thread runs a task of Celery, or stores its result."""
    return is_in_worker() and sys.modules["celery._state"].get_current_worker_task() is not None
