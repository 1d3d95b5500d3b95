"""Lets SIGTERM end the processes that a handler forks.

They would inherit the worker's signal handler, which only starts a drain. A `multiprocessing.Pool` ends its processes
with SIGTERM, and would wait for them for ever.
"""

import os
import signal
import sys
import threading
from collections.abc import Callable


def reset_sigterm_in_forks(is_in_handler: Callable[[], object]) -> None:
    if sys.platform == "win32":
        return
    forking = threading.local()

    def block() -> None:
        # Blocks SIGTERM during the fork. Python would discard a signal that arrives before the child's `reset`.
        forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM}) if is_in_handler() else None

    def unblock() -> None:
        if getattr(forking, "mask", None) is not None:
            signal.pthread_sigmask(signal.SIG_SETMASK, forking.mask)

    def reset() -> None:
        if getattr(forking, "mask", None) is not None:
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
        unblock()

    os.register_at_fork(before=block, after_in_parent=unblock, after_in_child=reset)
