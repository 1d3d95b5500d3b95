"""An attempt is one run of a Celery task under one lease. This module keeps the task and the lease in step.

Celery tells its broker only "acknowledge" or "reject", and a broker cannot tell Celery to stop. So the transport
listens to Celery's signals, and wraps the callbacks that the pool calls on each request.
"""
# Celery has no types.
# pyright: basic

import sys
from collections.abc import Callable
from functools import partial
from importlib import import_module
from threading import Thread, Timer
from typing import Any

from .._errors import EbbmarkError
from .._failure import error_fields
from .._lease import Lease
from .._log import log
from ._messages import Message

_KILLED = (False, None, None)
"""The outcome of a greenlet that a cold shutdown has killed, or of a task that never began. Celery sees a success."""
_HAS_ENDED = "ebbmark_has_ended"
"""Marks the request of an aborted attempt. The pool sees it, as it copies a request only when a slot is free."""
_GRACE_SECONDS = 0.2
"""The delay before an aborted task is stopped.

The pool reports a skipped task as started, and then as finished. A kill signal in between could hit the next task.
"""


class _Skipped(BaseException):
    """Keeps a task from starting. Celery would ignore an `Exception` from a signal's receiver."""


def follow_attempts() -> None:
    """Connects to Celery's task signals, if Celery is loaded. Call this before the pool starts."""
    if signals := sys.modules.get("celery.signals"):
        signals.task_received.connect(_on_received)
        signals.task_prerun.connect(_skip_if_ended)
        signals.task_failure.connect(_describe_failure)


def _on_received(sender: Any, request: Any, **_: object) -> None:
    if isinstance(request.message, Message) and request.message.lease is not None:
        _report_tracer_errors(sender.pool)
        _Attempt(request, request.message.lease, sender.pool).attach()


def _report_tracer_errors(pool: Any) -> None:
    """Makes a thread or greenlet pool report errors of Celery's tracer, the wrapper that runs a task.

    If a hook or the result backend raises, such a pool calls no callback. The lease would then never end.
    """
    if pool.is_green or isinstance(pool, import_module("celery.concurrency.thread").TaskPool):
        on_apply = type(pool).on_apply
        pool.on_apply = lambda trace, *others, **options: on_apply(pool, partial(_trace, trace), *others, **options)


def _trace(trace: Callable[..., object], *arguments: object, **options: object) -> object:
    try:
        return trace(*arguments, **options)
    except Exception as error:
        return _info_of(error)


def _info_of(error: Exception) -> Any:
    """Wraps an error in an `ExceptionInfo`, the form in which a pool reports errors."""
    try:
        raise error
    except Exception:
        return import_module("billiard.einfo").ExceptionInfo()


def _skip_if_ended(task: Any, **_: object) -> None:
    """Skips a task whose attempt has already ended. Celery calls this in its worker pool, on `task_prerun`."""
    if task.request.get(_HAS_ENDED):
        raise _Skipped


def _describe_failure(exception: BaseException, einfo: Any = None, **_: object) -> None:
    """Attaches the nack fields for a task's error to `einfo`. Celery calls this in its pool, on `task_failure`.

    It cannot be done later: Celery pickles `einfo` for the main process, which loses causes, stack and some classes.
    """
    if einfo is not None:
        einfo.ebbmark_failure = error_fields(sys.exc_info()[1] or exception)


def _check_fields(request: Any) -> None:
    """Raises TypeError for a field on which the pool would fail later, where no error reaches the transport."""
    if not _are_limits(request.time_limits):
        raise TypeError(f"{request.time_limits!r:.80} are no two time limits in seconds")
    if not isinstance(request.name, str):
        raise TypeError(f"its shadow {request.name!r:.80} is no text")


def _are_limits(limits: Any) -> bool:
    def is_limit(limit: object) -> bool:
        return limit is None or isinstance(limit, float) or (isinstance(limit, int) and abs(limit) <= sys.maxsize)

    return isinstance(limits, (list, tuple)) and len(limits) == 2 and all(map(is_limit, limits))


