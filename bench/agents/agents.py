"""Runs an agent in each worktree, times `git status` in the current directory, and prints an `Outcome` as JSON.

`compare.py` starts it inside the control group, with the shims of a contestant in `PATH`.
"""

import argparse
import json
import os
import random
import statistics
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path
from typing import NamedTuple

from project import JOBS, git

ATTEMPTS_MAX = 10
THINK_SECONDS_MAX = 6
PROBE_INTERVAL_SECONDS = 0.1


class Job(NamedTuple):
    began: float
    ended: float
    failures: int


class Outcome(NamedTuple):
    failures: int
    total_seconds: float
    job_seconds: float
    status_p50_ms: float
    status_p99_ms: float


def finish(command: list[str], tree: Path) -> Job:
    """Repeats a command until it succeeds, so that a kill saves no work."""
    # leasehold takes turns between agents by this name, which `leasehold run` would set.
    environment = os.environ | {"LEASEHOLD_SESSION": tree.name}
    began = time.monotonic()
    for failures in range(ATTEMPTS_MAX):
        done = subprocess.run(command, cwd=tree, env=environment, text=True, capture_output=True, check=False)
        if done.returncode == 0:
            return Job(began, time.monotonic(), failures)
        print(f"{tree.name}: {command[0]} ended with {done.returncode}\n{done.stderr[-500:]}", file=sys.stderr)
    sys.exit(f"{tree.name}: {command[0]} failed {ATTEMPTS_MAX} times")


def agent(tree: Path, seed: int, scale: float) -> list[Job]:
    draw = random.Random(f"{seed} {tree.name}")
    jobs = []
    for command in draw.sample(JOBS, len(JOBS)):
        time.sleep(draw.uniform(0, THINK_SECONDS_MAX * scale))
        jobs.append(finish(command, tree))
    return jobs


def simulate(worktrees: list[Path], seed: int, scale: float) -> Outcome:
    began = time.monotonic()
    status_ms = []
    with ThreadPoolExecutor(len(worktrees)) as pool:
        agents = [pool.submit(agent, tree, seed, scale) for tree in worktrees]
        while wait(agents, PROBE_INTERVAL_SECONDS).not_done:
            asked = time.monotonic()
            git(Path.cwd(), "status")
            status_ms.append(1000 * (time.monotonic() - asked))
    jobs = [job for future in agents for job in future.result()]
    return Outcome(
        failures=sum(job.failures for job in jobs),
        total_seconds=max(job.ended for job in jobs) - began,
        job_seconds=statistics.mean(job.ended - job.began for job in jobs),
        status_p50_ms=statistics.median(status_ms),
        status_p99_ms=statistics.quantiles(status_ms, n=100, method="inclusive")[-1],
    )


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("seed", type=int)
    parser.add_argument("scale", type=float)
    parser.add_argument("worktrees", type=Path, nargs="+")
    options = parser.parse_args()
    print(json.dumps(simulate(options.worktrees, options.seed, options.scale)))
