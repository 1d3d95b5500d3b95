"""The lease limit is the most tasks that one lease call asks for.

On a slow link, a large answer arrives after the call's time-out or the end of its leases. Its tasks lose an attempt.
"""

import math

_DOWNLOAD_SHARE = 0.25
"""A task's time-out starts with its lease. The download should take at most this share of it."""


class LeaseLimit:
    """Adapts the lease limit. It falls after a lost or slow answer, and at most doubles after a fast, full one."""

    def __init__(self, value: int, target_seconds: float) -> None:
        """Starts with the limit `value`. A download should take at most `target_seconds`."""
        self.value = value
        self._target_seconds = target_seconds

    def succeeded(self, tasks: int, download_seconds: float, max_run_ms: float) -> None:
        """Adapts the limit to the speed of a download. `max_run_ms` is the shortest time-out among its tasks."""
        target = min(self._target_seconds, max_run_ms / 1000 * _DOWNLOAD_SHARE)
        if tasks >= self.value or download_seconds > target:
            growth = target / max(download_seconds, target / 2)
            self.value = max(1, math.floor(tasks * growth))

    def failed(self, requested: int) -> None:
        self.value = math.ceil(requested / 8)
