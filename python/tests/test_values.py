"""Values arrive as their annotations say, or are refused where they are sent."""

import dataclasses
import enum
import importlib.util
import json
import logging
import random
import unittest
import uuid
from collections import OrderedDict, defaultdict, deque
from collections.abc import Sequence
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Generic, Literal, NamedTuple, NewType, TypedDict, TypeVar
from zoneinfo import ZoneInfo, available_timezones

import tripod
import tripod.testing
from tripod._fitting import check
from tripod._json import encode
from tripod._receiving import load
from tripod._sending import dump

T = TypeVar("T")
UserId = NewType("UserId", uuid.UUID)
ZONES = [None, timezone.utc, timezone(timedelta(hours=-3, minutes=-30))]
ZONES += [ZoneInfo(name) for name in available_timezones() & {"Europe/Berlin"}]
logging.getLogger("tripod").addHandler(logging.NullHandler())


class Colour(enum.Enum):
    RED = "red"
    GREY = (1, 1)


class Right(enum.Flag):
    READ = 1
    WRITE = 2


@dataclasses.dataclass(frozen=True)
class Box(Generic[T]):
    content: T


@dataclasses.dataclass
class Order:
    number: int
    due: "date | None" = None
    parts: "list[Order]" = dataclasses.field(default_factory=list)


@dataclasses.dataclass
class Rush(Order):
    pass


class Point(NamedTuple):
    x: int
    at: time


class Row(TypedDict):
    id: UserId
    size: tuple[int, int]


def moment(draw):
    zone = draw.choice(ZONES)
    value = datetime.fromtimestamp(draw.randrange(2**31), zone or timezone.utc) + timedelta(0)
    return value.replace(microsecond=draw.choice([0, draw.randrange(10**6)]), tzinfo=zone)


LEAVES = [
    (int, lambda draw: draw.choice([0, -7, 2**70])),
    (str, lambda draw: draw.choice(["", "7", "null", "ü\n\udc80", "2026-01-01"])),
    (float, lambda draw: draw.uniform(-1, 1) * 10 ** draw.randrange(-20, 20)),
    (bool, lambda draw: draw.random() < 0.5),
    (bytes, lambda draw: draw.randbytes(draw.randrange(5))),
    (datetime, moment),
    (date, lambda draw: moment(draw).date()),
    (timedelta, lambda draw: timedelta(microseconds=draw.randrange(-(10**13), 10**13))),
    (UserId, lambda draw: uuid.UUID(int=draw.getrandbits(128))),
    (Decimal, lambda draw: Decimal(draw.choice(["1.10", "-0", "1E+30"]))),
    (Path, lambda draw: Path(draw.choice(["/a/b", "c.png"]))),
    (Colour, lambda draw: draw.choice(list(Colour))),
    (Right, lambda draw: Right(draw.randrange(4))),
    (Literal["a", 1], lambda draw: draw.choice(["a", 1])),
    (Point, lambda draw: Point(1, moment(draw).time())),
]


def any_type(draw, depth, is_hashable=False):
    """An annotation, and a function that draws its values."""
    if depth == 0:
        return draw.choice(LEAVES)
    inner, make = any_type(draw, depth - 1, is_hashable)
    key, make_key = any_type(draw, depth - 1, True)

    def some(make, draw):
        return [make(draw) for _ in range(draw.randrange(3))]

    hashable = [
        (tuple[inner, key], lambda draw: (make(draw), make_key(draw))),
        (tuple[inner, ...], lambda draw: tuple(some(make, draw))),
        (frozenset[key], lambda draw: frozenset(some(make_key, draw))),
        (Box[inner], lambda draw: Box(make(draw))),
    ]
    others = [
        (list[inner], lambda draw: some(make, draw)),
        (deque[inner], lambda draw: deque(some(make, draw))),
        (set[key], lambda draw: set(some(make_key, draw))),
        (dict[key, inner], lambda draw: {it: make(draw) for it in some(make_key, draw)}),
        (OrderedDict[str, inner], lambda draw: OrderedDict(b=make(draw), a=make(draw))),
        (list[inner] | None, lambda draw: draw.choice([None, some(make, draw)])),
    ]
    return draw.choice(hashable if is_hashable else hashable + others)


