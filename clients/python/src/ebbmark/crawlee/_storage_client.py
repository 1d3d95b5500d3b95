from collections.abc import Hashable

from crawlee import service_locator
from crawlee.configuration import Configuration
from crawlee.storage_clients import FileSystemStorageClient, StorageClient
from crawlee.storage_clients._base import DatasetClient, KeyValueStoreClient

from .._async_client import AsyncClient
from .._engine import awaited
from .._frontier import PATIENCE, Frontier, limits_for
from .._log import log
from .._publishing import Duration
from ._request_queue import EbbmarkRequestQueueClient


class EbbmarkStorageClient(StorageClient):
    """Keeps request queues in Ebbmark. Data sets and key-value stores stay with another storage client."""

    def __init__(
        self,
        url: str | None = None,
        *,
        delay: float = 0.0,
        concurrency: int | None = None,
        lease_time: Duration = 30.0,
        others: StorageClient | None = None,
    ) -> None:
        """Creates the storage client. `delay` and `concurrency` limit all crawlers together, for each site.

        url: the server's address. Without one: EBBMARK_URL, or http://127.0.0.1:8080.
        delay: seconds from the end of one request to a site until the next. A site then gets one request at a time.
        concurrency: how many requests a site gets at the same time if there is no delay; None: no limit.
        lease_time: after so many seconds other crawlers get the requests of one that died.
        others: for data sets and key-value stores; by default files, as without Ebbmark.
        """
        self._client = AsyncClient(url, retry_for=PATIENCE)
        self._limits = limits_for(delay, concurrency)
        self._lease_time = lease_time
        self._others = others or FileSystemStorageClient()
        self._has_queue = False
        self._has_named_queue = False
        self._purges_results = False
        """Whether this program has opened a data set that Crawlee empties at each start."""
        self._purges_values = False
        """Whether this program has opened a key-value store that Crawlee empties at each start."""

    def get_storage_client_cache_key(self, configuration: Configuration) -> Hashable:
        return id(self), self._others.get_storage_client_cache_key(configuration)

    async def create_dataset_client(
        self,
        *,
        id: str | None = None,
        name: str | None = None,
        alias: str | None = None,
        configuration: Configuration | None = None,
    ) -> DatasetClient:
        configuration = self._keep_results(configuration)
        self._purges_results |= _is_purged(id, name, configuration)
        return await self._others.create_dataset_client(id=id, name=name, alias=alias, configuration=configuration)

    async def create_kvs_client(
        self,
        *,
        id: str | None = None,
        name: str | None = None,
        alias: str | None = None,
        configuration: Configuration | None = None,
    ) -> KeyValueStoreClient:
        configuration = self._keep_results(configuration)
        self._purges_values |= _is_purged(id, name, configuration)
        return await self._others.create_kvs_client(id=id, name=name, alias=alias, configuration=configuration)

    async def create_rq_client(
        self,
        *,
        id: str | None = None,
        name: str | None = None,
        alias: str | None = None,
        configuration: Configuration | None = None,
    ) -> EbbmarkRequestQueueClient:
        if name is not None and self._purges_results and not self._has_queue:
            raise RuntimeError(
                f"a restart would empty the data set, but go on with the queue {name}; "
                f'call RequestQueue.open(name="{name}") before Dataset.open()'
            )
        if name is not None and self._purges_values and not self._has_queue:
            log.warning("each start empties the key-value store; to keep its values, open the queue %s first", name)
        configuration = configuration or Configuration.get_global_configuration()
        if alias is not None and self._has_named_queue and configuration.purge_on_start:
            raise RuntimeError(
                f"each start of a crawler would empty the queue {alias}, but go on with the named queue; "
                "give it a name too, or replace a ThrottlingRequestManager with EbbmarkStorageClient(delay=0.5)"
            )
        # Reads the private field, because `get_storage_client()` would install Crawlee's default client for good.
        if name is not None and configuration.purge_on_start and service_locator._storage_client is not self:
            log.warning(
                "a restart will empty the default data set, but go on with the queue %s; to keep the results, "
                "call service_locator.set_storage_client() with this client, or use a data set with a name",
                name,
            )
        self._has_queue = True
        self._has_named_queue |= name is not None
        queue = id or name or alias or "default"
        frontier = Frontier(self._client, queue)
        await awaited(frontier.core.engine.start(frontier.set_limits(self._limits)))
        subscriber = self._client.subscriber(f"{queue}/*", lease_time=self._lease_time)
        client = EbbmarkRequestQueueClient(frontier, subscriber, name)
        await self._purge_if_needed(client, configuration)
        return client

    def _keep_results(self, configuration: Configuration | None) -> Configuration | None:
        """Turns off `purge_on_start` once a named queue is open. That queue survives a restart, so results must too."""
        if not self._has_named_queue:
            return configuration
        return (configuration or Configuration.get_global_configuration()).model_copy(update={"purge_on_start": False})


def _is_purged(id: str | None, name: str | None, configuration: Configuration | None) -> bool:
    """Whether Crawlee empties a storage at each start."""
    return id is None and name is None and (configuration or Configuration.get_global_configuration()).purge_on_start
