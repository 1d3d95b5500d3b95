"""The engine is the background thread on which all clients of this process do their I/O.

It has an event loop of its own. So the client extends leases on time even while a handler blocks the program's thread
or its event loop. The thread starts with the first call, and no client is bound to it: after a fork the child has a
new engine, and keeps none of its parent's connections and leases.

A fork in C, such as that of uWSGI, runs no hooks of `os.register_at_fork`. So this module also compares process ids.
"""

import asyncio
import atexit
import concurrent.futures
import os
import selectors
import signal
import socket
import threading
import time
import weakref
from collections import deque
from collections.abc import Callable, Coroutine
from contextlib import ExitStack
from operator import attrgetter
from typing import Any

from ._errors import ClientClosedError, EbbmarkError
from ._greenlets import isolate_running_loop
from ._json import Duration, in_seconds
from ._log import LogQueue, log
lazy from ._lease import Lease
lazy from ._lease_extender import LeaseExtender

_EXIT_SECONDS = 4.0
"""How long a process that ends waits for its clients to give back their tasks."""
_POLL_SECONDS = 0.005
# Waits in slices on Windows, which does not deliver Ctrl-C to a thread that waits for a lock without a time limit.
_SLICE_SECONDS = 0.2 if os.name == "nt" else None


class _Loop(asyncio.SelectorEventLoop):
    async def getaddrinfo(self, host: Any, port: Any, **options: Any) -> Any:
        """Resolves a host in a daemon thread.

        With an executor, a child that was forked without Python's hooks would wait at exit for its parent's threads.
        """
        found: concurrent.futures.Future[Any] = concurrent.futures.Future()
        found.set_running_or_notify_cancel()

        def resolve() -> None:
            try:
                found.set_result(socket.getaddrinfo(host, port, **options))
            except Exception as error:
                found.set_exception(error)

        try:
            threading.Thread(target=resolve, name="ebbmark-resolver", daemon=True).start()
        except RuntimeError:
            resolve()  # Resolves inline: Python may refuse new threads at exit, while callers still need the client.
        return await asyncio.wrap_future(found)


