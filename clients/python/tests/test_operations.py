"""The methods that manage a queue, and typed topics."""

import enum
import typing
from collections import OrderedDict
from collections.abc import Iterable, MutableMapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from typing import Annotated, Any, Final, Generic, Literal, NamedTuple, NewType, TypedDict, TypeVar
from uuid import UUID, uuid4

import pydantic
import pytest
from support import Proxy, Server, eventually

from ebbmark import Client, ClientClosedError, QueueError, ServerUnreachableError, Topic, UnrecoverableError
from ebbmark._convert import from_json
from ebbmark.models import Rate

LATER = datetime.now(UTC).replace(microsecond=0) + timedelta(days=1)


def test_settings_take_and_give_durations_and_times(client: Client, topic: str) -> None:
    rate = Rate(tasks=100, per=timedelta(minutes=1), burst=5)
    client.configure(f"{topic}/*", max_in_flight=3, cooldown=2)
    settings = client.configure(f"{topic}/a", lease_time=1.5, rate=rate, blocked_until=LATER, cooldown=None).settings
    assert (settings.lease_time, settings.rate, settings.blocked_until) == (timedelta(seconds=1.5), rate, LATER)
    assert (settings.max_in_flight, settings.cooldown) == (3, None), "None removes a limit; an absent option keeps it"
    assert client.configure(f"{topic}/a", unset=["cooldownMs"]).settings.cooldown == timedelta(seconds=2)
    assert client.pause(f"{topic}/a").settings.paused
    assert not client.resume(f"{topic}/a").settings.paused


def test_an_enum_in_a_query_stands_for_its_value(client: Client, topic: str) -> None:
    class Job(str, enum.Enum):  # noqa: UP042 (unlike a StrEnum, its `str` is not its value)
        REPORT = "report"

    published = client.publisher().publish(topic, 1, message_id=Job.REPORT)
    assert client.task_by_message_id(topic, Job.REPORT).id == published.id


def test_the_life_of_a_task(client: Client, topic: str) -> None:
    published = client.publisher().publish(topic, b"\xff", message_id="a/b?c#é", run_at=LATER)
    task = client.task_by_message_id(topic, "a/b?c#é")
    assert (task.id, task.payload, task.state, task.due_at) == (published.id, b"\xff", "delayed", LATER)
    assert not client.drained(topic, timeout=0)
    assert not client.why(topic).servable
    assert client.reschedule(topic, task.id, delay=0, priority=9).priority == 9
    with pytest.raises(QueueError, match="task-changed"):
        client.cancel(topic, task.id, if_state="delayed")
    with pytest.raises(QueueError, match="task-changed"):
        client.end_attempt(topic, task.id, if_leased_at=LATER)
    client.subscriber(topic).next_task().fail(UnrecoverableError("no"))
    assert client.drained(topic)
    assert client.dead_letter_summary(prefix=topic).dead >= 1
    assert [one.id for one in client.tasks(topic, state="dead", preview=True).tasks] == [task.id]
    assert client.redrive(topic).redriven == 1
    assert client.cancel(topic, task.id, reason="a & b").reason == "a & b"
    assert client.task(topic, task.id, wait=1).state == "cancelled"
    client.purge(topic, forget=True)
    with pytest.raises(QueueError, match="not-found"):
        client.task_by_message_id(topic, "other")
    with pytest.raises(QueueError, match="None is not a text"):
        client.task_by_message_id(topic, None)  # type: ignore[arg-type]


def test_schedules(client: Client, topic: str) -> None:
    for payload in (None, b"\x00", {"delayMs": 1}):
        client.set_schedule("a/b", topic=Topic(topic), pattern="0 0 1 1 *", payload=payload, ttl=60)
        schedule = client.schedule("a/b")
        assert (schedule.payload, schedule.ttl, schedule.next[0].month) == (payload, timedelta(minutes=1), 1)
    assert "a/b" in [one.name for one in client.schedules().schedules]
    client.delete_schedule("a/b")


