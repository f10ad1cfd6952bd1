#!/usr/bin/env -S python3 -B
"""Checks that programs on published crates are never worse off with the library than with plain tokio or rayon.

Each program first handles one item at a time, which gives the right results and the memory that it needs. Then it runs
plain and with Tripod's defaults, in a control group of a multiple of that need. A service counts as finished if it
lives, and each answer is right or a 503. The exit code is 1 if Tripod misses one of these bars:

1. No result is wrong, and no run hangs.
2. Whatever the plain program finishes, Tripod finishes.
3. From 2.5 times the need on, Tripod finishes all.
4. From 10 times the need on, Tripod takes at most 1.1 times as long, and refuses nothing.

Each miss begins with the options that select its case.
"""

import argparse
import os
import resource
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path
from tempfile import TemporaryDirectory

import control_groups
import references
from bars import Comparison, judge
from cases import cases_of, parse_options
from catalogue import PROGRAMS, Program
from references import Reference
from report import Report
from runs import CLIENTS_BINARY, PROGRAMS_BINARY, Mode, Setting


def build(options: argparse.Namespace) -> Path:
    """Returns the folder of the binaries."""
    target = options.cache / "build"
    part = [f"--package={PROGRAMS_BINARY}", "--no-default-features"] if options.quick else ["--workspace"]
    command = [os.environ.get("CARGO", "cargo"), "build", "--quiet", "--release", "--locked", f"--target-dir={target}", *part]
    if subprocess.run(command, cwd=Path(__file__).parent, check=False).returncode != 0:
        sys.exit("the programs do not build")
    return Path(target, "release")


def copy_binaries(options: argparse.Namespace, binaries: Path) -> None:
    """Builds and copies the binaries, so that no other build replaces them during the check."""
    built = build(options)
    for name in [PROGRAMS_BINARY] if options.quick else [PROGRAMS_BINARY, CLIENTS_BINARY]:
        shutil.copy(built / name, binaries)


def compare(program: Program, allocator: str, binaries: Path, options: argparse.Namespace, report: Report) -> None:
    inputs = references.prepare_inputs(program.inputs, options.seed, options.cache)
    reference = references.prepare(program, allocator, binaries, inputs, options.seed, options.cache)
    # A task may rightly wait 40 seconds for memory.
    deadline_seconds = options.deadline_seconds or 45 + 6 * reference.seconds
    for case in cases_of(program, allocator, options):
        limit_bytes = int(case.factor * reference.need_bytes)
        setting = Setting(program, binaries, inputs, case.names(options.seed), allocator, limit_bytes, deadline_seconds)
        report.add(case, limit_bytes, run_pairs(case.factor, setting, reference))


def run_pairs(factor: float, setting: Setting, reference: Reference) -> Comparison:
    comparison = Comparison(factor)
    sides = [(Mode.PLAIN, comparison.plain), (Mode.TRIPOD, comparison.tripod)]
    while comparison.needs_another_pair():
        for mode, outcomes in sides:
            outcomes.append(judge(setting.run(mode), setting, reference))
        # Neither side is always the first of its pair.
        sides.reverse()
    return comparison


def main() -> int:
    options = parse_options(__doc__)
    if options.build_only:
        build(options)
        return 0
    # The container is emptied and removed on the way out.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    control_groups.require_control_groups("real-crates", may_skip=options.quick)
    if options.probe:
        return 0
    # The websockets need about a thousand descriptors on each side.
    _, descriptors_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors_max, descriptors_max))
    options.cache.mkdir(parents=True, exist_ok=True)
    with TemporaryDirectory(dir=options.cache) as binaries:
        copy_binaries(options, Path(binaries))
        os.sched_setaffinity(0, sorted(os.sched_getaffinity(0))[: options.processors])
        print(f"seed {options.seed}, {len(os.sched_getaffinity(0))} processors")
        report = Report(options.cache / "logs" / time.strftime("%Y%m%d-%H%M%S"), options.show_logs)
        for program in (it for it in PROGRAMS if it.name in options.programs):
            for allocator in options.allocators:
                compare(program, allocator, Path(binaries), options, report)
    report.print_totals()
    return 1 if report.misses else 0


if __name__ == "__main__":
    sys.exit(main())
