"""Rebuilds typed values from JSON: the answers of the server, and the payloads and results of typed topics."""

import dataclasses
import enum
import json
import re
import sys
from collections import OrderedDict, defaultdict
from collections.abc import Collection, Iterable, Mapping, MutableMapping, MutableSequence, Sequence
from contextlib import suppress
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal, InvalidOperation
from functools import lru_cache
from itertools import cycle
from typing import Annotated, Any, Final, Literal, TypeAliasType, TypeVar, Union, get_args, get_origin, get_type_hints
from uuid import UUID

from ._errors import EbbmarkError, invalid
from ._json import decode_content, encode, encode_content

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_LAST_MS = 253_402_300_799_999
"""The end of the year 9999, where `datetime` ends."""
_LISTS = (list, Sequence, MutableSequence, Collection, Iterable)
_DICTS = (dict, Mapping, MutableMapping, OrderedDict, defaultdict)
_MASKED = b'"**********"'
"""Pydantic writes this in place of a secret."""


class Model:
    """The base of `ebbmark.models`. Their JSON has names in camel case, and times and durations in milliseconds."""


def time_of(milliseconds: float) -> datetime:
    return _EPOCH + timedelta(milliseconds=min(milliseconds, _LAST_MS))


def from_json(hint: Any, value: Any) -> Any:
    """Converts a JSON value to the type `hint`. Ignores fields that the type lacks, and does not validate.

    Raises TypeError or ValueError if a class cannot be built, for example because a field is missing.
    """
    if value is None or hint is None:
        return value
    hint = _unwrapped(hint)
    origin, arguments = get_origin(hint), get_args(hint)
    if origin is Union:
        return _first_that_fits(_members(hint), value)
    if origin in _LISTS and arguments and isinstance(value, list):
        return _items([arguments[0]], value)
    if (origin or hint) is tuple and isinstance(value, list):
        return tuple(_items([one for one in arguments if one is not ...], value))
    if origin in _DICTS and arguments and isinstance(value, dict):
        return _entries(arguments[0], arguments[1], value)
    if origin is Literal:
        return next((tag for tag in arguments if isinstance(tag, enum.Enum) and tag.value == value), value)
    if hasattr(origin, "__dataclass_fields__"):
        return _dataclass(hint, value)
    if hasattr(origin or hint, "__struct_fields__"):
        return sys.modules["msgspec"].json.decode(json.dumps(value), type=hint)
    return _instance(hint, value) if origin is None and isinstance(hint, type) else value


def encode_payload(hint: Any, value: object) -> bytes:
    """Encodes a payload as a JSON field. Raises QueueError `invalid-input` if `from_json` would fail or change it."""
    field = encode_content("payload", value)
    # A plain dict may stand in for a class, and leave fields to their defaults.
    is_stand_in = type(value) is dict and get_origin(_unwrapped(hint)) not in _DICTS
    if hint is None or is_stand_in or field.startswith(b'"payloadBase64"'):
        return field
    sent = json.loads(b"{%s}" % field)["payload"]
    rule = "a value that its topic's type rebuilds unchanged from JSON"
    try:
        rebuilt = from_json(hint, sent)
        if rebuilt == value or (_MASKED not in field and _json_of(rebuilt) == sent):
            return field
    except Exception as error:
        # Refuses the payload now. Otherwise each worker would get this error, until the task is a dead letter.
        example = "a value of the topic's class, whose fields have their declared types, imported at run time"
        raise invalid("/payload", f"this {type(value).__name__}", f"{rule} ({error!r})", example) from error
    example = "a class without a SecretStr, a one-way alias, or a constructor that changes its fields each time"
    raise invalid("/payload", f"this {type(value).__name__}", rule, example)


def _json_of(value: object) -> Any:
    return json.loads(encode(value, ""))


def _items(hints: list[Any], values: list[Any]) -> list[Any]:
    return [from_json(hints[index % len(hints)], value) for index, value in enumerate(values)] if hints else values


def _entries(key_hint: Any, hint: Any, values: dict[str, Any]) -> dict[Any, Any]:
    # Parses numeric keys, because JSON writes the key 17 as "17".
    key_hint = _unwrapped(key_hint)
    is_number = get_origin(key_hint) is None and isinstance(key_hint, type) and issubclass(key_hint, (int, float))
    return {
        from_json(key_hint, json.loads(key) if is_number else key): from_json(hint, value)
        for key, value in values.items()
    }


def _unwrapped(hint: Any) -> Any:
    """The type behind `NewType`, `Annotated`, `Final`, or the alias of a `type` statement."""
    origin: Any = get_origin(hint)
    if origin in (Annotated, Final):
        return _unwrapped(get_args(hint)[0])
    if isinstance(origin or hint, TypeAliasType):
        return _unwrapped(_bound(hint.__value__, _variables(hint)))
    return _unwrapped(hint.__supertype__) if hasattr(hint, "__supertype__") else hint


