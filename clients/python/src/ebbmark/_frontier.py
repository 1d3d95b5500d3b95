"""A frontier holds the requests of one crawl, in a topic for each host. Several crawlers can share it.

A topic's limits hold for all workers together. So they keep the crawlers polite, and no crawler has to know the others.
"""

import hashlib
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from urllib.parse import quote
from uuid import uuid4

from . import _wire as wire
from ._base import BaseClient
from ._errors import invalid
from ._publishing import publish

PATIENCE = 7 * 86_400.0
"""The `retry_for` of crawlers, in seconds. It is long, because a crawler has nothing else to do during an outage."""

Limits = Mapping[str, int | None]
"""Settings of a topic, by their names in the API."""

_LONGEST_NAME = 255
_YEAR_MS = 365 * 86_400_000
_PURGE_SECONDS = 600.0


def limits_for(delay: float, most: int | None) -> Limits:
    """Returns the topic settings that limit the load of all crawlers together on one host.

    delay: seconds from the end of one request to the next. Then there is never more than one at the same time.
    most: how many requests there may be at the same time, if there is no delay. 0 or None: any number.
    """
    milliseconds = round(delay * 1000)
    return {
        "maxInFlight": 1 if milliseconds > 0 else most or None,
        "cooldownMs": milliseconds or None,
        # Keeps message ids for ever, so that no page is crawled twice.
        "dedupWindowMs": None,
        # Keeps dead letters for a year: a failed page's id stays taken, so only a redrive can retry the page.
        "deadRetentionMs": _YEAR_MS,
    }


class Frontier:
    def __init__(self, client: BaseClient, name: str) -> None:
        """Opens the crawl `name`, whose topics are `name/<host>`."""
        if not isinstance(name, str) or not name or "*" in name or len(name.encode()) > 150:
            raise invalid("name", repr(name), "a name of at most 150 bytes without *", '"books-1"')
        self.prefix = f"{name}/"
        self.core = client._use()

    def topic_of(self, host: str) -> str:
        is_plain = host.isascii() and host.isprintable() and "*" not in host
        if is_plain and len(self.prefix.encode()) + len(host) <= _LONGEST_NAME:
            return self.prefix + host
        return f"{self.prefix}{hashlib.sha256(host.encode(errors='replace')).hexdigest()}"

    def path_of(self, host: str) -> str:
        return f"/v1/topics/{quote(self.topic_of(host), safe='')}"

    @property
    def _all(self) -> str:
        return f"/v1/topics/{quote(self.prefix, safe='')}*"

    async def set_limits(self, limits: Limits, hosts: Mapping[str, Limits] | None = None) -> None:
        """Sets the limits of all hosts, also of those that are still unknown.

        hosts: the limits of single hosts.
        """
        await self.core.ask("PUT", self._all, limits)
        for host, own in (hosts or {}).items():
            await self.core.ask("PUT", self.path_of(host), own)

    def add(
        self,
        host: str,
        payload: object,
        *,
        message_id: str | None,
        priority: int,
        submit: Callable[..., None] | None = None,
    ) -> Future[wire.Enqueued]:
        """Publishes a request."""
        return publish(
            self.core,
            self.topic_of(host),
            payload,
            metadata=None,
            priority=priority,
            message_id=message_id,
            delay=None,
            run_at=None,
            ttl=None,
            max_attempts=None,
            on_duplicate=None,
            submit=submit,
        )

    async def counts(self) -> dict[str, int]:
        """Counts the requests of the whole crawl by state: ready, delayed, leased, dead and done."""
        answer = await self.core.ask("GET", self._all)
        return {**answer["counts"], "done": answer["done"]}

    async def is_drained(self, waits: float = 0.0) -> bool:
        """Whether no request is waiting or leased. Waits up to `waits` seconds for that to become true."""
        answer = await self.core.ask("GET", f"{self._all}?drainedWaitMs={waits * 1000:.0f}", waits=waits)
        return bool(answer["drained"])

    async def purge(self) -> None:
        """Cancels all requests that wait, and forgets all pages, so that the crawl can begin anew."""
        await self.core.ask("DELETE", f"{self._all}?forget=true&idempotencyKey={uuid4()}", waits=_PURGE_SECONDS)