def arrives(value, annotation):
    return load(json.loads(encode(dump(value, annotation, "it"))), annotation, "it")


def shape(value):
    """Tells apart what `==` does not, such as the types of the parts and the digits of a Decimal."""
    if isinstance(value, set | frozenset):
        return type(value), sorted(map(repr, map(shape, value)))
    if isinstance(value, dict):
        return type(value), [(shape(key), shape(item)) for key, item in value.items()]
    if isinstance(value, list | tuple | deque):
        return type(value), [shape(item) for item in value]
    return (Box, shape(value.content)) if isinstance(value, Box) else repr(value)


class RoundTrip(unittest.TestCase):
    def test_drawn_values_of_drawn_types_arrive_whole(self):
        for seed in range(3000):
            draw = random.Random(seed)
            annotation, make = any_type(draw, seed % 4)
            value = make(draw)
            self.assertEqual(shape(arrives(value, annotation)), shape(value), f"seed {seed}: {annotation}")

    def test_records_and_unions_arrive_whole(self):
        order = Order(1, date(2026, 1, 2), [Order(2)])
        for value, annotation in [
            (order, Order),
            (order, Point | Box[int] | Order),
            ({"id": uuid.uuid4(), "size": (1, 2)}, Row),
            ("2026-01-01", date | str),
            (None, datetime),
        ]:
            self.assertEqual(shape(arrives(value, annotation)), shape(value))

    def test_the_json_is_plain_and_that_of_other_languages_is_read(self):
        value = {7: (b"hi", Decimal("1.10"), date(2026, 1, 2), {3, 1})}
        annotation = dict[int, tuple[bytes, Decimal, date, set[int]]]
        self.assertEqual(dump(value, annotation, "it"), {"7": ["aGk=", "1.10", "2026-01-02", [1, 3]]})
        expected = datetime(2026, 1, 2, 3, 4, 5, 123456, timezone.utc)
        self.assertEqual(load("2026-01-02T03:04:05.123456789Z", datetime, "it"), expected)

    def test_what_json_has_always_done_stays_without_such_annotations(self):
        for annotation in (Any, dict, dict[str, list[int]], int, "unknown"):
            self.assertEqual(arrives({7: (1, 2)}, annotation), {"7": [1, 2]})

    def test_what_would_not_arrive_whole_is_refused_with_its_path(self):
        endless = []
        endless.append(endless)
        for value, annotation, message in [
            ({"a": [date.min]}, Any, r"date would arrive as str; annotate it\['a'\]\[0\] as date"),
            (Order(1, parts=[Rush(2)]), Order, r"annotate it.parts\[0\] as Rush"),
            (Order(1, datetime.now(timezone.utc)), Order, "it.due is no"),
            (deque([1], maxlen=1), deque[int], "would lose its maxlen"),
            ({1}, list[int], "annotate it as set"),
            (Path("a"), Path | str, "would arrive as str"),
            ({1: 0, "1": 0}, Any, "two keys"),
            ({1: 0}, dict[int | str, int], "could be '1' or 1"),
            ({(1, 2): 0}, Any, r"the key \(1, 2\) of it"),
            ((1, 2, 3), tuple[int, int], "it has 3 items"),
            ("yesterday", datetime, "it is no datetime"),
            ({"a": print}, Any, r"not JSON serializable, at it\['a'\]"),
            (endless, Any, "contains itself"),
        ]:
            with self.subTest(message), self.assertRaisesRegex(tripod.Mismatch, message):
                dump(value, annotation, "it")

    def test_an_annotation_needs_no_hash(self):
        self.assertEqual(arrives({7}, Annotated[set[int], []]), {7})

    @unittest.skipUnless(all(map(importlib.util.find_spec, ["numpy", "pydantic"])), "the Python package `numpy` or `pydantic`")
    def test_models_and_the_scalars_of_numpy(self):
        import numpy
        import pydantic

        class Login(pydantic.BaseModel, strict=True):
            at: datetime = pydantic.Field(alias="when")
            counts: dict[int, Decimal]
            extra: Any = None
            password: pydantic.SecretStr | None = None

        fields = {"when": datetime.now(timezone.utc), "counts": {7: Decimal("1.10")}}
        self.assertEqual(dict(arrives([Login(**fields)], list[Login])[0]), dict(Login(**fields)))
        for more, path in [({"password": pydantic.SecretStr("x")}, "it.password"), ({"extra": date.min}, "it.extra")]:
            with self.assertRaisesRegex(tripod.Mismatch, path):
                dump(Login(**fields, **more), Login, "it")
        if "Europe/Berlin" in available_timezones():
            dump(Login(when=datetime.now(ZoneInfo("UTC")), counts={}), Login, "it")
            with self.assertRaisesRegex(tripod.Mismatch, "it.at would lose its time zone Europe/Berlin"):
                dump(Login(when=datetime.now(ZoneInfo("Europe/Berlin")), counts={}), Login, "it")
        self.assertEqual(arrives([numpy.int64(7), numpy.float32(0.5), numpy.True_], Any), [7, 0.5, True])
        self.assertEqual(repr(arrives(numpy.float32(0.1), numpy.float32)), repr(numpy.float32(0.1)))
        with self.assertRaisesRegex(tripod.Mismatch, "tolist"):
            dump(numpy.zeros(2), Any, "it")


