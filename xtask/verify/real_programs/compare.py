#!/usr/bin/env -S python3 -B
"""Checks with real programs that a run is never worse off with Tripod than with xargs, and never silently wrong.

In the tight half, the jobs of each program first run one at a time, which gives the right outputs and the memory that they
need. Then six run at once, in a container of a multiple of that need. The exit code is 1 if Tripod misses one of these bars:

1. No run is wrong with exit code 0, and none hangs.
2. No command starts twice.
3. Whatever is right under xargs is right under Tripod.
4. Of the 65 first runs of thirteen programs under `tripod map`, at least 61 are right; of fewer runs, as large a part.
   Below 1.5 times the need, a second run is right.

In the roomy half, tools that start daemons, take locks or work in the background run with plenty of memory:

5. The outputs and the exit codes of the commands are as under xargs, none starts twice, and the run fails only if it does there.
6. Tripod leaves no file that xargs does not leave, except its own in the home directory.
7. The same programs are left running as under xargs.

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
import control_groups
import namespaces
import packages
import references
import tool_runs
from cases import cases_of, chosen, parse_options, verbs_of
from programs import Program
from report import Report
from runs import Launcher, Setting, new_home
from tools import Tool


def compare_tight(program: Program, tripod: Path, options: argparse.Namespace, report: Report) -> None:
    inputs, reference = references.prepare(program, options.seed, options.cache)
    print(f"{program.name}: one at a time takes {reference.need_bytes >> 20} MiB and {reference.seconds:.1f} s", flush=True)
    deadline_seconds = 45 + 6 * reference.seconds
    for case in cases_of(program, options):
        limit_bytes = int(case.factor * reference.need_bytes)
        setting = Setting(program, inputs, case.names(options.seed), limit_bytes, options.container, case.user,
                          deadline_seconds, after_kill_seconds=reference.seconds)
        xargs = None if options.no_xargs else report.add_xargs(case, setting.run(Launcher()), reference)
        for verb in verbs_of(program, options):
            with new_home(case.user) as home:
                report.add_first(case, verb, setting.run_in(home, Launcher(tripod, verb)), reference, xargs)
                if case.factor < bars.AMPLE_FACTOR and bars.is_counted(program, verb):
                    report.add_second(case, verb, setting.run_in(home, Launcher(tripod, verb)), reference, xargs)


def compare_roomy(tool: Tool, tripod: Path, options: argparse.Namespace, report: Report) -> None:
    # Unlike root, an ordinary user may not look into a daemon that guards its memory, such as ssh-agent.
    user = options.user or "nobody"
    xargs = tool_runs.run(tool, Launcher(jobs=tool.jobs), user)
    report.add_original(tool, xargs)
    for verb in verbs_of(tool, options):
        report.add_tool(tool, verb, tool_runs.run(tool, Launcher(tripod, verb, tool.jobs), user), xargs)


def main() -> int:
    options = parse_options(__doc__)
    # The container is emptied and removed on the way out.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    os.umask(0o022)
    control_groups.require_control_groups("real-programs", may_skip=options.quick)
    if options.probe:
        return 0
    if not options.tripod.is_file():
        sys.exit(f"{options.tripod} is missing; build it first")
    programs, tools = chosen(options)
    if tools and not namespaces.are_allowed():
        if not options.quick:
            sys.exit("the roomy half cannot make a network namespace; run it as root, or pass --half tight")
        control_groups.report_skip("real-programs", "root for its roomy half")
        tools = []
    packages.install_missing([*programs, *tools])
    if tools and not shutil.which("ip", path=packages.ENVIRONMENT["PATH"]):
        packages.install_packages(["iproute2"])
    print(f"seed {options.seed}, container {options.container}")
    report = Report(options.cache / "logs" / time.strftime("%Y%m%d-%H%M%S"), options.show_logs)
    with TemporaryDirectory(prefix="tripod-real-") as folder:
        # Every user can run this copy, and no build replaces it.
        os.chmod(folder, 0o755)
        tripod = Path(shutil.copy(options.tripod, f"{folder}/tripod"))
        if programs:
            report.begin_tight_half()
        for program in programs:
            compare_tight(program, tripod, options, report)
        if tools:
            report.begin_roomy_half()
        for tool in tools:
            compare_roomy(tool, tripod, options, report)
    report.finish()
    return 1 if report.misses else 0


if __name__ == "__main__":
    sys.exit(main())
