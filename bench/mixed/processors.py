#!/usr/bin/env python3
"""Compares a first run of `tripod map` with `xargs -P`, and `-j auto` with settings of jobs and threads by hand.

A setting by hand is `-j N`, alone or with one thread for each command by OMP_NUM_THREADS and OMP_THREAD_LIMIT. The first
round tries each setting, and the later rounds only the best one. Needs a C compiler, numpy, tesseract, ImageMagick and the
DejaVu fonts.
Exits with 1 if a command fails or runs twice.
"""

import argparse
import json
import os
import random
import statistics
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

from compare import ratio
from workloads import SLEEPER, WORKLOADS, sizes

PROCESSORS = len(os.sched_getaffinity(0))
ONE_THREAD = {"OMP_NUM_THREADS": "1", "OMP_THREAD_LIMIT": "1"}
PAGE = ["convert", "-size", "1400x600", "xc:white", "-font", "DejaVu-Sans", "-pointsize", "32", "-annotate", "+40+60"]
OPENMP = """
static double values[1 << 18];
int main(void) {
    for (int step = 0; step < 3000; step++) {
        #pragma omp parallel for
        for (int at = 0; at < 1 << 18; at++) values[at] = values[at] / 2 + at;
    }
    return values[1] < 0;
}"""
NUMPY = """
import numpy
matrix = numpy.random.default_rng(1).random((300, 300))
for _ in range(150):
    numpy.linalg.solve(matrix, matrix)
"""


@dataclass(frozen=True)
class Setting:
    jobs: str | None
    has_one_thread: bool = False

    def __str__(self) -> str:
        return f"`-j {self.jobs}`" + ", one thread" * self.has_one_thread


AUTO, DEFAULT, FIXED = Setting("auto"), Setting(None), Setting(str(PROCESSORS))
FOR_THREADS = [Setting("1"), Setting(str(PROCESSORS), has_one_thread=True)]
FOR_WAITS = [Setting(str(factor * PROCESSORS), has_one_thread=True) for factor in (2, 4, 8)]


@dataclass(frozen=True)
class Row:
    commands: list[str]
    by_hand: list[Setting]


def prepare(folder: Path) -> dict[str, Row]:
    """Writes the programs and inputs into `folder`. Returns the rows by their names."""
    draw = random.Random(1)
    subprocess.run(["cc", "-O1", "-fopenmp", "-xc", "-o", folder / "openmp", "-"], input=OPENMP, text=True, check=True)
    (folder / "solve.py").write_text(NUMPY)
    (folder / "sleeper.py").write_text(SLEEPER)
    words = ["memory", "budget", "processor", "thread", "command", "waits", "within", "share", "every", "run"]
    text = "\n".join(" ".join(draw.choices(words, k=9)) for _ in range(12))
    subprocess.run([*PAGE, text, folder / "page.png"], check=True)
    (folder / "text.log").write_bytes(WORKLOADS["xz"].content(0.2, draw))
    sleepers = []
    for number, size in enumerate(sizes(12 * PROCESSORS, draw)):
        (folder / f"{number}.in").write_bytes(WORKLOADS["sleepers"].content(size, draw))
        sleepers.append(f"{sys.executable} -IS sleeper.py {number}.in")
    rows = {
        "an OpenMP loop": Row(["./openmp"] * 4 * PROCESSORS, FOR_THREADS),
        "numpy": Row([f"{sys.executable} solve.py"] * 4 * PROCESSORS, FOR_THREADS),
        "tesseract": Row(["tesseract page.png -"] * 4 * PROCESSORS, FOR_THREADS),
        "waiters": Row(["for step in 1 2 3 4 5; do sleep 0.2; done"] * 24 * PROCESSORS, FOR_WAITS),
        "sleepers": Row(sleepers, FOR_WAITS),
    }
    mix = [command for row in rows.values() for command in row.commands[::2]]
    draw.shuffle(mix)
    return rows | {
        "a mix of these": Row(mix, FOR_THREADS[1:] + FOR_WAITS),
        "xz, on one thread": Row(["xz -T1 -c text.log >/dev/null"] * 6 * PROCESSORS, [FIXED]),
    }


def run(tripod: Path, setting: Setting, commands: list[str], folder: Path) -> float:
    """The seconds of a run that has learned nothing."""
    with tempfile.TemporaryDirectory() as data:
        environment = os.environ | {"XDG_DATA_HOME": data, "XDG_STATE_HOME": data, "TRIPOD_SHARE_DIR": f"{data}/ledger"}
        environment |= ONE_THREAD if setting.has_one_thread else {}
        words = [str(tripod), "map", "--json", "--no-log", *(["-j", setting.jobs] if setting.jobs else [])]
        began = time.monotonic()
        done = subprocess.run(words, input="\n".join(commands), cwd=folder, env=environment, text=True, capture_output=True, check=False)
        seconds = time.monotonic() - began
    if done.returncode != 0 or json.loads(done.stdout.splitlines()[-1])["memory_stops"] > 0:
        sys.exit(f"a command has failed or run twice with {setting}: {done.stderr}")
    return seconds


def run_xargs(commands: list[str], folder: Path) -> float:
    words = ["xargs", "-d", "\n", "-n", "1", "-P", str(PROCESSORS), "sh", "-c"]
    began = time.monotonic()
    subprocess.run(words, input="\n".join(commands), cwd=folder, text=True, capture_output=True, check=True)
    return time.monotonic() - began


def compare_default(tripod: Path, rows: dict[str, Row], rounds: int, folder: Path) -> None:
    print("| 24 commands | `xargs -P`, s | the default, s | the default / `xargs` |")
    print("|---" * 4 + "|")
    for title, has_threads in {"an OpenMP loop": True, "numpy": True, "xz, on one thread": False}.items():
        if title in rows:
            commands = rows[title].commands[:1] * 24
            # Crowded threads take minutes under xargs, so one run serves for all rounds.
            once = run_xargs(commands, folder) if has_threads else None
            count = rounds if has_threads else 3 * rounds
            pairs = [(once or run_xargs(commands, folder), run(tripod, DEFAULT, commands, folder)) for _ in range(count)]
            xargs, default = ([pair[column] for pair in pairs] for column in (0, 1))
            print(f"| {title} | {statistics.median(xargs):.1f} | {statistics.median(default):.1f} | {ratio(default, xargs)} |", flush=True)


def compare_auto(tripod: Path, rows: dict[str, Row], rounds: int, folder: Path) -> None:
    print("| | the default, s | the best by hand | s | `-j auto`, s | `-j auto` / the best by hand |")
    print("|---" * 6 + "|")
    for title, row in rows.items():
        default = run(tripod, DEFAULT, row.commands, folder)
        best = min(row.by_hand, key=lambda it: run(tripod, it, row.commands, folder))
        pairs = [[run(tripod, it, row.commands, folder) for it in (best, AUTO)] for _ in range(rounds)]
        by_hand, auto = ([pair[column] for pair in pairs] for column in (0, 1))
        cells = [f"{default:.1f}", str(best), *(f"{statistics.median(it):.1f}" for it in (by_hand, auto))]
        print(f"| {title} | {' | '.join(cells)} | {ratio(auto, by_hand)} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("tripod", type=Path, help="the binary")
    parser.add_argument("--only", nargs="+", default=[""], help="parts of the names of rows")
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    tripod = options.tripod.resolve()
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        rows = {title: row for title, row in prepare(folder).items() if any(part in title for part in options.only)}
        compare_default(tripod, rows, options.rounds, folder)
        print()
        compare_auto(tripod, rows, options.rounds, folder)


if __name__ == "__main__":
    main()
