"""What becomes of the tasks of `tripod work` when their server stands still or their worker dies."""

import os
import signal
import subprocess
import sys
import time

from harness import DEADLINE, ServerCase, until


def signal_both(process, number):
    """The parent first, since it looks after its child."""
    child = int(subprocess.check_output(["pgrep", "-P", str(process.pid)]))
    for pid in (process.pid, child):
        os.kill(pid, number)


class Interruptions(ServerCase):
    def test_a_timeout_does_not_run_while_the_server_is_down(self):
        self.work()
        self.result("0")
        handle = self.add("(meet(), tripod.step('saved', int, '7'))[1]", timeout=4)
        task = self.meet()
        self.end(self.server)
        task.close()
        time.sleep(5)
        self.serve()
        self.assertEqual(handle.result(DEADLINE), 7)

    def test_a_lease_does_not_end_while_the_server_is_frozen(self):
        self.work("--lease", "5s")
        handle, task = self.add("meet() or 7"), self.meet()
        signal_both(self.server, signal.SIGSTOP)
        task.close()
        time.sleep(6)
        signal_both(self.server, signal.SIGCONT)
        self.assertEqual(handle.result(DEADLINE), 7)

    def test_a_child_in_a_session_of_its_own_dies_with_a_killed_worker(self):
        if sys.platform != "linux" or "TRIPOD_PORTABLE" in os.environ:
            self.skipTest("Linux, whose kernel alone kills for a dead process")
        worker = self.work("--jobs", "1")
        self.result("0")
        runner = int(subprocess.check_output(["pgrep", "-P", str(worker.pid)]))
        child = "import socket; door = socket.socket(socket.AF_UNIX); door.connect('door'); door.recv(1)"
        self.add(f"__import__('subprocess').run([{sys.executable!r}, '-c', {child!r}], start_new_session=True)")
        connection = self.meet()

        def lifelines():
            """The number of the worker's descriptors that signal their owners: two for each group."""
            flags = subprocess.run(["grep", "-rhs", "^flags", f"/proc/{runner}/fdinfo"], capture_output=True, check=False)
            return sum(bool(int(it, 8) & os.O_ASYNC) for it in flags.stdout.split()[1::2])

        until(lambda: lifelines() == 4)
        signal_both(worker, signal.SIGSTOP)
        signal_both(worker, signal.SIGKILL)
        self.assertEqual(connection.recv(1), b"")
