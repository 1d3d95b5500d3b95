"""Rebuilds typed values from JSON: the answers of the server, and the payloads and results of typed topics."""

from __future__ import annotations

import dataclasses
import enum
import json
import re
import sys
import types
from collections.abc import Mapping, Sequence
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal, InvalidOperation
from functools import lru_cache
from typing import Any, Union, get_args, get_origin, get_type_hints
from uuid import UUID

from ._json import decode_content

_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
_LAST_MS = 253_402_300_799_999
"""The end of the year 9999, where `datetime` ends."""


class Model:
    """The base of `ebbmark.models`. Their JSON has names in camel case, and times and durations in milliseconds."""


def time_of(milliseconds: float) -> datetime:
    return _EPOCH + timedelta(milliseconds=min(milliseconds, _LAST_MS))


def from_json(hint: Any, value: Any) -> Any:
    """The value of this type that the JSON stands for. Ignores fields that the type lacks, and does not validate.

    Raises TypeError or ValueError if a class cannot be built, for example because a field is missing.
    """
    if value is None or hint is None:
        return value
    origin, arguments = get_origin(hint), get_args(hint)
    if origin in (Union, types.UnionType):
        return _first_that_fits([one for one in arguments if one is not type(None)], value)
    if origin in (list, Sequence) and arguments and isinstance(value, list):
        return _items([arguments[0]], value)
    if origin is tuple and isinstance(value, list):
        return tuple(_items([one for one in arguments if one is not ...], value))
    if origin in (dict, Mapping) and arguments and isinstance(value, dict):
        return _values(arguments[1], value)
    return _instance(hint, value) if origin is None and isinstance(hint, type) else value


def _items(hints: list[Any], values: list[Any]) -> list[Any]:
    return [from_json(hints[index % len(hints)], value) for index, value in enumerate(values)] if hints else values


def _values(hint: Any, values: dict[str, Any]) -> dict[str, Any]:
    return {key: from_json(hint, value) for key, value in values.items()}


def _first_that_fits(hints: list[Any], value: Any) -> Any:
    if type(value) in hints:
        return value
    for hint in hints[:-1]:
        try:
            if (converted := from_json(hint, value)) is not value:
                return converted
        except (TypeError, ValueError):
            continue
    return from_json(hints[-1], value)


def _instance(kind: Any, value: Any) -> Any:
    if kind is float:
        # The server writes 20.0 as 20.
        return float(value) if isinstance(value, int) else value
    if kind in (datetime, date, UUID, Decimal) and isinstance(value, str):
        return _parse(kind, value)
    if kind is datetime:
        return time_of(value)
    if kind is timedelta:
        return timedelta(milliseconds=value)
    if issubclass(kind, enum.Enum):
        return kind(value)
    if hasattr(kind, "model_validate_json"):
        # A strict model takes the text of a date only from JSON.
        return kind.model_validate_json(json.dumps(value))
    if hasattr(kind, "__struct_fields__"):
        return sys.modules["msgspec"].convert(value, kind)
    return _dataclass(kind, value) if hasattr(kind, "__dataclass_fields__") else value


def _parse(kind: Any, text: str) -> Any:
    if kind in (datetime, date):
        # JavaScript writes a Z, which Python 3.10 does not read.
        return kind.fromisoformat(re.sub("Z$", "+00:00", text))
    try:
        return kind(text)
    except InvalidOperation:
        raise ValueError(f"{text!r} is not a decimal number") from None


def _dataclass(kind: Any, value: Any) -> Any:
    if type(value) is not dict:
        raise TypeError(f"{kind.__name__} needs a JSON object, not {type(value).__name__}")
    return kind(**_arguments(kind, value))


def _arguments(kind: Any, value: dict[str, Any]) -> dict[str, Any]:
    return {
        name: from_json(hint, decode_content(key, value))
        for name, key, hint in fields_of(kind)
        if key in value or f"{key}Base64" in value
    }


@lru_cache(maxsize=1024)
def fields_of(kind: Any) -> list[tuple[str, str, Any]]:
    """The fields of a dataclass: name, key in JSON, and type."""
    hints = get_type_hints(kind)
    names = [field.name for field in dataclasses.fields(kind) if field.init]
    return [(name, _api_name(name, hints[name]) if issubclass(kind, Model) else name, hints[name]) for name in names]


def _api_name(name: str, hint: Any) -> str:
    """The inverse of `pythonName` in scripts/python/names.ts."""
    if name == "lease_time":
        return "leaseMs"
    return re.sub(r"_(.?)", lambda match: match[1].upper(), name) + ("Ms" if _has_duration(hint) else "")


def _has_duration(hint: Any) -> bool:
    return hint is timedelta or any(map(_has_duration, get_args(hint)))