def test_the_answers_for_operators_are_read(client: Client, topic: str) -> None:
    client.publisher().publish(topic, 1)
    task = client.subscriber(topic, worker="w").next_task()
    assert task.id in [lease.id for lease in client.workers().leases]
    assert client.cursors(topic).priorities[0].in_flight == 1
    # The ranking may be a moment old.
    eventually(lambda: topic in [one.topic for one in client.top_topics(prefix=topic, sort="leased").topics])
    status = client.servers().servers[0].status
    assert status is not None and status.started_at < datetime.now(UTC)
    history = client.history(topic)
    assert len(history.wait_ms.p50) == len(history.at)
    assert not client.me().requires_keys
    with pytest.raises(QueueError, match="forbidden: This server does not require keys"):
        client.list_keys()


def test_a_call_that_may_have_been_done_is_not_repeated(client: Client, proxy: Proxy, topic: str) -> None:
    id = client.publisher().publish(topic, 1).id
    with Client(proxy.url) as behind_proxy, ThreadPoolExecutor() as pool:
        proxy.hold()
        paused, cancelled = pool.submit(behind_proxy.pause, topic), pool.submit(behind_proxy.cancel, topic, id)
        eventually(lambda: client.task(topic, id).state == "cancelled" and client.topic(topic).settings.paused)
        proxy.cut()
        proxy.release()
        assert paused.result().settings.paused
        assert isinstance(cancelled.exception(), ServerUnreachableError)


def test_a_repeated_purge_spares_newer_tasks(client: Client, proxy: Proxy, topic: str) -> None:
    client.publisher().publish(topic, "old")
    with Client(proxy.url) as behind_proxy, ThreadPoolExecutor() as pool:
        proxy.hold()
        purging = pool.submit(behind_proxy.purge, topic)
        eventually(lambda: client.topic(topic).counts.ready == 0)
        client.publisher().publish(topic, "new")
        proxy.cut()
        proxy.release()
        purging.result()
    assert client.topic(topic).counts.ready == 1


def test_bad_arguments_and_a_closed_client(server: Server) -> None:
    with Client(server.url) as client:
        with pytest.raises(QueueError, match="'' is not a name or an id"):
            client.purge("")
        with pytest.raises(QueueError, match="is not a number of seconds"):
            client.configure("a", backoff=-1)
    with pytest.raises(ClientClosedError):
        client.topics()


class Size(enum.Enum):
    SMALL = 1


@dataclass
class Line:
    price: float
    size: Size


@dataclass
class Order:
    lines: list[Line]
    gift: Line | None
    span: tuple[int, float]
    by_name: dict[str, Line] = field(default_factory=dict)


class Receipt(pydantic.BaseModel):
    at: datetime


def test_typed_topics_rebuild_their_classes(client: Client, topic: str) -> None:
    orders = Topic(f"{topic}/orders", payload=Order, result=Receipt)
    subscriber = client.subscriber([Topic(f"{topic}/*", payload=Line), orders])
    line = Line(20.0, Size.SMALL)
    order = Order([line], line, (1, 2.0), {"a": line})
    published = client.publisher().publish(orders, order)
    task = subscriber.next_task()
    assert repr(task.payload) == repr(order), "20.0 stays a float"
    task.success(Receipt(at=LATER))
    assert published.result() == client.result(orders, published.id) == Receipt(at=LATER)

    client.publisher().publish(f"{topic}/other", {"price": 1, "size": 1, "of a newer publisher": True})
    assert subscriber.next_task().payload == Line(1.0, Size.SMALL)
    client.publisher().publish(f"{topic}/third", {"price": 1}, priority=9)
    with pytest.raises(TypeError, match="size"):
        _ = client.subscriber(Topic(f"{topic}/third", payload=Line)).next_task().payload


@dataclass
class Payment:
    at: datetime
    day: date
    id: UUID
    amounts: list[Decimal]


