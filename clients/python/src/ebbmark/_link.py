"""Retries calls after transient errors, with backoff."""

import asyncio
import random
from collections.abc import Awaitable, Callable

from ._errors import ServerUnreachableError, is_passing
from ._log import log

_FIRST_PAUSE = 0.2
_LONGEST_PAUSE = 2.0
"""Shorter than the 3 s for which a closing client tries to settle, so that a retry falls within that time."""


def pause_after(failures: int) -> float:
    """Returns the backoff in seconds, with jitter: 0.1 to 0.2 after one failure, doubling up to 1 to 2."""
    return float(min(_FIRST_PAUSE * 2 ** min(failures - 1, 10), _LONGEST_PAUSE)) * random.uniform(0.5, 1)


class Link:
    """The retry state that all calls of a client share.

    While the server cannot be reached, calls wait for one common pause, then all try again. Calls that fail together
    count as one failure: only a call that began after the last pause makes the next one longer.
    """

    def __init__(self) -> None:
        self._failures = 0
        self._round = 0
        self._pause: asyncio.Future[None] | None = None

    async def call[T](
        self,
        send: Callable[[], Awaitable[T]],
        *,
        retry_for: float,
        stop: asyncio.Future[None] | None = None,
        may_repeat: Callable[[BaseException], bool] = lambda _: True,
    ) -> T:
        """Repeats a call until it succeeds, or the server refuses it.

        retry_for: the retries end this many seconds after the first failure.
        stop: once this is done, a failed call is not repeated.
        """
        loop = asyncio.get_running_loop()
        # `retry_for` applies twice: to the first wait for a common pause, and again from the first failure.
        deadline = loop.time() + retry_for
        has_failed = False
        refusals = 0
        may_be_idle = True
        while True:
            while self._pause is not None and loop.time() < deadline and not (stop and stop.done()):
                left = min(deadline - loop.time(), _LONGEST_PAUSE)
                await asyncio.wait(
                    {self._pause, stop or self._pause}, timeout=left, return_when=asyncio.FIRST_COMPLETED
                )
            round_ = self._round
            try:
                answer = await send()
                if self._failures > 0:
                    self._failures = 0
                    log.warning("the server answers again")
                return answer
            except Exception as error:
                if not is_passing(error) or not may_repeat(error) or (stop and stop.done()):
                    raise
                if isinstance(error, ServerUnreachableError) and error.was_idle and may_be_idle:
                    may_be_idle = False
                    continue
                if not has_failed:
                    deadline, has_failed = loop.time() + retry_for, True
                if loop.time() >= deadline:
                    raise
                if isinstance(error, ServerUnreachableError):
                    self._lose(error, round_, loop)
                else:
                    refusals += 1
                    await rest(min(pause_after(refusals), deadline - loop.time()), stop)

    def _lose(self, error: Exception, round_: int, loop: asyncio.AbstractEventLoop) -> None:
        if self._pause is not None or round_ != self._round:
            return
        self._failures += 1
        seconds = pause_after(self._failures)
        if self._failures == 1:
            log.warning("%s; will retry until it answers", error)
        self._pause = loop.create_future()
        loop.call_later(seconds, self._try_again, self._pause)

    def _try_again(self, pause: asyncio.Future[None]) -> None:
        self._pause = None
        self._round += 1
        pause.set_result(None)


async def rest(seconds: float, stop: asyncio.Future[None] | None = None) -> None:
    """Sleeps, but no longer than until `stop` is done."""
    if stop is None:
        await asyncio.sleep(seconds)
    else:
        await asyncio.wait({stop}, timeout=seconds)
