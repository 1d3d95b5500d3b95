"""Ebbmark's client: publishes tasks, works on them, and waits for their results.

from ebbmark import Client

client = Client("http://127.0.0.1:8080")
"""

from ._async_client import AsyncClient, AsyncPublishedTask, AsyncPublisher, AsyncSubscriber, AsyncTask
from ._client import Client, PublishedTask, Publisher, Subscriber, Task
from ._errors import (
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

__all__ = [
    "AsyncClient",
    "AsyncPublishedTask",
    "AsyncPublisher",
    "AsyncSubscriber",
    "AsyncTask",
    "BrokerBusyError",
    "Client",
    "ClientClosedError",
    "ClientDrainingError",
    "EbbmarkError",
    "Issue",
    "LeaseLostError",
    "PublishedTask",
    "Publisher",
    "QueueError",
    "ResultTimeoutError",
    "RetryAfterError",
    "ServerUnreachableError",
    "Subscriber",
    "Task",
    "TaskFailedError",
    "UnrecoverableError",
]
