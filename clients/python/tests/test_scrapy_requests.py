"""Scrapy's requests, on their way through a real queue."""

import sys
from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from enum import IntEnum
from pathlib import Path
from typing import Any, NamedTuple
from uuid import uuid4
from zoneinfo import ZoneInfo

import attrs
import pytest
from pydantic import BaseModel, RootModel
from scrapy import Field, Item, Request, Spider
from scrapy.http import HtmlResponse, JsonRequest
from scrapy.linkextractors import LinkExtractor
from support import Server

from ebbmark import Client
from ebbmark.scrapy._requests import RequestCodec


class Shop(Spider):
    name = "shop"

    def parse_item(self, response: object) -> None: ...


class Book(Item):
    title = Field()
    parts = Field()


class Offer(Item):
    """Its constructor and its setter both change a value."""

    cents = Field()

    def __init__(self, euros: int) -> None:
        super().__init__()
        self["cents"] = euros

    def __setitem__(self, key: str, value: Any) -> None:
        super().__setitem__(key, value * 100)


class Fee(BaseModel):
    cents: int

    def model_post_init(self, context: object, /) -> None:
        self.cents *= 100


class Sizes(RootModel[list[int]]): ...


@dataclass(frozen=True)
class Price:
    amount: Decimal
    tags: list[str] = field(init=False, default_factory=list)


@dataclass
class Trail(list[str]):
    name: str = ""


def one_more(count: int) -> int:
    return count + 1


@attrs.define
class Stock:
    _count: int = attrs.field(converter=one_more)


class Seller(BaseModel):
    since: date
    _visits: int = 0


class Point(NamedTuple):
    x: float


class Color(IntEnum):
    RED = 1


class BrowserRequest(Request):
    """Like the requests of plugins, it wraps its address, and does not list its fields in `attributes`."""

    def __init__(self, url: str, script: object = None, **others: Any) -> None:
        super().__init__(f"http://browser/{url}", **others)
        self.script = script


SPIDER = Shop()
CODEC = RequestCodec(SPIDER)
VALUES: list[Any] = [
    *(None, True, 2**53, -(2**70), 1.0, -0.0, 1e20, 0.1, 5e-324, float("inf"), float("nan")),
    *("日本語", "\0", "\ud83d", b"\xff", "$int"),
    *({"20": 1, "3": 2}, {1: 2, (3,): 4}, {"$int": "1"}, {"__proto__": {}, "constructor": {"prototype": 1}}, {}),
    *((1, [2]), {1}, frozenset("a"), deque([1], 2), OrderedDict(a=1), Counter("aab")),
    *(date(2026, 1, 31), time(1, 2), timedelta(days=-1, microseconds=1), datetime(2026, 1, 31, 1, 2, 3, 4)),
    *(datetime.now(UTC), datetime(2026, 10, 25, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin"))),
    *(Decimal("1.10"), uuid4(), Path("a/b")),
    *(Book(title="a", parts=[Book()]), Price(Decimal(1)), Stock(1), Seller(since=date.min), Point(1.0), Color.RED),
    *(datetime(2026, 10, 25, 2, 30, fold=1), datetime(2026, 3, 29, 2, 30, tzinfo=ZoneInfo("Europe/Berlin"))),
    *(Offer(3), Fee(cents=3), Sizes([1]), time(9, tzinfo=ZoneInfo("Asia/Tokyo"))),
]


def test_requests_come_back_as_they_were(client: Client, server: Server, topic: str) -> None:
    requests = [
        Request(
            "http://example.org/ü?q=1",
            callback=SPIDER.parse_item,
            headers={"Referer": "http://example.org/", "X-Bytes": b"\xff\x00"},
            body=b"\x00\xff",
            method="PUT",
            cookies={"session": "1"},
            meta={"values": VALUES},
            cb_kwargs={"page": 1},
            priority=-7,
            flags=["cached"],
        ),
        JsonRequest("http://example.org/", data={"a": "b"}, errback=SPIDER.parse_item),
        Request("data:,"),
    ]
    for request in requests:
        client.publisher().publish(topic, CODEC.write(request))
    for request, task in zip(requests, server.tasks(topic), strict=True):
        copy = CODEC.read(task["payload"])
        assert type(copy) is type(request)
        # Equality would not tell 1.0 from 1, or notice another order of keys.
        assert repr(copy.to_dict(spider=SPIDER)) == repr(request.to_dict(spider=SPIDER))


def test_a_subclass_keeps_its_own_fields_and_is_constructed_once() -> None:
    request = BrowserRequest("a", "scroll()", callback=SPIDER.parse_item)
    copy = CODEC.read(CODEC.write(request))
    assert isinstance(copy, BrowserRequest) and copy.id == request.id
    assert (copy.url, copy.script, copy.callback) == ("http://browser/a", "scroll()", SPIDER.parse_item)
    with pytest.raises(TypeError, match="function"):
        CODEC.write(BrowserRequest("a", one_more))


def test_a_model_keeps_its_private_fields() -> None:
    seller = Seller(since=date.min)
    seller._visits = 7
    assert CODEC.unpack(CODEC.pack(seller))._visits == 7


def test_the_text_of_a_link_is_a_plain_text() -> None:
    (link,) = LinkExtractor().extract_links(HtmlResponse("http://a/", body=b"<a href=b>text</a>"))
    assert CODEC.read(CODEC.write(Request(link.url, meta={"link_text": link.text}))).meta == {"link_text": "text"}


def test_the_text_of_a_link_without_an_end_is_cut() -> None:
    request = Request("http://a/", meta={"rule": 0, "link_text": "x" * 2_000_000})
    assert CODEC.read(CODEC.write(request)).meta == {"rule": 0, "link_text": "x" * 10_000}


def test_requests_that_would_not_come_back_are_refused() -> None:
    class Local(Item): ...

    for value in (object(), defaultdict(list), Local(), Trail()):
        with pytest.raises(TypeError, match=type(value).__name__):
            CODEC.write(Request("http://a/", meta={"a": value}))
    with pytest.raises(ValueError, match="not an instance method"):
        CODEC.write(Request("http://a/", callback=print))


@pytest.mark.parametrize("path", ["subprocess:Popen", "os:system", "this:Zen"])
def test_a_payload_cannot_run_code(path: str) -> None:
    for fields in ({"_class": path}, {"meta": {"a": {"$object": [path, "true"]}}}):
        with pytest.raises(ValueError, match=path.partition(":")[2]):
            CODEC.read({"url": "http://a/", **fields})
    assert "this" not in sys.modules
