"""NaN, infinities and scalars without an annotation arrive as arguments, results and steps."""

import dataclasses
import importlib.util
import unittest
import uuid
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from math import inf, nan
from typing import Any

import tripod
import tripod.testing


@dataclasses.dataclass
class Statistics:
    std: float
    limits: tuple[float, float]


class OrdinaryValues(unittest.TestCase):
    def assert_arrives(self, value, annotation=Any, expected=None):
        app, seen = tripod.App(), []

        @app.task
        def echo(it: annotation) -> annotation:
            return it

        @app.task
        def parent(it: annotation):
            seen[:] = [it, tripod.step("step", echo, it), tripod.call("call", echo, it), *tripod.map("map", echo, [it])]

        with tripod.testing.Queue(app):
            parent.add(value).result()
            seen.append(echo.add(value).result())
        self.assertEqual(list(map(repr, seen)), [repr(value if expected is None else expected)] * 5)

    def test_floats_that_json_lacks(self):
        self.assert_arrives(nan)
        self.assert_arrives({"a": [nan, inf, -inf, "NaN", None], "sum": Decimal("1.10")})
        self.assert_arrives([Statistics(nan, (-inf, inf))], list[Statistics])
        self.assert_arrives({inf, 1.0}, set[float])
        self.assert_arrives({nan: inf}, dict[float, float | None])
        with self.assertRaisesRegex(tripod.Mismatch, "would arrive as a float"):
            self.assert_arrives([nan, "(tripod) NaN"])
        self.assert_arrives("(tripod) NaN")

    def test_scalars_without_an_annotation(self):
        for value in (uuid.uuid4(), datetime.now(timezone.utc), date.min, Decimal("1.10"), timedelta(days=1), b"\xff"):
            self.assert_arrives(value)
            self.assert_arrives({"rows": [[value, str(value)]]})

    @unittest.skipUnless(all(map(importlib.util.find_spec, ["numpy", "pydantic"])), "the Python package `numpy` or `pydantic`")
    def test_floats_of_numpy_and_in_models(self):
        import numpy
        import pydantic

        class Table(pydantic.BaseModel):
            std: float
            best: float | None
            cells: dict[str, Any]

        self.assert_arrives([numpy.float64(nan), numpy.float32(nan), numpy.float16(inf)], expected=[nan, nan, inf])
        self.assert_arrives(numpy.float32(nan), numpy.float32)
        self.assert_arrives(Table(std=nan, best=inf, cells={"a": [nan, None], "b": -inf}), Table)

    def test_such_an_argument_reaches_a_function_with_any_parameters(self):
        for function in (lambda it=1: it, lambda it=1, **more: it, lambda **more: more["it"]):
            for value in (nan, date.min):
                app = tripod.App()
                with tripod.testing.Queue(app):
                    self.assertEqual(repr(app.task(function).add(it=value).result()), repr(value))

    def test_the_forms_that_earlier_releases_have_stored_are_read(self):
        app, packed = tripod.App(), {"(tripod) with NaN": {"it": "(tripod) Infinity"}}
        app.task(kind="echo")(lambda **more: [more, tripod.step("saved", int)])
        with tripod.testing.Queue(app) as queue:
            queue.add([{"queue": "default", "kind": "echo", "payload": [packed]}])
            queue.tasks[0].steps = {"saved": packed, "(tripod) type of saved": ["with NaN"]}
            self.assertEqual(app.handle(1).result(), [{"it": inf}, {"it": inf}])
            queue.tasks[0].result = {"(tripod) error": packed}
            self.assertEqual(app.handle(1).result(), {"it": inf})
