"""Lets the processes of Celery's prefork pool finish their tasks in a warm shutdown.

Celery asks Linux to kill each process of the pool when its parent dies. But Linux watches the thread that forked it.
With this transport, a supervisor thread forks each replacement, and a warm shutdown ends that thread first.
"""
# Celery has no types.
# pyright: basic

from __future__ import annotations

import os
import signal
import sys
import time
from contextlib import suppress
from importlib import import_module

from .._engine import start_thread

_POLL_SECONDS = 0.2


def protect_pool() -> None:
    """Call this before the pool starts. Does nothing without Celery."""
    if (signals := sys.modules.get("celery.signals")) and sys.platform == "linux":
        signals.worker_process_init.connect(_watch_parent)


def _watch_parent(**_: object) -> None:
    """Runs in each process of the pool. Replaces the signal with a thread that watches the whole parent process."""
    parent = os.getppid()

    def watch() -> None:
        while os.getppid() == parent:
            time.sleep(_POLL_SECONDS)
        os.kill(os.getpid(), signal.SIGKILL)

    # After an error, Celery could not set the signal either.
    with suppress(OSError):
        import_module("billiard.util").set_pdeathsig(0)
        start_thread(watch, "ebbmark-parent-watch")
