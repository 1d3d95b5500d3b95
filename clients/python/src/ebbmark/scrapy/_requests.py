"""Writes Scrapy's requests as JSON, and reads them back exactly as they were.

JSON, not pickle: a program that can publish to the queue must not be able to run code in the spiders.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, cast

from scrapy import Request, Spider
from scrapy.utils.request import request_from_dict

_PLAIN = Request("data:,")
_SAME = (str, bool, int, float, type(None))


class NoJson(Exception):
    """A request has a value that JSON cannot give back as it was."""


class Form:
    def __init__(self, spider: Spider) -> None:
        self._spider = spider
        self._names: dict[object, str] = {}
        """Of callbacks. Scrapy would look through all methods of the spider each time."""

    def write(self, request: Request) -> dict[str, Any]:
        """Raises NoJson."""
        values: dict[str, Any] = {}
        is_plain = type(request) is Request
        for name in request.attributes:
            value = getattr(request, name)
            if not is_plain or value != getattr(_PLAIN, name):
                values[name] = value
        for name in ("callback", "errback"):
            if callable(value := values.get(name)):
                values[name] = self._name_of(request, name, value)
        if "headers" in values:
            values["headers"] = dict(request.headers)
        if not is_plain:
            values["_class"] = f"{type(request).__module__}.{type(request).__qualname__}"
        return {name: _pack(value) for name, value in values.items()}

    def read(self, values: Any) -> Request:
        """Raises ValueError or another error if the spider has no such callback, or the payload is no request."""
        return request_from_dict({name: _unpack(value) for name, value in values.items()}, spider=self._spider)

    def _name_of(self, request: Request, name: str, method: Callable[..., Any]) -> str:
        function = getattr(method, "__func__", method)
        if function not in self._names:
            try:
                self._names[function] = request.to_dict(spider=self._spider)[name]
            except ValueError as error:
                raise NoJson(str(error)) from None
        return self._names[function]


def _pack(value: Any) -> Any:
    kind = value.__class__
    if kind in _SAME:
        return value
    if kind is bytes:
        return {"$bytes": value.decode("latin-1")}
    if kind is list:
        return [_pack(item) for item in value]
    if kind is tuple:
        return {"$tuple": [_pack(item) for item in value]}
    if kind is dict:
        items = cast("dict[Any, Any]", value)
        if all(type(key) is str and not key.startswith("$") for key in items):
            return {key: _pack(item) for key, item in items.items()}
        # Headers have bytes for keys, and people may count by numbers.
        return {"$items": [[_pack(key), _pack(item)] for key, item in items.items()]}
    raise NoJson(f"{kind.__name__} {value!r:.80} has no JSON text")


def _unpack(value: Any) -> Any:
    if isinstance(value, list):
        return [_unpack(item) for item in value]  # pyright: ignore[reportUnknownVariableType]
    if not isinstance(value, dict):
        return value
    items = cast("dict[str, Any]", value)
    if "$bytes" in items:
        return items["$bytes"].encode("latin-1")
    if "$tuple" in items:
        return tuple(_unpack(item) for item in items["$tuple"])
    if "$items" in items:
        return {_unpack(key): _unpack(item) for key, item in items["$items"]}
    return {key: _unpack(item) for key, item in items.items()}
