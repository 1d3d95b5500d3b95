"""The errors of this package, and predicates that classify them, for example as transient."""

from collections.abc import Sequence
from datetime import timedelta
from typing import NamedTuple

lazy from .models import AttemptError


class EbbmarkError(Exception):
    """The base of all errors of this package."""


class Issue(NamedTuple):
    """One validation error."""

    path: str
    """A JSON pointer to the invalid value, or the name of the invalid argument."""
    message: str
    """The value, the rule, and an example of what would be right."""
    code: str | None = None
    """In a call with several tasks, the error code of the refused task. None in other calls."""


class QueueError(EbbmarkError):
    """The queue refuses a call. `code` is stable; the server's page /docs/errors explains each one."""

    def __init__(self, code: str, detail: str, issues: Sequence[Issue] = ()) -> None:
        super().__init__(code, detail, issues)
        self.code = code
        self.detail = detail
        self.issues = tuple(issues)

    def __str__(self) -> str:
        return f"{self.code}: {self.detail}"


class BrokerBusyError(QueueError):
    """There is no room now: the topic, the store or the server is full, or the key has used up its rate."""


class LeaseLostError(QueueError):
    """The worker does not hold the task. Another worker may have it."""


class AttemptEndedError(LeaseLostError):
    """The attempt was ended from outside, before its handler settled the task.

    Its `code` is `timed-out`, `cancelled`, `purged`, `aborted` (by an operator), `lease-lost`, `drained` or `closed`.
    """


class ServerUnreachableError(EbbmarkError, ConnectionError):
    """No Ebbmark server answers at this address."""

    def __init__(self, url: str, what: str, may_have_arrived: bool = True, was_idle: bool = False) -> None:
        super().__init__(url, what, may_have_arrived, was_idle)
        self.url = url
        self.what = what
        self.may_have_arrived = may_have_arrived
        """Whether a server may have carried out the call all the same."""
        self.was_idle = was_idle
        """Whether the server closed an idle keep-alive connection just as the call reused it."""

    def __str__(self) -> str:
        return f"{self.url} {self.what}"


class ClientDrainingError(EbbmarkError):
    """The client is draining, and accepts no new work."""

    def __str__(self) -> str:
        return "The client is draining and takes on nothing new. Make another client for further work."


class ClientClosedError(EbbmarkError):
    """The client is closed, or was closed during the call."""

    def __str__(self) -> str:
        return "The client is closed."


class ResultTimeoutError(EbbmarkError, TimeoutError):
    """A wait for a result ended before the task did. The task goes on."""


class TaskFailedError(EbbmarkError):
    """The task ended without a result: its state is `dead`, `expired` or `cancelled`."""

    def __init__(self, topic: str, id: str, state: str, reason: str | None, error: AttemptError | None = None) -> None:
        super().__init__(topic, id, state, reason, error)
        self.topic = topic
        self.id = id
        self.state = state
        self.reason = reason
        self.error = error
        """The class, code, causes and stack of the error that made the task a dead letter."""

    def __str__(self) -> str:
        parts = [
            f"Task {self.id} of {self.topic} is {self.state}",
            self.error.name if self.error else None,
            self.reason,
        ]
        return ": ".join(dict.fromkeys(part for part in parts if part))


class UnrecoverableError(EbbmarkError):
    """Raise this in a handler to send the task to the dead letters, whatever attempts are left."""


class RetryAfterError(EbbmarkError):
    """Raise this in a handler to get the task again after so many seconds. The attempt counts; a snooze does not."""

    def __init__(self, seconds: float | timedelta, message: str | None = None) -> None:
        super().__init__(seconds, message)
        # Treats a negative delay, such as a late `reset_at - now`, as 0.
        self.seconds = max(seconds.total_seconds() if isinstance(seconds, timedelta) else seconds, 0)
        self.message = message

    def __str__(self) -> str:
        return self.message or f"to be tried again in {self.seconds} s"


_CLASS_OF = {
    "busy": BrokerBusyError,
    "rate-limited": BrokerBusyError,
    "topic-full": BrokerBusyError,
    "store-full": BrokerBusyError,
    "lease-lost": LeaseLostError,
    "lease-invalid": LeaseLostError,
}

_PASSING = frozenset(
    {
        "busy",
        "not-owner",
        "outcome-unknown",
        "rate-limited",
        "request-timeout",
        "shutting-down",
        "store-unavailable",
    }
)


def queue_error(code: str, detail: str, issues: Sequence[Issue] = ()) -> QueueError:
    """The error for a code that the server gave."""
    return _CLASS_OF.get(code, QueueError)(code, detail, issues)


def invalid(path: str, shown: str, rule: str, example: str) -> QueueError:
    """An error about one value that the caller gave."""
    shown = shown if len(shown) <= 80 else f"{shown[:77]}…"
    message = f"{shown} is not {rule}; for example: {example}"
    return QueueError("invalid-input", f"{path}: {message}", [Issue(path, message)])


def count_in(value: int, path: str, least: int, most: int) -> int:
    """Returns the value if it is an integer within the bounds."""
    if isinstance(value, int) and not isinstance(value, bool) and least <= value <= most:
        return value
    raise invalid(path, repr(value), f"an integer from {least} to {most}", "10")


def is_passing(error: BaseException) -> bool:
    """Whether the error is transient, so that a retry of the same call may succeed."""
    return isinstance(error, ServerUnreachableError) or (isinstance(error, QueueError) and error.code in _PASSING)


def is_refusal(error: BaseException) -> bool:
    """Whether the call was refused for good, so that a retry would be refused too."""
    return isinstance(error, QueueError) and error.code != "internal" and error.code not in _PASSING


def is_too_large(error: BaseException) -> bool:
    return isinstance(error, QueueError) and error.code == "body-too-large"


def is_about_an_item(error: BaseException) -> bool:
    """Whether a call that was refused as a whole may succeed without some of its items."""
    return is_too_large(error) or (isinstance(error, QueueError) and error.code == "invalid-input")


def is_about_content(error: BaseException) -> bool:
    """Whether a value was refused because it is invalid or too large."""
    return is_about_an_item(error) or (isinstance(error, QueueError) and error.code == "result-too-large")


def may_have_been_done(error: BaseException) -> bool:
    """Whether the server may have carried out a call that failed."""
    if isinstance(error, ServerUnreachableError):
        return error.may_have_arrived
    return isinstance(error, QueueError) and error.code == "outcome-unknown"


def is_of_store(error: BaseException | None) -> bool:
    """Whether the server's database has failed temporarily, perhaps only for some topics."""
    return isinstance(error, QueueError) and error.code in ("store-unavailable", "outcome-unknown")
