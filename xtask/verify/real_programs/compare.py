#!/usr/bin/env -S python3 -B
"""Checks with real programs that a run is never worse off with Tripod than with xargs, and never silently wrong.

The jobs of each program first run one at a time, which gives the right outputs and the memory that they need. Then six
run at once, in a container of a multiple of that need. The exit code is 1 if Tripod misses one of these bars:

1. No run is wrong with exit code 0, and none hangs.
2. Whatever is right under xargs is right under Tripod.
3. From 1.5 times the need on, all runs are right. Below that, a second run is right.

Each miss begins with the options that select its case.
"""

import argparse
import os
import shutil
import signal
import sys
import time
from pathlib import Path
from tempfile import TemporaryDirectory

import bars
import containers
import packages
import references
from cases import cases_of, parse_options
from programs import PROGRAMS, Program
from report import ORIGINAL, Report
from runs import Launcher, Setting, new_home


def compare(program: Program, tripod: Launcher, options: argparse.Namespace, report: Report) -> None:
    inputs, reference = references.prepare(program, options.seed, options.cache)
    print(f"{program.name}: one at a time takes {reference.need_bytes >> 20} MiB and {reference.seconds:.1f} s", flush=True)
    # A rerun may rightly wait half a minute for memory.
    deadline_seconds = 45 + 6 * reference.seconds
    for case in cases_of(program, options):
        limit_bytes = int(case.factor * reference.need_bytes)
        setting = Setting(program, inputs, case.names(options.seed), limit_bytes, options.container, case.user,
                          deadline_seconds, after_kill_seconds=reference.seconds)
        xargs = None if options.no_xargs else report.add(case, ORIGINAL, setting.run(Launcher()), reference)
        with new_home(case.user) as home:
            verdicts = [report.add(case, f"tripod {tripod.verb}", setting.run_in(home, tripod), reference)]
            if case.factor < bars.AMPLE_FACTOR:
                verdicts.append(report.add(case, "second run", setting.run_in(home, tripod), reference))
        report.misses += [f"{case}: {bar}" for bar in bars.missed(case.factor, xargs, verdicts)]


def main() -> int:
    options = parse_options(__doc__)
    # The container is emptied and removed on the way out.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    os.umask(0o022)
    containers.require_control_groups("real-programs", may_skip=options.quick)
    if options.probe:
        return 0
    if not options.tripod.is_file():
        sys.exit(f"{options.tripod} is missing; build it first")
    programs = [it for it in PROGRAMS if it.name in options.programs]
    packages.install_missing(programs)
    print(f"seed {options.seed}, container {options.container}")
    report = Report(options.cache / "logs" / time.strftime("%Y%m%d-%H%M%S"), options.show_logs)
    with TemporaryDirectory(prefix="tripod-real-") as folder:
        # Every user can run this copy, and no build replaces it.
        os.chmod(folder, 0o755)
        tripod = Launcher(Path(shutil.copy(options.tripod, f"{folder}/tripod")), options.verb)
        for program in programs:
            compare(program, tripod, options, report)
    report.print_totals()
    return 1 if report.misses else 0


if __name__ == "__main__":
    sys.exit(main())
