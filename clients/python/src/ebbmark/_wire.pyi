"""What the server answers. Made by tools/wire_types.py from the server's OpenAPI document; do not edit."""

from __future__ import annotations

from typing import Any, Literal, TypeAlias, TypedDict
from typing_extensions import NotRequired


Model: TypeAlias = Any


class Enqueued(TypedDict):
    id: str | None
    deduplicated: bool
    settled: NotRequired[bool]
    replaced: NotRequired[bool]
    code: NotRequired[str]
    detail: NotRequired[str]


class LeasedTask(TypedDict):
    topic: str
    id: str
    messageId: str | None
    payload: NotRequired[Any]
    payloadBase64: NotRequired[str]
    metadata: dict[str, str]
    priority: int
    attempt: int
    progress: NotRequired[Any]
    progressBase64: NotRequired[str]
    enqueuedAt: int
    leaseId: str
    leaseUntil: int


class Error(TypedDict):
    path: str
    message: str
    code: NotRequired[str]


class Problem(TypedDict):
    type: str
    title: str
    status: int
    code: str
    detail: str
    errors: NotRequired[list[Error]]


class Settled(TypedDict):
    leaseId: str
    ok: bool
    leaseUntil: NotRequired[int]
    code: NotRequired[str]
    detail: NotRequired[str]


class Attempt(TypedDict):
    attempt: int
    worker: str | None
    leasedAt: int
    endedAt: int | None
    outcome: Literal["done", "nack", "dead", "lapsed", "released", "cancelled"] | None
    reason: str | None


class Task(TypedDict):
    topic: str
    id: str
    messageId: str | None
    state: Literal["ready", "delayed", "leased", "done", "dead", "expired", "cancelled"]
    priority: int
    payload: NotRequired[Any]
    payloadBase64: NotRequired[str]
    metadata: dict[str, str]
    attempt: int
    maxAttempts: int
    attempts: list[Attempt]
    progress: NotRequired[Any]
    progressBase64: NotRequired[str]
    result: NotRequired[Any]
    resultBase64: NotRequired[str]
    enqueuedAt: int
    dueAt: int | None
    expiresAt: int | None
    leaseUntil: int | None
    settledAt: int | None
    reason: str | None
