"""The lease limit is the most tasks that one lease call asks for.

On a slow link, a large answer outlasts its time-out or its leases. Each repeat would cost its tasks an attempt.
"""

from __future__ import annotations

import math

_DOWNLOAD_SHARE = 0.25
"""A task's time-out starts with its lease. The download should take at most this share of it."""


class LeaseLimit:
    """Falls after a lost or a slow answer. After a full answer, it at most doubles."""

    def __init__(self, value: int, target_seconds: float) -> None:
        """Target_seconds: how long a download should take at most."""
        self.value = value
        self._target_seconds = target_seconds

    def succeeded(self, tasks: int, download_seconds: float, max_run_ms: float) -> None:
        """Max_run_ms: the shortest time-out of the tasks."""
        target = min(self._target_seconds, max_run_ms / 1000 * _DOWNLOAD_SHARE)
        if tasks >= self.value or download_seconds > target:
            growth = target / max(download_seconds, target / 2)
            self.value = max(1, math.floor(tasks * growth))

    def failed(self, requested: int) -> None:
        self.value = math.ceil(requested / 8)
