"""Adds tasks, on a server and in `tripod.testing`."""

import asyncio
import contextlib
import multiprocessing
import socket
import threading
import unittest
import unittest.mock
from datetime import datetime, timezone

import tasks
from harness import DEADLINE, PLAIN, TRIPOD, ServerCase

import tripod
import tripod.testing


class Adding(ServerCase):
    def test_a_task_whose_answer_is_lost_is_added_once(self):
        def swallow_the_answer():
            with self.meet() as client, socket.socket(socket.AF_UNIX) as server:
                server.connect(f"{self.folder}/socket")
                request = b""
                while not request.endswith(b"]}"):
                    request += client.recv(4096)
                server.sendall(request)
                server.recv(4096)

        threading.Thread(target=swallow_the_answer).start()
        app = tasks.define(tripod.App(url=f"\ufeffunix:{self.folder}/none, unix:{self.folder}/door,{self.address}\r\n"))
        self.assertEqual([(it.id, it.is_new) for it in app.tasks["run"].add_all("ab")], [(1, False), (2, False)])
        self.assertEqual(len(self.ask("/tasks")["tasks"]), 2)

    def test_options_and_arguments_reach_the_server(self):
        @self.app.task(attempts=3, timeout="1min 30s", backoff=2)
        def send(to, key=None, **more): ...

        date = datetime(2100, 1, 1, tzinfo=timezone.utc)
        once = send.options(key="acme", priority="high", labels={"a": "b"}, run_at=date, idempotency_key="ü")
        handle = asyncio.run(once.add_async("me", key=1, cc=[]))
        task = self.task(handle)
        self.assertEqual(task["payload"], {"to": "me", "key": 1, "cc": []})
        found = [task[name] for name in ("kind", "attempts_max", "timeout_ms", "key", "priority", "labels")]
        self.assertEqual(found, ["send", 3, 90_000, "acme", "high", {"a": "b"}])
        with self.assertRaisesRegex(TimeoutError, "still queued"):
            asyncio.run(handle.result_async(0))
        handle.cancel()
        handle.cancel()
        self.assertEqual((handle.state(), task["run_at"][:10]), ("cancelled", "2100-01-01"))

    def test_mistakes_are_named_at_once(self):
        run = self.app.tasks["run"]
        for mistake, message in [
            (lambda: run.add("1", key="acme"), r"\.options\(key="),
            (lambda: run.options(retries=3), "unknown option 'retries'"),
            (lambda: run.options(delay="10M"), "invalid duration"),
            (lambda: run.add("x" * 20_000_000), "16"),
            (lambda: self.app.task(kind="run")(tasks.fill), "tasks.run already has the kind"),
            (lambda: tripod.App("mial", url=self.url).task(tasks.run).add(""), "mial"),
            (lambda: tripod.App(url="localhost:8747").handle(1), "invalid server address"),
            (lambda: tripod.App(url=self.url + "2", retry_for=0).handle(1).state(), "no server answers: unix:"),
            (lambda: tripod.step("a", int), "no task is running"),
        ]:
            with self.assertRaisesRegex(Exception, message):
                mistake()

    def test_forked_processes_get_their_own_answers(self):
        def add(name):
            for _ in range(20):
                assert self.task(self.add(name))["payload"] == {"code": name}

        self.add("")
        forks = [multiprocessing.get_context("fork").Process(target=add, args=name) for name in "abc"]
        for fork in forks:
            fork.start()
        self.assertEqual([fork.join(DEADLINE) or fork.exitcode for fork in forks], [0] * 3)

    def test_a_worker_needs_only_the_role_work(self):
        self.end(self.server)
        token = self.start(TRIPOD, "token", "add", "data", "one", "--role", "work").communicate()[0].decode()
        self.serve()
        self.assertIn("token", self.assert_ends(self.start(*PLAIN, TRIPOD_URL=self.address), 1))
        self.start(*PLAIN, TRIPOD_URL=self.address, TRIPOD_TOKEN=token)
        self.assertEqual(self.result("tripod.map('all', app.tasks['run'], '12')"), [1, 2])

    def test_the_queue_for_tests_agrees_with_a_server(self):
        def outcomes(app):
            found = []
            for code in [
                "tripod.step('a', lambda: ({1: 2},))",
                "tripod.sleep('a', 0) or tripod.map('b', app.tasks['run'], ['1', 'tripod.current().key'])",
                "tripod.map('a', app.tasks['run'].options(attempts=1), ['1', '1 / 0'])",
                "1 // (tripod.current().attempt - 1)",
                "tripod.step('a', int), tripod.step('a', int)",
                "tripod.step('a', lambda: tripod.current().idempotency_key.split('-')[-1])",
                "tripod.current().inputs",
            ]:
                task = app.tasks["run"].options(key="acme", attempts=2, backoff=0, after=[1] if found else [])
                try:
                    found.append(task.add(code).result(DEADLINE))
                except tripod.TaskFailed as failure:
                    found.append(str(failure))
            return found

        self.start(*PLAIN)
        with tripod.testing.Queue(tasks.app):
            self.assertEqual(outcomes(tasks.app), outcomes(self.app))


class Steps(unittest.TestCase):
    def test_a_step_that_swallows_a_wait_is_not_saved(self):
        app = tripod.App()

        def careless():
            with contextlib.suppress(BaseException):
                return tripod.sleep("nap", "1h") or "slept"

        with tripod.testing.Queue(app) as queue:
            self.assertEqual(app.task(lambda: tripod.step("outer", careless)).add().result(), "slept")
        self.assertEqual(queue.tasks[0].slept_seconds, 3600)

    def test_a_step_beside_a_wait_runs_once(self):
        app, calls = tripod.App(), []

        async def slow():
            calls.append(1)
            await asyncio.to_thread(int)

        @app.task
        async def both():
            step = asyncio.create_task(tripod.aio.step("slow", slow))
            try:
                await asyncio.gather(step, tripod.aio.step("outer", tripod.aio.sleep, "nap", 1))
            finally:
                # As a `TaskGroup` does.
                step.cancel()

        with tripod.testing.Queue(app):
            asyncio.run(both.add().result_async())
        self.assertEqual(calls, [1])

    def test_a_wait_does_not_become_a_result(self):
        app, results = tripod.App(), []

        @app.task
        async def both():
            results.extend(await asyncio.gather(*(tripod.aio.sleep(name, 1) for name in "ab"), return_exceptions=True))

        with tripod.testing.Queue(app):
            both.add().result()
        self.assertEqual(results, [None, None])

    @unittest.mock.patch("tripod._attempt._AFTER_END_SECONDS", 0)
    def test_a_step_that_waits_for_a_failed_one_is_cancelled(self):
        app = tripod.App()

        @app.task
        async def both():
            await asyncio.gather(tripod.aio.step("take", asyncio.Queue().get), tripod.aio.step("put", int, "x"))

        with tripod.testing.Queue(app), self.assertRaisesRegex(tripod.TaskFailed, "ValueError"):
            both.add().result()

    def test_tasks_share_the_loop_and_the_failures_of_an_async_test(self):
        class Failed(BaseException): ...

        async def test():
            app, loop = tripod.App(), asyncio.get_running_loop()

            @app.task
            async def fail():
                raise Failed(asyncio.get_running_loop() is loop)

            with tripod.testing.Queue(app), self.assertRaisesRegex(Failed, "True"):
                await fail.add().result_async()

        asyncio.run(test())
