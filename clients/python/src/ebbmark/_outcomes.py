"""Turns what a handler returned or raised into the settlements of its tasks."""

import asyncio
import inspect
from collections.abc import Iterator, Sequence
from concurrent.futures import CancelledError, Future
from functools import partial
from itertools import islice
from typing import Any, cast

from ._batcher import answer_to_come
from ._call import UNSET
from ._errors import EbbmarkError, LeaseLostError, UnrecoverableError, invalid, is_about_content, is_refusal
from ._failure import causes_of
from ._log import log
from ._task import BaseTask

_SETTLED = object()
"""Takes the place of an outcome that `settle_early` has used."""


def fail_unreadable[T: BaseTask[Any]](tasks: list[T]) -> list[T]:
    """Fails each task of a batch whose payload does not fit its class. Returns the other tasks.

    Inside the handler, that error would fail the whole batch. A batch of one task needs no such check.
    """
    if len(tasks) == 1:
        return tasks
    readable: list[T] = []
    for task in tasks:
        try:
            _ = task.payload
            readable.append(task)
        except Exception as error:
            settle_all([task], [error])
    return readable


def outcomes_of(returned: object, count: int) -> Sequence[object]:
    """Returns a result or an exception for each task. Call this in the handler's context.

    Raises UnrecoverableError if `returned` has the wrong form, and another error if an iterator fails or ends early.
    """
    if returned is None or isinstance(returned, BaseException) or inspect.iscoroutine(returned):
        return [_outcome_of(returned)] * count
    if isinstance(returned, Iterator):
        # A lazy `map` or a generator does its work only now. The limit stops an endless one.
        returned = list(islice(cast("Iterator[object]", returned), count + 1))
        if len(returned) < count:
            # The remaining tasks have not run, so the batch is retried.
            raise RuntimeError(
                f"the handler's iterator ended after {len(returned)} of {count} tasks, as on StopIteration"
            )
    outcomes = cast("Sequence[object]", returned) if isinstance(returned, (list, tuple)) else ()
    if len(outcomes) == count:
        return outcomes
    rule = f"None, or a list of {count} results or exceptions"
    raise _finished_badly(invalid("outcomes", repr(returned), rule, '["sent", ValueError()]'))


def _outcome_of(value: object) -> object:
    """Returns the value, but a TypeError for a coroutine. Its work never ran, so its task should be retried."""
    if not inspect.iscoroutine(value):
        return value
    value.close()
    return TypeError("the handler returned a coroutine; await it, in a handler of AsyncClient's `run` or `run_batch`")


def _finished_badly(error: BaseException) -> UnrecoverableError:
    """Returns the error that dead-letters a task with an unusable result. A retry would repeat the work in vain."""
    return UnrecoverableError(f"{error} (the handler had finished)")


def settle_all(tasks: Sequence[BaseTask[Any]], outcomes: Sequence[object]) -> list[Future[None]]:
    """Settles each task that is still open. Logs errors, so the returned futures always succeed."""
    logged: set[int] = set()
    answers: list[Future[None]] = []
    has_aborted = any(task.signal.aborted for task in tasks)
    for task, outcome in zip(tasks, map(_outcome_of, outcomes), strict=True):
        if outcome is _SETTLED:
            continue
        if isinstance(outcome, BaseException) and not task.signal.aborted and id(outcome) not in logged:
            logged.add(id(outcome))
            log.warning("the handler failed on %r", task, exc_info=outcome)
        if not task.settled and not task.signal.aborted:
            answers.append(answer_to_come())
            if has_aborted and _is_lease_lost(outcome):
                # Another task's abort has stopped the batch's handler. Releases this task, as it did not fail.
                task._release(None, UNSET, None).add_done_callback(partial(_finish, answers[-1]))
            else:
                _settle(task, outcome, answers[-1])
    return answers


def settle_early(tasks: Sequence[BaseTask[Any]], outcomes: list[object], at: int) -> list[Future[None]]:
    """Settles one task of a batch while others still run. Its outcome is a value, or a future that is done.

    Changes `outcomes`, which must go to `settle_all` in the end. That call gets the cancellations and lost leases,
    because they may stem from the abort of another task.
    """
    outcome = outcomes[at]
    if isinstance(outcome, (Future, asyncio.Future)):
        future = cast("Future[object]", outcome)
        if future.cancelled():
            outcomes[at] = CancelledError()
            return []
        outcome = outcomes[at] = future.result() if future.exception() is None else future.exception()
    if _is_lease_lost(outcome):
        return []
    outcomes[at] = _SETTLED
    return settle_all([tasks[at]], [outcome])


def _is_lease_lost(outcome: object) -> bool:
    errors = (outcome, *causes_of(outcome)) if isinstance(outcome, BaseException) else ()
    return any(isinstance(error, LeaseLostError) for error in errors)


def _finish(done: Future[None], _: object) -> None:
    done.set_result(None)


def _settle(task: BaseTask[Any], outcome: object, done: Future[None], is_retry: bool = False) -> None:
    def finish(error: BaseException | None) -> None:
        if error is not None and not task.signal.aborted:
            log.warning("failed to settle %r: %s", task, error)
            if is_refusal(error) and not task.settled and not is_retry:
                is_bad_result = not is_failure and is_about_content(error)
                _settle(task, _finished_badly(error) if is_bad_result else error, done, True)
                return
        done.set_result(None)

    is_failure = isinstance(outcome, BaseException)
    try:
        answer = task._fail(outcome) if is_failure else task._success(outcome)
    except EbbmarkError as error:
        finish(error)
    except Exception as error:
        # An encoder can fail in any way. That must fail the task, not the worker.
        finish(invalid("result", f"a value that raises {type(error).__name__}", "a JSON value", '{"n": 1}'))
    else:
        answer.add_done_callback(lambda answered: finish(answered.exception()))
