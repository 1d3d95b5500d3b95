"""Counts and purges a queue of kombu. A name that ends in `*` stands for all topics with that prefix."""

import asyncio
from collections.abc import Iterator
from typing import Any
from urllib.parse import quote

from .._core import Core
from .._engine import wait_for
from .._errors import QueueError

_WAITING = ("delayed", "ready")
"""The states of waiting tasks. A purge takes them in this order, so that it finds a task that becomes due meanwhile."""


def count_waiting(core: Core, queue: str) -> int:
    # The server adds up `tenant/*`, but not `tenant-*`.
    topics = _topic(core, queue) if queue.endswith("/*") else _topics_of(core, queue)
    return sum(map(_waiting_in, topics))


def _waiting_in(topic: Any) -> int:
    return sum(topic["counts"][state] for state in _WAITING)


def purge(core: Core, queue: str) -> int:
    """Cancels the waiting tasks, and returns their number. Running tasks and dead letters stay, as on other brokers."""
    return sum(_purge_topic(core, topic) for topic in _topics_of(core, queue))


def _purge_topic(core: Core, topic: Any) -> int:
    name = quote(topic["topic"], safe="")
    # Cancels at most as many tasks as were waiting at the start, because publishers may keep adding more.
    left = waiting = _waiting_in(topic)
    for state in _WAITING:
        for page in _pages(core, f"/v1/topics/{name}/tasks?state={state}&preview=true&limit=100") if left > 0 else ():
            paths = [f"/v1/topics/{name}/tasks/{task['id']}?ifState={state}" for task in page["tasks"][:left]]
            left -= wait_for(core.engine.start(_cancel(core, paths)))
            if left == 0:
                break
    return waiting - left


async def _cancel(core: Core, paths: list[str]) -> int:
    """Cancels tasks, and returns how many. Skips those that a worker has leased or settled meanwhile."""
    answers = await asyncio.gather(*(core.ask("DELETE", path) for path in paths), return_exceptions=True)
    errors = [answer for answer in answers if isinstance(answer, BaseException)]
    for error in errors:
        if not isinstance(error, QueueError) or error.code not in ("task-changed", "task-settled", "task-not-found"):
            raise error
    return len(answers) - len(errors)


def _topics_of(core: Core, queue: str) -> Iterator[Any]:
    if queue.endswith("*"):
        for page in _pages(core, f"/v1/topics?limit=1000&prefix={quote(queue[:-1], safe='')}"):
            yield from page["topics"]
    else:
        yield from _topic(core, queue)


def _topic(core: Core, queue: str) -> Iterator[Any]:
    """Yields the topic, or the sum of a prefix, if it exists."""
    try:
        yield _ask(core, "GET", f"/v1/topics/{quote(queue, safe='')}")
    except QueueError as error:
        if error.code != "topic-not-found":
            raise


def _pages(core: Core, path: str) -> Iterator[Any]:
    yield (page := _ask(core, "GET", path))
    while "after" in page:
        yield (page := _ask(core, "GET", f"{path}&after={quote(page['after'], safe='')}"))


def _ask(core: Core, method: str, path: str) -> Any:
    return wait_for(core.engine.start(core.ask(method, path)))
