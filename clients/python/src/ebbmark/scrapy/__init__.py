"""Scrapy's requests in Ebbmark: `SCHEDULER = "ebbmark.scrapy.Scheduler"`."""

from ._scheduler import Scheduler

__all__ = ["Scheduler"]
