"""Timeouts, repeated requests and refused schedules, with real workers."""

import http.client
import os
import signal
import subprocess
import sys
import unittest
from unittest import mock

from harness import DEADLINE, PLAIN, ServerCase, until, until_logged

import tripod
from tripod import _client, _numbering

CLEANS_UP = """
import asyncio, os, sys, tasks, time, tripod
@tasks.app.task
def export():
    if tripod.current().attempt > 1:
        return os.path.exists("cleaned")
    try:
        while True:
            time.sleep(0.01)
    finally:
        clean_up()
@tasks.app.task
async def export_async():
    if tripod.current().attempt > 1:
        return os.path.exists("cleaned")
    await asyncio.to_thread(clean_up)
def clean_up():
    tasks.meet()
    os.mkdir("cleaned")
tripod.work(tasks.app, jobs=len(sys.argv))
"""


class Timeouts(ServerCase):
    def retry_waits_for_the_clean_up(self, kind="export"):
        task = self.ask("/tasks", {"kind": kind, "timeout_ms": 1000, "backoff": {"initial_ms": 0, "max_ms": 0}})
        handle = self.app.handle(task["tasks"][0]["id"])
        with self.meet():
            until(lambda: "has timed out" in str(self.ask(f"/tasks/{handle.id}/why")))
            self.assertEqual(self.ask("/leases", {"wait_ms": 0})["leases"], [])
        self.assertTrue(handle.result(DEADLINE))
        self.assertIn("timeout of 1s", self.ask(f"/tasks/{handle.id}/failures")["failures"][0]["error"])

    def test_under_tripod_work(self):
        self.work("--jobs", "2", program=[sys.executable, "-c", CLEANS_UP])
        self.retry_waits_for_the_clean_up()

    def test_in_a_plain_worker(self):
        self.start(sys.executable, "-c", CLEANS_UP)
        self.retry_waits_for_the_clean_up()

    def test_in_a_worker_with_threads(self):
        self.start(sys.executable, "-c", CLEANS_UP, "second job")
        self.retry_waits_for_the_clean_up()

    def test_a_thread_that_cannot_be_interrupted_holds_its_retry_back(self):
        self.start(*PLAIN, "--jobs", "2")
        code = "tripod.current().attempt > 1 or meet()"
        handle = self.add(code, attempts=2, timeout="200ms", backoff=0)
        with self.meet():
            until(lambda: "has timed out" in str(self.ask(f"/tasks/{handle.id}/why")))
            self.assertRaises(TimeoutError, handle.result, 6)
        self.assertTrue(handle.result(DEADLINE))

    def test_in_a_thread_of_an_async_task(self):
        worker = self.start(sys.executable, "-c", CLEANS_UP)
        task = self.ask("/tasks", {"kind": "export_async", "timeout_ms": 500, "backoff": {"initial_ms": 0, "max_ms": 0}})
        with self.meet():
            until_logged(worker, "was stopped here")
            self.assertEqual(self.ask("/leases", {"wait_ms": 500})["leases"], [])
        self.assertTrue(self.app.handle(task["tasks"][0]["id"]).result(DEADLINE))


class NumberedCalls(ServerCase):
    def test_a_request_that_arrives_again_adds_nothing_however_late(self):
        with mock.patch.object(_client.Client, "_add_keyed", autospec=True, side_effect=_client.Client._add_keyed) as send:
            first = self.app.tasks["run"].add_all(["1", "2"])
        again = self.app._client._add_keyed(*send.call_args.args[1:])
        self.assertEqual([(it["id"], it["is_new"]) for it in again], [(it.id, False) for it in first])
        self.add("3")
        with self.assertRaisesRegex(tripod.Refused, "outdated"):
            self.app._client._add_keyed(*send.call_args.args[1:])
        self.assertEqual(len(self.ask("/tasks")["tasks"]), 3)

    def test_a_copy_of_the_process_adds_tasks_of_its_own(self):
        copy = vars(_numbering.NUMBERING).copy()
        for count in (1, 3, 1):
            vars(_numbering.NUMBERING).update(copy)
            self.assertTrue(all(self.add("0").is_new for _ in range(count)))

    def test_a_handle_knows_how_a_removed_task_has_ended(self):
        connection = http.client.HTTPConnection(self.address.removeprefix("http://"))
        self.addCleanup(connection.close)
        body = '{"history": {"tasks_max": 0, "age_ms": 1000}}'
        connection.request("PUT", "/v1/queues/default", body, {"Content-Type": "application/json"})
        self.assertEqual(connection.getresponse().status, 200)
        self.start(*PLAIN)
        handle = self.add("7")
        until(lambda: not self.ask("/tasks")["tasks"])
        self.assertEqual(handle.state(), "succeeded")
        self.assertRaises(tripod.ResultLost, handle.result)
        handle.cancel()
        self.add("8", after=[handle.id])
        self.assertRaises(tripod.Refused, self.app.handle(99).state)


class Workers(ServerCase):
    @unittest.skipUnless(sys.platform == "linux" and "TRIPOD_PORTABLE" not in os.environ, "Linux")
    def test_a_task_dies_with_both_processes_of_its_worker(self):
        for options in ([], ["--fork"]):
            worker = self.work(*options)
            self.add("meet()")
            door = self.meet()
            door.recv(10)
            both = [worker.pid, int(subprocess.check_output(["pgrep", "-P", str(worker.pid)]))]
            for sent in (signal.SIGSTOP, signal.SIGKILL):
                for pid in both:
                    os.kill(pid, sent)
            self.assertEqual(door.recv(10), b"")

    def test_a_schedule_that_cannot_exist_is_an_incident_until_it_is_corrected(self):
        def work(zone):
            code = f"import tripod; app = tripod.App(); app.task(schedule=tripod.Cron('0 9 * * *', {zone!r}))(lambda: 0); tripod.work(app)"
            return self.work(program=[sys.executable, "-c", code])

        worker = work("Europe/Berln")
        (incident,) = until(lambda: self.ask("/incidents")["incidents"])
        self.assertEqual((incident["type"], incident["name"]), ("schedule", "default:<lambda>"))
        self.assertIn("Europe/Berln", incident["detail"])
        self.end(worker)
        work("Europe/Berlin")
        until(lambda: not self.ask("/incidents")["incidents"])

    def test_a_process_that_is_ending_runs_its_exit_handlers_despite_sigterm(self):
        worker = self.work("--jobs", "1")
        self.result("__import__('atexit').register(lambda: [os.kill(os.getpid(), 15), os.mkdir('flushed')]) and 1")
        worker.terminate()
        self.assert_ends(worker)
        self.assertTrue((self.folder / "flushed").exists())

    def test_the_next_process_hears_of_a_crash(self):
        worker = self.work("--jobs", "1")
        handle = self.add("ctypes.string_at(0)")
        until_logged(worker, rf"task {handle.id} \(run\) has crashed[\s\S]*killed by signal 11")
