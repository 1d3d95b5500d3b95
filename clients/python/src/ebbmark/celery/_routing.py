"""Routes Celery's tasks through named exchanges.

The server keeps no bindings, and kombu knows only those of its own connection. Kombu drops a message that matches no
binding, so this module declares the app's queues before a publish.
"""
# kombu has no types.
# pyright: basic

import sys
from typing import Any

from kombu.common import maybe_declare


def apps_of(channel: Any) -> list[Any]:
    """Returns the Celery apps that publish to the channel's server. `current_app` is set for only one thread."""
    state = sys.modules.get("celery._state")
    apps = [app for app in list(state._get_active_apps()) if app.configured] if state else []
    address = channel.connection.client.hostname
    # Falls back to all apps, because a publisher can pass a connection that matches no app's settings.
    return [app for app in apps if app.connection_for_write().hostname == address] or apps


def bind_task_queues(channel: Any, exchange: str, routing_key: str) -> None:
    """Binds the app's `task_queues` to the exchange. Raises ValueError if no queue would get the task."""
    for queue in [queue for app in apps_of(channel) for queue in list(app.amqp.queues.values())]:
        if any(binding.exchange and binding.exchange.name == exchange for binding in (queue, *queue.bindings)):
            maybe_declare(queue, channel)
    if not channel._lookup(exchange, routing_key):
        raise ValueError(
            f"no queue is bound to the exchange {exchange} with the routing key {routing_key}; "
            'add one to task_queues, or name it: apply_async(queue="reports")'
        )


def matches(queue: str, topic: str) -> bool:
    return queue == topic or (queue.endswith("*") and topic.startswith(queue[:-1]))


def no_broadcasts(exchange: str) -> NotImplementedError:
    return NotImplementedError(f"{exchange} needs broadcasts, which Ebbmark does not have; use a queue for each worker")
