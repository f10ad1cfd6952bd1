"""What holds for the plain worker and under `tripod work` alike."""

import importlib.util
import socket
import sys
import unittest

from harness import DEADLINE, HERE, PLAIN, TRIPOD, ServerCase, until, until_logged


class Rules:
    def test_it_renews_the_lease_and_finishes_its_task_after_sigterm(self):
        first, second = self.add("meet() or 7"), self.add("8")
        worker, task = self.worker(), self.meet()
        end = self.task(first)["lease"]["until"]
        until(lambda: self.task(first)["lease"]["until"] != end)
        self.terminate(worker)
        task.close()
        self.assert_ends(worker)
        self.assertEqual((first.result(0), second.state(), self.task(second)["attempts"]), (7, "queued", 0))

    def test_a_cancelled_or_late_task_cleans_up_and_the_next_one_runs(self):
        self.worker()
        for code, kind in [("meet()", "run"), ("meet_async()", "run_async")]:
            handle, task = self.add(code, kind), self.meet()
            handle.cancel()
            with task.makefile() as text:
                self.assertIn("stopped", text.read())
            self.error(handle)
            self.assertEqual(handle.state(), "cancelled")
        self.assertIn("longer than its timeout", self.error(self.add("meet()", timeout="200ms")))
        self.assertEqual(self.result("1"), 1)

    def test_a_task_whose_result_cannot_be_saved_succeeds_and_its_reader_gets_the_error(self):
        self.worker()
        for code, error in [
            ("{1, 2}", "Object of type set"),
            ("'x' * 20_000_000", "it has 20000002 bytes"),
        ]:
            handle = self.add(code, attempts=10)
            self.assertIn(f"cannot save the result: {error}", self.error(handle))
            self.assertEqual((handle.state(), self.task(handle)["attempts"]), ("succeeded", 1))

    def test_what_a_task_leaves_in_its_process_does_not_fail_the_next_one(self):
        self.worker()
        probe = "(print(end=''), os.path.exists('door'), os.umask(os.umask(0)), socket.getdefaulttimeout(), os.system('exit 1'))[1:]"
        probe += " + (__import__('signal').alarm(0), os.getenv('TRIPOD_URL'))"
        expected = self.result(probe)
        for code in [
            "os.chdir('/')",
            "os.umask(0o777)",
            "socket.setdefaulttimeout(0.001)",
            "setattr(__import__('sys'), 'stdout', 7)",
            "__import__('signal').alarm(600)",
            "(lambda it: it.signal(it.SIGCHLD, it.SIG_IGN))(__import__('signal'))",
            "os.environ.clear()",
            "(lambda it: setattr(it, 'stdout', __import__('io').TextIOWrapper(it.stdout.detach())))(__import__('sys'))",
        ]:
            self.result(f"({code}) and None")
            self.assertEqual(self.result(probe), expected, code)

    def test_what_cannot_be_saved_is_named_and_earlier_steps_stay(self):
        self.worker()
        for code, error in [
            ("tripod.step('big', str, 'x' * 2_000_000)", 'cannot save step "big": it has 2000002 bytes'),
            ("[tripod.step(f's{n}', str, 'x' * 1_000_000) for n in range(9)]", 'cannot save step "s8"'),
            ("tripod.map('many', app.tasks['run'], [0] * 10_001)", 'cannot save step "many"'),
            ("tripod.map('wide', app.tasks['run'], ['x' * 1_100_000])", 'cannot save step "wide"'),
        ]:
            handle = self.add(f"tripod.step('first', int) or {code}", attempts=10)
            self.assertIn(error, self.error(handle))
            self.assertEqual(self.task(handle)["attempts"], 1)
            self.assertEqual(self.ask(f"/tasks/{handle.id}/steps")["steps"][0]["name"], "first")

    def test_progress_reaches_the_server_and_an_exception_the_log(self):
        worker = self.worker()
        handle, task = self.add("tripod.progress({'page': 7}), meet(), {}['customer']"), self.meet()
        self.assertEqual(self.task(handle)["lease"]["progress"], {"page": 7})
        task.close()
        until_logged(worker, r"(?s)task 1 \(run\) has failed.*Traceback.*KeyError: 'customer'")

    def test_it_outlives_what_tasks_do(self):
        self.worker()
        for code, error in [("{}['x' * 20_000_000]", "KeyError"), ("__import__('sys').exit(3)", "SystemExit: 3")]:
            self.assertIn(error, self.error(self.add(code)))
            self.assertIn(error, self.error(self.add(code, "run_async")))
        self.assertEqual(self.result("os.system('cat')"), 0)
        self.assertEqual(self.result(r"'\udcff\u2028\n'"), "\udcff\u2028\n")
        self.assertIsNone(self.result("__import__('multiprocessing').get_context('fork').Pool(2).terminate()"))

    def test_a_step_in_a_thread_is_saved_before_a_wait_that_a_timeout_cannot_end(self):
        self.worker()
        self.assertEqual(self.result("thread_beside_wait()", "run_async"), 1)
        self.assertFalse((self.folder / "timed out").exists())

    def test_the_background_of_an_async_task_goes_on_after_it(self):
        self.worker()
        self.result("asyncio.sleep(0, kept.append(asyncio.create_task(meet_async())))", "run_async")
        task = self.meet()
        task.shutdown(socket.SHUT_WR)
        self.assertEqual(task.recv(1), b"")

    @unittest.skipUnless(importlib.util.find_spec("django"), "the Python package `django`")
    def django_worker(self):
        (self.folder / "site_settings.py").write_text("DATABASES = {'default': {'ENGINE': 'django.db.backends.sqlite3', 'NAME': 'db', 'CONN_MAX_AGE': 600}}")
        self.environment["DJANGO_SETTINGS_MODULE"] = "site_settings"
        self.worker()

    def test_a_broken_connection_of_django_does_not_outlast_its_task(self):
        self.django_worker()
        cursor = "__import__('django.db').db.connection.cursor()"
        self.result(f"{cursor}.connection.close()")
        self.assertEqual(self.result(f"{cursor}.execute('select 1').fetchone()"), [1])

    def test_the_next_task_has_neither_the_transaction_nor_the_time_zone_of_the_last(self):
        self.django_worker()
        cursor, zones = "__import__('django.db').db.connection.cursor()", "__import__('django.utils.timezone').utils.timezone"
        self.error(self.add(f"{zones}.activate('Asia/Tokyo'), {cursor}.execute('begin'), 1 / 0"))
        left = self.result(f"{cursor}.connection.in_transaction, {zones}.get_current_timezone_name()")
        self.assertEqual(left, [False, "America/Chicago"])

    def test_a_step_that_could_be_rolled_back_is_refused(self):
        self.django_worker()
        atomic = "__import__('django.db.transaction').db.transaction.atomic"
        inside = f"{atomic}(lambda: tripod.step('insert', int))()"
        self.assertIn('step "insert" would stay saved', self.error(self.add(inside)))
        self.assertEqual(self.result(f"tripod.step('insert', {atomic}(lambda: 1)), tripod.sleep('rest', 0)"), [1, None])

    def test_a_caught_step_that_will_run_again_is_named(self):
        worker = self.worker()
        self.add("""exec("try: tripod.step('pay', int, 'x')\\nexcept ValueError: tripod.step('refund', int)"), tripod.sleep('rest', 0)""")
        until_logged(worker, 'step "pay" has raised, so it runs again after "rest"')

    def test_a_result_waits_for_a_server_that_restarts(self):
        self.worker()
        handle, task = self.add("meet() or tripod.step('after', int, '5')"), self.meet()
        self.end(self.server)
        task.close()
        self.serve()
        self.assertEqual(handle.result(DEADLINE), 5)

    def test_a_call_to_the_server_outlasts_an_outage_without_using_an_attempt(self):
        add = "define(tripod.App(retry_for=0)).tasks['run'].options(delay='1h')"
        worker = self.worker()
        for code, kind in [
            (f"meet() or {add}.add('1').is_new", "run"),
            (f"meet() or {add}.add_all('12')[1].is_new", "run"),
            (f"meet() or is_new({add}.add_async('1'))", "run_async"),
            ("meet() or tripod.App(retry_for=0).handle(1).result()", "run"),
        ]:
            handle, task = self.add(code, kind), self.meet()
            self.end(self.server)
            task.close()
            until_logged(worker, f"task {handle.id} waits for the server: no server answers")
            self.serve()
            self.assertTrue(handle.result(DEADLINE))

    def test_a_cancel_or_the_timeout_of_result_ends_the_wait_for_a_server(self):
        worker, lost = self.worker(), "tripod.App(url='unix:nothing', retry_for=0).handle(1)"
        for code, kind in [(f"{lost}.result()", "run"), (f"{lost}.result_async()", "run_async")]:
            handle = self.add(code, kind)
            until_logged(worker, f"task {handle.id} waits for the server")
            handle.cancel()
        self.assertIn("Unreachable", self.error(self.add(f"{lost}.result(0.1)")))

    def test_the_objects_of_a_module_are_finalized_at_the_end(self):
        (self.folder / "program.py").write_text("""
import tripod
app = tripod.App()
def save(lines, open=open):
    with open('kept', 'a') as file:
        file.writelines(lines)
kept = type('Buffer', (list,), {'__del__': save})()
@app.task
def run(code): kept.append(code)
""")
        worker = self.worker([*PLAIN[:-1], "program"])
        self.result("x")
        worker.terminate()
        self.assert_ends(worker)
        self.assertEqual((self.folder / "kept").read_text(), "x")

    def test_it_leaves_other_kinds_alone_and_the_example_takes_those(self):
        other = self.app.handle(self.ask("/tasks", {"payload": [1, 2]})["tasks"][0]["id"])
        self.worker()
        self.assertEqual((self.result("1"), other.state()), (1, "queued"))
        self.worker([sys.executable, HERE.parent / "examples/worker.py", self.address])
        self.assertEqual(other.result(DEADLINE), 3)


class Plain(Rules, ServerCase):
    def worker(self, program=PLAIN):
        return self.start(*program)

    def terminate(self, worker):
        worker.terminate()

    def test_a_kind_of_one_app_is_not_lost_in_the_queue_of_another(self):
        self.assert_ends(self.start(TRIPOD, "queues", "--add", "other"))
        (self.folder / "other.py").write_text("import tripod\nmail = tripod.App('other').task(kind='mail')(lambda: 1)")
        handle = self.app.task(kind="mail", attempts=1)(lambda: 2).add()
        until_logged(self.start(*PLAIN, "other"), "to other workers")
        until(lambda: handle.state() == "queued")

    def test_several_jobs_run_at_once(self):
        self.start(*PLAIN, "--jobs", "3")
        handles = [self.add("meet()"), self.add("meet_async()", "run_async"), self.add("meet_async()", "run_async")]
        for task in [self.meet() for _ in handles]:
            task.close()
        self.assertEqual([handle.result(DEADLINE) for handle in handles], [None] * 3)


class Supervised(Rules, ServerCase):
    def worker(self, program=PLAIN):
        return self.work("--jobs", "1", program=program)

    def terminate(self, worker):
        worker.terminate()
        until_logged(worker, "stopping within")
