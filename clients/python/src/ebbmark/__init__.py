"""Ebbmark's client: publishes tasks, works on them, and waits for their results.

from ebbmark import Client

client = Client("http://127.0.0.1:8080")
"""

from . import models
from ._async_client import AsyncClient, AsyncPublishedTask, AsyncPublisher, AsyncSubscriber
from ._client import Client, PublishedTask, Publisher, Subscriber
from ._errors import (
    AttemptEndedError,
    BrokerBusyError,
    ClientClosedError,
    ClientDrainingError,
    EbbmarkError,
    Issue,
    LeaseLostError,
    QueueError,
    ResultTimeoutError,
    RetryAfterError,
    ServerUnreachableError,
    TaskFailedError,
    UnrecoverableError,
)
from ._lease import AbortSignal
from ._publishing import NewTask, PublishOptions, PublishSummary
from ._task import AsyncTask, Task
from ._topic import Topic
from ._worker import Health

__all__ = [
    "AbortSignal",
    "AsyncClient",
    "AsyncPublishedTask",
    "AsyncPublisher",
    "AsyncSubscriber",
    "AsyncTask",
    "AttemptEndedError",
    "BrokerBusyError",
    "Client",
    "ClientClosedError",
    "ClientDrainingError",
    "EbbmarkError",
    "Health",
    "Issue",
    "LeaseLostError",
    "NewTask",
    "PublishOptions",
    "PublishSummary",
    "PublishedTask",
    "Publisher",
    "QueueError",
    "ResultTimeoutError",
    "RetryAfterError",
    "ServerUnreachableError",
    "Subscriber",
    "Task",
    "TaskFailedError",
    "Topic",
    "UnrecoverableError",
    "models",
]