def _members(hint: Any) -> list[Any]:
    """The types of a union and of the unions in it, without None."""
    hint = _unwrapped(hint)
    if get_origin(hint) is Union:
        return [member for one in get_args(hint) for member in _members(one)]
    return [] if hint is type(None) else [hint]


def _first_that_fits(hints: list[Any], value: Any) -> Any:
    if type(value) in (dict, list):
        return _closest(hints, value)
    if type(value) in hints:
        return value
    if type(value) is int and float in hints:
        return float(value)
    if literals := [hint for hint in hints if value in _tags(hint)]:
        return from_json(literals[0], value)
    if date in hints:
        # Tries `datetime` last, because it also accepts the text of a plain date.
        hints = sorted(hints, key=lambda hint: hint is datetime)
    for hint in hints[:-1]:
        try:
            if (converted := from_json(hint, value)) is not value:
                return converted
        except TypeError, ValueError:
            continue
    return from_json(hints[-1], value)


def _closest(hints: list[Any], value: Any) -> Any:
    """Converts a JSON object or list to the best-fitting member of a union. `hints` lists the members."""
    if len(hints) > 1:
        hints = [hint for hint in hints if _has_shape(hint, value)] or hints
        # Tries the closest type first. A wrong class may accept the JSON too, as extra fields and tags are unchecked.
        hints = sorted(hints, key=lambda hint: _distance(hint, value))
    for hint in hints[:-1]:
        with suppress(TypeError, ValueError):
            # A plain container needs no conversion. Any other type that leaves the value as it is does not fit.
            if (converted := from_json(hint, value)) is not value or _is_plain(get_origin(hint) or hint):
                return converted
    return from_json(hints[-1], value)


def _is_plain(kind: Any) -> bool:
    return kind in (*_LISTS, *_DICTS) or _is_typed_dict(kind)


def _is_typed_dict(kind: Any) -> bool:
    """Whether this is a TypedDict. Unlike `typing.is_typeddict`, also accepts one from `typing_extensions`."""
    return hasattr(kind, "__required_keys__")


def _has_shape(hint: Any, value: Any) -> bool:
    """Whether the value has the JSON type (list, object, string or number) of `hint`. True for unknown hints."""
    kind = get_origin(hint) or hint
    if kind in (*_LISTS, tuple) or hasattr(kind, "_field_defaults"):
        return type(value) is list
    if kind in _DICTS or _is_typed_dict(kind) or hasattr(kind, "__dataclass_fields__"):
        return type(value) is dict
    if kind in (str, datetime, date, UUID, Decimal):
        return type(value) is str
    return kind not in (int, float, bool) or isinstance(value, (int, float))


def _distance(hint: Any, value: Any) -> tuple[int, int]:
    """Scores how badly a value fits a type; lower is better.

    Returns the number of wrong JSON types and wrong tags (`Literal` fields), and the number of missing or extra keys.
    """
    if len(members := _members(hint)) != 1:
        return min((_distance(member, value) for member in members), default=(0, 0))
    hint = members[0]
    if not _has_shape(hint, value):
        return int(value is not None), 0
    kind, arguments = get_origin(hint) or hint, [one for one in get_args(hint) if one is not ...]
    if kind in _DICTS:
        arguments, value = arguments[1:], value.values()
    elif kind not in (*_LISTS, tuple):
        return _class_distance(kind, value) if type(value) is dict else (0, 0)
    distances = list(map(_distance, cycle(arguments), value))
    return sum(wrong for wrong, _ in distances), sum(keys for _, keys in distances)


def _class_distance(kind: Any, value: Any) -> tuple[int, int]:
    tags: dict[str, list[Any]] = {}
    if hasattr(kind, "model_validate_json"):
        keys = {field.alias or name for name, field in kind.model_fields.items()}
    elif hasattr(kind, "__struct_fields__"):
        keys = set(kind.__struct_encode_fields__)
    elif hasattr(kind, "__dataclass_fields__"):
        fields = fields_of(kind) + fields_of(kind, init=False)
        keys = {key for _, key, _ in fields}
        tags = {key: allowed for _, key, hint in fields if (allowed := _tags(_unwrapped(hint)))}
    elif _is_typed_dict(kind):
        keys = kind.__required_keys__ | (kind.__optional_keys__ & value.keys())
        # Goes without tags if the TypedDict names types that are imported only under TYPE_CHECKING.
        with suppress(NameError):
            tags = {key: allowed for key, hint in get_type_hints(kind).items() if (allowed := _tags(_unwrapped(hint)))}
    else:
        return 0, 0
    return sum(key in value and value[key] not in allowed for key, allowed in tags.items()), len(keys ^ set(value))


