"""`tripod work --fork`."""

import importlib.util
import os
import random
import signal
import sys
import unittest

from harness import DEADLINE, PLAIN, ServerCase, until

LOADS_MODEL = [
    sys.executable, "-c",
    "import os, tasks, tripod; tasks.kept += [tasks.fill(150), os.getpid()]; print(end='x'); tripod.work(tasks.app)",
]


class Forks(ServerCase):
    def test_processes_share_what_was_loaded_once(self):
        worker = self.work("--fork", "--jobs", "6", "--mem", "300M", program=LOADS_MODEL)
        handles = [self.add("(meet(), sum(it.count(b'x') for it in kept[0]) >> 20, kept[1])[1:]") for _ in range(6)]
        doors = [self.meet() for _ in handles]
        self.assertEqual(len({door.recv(10) for door in doors}), 6)
        for door in doors:
            door.close()
        results = {tuple(handle.result(DEADLINE)) for handle in handles}
        self.assertEqual([mib for mib, _ in results], [150])
        worker.terminate()
        self.assertEqual(worker.communicate(timeout=DEADLINE)[0], b"xx", "once for each load, and not for each fork")
        self.assertEqual(worker.returncode, 0)

    def test_pages_that_a_process_writes_to_count_for_that_process(self):
        program = [*LOADS_MODEL[:2], LOADS_MODEL[2].replace("tasks.fill(150)", "bytearray(b'x') * (150 << 20)")]
        self.work("--fork", "--jobs", "1", "--mem", "230M", program=program)
        writes = "[kept[0].__setitem__(at, 0) for at in range(0, len(kept[0]), 4096)] and meet()"
        self.assertIn("raise --mem", self.error(self.add(writes)))
        self.assertEqual(self.result("kept[0][0]"), ord("x"))

    def test_a_crash_costs_only_its_task_and_a_lost_template_is_loaded_again(self):
        self.work("--fork", "--jobs", "1", program=LOADS_MODEL)
        template = self.result("kept[1]")
        self.assertIn("killed by signal 11", self.error(self.add("ctypes.string_at(0)")))
        self.assertEqual(self.result("kept[1]"), template)
        os.kill(template, signal.SIGKILL)
        until(lambda: self.result("kept[1]", attempts=3) != template)

    def test_a_program_that_cannot_fork_or_does_not_fit_is_refused(self):
        ready = """echo '{"ready": {"queues": ["default"], "kinds": ["run"]}}' >&0; cat"""
        self.assertIn("it cannot fork", self.assert_ends(self.work("--fork", program=["sh", "-c", ready]), 1))
        self.assertIn("raise --mem", self.assert_ends(self.work("--fork", "--mem", "100M", program=LOADS_MODEL), 1))


