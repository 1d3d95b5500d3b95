"""Writes Scrapy's requests as tagged JSON, and reads them back as they were."""

from __future__ import annotations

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


class RequestCodec(TaggedJson):
    """Adds the classes that Scrapy takes as items, enums and named tuples. It never imports a module for a payload."""

    def __init__(self, spider: Spider) -> None:
        self._spider = spider
        self._names: dict[object, str] = {}
        """The names of callbacks. Scrapy would look through all methods of the spider each time."""

    def write(self, request: Request) -> Any:
        """Raises TypeError for a value that is not supported, and ValueError for a callback that is no method."""
        values: dict[str, Any] = {}
        for name in Request.attributes:
            value = getattr(request, name)
            if value != getattr(_PLAIN, name):
                values[name] = value
        for name in ("callback", "errback"):
            if callable(value := values.get(name)):
                values[name] = self._name_of(request, name, value)
        if "headers" in values:
            values["headers"] = dict(request.headers)
        if type(request) is not Request:
            values["_class"] = _path_of(type(request))
        if own := _own_fields(request):
            values["_fields"] = own
        return self.pack(values)

    def read(self, payload: Any) -> Request:
        """Raises ValueError or another error if the spider has no such callback, or the payload is no request."""
        values = self.unpack(payload)
        kind = _class_at(values.pop("_class")) if "_class" in values else Request
        if not issubclass(kind, Request):
            raise ValueError(f"{kind} is no request")
        request = request_from_dict(values, spider=self._spider)
        if kind is not Request:
            # The subclass's constructor would change its arguments a second time, and reset its own fields.
            plain, request = request, kind.__new__(kind)
            Request.__init__(request, **{name: getattr(plain, name) for name in Request.attributes})
        for name, field in values.get("_fields", {}).items():
            object.__setattr__(request, name, field)
        return request

    def split_object(self, value: Any) -> list[Any] | None:
        kind: Any = value.__class__
        state: Any
        if issubclass(kind, Enum):
            state = value.value
        elif issubclass(kind, Item):
            state = dict(value)
        elif _is_named_tuple(kind):
            state = list(value)
        elif _is_model(kind):
            state = [dict(value), value.model_fields_set, value.__pydantic_private__]
        elif (names := _field_names(kind)) is not None:
            state = {name: getattr(value, name) for name in names if hasattr(value, name)}
            state.update(getattr(value, "__dict__", {}))
        else:
            return None
        return [_path_of(kind), state]

    def join_object(self, parts: list[Any]) -> Any:
        path, state = parts
        kind: Any = _class_at(path)
        if _is_named_tuple(kind):
            return kind._make(state)
        if _is_model(kind):
            model = kind.model_construct(state[1], **state[0])
            object.__setattr__(model, "__pydantic_private__", state[2])
            return model
        if _field_names(kind) is not None and not issubclass(kind, Enum):
            # A constructor would convert or validate the fields a second time.
            value: Any = object.__new__(kind)  # pyright: ignore[reportUnknownVariableType]
            for name, field in state.items():
                object.__setattr__(value, name, field)
            return value
        if issubclass(kind, (Enum, Item)):
            return kind(state)
        raise ValueError(f"{path} is no item class")

    def _name_of(self, request: Request, name: str, method: Callable[..., Any]) -> str:
        function = getattr(method, "__func__", method)
        if function not in self._names:
            self._names[function] = request.to_dict(spider=self._spider)[name]
        return self._names[function]


def _own_fields(request: Request) -> dict[str, Any]:
    """The fields that a subclass or the spider has added. Few subclasses list theirs in `attributes`."""
    kind: type = type(request)
    names = (*_own_slots(kind), *getattr(request, "__dict__", ()))
    return {name: getattr(request, name) for name in names if name not in _PLAIN_FIELDS and hasattr(request, name)}


@cache
def _own_slots(kind: type) -> list[str]:
    members = (item for base in kind.__mro__ if base not in Request.__mro__ for item in vars(base).items())
    return [name for name, member in members if isinstance(member, MemberDescriptorType)]


def _is_named_tuple(kind: Any) -> bool:
    return hasattr(kind, "_fields") and issubclass(kind, tuple)


def _is_model(kind: Any) -> bool:
    return hasattr(kind, "__pydantic_fields__") and hasattr(kind, "model_construct")


def _field_names(kind: Any) -> list[str] | None:
    """The fields of a dataclass, or of a class of attrs."""
    fields = dataclasses.fields(kind) if dataclasses.is_dataclass(kind) else getattr(kind, "__attrs_attrs__", None)
    return None if fields is None else [field.name for field in fields]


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
