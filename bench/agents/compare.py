#!/usr/bin/env python3
"""Compares Tripod's default shims with leasehold, a lock and no tool, for eight agents that build and test at random times.

Each agent runs make, cargo and pytest once in its own worktree, and repeats a job that fails. The agents and a probe of
`git status` share a control group without swap that holds three times the largest process. That takes a user's systemd,
or root and control groups of version 1. Exits with 1 if a job fails under Tripod, or Tripod misses the deadline.
"""

import argparse
import json
import os
import resource
import statistics
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from operator import truediv
from pathlib import Path

import contestants
import project
from agents import Outcome
from control_groups import group_or_scope

AGENTS = 8
LIMIT_IN_LARGEST = 3
RIVALS = ["unmanaged", "flock", "leasehold"]
CONTESTANTS = [*RIVALS, "tripod"]
TRIPOD_ROWS = ["Tripod, first run", "Tripod, learned"]


@dataclass(frozen=True)
class Bench:
    options: argparse.Namespace
    repository: Path
    worktrees: list[Path]
    limit_bytes: int

    def run(self, environment: dict[str, str], seed: int) -> Outcome | None:
        """Runs the agents from clean worktrees. Returns None if they do not finish."""
        for tree in self.worktrees:
            project.git(tree, "clean", "-fdx")
        script = Path(__file__).resolve().with_name("agents.py")
        words = [str(word) for word in (sys.executable, script, seed, self.options.scale, *self.worktrees)]
        with group_or_scope(self.limit_bytes, "OOMPolicy=continue") as start:
            try:
                output = subprocess.check_output(start + words, cwd=self.repository, env=environment, timeout=self.options.deadline)
            except subprocess.TimeoutExpired:
                print(f"the agents missed the deadline of {self.options.deadline} s", file=sys.stderr)
                return None
            except subprocess.CalledProcessError:
                return None
        return Outcome(*json.loads(output))

    def rows(self, contestant: str, seed: int) -> dict[str, Outcome | None]:
        home = Path(tempfile.mkdtemp(dir=self.repository.parent))
        if contestant == "tripod":
            environment = contestants.tripod(self.options.tripod.resolve(), home)
            return {row: self.run(environment, seed) for row in TRIPOD_ROWS}
        if contestant == "leasehold":
            with contestants.leasehold(self.options.leasehold.resolve(), home, self.limit_bytes) as environment:
                return {contestant: self.run(environment, seed)}
        if contestant == "flock":
            return {contestant: self.run(contestants.flock(home), seed)}
        return {contestant: self.run(contestants.unmanaged(home), seed)}


def prepare(options: argparse.Namespace, folder: Path) -> Bench:
    """Creates the project and runs each job alone, which warms the caches and finds the largest process."""
    repository = folder / "main"
    worktrees = [folder / f"agent{number}" for number in range(AGENTS)]
    project.create(repository, worktrees, options.scale)
    for command in project.JOBS:
        subprocess.run(command, cwd=worktrees[0], env=contestants.unmanaged(folder), stdout=subprocess.DEVNULL, timeout=options.deadline, check=True)
    # The first call refreshes the index.
    project.git(repository, "status")
    largest_bytes = resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss << 10
    return Bench(options, repository, worktrees, LIMIT_IN_LARGEST * largest_bytes)


def report(results: dict[str, list[Outcome | None]]) -> None:
    """Prints the sum of the failures, and the medians of the times and of the ratios within each round."""
    print("| | failures | total, s | mean job, s | `git status` p50, ms | p99, ms |")
    print("|---" * 6 + "|")
    times = {}
    for row, outcomes in results.items():
        finished = [outcome for outcome in outcomes if outcome]
        if len(finished) < len(outcomes):
            print(f"| {row} | did not finish | | | | |")
            continue
        _, *times[row] = zip(*finished, strict=True)
        cells = " | ".join(f"{statistics.median(column):.1f}" for column in times[row])
        print(f"| {row} | {sum(outcome.failures for outcome in finished)} | {cells} |")
    pairs = [("leasehold", "unmanaged")] + [(row, base) for base in RIVALS for row in TRIPOD_ROWS]
    for row, base in pairs:
        if row in times and base in times:
            ratios = [statistics.median(map(truediv, ours, theirs)) for ours, theirs in zip(times[row], times[base], strict=True)]
            print(f"| {row} / {base} | | {' | '.join(f'{ratio:.2f}' for ratio in ratios)} |")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("tripod", type=Path, help="the binary")
    parser.add_argument("--leasehold", type=Path, help="the path of the program `leasehold`")
    parser.add_argument("--only", nargs="+", choices=CONTESTANTS, default=CONTESTANTS)
    parser.add_argument("--rounds", type=int, default=3, help="each has the next seed, and reverses the order")
    parser.add_argument("--scale", type=float, default=1, help="a factor for the jobs and the time between them")
    parser.add_argument("--deadline", type=float, default=240, help="seconds for each run of the agents")
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    if "leasehold" in options.only and not options.leasehold:
        parser.error("give --leasehold PATH, or leave it out with --only")
    results: dict[str, list[Outcome | None]] = {}
    with tempfile.TemporaryDirectory() as folder:
        bench = prepare(options, Path(folder))
        for number in range(options.rounds):
            for contestant in reversed(options.only) if number % 2 else options.only:
                for row, outcome in bench.rows(contestant, options.seed + number).items():
                    print(f"round {number + 1}, {row}: {outcome or 'did not finish'}", file=sys.stderr)
                    results.setdefault(row, []).append(outcome)
    print(f"{AGENTS * len(project.JOBS)} jobs a round, {os.cpu_count()} processors, {bench.limit_bytes >> 20} MiB\n")
    report(results)
    return 0 if all(outcome and outcome.failures == 0 for row in TRIPOD_ROWS for outcome in results.get(row, [])) else 1


if __name__ == "__main__":
    sys.exit(main())