class Engine:
    def __init__(self) -> None:
        self._selector = selectors.DefaultSelector()
        self.loop = _Loop(self._selector)
        self.loop.set_exception_handler(_report)
        self._pid: int | None = os.getpid()
        self.has_stopped = False
        self.at_exit: set[Callable[[], Coroutine[Any, Any, None]]] = set()
        self.suspects: list[Lease] = []
        """Running tasks of all clients that may have crashed an earlier worker. See `Leasing._snooze_suspects`."""
        self.extenders: weakref.WeakSet[LeaseExtender] = weakref.WeakSet()
        self._native_id: int | None = None
        self._inbox: deque[tuple[Callable[..., object], tuple[Any, ...]]] = deque()
        self._is_woken = False
        self._thread = start_thread(self._run, "ebbmark")
        self._logs = LogQueue(self._thread)
        start_thread(self._logs.run, "ebbmark-log")

    @property
    def is_of_parent(self) -> bool:
        """Whether this engine belongs to the process that forked this one."""
        return self._pid != os.getpid()

    def submit(self, function: Callable[..., object], *arguments: Any) -> None:
        """Has the engine's thread call the function. Takes no lock, so a signal handler may call this."""
        self.post(function, *arguments)
        self.wake()

    def post(self, function: Callable[..., object], *arguments: Any) -> None:
        """Like `submit`, but the call may wait until the next `wake`."""
        self._inbox.append((function, arguments))

    def wake(self) -> None:
        """Makes the engine run the posted calls. This takes a system call, which can cost the caller milliseconds."""
        if not self._is_woken:
            try:
                self._is_woken = True
                self.loop.call_soon_threadsafe(self._work_off)
            except BaseException:
                if self.loop.is_closed():
                    raise ClientClosedError from None  # The event loop is closed because the interpreter is exiting.
                # A signal handler raised an exception, as on Ctrl-C, so `_work_off` may not be scheduled. Schedules it
                # again, because `_is_woken` is already set, and later calls of `wake` would do nothing.
                self.loop.call_soon_threadsafe(self._work_off)
                raise

    def start[T](self, coroutine: Coroutine[Any, Any, T]) -> concurrent.futures.Future[T]:
        """Runs a coroutine on the engine's thread. Cancelling the future cancels the coroutine."""
        return signal_safe(asyncio.run_coroutine_threadsafe(coroutine, self.loop))

    def can_answer(self) -> bool:
        """Whether the caller may wait for the engine. A finalizer may run on the engine's thread, or after its stop."""
        return not self.has_stopped and threading.get_ident() != self._thread.ident

    def catch_up(self) -> None:
        """Waits for overdue lease extensions, if the engine is a greenlet in this thread. Call this before a handler.

        Otherwise handlers that block would run back to back, and starve the engine until the leases expire.
        """
        while self._native_id == threading.get_native_id() and any(one.is_behind() for one in self.extenders):
            self.start(asyncio.sleep(_POLL_SECONDS)).result()

    def leave_to_parent(self) -> None:
        """Marks this engine as the parent's, and detaches its log queue. Call this in a forked child."""
        self._pid = None  # Never matches again, even if a later descendant gets the parent's process id.
        self._logs.detach()

    def drop_connections(self) -> None:
        """Closes this process's copies of the parent's sockets, without sending anything to the server.

        Call this only right after the fork. Later, the child may have closed the descriptors, and reused their numbers.
        """
        nothing = os.open(os.devnull, os.O_RDWR)
        try:
            # Points each descriptor at /dev/null. If its number were reused, an inherited object could close that file.
            for key in list(self._selector.get_map().values()):
                os.dup2(nothing, key.fd)
            if isinstance(self._selector, getattr(selectors, "EpollSelector", ())):
                os.dup2(nothing, self._selector.fileno())
        finally:
            os.close(nothing)

    def stop(self) -> None:
        """Closes all clients, which settles their tasks, and ends the thread."""

        async def finish() -> None:
            await asyncio.wait([asyncio.ensure_future(end()) for end in self.at_exit], timeout=_EXIT_SECONDS)

        self._logs.flush()
        # Refuses new waits first. A log handler that publishes would otherwise hang, and block `logging.shutdown`.
        self.has_stopped = True
        if self.at_exit:
            try:
                self.start(finish()).result(_EXIT_SECONDS + 1)
            except Exception as error:
                log.warning("failed to close the clients before the process ends: %s", error)
        self._logs.flush()
        self.loop.call_soon_threadsafe(self.loop.stop)
        self._thread.join(1)

    def _run(self) -> None:
        self._native_id = threading.get_native_id()
        isolate_running_loop()
        asyncio.set_event_loop(self.loop)
        self.loop.run_forever()

    def _work_off(self) -> None:
        self._is_woken = False
        while self._inbox:
            function, arguments = self._inbox.popleft()
            try:
                function(*arguments)
            except Exception:
                log.exception("the client's thread met an error")


def start_thread(target: Callable[[], None], name: str) -> threading.Thread:
    """Starts a daemon thread that leaves SIGTERM to the program's threads.

    A process of Celery's pool blocks SIGTERM while it holds a lock of the pool. If this thread took the signal, the
    process would die with that lock, and the pool would hang for ever.
    """
    thread = threading.Thread(target=target, name=name, daemon=True)
    with ExitStack() as stack:
        if hasattr(signal, "pthread_sigmask"):
            # The thread inherits the mask. Under gevent it is a greenlet, so it must not set a mask itself.
            mask = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
            stack.callback(signal.pthread_sigmask, signal.SIG_SETMASK, mask)
        thread.start()
    return thread


class _SignalSafeCondition(threading.Condition):
    """A condition whose `with` statement runs no Python code, so that a signal handler cannot interrupt it.

    Otherwise an exception such as KeyboardInterrupt could leave the lock held, and block the engine for ever.
    """

    __enter__: Any = property(attrgetter("_lock.__enter__"))
    __exit__: Any = property(attrgetter("_lock.__exit__"))


