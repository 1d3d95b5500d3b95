from __future__ import annotations

import logging
import traceback
from contextlib import suppress
from functools import partialmethod

_logger = logging.getLogger("ebbmark")


class _Log:
    """Contains the errors of the program's log handlers. They would interrupt a time-out, a retry or a drain."""

    def _write(self, level: int, text: str, *values: object, exc_info: BaseException | bool | None = None) -> None:
        try:
            _logger.log(level, text, *values, exc_info=exc_info, stacklevel=2)
        except Exception:
            with suppress(Exception):
                traceback.print_exc()

    info = partialmethod(_write, logging.INFO)
    warning = partialmethod(_write, logging.WARNING)
    error = partialmethod(_write, logging.ERROR)
    exception = partialmethod(_write, logging.ERROR, exc_info=True)


log = _Log()
