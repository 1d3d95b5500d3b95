"""A request queue of Crawlee, as topics: one for each host."""

import asyncio
import hashlib
from collections.abc import Coroutine, Mapping, Sequence
from concurrent.futures import Future
from datetime import UTC, datetime
from typing import Any, NamedTuple
from urllib.parse import quote, urlsplit

from crawlee import Request, RequestState
from crawlee.storage_clients._base import RequestQueueClient
from crawlee.storage_clients.models import AddRequestsResponse, ProcessedRequest, RequestQueueMetadata

from .. import _wire as wire
from .._async_client import AsyncSubscriber
from .._batcher import answer_to_come
from .._engine import awaited
from .._errors import LeaseLostError, QueueError
from .._failure import error_fields, failure_fields
from .._frontier import Frontier
from .._json import encode_content, encode_fields
from .._leasing import Lease
from .._log import log
from .._publishing import refusal_of
from .._tagged_json import TaggedJson
from ._last_error import last_error

_BACK = 1
"""The priority of requests at the end of the queue. Those in front have a higher one."""
_FRONT = 9
_LONGEST_KEY = 1500
_WATCH_SECONDS = 1.0
_LONGEST_URL = 65_536
"""Longer URLs are dropped. Web servers refuse them, and a link too large for the queue would stop the crawl."""
_BACKGROUND_ADD = "request_queue_process_remaining_batches_task"
"""Crawlee adds the first 1,000 requests of a call at once, and the rest in an asyncio task with this name."""
_WORKER = "autoscaled pool worker task"
"""A crawler fetches, handles and settles each request in one asyncio task with this name."""
_NOT_REDIRECTED_AWAY = (RequestState.REQUEST_HANDLER, RequestState.DONE, RequestState.ERROR, RequestState.SKIPPED)
"""A handled request in any other state was skipped after a redirect. `SKIPPED` means that robots.txt forbids it."""
_OWN_USER_DATA = ("__crawlee", "label")
_JSON = TaggedJson()


class _InProgress(NamedTuple):
    lease: Lease
    earlier_adds: set[asyncio.Task[Any]]
    """The `_BACKGROUND_ADD` asyncio tasks that began before the request was fetched, and so have none of its links."""


