"""Runs a handler in a child process, and kills that process if the attempt is aborted.

The parent holds the lease. It sends the child a task, and relays each settlement of the child:

    parent ◀───────────None─────────── child  once: the child has imported the main script
           ──────────handler─────────▶        once
           ◀───────────None───────────        the child is ready for a task
           ───(task, payload type)───▶
           ◀──(number, kind, fields)──        any number of times
           ──(number, error or None)─▶
           ◀───────────None───────────        the child is ready for the next task
"""

import contextlib
import contextvars
import multiprocessing

# This import registers multiprocessing's exit hook early. Hooks run in reverse order, so those of workers run first.
import multiprocessing.util  # pyright: ignore[reportUnusedImport]
import os
import pickle
import signal
import sys
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from functools import partial
from multiprocessing.process import BaseProcess
from typing import Any, Protocol

from ._batcher import answer_to_come
from ._errors import ClientDrainingError, EbbmarkError, QueueError, invalid
from ._forks import reset_sigterm_in_forks
from ._lease import AbortSignal
from ._leasing import Leasing
from ._log import log
from ._outcomes import settle_all
from ._task import Task
from ._thread_slots import BatchHandler

_POLL_SECONDS = 0.1
_EXIT_SECONDS = 1.0
_START_SECONDS = 300.0
"""How long a child may take to start. Its imports may load a large model, but may also hang on the network."""
_START_RETRIES = 2
"""How often a failed start is retried. The system may have killed the child, although its imports are sound."""


class _Pipe(Protocol):
    def send(self, obj: Any, /) -> None: ...
    def recv(self) -> Any: ...
    def poll(self, timeout: float, /) -> bool: ...
    def close(self) -> None: ...


class _DetachingName(str):
    """A process name that starts a new session, and with it a process group, when the child unpickles it.

    `multiprocessing` has no hook that runs before the child imports the main script, but it sends the name first. So
    the programs that those imports start belong to the group too. A group in the terminal's session would be a
    background job, which the terminal stops when a program such as ffmpeg uses stdin.
    """

    __slots__ = ()

    def __reduce__(self) -> tuple[Callable[[str], object], tuple[str]]:
        name = repr(str(self))
        # Sends source code, because the child cannot import this module yet. It unpickles the name twice.
        detach = f"(lambda os: os.getsid(0) != os.getpid() and os.setsid() or {name})(__import__('os'))"
        return eval, (name if sys.platform == "win32" else detach,)


def check_importable(handler: object) -> None:
    try:
        pickle.dumps(handler)
    except Exception:
        rule = "a function that a child process can import"
        raise invalid("handler", repr(handler), rule, "a function at the top level of a module") from None


class ChildProcess:
    """The child process of one worker slot. It runs one task at a time, and is replaced when it dies."""

    def __init__(self, handler: Callable[[Task[Any]], object], leasing: Leasing) -> None:
        self._handler = handler
        self._leasing = leasing
        self._child: tuple[BaseProcess, _Pipe] | None = None

    def __enter__(self) -> Callable[[], BatchHandler]:
        return self._prepare

    def __exit__(self, *_: object) -> None:
        if self._child is not None:
            process, pipe = self._child
            pipe.close()
            process.join(_EXIT_SECONDS)
        self._kill()

    def _prepare(self) -> BatchHandler:
        """Starts the process if needed, and returns the function that passes it a task.

        The slot calls this before it leases a task, so that the child's imports do not count against a time-out.
        """
        for _ in range(_START_RETRIES):
            try:
                return self._start()
            except EbbmarkError as error:
                if not self._leasing.is_stopped:
                    log.warning("failed to start a child process: %s; will retry", error)
        return self._start()

    def _start(self) -> BatchHandler:
        if self._leasing.is_stopped:
            raise ClientDrainingError
        if self._child is None:
            # Spawns, because a fork would copy the locks that other threads hold.
            context = multiprocessing.get_context("spawn")
            pipe, childs_end = context.Pipe()
            process = context.Process(target=_serve, args=(childs_end,), name=_DetachingName("ebbmark-handler"))
            _restore_main_file()
            process.start()
            process.name = str(process.name)  # A copy of the name must not detach this process.
            childs_end.close()
            self._child = (process, pipe)
            reason_to_kill = partial(self._reason_to_end_start, time.monotonic())
            # Sends the handler only when the child reads. If it were among the arguments and exceeded a pipe's buffer,
            # `start` would block during the child's imports, and for ever if the child died in them.
            self._receive(reason_to_kill)
            self._send(self._handler)
            self._receive(reason_to_kill)
        return self._handle

    def _reason_to_end_start(self, began_at: float) -> Exception | None:
        if self._leasing.is_stopped:
            return ClientDrainingError()
        if time.monotonic() - began_at > _START_SECONDS:
            return EbbmarkError(f"the handler's process has not finished its imports within {_START_SECONDS:g} s")
        return None

    def _handle(self, tasks: Sequence[Task[Any]]) -> None:
        (task,) = tasks
        if self._child is not None and not self._child[0].is_alive():
            # The process died while it was idle. That is not this task's fault, so the task is released.
            self._kill()
            task.release()
            return

        def reason_to_kill() -> Exception | None:
            # At a shutdown, also kills a handler that runs on after settling its task. Its signal never aborts.
            is_left_over = task.settled and self._leasing.is_shut_down
            return task.signal.reason or (ClientDrainingError() if is_left_over else None)

        self._send((task._wire, task._payload_type))
        with contextlib.suppress(ClientDrainingError):  # The task is settled, so the kill is not a failure.
            while (settlement := self._receive(reason_to_kill)) is not None:
                number, kind, fields = settlement
                self._send((number, task._settler.settle(kind, fields).exception()))
        if not task.settled:
            raise EbbmarkError("the handler's process failed to settle the task")

    def _send(self, message: object) -> None:
        assert self._child is not None
        with contextlib.suppress(OSError):  # `_receive` finds out that the process has died.
            self._child[1].send(message)

    def _receive(self, reason_to_kill: Callable[[], Exception | None]) -> Any:
        assert self._child is not None
        process, pipe = self._child
        with contextlib.suppress(EOFError, OSError):
            while (reason := reason_to_kill()) is None:
                if pipe.poll(_POLL_SECONDS):
                    return pipe.recv()
                if not process.is_alive():
                    raise EOFError  # The child is dead, but a process that it started may keep the pipe open.
            self._kill()
            raise reason
        process.join(_EXIT_SECONDS)
        self._kill()
        raise EbbmarkError(f"the handler's process ended with exit code {process.exitcode}")

    def _kill(self) -> None:
        child, self._child = self._child, None
        if child is not None:
            process, pipe = child
            _kill_group(process.pid)
            process.kill()
            process.join(_EXIT_SECONDS)
            pipe.close()


