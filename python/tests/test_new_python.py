"""What has changed in recent versions of Python."""

import asyncio
import contextvars
import importlib.util
import sys
import textwrap
import unittest
from concurrent.futures import ThreadPoolExecutor

from harness import DEADLINE, PLAIN, ServerCase

import tripod
import tripod.testing

START = """
import dataclasses, typing, tripod, tripod.testing
if typing.TYPE_CHECKING:
    from fractions import Fraction
app = tripod.App()
"""

USES_POOL = """
import multiprocessing, tripod
from django.contrib.contenttypes.models import ContentType
app = tripod.App()
def name(_):
    return ContentType.__name__
@app.task
def run(code):
    with multiprocessing.get_context(code).Pool(1) as pool:
        return pool.map(name, [0])
"""


class Annotations(unittest.TestCase):
    def check(self, source):
        script = START + textwrap.dedent(source) + "with tripod.testing.Queue(app):\n    check()"
        exec(script, {"__name__": __name__})  # noqa: S102

    if sys.version_info >= (3, 14):

        def test_names_may_be_defined_later_or_only_for_type_checkers(self):
            self.check("""
                type Rate = Fraction
                def size(order: Order) -> Fraction:
                    return 1 << 20
                def count[T: Fraction](order: Order, unit: T | None = None) -> set[int]:
                    return {order.number}
                @app.task(memory=size)
                def ship(order: Order, rate: Fraction | None = None, other: Rate = 1) -> Order:
                    assert tripod.step("count", count, order) == {7}
                    return order
                @dataclasses.dataclass
                class Order:
                    number: int
                    rate: Fraction | None = None
                def check():
                    assert ship.add(Order(7), 2, 3).result() == Order(7)
            """)

    if sys.version_info >= (3, 15):

        def test_a_frozendict_and_a_lazy_import_are_understood(self):
            self.check("""
                lazy from datetime import date
                @app.task
                def kinds(days: frozendict[str, date]):
                    return [type(days).__name__, type(days["a"]).__name__]
                def check():
                    assert kinds.add({"a": "2026-01-01"}).result() == ["frozendict", "date"]
            """)


def key():
    try:
        return tripod.current().idempotency_key
    except tripod.Error:
        return None


class Contexts(unittest.TestCase):
    def test_the_thread_of_a_pool_has_only_the_task_that_it_is_given(self):
        app = tripod.App()

        def keys():
            return [pool.submit(key).result(), pool.submit(contextvars.copy_context().run, key).result()]

        @app.task
        def charge():
            return [tripod.step(name, keys) for name in "ab"]

        with ThreadPoolExecutor(1) as pool, tripod.testing.Queue(app):
            for task in (1, 2):
                self.assertEqual(charge.add().result(), [[None, f"{task}:a"], [None, f"{task}:b"]])

    def test_a_coroutine_that_outlives_its_task_loses_the_key(self):
        app, second, background = tripod.App(), asyncio.Event(), []

        async def serve():
            await second.wait()
            return key()

        @app.task
        async def charge():
            if not background:
                return background.append(asyncio.create_task(serve()))
            second.set()
            return [await background[0], await asyncio.to_thread(key)]

        with tripod.testing.Queue(app):
            self.assertEqual([charge.add().result() for _ in range(2)], [None, [None, "2"]])


class Pools(ServerCase):
    @unittest.skipUnless(importlib.util.find_spec("django"), "the Python package `django`")
    def test_the_processes_of_a_django_task_have_django_set_up(self):
        (self.folder / "shop.py").write_text(USES_POOL)
        (self.folder / "settings.py").write_text("INSTALLED_APPS = ['django.contrib.contenttypes']")
        self.work("--jobs", "1", program=[*PLAIN[:-1], "shop"], DJANGO_SETTINGS_MODULE="settings")
        for method in ("forkserver", "spawn"):
            self.assertEqual(self.add(method).result(DEADLINE), ["ContentType"])
