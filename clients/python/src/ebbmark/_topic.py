"""A topic together with the types of its payloads and results."""

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Generic, TypeForm, TypeVar, overload

# Invariant. With type parameters, mypy infers covariance, and accepts any payload for any topic.
Payload = TypeVar("Payload", default=Any)
Result = TypeVar("Result", default=Any)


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
        # `A | B` is a `TypeForm`, but no `type`. One signature is not enough: mypy refuses it for `TypeForm[T] | None`.
        @overload
        def __init__(
            self, name: str, payload: type[Payload] | None = None, result: type[Result] | None = None
        ) -> None: ...
        @overload
        def __init__(self, name: str, payload: TypeForm[Payload] = ..., result: TypeForm[Result] = ...) -> None: ...
        def __init__(self, name: str, payload: object = None, result: object = None) -> None: ...

    def matches(self, name: str) -> bool:
        """Whether the topic with this name is this topic, or has this prefix."""
        return name.startswith(self.name[:-1]) if self.name.endswith("*") else name == self.name


type AnyTopic = str | Topic[Any, Any]


def as_topic(topic: AnyTopic) -> Topic[Any, Any]:
    return topic if isinstance(topic, Topic) else Topic(topic)
