"""Finds the error for which Crawlee gives up a request.

Crawlee passes the error neither to its queue nor into the request, and calls `failed_request_handler` only afterwards.
But the crawler's coroutine still has the error in a variable while it waits for the queue.
"""

import inspect
import traceback

from crawlee import Request

_VARIABLES = ("error", "session_error")


def last_error(request: Request) -> BaseException | str:
    """Returns the error for which Crawlee gives up this request, or a generic reason if none is found."""
    for frame, _ in traceback.walk_stack(inspect.currentframe()):
        is_of_crawler = frame.f_globals.get("__name__", "").startswith("crawlee.crawlers.")
        if is_of_crawler and frame.f_locals.get("request") is request:
            for name in _VARIABLES:
                if isinstance(error := frame.f_locals.get(name), BaseException):
                    return error
    return "Crawlee gave it up; its log has the error"
