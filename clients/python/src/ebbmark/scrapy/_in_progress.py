"""Keeps Scrapy's set of requests in progress accurate. The scheduler acknowledges a page when it leaves that set."""

from collections import Counter
from typing import Any


def count_downloads(slot: Any) -> None:
    """Keeps a request in `slot.inprogress` until its last use has ended.

    A middleware or a callback can download its own request again. The end of that download would remove the request.
    """
    uses: Counter[object] = Counter()
    add, remove = slot.add_request, slot.remove_request

    def add_request(request: object) -> None:
        uses[request] += 1
        add(request)

    def remove_request(request: object) -> None:
        uses[request] -= 1
        if uses[request] <= 0:
            del uses[request]
            remove(request)

    slot.add_request, slot.remove_request = add_request, remove_request
