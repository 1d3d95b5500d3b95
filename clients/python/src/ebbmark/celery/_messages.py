"""Converts between kombu's messages and tasks."""
# kombu has no types.
# pyright: basic

from __future__ import annotations

import sys
import time
from collections.abc import Mapping
from datetime import datetime
from typing import Any

from kombu.transport import virtual

from .._tagged_json import TaggedJson

_JSON = TaggedJson()
_LONGEST_TTL_SECONDS = 365 * 86_400


class Message(virtual.Message):  # type: ignore[misc]
    """Remembers why its body cannot be parsed. Celery acknowledges such a message, which would lose it."""

    decode_error: Exception | None = None

    def decode(self) -> Any:
        try:
            return super().decode()
        except Exception as error:
            self.decode_error = error
            raise


def payload_of(message: dict[str, Any]) -> Any:
    """The body is text already. Headers and properties can hold dates and large integers."""
    return _JSON.pack(message)


def timing_of(message: dict[str, Any]) -> dict[str, Any]:
    """The options `run_at` and `ttl` of a publish."""
    eta, expiration = message["headers"].get("eta"), message["properties"].get("expiration")
    # Python 3.10 does not read a Z.
    run_at = datetime.fromisoformat(eta.replace("Z", "+00:00")) if eta else None
    delay = 0.0 if run_at is None else max(0.0, run_at.timestamp() - time.time())
    ttl = None if expiration is None else max(1, int(expiration)) / 1000
    # The server refuses a task that expires before it is due. Celery's worker discards such a task.
    is_valid = ttl is not None and (delay + 1 if delay else 0) < ttl <= _LONGEST_TTL_SECONDS
    return {"run_at": run_at if delay else None, "ttl": ttl if is_valid else None}


def message_of(task: Mapping[str, Any], channel: Any) -> Any:
    """Raises KeyError or another error if the task has no message that its consumer could read."""
    fields = _JSON.unpack(task.get("payload"))
    fields["properties"]["delivery_tag"] = task["leaseId"]
    fields["properties"]["delivery_info"]["redelivered"] = task["attempt"] > 1
    # The message is due. With its time, Celery would wait for its own timer as well, which can take a second.
    fields["headers"].pop("eta", None)
    message = channel.Message(fields, channel=channel)
    # Celery would acknowledge a body that it cannot decompress, and so lose it.
    if message.errors:
        raise message.errors[0][1]
    return message


def is_in_worker() -> bool:
    """Whether this process is a worker of Celery, and not another user of kombu."""
    return "celery.worker.consumer" in sys.modules
