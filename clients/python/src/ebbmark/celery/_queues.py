"""Counts and purges a queue of kombu. A name that ends in `*` stands for all topics with that prefix."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any
from urllib.parse import quote

from .._core import Core
from .._engine import wait_for
from .._errors import QueueError


def count_waiting(core: Core, queue: str) -> int:
    return sum(topic["counts"]["ready"] + topic["counts"]["delayed"] for topic in _topics_of(core, queue))


def purge(core: Core, queue: str) -> int:
    """Returns how many messages were waiting."""
    count = count_waiting(core, queue)
    if count > 0:
        _ask(core, "DELETE", f"/v1/topics/{quote(queue, safe='')}")
    return count


def _topics_of(core: Core, queue: str) -> Iterator[Any]:
    if queue.endswith("*") and not queue.endswith("/*"):
        # The server adds up `tenant/*`, but not `tenant-*`.
        path = f"/v1/topics?limit=1000&prefix={quote(queue[:-1], safe='')}"
        page = _ask(core, "GET", path)
        yield from page["topics"]
        while "after" in page:
            page = _ask(core, "GET", f"{path}&after={quote(page['after'], safe='')}")
            yield from page["topics"]
        return
    try:
        yield _ask(core, "GET", f"/v1/topics/{quote(queue, safe='')}")
    except QueueError as error:
        if error.code != "topic-not-found":
            raise


def _ask(core: Core, method: str, path: str) -> Any:
    return wait_for(core.engine.start(core.ask(method, path)))
