"""A lease as the client knows it, and the signal that tells a handler that its attempt has ended."""

import asyncio
import concurrent.futures
import contextlib
import math
import threading
from collections.abc import Callable

from . import _wire as wire
from ._engine import signal_safe, wait_for
from ._errors import AttemptEndedError
from ._json import Duration, encode

_WAIT_FOR_START_SHARE = 0.25
"""A task is released if a blocked event loop delays its start by this share of its time-out."""
_WAIT_FOR_START_SECONDS = 0.1
"""The least delay that `has_waited_too_long` allows, however short the time-out is."""


class AbortSignal:
    """Tells a handler that its attempt was ended from outside: by a time-out, cancel, purge, drain or lost lease."""

    def __init__(self) -> None:
        self._ended: concurrent.futures.Future[AttemptEndedError] = signal_safe(concurrent.futures.Future())

    @property
    def aborted(self) -> bool:
        return self._ended.done()

    @property
    def reason(self) -> AttemptEndedError | None:
        """The error whose `code` says what has ended the attempt. None until the signal aborts."""
        return self._ended.result() if self._ended.done() else None

    def raise_if_aborted(self) -> None:
        """Raises AttemptEndedError if the signal has aborted. Call this between the steps of long work."""
        if reason := self.reason:
            # Raises a copy. A traceback on the stored error would keep the handler's variables in memory.
            raise AttemptEndedError(reason.code, reason.detail)

    def wait(self, timeout: Duration | None = None) -> bool:
        """Blocks until the signal aborts, at most so many seconds. Returns `aborted`. Use it in place of a sleep."""
        with contextlib.suppress(TimeoutError):
            wait_for(self._ended, timeout)
        return self.aborted

    def _abort(self, reason: AttemptEndedError) -> None:
        if not self._ended.done():
            self._ended.set_result(reason)

    def _on_abort(self, callback: Callable[[], object]) -> None:
        """Calls back on the engine's thread when the signal aborts, or at once if it has aborted already."""
        self._ended.add_done_callback(lambda _: callback())


class Lease:
    """A task that this client has leased. Its times are by the engine's clock.

    Only the engine's thread changes it, except through `claim`.
    """

    def __init__(self, task: wire.LeasedTask, leased_at: float, lease_seconds: float) -> None:
        self.task = task
        self.id_field = b'"leaseId":' + encode(task["leaseId"], "leaseId")
        self.signal = AbortSignal()
        self.leased_at = leased_at
        self.ends_at = leased_at + lease_seconds
        self.max_run_ms = task.get("maxRunMs")
        """The time-out of the task or its topic. It counts from `leased_at`."""
        self.offered_at: float | None = None
        """When the engine handed the task to a caller that must `claim` it."""
        self._claim = threading.Lock()
        self.started_at: float | None = None
        """When a handler got the task, if its subscriber has a time-out."""
        self.times_out_at = math.inf
        """When the attempt times out: by `max_run_ms` or by the subscriber's `max_run`, whichever comes first."""
        self.timer: asyncio.TimerHandle | None = None
        """Ends the attempt at `times_out_at`."""
        self.saves: set[concurrent.futures.Future[None]] = set()
        """The pending answers of `save_progress`."""
        self.release_refused: concurrent.futures.Future[None] | None = None
        """Set when an abort releases the task. Resolves if that release came too late, so that the attempt counts."""
        self.is_extending = False
        self.is_settled = False
        """Whether a settlement is on its way, or was accepted."""
        self.is_accepted = False
        """Whether the server has accepted the handler's own settlement."""
        self.is_over = False
        """Whether the client has nothing more to do with the task."""

    @property
    def is_last_attempt(self) -> bool:
        return self.task["attempt"] >= self.task["maxAttempts"]

    def claim(self) -> bool:
        """Returns True to the first caller only: the handler that starts the task, or the engine that takes it back.

        Any thread may call this.
        """
        return self._claim.acquire(blocking=False)

    def has_waited_too_long(self, now: float) -> bool:
        """Whether so much of the time-out has passed that a handler should not begin."""
        since = self.started_at or self.leased_at
        return now - since > max(_WAIT_FOR_START_SECONDS, (self.times_out_at - since) * _WAIT_FOR_START_SHARE)

    @property
    def is_open(self) -> bool:
        """Whether the worker can still settle the task."""
        return not self.is_settled and not self.is_over


def safe_id(task: wire.LeasedTask) -> str:
    """Returns the task's id for logs. Cuts off the message id after the ~, which may be a URL with a password."""
    return task["id"].split("~", 1)[0]
