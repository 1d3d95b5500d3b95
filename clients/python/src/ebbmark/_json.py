"""Encodes the caller's values as JSON, and reports the path of a value that cannot be encoded."""

import base64
import dataclasses
import enum
import json
import math
import re
import sys
from collections.abc import Mapping
from datetime import date, datetime, timedelta
from decimal import Decimal
from typing import Any, cast
from uuid import UUID

from ._errors import QueueError, invalid

type Duration = float | timedelta
"""Seconds, or a timedelta."""

_LONG_NUMBER = re.compile(r"\d{16}")


def encode(value: object, path: str) -> bytes:
    """The JSON text of a value. Dataclasses, pydantic models and msgspec structs are written as objects.

    Dates, UUIDs and decimals are written as text.

    Raises QueueError `invalid-input` with the path of the first value that cannot be encoded.
    """
    try:
        text = json.dumps(value, default=_plain, allow_nan=False, ensure_ascii=False, separators=(",", ":"))
        encoded = text.encode()
    except Exception as error:
        raise _issue_at(value, path, 0) or invalid(path, str(error), "a JSON value", '{"n": 1}') from None
    if _LONG_NUMBER.search(text) and (issue := _issue_at(value, path, 0)):
        raise issue
    return encoded


def encode_content(name: str, value: object) -> bytes:
    """Encodes a payload, a result or a progress position as the JSON field `name`; bytes as `nameBase64`."""
    if isinstance(value, (bytes, bytearray, memoryview)):
        return f'"{name}Base64":"'.encode() + base64.b64encode(value) + b'"'
    return f'"{name}":'.encode() + encode(value, f"/{name}")


def decode_content(name: str, task: Mapping[str, Any]) -> Any:
    """The payload, the result or the progress of a task: a JSON value, or bytes."""
    data = task.get(f"{name}Base64")
    return task.get(name) if data is None else base64.b64decode(data)


def encode_fields(**fields: object) -> bytes:
    """Encodes the fields that are not None as members of a JSON object: no braces, and a comma after each."""
    given = {name: value for name, value in fields.items() if value is not None}
    return encode(given, "input")[1:-1] + b"," if given else b""


def milliseconds(value: object, path: str) -> int | None:
    """Converts seconds or a timedelta to whole milliseconds."""
    if value is None:
        return None
    return round(seconds(value, path) * 1000)


def in_seconds(duration: Duration) -> float:
    """Like `seconds`, but accepts any number, such as the negative rest of a deadline."""
    return duration.total_seconds() if isinstance(duration, timedelta) else float(duration)


def seconds(value: object, path: str) -> float:
    number = value.total_seconds() if isinstance(value, timedelta) else value
    if isinstance(number, (int, float)) and not isinstance(number, bool) and 0 <= number < math.inf:
        return number
    raise invalid(path, repr(value), "a number of seconds or a timedelta, 0 or more", "1.5")


def timestamp(value: datetime | None, path: str) -> int | None:
    """Converts a datetime to milliseconds since the Unix epoch."""
    if value is None or isinstance(value, datetime):
        return None if value is None else round(value.timestamp() * 1000)
    raise invalid(path, repr(value), "a datetime", "datetime.now(UTC) + timedelta(hours=1)")


def _plain(value: object) -> object:
    """Converts an object that `json` cannot encode to a value that it can. Raises TypeError for unknown types."""
    if isinstance(value, Mapping):
        return dict(cast("Mapping[object, object]", value))
    if isinstance(value, enum.Enum):
        return value.value
    if isinstance(value, date):
        return value.isoformat()
    if isinstance(value, (UUID, Decimal)):
        return str(value)
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    if callable(dump := getattr(value, "model_dump", None)) and not isinstance(value, type):
        return dump(mode="json", by_alias=True, round_trip=True)
    if hasattr(value, "__struct_fields__") and not isinstance(value, type):
        return sys.modules["msgspec"].to_builtins(value)
    raise TypeError(f"{type(value).__name__} has no JSON text")


def _issue_at(value: object, path: str, depth: int) -> QueueError | None:
    try:
        return _first_issue(value, path, depth)
    except Exception as error:
        # Catches everything, because a value's serializer is user code.
        rule = f"a JSON value ({error!s:.200})"
        return invalid(path, f"a value that raises {type(error).__name__}", rule, '{"n": 1}')


def _first_issue(value: object, path: str, depth: int) -> QueueError | None:
    if value is None or isinstance(value, bool):
        return None
    if isinstance(value, str):
        return _text_issue(value, path)
    if isinstance(value, int):
        # The server reads numbers as 64-bit floats, and writes those from 1e21 on with an exponent.
        is_exact = abs(value) < 10**21 and Decimal(repr(float(value))) == value
        return (
            None if is_exact else invalid(path, str(value), "an integer that a float can hold", f'"{value}", as a text')
        )
    if isinstance(value, float):
        return None if math.isfinite(value) else invalid(path, str(value), "a number of JSON", "null")
    if depth > 200:
        return invalid(path, "…", "a value without cycles, nested at most 200 deep", '{"n": 1}')
    if isinstance(value, Mapping):
        for key, item in cast("Mapping[Any, object]", value).items():
            if key is not None and not isinstance(key, (str, int, float)):
                return invalid(path, repr(key), "a key of a JSON object", '{"a,b": 1} in place of {("a", "b"): 1}')
            if issue := _text_issue(str(key), path) or _issue_at(item, f"{path}/{key}", depth + 1):
                return issue
        return None
    if isinstance(value, (list, tuple)):
        items = enumerate(cast("list[object]", value))
        return next((issue for at, item in items if (issue := _issue_at(item, f"{path}/{at}", depth + 1))), None)
    try:
        return _first_issue(_plain(value), path, depth + 1)
    except TypeError:
        example = "base64.b64encode(data).decode()" if isinstance(value, (bytes, bytearray, memoryview)) else '{"n": 1}'
        return invalid(path, f"{repr(value)[:50]} ({type(value).__name__})", "a JSON value", example)


def _text_issue(text: str, path: str) -> QueueError | None:
    try:
        text.encode()
    except UnicodeEncodeError:
        return invalid(path, ascii(text), "text that UTF-8 can hold (it has half a surrogate pair)", '"é"')
    return None
