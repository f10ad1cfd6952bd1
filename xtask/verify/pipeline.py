#!/usr/bin/env python3
"""Runs the pipeline of docs/guide/python.md on three servers, and kills the leader, workers and their processes at random.

    xtask/verify/pipeline.py TRIPOD [SECONDS]

Every document has to end once, with the right text, and no step may run after it was saved.
"""

import contextlib
import importlib
import json
import os
import random
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
PAGES = 4
# Each run of a step gets a mark, which is logged and saved with its result.
WATCHED = """
import os, time, tripod
from documents import app

def note(*words):
    with open("steps", "a") as log:
        print(*words, file=log)

def watched(name, function, *args, step=tripod.step):
    def marked():
        note("ran", tripod.current().id, name, mark := os.urandom(8).hex())
        time.sleep(0.05)
        return mark, function(*args)

    mark, result = step(name, marked)
    note("saved", tripod.current().id, name, mark)
    return result

tripod.step = watched
"""


class Program:
    def __init__(self, *words: str) -> None:
        self.words = words
        self.start()

    def start(self) -> None:
        with open("log", "a") as log:
            self.process = subprocess.Popen(self.words, stdout=subprocess.DEVNULL, stderr=log)

    def kill(self) -> None:
        """Kills the runner process, which the supervisor would stop in order."""
        while self.process.poll() is None:
            kill(children(self.process.pid))
            time.sleep(0.01)


def children(pid: int) -> list[int]:
    return list(map(int, subprocess.run(["pgrep", "-P", str(pid)], capture_output=True, check=False).stdout.split()))


def kill(pids: list[int]) -> None:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


def free_addresses(count: int) -> list[str]:
    """Their ports are below those of clients, which could take one while its server is down."""
    found: list[str] = []
    while len(found) < count:
        with (
            contextlib.suppress(OSError),
            socket.create_server(("127.0.0.1", random.randrange(10_000, 30_000))) as free,
        ):
            found.append(f"127.0.0.1:{free.getsockname()[1]}")
    return found


def ask(tripod: str, *words: str) -> str:
    for _ in range(300):
        answer = subprocess.run([tripod, *words, "--json"], capture_output=True, text=True, check=False)
        if answer.returncode == 0:
            return answer.stdout
        time.sleep(0.2)
    sys.exit(answer.stderr)


def harm(tripod: str, servers: dict[str, Program], workers: list[Program], deadline: float) -> Counter[str]:
    kills: Counter[str] = Counter()
    while time.monotonic() < deadline:
        time.sleep(random.uniform(0.5, 3))
        what, victim = random.choice(["leaders", "workers", "processes"]), random.choice(workers)
        kills[what] += 1
        if what == "processes":
            kill([pid for runner in children(victim.process.pid) for pid in children(runner)][:1])
            continue
        while what == "leaders" and victim in workers:
            members = json.loads(ask(tripod, "cluster"))["members"]
            victim = next((servers[member["name"]] for member in members if member["role"] == "leader"), victim)
        victim.kill()
        time.sleep(random.uniform(0, 2))
        victim.start()
    return kills


def check_steps(documents: int) -> int:
    """Returns how many runs of steps were not saved."""
    saved: dict[tuple[str, str], str] = {}
    last: dict[tuple[str, str], str] = {}
    runs = 0
    for event, task, name, mark in map(str.split, Path("steps").read_text().splitlines()):
        if event == "ran":
            last[task, name], runs = mark, runs + 1
        else:
            assert saved.setdefault((task, name), mark) == mark, f"step {name} of task {task} has two results"
    assert last == saved, f"these ran after they were saved: {last.items() - saved.items()}"
    assert len(saved) == 3 * documents, f"{len(saved)} steps for {documents} documents"
    return runs - len(saved)


def main(tripod: str, seconds: float, stack: contextlib.ExitStack) -> None:
    folder = stack.enter_context(tempfile.TemporaryDirectory())
    os.chdir(folder)
    os.umask(0o077)
    pipeline = (ROOT / "docs/guide/python.md").read_text().split("```python\n")[1].split("```")[0]
    assert len(pipeline.splitlines()) <= 25
    Path("documents.py").write_text(pipeline)
    Path("watched.py").write_text(WATCHED)
    Path("secret").write_text(os.urandom(32).hex())
    peers, listens = free_addresses(3), free_addresses(3)
    os.environ["TRIPOD_URL"] = ",".join(f"http://{address}" for address in listens)
    os.environ.update(PYTHONPATH=f"{ROOT}/python", XDG_DATA_HOME=folder, TRIPOD_SHARE_DIR=f"{folder}/ledger")
    servers, cluster = {}, ["--peers", ",".join(peers), "--secret-file", "secret"]
    for name, peer, listen in zip("abc", peers, listens, strict=True):
        own = ["--name", name, "--address", peer, "--listen", listen, "--socket", f"{name}.socket"]
        servers[name] = Program(tripod, "serve", name, *own, *cluster)
        stack.callback(servers[name].kill)
    ask(tripod, "queues", "--add", "documents", "--fair")
    workers = [
        Program(tripod, "work", "--lease", "10s", "--", sys.executable, "-m", "tripod", "watched") for _ in "abc"
    ]
    for worker in workers:
        stack.callback(worker.kill)
    sys.path[:0] = [folder, f"{ROOT}/python"]
    ingest = importlib.import_module("documents").ingest
    added: list[tuple[Any, str]] = []
    time.sleep(3)
    kills = stack.enter_context(ThreadPoolExecutor()).submit(harm, tripod, servers, workers, time.monotonic() + seconds)
    while not kills.done():
        pages = [f"p{len(added)}x{page}" for page in range(PAGES)]
        of_customer = ingest.options(key=random.choice("abc"))
        added.append((of_customer.add("data:," + "%0C".join(pages), "acme"), " ".join(pages).upper()))
        time.sleep(0.15)
    for handle, text in added:
        assert handle.result(120) == text
    tasks = ingest.options(delay="1h").add("", "").id - 1
    assert tasks == (1 + PAGES) * len(added), f"{tasks} tasks for {len(added)} documents"
    print(f"{len(added)} documents have ended once; killed: {dict(kills.result())}")
    print(f"no saved step ran again; {check_steps(len(added))} were cut off before they were saved")


if __name__ == "__main__":
    with contextlib.ExitStack() as cleanup:
        main(os.path.abspath(sys.argv[1]), float((sys.argv[2:] or ["300"])[0]), cleanup)
