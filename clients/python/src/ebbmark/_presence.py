"""Keeps a connection open, by which the server notices the death of a worker before its leases end."""

import asyncio
import os
import random
import socket

from ._errors import EbbmarkError, is_refusal
from ._json import encode
from ._log import log
lazy from ._core import Core

_NAME_BYTES = 128
_CONNECTION_SECONDS = 86_400.0
_LONG_GONE_SECONDS = 10.0
"""Caps `return_after` when it sets the pause before a reconnect. The pause is 10% to 30% of the smaller one."""


class Presence:
    def __init__(self, core: Core, worker: str | None, return_after_ms: int | None) -> None:
        self.worker = worker or f"{socket.gethostname()}:{os.getpid()}"[-_NAME_BYTES:]
        if return_after_ms is not None:
            # Makes the name unique, because the server ends all leases of a disconnected name. Forked children and
            # restarted containers could otherwise share a name.
            self.worker = f"{self.worker}/{os.urandom(3).hex()}".encode()[-_NAME_BYTES:].decode(errors="ignore")
        self._core = core
        self._return_after_ms = return_after_ms
        self._staying: asyncio.Task[None] | None = None

    def start(self) -> None:
        if self._return_after_ms is not None and self._staying is None:
            self._staying = self._core.loop.create_task(self._stay(self._return_after_ms))

    def stop(self) -> None:
        if self._staying is not None:
            self._staying.cancel()

    async def _stay(self, return_after_ms: int) -> None:
        body = encode({"worker": self.worker, "returnAfterMs": return_after_ms}, "worker")
        while True:
            try:
                await self._core.request("POST", "/v1/leases/presence", body, _CONNECTION_SECONDS)
            except EbbmarkError as error:
                if is_refusal(error):
                    log.warning("failed to stay connected: %s; return_after has no effect", error)
                    return
            # Reconnects without `Link`, whose backoff could outlast `return_after`.
            await asyncio.sleep(min(return_after_ms / 1000, _LONG_GONE_SECONDS) * random.uniform(0.1, 0.3))
