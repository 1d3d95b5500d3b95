"""The JSON that publishers and subscribers read.

Generated from the table of operations by `npm run generate:python`. Do not edit.
"""

from typing import Any, Literal, NotRequired, TypedDict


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
    maxAttempts: int
    maxRunMs: NotRequired[int]
    lapses: NotRequired[int]
    progress: NotRequired[Any]
    progressBase64: NotRequired[str]
    enqueuedAt: int
    leaseId: str
    leaseUntil: int


class Settled(TypedDict):
    leaseId: str
    ok: bool
    leaseUntil: NotRequired[int]
    maxRunMs: NotRequired[int]
    cause: NotRequired[Literal["cancelled", "purged", "timed-out", "aborted", "lease-lost"]]
    code: NotRequired[str]
    detail: NotRequired[str]
