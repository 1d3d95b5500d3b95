"""Celery's `revoke`, without broadcasts.

A revocation is a task in a topic of its own, and its message id is Celery's task id. It is delayed until it expires, so
no worker leases it. A worker looks up the id of each task before it passes the task to Celery, and again after the task
has waited for its `rate_limit`.
"""
# kombu has no types.
# pyright: basic

import time
from datetime import timedelta
from importlib import import_module
from typing import Any
from urllib.parse import quote
from uuid import UUID

from kombu.serialization import loads
from kombu.utils.functional import maybe_list

from .._client import Client
from .._engine import wait_for
from .._errors import QueueError
from .._log import log

DEFAULT_TOPIC = "celery.revoked"
_LONGEST_ID = 512
_REFUSED_SECONDS = 60
_KEPT = timedelta(days=365)
"""How long a revocation is kept: as long as a task can wait for its `eta`."""


class Revocations:
    def __init__(self, client: Client, topic: str | None) -> None:
        """Keeps revocations in `topic`. None turns them off."""
        self._client = client
        self._topic = topic
        self._refused_until = 0.0

    def run_command(self, message: Any) -> None:
        """Carries out a command of `app.control`. Raises NotImplementedError for all but a plain `revoke`."""
        command: Any = loads(message.body, message.content_type, message.content_encoding, force=True)
        method, arguments = command["method"], command["arguments"]
        if method != "revoke":
            raise NotImplementedError(f"Ebbmark has no broadcasts, so workers cannot get the command {method}")
        if arguments.get("terminate") or command.get("reply_to") or command.get("destination"):
            raise NotImplementedError("Ebbmark supports revoke() only without terminate, wait and destination")
        if self._topic is None:
            raise NotImplementedError("revoke() needs a topic in the transport option revocations")
        publisher = self._client.publisher()
        for id in maybe_list(arguments["task_id"]) or ():
            if len(str(id)) > _LONGEST_ID:
                raise ValueError(f"revoke() takes task ids of at most {_LONGEST_ID} characters, and not {id!r:.80}")
            publisher.publish(self._topic, None, message_id=str(id), delay=_KEPT, ttl=_KEPT + timedelta(milliseconds=1))

    def apply(self, message: Any) -> None:
        """If the message's task is revoked, tells Celery. Celery then discards it, and stores the state REVOKED."""
        id = message.headers.get("id") or message.properties.get("correlation_id")
        if isinstance(id, (str, int, UUID)) and 0 < len(str(id)) <= _LONGEST_ID and self._has(str(id)):
            import_module("celery.worker.state").revoked.add(id)

    def _has(self, id: str) -> bool:
        if self._topic is None or time.monotonic() < self._refused_until:
            return False
        core = self._client._use()
        path = f"/v1/topics/{quote(self._topic, safe='')}/tasks?messageId={quote(id, safe='', errors='replace')}"
        try:
            return bool(wait_for(core.engine.start(core.ask("GET", path)))["tasks"])
        except QueueError as error:
            if error.code == "forbidden":
                log.error("failed to read %s, so this worker ignores revoke() for a minute: %s", self._topic, error)
                self._refused_until = time.monotonic() + _REFUSED_SECONDS
            elif error.code != "topic-not-found":
                raise
            return False
