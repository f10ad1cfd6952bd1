#!/usr/bin/env python3
"""Compares a first run of `tripod map` with `xargs -P`, on inputs of mixed sizes.

Each run has a control group without swap that holds 3.2 times the largest command. That takes a user's systemd, or root
and control groups of version 1. Tripod gets no option for memory, and has learned nothing. Exits with 1 if a command of
Tripod fails or runs twice.
"""

import argparse
import json
import os
import random
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from control_groups import group_or_scope
from workloads import WORKLOADS, sizes

LIMIT_IN_LARGEST = 3.2
FIXED_JOBS = [2, 3, 8]
# Tripod's default is one job for each processor. More jobs help commands that sleep, but slow down those that compute,
# because the commands then displace each other in the processor's cache.
TRIPOD_VERBS = ["map", "map -j 8"]


def run(words: list[str], inputs: list[Path]) -> tuple[float | None, str]:
    """Runs a tool on copies of the inputs. Returns its seconds, or None if it has failed, and its last line."""
    with tempfile.TemporaryDirectory() as folder:
        names = [shutil.copy(path, folder) for path in inputs]
        environment = os.environ | {"XDG_DATA_HOME": folder, "XDG_STATE_HOME": folder, "TRIPOD_SHARE_DIR": f"{folder}/ledger", "LC_ALL": "C"}
        began = time.monotonic()
        done = subprocess.run(words, input="\n".join(names), cwd=folder, env=environment, text=True, capture_output=True, check=False)
        seconds = time.monotonic() - began
    return seconds if done.returncode == 0 else None, done.stdout.rstrip().rpartition("\n")[2]


def compare(name: str, options: argparse.Namespace, folder: Path) -> bool:
    """Prints a row of the table. Returns whether Tripod has run each command once."""
    workload = WORKLOADS[name]
    draw = random.Random(options.seed)
    inputs = [folder / f"{number:03}{workload.suffix}" for number in range(options.count)]
    for path, size in zip(inputs, sizes(options.count, draw), strict=True):
        path.write_bytes(workload.content(size * options.scale, draw))
    fixed = {f"-P {jobs}": ["xargs", f"-P{jobs}", "-n1", *workload.command] for jobs in FIXED_JOBS}
    own = {verb: [str(options.tripod.resolve()), *verb.split(), "--json", *workload.command] for verb in TRIPOD_VERBS}
    largest = max(inputs, key=lambda path: path.stat().st_size)
    limit_bytes = int(LIMIT_IN_LARGEST * json.loads(run(own["map"], [largest])[1])["memory_peak_bytes"])

    tools = fixed | own
    # A tool that has failed once is out.
    times: dict[str, list[float]] = {tool: [] for tool in tools}
    reruns = 0
    for _ in range(options.rounds):
        for tool in list(times):
            with group_or_scope(limit_bytes) as start:
                seconds, summary = run(start + tools[tool], inputs)
            if seconds is None:
                del times[tool]
                continue
            times[tool].append(seconds)
            if tool in own:
                reruns += json.loads(summary)["memory_stops"]

    cells = [f"{statistics.median(times[tool]):.1f}" if tool in times else "fails" for tool in tools]
    best = min((times[tool] for tool in fixed if tool in times), key=statistics.median, default=None)
    cells += [ratio(times[tool], best) if best and tool in times else "" for tool in own]
    print(f"| {name} | {limit_bytes >> 20} | {' | '.join(cells)} | {reruns} |", flush=True)
    return all(tool in times for tool in own) and reruns == 0


def ratio(ours: list[float], theirs: list[float]) -> str:
    """The median and the range of the ratios within each round."""
    ratios = [our / their for our, their in zip(ours, theirs, strict=True)]
    return f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("tripod", type=Path, help="the binary")
    parser.add_argument("--only", nargs="+", choices=WORKLOADS, default=list(WORKLOADS))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--count", type=int, default=24, help="inputs of each workload")
    parser.add_argument("--scale", type=float, default=1, help="a factor for the sizes of the inputs")
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    titles = ["limit, MiB", *(f"`-P {jobs}`, s" for jobs in FIXED_JOBS), *(f"`{verb}`, s" for verb in TRIPOD_VERBS)]
    titles += [*(f"`{verb}` / the best `-P`" for verb in TRIPOD_VERBS), "reruns"]
    print(f"| | {' | '.join(titles)} |")
    print("|---" * (len(titles) + 1) + "|")
    held = []
    for name in options.only:
        with tempfile.TemporaryDirectory() as folder:
            held.append(compare(name, options, Path(folder)))
    return 0 if all(held) else 1


if __name__ == "__main__":
    sys.exit(main())
