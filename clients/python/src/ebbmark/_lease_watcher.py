"""Learns within a second that the server has ended a lease, by a long poll for all leases of a client.

A new lease needs a new poll. Cancelling the old one closes its connection, and drops an answer that is in transit. On a
slow link, a busy worker would never get an answer. So a poll with new leases is short, and always runs to its end.
"""

import asyncio
from collections.abc import Callable

from ._errors import AttemptEndedError, EbbmarkError, is_too_large
from ._json import encode
from ._lease import Lease
lazy from ._core import Core

_TICK_SECONDS = 0.5
_MIN_AGE_SECONDS = 0.25
"""Only a lease of this age starts a new long poll, so that quick tasks cost no call."""
_WAIT_SECONDS = 20.0
_SHORT_WAIT_SECONDS = 0.4
"""On a fast link, a short poll ends before the next tick."""
_CALL_LEASES = 1000


class LeaseWatcher:
    def __init__(self, core: Core) -> None:
        self._core = core
        self._leases: dict[str, tuple[Lease, Callable[[Lease, AttemptEndedError], None]]] = {}
        self._watched: set[str] = set()
        """The lease ids of the calls that are under way."""
        self._known: set[str] = set()
        """The lease ids of the latest calls, whether or not they have ended."""
        self._is_short = False
        self._calls: set[asyncio.Task[None]] = set()
        self._timer: asyncio.TimerHandle | None = None

    def add(self, lease: Lease, on_ended: Callable[[Lease, AttemptEndedError], None]) -> None:
        self._leases[lease.task["leaseId"]] = (lease, on_ended)
        if self._timer is None:
            self._timer = self._core.loop.call_later(_TICK_SECONDS, self._tick)

    def discard(self, lease: Lease) -> None:
        self._leases.pop(lease.task["leaseId"], None)

    def close(self) -> None:
        self._leases.clear()
        self._cancel_calls()

    def _tick(self) -> None:
        if not self._leases:
            self._timer = None
            self._cancel_calls()
            return
        loop = self._core.loop
        self._timer = loop.call_later(_TICK_SECONDS, self._tick)
        if self._is_short and not all(call.done() for call in self._calls):
            return
        open_leases = {id: lease for id, (lease, _) in self._leases.items() if lease.is_open}
        cutoff = loop.time() - _MIN_AGE_SECONDS
        if any(lease.leased_at <= cutoff and id not in self._watched for id, lease in open_leases.items()):
            self._cancel_calls()
            ids = list(open_leases)
            self._is_short = not self._known.issuperset(ids)
            self._watched, self._known = set(ids), set(ids)
            self._calls = {
                loop.create_task(self._watch(ids[at : at + _CALL_LEASES])) for at in range(0, len(ids), _CALL_LEASES)
            }

    def _cancel_calls(self) -> None:
        for call in self._calls:
            call.cancel()
        self._calls, self._watched = set(), set()

    async def _watch(self, ids: list[str]) -> None:
        seconds = _SHORT_WAIT_SECONDS if self._is_short else _WAIT_SECONDS
        body = encode({"leaseIds": ids, "waitMs": round(seconds * 1000)}, "leaseIds")
        # Ignores most errors: the next tick polls again, and a refused extension also reveals an ended lease.
        try:
            answer = await self._core.request("POST", "/v1/leases/watch", body, seconds)
        except EbbmarkError as error:
            if is_too_large(error) and (half := len(ids) // 2):
                await asyncio.gather(self._watch(ids[:half]), self._watch(ids[half:]))
        else:
            for ended in answer["ended"]:
                if entry := self._leases.get(ended["leaseId"]):
                    lease, on_ended = entry
                    on_ended(lease, AttemptEndedError(ended["cause"], ended["detail"]))
        self._watched.difference_update(ids)
