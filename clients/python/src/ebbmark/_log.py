import logging
import queue
import threading
import traceback
from collections.abc import Callable
from contextlib import suppress
from functools import partial, partialmethod

_logger = logging.getLogger("ebbmark")
_MAX_QUEUED_RECORDS = 10_000
_FLUSH_SECONDS = 1.0


def _print_error() -> None:
    with suppress(Exception):
        traceback.print_exc()


class _Log:
    """Logs, and catches errors of the program's log handlers. They would interrupt a time-out, a retry or a drain."""

    def _write(self, level: int, text: str, *values: object, exc_info: BaseException | bool | None = None) -> None:
        try:
            _logger.log(level, text, *values, exc_info=exc_info, stacklevel=2)
        except Exception:
            _print_error()

    info = partialmethod(_write, logging.INFO)
    warning = partialmethod(_write, logging.WARNING)
    error = partialmethod(_write, logging.ERROR)
    exception = partialmethod(_write, logging.ERROR, exc_info=True)


class LogQueue(logging.Filter):
    """Moves the records of the engine's thread to the thread that calls `run`. A full queue drops new records.

    A log handler that publishes holds its lock while it waits for the engine. So the engine must not call any handler.
    """

    def __init__(self, engine_thread: threading.Thread) -> None:
        super().__init__()
        self._engine_thread = engine_thread
        self._calls: queue.Queue[Callable[[], None]] = queue.Queue()
        # Runs before the program's filters, which would otherwise see a queued record twice.
        _logger.filters.insert(0, self)

    def filter(self, record: logging.LogRecord) -> bool:
        if threading.get_ident() != self._engine_thread.ident:
            return True
        if self._calls.qsize() < _MAX_QUEUED_RECORDS:
            self._calls.put(partial(_logger.handle, record))
        return False

    def run(self) -> None:
        while True:
            call = self._calls.get()
            # Under gevent, this loop survives a fork. The child must not repeat the records of its parent.
            if self not in _logger.filters:
                return
            try:
                call()
            except Exception:
                _print_error()

    def flush(self) -> None:
        flushed = threading.Event()
        self._calls.put(flushed.set)
        flushed.wait(_FLUSH_SECONDS)

    def detach(self) -> None:
        _logger.removeFilter(self)


log = _Log()