class EbbmarkRequestQueueClient(RequestQueueClient):
    def __init__(self, frontier: Frontier, subscriber: AsyncSubscriber, name: str | None) -> None:
        self._frontier = frontier
        self._subscriber = subscriber  # If it were garbage-collected, it would release its prefetched tasks.
        self._leasing = subscriber._use()
        self._name = name
        self._opened_at = datetime.now(UTC)
        self._in_progress: dict[tuple[str, str], _InProgress] = {}
        """The fetched requests, by unique key and URL. Requests for different hosts can have the same unique key."""
        self._fronts: dict[str, int] = {}
        """For each topic with `forefront` requests, the highest priority that may still be waiting."""
        self._background_error: BaseException | None = None
        """Why a background add has failed. Crawlee ignores that error, so later calls raise it."""

    # ── adding ──────────────────────────────────────────────────────────────────────────────────────────────────────

    async def add_batch_of_requests(
        self, requests: Sequence[Request], *, forefront: bool = False
    ) -> AddRequestsResponse:
        """Adds requests, and raises the first error. Crawlee would drop a request reported as "unprocessed"."""
        for request in requests:
            if len(request.url) > _LONGEST_URL:
                log.error("dropped %.300s, which has more than %d characters", request.url, _LONGEST_URL)
        requests = [request for request in requests if len(request.url) <= _LONGEST_URL]
        hosts = [_host_of(request.url) for request in requests]
        priorities = {host: self._next_front(host) if forefront else _BACK for host in set(hosts)}
        answers = await asyncio.gather(
            *(
                self._add(request, host, priorities[host], forefront)
                for host, request in zip(hosts, requests, strict=True)
            ),
            return_exceptions=True,
        )

        processed: list[ProcessedRequest] = []
        for request, answer in zip(requests, answers, strict=True):
            if isinstance(answer, BaseException):
                log.error("failed to add %.300s: %s", request.url, answer)
                if asyncio.current_task() in _tasks_named(_BACKGROUND_ADD):
                    self._background_error = answer
                raise answer
            processed.append(_processed(request, answer["deduplicated"], answer.get("settled", False)))
        return AddRequestsResponse(processed_requests=processed, unprocessed_requests=[])

    async def _add(self, request: Request, host: str, priority: int, forefront: bool) -> wire.Enqueued:
        published = self._frontier.add(
            host,
            _payload_of(request),
            message_id=_id_of(request.unique_key),
            priority=priority,
        )
        answer = await awaited(published)
        if error := refusal_of(answer):
            raise error
        if forefront and answer["deduplicated"] and not answer.get("settled"):
            await self._move(host, str(answer["id"]), priority)
        return answer

    async def _move(self, host: str, id: str, priority: int) -> None:
        """Moves a waiting request to the front. Replacing it would lose its label, its data and its retry count."""
        path = f"{self._frontier.path_of(host)}/tasks/{quote(id, safe='')}"
        try:
            await self._run(self._leasing.core.ask("PATCH", path, {"priority": priority}))
        except QueueError as error:
            if error.code not in ("task-leased", "task-settled", "task-not-found"):
                raise

    def _next_front(self, host: str) -> int:
        """Returns the priority for a host's next `forefront` batch: one above the previous batch, up to `_FRONT`."""
        topic = self._frontier.topic_of(host)
        self._fronts[topic] = min(_FRONT, self._fronts.get(topic, _BACK) + 1)
        return self._fronts[topic]

    # ── working ─────────────────────────────────────────────────────────────────────────────────────────────────────

    async def fetch_next_request(self) -> Request | None:
        lease = await self._run(self._leasing.poll(self._most()))
        if lease is None:
            return None
        task = lease.task
        if task["priority"] < self._fronts.get(task["topic"], _BACK):
            self._fronts[task["topic"]] = task["priority"]
        if self._fronts.get(task["topic"]) == _BACK:
            del self._fronts[task["topic"]]
        try:
            request = _request_of(task)
        except Exception as error:
            log.error("failed to read a request of %s, which becomes a dead letter: %s", task["topic"], error)
            await self._settle(lease, "nack", failure_fields(error, is_final=True))
            return None
        self._in_progress[request.unique_key, request.url] = _InProgress(lease, _tasks_named(_BACKGROUND_ADD))
        if workers := _tasks_named(_WORKER):
            self._leasing.core.engine.submit(self._watch, request, lease, workers)
        return request

    def _watch(self, request: Request, lease: Lease, workers: set[asyncio.Task[Any]]) -> None:
        """Nacks a request that Crawlee has abandoned. This check repeats on the client's thread.

        After a fatal error, Crawlee never settles the request. The client would extend its lease until the process
        exits. The request counts as abandoned once all `workers` have ended.

        workers: Crawlee's asyncio worker tasks at the time of the fetch. One of them handles the request.
        """
        if not lease.is_open:
            return
        if all(worker.done() for worker in workers) and self._take(request) is not None:
            self._leasing.drop(lease, "the crawler stopped with an error")
        else:
            self._leasing.core.loop.call_later(_WATCH_SECONDS, self._watch, request, lease, workers)

    async def mark_request_as_handled(self, request: Request) -> ProcessedRequest | None:
        entry = self._in_progress.get((request.unique_key, request.url))
        if entry is not None and (adds := _tasks_named(_BACKGROUND_ADD) - entry.earlier_adds):
            # Waits for the page's links to be stored. A crash after the acknowledgement would otherwise lose them.
            await asyncio.wait(adds)
        if self._background_error is not None:
            raise self._background_error
        lease = self._take(request)
        if request.state not in _NOT_REDIRECTED_AWAY and request.loaded_url not in (None, request.url):
            log.warning(
                "%.300s counts as handled, but Crawlee skipped its redirect to %.300s", request.url, request.loaded_url
            )
        failure = _failure_of(request)
        kind, fields = ("ack", b"") if failure is None else ("nack", failure_fields(failure, is_final=True))
        if lease is None or not await self._settle(lease, kind, fields):
            return None
        request.handled_at = request.handled_at or datetime.now(UTC)
        return _processed(request, True, True)

    async def reclaim_request(self, request: Request, *, forefront: bool = False) -> ProcessedRequest | None:
        lease = self._take(request)
        if lease is None:
            return None
        priority = self._next_front(_host_of(request.url)) if forefront else lease.task["priority"]
        try:
            # Releases the task with a new payload, because Crawlee keeps its retry count in the request.
            changed = encode_content("payload", _payload_of(request)) + b',"priority":%d,' % priority
            was_held = await self._settle(lease, "release", changed)
        except (QueueError, TypeError, ValueError) as error:
            # Nacks instead, so that the queue counts the attempt. Otherwise the request might return for ever.
            log.warning("failed to save what Crawlee knows of %s: %s", request.url, error)
            was_held = await self._settle(lease, "nack", error_fields(error) + encode_fields(delayMs=0))
        return _processed(request, True, False) if was_held else None

    async def is_empty(self) -> bool:
        return not await self._run(self._leasing.has_ready(self._most()))

    async def is_finished(self) -> bool:
        """Whether no request is waiting or in progress, in any crawler. Other crawlers may still find further pages."""
        if self._background_error is not None:
            raise self._background_error
        return not self._in_progress and await self._run(self._frontier.is_drained())

    def _take(self, request: Request) -> Lease | None:
        entry = self._in_progress.pop((request.unique_key, request.url), None)
        return None if entry is None else entry.lease

    def _most(self) -> int:
        """Returns how many requests to lease: as many as are in progress, which leaves work for other crawlers."""
        return max(1, len(self._in_progress))

    # ── the queue as a whole ────────────────────────────────────────────────────────────────────────────────────────

    async def get_metadata(self) -> RequestQueueMetadata:
        now = datetime.now(UTC)
        counts = await self._run(self._frontier.counts())
        pending = counts["ready"] + counts["delayed"] + counts["leased"]
        return RequestQueueMetadata(
            id=self._frontier.prefix.rstrip("/"),
            name=self._name,
            accessed_at=now,
            created_at=self._opened_at,
            modified_at=now,
            had_multiple_clients=True,
            handled_request_count=counts["done"],
            pending_request_count=pending,
            total_request_count=counts["done"] + pending,
        )

    async def get_request(self, unique_key: str) -> Request | None:
        """Finds a request by its unique key. The URL in a default key tells the host, and so the topic.

        A request with a custom key is found only while this process works on it.
        """
        for (key, _), entry in list(self._in_progress.items()):
            if key == unique_key:
                return _request_of(entry.lease.task)
        path = self._frontier.path_of(_host_of(unique_key[max(0, unique_key.find("http")) :]))
        page = await self._run(
            self._leasing.core.ask("GET", f"{path}/tasks?messageId={quote(_id_of(unique_key), safe='')}")
        )
        return _request_of(page["tasks"][0]) if page["tasks"] else None

    async def purge(self) -> None:
        await self._run(self._leasing.give_back_all())
        self._in_progress.clear()
        self._fronts.clear()
        self._background_error = None
        if self._name is None and (await self._run(self._frontier.counts()))["leased"] > 0:
            log.warning(
                "purged the queue %s, on which another crawler may be working; crawlers share a queue with a name, "
                'for example: RequestQueue.open(name="books")',
                self._frontier.prefix.rstrip("/"),
            )
        await self._run(self._frontier.purge())

    async def drop(self) -> None:
        await self.purge()

    # ── calls ───────────────────────────────────────────────────────────────────────────────────────────────────────

    async def _run[T](self, coroutine: Coroutine[Any, Any, T]) -> T:
        """Runs a coroutine on the client's thread."""
        return await awaited(self._leasing.core.engine.start(coroutine))

    async def _settle(self, lease: Lease, kind: str, fields: bytes = b"") -> bool:
        """Settles a request. Returns False if this process has lost its lease."""
        answer: Future[None] = answer_to_come()
        self._leasing.core.engine.submit(self._leasing.settle, lease, kind, fields, answer)
        try:
            await awaited(answer)
            return True
        except LeaseLostError as error:
            log.warning("failed to settle a request: %s; another crawler may work on it again", error)
            return False


