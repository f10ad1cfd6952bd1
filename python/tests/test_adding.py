"""An `add` within a task adds one task, however often the function runs again after a wait."""

import asyncio
import contextlib
import itertools
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from harness import DEADLINE, PLAIN, ServerCase

import tripod
import tripod.testing


class Waits(unittest.TestCase):
    def setUp(self):
        self.app = tripod.App()
        self.mail = self.app.task(kind="mail")(lambda to: to)
        self.runs = itertools.count(1)

    def added_by(self, function, state="succeeded"):
        with tripod.testing.Queue(self.app) as self.queue:
            self.app.task(kind="caller", attempts=3)(function).add()
            self.queue.run()
        self.assertEqual(self.queue.tasks[0].state, state, self.queue.tasks[0].error)
        return [task.payload["to"] for task in self.queue.tasks[1:]]

    def test_each_add_adds_once_and_returns_the_same_handle(self):
        handles = []

        def caller():
            handles.append([self.mail.add("a"), self.mail.add("a"), *self.mail.add_all("bc")])
            tripod.call("child", self.mail, "child")
            for turn in range(3):
                self.mail.add("a")
                tripod.sleep(f"rest {turn}", 1)

        self.assertEqual(self.added_by(caller), ["a", "a", "b", "c", "child", "a", "a", "a"])
        self.assertEqual(handles, [handles[0]] * 5)

    def test_steps_that_wait_or_raise_add_once_and_saved_ones_leave_no_note(self):
        def waits():
            self.mail.add("a")
            tripod.sleep("inner", 1)

        def caller():
            tripod.step("saved", self.mail.add, "a")
            tripod.step("waits", waits)
            self.mail.add("a")
            with contextlib.suppress(ZeroDivisionError):
                tripod.step("raises", lambda: self.mail.add("a").id / 0)
            tripod.sleep("outer", 1)

        self.assertEqual(self.added_by(caller), ["a"] * 4)
        self.assertEqual(len(self.queue.tasks[0]._notes), 3)

    def test_an_add_that_a_later_run_skips_does_not_swallow_one_after_the_wait(self):
        def caller():
            if next(self.runs) == 1:
                self.mail.add_all("ab")
            tripod.sleep("rest", 1)
            self.mail.add_all("ac")

        self.assertEqual(self.added_by(caller), ["a", "b", "a", "c"])

    def test_the_order_and_the_options_may_differ_between_runs(self):
        def caller():
            run = next(self.runs)
            for to in "ab" if run == 1 else "bac":
                self.mail.options(delay=run).add(to)
            tripod.sleep("rest", 1)

        self.assertEqual(self.added_by(caller), ["a", "b", "c"])

    def test_other_arguments_are_refused_unless_the_task_has_a_unique_key(self):
        def caller():
            run = next(self.runs)
            self.mail.options(unique=str(run)).add("keyed")
            self.mail.add(run)
            tripod.sleep("rest", 1)

        self.assertEqual(self.added_by(caller, "dead"), ["keyed", 1, "keyed"])
        self.assertIn("mail.add has other arguments", self.queue.tasks[0].error)

    def test_an_add_in_a_finally_block_adds_once(self):
        def caller():
            try:
                for to in "ab":
                    self.mail.add(to)
                    tripod.sleep(to, 1)
            finally:
                self.mail.add("last")

        self.assertEqual(self.added_by(caller), ["a", "last", "b"])

    def test_a_failure_repeats_only_the_adds_since_the_last_wait(self):
        def caller():
            self.mail.add("before")
            tripod.sleep("rest", 1)
            self.mail.add("after")
            raise OSError

        self.assertEqual(self.added_by(caller, "dead"), ["before", "after", "after", "after"])

    def test_concurrent_adds_may_come_in_any_order(self):
        async def flow(to):
            await self.mail.add_async(to)
            await tripod.aio.sleep(to, 1)

        async def caller():
            await asyncio.gather(*map(flow, "a" if next(self.runs) == 1 else "cba"))

        self.assertEqual(sorted(self.added_by(caller)), ["a", "b", "c"])

    def test_the_threads_of_a_pool_add_once_without_the_context(self):
        def add(items):
            return sorted(handle.id for handle in pool.map(self.mail.add, items))

        def caller():
            tripod.step("saved", add, "a")
            for name in ("first", "second"):
                add("ab")
                tripod.sleep(name, 1)

        with ThreadPoolExecutor(1) as pool:
            self.assertEqual(self.added_by(caller), ["a", "a", "b", "a", "b"])

    def test_a_wait_notes_an_add_that_is_under_way(self):
        begun, left, add = threading.Event(), threading.Event(), tripod.testing.Queue.add

        def slow_add(queue, tasks):
            if tasks[0]["kind"] == "mail":
                begun.set()
                left.wait()
            return add(queue, tasks)

        async def caller():
            adding = asyncio.create_task(self.mail.add_async("a"))
            await asyncio.to_thread(begun.wait)
            try:
                await tripod.aio.sleep("rest", 1)
            finally:
                left.set()
            await adding

        with mock.patch.object(tripod.testing.Queue, "add", slow_add):
            self.assertEqual(self.added_by(caller), ["a"])


class OnServer(ServerCase):
    def adds_once(self):
        code = "app.tasks['run'].add('1').id, tripod.sleep('a', 0), tripod.call('b', app.tasks['run'], '2')"
        self.assertEqual(self.add(code).result(DEADLINE), [2, None, 2])
        self.assertEqual(len(self.ask("/tasks")["tasks"]), 3)

    def test_under_tripod_work(self):
        self.work("--jobs", "1")
        self.adds_once()

    def test_in_a_plain_worker(self):
        self.start(*PLAIN)
        self.adds_once()