class Customer(pydantic.BaseModel, strict=True, extra="forbid"):
    user_id: int = pydantic.Field(alias="userId")
    since: datetime


@dataclass(frozen=True)
class Transfer:
    key: UUID = field(init=False, default_factory=uuid4)


@pytest.mark.parametrize(
    "payload", [Payment(LATER, LATER.date(), uuid4(), [Decimal("1.10")]), Customer(userId=1, since=LATER), Transfer()]
)
def test_dates_ids_and_aliases_arrive_unchanged(client: Client, topic: str, payload: object) -> None:
    typed: Topic[object, object] = Topic(topic, payload=type(payload))
    client.publisher().publish(typed, payload)
    assert client.subscriber(typed).next_task().payload == payload


class Login(pydantic.BaseModel):
    token: pydantic.SecretStr


class Cleanup(pydantic.BaseModel):
    dry_run: bool = pydantic.Field(default=False, serialization_alias="dryRun")


@dataclass
class Upload:
    path: str

    def __post_init__(self) -> None:
        self.path = f"/data/{self.path}"


@dataclass
class Holiday:
    day: date


@pytest.mark.parametrize(
    "payload", [Login(token=pydantic.SecretStr("abc")), Cleanup(dry_run=True), Upload("a"), Holiday(LATER)]
)
def test_a_payload_that_would_arrive_changed_is_refused(client: Client, topic: str, payload: object) -> None:
    typed: Topic[object, object] = Topic(topic, payload=type(payload))
    with pytest.raises(QueueError, match="rebuilds unchanged"):
        client.publisher().publish(typed, payload)
    client.publisher().publish(topic, payload)
    with pytest.raises(QueueError, match="rebuilds unchanged"):
        client.subscriber(typed).next_task().release(payload=payload)


@dataclass
class Charge:
    kind: Literal["charge"]
    cents: int


@dataclass
class Refund:
    kind: Literal["refund"]
    cents: int


@dataclass
class Delete:
    id: int


@dataclass
class Rename:
    id: int
    name: str


class Visit(pydantic.BaseModel):
    url: str


class Click(pydantic.BaseModel):
    url: str
    button: str


class Price(NamedTuple):
    amount: float
    since: date


ShopId = NewType("ShopId", UUID)


@dataclass
class Changes:
    shop: ShopId
    events: list[Charge | Refund | Delete | Rename | Visit | Click]
    prices: dict[int, Price]


def test_unions_keys_and_named_tuples_arrive_unchanged(client: Client, topic: str) -> None:
    sent = Changes(
        ShopId(uuid4()),
        [
            Refund("refund", 5),
            Charge("charge", 5),
            Rename(1, "a"),
            Delete(1),
            Click(url="/", button="a"),
            Visit(url="/"),
        ],
        {17: Price(20.0, LATER.date())},
    )
    typed = Topic(topic, payload=Changes)
    client.publisher().publish(typed, sent)
    assert repr(client.subscriber(typed).next_task().payload) == repr(sent)


Body = TypeVar("Body")


class Mode(enum.Enum):
    DRY_RUN = "dry-run"


@dataclass
class Envelope(Generic[Body]):  # noqa: UP046 (`Page` reuses the type variable)
    body: Body
    earlier: list[Body]


@dataclass
class Thumbnail:
    mode: Literal[Mode.DRY_RUN]
    image: str
    imageBase64: str


def test_generic_classes_and_enum_tags_arrive_unchanged(client: Client, topic: str) -> None:
    thumbnail = Thumbnail(Mode.DRY_RUN, "cat.png", "YQ==")
    typed = Topic(topic, payload=Envelope[Thumbnail])
    client.publisher().publish(typed, Envelope(thumbnail, [thumbnail]))
    assert client.subscriber(typed).next_task().payload == Envelope(thumbnail, [thumbnail])


type Money = Annotated[Decimal, "euros"]
type Many[Item] = Iterable[Item]
type Removal = Delete | Refund