def _failure_of(request: Request) -> BaseException | str | None:
    """Returns why a "handled" request has failed, or None if it succeeded.

    Crawlee also marks the pages that it gives up as handled. As dead letters, they can be crawled again.
    """
    if request.state == RequestState.SKIPPED:
        return "forbidden by robots.txt"
    return last_error(request) if request.state == RequestState.ERROR else None


def _host_of(url: str) -> str:
    return urlsplit(url).hostname or "-"


def _id_of(unique_key: str) -> str:
    return unique_key if len(unique_key.encode()) <= _LONGEST_KEY else hashlib.sha256(unique_key.encode()).hexdigest()


def _tasks_named(name: str) -> set[asyncio.Task[Any]]:
    return {task for task in asyncio.all_tasks() if task.get_name() == name}


def _payload_of(request: Request) -> Any:
    # Adds the body separately, because Crawlee's serializer fails on a body that is not UTF-8.
    return _JSON.pack({**request.model_dump(exclude={"payload"}), "payload": request.payload})


def _request_of(task: Mapping[str, Any]) -> Request:
    fields = _JSON.unpack(task.get("payload"))
    # Restores `user_data` after validation, which would refuse some values that a handler can assign, such as a date.
    data = fields.get("user_data", {})
    assigned = {key: data.pop(key) for key in list(data) if key not in _OWN_USER_DATA}
    request = Request.model_validate(fields)
    request.user_data.update(assigned)
    if task.get("state") == "done":
        request.handled_at = datetime.fromtimestamp(task["settledAt"] / 1000, UTC)
    return request


def _processed(request: Request, was_present: bool, was_handled: bool) -> ProcessedRequest:
    return ProcessedRequest(
        unique_key=request.unique_key, was_already_present=was_present, was_already_handled=was_handled
    )
