"""A subtask is an asyncio task that a handler has started, for example through `gather` or a `TaskGroup`.

`sys.exit()` in a subtask stops the event loop, and the handler sees only a cancellation, as in any shutdown.
A task factory finds the handler that has caused the exit, so that its attempt can fail.
"""

import asyncio
import weakref
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any

_on_exit: ContextVar[weakref.ref[Callable[[SystemExit], object]]] = ContextVar("ebbmark_on_exit")


def watch_subtasks(loop: asyncio.AbstractEventLoop) -> None:
    """Wraps the loop's task factory, once."""
    if not isinstance(factory := loop.get_task_factory(), _TaskFactory):
        loop.set_task_factory(_TaskFactory(factory))


def on_subtask_exit(callback: Callable[[SystemExit], object]) -> None:
    """Calls back if a subtask of the current handler raises SystemExit. Call this in the handler's context.

    The reference to the callback is weak, because copies of the context outlive the handler.
    """
    _on_exit.set(weakref.ref(callback))


class _TaskFactory:
    def __init__(self, inner: Callable[..., asyncio.Future[Any]] | None) -> None:
        self._inner = inner

    def __call__(self, loop: asyncio.AbstractEventLoop, coroutine: Any, /, **options: Any) -> Any:
        inner = self._inner
        task = inner(loop, coroutine, **options) if inner else asyncio.Task[Any](coroutine, loop=loop, **options)
        if _on_exit.get(None) is not None:
            task.add_done_callback(_report_exit)
        return task


def _report_exit(task: asyncio.Future[Any]) -> None:
    # Reads the private field, because `exception()` would silence asyncio's log of errors that are never retrieved.
    error = getattr(task, "_exception", None)
    if isinstance(error, SystemExit) and (callback := _on_exit.get()()):
        callback(error)
