"""kombu's own integration suite, on Ebbmark's transport. `test_foreign.py` puts this file among kombu's tests.

Left out, with the reason:
- `test_fanout`. A publisher would have to know the queues that other processes have bound to the exchange.
- `BaseEventLoop`. Ebbmark's transport waits for messages in a thread of its own, and needs no event loop of kombu's.
- `BaseFailover`. kombu takes the transport of an alternate address from its scheme, and `http` names no transport.
"""

import os

import kombu
import pytest

from .common import BaseExchangeTypes, BaseMessage, BasePriority, BaseTimeToLive, BasicFunctionality


def connect(url):
    return kombu.Connection(url, transport="ebbmark.celery:Transport")


@pytest.fixture
def connection():
    return connect(os.environ["EBBMARK_URL"])


@pytest.fixture
def invalid_connection():
    return connect("http://127.0.0.1:1")


class TestBasicFunctionality(BasicFunctionality):
    pass


class TestExchangeTypes(BaseExchangeTypes):
    test_fanout = None


class TestTimeToLive(BaseTimeToLive):
    pass


class TestPriority(BasePriority):
    pass


class TestMessage(BaseMessage):
    pass
