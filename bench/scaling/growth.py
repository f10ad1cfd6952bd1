#!/usr/bin/env python3
"""Runs each part of Tripod at 1, 10 and 100 times its usual size, and prints the time and memory of an item.

Processor time is that of all processes, memory the peak of the largest one. Figures are the least of some rounds,
less those of a run with one item. It needs GNU time.
"""

import argparse
import os
import resource
import subprocess
import tempfile
import time
from pathlib import Path

from build import HERE, build

MATRICES = """
values=$(seq -s, -f '"%.0f"' $N)
printf '[task.%s]\\ncommand = ["true"]\\nmatrix = { n = [%s] }\\n' build "$values" test "$values" > tasks.toml
echo 'after = "AFTER"' >> tasks.toml
"$TRIPOD" run -q --progress none tasks.toml
"""
# The first holds the lock until all have come.
CALLERS = """
mkfifo gate
"$TRIPOD" share --lock one -- cat gate & all=$!
exec 3> gate
for _ in $(seq $N); do "$TRIPOD" share -q --lock one -- true 3>&- & all="$all $!"; done
exec 3>&-
for caller in $all; do wait $caller; done
"""
# The usual size of each part, and a script for `$N` items.
PARTS = {
    "series": (10_000, '"$GROWTH" series $N'),
    "buffers": (10_000, '"$GROWTH" buffers $N'),
    "tasks": (10_000, '"$GROWTH" tasks $N'),
    "queue": (10_000, '"$GROWTH" queue $N'),
    "history": (3_600, '"$GROWTH" history $N'),
    "run": (500, 'seq $N | "$TRIPOD" map -q --progress none true'),
    "jobs": (10, 'seq $N | "$TRIPOD" map -q --progress none --task-mem 2M -j $N -n0 sleep 2'),
    "callers": (10, CALLERS),
    "matrices": (50, MATRICES.replace("AFTER", "build")),
    "pairs": (50, MATRICES.replace("AFTER", "build:${n}")),
}
# Rounds are repeated until they have taken so many seconds together.
SECONDS_MIN = 1.0


def run(script: str, count: int) -> list[float]:
    """Processor time and elapsed time in µs, and bytes."""
    with tempfile.TemporaryDirectory() as directory:
        variables = {"N": str(count), "XDG_DATA_HOME": directory, "XDG_STATE_HOME": directory, "TRIPOD_SHARE_DIR": f"{directory}/share"}
        # A child of Python would inherit its peak.
        command = ["time", "--format=%M", "--output=peak", "sh", "-ec", script]
        before, begin = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]), time.monotonic()
        subprocess.run(command, cwd=directory, env=os.environ | variables, check=True)
        seconds = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before
        return [seconds * 1e6, (time.monotonic() - begin) * 1e6, 1024 * int(Path(directory, "peak").read_text())]


def least(script: str, count: int) -> list[float]:
    rounds, end = [], time.monotonic() + SECONDS_MIN
    while time.monotonic() < end:
        rounds.append(run(script, count))
    return [min(figures) for figures in zip(*rounds)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", choices=PARTS, action="append", help="measure only this part")
    parser.add_argument("--tripod", type=Path, help="the binary to measure; default: a new release build")
    options = parser.parse_args()
    os.environ["GROWTH"] = build("growth")
    os.environ["TRIPOD"] = str(options.tripod.resolve()) if options.tripod else build("tripod", HERE.parents[1])
    print(f"{'':10}{'items':>10}{'processor µs':>14}{'elapsed µs':>14}{'bytes':>14}")
    for name in options.only or PARTS:
        usual, script = PARTS[name]
        bases = least(script, 1)
        for count in (usual, 10 * usual, 100 * usual):
            each = "".join(f"{(own - base) / (count - 1):14,.2f}" for own, base in zip(least(script, count), bases))
            print(f"{name:10}{count:10,}{each}", flush=True)


if __name__ == "__main__":
    main()
