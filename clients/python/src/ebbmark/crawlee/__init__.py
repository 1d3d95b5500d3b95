"""Crawlee's request queues in Ebbmark: `service_locator.set_storage_client(EbbmarkStorageClient())`."""

from ._request_queue import EbbmarkRequestQueueClient
from ._storage_client import EbbmarkStorageClient

__all__ = ["EbbmarkRequestQueueClient", "EbbmarkStorageClient"]
