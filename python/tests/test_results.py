"""`result()` returns this task's result, or says why it cannot; and work that is done is not thrown away."""

import importlib.util
import json
import time
import unittest
import urllib.request
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal

from harness import DEADLINE, ServerCase

import tripod
import tripod.testing


class Results(ServerCase):
    def test_a_row_of_a_database_arrives_as_it_was_returned(self):
        self.work()
        row = "{'sum': __import__('decimal').Decimal('1.10'), 'days': [__import__('datetime').date(2026, 3, 1)], 'n': '7'}"
        self.assertEqual(self.result(row), {"sum": Decimal("1.10"), "days": [date(2026, 3, 1)], "n": "7"})

    def test_a_parent_that_does_not_read_a_lost_result_goes_on(self):
        self.work()
        children = "tripod.map('all', app.tasks['run'], ['object()', '7'])"
        self.assertEqual(self.result(f"{children}[1]"), 7)
        self.assertIn("has succeeded, but has no result", self.error(self.add(f"{children}[0]")))

    def test_a_result_that_is_no_longer_kept_is_an_error(self):
        self.work()
        body = json.dumps({"history": {"tasks_max": 1, "age_ms": 3_600_000}}).encode()
        request = urllib.request.Request(f"{self.address}/v1/queues/default", body, {"Content-Type": "application/json"}, method="PUT")
        urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request).close()
        first = self.add("1")
        self.assertEqual((first.result(DEADLINE), self.result("None")), (1, None))
        with self.assertRaisesRegex(tripod.ResultLost, "no longer kept"):
            first.result(DEADLINE)

    def test_one_idempotency_key_serves_two_functions(self):
        self.work()
        results = [self.result(code, kind, idempotency_key="order 7") for code, kind in [("1", "run"), ("2", "large"), ("3", "run")]]
        self.assertEqual(results, [1, 2, 1])

    def test_the_unique_key_of_another_function_is_an_error(self):
        self.add("1", unique="order 7")
        with self.assertRaisesRegex(tripod.Error, "large was not added"):
            self.result("2", "large", unique="order 7")

    def test_a_wait_that_needs_an_operator_says_so(self):
        self.work()
        dead = self.add("1 / 0")
        blocked = self.add("1", after=[dead.id])
        self.error(dead)
        with self.assertLogs("tripod") as log, self.assertRaises(TimeoutError):
            blocked.result(3)
        self.assertRegex(log.output[0], "cannot end without an operator: .*task 1.* is dead")

    def test_a_handle_has_the_progress(self):
        self.work()
        handle, _ = self.add("tripod.progress({'paid': __import__('decimal').Decimal('1.5')}), meet()"), self.meet()
        self.assertEqual(handle.progress(), {"paid": "1.5"})

    def test_form_data_that_would_lose_values_is_refused(self):
        class Form(dict):
            def getlist(self, key):
                return [1, 2]

        with self.assertRaisesRegex(tripod.Mismatch, "several values"):
            self.add(Form(id=2))


class InTests(unittest.TestCase):
    def setUp(self):
        self.app, self.runs = tripod.App(), []

        @self.app.task
        def renew(today: date) -> datetime:
            self.runs.append(today)
            renew.options(run_at=datetime.now(timezone.utc) + timedelta(days=30)).add(today)
            return datetime.now(timezone.utc)

        self.renew = renew

    def test_a_task_that_adds_itself_for_next_month_ends(self):
        with tripod.testing.Queue(self.app) as queue:
            self.renew.add(date(2026, 3, 1)).result()
            self.assertEqual([task.state for task in queue.tasks], ["succeeded", "queued"])
            queue.run(within="100d")
            self.assertEqual(len(self.runs), 4)
            with self.assertLogs("tripod"):
                queue.run()

    def test_a_task_that_is_due_after_its_expiry_does_not_run(self):
        with tripod.testing.Queue(self.app):
            late = self.renew.options(delay="2h", expires=datetime.now(timezone.utc) + timedelta(hours=1))
            with self.assertRaisesRegex(tripod.TaskFailed, "expired"):
                late.add(date(2026, 3, 1)).result()
            self.renew.options(delay="2h", expires="1h").add(date(2026, 3, 2)).result()
        self.assertEqual(self.runs, [date(2026, 3, 2)])

    @unittest.skipUnless(importlib.util.find_spec("freezegun"), "the Python package `freezegun`")
    def test_the_queue_works_under_a_frozen_clock(self):
        import freezegun

        @self.app.task(attempts=2)
        async def remind():
            await tripod.aio.sleep("rest", "1d")
            return {"on": await tripod.aio.step("day", __import__("datetime").date.today), "at": time.time()}

        with freezegun.freeze_time("2026-03-01"), tripod.testing.Queue(self.app):
            frozen = __import__("datetime").date.today()
            self.assertEqual(self.renew.add(frozen).result(), datetime(2026, 3, 1, tzinfo=timezone.utc))
            self.assertEqual(remind.add().result(1), {"on": date(2026, 3, 1), "at": time.time()})
        self.assertEqual(self.runs, [date(2026, 3, 1)])
