"""Describes a handler's error for the server: its class, code, status, causes and traceback, all bounded."""

import errno
import re
import traceback
from collections import deque
from collections.abc import Iterator, Sequence
from itertools import islice
from typing import cast

from ._errors import RetryAfterError, UnrecoverableError
from ._json import encode_fields, milliseconds

_REASON_LENGTH = 1024
_STACK_LENGTH = 2000
"""The server truncates a longer stack, which would lose the innermost frames."""
_FRAME_LENGTH = 500
_OWN_FRAME = re.compile(r'  File "(?![^"]*(?:(?:site|dist)-packages|[\\/]lib[\\/]python\d))')
"""Matches a frame outside of libraries. The server groups dead letters by the innermost one."""
_CAUSES = 4
_STATUS_PATHS = (
    *("status", "status_code", "response.status", "response.status_code"),
    "smtp_code",
    "response.ResponseMetadata.HTTPStatusCode",
)
"""Where errors keep a status of HTTP or SMTP: in most libraries, in smtplib, and in botocore."""
_STATUSES = range(300, 600)


def failure_fields(reason: object, *, is_final: bool = False) -> bytes:
    """The fields of a nack, as JSON, each followed by a comma. With `is_final`, the task becomes a dead letter."""
    if not isinstance(reason, BaseException):
        return encode_fields(reason=_message(reason), dead=is_final or None)
    error = _unwrapped(reason)
    return error_fields(error) + encode_fields(
        delayMs=milliseconds(error.seconds, "seconds") if isinstance(error, RetryAfterError) else None,
        dead=is_final or isinstance(error, UnrecoverableError) or None,
    )


def error_fields(error: BaseException) -> bytes:
    """Encodes the nack fields `reason` and `error`. The caller adds whether and when the task runs again."""
    error = _unwrapped(error)
    causes = [{**_identity(cause), "message": _message(cause)} for cause in islice(causes_of(error), _CAUSES)]
    return encode_fields(
        reason=_message(error) or (causes and causes[0]["message"]) or type(error).__name__,
        error={**_identity(error), "stack": _utf8(_stack(error)), **({"causes": causes} if causes else {})},
    )


def _unwrapped(error: BaseException) -> BaseException:
    """Unwraps exception groups that have a single member, such as a TaskGroup raises."""
    while len(members := _members(error)) == 1:
        error = members[0]
    return error


def _stack(error: BaseException) -> str:
    """Formats the traceback. If it is too long, drops outer frames first, but keeps the innermost one of user code."""
    frames = [frame[:_FRAME_LENGTH].rstrip() + "\n" for frame in traceback.format_tb(error.__traceback__)]
    own = max((index for index, frame in enumerate(frames) if _OWN_FRAME.match(frame)), default=None)
    excess = sum(map(len, frames)) - _STACK_LENGTH
    for index, frame in enumerate(frames):
        if excess > 0 and index != own:
            frames[index] = ""
            excess -= len(frame)
    return "".join(frames)


def _identity(error: BaseException) -> dict[str, str | int]:
    identity: dict[str, str | int] = {"name": type(error).__name__}
    number = _read(error, "errno") if isinstance(error, OSError) else None
    code = (errno.errorcode.get(number) if isinstance(number, int) else None) or _read(error, "code")
    if isinstance(code, (str, int)):
        identity["code"] = _message(code)
    for path in _STATUS_PATHS:
        if isinstance(status := _read(error, *path.split(".")), int) and status in _STATUSES:
            return {**identity, "status": int(status)}
    return identity


def _read(value: object, *path: str) -> object:
    """Follows attributes and keys. Returns None if one is missing, or if a property raises an error."""
    try:
        for name in path:
            value = cast("dict[str, object]", value)[name] if isinstance(value, dict) else getattr(value, name)
    except Exception:
        return None
    return value


def _members(error: BaseException) -> Sequence[BaseException]:
    return cast("BaseExceptionGroup", error).exceptions if isinstance(error, BaseExceptionGroup) else ()


def causes_of(error: BaseException) -> Iterator[BaseException]:
    """The errors that this one wraps, at any depth: its cause or context, and the members of a group."""
    seen = {id(error)}
    unvisited = deque([error])
    while unvisited:
        outer = unvisited.popleft()
        implicit = None if outer.__suppress_context__ else outer.__context__
        direct = implicit if outer.__cause__ is None else outer.__cause__
        for cause in (*_members(outer), direct):
            if cause is not None and id(cause) not in seen:
                seen.add(id(cause))
                unvisited.append(cause)
                yield cause


def _message(value: object) -> str:
    try:
        return _utf8(str(value)[:_REASON_LENGTH])
    except Exception:
        return ""  # A broken `__str__` must not prevent the nack.


def _utf8(text: str) -> str:
    return text.encode(errors="replace").decode()
