"""What a task prints under `tripod work` belongs to that task."""

import subprocess
import sys

from harness import DEADLINE, TRIPOD, ServerCase, until


class Output(ServerCase):
    def setUp(self):
        super().setUp()
        self.environment.pop("PYTHONUNBUFFERED", None)

    def log(self, handle, *options):
        words = [TRIPOD, "log", *options, str(handle.id)]
        return subprocess.run(words, env=self.environment, capture_output=True, timeout=DEADLINE, check=True).stdout

    def assert_each_task_has_its_own(self, worker):
        code = "(print(%d, end=''), os.write(2, b'!\\xff'), os.system('echo child'), ctypes.CDLL(None).printf(b'C'), 0)[4]"
        handles = self.app.tasks["run"].add_all([code % number for number in range(12)])
        for number, handle in enumerate(handles):
            handle.result(DEADLINE)
            self.assertEqual(sorted(self.log(handle)), sorted(b"%d!\xffchild\nC" % number))
        worker.terminate()
        out, err = worker.communicate(timeout=DEADLINE)
        self.assertEqual((out.count(b"child"), out.count(b"!"), err.count(b"!\xff")), (12, 0, 12))

    def test_neighbours_do_not_mix_and_the_worker_prints_it_too(self):
        program = [sys.executable, "-c", "import tasks, tripod; print('loaded'); tripod.work(tasks.app)"]
        self.assert_each_task_has_its_own(self.work("--jobs", "3", program=program))

    def test_forks_do_not_mix_and_keep_what_the_program_has_redirected(self):
        if sys.platform != "linux":
            self.skipTest("Linux, for --fork")
        self.assert_each_task_has_its_own(self.work("--fork", "--jobs", "3"))
        self.work("--fork", program=["sh", "-c", 'exec "$0" -m tripod tasks > own', sys.executable])
        handle = self.add("print('out') or os.write(2, b'err')")
        handle.result(DEADLINE)
        self.assertEqual((self.log(handle), (self.folder / "own").read_text()), (b"err", "out\n"))

    def test_each_attempt_is_there_while_it_runs_and_after_its_crash(self):
        self.work()
        handle = self.add("(print('before'), meet(), os.write(1, b'last'), os._exit(3))", attempts=2, backoff="1ms")
        follower, door = self.start(TRIPOD, "log", "--follow", str(handle.id)), self.meet()
        until(lambda: self.log(handle) == b"before\n")
        door.close()
        self.meet().close()
        self.error(handle)
        expected = b"before\nlast\ntripod: start 2, attempt 2\nbefore\nlast"
        self.assertEqual((self.log(handle), follower.communicate(timeout=DEADLINE)[0]), (expected, expected))
        self.end(self.server)
        self.serve()
        self.assertEqual(self.log(handle), expected)
        subprocess.run([TRIPOD, "prune", str(handle.id)], env=self.environment, capture_output=True, check=True)
        until(lambda: not list((self.folder / "data/output/workers").iterdir()))

    def test_the_report_of_a_crash_is_not_the_output_of_the_next_task(self):
        handles = self.app.tasks["run"].options(attempts=1).add_all(["os._exit(3)", "print('own')"] * 3)
        self.work("--jobs", "1")
        for handle in handles[1::2]:
            handle.result(DEADLINE)
            self.assertEqual(self.log(handle), b"own\n")

    def test_output_is_stored_while_nobody_reads_that_of_the_worker(self):
        self.work("--jobs", "1")
        handle = self.add("print('x' * 1_000_000)")
        handle.result(DEADLINE)
        self.assertEqual(len(self.log(handle)), 1_000_001)

    def test_a_task_that_is_stopped_keeps_its_last_words(self):
        script = """trap 'echo stopped; exit' TERM; echo '{"ready": {"queues": ["default"], "kinds": ["run"]}}' >&0
            read -r task; sleep 1000 & wait"""
        self.work("--jobs", "1", program=["sh", "-c", script])
        handle = self.add("", timeout="500ms")
        until(lambda: self.log(handle) == b"stopped\n")

    def test_long_output_keeps_its_beginning_and_its_end_and_the_order_of_joined_streams(self):
        worker = self.start("sh", "-c", 'exec "$0" work -- "$1" -m tripod tasks > /dev/null 2>&1', TRIPOD, sys.executable)
        handle = self.add("[os.write(1 + it % 2, b'%1023d\\n' % it) for it in range(10 << 10)] and 0")
        handle.result(DEADLINE)
        worker.terminate()
        self.assert_ends(worker)
        lines = [line.strip().decode() for line in self.log(handle).splitlines()]
        expected = [*range(8 << 10), "tripod: 1.9 MiB of output were not kept", *range((10 << 10) - 64, 10 << 10)]
        self.assertTrue(lines == [str(it) for it in expected], lines[8190:8195])
