#!/usr/bin/env python3
"""Measures the processor time that Tripod takes to watch 64 pipelines, which grow slowly while memory is plentiful.

Each pipeline is a shell with three programs, and grows to 20 MiB in 20 seconds. Several binaries take turns, round by round.
"""

import argparse
import os
import statistics
import subprocess
import tempfile
import time
from collections import Counter
from pathlib import Path

PIPELINES = 64
SECONDS = 20
GROWER = f"""for (1 .. {SECONDS * 10}) {{ push @kept, "x" x 100_000; print "$_\\n"; select undef, undef, undef, 0.1 }}"""
COMMAND = f"perl -e '$| = 1; {GROWER}' | cat | wc -l # {{}}"


def milliseconds_by_thread(supervisor: int) -> Counter[str]:
    """The processor time of the threads of Tripod's runner process, by name."""
    runner = Path(f"/proc/{supervisor}/task/{supervisor}/children").read_text().split()[0]
    times: Counter[str] = Counter()
    for thread in Path(f"/proc/{runner}/task").iterdir():
        try:
            times[(thread / "comm").read_text().strip()] += int((thread / "schedstat").read_text().split()[0]) // 10**6
        except (FileNotFoundError, ProcessLookupError):
            continue
    return times


def percentages(tripod: Path) -> tuple[float, float]:
    """The share of one processor that the thread `watch` takes from the start of a run, and that of all threads."""
    with tempfile.TemporaryDirectory() as folder:
        environment = os.environ | {"XDG_DATA_HOME": folder, "XDG_STATE_HOME": folder, "TRIPOD_SHARE_DIR": f"{folder}/ledger"}
        words = [str(tripod.resolve()), "map", "-q", "-j", str(PIPELINES), COMMAND, ":::", *map(str, range(PIPELINES))]
        with subprocess.Popen(words, cwd=folder, env=environment, stdout=subprocess.DEVNULL) as run:
            time.sleep(SECONDS)
            times = milliseconds_by_thread(run.pid)
        if run.returncode != 0:
            raise SystemExit(f"{tripod} has failed")
    return times["watch"] / SECONDS / 10, times.total() / SECONDS / 10


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("tripod", type=Path, nargs="+")
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    rounds = [[percentages(tripod) for tripod in options.tripod] for _ in range(options.rounds)]
    print("| | `watch`, % of a processor | all threads, % |\n|---|---|---|")
    for tripod, results in zip(options.tripod, zip(*rounds, strict=True), strict=True):
        cells = [f"{statistics.median(it):.1f} ({min(it):.1f} to {max(it):.1f})" for it in zip(*results, strict=True)]
        print("|", " | ".join([tripod.name, *cells]), "|")


if __name__ == "__main__":
    main()
