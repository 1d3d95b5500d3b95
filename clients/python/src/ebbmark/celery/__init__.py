"""Celery's tasks in Ebbmark: `broker_transport = "ebbmark.celery:Transport"`."""

from ._transport import Transport

__all__ = ["Transport"]