def _tags(hint: Any) -> list[Any]:
    """The JSON values of a `Literal`. Other types have none."""
    return [getattr(tag, "value", tag) for tag in get_args(hint)] if get_origin(hint) is Literal else []


def _is_written_as_text(kind: Any, value: Any) -> bool:
    return kind in (datetime, date, UUID, Decimal) and isinstance(value, str)


def _instance(kind: Any, value: Any) -> Any:
    if kind is float:
        # The server writes 20.0 as 20.
        return float(value) if isinstance(value, int) else value
    if _is_written_as_text(kind, value):
        return _parse(kind, value)
    if kind is datetime:
        return time_of(value)
    if kind is timedelta:
        return timedelta(milliseconds=value)
    if issubclass(kind, enum.Enum):
        return kind(value)
    if hasattr(kind, "_field_defaults"):
        # JSON writes a named tuple as a list.
        hints = get_type_hints(kind)
        return kind(*_items([hints.get(name) for name in kind._fields], value))
    if hasattr(kind, "model_validate_json"):
        # Passes JSON text, because a strict pydantic model parses date strings only from JSON.
        return kind.model_validate_json(json.dumps(value))
    return _dataclass(kind, value) if hasattr(kind, "__dataclass_fields__") else value


def _parse(kind: Any, text: str) -> Any:
    if kind in (datetime, date):
        return kind.fromisoformat(text)
    try:
        return kind(text)
    except InvalidOperation:
        raise ValueError(f"{text!r} is not a decimal number") from None


def _dataclass(hint: Any, value: Any) -> Any:
    kind: Any = get_origin(hint) or hint
    if type(value) is not dict:
        raise TypeError(f"{kind.__name__} needs a JSON object, not {type(value).__name__}")
    instance = kind(**_arguments(hint, value))
    # Restores `init=False` fields to which the constructor has given another value, such as a new random id.
    for name in [field.name for field in dataclasses.fields(kind) if not field.init and field.name in value]:
        with suppress(EbbmarkError):
            if _json_of(getattr(instance, name, None)) != value[name]:
                object.__setattr__(instance, name, from_json(get_type_hints(kind)[name], value[name]))
    return instance


def _arguments(owner: Any, value: dict[str, Any]) -> dict[str, Any]:
    kind: Any = get_origin(owner) or owner
    is_answer = issubclass(kind, Model)
    return {
        name: from_json(_field_type(owner, name, hint), decode_content(key, value) if is_answer else value[key])
        for name, key, hint in fields_of(kind)
        if key in value or (is_answer and f"{key}Base64" in value)
    }


def _field_type(owner: Any, name: str, hint: Any) -> Any:
    """Binds a field's type variables in the class that declares it. A subclass may give `T` another meaning."""
    kind: Any = get_origin(owner) or owner
    if not hasattr(kind, "__orig_bases__"):
        return hint
    for base in kind.__dict__.get("__orig_bases__", kind.__bases__):
        if getattr(get_origin(base) or base, "__dataclass_fields__", {}).get(name) is kind.__dataclass_fields__[name]:
            return _field_type(_bound(base, _variables(owner)), name, hint)
    return _bound(hint, _variables(owner))


def _variables(hint: Any) -> dict[Any, Any]:
    """The values of the type variables of a generic type."""
    kind: Any = get_origin(hint) or hint
    parameters = getattr(kind, "__parameters__", ())
    return dict.fromkeys(parameters, object) | dict(zip(parameters, get_args(hint), strict=False))


def _bound(hint: Any, variables: dict[Any, Any]) -> Any:
    """Replaces the type variables in the type of a generic class's field."""
    if variables and get_origin(hint) is not None and getattr(hint, "__parameters__", None):
        return hint[tuple(variables.get(one, one) for one in hint.__parameters__)]
    return variables.get(hint) if isinstance(hint, TypeVar) else hint


@lru_cache(maxsize=1024)
def fields_of(kind: Any, init: bool = True) -> list[tuple[str, str, Any]]:
    """Returns name, JSON key and type of a dataclass's constructor fields; with `init=False`, of its other fields."""
    hints = get_type_hints(kind)
    names = [field.name for field in dataclasses.fields(kind) if field.init == init]
    return [(name, _api_name(name, hints[name]) if issubclass(kind, Model) else name, hints[name]) for name in names]


def _api_name(name: str, hint: Any) -> str:
    """Returns the API's name for a field. This is the inverse of `pythonName` in scripts/python/names.ts."""
    if name == "lease_time":
        return "leaseMs"
    return re.sub(r"_(.?)", lambda match: match[1].upper(), name) + ("Ms" if _has_duration(hint) else "")


def _has_duration(hint: Any) -> bool:
    return hint is timedelta or any(map(_has_duration, get_args(hint)))
