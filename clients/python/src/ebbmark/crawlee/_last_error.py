"""Finds the error for which Crawlee gives up a request.

Crawlee passes the error neither to its queue nor into the request, and calls `failed_request_handler` only afterwards.
But the crawler's coroutine still has the error in a variable while it waits for the queue.
"""

from __future__ import annotations

import asyncio
import inspect
import traceback
from collections.abc import Iterator
from types import FrameType

from crawlee import Request

_VARIABLES = ("error", "session_error")


def last_error(request: Request) -> BaseException | str:
    """Returns the error for which Crawlee gives up this request, or a generic reason if none is found."""
    for frame in _frames():
        is_of_crawler = frame.f_globals.get("__name__", "").startswith("crawlee.crawlers.")
        if is_of_crawler and frame.f_locals.get("request") is request:
            for name in _VARIABLES:
                if isinstance(error := frame.f_locals.get(name), BaseException):
                    return error
    return "Crawlee gave it up; its log has the error"


def _frames() -> Iterator[FrameType]:
    """Yields the frames of the caller, and of all suspended asyncio tasks.

    Before Python 3.12, Crawlee's `wait_for` runs the caller in a separate asyncio task, whose stack lacks the crawler.
    """
    yield from (frame for frame, _ in traceback.walk_stack(inspect.currentframe()))
    for task in asyncio.all_tasks():
        coroutine: object = task.get_coro()
        while inspect.iscoroutine(coroutine) and coroutine.cr_frame is not None:
            yield coroutine.cr_frame
            coroutine = coroutine.cr_await
