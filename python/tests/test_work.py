"""What only `tripod work` does."""

import os
import select
import signal
import sys

from harness import DEADLINE, TRIPOD, ServerCase, until, until_logged

READY = """echo '{"ready": {"queues": ["default"], "kinds": ["run"]}}' >&0"""
# A budget for one task of 190 MiB beside small ones. The portable code counts the pages of libraries for each process.
ONE_LARGE_TASK = "400M" if "TRIPOD_PORTABLE" in os.environ or sys.platform != "linux" else "360M"
LARGE_IMPORTS = [sys.executable, "-c", "import os, tasks, tripod; held = tasks.fill(150); os.mkdir(f'pid{os.getpid()}'); tripod.work(tasks.app)"]


class Processes(ServerCase):
    def test_a_process_stays_warm_and_only_its_task_dies_with_it(self):
        self.work("--jobs", "1")
        codes = ["os.getpid()"] * 100 + ["os._exit(3)"] + ["os.getpid()"] * 100
        handles = self.app.tasks["run"].options(attempts=2, backoff="1d").add_all(codes)
        crashed = handles.pop(100)
        self.assertEqual(len({handle.result(DEADLINE) for handle in handles}), 2)
        self.assertEqual(until(lambda: self.task(crashed).get("end"))["error"], "its process has ended: exit code 3")

    def test_tasks_that_were_leased_ahead_do_not_wait_for_a_long_one(self):
        last = self.app.tasks["run"].add_all(["0"] * 50 + ["meet()", "1"])[-1]
        self.work("--jobs", "1")
        self.meet()
        self.work("--jobs", "1")
        self.assertEqual((last.result(DEADLINE), self.task(last)["attempts"]), (1, 1))

    def test_requests_share_connections(self):
        if sys.platform != "linux":
            self.skipTest("the /proc of Linux")
        self.work("--server", self.address)
        self.result("[tripod.step(str(n), int) for n in range(100)]")
        with open("/proc/net/tcp") as sockets:
            self.assertLess(sockets.read().count(f":{int(self.address.rpartition(':')[2]):04X} "), 50)

    def test_heartbeats_go_on_while_the_interpreter_is_blocked(self):
        self.work()
        handle, _ = self.add("meet_without_threads()"), self.meet()
        end = self.task(handle)["lease"]["until"]
        until(lambda: self.task(handle)["lease"]["until"] != end)

    def test_a_task_that_ignores_its_time_limit_is_killed(self):
        self.work("--jobs", "1", program=["sh", "-c", f"""trap '' TERM; {READY}; read -r task
            [ -e hung ] || exec tail -f /dev/null > hung; echo '{{"complete": {{"result": 1}}}}' >&0"""])
        self.assertIn("longer than its timeout", self.error(self.add("", timeout="500ms")))
        self.assertEqual(self.result(""), 1)

    def test_sigterm_for_every_process_lets_one_task_finish_and_a_second_signal_returns_the_other(self):
        worker = self.work("--jobs", "2", "--drain", "1h")
        first, task = self.add("meet() or 1"), self.meet()
        second, _ = self.add("meet()", attempts=2), self.meet()
        os.kill(int(task.recv(10)), signal.SIGTERM)
        worker.terminate()
        until_logged(worker, "stopping within")
        task.close()
        self.assertEqual(first.result(DEADLINE), 1)
        worker.terminate()
        self.assert_ends(worker)
        self.assertEqual((second.state(), self.task(second)["attempts"]), ("queued", 0))

    def test_a_program_may_end_after_each_task(self):
        if sys.platform != "linux":
            self.skipTest("Linux, which alone tells that a task was not read")
        handles = self.app.tasks["run"].options(attempts=1).add_all(range(20))
        self.work(program=["sh", "-c", f"""{READY}; read -r task; printf '{{"complete": {{}}}}\\r\\n\\n' >&0"""])
        self.assertEqual([handle.result(DEADLINE) for handle in handles], [None] * 20)

    def test_a_program_that_retires_gets_no_further_task(self):
        handles = self.app.tasks["run"].options(attempts=1).add_all(range(3))
        script = f"""{READY}; read -r task; printf '{{"%s": {{}}}}\\n' retire complete >&0; read -r task"""
        self.work("--jobs", "1", program=["sh", "-c", script])
        self.assertEqual([handle.result(DEADLINE) for handle in handles], [None] * 3)

    def test_a_program_that_takes_no_tasks_ends_the_worker_with_the_reason(self):
        for program, reason in [
            (["no-such-program"], "no-such-program"),
            ([sys.executable, "-m", "tripod", "json"], "json has no tripod.App"),
            (["sh", "-c", "echo hello >&0; cat"], "it begins with hello"),
            (["sh", "-c", READY.replace("default", "mail") + "; cat"], "tripod queues --add"),
            ([sys.executable, "-c", "import tasks; tasks.fill(200), tasks.meet()"], "raise --mem"),
        ]:
            self.assertIn(reason, self.assert_ends(self.work("--mem", "100M", program=program), 1))


