"""The calls that a caller waits for: operations of the API, and waits for a result or for an empty topic."""

import asyncio
import math
from collections.abc import AsyncGenerator, Coroutine, Sequence
from contextlib import asynccontextmanager, nullcontext
from copy import copy
from itertools import chain, repeat
from typing import Any

from ._call import Call
from ._convert import from_json
from ._errors import (
    ClientClosedError,
    QueueError,
    ResultTimeoutError,
    ServerUnreachableError,
    TaskFailedError,
    invalid,
    is_passing,
    may_have_been_done,
    queue_error,
)
from ._link import pause_after, rest
from ._topic import AnyTopic, Topic
from .models import TaskInfo, TaskPage
lazy from ._core import Core

_LONG_POLLS = 16
"""The most concurrent long polls; further waits queue. Each takes one of a server's 1,024 connections."""
_FIRST_POLLS = 8
"""The most concurrent first polls. If all long polls are busy, a wait begins with such a poll, which does not block."""
_ANSWER_SECONDS = 1.0
"""Even a time-out of 0 leaves the server this long for one answer."""
_LONG_POLL_SECONDS = 20.0
_ROUND_SECONDS = 0.25
"""When many waits share the long polls, each should get to poll about this often. See `_poll_seconds`."""
_SHORTEST_TURN_SECONDS = 0.03
_BULK_CALLS = 4
"""The most concurrent purges and redrives. They can take minutes, so they have a limit of their own."""


