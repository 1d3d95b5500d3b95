"""Describes a handler's error for the server: its class, code, causes and traceback, all bounded."""

from __future__ import annotations

import errno
import traceback
from collections import deque
from collections.abc import Iterator, Sequence
from itertools import islice

from ._errors import RetryAfterError, UnrecoverableError
from ._json import encode_fields, milliseconds

_REASON_LENGTH = 1024
_STACK_LENGTH = 2000
"""The server keeps the start of a longer stack, but the end of a traceback tells most."""
_CAUSES = 4


def failure_fields(reason: object) -> bytes:
    """The fields of a nack, as JSON, each followed by a comma."""
    if not isinstance(reason, BaseException):
        return encode_fields(reason=_message(reason))
    # A TaskGroup wraps the error of its child.
    while len(members := _members(reason)) == 1:
        reason = members[0]
    causes = [{**_identity(cause), "message": _message(cause)} for cause in islice(_causes(reason), _CAUSES)]
    stack = "".join(traceback.format_exception(reason, chain=False))[-_STACK_LENGTH:]
    return encode_fields(
        reason=_message(reason) or (causes and causes[0]["message"]) or type(reason).__name__,
        error={**_identity(reason), "stack": _utf8(stack), **({"causes": causes} if causes else {})},
        delayMs=milliseconds(reason.seconds, "seconds") if isinstance(reason, RetryAfterError) else None,
        dead=isinstance(reason, UnrecoverableError) or None,
    )


def _identity(error: BaseException) -> dict[str, str]:
    code = errno.errorcode.get(error.errno or 0) if isinstance(error, OSError) else None
    code = code or getattr(error, "code", None)
    return {"name": type(error).__name__, **({"code": _message(code)} if isinstance(code, (str, int)) else {})}


def _members(error: BaseException) -> Sequence[BaseException]:
    is_group = any(kind.__name__ == "BaseExceptionGroup" for kind in type(error).__mro__)
    return getattr(error, "exceptions", ()) if is_group else ()


def _causes(error: BaseException) -> Iterator[BaseException]:
    seen = {id(error)}
    unvisited = deque([error])
    while unvisited:
        outer = unvisited.popleft()
        direct = outer.__cause__ or (None if outer.__suppress_context__ else outer.__context__)
        for cause in (*_members(outer), direct):
            if cause is not None and id(cause) not in seen:
                seen.add(id(cause))
                unvisited.append(cause)
                yield cause


def _message(value: object) -> str:
    try:
        return _utf8(str(value)[:_REASON_LENGTH])
    except Exception:
        return ""  # A broken `__str__` is no reason to keep the task.


def _utf8(text: str) -> str:
    return text.encode(errors="replace").decode()