class LikeFreshProcesses(ServerCase):
    def forking(self, source):
        start = "import atexit, mmap, os, random, shutil, socket, sqlite3, tasks, tempfile, threading, tripod"
        task = "app = tripod.App()\n@app.task\ndef run(code): return eval(code)"
        (self.folder / "program.py").write_text(f"{start}\n{source}\n{task}")
        return self.work("--fork", "--jobs", "2", program=[*PLAIN[:-1], "program"], TMPDIR=str(self.folder))

    def in_two_forks(self, code):
        handles = [self.add(f"tasks.meet() or [{code}]") for _ in range(2)]
        for door in [self.meet() for _ in handles]:
            door.close()
        return [handle.result(DEADLINE) for handle in handles]

    def test_each_has_its_own_place_in_a_file_and_all_append_to_a_log(self):
        (self.folder / "table").write_text("abc")
        self.forking("table, log = open('table', 'rb', 0), open('log', 'ab', 0)\ntable.read(1)")
        self.assertEqual(self.in_two_forks("table.read(1).decode(), log.write(b'x')"), [["b", 1]] * 2)
        self.assertEqual((self.folder / "log").read_text(), "xx")

    def test_files_are_flushed_and_objects_finalized_as_at_the_end_of_any_process(self):
        worker = self.forking("""
import csv
rows, packed = csv.writer(open('rows', 'a')), open('packed', 'ab')
packed.write(b'<')
rows.writerow(['header'])
class Buffer(list):
    def __del__(self, open=open):
        with open('kept', 'a') as file:
            file.writelines(self)
kept = Buffer()
""")
        self.in_two_forks("rows.writerow([1]), packed.write(b'>'), kept.append('x')")
        worker.terminate()
        self.assert_ends(worker)
        self.assertEqual((self.folder / "rows").read_text().split(), ["header", "1", "1"])
        self.assertEqual((self.folder / "packed").read_bytes(), b"<><>")
        self.assertEqual((self.folder / "kept").read_text(), "xx")

    def test_a_script_may_set_seeds_and_its_folder_before_it_imports_the_package(self):
        (self.folder / "app").mkdir()
        (self.folder / "app/main.py").write_text("""
import os, random, time
os.chdir('app')
random.seed(7)
own = random.Random(int(time.time()))
import tasks, tripod
os.chdir('..')
tasks.kept += [random, own]
tripod.work(tasks.app)
""")
        self.work("--fork", "--jobs", "2", program=[sys.executable, "app/main.py"])
        handles = [self.add("meet() or [it.random() for it in kept]") for _ in range(2)]
        for door in [self.meet() for _ in handles]:
            door.close()
        first, second = (handle.result(DEADLINE) for handle in handles)
        self.assertEqual([first[0], second[0]], [random.Random(7).random()] * 2)
        self.assertNotEqual(first[1], second[1])

    def assert_draws(self, source, own, seeded):
        self.forking(source)
        first, second = self.in_two_forks(", ".join(own + seeded))
        self.assertEqual([a == b for a, b in zip(first, second, strict=True)], [False] * len(own) + [True] * len(seeded))

    def test_random_numbers_differ_unless_the_program_has_set_a_seed(self):
        source = "own, seeded = random.Random(), random.Random(7)\nrandom.seed(7)"
        self.assert_draws(source, ["own.random()"], ["seeded.random()", "random.random()"])

    def test_a_seed_that_differs_between_processes_differs_between_forks(self):
        source = """
import time
random.seed(time.time())
own = [random.Random(it) for it in (os.getpid(), int(time.time()), os.urandom(2) + os.urandom(2))]
twins, long = [random.Random(os.getpid() + 0.5) for _ in 'ab'], random.Random(7 << 100)
"""
        own = [f"{it}.random()" for it in ("random", "own[0]", "own[1]", "own[2]")]
        self.assert_draws(source, own, ["long.random()", "twins[0].random() - twins[1].random()"])

    @unittest.skipUnless(importlib.util.find_spec("numpy"), "the Python package `numpy`")
    def test_those_of_numpy_too(self):
        source = """
import numpy.random as np
new, old = list(map(np.default_rng, (None, 7))), list(map(np.RandomState, (None, 7, None)))
old[2].seed()
old[2].normal()
np.seed(os.getpid())
roots, long = [np.SeedSequence(), np.SeedSequence(7 << 100)], np.default_rng(7 << 100)
new += [np.default_rng(os.getpid()), np.default_rng(), np.default_rng()]
new[3].random()
"""
        own = ["random", "np", "new[0]", "new[0].spawn(1)[0]", "new[2]", "new[3]", "old[0]"]
        own, seeded = [*own, "np.default_rng(roots[0].spawn(1)[0])"], ["new[1]", "old[1]", "long"]
        seeded.append("np.default_rng(roots[1].spawn(1)[0])")
        own, seeded = ([f"{it}.random()" for it in names] for names in (own, seeded))
        reproduced = "new[4].random() - np.default_rng(new[4].bit_generator.seed_seq.entropy).random()"
        self.assert_draws(source, ["old[2].normal()", *own], [reproduced, *seeded])

    def test_what_forks_would_share_or_lack_is_refused_by_name(self):
        source = """
connection = socket.socket(socket.AF_UNIX)
connection.connect('socket')
database, pipe, memory, scratch = sqlite3.connect('db'), os.pipe(), mmap.mmap(-1, 1), tempfile.TemporaryDirectory()
threading.Thread(target=threading.Event().wait, name='poller', daemon=True).start()
@atexit.register
def sign_off(): ...
"""
        handle, log = self.add("1"), self.assert_ends(self.forking(source), 1)
        for words in ["connection to", "/db, which", "(pipe:", "shared memory", "temporary path", "poller", "sign_off"]:
            self.assertIn(words, log)
        self.assertEqual(handle.state(), "queued")

    def test_a_program_may_replace_these_in_each_fork(self):
        self.add("0")
        self.forking("""
database = None
def start():
    global database, connection
    if database:
        database.close()
    database, connection = sqlite3.connect('db'), socket.socket(socket.AF_UNIX)
    threading.Thread(target=threading.Event().wait, daemon=True).start()
start()
os.register_at_fork(after_in_child=start)
tripod.App().handle(1).state()
""")
        self.assertEqual(self.in_two_forks("*database.execute('select 1')"), [[[1]]] * 2)

    def test_a_fork_runs_the_exit_handlers_of_a_library_but_leaves_its_folders(self):
        (self.folder / "site-packages").mkdir()
        (self.folder / "site-packages/library.py").write_text("""
import atexit, os, shutil, tempfile
first, second = tempfile.TemporaryDirectory(), tempfile.mkdtemp()
atexit.register(shutil.rmtree, second)
class Scratch:
    def __init__(self):
        self.name, self.remove = tempfile.mkdtemp(), os.rmdir
    def __del__(self):
        self.remove(self.name)
third = Scratch()
atexit.register(lambda: os.mkdir(f'flushed {os.getpid()}'))
""")
        self.environment["PYTHONPATH"] += f":{self.folder}/site-packages"
        worker = self.forking("import library")
        handle, pid = self.add("tasks.meet()"), int(self.meet().recv(10))
        handle.cancel()
        until((self.folder / f"flushed {pid}").exists)
        self.error(handle)
        folders = self.result("[library.first.name, library.second, library.third.name]")
        self.assertEqual(list(filter(os.path.isdir, folders)), folders)
        worker.terminate()
        self.assert_ends(worker)
        self.assertEqual(list(filter(os.path.exists, folders)), [])