class Calls:
    """Runs a client's API calls. A drain waits for them. After `close`, each call raises ClientClosedError."""

    def __init__(self, core: Core) -> None:
        self._core = core
        self._running: set[asyncio.Task[Any]] = set()
        self._turns = asyncio.Semaphore(_LONG_POLLS)
        self._first_turns = asyncio.Semaphore(_FIRST_POLLS)
        self._bulk_turns = asyncio.Semaphore(_BULK_CALLS)
        self._outage: Exception | None = None
        """The error of the latest poll that ran out of retries."""
        self._first_answered_at = -math.inf
        """When a first poll last got an answer, by the loop's clock. See `_FIRST_POLLS`."""

    def close(self) -> None:
        for call in self._running:
            call.cancel()

    async def perform[T](self, call: Call, output: type[T]) -> T:
        value: T = from_json(output, await self._track(self._wait_for_task(call) if call.wait else self._send(call)))
        return value

    async def task_by_message_id(self, topic: AnyTopic, message_id: str) -> TaskInfo:
        if not isinstance(message_id, str):
            # Rejects None too: the query would omit the filter, and the server would list any task.
            raise invalid("message_id", repr(message_id), "a text", '"order-17"')
        page = await self.perform(Call("GET", "/v1/topics/{}/tasks", [topic], {"messageId": message_id}), TaskPage)
        if not page.tasks:
            raise queue_error("task-not-found", f"The topic has no task with the message id {message_id!r}")
        return page.tasks[0]

    async def result(self, topic: Topic[Any, Any], id: str, timeout: float | None) -> Any:
        """Waits until the task is settled, and returns its untyped result.

        The caller converts it to the topic's type, because constructors are user code and could block the engine.
        """
        answer = await self._track(self._poll("/v1/topics/{}/tasks/{}", [topic, id], "waitMs", "settledAt", timeout))
        if answer is None:
            raise ResultTimeoutError(
                f"Task {id} of {topic.name} was not settled within {timeout:g} s. It goes on; you can wait again."
            )
        task: TaskInfo = from_json(TaskInfo, answer)
        if task.state != "done":
            error = task.attempts[-1].error if task.state == "dead" and task.attempts else None
            raise TaskFailedError(topic.name, id, task.state, task.reason, error)
        return task.result

    async def drained(self, topic: AnyTopic, timeout: float | None) -> bool:
        try:
            answer = await self._track(self._poll("/v1/topics/{}", [topic], "drainedWaitMs", "drained", timeout))
        except QueueError as error:
            if error.code == "topic-not-found":
                return True
            raise
        return answer is not None

    async def _send(self, call: Call, retry: Call | None = None, waited: float = 0) -> Any:
        """Sends a call, with retries, and returns its answer.

        retry: gives the path and query for each try after the first.
        waited: seconds to subtract from `retry_for`.
        """
        core = self._core
        targets = chain([call.target()], repeat((retry or call).target()))

        async def send() -> Any:
            async with self._bulk_turns if call.is_bulk else nullcontext():
                return await core.request(call.method, next(targets), call.content, call.wait_seconds())

        return await core.link.call(
            send,
            retry_for=core.retry_for - waited,
            may_repeat=lambda error: call.is_repeatable or not may_have_been_done(error),
        )

    async def _wait_for_task(self, call: Call) -> Any:
        """Reads a task once it is settled, or after `call.wait`. Only the operation `task` has a `wait`."""
        settled = await self._poll(call.path, call.params, "waitMs", "settledAt", call.wait_seconds())
        return settled or await self._send(Call("GET", call.path, call.params))

    async def _poll(self, path: str, params: Sequence[AnyTopic], option: str, until: str, timeout: float | None) -> Any:
        """Repeats a long poll until the field `until` of its answer is true. Returns None after the time-out.

        option: the query parameter that tells the server how long to wait.
        """
        loop = self._core.loop
        deadline = math.inf if timeout is None else loop.time() + timeout
        check = Call("GET", path, params, {option: 0})
        turn_began: float | None = None  # When this wait got its connection. None: it has none.

        async def ask(call: Call, waited: float) -> Any:
            nonlocal turn_began
            turn_began = loop.time()
            # Retries use `check`, which does not block. Otherwise a proxy that cuts long polls looks like an outage.
            answer = await self._send(call, check, waited)
            turn_began = None
            return answer

        async def poll() -> Any:
            # If all long polls are busy, first asks without blocking, so that a ready answer does not queue.
            if self._turns.locked():
                async with self._turn(self._first_turns) as waited:
                    answer = await ask(check, waited)
                    self._first_answered_at = loop.time()
                if answer[until] or loop.time() >= deadline:
                    return answer if answer[until] else None
            while True:
                async with self._turn(self._turns) as waited:
                    asked_at = loop.time()
                    wait = max(0.0, min(self._poll_seconds(), deadline - asked_at))
                    answer = await ask(Call("GET", path, params, {option: wait}, wait=wait), waited)
                if answer[until]:
                    return answer
                if loop.time() >= deadline:
                    return None
                if loop.time() - asked_at < wait / 2:
                    await rest(pause_after(1))  # The server is about to stop.

        if timeout is None:
            return await poll()
        polling = loop.create_task(poll())
        left = max(timeout, _ANSWER_SECONDS)
        try:
            while left > 0 and not polling.done():
                await asyncio.wait([polling], timeout=left)
                moved_at = turn_began or (-math.inf if timeout > 0 else self._first_answered_at)
                left = moved_at + _ANSWER_SECONDS - loop.time()
            if polling.done():
                return polling.result()
        finally:
            polling.cancel()
            await asyncio.gather(polling, return_exceptions=True)
        # If the time ran out in the queue for a connection, the awaited event may have happened long ago. So this polls
        # once more with a time-out of 0. That poll stays queued for as long as other first polls get answers.
        return await self._poll(path, params, option, until, 0) if turn_began is None and timeout > 0 else None

    def _poll_seconds(self) -> float:
        """Returns how long the next poll may block. With many calls running, polls are short, so each gets a turn."""
        if len(self._running) <= _LONG_POLLS / 2:
            return _LONG_POLL_SECONDS
        return max(_SHORTEST_TURN_SECONDS, _ROUND_SECONDS * _LONG_POLLS / 2 / len(self._running))

    @asynccontextmanager
    async def _turn(self, turns: asyncio.Semaphore) -> AsyncGenerator[float]:
        """Acquires `turns` for one poll. Yields the seconds to subtract from the poll's `retry_for`.

        That is the time in the queue if another poll ran out of retries meanwhile, and 0 otherwise.
        Without this, each group of queued polls would retry for another `retry_for` in an outage.
        """
        queued_at, earlier_outage = self._core.loop.time(), self._outage
        async with turns:
            outage = None if self._outage is earlier_outage else self._outage
            waited = 0 if outage is None else self._core.loop.time() - queued_at
            if waited >= self._core.retry_for and isinstance(outage, ServerUnreachableError):
                raise ServerUnreachableError(outage.url, f"failed an earlier wait: it {outage.what}", False)
            try:
                yield waited
            except Exception as error:
                if is_passing(error):
                    self._outage = copy(error)  # Without the traceback, which would keep the caller's client alive.
                raise

    async def _track[T](self, work: Coroutine[Any, Any, T]) -> T:
        if self._core.is_closed:
            work.close()
            raise ClientClosedError
        call = self._core.loop.create_task(work)
        self._running.add(call)
        self._core.hold()
        try:
            return await call
        except asyncio.CancelledError:
            if self._core.is_closed:
                raise ClientClosedError from None
            raise
        finally:
            self._running.discard(call)
            self._core.let_go()