def signal_safe[T](future: concurrent.futures.Future[T]) -> concurrent.futures.Future[T]:
    """Protects a future's lock from exceptions of signal handlers. Use it for futures that the main thread touches."""
    future._condition.__class__ = _SignalSafeCondition
    return future


def check_wait() -> None:
    """Raises an error if a wait for the engine would never end."""
    notice_fork()
    if _engine is not None and not _engine.can_answer():
        raise ClientClosedError if _engine.has_stopped else EbbmarkError("cannot wait on the client's own thread")


async def awaited[T](future: concurrent.futures.Future[T]) -> T:
    """Awaits a future of the engine from the caller's own event loop."""
    notice_fork()
    if _engine is not None and _engine.has_stopped:
        raise ClientClosedError
    try:
        return await asyncio.wrap_future(future)
    except EbbmarkError as error:
        # Drops the engine's frames from the traceback, because they would only obscure the caller's.
        raise error.with_traceback(None) from None


def wait_for[T](future: concurrent.futures.Future[T], timeout: Duration | None = None) -> T:
    """Blocks until the future is done, and returns its result. Signal handlers run while this waits.

    Raises TimeoutError if the future is not done after so many seconds.
    """
    if timeout is None:
        check_wait()
    deadline = None if timeout is None else time.monotonic() + in_seconds(timeout)
    while True:
        left = None if deadline is None else deadline - time.monotonic()
        try:
            return future.result(left if _SLICE_SECONDS is None else min(_SLICE_SECONDS, left or _SLICE_SECONDS))
        except EbbmarkError as error:
            raise error.with_traceback(None) from None
        except TimeoutError:
            if future.done() or (deadline is not None and time.monotonic() >= deadline):
                raise


def wait_or_cancel[T](call: concurrent.futures.Future[T]) -> T:
    """Like `wait_for`, but an interrupt cancels the call. Otherwise a drain would wait for it."""
    try:
        return wait_for(call)
    finally:
        call.cancel()


def _report(_: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    log.error("the client's thread met an error: %s", context.get("message"), exc_info=context.get("exception"))


_engine: Engine | None = None
_pid: int | None = os.getpid()
"""The process that `_engine` belongs to."""
_locks: dict[int, threading.RLock] = {}
"""The locks of `starting`, by process id. A child needs its own: the parent's may have been held at the fork."""
_of_parents: list[Engine] = []
"""Engines inherited through forks. They are kept, because their finalizers would close what the parent still uses."""
fork_callbacks: list[Callable[[], None]] = []
"""Callbacks that `notice_fork` calls once in each child process."""


def starting() -> threading.RLock:
    """Returns the lock that guards the creation of this process's engine, cores, subscriptions and workers."""
    return _locks.setdefault(os.getpid(), threading.RLock())


def current() -> Engine:
    """The engine of this process."""
    global _engine
    notice_fork()
    if _engine is None:
        with starting():
            if _engine is None:
                _engine = Engine()
    return _engine


def notice_fork() -> None:
    """In a new child process, forgets the state of the parent. Call this before you use such state."""
    global _engine, _pid
    if _pid == os.getpid():
        return
    with starting():
        if _pid == os.getpid():
            return
        if _engine is not None:
            _engine.leave_to_parent()
            _of_parents.append(_engine)
            _engine = None
        for callback in fork_callbacks:
            callback()
        _pid = os.getpid()


def _after_fork() -> None:
    global _pid
    _pid = None  # Forces the reset: in a new PID namespace, the child may have the parent's process id.
    _locks.clear()
    inherited = _engine
    notice_fork()
    if inherited is not None:
        inherited.drop_connections()


def _at_exit() -> None:
    notice_fork()
    if _engine is not None:
        _engine.stop()


atexit.register(_at_exit)
if hasattr(os, "register_at_fork"):
    # This process may itself come from a fork that ran no hooks. It then still holds its parent's engine, whose
    # descriptors may now belong to other files. `before` forgets that engine, so the next child does not close them.
    os.register_at_fork(before=notice_fork, after_in_child=_after_fork)
