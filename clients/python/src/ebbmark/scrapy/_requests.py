"""Writes Scrapy's requests as tagged JSON, and reads them back as they were."""

import dataclasses
import sys
from collections.abc import Callable
from enum import Enum
from functools import cache, reduce
from types import MemberDescriptorType
from typing import Any

from scrapy import Item, Request, Spider
from scrapy.utils.request import request_from_dict

from .._tagged_json import TaggedJson

_PLAIN = Request("data:,")
_PLAIN_FIELDS = frozenset(dir(_PLAIN))
_LONGEST_LINK_TEXT = 10_000
"""Longer `link_text` in `meta` is cut. After an unclosed `<a>`, `CrawlSpider` puts the rest of the page there."""


class RequestCodec(TaggedJson):
    """Extends tagged JSON with item classes, enums and named tuples. It never imports a module that a payload names."""

    def __init__(self, spider: Spider) -> None:
        self._spider = spider
        self._names: dict[object, str] = {}
        """Caches the names of callbacks. Scrapy would search all methods of the spider each time."""

    def write(self, request: Request) -> Any:
        """Encodes a request. Raises TypeError for an unsupported value, ValueError for a non-method callback."""
        values: dict[str, Any] = {}
        for name in Request.attributes:
            value = getattr(request, name)
            if name == "url" or value != getattr(_PLAIN, name):
                values[name] = value
        for name in ("callback", "errback"):
            if callable(value := values.get(name)):
                values[name] = self._name_of(request, name, value)
        if isinstance(text := request.meta.get("link_text"), str) and len(text) > _LONGEST_LINK_TEXT:
            values["meta"] = {**request.meta, "link_text": text[:_LONGEST_LINK_TEXT]}
        values["id"] = request.id
        if "headers" in values:
            values["headers"] = dict(request.headers)
        if type(request) is not Request:
            values["_class"] = _path_of(type(request))
        # Saves the fields that a subclass or the spider has added. Few subclasses list theirs in `attributes`.
        if own := {name: field for name, field in _fields_of(request).items() if name not in _PLAIN_FIELDS}:
            values["_fields"] = own
        return self.pack(values)

    def read(self, payload: Any) -> Request:
        """Decodes a request. Raises ValueError or another error for an unknown callback or a malformed payload."""
        values = self.unpack(payload)
        kind = _class_at(values.pop("_class")) if "_class" in values else Request
        if not issubclass(kind, Request):
            raise ValueError(f"{kind} is no request")
        request = request_from_dict(values, spider=self._spider)
        if kind is not Request:
            # Bypasses the subclass's constructor, which would convert its arguments again, and reset its own fields.
            plain, request = request, kind.__new__(kind)
            Request.__init__(request, **{name: getattr(plain, name) for name in Request.attributes})
            request._id = plain.id
        _set_fields(request, values.get("_fields", {}))
        return request

    def split_object(self, value: Any) -> list[Any] | None:
        kind: Any = value.__class__
        state: Any
        if issubclass(kind, Enum):
            state = value.value
        elif _is_named_tuple(kind):
            state = list(value)
        elif _is_model(kind):
            state = value.__getstate__()
        elif _is_item(kind):
            state = _fields_of(value)
        else:
            return None
        return [_path_of(kind), state]

    def join_object(self, parts: list[Any]) -> Any:
        path, state = parts
        kind: Any = _class_at(path)
        if _is_named_tuple(kind):
            return kind._make(state)
        if issubclass(kind, Enum):
            return kind(state)
        if not _is_model(kind) and not _is_item(kind):
            raise ValueError(f"{path} is no item class")
        # Bypasses constructors, setters and hooks such as `model_post_init`, which would reset or convert fields again.
        value: Any = object.__new__(kind)  # pyright: ignore[reportUnknownVariableType]
        if _is_model(kind):
            value.__setstate__(state)
        else:
            _set_fields(value, state)
        return value

    def _name_of(self, request: Request, name: str, method: Callable[..., Any]) -> str:
        function = getattr(method, "__func__", method)
        if function not in self._names:
            self._names[function] = request.to_dict(spider=self._spider)[name]
        return self._names[function]


def _fields_of(value: object) -> dict[str, Any]:
    """What an object stores in its slots and its `__dict__`."""
    kind: type = type(value)
    slots = {name: getattr(value, name) for name in _own_slots(kind) if hasattr(value, name)}
    return {**slots, **getattr(value, "__dict__", {})}


def _set_fields(value: object, fields: dict[str, Any]) -> None:
    kind: type = type(value)
    for name, field in fields.items():
        if name in _own_slots(kind):
            object.__setattr__(value, name, field)
        else:
            vars(value)[name] = field


@cache
def _own_slots(kind: type) -> list[str]:
    members = (item for base in kind.__mro__ if base not in Request.__mro__ for item in vars(base).items())
    return [name for name, member in members if isinstance(member, MemberDescriptorType)]


def _is_named_tuple(kind: Any) -> bool:
    return hasattr(kind, "_fields") and issubclass(kind, tuple)


def _is_model(kind: Any) -> bool:
    return hasattr(kind, "__pydantic_fields__") and hasattr(kind, "model_construct")


def _is_item(kind: Any) -> bool:
    """Whether a class is an `Item`, a dataclass, or a class of attrs."""
    if issubclass(kind, (list, dict, set, tuple)):
        return False  # Its elements are not among its fields.
    return dataclasses.is_dataclass(kind) or hasattr(kind, "__attrs_attrs__") or issubclass(kind, Item)


def _path_of(kind: type) -> str:
    if "<locals>" in kind.__qualname__:
        raise TypeError(f"the class {kind.__qualname__} is defined in a function; define it at the top of a module")
    return f"{kind.__module__}:{kind.__qualname__}"


def _class_at(path: str) -> type:
    module, _, name = path.partition(":")
    if module not in sys.modules:
        raise ValueError(f"the module of {path} is not loaded; import it at the top of the spider's module")
    found: Any = reduce(getattr, name.split("."), sys.modules[module])
    if not isinstance(found, type):
        raise ValueError(f"{path} is no class")
    return found