class InTasks(unittest.TestCase):
    def test_arguments_results_steps_children_and_handles_keep_their_types(self):
        app, seen = tripod.App(), []

        @app.task
        def price(prices: dict[int, Decimal], order: Order) -> tuple[Decimal, date | None]:
            return prices[order.number], order.due

        def orders() -> list[Order]:
            return [Order(7, date.min)]

        @app.task
        def invoice(**prices: dict[int, Decimal]) -> tripod.Handle:
            found = tripod.step("orders", orders)
            handle = tripod.step("add", price.add, prices["all"], found[0])
            seen.append((found, tripod.step("id", uuid.uuid4), handle))
            seen.append(tripod.map("prices", price, [prices["all"]], found))
            return handle

        with tripod.testing.Queue(app) as queue:
            handle = invoice.add(all={7: Decimal("2.50")}).result()
            self.assertEqual([handle.result()], seen[2])
            self.assertEqual(seen[2], [(Decimal("2.50"), date.min)])
            self.assertEqual((seen[0], seen[0][0], type(seen[0][1])), (seen[1], orders(), uuid.UUID))
            self.assertEqual(list(queue.tasks[0].steps), ["orders", "add", "id"])

    def test_a_payload_of_another_type_ends_its_task_at_once(self):
        app = tripod.App()

        @app.task
        def remind(due: date): ...

        with tripod.testing.Queue(app) as queue:
            queue.add([{"queue": "default", "kind": "remind", "payload": {"due": 7}}])
            queue.run()
        self.assertEqual((queue.tasks[0].state, queue.tasks[0].attempts), ("dead", 1))
        self.assertIn("due is no date: 7", queue.tasks[0].error)


class Slug(str): ...