class Memory(ServerCase):
    def test_a_task_with_a_timeout_that_outgrows_its_share_runs_again_with_more_and_its_neighbour_lives(self):
        worker = self.work("--jobs", "2", "--mem", "240M")
        neighbour, task = self.add("(fill(60), meet(), os.getpid())[2]"), self.meet()
        pid = int(task.recv(10))
        grower = self.add("(tripod.step('once', os.mkdir, 'once'), kept.append(fill(160)), 1)[2]", "large", timeout="1h", attempts=2)
        until_logged(worker, "killed for memory")
        task.close()
        self.assertEqual((neighbour.result(DEADLINE), grower.result(DEADLINE)), (pid, 1))

    def test_a_task_that_outgrows_its_share_is_paused_until_its_neighbour_ends(self):
        worker = self.work("--jobs", "2", "--mem", "240M", TRIPOD_LOG="tripod_runner=debug")
        _, task = self.add("(fill(60), meet(), 0)[2]"), self.meet()
        grower = self.add("os.mkdir('once') or len(fill(160))", "large")
        until_logged(worker, "Pause")
        task.close()
        self.assertEqual(grower.result(DEADLINE), 160)

    def test_a_task_beyond_the_budget_fails_and_the_worker_goes_on(self):
        self.work("--jobs", "2", "--mem", "100M")
        self.assertIn("more than the whole budget of 100 MiB", self.error(self.add("fill(200), meet()", "large")))
        self.assertEqual(self.result("1"), 1)

    def test_only_what_fits_is_leased_also_by_the_next_worker(self):
        worker = self.work("--jobs", "4", "--mem", ONE_LARGE_TASK)
        self.assertEqual((self.result("len(fill(190))", "large"), self.result("0")), (190, 0))
        worker.terminate()
        self.assert_ends(worker)
        _, second = self.add("meet()", "large"), self.add("2", "large")
        self.work("--jobs", "4", "--mem", ONE_LARGE_TASK)
        task = self.meet()
        self.assertEqual(self.result("1"), 1)
        until(lambda: second.state() == "queued")
        task.close()
        self.assertEqual(second.result(DEADLINE), 2)

    def test_small_tasks_do_not_starve_a_large_one(self):
        self.work("--jobs", "3", "--mem", "260M")
        self.assertEqual((self.result("len(fill(150))", "large"), self.result("0")), (150, 0))
        self.assert_ends(self.start(TRIPOD, "queues", "--set", "default", "--key-rate", "1/h"))
        # Each waits for a while, and adds its successor.
        for seconds in (0.11, 0.17, 0.23, 0.29):
            last = self.add(f"app.tasks['run'].add(code).id, __import__('threading').Event().wait({seconds})")
        last.result(DEADLINE)
        self.assertEqual(self.result("7", "large", key="acme"), 7)

    def test_a_process_that_leaks_is_replaced_between_tasks_and_one_with_a_cache_is_not(self):
        self.work("--jobs", "1", "--mem", "300M")
        self.assertEqual(len({self.result("(kept or kept.append(fill(90)), os.getpid())[1]", "large") for _ in range(5)}), 1)
        pids = {self.result(f"os.mkdir('{n}') or kept.append(fill(20)) or os.getpid()") for n in range(20)}
        self.assertIn(len(pids), range(2, 6))

    def test_two_workers_share_the_budget_of_the_machine(self):
        self.environment["TRIPOD_SHARE_MEM"] = "400M"
        self.work("--jobs", "1", "--mem", "300M")
        _, task = self.add("meet()", memory="250M"), self.meet()
        second = self.add("2", memory="250M")
        until_logged(self.work("--jobs", "1", "--mem", "300M"), "waits")
        until(lambda: second.state() == "queued")
        task.close()
        self.assertEqual(second.result(DEADLINE), 2)

    def test_an_idle_process_with_a_cache_makes_way_for_another_caller(self):
        self.environment["TRIPOD_SHARE_MEM"] = "400M"
        self.work("--jobs", "1")
        pid = self.result("kept.append(fill(150)) or os.getpid()")
        self.assert_ends(self.start(TRIPOD, "share", "--mem", "300M", "--", "sh", "-c", f"! kill -0 {pid}"))

    def test_a_busy_process_with_a_cache_makes_way_after_its_time_slice_for_more_than_one_command(self):
        self.environment["TRIPOD_SHARE_MEM"] = "400M"
        self.work("--jobs", "1")
        load = "kept or kept.append(fill(150)) or os.mkdir(f'pid{os.getpid()}')"
        pid = self.result(f"({load}, app.tasks['run'].options(delay=0.2).add(code), os.getpid())[2]")
        is_alone = f"! kill -0 {pid} && sleep {{}} && test pid* = pid{pid}"
        self.assert_ends(self.start(TRIPOD, "map", "-j", "1", "--task-mem", "300M", is_alone, ":::", *["0.5"] * 4))

    def test_large_imports_make_way_and_return_for_a_task(self):
        self.environment["TRIPOD_SHARE_MEM"] = "400M"
        until_logged(self.work("--jobs", "1", program=LARGE_IMPORTS), "working")
        none_lives = 'for name in pid*; do kill -0 "${name#pid}" && exit 1; done; true'
        for starts in (1, 2):
            self.assert_ends(self.start(TRIPOD, "share", "--mem", "300M", "--", "sh", "-c", none_lives))
            self.assertEqual(len(list(self.folder.glob("pid*"))), starts)
            self.assertEqual(self.result("1"), 1)

    def test_a_task_beside_large_imports_does_not_starve_behind_a_run(self):
        self.environment["TRIPOD_SHARE_MEM"] = "400M"
        self.work("--jobs", "2", program=LARGE_IMPORTS)
        self.assertEqual(self.result("len(fill(100))"), 100)
        run = self.start(TRIPOD, "map", "-j", "2", "--task-mem", "90M", "echo begun >&2; sleep {}", ":::", *["0.3", "0.7"] * 300)
        until_logged(run, "begun")
        self.assertEqual(self.result("1", priority="high"), 1)

    def test_large_imports_work_beside_a_command_that_never_ends(self):
        self.environment["TRIPOD_SHARE_MEM"] = "300M"
        script = "import os, signal, tasks; held = tasks.fill(200); tasks.meet(); os.kill(os.getpid(), signal.SIGSTOP)"
        self.addCleanup(self.start(TRIPOD, "share", "--mem", "250M", "--", sys.executable, "-c", script).kill)
        with self.meet() as command:
            self.addCleanup(os.kill, int(command.recv(10)), signal.SIGKILL)
        self.work("--jobs", "1", program=LARGE_IMPORTS)
        self.assertEqual(self.result("1"), 1)

    def test_small_tasks_do_not_starve_another_caller(self):
        self.environment["TRIPOD_SHARE_MEM"] = "200M"
        self.work("--jobs", "4")
        for seconds in (0.31, 0.43, 0.53, 0.61, 0.71):
            last = self.add(f"app.tasks['run'].add(code).id, threading.Event().wait({seconds})")
        last.result(DEADLINE)
        self.assert_ends(self.start(TRIPOD, "share", "--mem", "190M", "--", "true"))

    def test_two_models_that_do_not_fit_together_are_not_loaded_for_each_task(self):
        load = "('{0}' in kept or kept.extend(['{0}', fill(130)]), os.getpid())[1]"
        handles = [self.add(load.format(kind), kind) for kind in ["run", "large"] * 10]
        self.work("--jobs", "1", "--mem", "250M")
        self.assertLess(len({handle.result(DEADLINE) for handle in handles}), 8)

    def test_the_models_of_two_workers_are_not_loaded_for_each_task(self):
        self.environment["TRIPOD_SHARE_MEM"] = "300M"
        code = "(kept or kept.append(fill(130)), len(fill(70)), os.getpid())[2]"
        handles = self.app.tasks["run"].options(attempts=1).add_all([code] * 12)
        for _ in range(2):
            self.work("--jobs", "1")
        self.assertLess(len({handle.result(DEADLINE) for handle in handles}), 6)

    def test_a_model_that_is_large_only_with_its_imports_gets_a_time_slice(self):
        self.environment["TRIPOD_SHARE_MEM"] = "300M"
        program = [sys.executable, "-c", "import tasks, tripod; held = tasks.fill(35); tripod.work(tasks.app)"]
        self.work("--jobs", "1", program=program)
        code = "(kept or kept.append(fill(50)), len(fill(70)), threading.Event().wait(0.2), os.getpid())[3]"
        handles = self.app.tasks["run"].options(attempts=1).add_all([code] * 12)
        pid = handles[0].result(DEADLINE)
        self.start(TRIPOD, "share", "--mem", "250M", "--", "true")
        self.assertEqual(handles[-1].result(DEADLINE), pid)

    def test_the_tasks_of_a_key_that_run_one_by_one_keep_their_order(self):
        self.assert_ends(self.start(TRIPOD, "queues", "--set", "default", "--key-concurrency", "1"))
        worker = self.work("--jobs", "3", "--mem", ONE_LARGE_TASK, TRIPOD_LOG="tripod_work=debug")
        self.assertEqual((self.result("len(fill(190))", "large"), self.result("0")), (190, 0))
        _, task = self.add("meet()", "large"), self.meet()
        self.add("os.mkdir('first')", "large", key="acme")
        second = self.add("os.path.exists('first')", key="acme")
        until_logged(worker, "no room.*task=4")
        task.close()
        self.assertTrue(second.result(DEADLINE))


