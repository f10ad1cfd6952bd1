#!/usr/bin/env python3
"""Compares Python workers under `tripod work` with Celery and RQ, whose Redis has `appendfsync always`.

It needs redis-server and `pip install 'celery[redis]' rq ./python`; `memory` also needs root.
"""

import argparse
import contextlib
import os
import random
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import celery
import jobs
import redis
import rq
import tripod
from control_groups import control_group

PYTHON = [sys.executable, "-m"]
PROCESSORS = len(os.sched_getaffinity(0))
# How many jobs have each of `jobs.MIB`.
COUNTS = (30, 15, 9, 6)
STALLED_SECONDS = 30

Jobs = list[list[int]]
Worker = contextlib.AbstractContextManager[list[str]]


@contextlib.contextmanager
def running(*words: str) -> Iterator[None]:
    process = subprocess.Popen(words, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, start_new_session=True)
    try:
        yield
    finally:
        process.terminate()
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(5)
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


@contextlib.contextmanager
def server(*words: str) -> Iterator[int]:
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    with running(*(word.replace("PORT", str(port)) for word in words)):
        time.sleep(0.5)
        yield port


@contextlib.contextmanager
def redis_server() -> Iterator[str]:
    durable = ["--appendonly", "yes", "--appendfsync", "always", "--save", ""]
    with server("redis-server", "--bind", "127.0.0.1", "--port", "PORT", *durable) as port:
        os.environ["REDIS_URL"] = f"redis://127.0.0.1:{port}"
        yield os.environ["REDIS_URL"]


@contextlib.contextmanager
def on_tripod(program: str, has_kinds: bool, all_jobs: Jobs) -> Iterator[list[str]]:
    with server(program, "serve", "data", "--listen", "127.0.0.1:PORT", "--socket", "socket") as port:
        url = f"http://127.0.0.1:{port}"
        app = tripod.App(url=url)
        for job in all_jobs:
            app.task(kind=str(job[1]) if has_kinds else "any")(jobs.work).add(job)
        yield [program, "work", "--server", url, "--", *PYTHON, "tripod", "for_tripod"]


@contextlib.contextmanager
def on_celery(concurrency: int, all_jobs: Jobs) -> Iterator[list[str]]:
    with redis_server() as url, celery.Celery(broker=url) as app:
        for job in all_jobs:
            app.send_task("work", [job], ignore_result=True)
        quiet = ["--without-gossip", "--without-mingle", "--without-heartbeat"]
        yield [*PYTHON, "celery", "-A", "for_celery", "worker", "-c", str(concurrency), *quiet]


@contextlib.contextmanager
def on_rq(workers: int, all_jobs: Jobs) -> Iterator[list[str]]:
    with redis_server() as url:
        queue = rq.Queue(connection=redis.Redis.from_url(url))
        queue.enqueue_many([rq.Queue.prepare_data(jobs.work, [job], result_ttl=0) for job in all_jobs])
        # This class does not fork for each job, which is much faster.
        yield [*PYTHON, "rq.cli", "worker-pool", "-u", url, "-n", str(workers), "-w", "rq.SimpleWorker", "-q"]


def measure(competitor: Callable[[Jobs], Worker], sizes: list[int], *before: str, seed: int) -> float | None:
    """The seconds between the ends of the first job and the last; `None` if a job was lost."""
    # A concurrency can survive one order by luck, so each round has another.
    sizes = [min(sizes), *random.Random(seed).sample(sizes, len(sizes))]
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
        os.environ.update(XDG_DATA_HOME=folder, TRIPOD_SHARE_DIR=f"{folder}/ledger")
        done = Path("done")
        done.touch()
        with competitor([list(job) for job in enumerate(sizes)]) as words, running(*before, *words):
            begun, changed, size = 0.0, time.monotonic(), 0
            while size < 8 * len(sizes) or len(set(done.read_text().split())) < len(sizes):
                time.sleep(0.005)
                if done.stat().st_size > size:
                    size, changed = done.stat().st_size, time.monotonic()
                    begun = begun or changed
                if time.monotonic() > changed + STALLED_SECONDS:
                    return None
            return changed - begun


def contest(competitors: dict[str, Callable[..., float | None]], rounds: int) -> dict[str, list[float]]:
    """Returns the times of those that have lost no job."""
    times: dict[str, list[float]] = {name: [] for name in competitors}
    for seed in range(1, rounds + 1):
        for name in list(times):
            if (seconds := competitors[name](seed=seed)) is not None:
                times[name].append(seconds)
            elif name.startswith("tripod"):
                sys.exit(f"{name} has lost a job")
            else:
                print(f"{name}: lost a job in round {seed}, after {[round(it, 1) for it in times[name]]} s", flush=True)
                del times[name]
    return times


def ratio(first: list[float], second: list[float]) -> str:
    ratios = [a / b for a, b in zip(first, second, strict=True)]
    return f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"


def noop(program: str, rounds: int) -> None:
    sizes = [0] * 3000
    competitors = {"tripod": partial(on_tripod, program, False)}
    for count in (PROCESSORS, 4 * PROCESSORS):
        competitors |= {f"celery -c {count}": partial(on_celery, count), f"rq -n {count}": partial(on_rq, count)}
    times = contest({name: partial(measure, it, sizes) for name, it in competitors.items()}, rounds)
    for name, seconds in times.items():
        print(
            f"{name}: {len(sizes) / statistics.median(seconds):.0f} tasks/s; Tripod has {ratio(seconds, times['tripod'])} times that"
        )


def memory(program: str, rounds: int) -> None:
    sizes = [mib for mib, count in zip(jobs.MIB, COUNTS, strict=True) for _ in range(count)]
    competitors = {"tripod": partial(on_tripod, program, True), "tripod, one kind": partial(on_tripod, program, False)}
    competitors |= {f"celery -c {count}": partial(on_celery, count) for count in (1, 2, 3)}
    with control_group(1 << 30) as group:
        times = contest({name: partial(measure, it, sizes, *group.entry) for name, it in competitors.items()}, rounds)
    best = min((seconds for name, seconds in times.items() if name.startswith("celery")), key=statistics.median)
    for name, seconds in times.items():
        print(f"{name}: {statistics.median(seconds):.1f} s, {ratio(seconds, best)} times the best of Celery")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("case", choices=["noop", "memory"])
    parser.add_argument("tripod", type=os.path.abspath, help="a release build of the program")
    parser.add_argument("--rounds", type=int, default=5)
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    os.environ["PYTHONPATH"] = str(Path(__file__).resolve().parent)
    (noop if arguments.case == "noop" else memory)(arguments.tripod, arguments.rounds)


if __name__ == "__main__":
    main()
