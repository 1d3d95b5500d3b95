"""Keeps the crawler's settings out of the queue, so that a later run with other settings applies its own.

A retry or a redirect is a copy of a request to which the downloader has added its user agent, time-out and proxy.
"""

from typing import Any

from scrapy import Request
from scrapy.crawler import Crawler
from scrapy.downloadermiddlewares.defaultheaders import DefaultHeadersMiddleware
from scrapy.downloadermiddlewares.downloadtimeout import DownloadTimeoutMiddleware
from scrapy.downloadermiddlewares.httpproxy import HttpProxyMiddleware
from scrapy.downloadermiddlewares.useragent import UserAgentMiddleware

_ADDING_DEFAULTS = (DefaultHeadersMiddleware, DownloadTimeoutMiddleware, UserAgentMiddleware)


def drop_defaults(request: Request, crawler: Crawler) -> None:
    """Removes the values that Scrapy's downloader will add again."""
    # The latency differs with each fetch. In a link's `meta`, it would give the link a new message id each time.
    request.meta.pop("download_latency", None)
    if "retry_times" not in request.meta and "redirect_times" not in request.meta:
        return
    assert crawler.engine is not None
    defaults: Any = Request(request.url)
    middlewares: Any = crawler.engine.downloader.middleware.middlewares
    for middleware in middlewares:
        if type(middleware) in _ADDING_DEFAULTS:
            middleware.process_request(defaults)
    for name in defaults.headers:
        if request.headers.getlist(name) == defaults.headers.getlist(name):
            del request.headers[name]
    for name, value in defaults.meta.items():
        if request.meta.get(name) == value:
            del request.meta[name]
    # Drops a proxy from the environment. Checks its URL too: `_scheme_proxy` stays set if a middleware picks another.
    proxies = [url for one in middlewares if type(one) is HttpProxyMiddleware for _, url in one.proxies.values()]
    if request.meta.get("_scheme_proxy") and request.meta.get("proxy") in proxies:
        for name in ("proxy", "_scheme_proxy", "_auth_proxy"):
            request.meta.pop(name, None)
        request.headers.pop("Proxy-Authorization", None)
