"""Tagged JSON: Python's values as JSON that comes back from the queue with the same types and contents.

The server reads JSON as JavaScript does. It refuses large integers, turns 1.0 into 1, and sorts keys that are numbers.
Such values, and those that JSON lacks, become an object with one tag, such as `{"$date": "2026-01-31"}`.
The adapters use this and not pickle: a program that can publish must not be able to run code in the workers.
"""

import json
import math
from collections import Counter, OrderedDict, deque
from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from functools import partial
from pathlib import Path
from typing import Any, cast
from uuid import UUID
from zoneinfo import ZoneInfo

_LARGEST_INTEGER = 2**53 - 1
_FOLD = "fold"
_REFUSED_KEYS = ("__proto__", "constructor")

_Convert = Callable[[Any], Any]


def _items(mapping: Any) -> list[list[Any]]:
    return [list(item) for item in mapping.items()]


def _sorted(values: Any) -> list[Any]:
    """Sorts the members of a set, so that equal sets get the same JSON in each process."""
    return sorted(values, key=repr)


def _write_moment(value: datetime | time) -> str:
    """Writes ISO 8601, then the name of the time zone, then a mark for the second of two equal local times."""
    zone = value.tzinfo.key if isinstance(value.tzinfo, ZoneInfo) else None
    return " ".join(filter(None, [value.isoformat(), zone, _FOLD if value.fold else None]))


def _read_moment(kind: type[datetime] | type[time], text: str) -> datetime | time:
    moment, _, zone = text.removesuffix(f" {_FOLD}").partition(" ")
    value = kind.fromisoformat(moment).replace(fold=int(text.endswith(f" {_FOLD}")))
    return value.replace(tzinfo=ZoneInfo(zone)) if zone else value


_TYPES: dict[type, tuple[str, _Convert, _Convert]] = {
    int: ("$int", str, int),
    float: ("$float", repr, float),
    str: ("$str", json.dumps, json.loads),
    bytes: ("$bytes", lambda value: value.decode("latin-1"), lambda text: text.encode("latin-1")),
    dict: ("$dict", _items, dict),
    OrderedDict: ("$OrderedDict", _items, OrderedDict),
    Counter: ("$Counter", dict, Counter),
    tuple: ("$tuple", list, tuple),
    set: ("$set", _sorted, set),
    frozenset: ("$frozenset", _sorted, frozenset),
    deque: ("$deque", lambda value: [list(value), value.maxlen], lambda parts: deque[Any](*parts)),
    datetime: ("$datetime", _write_moment, partial(_read_moment, datetime)),
    date: ("$date", date.isoformat, date.fromisoformat),
    time: ("$time", _write_moment, partial(_read_moment, time)),
    timedelta: ("$timedelta", lambda v: [v.days, v.seconds, v.microseconds], lambda parts: timedelta(*parts)),
    Decimal: ("$Decimal", str, Decimal),
    UUID: ("$UUID", str, UUID),
    type(Path()): ("$Path", str, Path),
}
"""For each type: its tag, a function that makes a simpler value, and the inverse."""
_READERS = {tag: read for tag, _, read in _TYPES.values()}
_BASES: dict[type, _Convert] = {str: str.__str__, int: int.__int__, float: float.__float__, bytes: bytes}


class TaggedJson:
    """Converts values to and from tagged JSON. A subclass can add types under the tag `$object`."""

    def pack(self, value: Any) -> Any:
        """Converts a value to tagged JSON. Raises TypeError for a type that is not supported."""
        kind: type = value.__class__
        if value is None or kind is bool or _is_exact(kind, value):
            return value
        if kind is list:
            return [self.pack(item) for item in value]
        if kind is dict and all(map(_is_plain_key, value)):
            return {key: self.pack(item) for key, item in value.items()}
        if kind in _TYPES:
            tag, write, _ = _TYPES[kind]
            return {tag: self.pack(write(value))}
        if (parts := self.split_object(value)) is not None:
            return {"$object": self.pack(parts)}
        for base, convert in _BASES.items():
            # Packs a subclass as its base type. For example, lxml returns the text of a link as a subclass of str.
            if isinstance(value, base):
                return self.pack(convert(value))
        raise TypeError(f"the {kind.__name__} {value!r:.80} is no plain value, such as a text, a date or a dict")

    def unpack(self, value: Any) -> Any:
        """Reverses `pack`. Raises ValueError or another error for malformed input."""
        if isinstance(value, list):
            return [self.unpack(item) for item in value]  # pyright: ignore[reportUnknownVariableType]
        if not isinstance(value, dict):
            return value
        items = {key: self.unpack(item) for key, item in cast("dict[str, Any]", value).items()}
        tag = next(iter(items), "")
        if tag == "$object":
            return self.join_object(items[tag])
        return _READERS[tag](items[tag]) if tag in _READERS else items

    def split_object(self, value: Any) -> list[Any] | None:
        """The parts of an object, or None if its type is not supported."""
        return None

    def join_object(self, parts: list[Any]) -> Any:
        raise ValueError("objects are not supported")


def _is_exact(kind: type, value: Any) -> bool:
    """Whether the queue returns this text or number unchanged."""
    if kind is str:
        # UTF-8 cannot hold half a surrogate pair.
        return bool(value.isascii() or value.encode(errors="replace").decode() == value)
    if kind is int:
        return bool(abs(value) <= _LARGEST_INTEGER)
    return kind is float and math.isfinite(value) and not value.is_integer()


def _is_plain_key(key: Any) -> bool:
    is_text = key.__class__ is str and _is_exact(str, key)
    return is_text and not (key.startswith("$") or key.isdigit() or key in _REFUSED_KEYS)