class Arguments(unittest.TestCase):
    def task(self, annotation, default=0):
        def echo(it: annotation = default):
            return repr(it)

        return tripod.App().task(echo)

    def test_one_that_does_not_fit_is_refused_by_add_and_ends_its_task_at_once(self):
        for value, annotation, message in [
            ("21", int, "it is no int: '21'"),
            (2.5, int, "no int"),
            (21, str, "no str"),
            ("2.5", float, "no float"),
            ("false", bool, "no bool"),
            (0, bool, "no bool"),
            (None, int, "no int"),
            (None, date, "no date"),
            (None, Order, "no Order"),
            (7, Slug, "no Slug"),
            ("21", Annotated[NewType("Count", int), "count"] | None, "no int"),
            ([], int | str, r"no int \| str"),
            ("c", Literal["a", "b"], "no typing.Literal"),
            ("ab", list[str], r"no list\[str\]"),
            ([], dict, "no dict"),
            ([1, "2"], list[int], r"it\[1\] is no int"),
            (["2"], set[int], "no int"),
            ([1, "2"], tuple[int, int], r"it\[1\] is no int"),
            ({"a": [None]}, dict[str, list[int]], r"it\['a'\]\[0\] is no int"),
            ({"number": 1, "parts": [{"number": "2"}]}, Order, r"it.parts\[0\].number is no int"),
            ({"content": "2"}, Box[int], "it.content is no int"),
            (["1", "12:00"], Point, "it.x is no int"),
            ({"size": [1, 2]}, Row, "lacks the key 'id'"),
        ]:
            task = self.task(annotation)
            with self.subTest(value=value, annotation=annotation), tripod.testing.Queue(task.app) as queue:
                self.assertRaisesRegex(tripod.Mismatch, message, task.add, value)
                queue.add([{"queue": "default", "kind": "echo", "payload": {"it": value}}])
                queue.run()
                self.assertEqual((queue.tasks[0].state, queue.tasks[0].attempts), ("dead", 1))
                self.assertRegex(queue.tasks[0].error, message)

    def test_what_a_type_checker_allows_and_unknown_classes_pass(self):
        class Options(TypedDict, total=False):
            size: int

        for value, annotation, default in [
            (2, float, 0), (True, int, 0), (None, int, None), ("a", Slug, 0), ("a", logging.Logger, 0), ({}, Options, 0),
            ("ab", Sequence[str], 0), ({"a": 1}, defaultdict[str, int], 0), (None, object, 0), (7, "Unknown", 0),
        ]:
            task = self.task(annotation, default)
            with tripod.testing.Queue(task.app):
                self.assertEqual(task.add(value).result(), repr(value))

    def test_drawn_values_fit_their_types(self):
        for seed in range(1000):
            draw = random.Random(seed)
            annotation, make = any_type(draw, seed % 4)
            check(arrives(make(draw), annotation), annotation, f"seed {seed}")

    def test_a_child_is_checked_but_a_step_and_a_result_are_not(self):
        task = self.task(int)

        @task.app.task
        def loose() -> int:
            return "21"

        parent = task.app.task(lambda: tripod.map("all", task, [tripod.step("loose", loose)]))
        with tripod.testing.Queue(task.app):
            self.assertEqual(loose.add().result(), "21")
            self.assertRaisesRegex(tripod.TaskFailed, 'step "all": it is no int', parent.add().result)


class SecondValidation(unittest.TestCase):
    def test_a_field_that_post_init_would_change_again_is_refused(self):
        @dataclasses.dataclass
        class Price:
            cents: int

            def __post_init__(self):
                self.cents *= 100

        with self.assertRaisesRegex(tripod.Mismatch, "price.cents would arrive as another value: 50000"):
            dump(Price(5), Price, "price")

    @unittest.skipUnless(importlib.util.find_spec("pydantic"), "the Python package `pydantic`")
    def test_unset_fields_of_a_model_stay_unset_and_made_ones_keep_their_value(self):
        import pydantic

        class Patch(pydantic.BaseModel):
            name: str | None = None
            email: str | None = None

        class Batch(pydantic.BaseModel):
            id: uuid.UUID = pydantic.Field(default_factory=uuid.uuid4)
            patches: list[Patch]

        sent = Batch(patches=[Patch(name="Ann"), Patch(email=None)])
        arrived = load(dump(sent, Batch, "batch"), Batch, "batch")
        self.assertEqual([it.model_dump(exclude_unset=True) for it in arrived.patches], [{"name": "Ann"}, {"email": None}])
        self.assertEqual(arrived.id, sent.id)
