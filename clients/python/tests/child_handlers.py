"""The handler of `test_child_processes`, in a module that is quick to import."""

import multiprocessing
import os
import signal
import subprocess
import sys
import threading
import time
from contextlib import suppress
from multiprocessing.connection import Connection
from unittest.mock import patch

from ebbmark import QueueError, Task

kept: list[Task[str]] = []


def handle(task: Task[str]) -> int:
    if task.payload == "computes":
        helper = subprocess.Popen([sys.executable, "-c", "import time; time.sleep(1000)"])
        task.save_progress([os.getpid(), helper.pid])
        sum(range(10**10))  # Holds the global lock for minutes.
    if task.payload == "forks":
        with multiprocessing.get_context("fork").Pool(1) as pool:
            pool.map(abs, [1])
            pool.apply_async(time.sleep, (1000,))
            pool.apply_async(abs, (1,)).wait(0.1)
    if task.payload == "keeps its task":
        kept.append(task)
    if task.payload == "uses the kept task":
        with suppress(QueueError):
            kept[0].save_progress("of the kept task")
        with suppress(QueueError):
            kept[0].success("of the kept task")
    if task.payload == "is interrupted":
        signal.signal(signal.SIGALRM, signal.default_int_handler)
        with patch.object(Connection, "recv", lambda _: signal.raise_signal(signal.SIGALRM)):
            task.save_progress(1)
    if task.payload == "prints":
        sys.stdout.write("printed")
    if task.payload == "crashes":
        os._exit(7)
    if task.payload == "exits":
        threading.Thread(target=threading.Event().wait).start()
        sys.exit("bad input")
    if task.payload == "raises":
        raise KeyError("to")
    return os.getpid()