class _Attempt:
    def __init__(self, request: Any, lease: Lease, pool: Any) -> None:
        self._request = request
        self._lease = lease
        self._pool = pool
        self._state = import_module("celery.worker.state")
        self._errors = import_module("celery.exceptions")

    def attach(self) -> None:
        request = self._request
        request.on_accepted = partial(self._on_accepted, request.on_accepted)
        request.on_success = partial(self._on_success, request.on_success)
        request.on_failure = partial(self._on_failure, request.on_failure)
        request.on_timeout = partial(self._on_timeout, request.on_timeout)
        request.execute_using_pool = partial(self._execute, request.execute_using_pool)
        self._lease.signal._on_abort(lambda: request.request_dict.update({_HAS_ENDED: True}))

    def _execute(self, proceed: Callable[..., object], *arguments: object, **options: object) -> object:
        """Passes the task to the pool. On an error, settles the message and raises `TaskRevokedError`.

        Celery has already reserved a pool slot for the task, and frees it only after that error.
        """
        request = self._request
        try:
            _check_fields(request)
            if request.task.rate_limit:
                self._look_up_revocation()
            return proceed(*arguments, **options)
        except self._errors.TaskRevokedError:
            raise
        except Exception as error:
            self._state.task_ready(request)
            request.message.channel.handle_error(request.message, error)
            raise self._errors.TaskRevokedError(request.id) from error

    def _look_up_revocation(self) -> None:
        """Checks again whether the task is revoked, because it may have waited for its `rate_limit`."""
        message = self._request.message
        try:
            message.channel.connection.revocations.apply(message)
        except EbbmarkError as error:
            log.warning("failed to look up whether task %s is revoked: %s", self._request.humaninfo(), error)

    # ── the task ends first ─────────────────────────────────────────────────────────────────────────────────────────

    def _on_success(self, proceed: Callable[..., None], outcome: Any, **options: object) -> None:
        """Handles the pool's report that a task has ended. The task may have raised; Celery then calls `on_failure`."""
        if self._lease.signal.aborted:
            self._discard()
        elif hasattr(outcome, "exception"):
            # The pools without processes pass a task's `BaseException` in a form that Celery cannot unpack.
            self._request.on_failure(outcome)
        elif not outcome[0] and not hasattr(self._request.kwargs, "items"):
            # Celery does not run such a task, but reports a success.
            reason = f"the payload is no message of Celery: its kwargs {self._request.kwargs!r:.80} are no mapping"
            self._request.on_failure(_info_of(self._errors.InvalidTaskError(reason)))
        elif tuple(outcome) == _KILLED:
            self._state.task_ready(self._request)
            self._request.reject(requeue=True)
        else:
            proceed(outcome, **options)

    def _on_failure(self, proceed: Callable[..., None], einfo: Any, *arguments: object, **options: object) -> None:
        if self._lease.signal.aborted:
            self._discard()
            return
        error = einfo.exception
        if isinstance(error, import_module("billiard.einfo").ExceptionWithTraceback):
            error = error.exc
        if not isinstance(error, (self._errors.Retry, self._errors.Ignore)):
            task = self._request.task
            # With these settings, Celery acknowledges a task whose process died only if it has a result or a retry.
            # Such an acknowledgement stands. For all other failures, it becomes a reject.
            recovers = task.reject_on_worker_lost or getattr(task, "retry_on_worker_lost", False)
            has_exited = isinstance(error, (SystemExit, KeyboardInterrupt))
            self._request.message.failure = getattr(einfo, "ebbmark_failure", None) or error_fields(error)
            if not (recovers and (has_exited or isinstance(error, self._errors.WorkerLostError))):
                self._reject_instead_of_acknowledging()
            if has_exited:
                # Reports a lost worker. Before 5.7, Celery takes the exit for an ordinary failure, and acknowledges.
                einfo = _info_of(self._errors.WorkerLostError(f"the task ended its process: {error!r}"))
        try:
            proceed(einfo, *arguments, **options)
        except Exception as unhandled:
            # Rejects the task, or its lease would never end. Celery re-raises a MemoryError without settling.
            log.error("failed to handle the failure of task %s: %r", self._request.humaninfo(), unhandled)
            self._request.reject()

    def _on_timeout(self, proceed: Callable[..., None], soft: bool, timeout: float) -> None:
        if not soft:
            self._request.message.failure = error_fields(self._errors.TimeLimitExceeded(timeout))
            self._reject_instead_of_acknowledging()
        proceed(soft, timeout)

    def _reject_instead_of_acknowledging(self) -> None:
        """Turns Celery's ack of a failed task into a reject, so that the task becomes a dead letter instead of done."""
        self._request.acknowledge = self._request.reject

    # ── the lease ends first ────────────────────────────────────────────────────────────────────────────────────────

    def _on_accepted(self, proceed: Callable[..., None], *arguments: object) -> None:
        proceed(*arguments)
        # Stops the task on a timer's thread: Celery's thread may be blocked, and the client's thread must not block.
        self._lease.signal._on_abort(lambda: Timer(_GRACE_SECONDS, self._stop).start())

    def _stop(self) -> None:
        request, reason = self._request, self._lease.signal.reason
        if reason is None or request not in self._state.active_requests:
            return
        is_last, release_refused = self._lease.is_last_attempt, self._lease.release_refused
        is_final = reason.code in ("cancelled", "purged") or (is_last and release_refused is None)
        try:
            # `terminate` stores the state REVOKED, which ends each wait for the result. `cancel` stores RETRY.
            (request.terminate if is_final else request.cancel)(self._pool)
        except NotImplementedError:
            log.warning("failed to stop task %s, because its pool cannot: %s", request.humaninfo(), reason)
        else:
            log.warning("stopped task %s: %s", request.humaninfo(), reason)
            if is_last and release_refused is not None:
                # A released task runs again. So this stores REVOKED only if the server refuses the release as too late.
                revoke = partial(request._announce_revoked, "terminated", True, None, False)
                release_refused.add_done_callback(lambda _: Thread(target=revoke).start())

    def _discard(self) -> None:
        """Frees the slot of a task that was skipped or stopped. Celery would take its outcome for a real one."""
        self._state.task_ready(self._request)
        self._request.acknowledge()
