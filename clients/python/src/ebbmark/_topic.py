"""A topic together with the types of its payloads and results."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Generic, TypeAlias, TypeVar, overload

if TYPE_CHECKING:
    # Defaults let untyped code pass strict checks. The standard library has them from Python 3.13 on.
    import typing_extensions

    Payload = typing_extensions.TypeVar("Payload", default=Any)
    Result = typing_extensions.TypeVar("Result", default=Any)
else:
    Payload = TypeVar("Payload")
    Result = TypeVar("Result")


@dataclass(frozen=True)
class Topic(Generic[Payload, Result]):
    """Stands in for the name of a topic or a prefix, and tells type checkers its types.

    welcome = Topic("mail/welcome", payload=Mail, result=Receipt)

    The client rebuilds dataclasses, pydantic models, msgspec structs, enums and dates from their JSON, also inside
    lists and dicts. It does not validate other types: a `TypedDict` or `list[str]` only informs the type checker.
    """

    name: str
    payload: type[Payload] | None = None
    result: type[Result] | None = None

    if TYPE_CHECKING:
        # `A | B` is a `TypeForm`, but no `type`. The first signature serves type checkers that lack `TypeForm`.
        @overload
        def __init__(
            self, name: str, payload: type[Payload] | None = None, result: type[Result] | None = None
        ) -> None: ...
        @overload
        def __init__(
            self,
            name: str,
            payload: typing_extensions.TypeForm[Payload] = ...,
            result: typing_extensions.TypeForm[Result] = ...,
        ) -> None: ...
        def __init__(self, name: str, payload: object = None, result: object = None) -> None: ...

    def matches(self, name: str) -> bool:
        """Whether the topic with this name is this topic, or has this prefix."""
        return name.startswith(self.name[:-1]) if self.name.endswith("*") else name == self.name


AnyTopic: TypeAlias = str | Topic[Any, Any]


def as_topic(topic: AnyTopic) -> Topic[Any, Any]:
    return topic if isinstance(topic, Topic) else Topic(topic)
