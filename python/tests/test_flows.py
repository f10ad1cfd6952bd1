"""Calls, retries, hooks and progress mean the same on a server and in `tripod.testing`."""

import contextlib
import sys
import tempfile
import unittest
import uuid
from datetime import timedelta, timezone
from decimal import Decimal
from pathlib import Path
from zoneinfo import ZoneInfo, available_timezones

import flows
from harness import DEADLINE, ServerCase, until

import tripod
import tripod.testing
from tripod._crashes import log_crash


class Rules:
    def lines(self, log):
        return [float(line) for line in Path(log).read_text().split()]

    def death(self, handle):
        with self.assertRaises(tripod.TaskFailed) as caught:
            handle.result(DEADLINE)
        return caught.exception.error

    def test_a_chain_passes_results_on(self):
        self.assertEqual(repr(self.tasks["order"].add().result(DEADLINE)), "Decimal('3.30')")

    def test_a_task_with_one_attempt_begins_once_however_it_is_called(self):
        for way in ("call", "async call", "step", "lambda", "partial", "async step", "caught", "before a wait"):
            with self.subTest(way):
                log = f"{self.folder}/{way}"
                error = self.death(self.tasks["pay"].add(way, log))
                self.assertIn("no answer" if "call" in way else "tripod.call", error)
                self.assertEqual(len(self.lines(log)), 1)
        for way, runs in [("succeeds", 1), ("waits", 3)]:
            log = f"{self.folder}/{way}"
            self.assertEqual((self.tasks["pay"].add(way, log).result(DEADLINE), len(self.lines(log))), ("paid", runs))

    def test_a_retry_uses_an_attempt_and_keeps_its_cause(self):
        log = f"{self.folder}/log"
        self.assertRegex(self.death(self.tasks["busy"].add(log, "20ms")), "(?s)status 429.*try again in 0.02 s")
        self.assertEqual(len(self.lines(log)), 3)

    def test_a_hook_gets_each_outcome(self):
        price, key = self.tasks["price"].options(on_end=self.tasks["ended"]), uuid.UUID(int=7)
        cents = Decimal("1.5")
        for handle, expected in [
            (lambda: price.add(cents, 2), ("succeeded", {"cents": cents, "count": 2}, Decimal("3.0"), "")),
            (lambda: price.options(attempts=1).add(cents, key), ("dead", {"cents": cents, "count": key}, None, "nd 'UUID'")),
        ]:
            handle = handle()
            with contextlib.suppress(tripod.TaskFailed):
                handle.result(DEADLINE)
            self.assertEqual(self.app.handle(handle.id + 1).result(DEADLINE), repr(("price", *expected)))
        handle = price.options(delay="1h").add(cents)
        handle.cancel()
        self.assertIn("'cancelled', {'cents': Decimal('1.5')}, None", self.app.handle(handle.id + 1).result(DEADLINE))

    def test_progress_stays_while_a_task_waits(self):
        for wait, progress in [("sleep", {"page": 7}), ("call", "NaN")]:
            handle = self.tasks["reporting"].add(wait)
            self.until_waiting(handle, "long" if wait == "sleep" else "child")
            self.assertEqual(handle.progress(), progress)
            handle.cancel()
            self.assertIsNone(handle.progress())


class OnServer(Rules, ServerCase):
    def setUp(self):
        super().setUp()
        self.app = flows.define(tripod.App(url=self.url))
        self.tasks = self.app.tasks
        self.work("--jobs", "1", program=[sys.executable, "-m", "tripod", "flows"])

    def until_waiting(self, handle, step):
        until(lambda: any(it["name"] == step for it in self.ask(f"/tasks/{handle.id}/steps")["steps"]))

    def test_a_crash_neither_repeats_a_task_nor_loses_the_hook(self):
        log = f"{self.folder}/log"
        handle = self.tasks["pay"].options(on_end=self.tasks["ended"], attempts=2).add("crashes", log)
        self.assertIn("tripod.call", self.death(handle))
        self.assertEqual(len(self.lines(log)), 1)
        self.assertIn("'dead'", self.app.handle(handle.id + 1).result(DEADLINE))


class InQueue(Rules, unittest.TestCase):
    def setUp(self):
        stack = contextlib.ExitStack()
        self.addCleanup(stack.close)
        self.folder = stack.enter_context(tempfile.TemporaryDirectory())
        self.app = flows.define(tripod.App())
        self.tasks = self.app.tasks
        self.queue = stack.enter_context(tripod.testing.Queue(self.app))

    def until_waiting(self, handle, step):
        record = self.queue.tasks[handle.id - 1]
        self.queue.run(within=0)
        self.assertIn(step, record.steps | record.children)
        self.assertEqual(set(record.steps.values()) - {None}, set())

    def test_a_retry_waits_as_long_as_it_says(self):
        log = f"{self.folder}/log"
        self.tasks["busy"].add(log, 30)
        for seconds, runs in [(29, 1), (1, 2), (30, 3)]:
            self.queue.run(within=seconds)
            self.assertEqual(len(self.lines(log)), runs)

    def test_the_log_says_whether_a_failure_is_final(self):
        @self.app.task(attempts=2)
        def flaky():
            if tripod.current().attempt == 2:
                # This makes the attempt the first again.
                tripod.step("saved", int)
            raise OSError

        with self.assertLogs("tripod") as log:
            self.death(flaky.add())
            for attempt in (1, 2):
                log_crash({"task": 1, "kind": "flaky", "attempt": attempt, "attempts_max": 2, "error": "SIGSEGV"})
        self.assertEqual([record.task_is_final for record in log.records], [False, False, True, False, True])

    def test_a_hook_gets_an_argument_that_its_task_has_died_of(self):
        labels = {"tripod.on_end.price": "default/ended"}
        self.queue.add([{"queue": "default", "kind": "price", "payload": {"cents": []}, "labels": labels}])
        self.queue.run()
        self.assertIn("'dead', {'cents': []}", self.queue.tasks[1].result)


class Definitions(unittest.TestCase):
    def test_a_hook_is_checked_where_it_is_named(self):
        tasks = flows.define(tripod.App()).tasks
        for hook, message in [(print, "@app.task"), (tasks["busy"], "outcome="), (tasks["ended"].options(delay=1), "options")]:
            with self.assertRaisesRegex(TypeError, message):
                tasks["order"].options(on_end=hook)

    def test_a_schedule_takes_the_object_of_a_time_zone(self):
        self.assertEqual(tripod.Cron("0 9 * * *", timezone.utc), tripod.Cron("0 9 * * *"))
        for name in available_timezones() & {"Europe/Berlin"}:
            self.assertEqual(tripod.Cron("0 9 * * *", ZoneInfo(name)).zone, name)
        with self.assertRaisesRegex(ValueError, "has no name"):
            tripod.Cron("0 9 * * *", timezone(timedelta(hours=1)))
