"""One call of the API, as the generated methods describe it, and its form in HTTP."""

import base64
import enum
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Final
from urllib.parse import quote, urlencode
from uuid import uuid4

from ._convert import Model, fields_of
from ._errors import invalid
from ._json import Duration, encode, milliseconds, seconds, timestamp
from ._topic import AnyTopic, Topic

_BULK_SECONDS = 600.0
"""How long a bulk call may take. A purge or a redrive may process millions of tasks."""


class Unset(enum.Enum):
    """The default of an option for which None is a value."""

    UNSET = enum.auto()


UNSET: Final = Unset.UNSET
_NULL = object()


def nullable(value: object) -> object:
    """Marks an option whose None goes to the server as null. `Call` omits any other None."""
    return _NULL if value is None else None if value is UNSET else value


@dataclass(frozen=True)
class Call:
    method: str
    path: str
    """Has `{}` in place of each parameter."""
    params: Sequence[AnyTopic] = ()
    query: Mapping[str, object] = field(default_factory=dict[str, object])
    body: Mapping[str, object] | None = None
    wait: Duration | None = None
    """How long the server may wait for an event before it answers."""
    is_bulk: bool = False
    is_repeatable: bool = True
    """Whether the client may repeat the call after a lost answer."""
    content: bytes | None = field(init=False)
    """The encoded body."""

    def __post_init__(self) -> None:
        """Encodes the body, and makes a missing idempotency key. Raises QueueError `invalid-input`.

        This happens on the caller's thread, because a payload's serializer is user code and could block the engine.
        """
        if self.query.get("idempotencyKey", "") is None:
            object.__setattr__(self, "query", {**self.query, "idempotencyKey": str(uuid4())})
        object.__setattr__(self, "content", None if self.body is None else encode(_fields(self.body), ""))

    def target(self) -> str:
        """The path with its query. Raises QueueError `invalid-input`."""
        path = self.path.format(*map(_segment, self.params))
        fields = _fields(self.query).items()
        query = urlencode({key: str(value).lower() if isinstance(value, bool) else value for key, value in fields})
        return f"{path}?{query}" if query else path

    def wait_seconds(self) -> float:
        return _BULK_SECONDS if self.is_bulk else seconds(self.wait or 0, "wait")


def _segment(param: AnyTopic) -> str:
    name = param.name if isinstance(param, Topic) else param
    if not isinstance(name, str) or not name:
        raise invalid("argument", repr(name), "a name or an id", '"mail/welcome"')
    return quote(name, safe="", errors="surrogatepass")


def _fields(fields: Mapping[str, object]) -> dict[str, object]:
    converted: dict[str, object] = {}
    for key, value in fields.items():
        if isinstance(value, (bytes, bytearray)):
            converted[f"{key}Base64"] = base64.b64encode(value).decode()
        elif value is not None:
            converted[key] = _value(key, value)
    return converted


def _value(key: str, value: object) -> object:
    if value is _NULL:
        return None
    if key.endswith("Ms"):
        return milliseconds(value, key)
    if key == "payload":
        return value
    if isinstance(value, enum.Enum):
        return value.value
    if isinstance(value, datetime):
        return timestamp(value, key)
    if isinstance(value, Model):
        kind: type = type(value)
        return _fields({key: getattr(value, name) for name, key, _ in fields_of(kind)})
    return value.name if isinstance(value, Topic) else value