def _restore_main_file() -> None:
    """Restores `__main__.__file__`, which a spawned child needs to import the main script.

    Python deletes it when the script ends, although other threads may go on.
    """
    main = sys.modules["__main__"]
    if path := getattr(main.__loader__, "path", None):
        vars(main).setdefault("__file__", path)


def _kill_group(leader: int | None) -> None:
    """Kills a child's process group, which includes the programs that its handler has started."""
    if sys.platform != "win32" and leader is not None:
        with contextlib.suppress(OSError):
            os.killpg(leader, signal.SIGKILL)


# ── in the child ────────────────────────────────────────────────────────────────────────────────────────────────────


class _RemoteSettler:
    def __init__(self, pipe: _Pipe) -> None:
        self.signal = AbortSignal()
        self.is_settled = False
        self._pipe: _Pipe | None = pipe
        self._lock = threading.Lock()
        self._calls = 0

    def close(self) -> None:
        """Gives up the pipe. Otherwise a thread that outlives the handler would settle the next task."""
        with self._lock:
            self._pipe = None

    def settle(self, kind: str, fields: bytes) -> Future[None]:
        with self._lock:
            if self._pipe is None:
                raise QueueError("task-settled", "this worker has settled the task already")
            self._calls += 1
            self._pipe.send((self._calls, kind, fields))
            number, error = self._pipe.recv()
            # Skips stale answers. If a signal handler raised during an earlier `recv`, that answer is still unread.
            while number != self._calls:
                number, error = self._pipe.recv()
        answer: Future[None] = answer_to_come()
        if error is None:
            self.is_settled = self.is_settled or kind != "progress"
            answer.set_result(None)
        else:
            answer.set_exception(error)
        return answer


def _serve(pipe: _Pipe) -> None:
    pipe.send(None)
    handler: Callable[[Task[Any]], object] = pipe.recv()
    # Ignores the signals that a terminal or systemd sends to all processes. The parent decides when the child ends.
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda _number, _frame: None)
    reset_sigterm_in_forks(lambda: True)
    _die_with_parent()
    # Closes the pipe on the way out, so the parent kills this process even if a handler's thread blocks its exit.
    with contextlib.suppress(EOFError, ConnectionError), contextlib.closing(pipe):
        while True:
            pipe.send(None)
            _serve_task(handler, pipe)
            # Flushes, because a kill during a later task would lose the output. The handler may have closed stdout.
            with contextlib.suppress(Exception):
                sys.stdout.flush()


def _serve_task(handler: Callable[[Task[Any]], object], pipe: _Pipe) -> None:
    pid = os.getpid()
    wire, payload_type = pipe.recv()
    settler = _RemoteSettler(pipe)
    task = Task[Any](wire, payload_type, settler)
    try:
        result = contextvars.copy_context().run(handler, task)
    except BaseException as error:
        if os.getpid() != pid:
            raise  # This is a fork that the handler made. Its exit must not settle the task.
        settle_all([task], [error])
        if isinstance(error, SystemExit):
            raise
    else:
        settle_all([task], [result])
    settler.close()


def _die_with_parent() -> None:
    parent = multiprocessing.parent_process()
    assert parent is not None
    if sys.platform == "linux":
        import fcntl

        # Has the kernel kill this process group when the parent's end of the sentinel pipe closes.
        # A watching thread would need the GIL, which the handler may never release.
        fcntl.fcntl(parent.sentinel, fcntl.F_SETOWN, -os.getpid())
        fcntl.fcntl(parent.sentinel, fcntl.F_SETSIG, signal.SIGKILL)
        fcntl.fcntl(parent.sentinel, fcntl.F_SETFL, fcntl.fcntl(parent.sentinel, fcntl.F_GETFL) | os.O_ASYNC)
    else:
        threading.Thread(target=_exit_after, args=(parent,), daemon=True).start()


def _exit_after(parent: BaseProcess) -> None:
    parent.join()
    _kill_group(os.getpid())
    os._exit(1)