@dataclass
class Ledger[Event](Envelope[Money]):
    events: Many[Removal | Event]
    totals: Final[MutableMapping[str, Money]]
    due: datetime | float


def test_aliases_and_inherited_type_variables_arrive_unchanged(client: Client, topic: str) -> None:
    sent = Ledger[Rename](Decimal("1.5"), [], [Rename(1, "a"), Delete(1)], {"net": Decimal(2)}, 20.0)
    typed = Topic(topic, payload=Ledger[Rename])
    client.publisher().publish(typed, sent)
    assert client.subscriber(typed).next_task().payload == sent


def test_a_topic_that_never_had_a_task_is_drained(client: Client, topic: str) -> None:
    assert client.drained(topic)


@dataclass
class Page(Envelope[list[Body]]):
    totals: OrderedDict[int, Body]
    notes: typing.Dict  # type: ignore[type-arg]  # noqa: UP006


def test_a_subclass_may_reuse_the_type_variable_of_its_base(client: Client, topic: str) -> None:
    sent = Page([Decimal(1)], [], OrderedDict({7: Decimal(2)}), {})
    typed = Topic(topic, payload=Page[Decimal])
    client.publisher().publish(typed, sent)
    assert client.subscriber(typed).next_task().payload == sent


@dataclass
class Paid:
    at: Literal["now"] | datetime
    kind: Literal["paid"] = field(default="paid", init=False)


@dataclass
class Refunded:
    at: Literal["now"] | datetime
    kind: Literal["refunded"] = field(default="refunded", init=False)


@dataclass
class Statement:
    entries: list[Paid | Refunded]


def test_a_union_has_literal_members_and_tags_outside_of_constructors(client: Client, topic: str) -> None:
    typed = Topic(topic, payload=Statement)
    statement = Statement([Paid("now"), Refunded(datetime.now(UTC))])
    client.publisher().publish(typed, statement)
    assert client.subscriber(typed).next_task().payload == statement


@pytest.mark.parametrize(
    ("hint", "sent", "rebuilt"),
    [
        (list[Charge] | list[Refund], [{"kind": "refund", "cents": 5}], [Refund("refund", 5)]),
        (list[Delete] | tuple[Rename | None, ...], [{"id": 1, "name": "a"}, None], (Rename(1, "a"), None)),
        (dict[str, list[int]] | dict[str, list[Delete]], {"a": [{"id": 1}]}, {"a": [Delete(1)]}),
        (list[int] | list[Decimal], ["1.5"], [Decimal("1.5")]),
    ],
)
def test_a_union_of_containers_goes_by_their_items(hint: object, sent: object, rebuilt: object) -> None:
    assert from_json(hint, sent) == rebuilt


class Note(TypedDict):
    text: str


class Credit(TypedDict):
    kind: Literal["credit"]
    cents: int


class Span(NamedTuple):
    start: int


@pytest.mark.parametrize(
    ("hint", "values"),
    [
        (Delete | Rename | None, [Delete(1), Rename(1, "a"), None]),
        (Delete | Note, [Delete(1), {"text": "a"}]),
        (Note | Delete, [Delete(1), {"text": "a"}]),
        (Credit | Refund, [Refund("refund", 5), {"kind": "credit", "cents": 5}]),
        (Delete | dict, [Delete(1), {"other": 1}]),
        (Span | Delete, [Span(1), Delete(1)]),
        (datetime | date, [date(2030, 1, 2), datetime(2030, 1, 2)]),
    ],
)
def test_each_member_of_a_union_arrives_as_payload_and_as_result(
    client: Client, topic: str, hint: Any, values: list[object]
) -> None:
    typed: Topic[Any, Any] = Topic(topic, payload=hint, result=hint)
    for value in values:
        published = client.publisher().publish(typed, value)
        task = client.subscriber(typed).next_task()
        task.success(value)
        assert [(type(one), one) for one in (task.payload, published.result())] == [(type(value), value)] * 2