class Needs(ServerCase):
    def test_small_tasks_run_side_by_side_after_a_large_one_of_their_kind(self):
        self.work("--jobs", "3", "--mem", "260M")
        for number in range(7):
            self.result(str(number), attempts=2)
        self.assertEqual(self.result("len(fill(140))", attempts=2), 140)
        handles = [self.add(f"meet() or {number}", attempts=2) for number in range(3)]
        for task in [self.meet() for _ in handles]:
            task.close()
        self.assertEqual([handle.result(DEADLINE) for handle in handles], [0, 1, 2])

    def test_models_that_an_argument_chooses_take_turns_without_a_kill(self):
        load = "{0!r} in kept or kept.extend([{0!r}, fill(80), os.mkdir('load %d' % os.getpid())]), {0!r}"
        handles = [self.add(load.format(name), model=lambda code: code[-3:-1]) for name in ["de", "fr"] * 4]
        worker = self.work("--jobs", "1", "--mem", "150M")
        self.assertEqual([handle.result(DEADLINE)[1] for handle in handles], ["de", "fr"] * 4)
        worker.terminate()
        self.assertNotIn("killed for memory", self.assert_ends(worker))
        self.assertIn(len(list(self.folder.glob("load *"))), (2, 3, 4))

    def test_a_task_that_outgrows_a_worker_waits_for_a_larger_one_and_keeps_its_attempt(self):
        self.work("--jobs", "1", "--mem", "400M")
        _, occupier = self.add("meet()"), self.meet()
        small = self.work("--jobs", "1", "--mem", "60M")
        task = self.add("(fill(100), meet(), 7)[2]", "large", attempts=2)
        until_logged(small, "too large for this worker")
        until(lambda: "more than 60 MiB" in str(self.ask(f"/tasks/{task.id}/why")))
        if select.select([self.door], [], [], 0)[0]:
            self.meet().close()  # The killed process has come as far as `meet`.
        occupier.close()
        self.meet().close()
        self.assertEqual(task.result(DEADLINE), 7)

    def test_why_says_that_no_worker_can_hold_a_task(self):
        task = self.add("7", memory=lambda code: f"{int(code) * 10}M")
        self.work("--jobs", "1", "--mem", "60M")
        until(lambda: "no worker can hold it: it needs 70 MiB" in str(self.ask(f"/tasks/{task.id}/why")))
        self.work("--jobs", "1", "--mem", "200M")
        self.assertEqual(task.result(DEADLINE), 7)

    def test_old_code_gets_no_task_once_a_process_has_the_new(self):
        source = "import tasks\ntasks.VERSION = %r\napp = tasks.app\n"
        (self.folder / "deployed.py").write_text(source % "old")
        self.work("--jobs", "2", program=[sys.executable, "-B", "-m", "tripod", "deployed"])
        until(lambda: self.ask("/workers")["queues"])
        (self.folder / "deployed.py").write_text(source % "new")
        busy, task = self.add("meet() or VERSION"), self.meet()
        self.assertEqual(self.result("VERSION"), "new")
        task.close()
        self.assertEqual(busy.result(DEADLINE), "old")
        self.assertEqual({self.result("VERSION") for _ in range(5)}, {"new"})

    def test_a_timeout_wakes_a_task_in_a_process_with_other_threads(self):
        self.work("--jobs", "1")
        threads = "[threading.Thread(target=threading.Event().wait, daemon=True).start() for _ in range(8)]"
        for _ in range(3):
            self.add(f"{threads}, meet()", timeout="500ms")
            with self.meet().makefile() as text:
                self.assertIn("stopped", text.read())

    def test_a_crash_has_its_stack_and_what_was_printed_survives(self):
        worker = self.work("--jobs", "1")
        error = self.error(self.add("print('last words'), ctypes.string_at(0)"))
        self.assertRegex(error, r"(?s)its process has ended.*Segmentation fault.*in string_at.*in run")
        self.assertEqual(worker.stdout.readline(), b"last words\n")

    def test_a_timeout_logs_where_the_task_was(self):
        worker = self.work("--jobs", "1")
        self.result("1")
        self.add("meet()", timeout=1)
        until_logged(worker, r"(?s)was stopped here, by its timeout.*in meet")
