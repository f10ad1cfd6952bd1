"""A task that is added in a transaction of Django waits for its commit."""

import asyncio
import contextlib
import importlib.util
import unittest

import tripod
import tripod.testing


@unittest.skipUnless(importlib.util.find_spec("django"), "the Python package `django`")
class Transactions(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        import django.conf

        database = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}
        django.conf.settings.configure(DATABASES={"default": database, "other": dict(database)})
        django.setup()

    def setUp(self):
        from django.db import transaction

        self.transaction, self.app = transaction, tripod.App()
        self.mail = self.app.task(kind="mail")(lambda to: to)
        self.queue = tripod.testing.Queue(self.app).__enter__()
        self.addCleanup(self.queue.__exit__)

    def added(self):
        return [task.payload["to"] for task in self.queue.tasks if task.kind == "mail"]

    def test_the_commit_adds_what_no_rollback_has_undone(self):
        with self.transaction.atomic():
            handle = self.mail.add(to := ["first"])
            to.clear()
            with contextlib.suppress(OSError), self.transaction.atomic():
                undone = self.mail.add("undone")
                self.mail.options(on_commit=False).add("at once")
                raise OSError
            self.mail.add_all("ab")
            self.transaction.on_commit(lambda: self.mail.add("last"))
            self.assertRaisesRegex(tripod.Error, "when its transaction commits", handle.result)
            self.assertEqual(self.added(), ["at once"])
        self.assertEqual(self.added(), ["at once", ["first"], "a", "b", "last"])
        self.assertEqual((handle.id, handle.result(), type(handle)), (2, ["first"], tripod.Handle))
        self.assertRaises(tripod.Error, getattr, undone, "id")
        self.assertNotIn("on_commit", self.queue.tasks[0].request)

    def test_a_coroutine_is_in_the_transaction_of_the_code_that_waits_for_it(self):
        from asgiref.sync import async_to_sync, sync_to_async

        async def notify(to):
            await self.mail.add_async(to)
            self.mail.add(to)

        def view(run):
            before = self.added()
            with contextlib.suppress(OSError), self.transaction.atomic():
                run("undone")
                raise OSError
            with self.transaction.atomic():
                run("kept")
                self.assertEqual(self.added(), before)
            run("at once")
            self.assertEqual(self.added(), [*before, "kept", "kept", "at once", "at once"])

        for run in (async_to_sync(notify), lambda to: asyncio.run(notify(to))):
            view(run)
        asyncio.run(sync_to_async(view)(async_to_sync(notify)))
        asyncio.run(sync_to_async(view)(lambda to: asyncio.run(notify(to))))

    def test_a_coroutine_may_outlive_the_code_that_has_waited_for_it(self):
        from asgiref.sync import async_to_sync, sync_to_async

        async def main():
            async def later():
                await has_left.wait()
                await self.mail.add_async("late")

            async def start():
                return asyncio.create_task(later())

            has_left = asyncio.Event()
            task = await sync_to_async(lambda: async_to_sync(start)())()
            has_left.set()
            await task

        asyncio.run(main())
        self.assertEqual(self.added(), ["late"])

    def test_every_database_has_to_commit(self):
        with contextlib.suppress(OSError), self.transaction.atomic("other"):
            with self.transaction.atomic():
                self.mail.add("undone")
            raise OSError
        with self.transaction.atomic("other"), self.transaction.atomic():
            self.mail.add("both")
        self.assertEqual(self.added(), ["both"])

    def test_a_transaction_without_autocommit_is_refused(self):
        self.transaction.set_autocommit(False)
        self.addCleanup(self.transaction.set_autocommit, True)
        self.addCleanup(self.transaction.rollback)
        self.transaction.get_connection().cursor().execute("begin")
        self.assertRaisesRegex(tripod.Error, "without autocommit", self.mail.add, "a")

    def test_a_task_that_commits_and_then_waits_adds_once(self):
        @self.app.task
        def caller():
            add = self.transaction.atomic(lambda to: self.mail.add(to))
            ids = [add("outside").id, tripod.step("inside", add, "inside").id]
            tripod.sleep("rest", 1)
            return ids

        self.assertEqual((caller.add().result(), self.added()), ([2, 3], ["outside", "inside"]))

    def test_a_test_case_of_django_gets_its_tasks_at_once(self):
        from django.test import TestCase

        class View(TestCase):
            def runTest(_):
                with self.transaction.atomic():
                    self.mail.add("a")

        self.assertTrue(unittest.TestSuite([View()]).run(unittest.TestResult()).wasSuccessful())
        self.assertEqual(self.added(), ["a"])
