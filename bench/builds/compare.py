#!/usr/bin/env python3
"""Compares one parallel build under `tripod share` with the best fixed -j, on five published projects.

Run `record` first. It fetches projects and tools into the cache, with apt-get of Debian, cargo and pip. Also needs g++,
make, root and control groups of version 1. Exits with 1 if a build fails, meets a kill under Tripod, or has other
outputs than recorded. Times are only printed, and mean something on an idle machine. Two calls with one cache must not
build the same project at once.
"""

import argparse
import os
import shutil
import signal
import sys
from pathlib import Path

from cache import Cache
from control_groups import require_version_1
from projects import PROJECTS
from steps import PROCESSORS, record, replay, roomy, tight

STEPS = {step.__name__: step for step in (record, tight, roomy, replay)}
DEFAULT_SLOTS = {"tight": [8, 32], "roomy": [PROCESSORS], "replay": [32]}
FACTORS = [4, 8, 16]


def parse() -> argparse.Namespace:
    target = Path(
        os.environ.get("CARGO_TARGET_DIR")
        or Path(__file__).resolve().parents[2] / "target"
    )
    parser = argparse.ArgumentParser(
        description=__doc__,
        epilog="\n".join(f"{name:8}{step.__doc__}" for name, step in STEPS.items()),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("step", choices=STEPS)
    parser.add_argument(
        "names", nargs="*", metavar="NAME", help="only projects with this in their name"
    )
    parser.add_argument(
        "--share", dest="binary", help="tripod-share, for all steps but record"
    )
    parser.add_argument(
        "--cache", type=Path, default=target / "bench-builds", metavar="DIR"
    )
    parser.add_argument(
        "--timeout", type=float, default=600, metavar="SECONDS", help="for each build"
    )
    parser.add_argument(
        "-j",
        dest="slots",
        type=int,
        action="append",
        help=f"may be repeated; default: {DEFAULT_SLOTS}",
    )
    parser.add_argument(
        "--no-baseline",
        action="store_true",
        help="tight, replay: skip the search for the best fixed -j",
    )
    parser.add_argument(
        "--rounds", type=int, default=3, help="for all steps but record"
    )
    parser.add_argument(
        "--speed", type=float, default=1, help="replay: divides the time of each job"
    )
    parser.add_argument(
        "--factor",
        dest="factors",
        type=int,
        action="append",
        help=f"replay: the memory, in largest jobs; default: {FACTORS}",
    )
    options = parser.parse_intermixed_args()
    options.slots = options.slots or DEFAULT_SLOTS.get(options.step, [])
    options.factors = options.factors or FACTORS
    options.projects = [
        project
        for project in PROJECTS
        if any(name in project.name for name in options.names or [""])
    ]
    if not options.projects:
        parser.error(
            f"the projects are {', '.join(project.name for project in PROJECTS)}"
        )
    if (
        min(
            options.timeout,
            options.rounds,
            options.speed,
            *options.slots,
            *options.factors,
        )
        <= 0
    ):
        parser.error("--timeout, --rounds, --speed, --factor and -j must be positive")
    if options.step != "record":
        if not (binary := shutil.which(options.binary or "")):
            parser.error("--share must name the program tripod-share")
        options.binary = Path(binary).absolute()
    return options


def main() -> int:
    options = parse()
    require_version_1()
    signal.signal(
        signal.SIGTERM, signal.default_int_handler
    )  # So that the build and its group are removed.
    cache = Cache(options.cache.resolve())
    held = [
        STEPS[options.step](cache, project, options) for project in options.projects
    ]
    print(f"{sum(held)} of {len(held)} passed")
    print(f"the logs are in {cache.root / 'logs'}", file=sys.stderr)
    return 0 if all(held) else 1


if __name__ == "__main__":
    sys.exit(main())
