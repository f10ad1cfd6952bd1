#!/usr/bin/env -S python3 -B
"""Lets each system call of each verb that stores something fail in turn, and checks the outcome.

Tripod must not panic, hang, or leave a process or a temporary file. It either has the right result, or fails with a message
and a documented exit code. Stored files are whole, and the same command then works.

A scene first runs without a fault, which lists its points. Each finding begins with the arguments that repeat it.
"""

import argparse
import fnmatch
import os
import shlex
import sys
import tempfile
from collections import Counter
from concurrent.futures import Executor, ProcessPoolExecutor
from dataclasses import dataclass, replace
from pathlib import Path

import local_scenes
import server_scenes
from faults import KINDS, Fault
from trial import Broken, Trial

SCENES = local_scenes.SCENES | server_scenes.SCENES


@dataclass(frozen=True)
class Case:
    program: Path
    scene: str
    kind: str
    point: str | None = None

    def __str__(self) -> str:
        return shlex.join([self.scene, "--kind", self.kind, *(["--point", self.point] if self.point else [])])


def play(case: Case) -> tuple[str, list[str]]:
    """Returns the verdict, and the points up to the fault."""
    with tempfile.TemporaryDirectory(prefix="tripod-sweep-", ignore_cleanup_errors=True) as name:
        folder = Path(name).resolve()
        fault = Fault(case.program, folder, KINDS[case.kind], case.point)
        try:
            with Trial(case.program, folder, fault) as trial:
                SCENES[case.scene](trial)
        except Broken as complaint:
            print(f"FAILED {case}:", *str(complaint).split(), flush=True)
            return "fail", []
        return "missed" if fault.struck_at is None else "hold", fault.points


def sweep(pool: Executor, surveys: list[Case], pattern: str) -> Counter[str]:
    verdicts: Counter[str] = Counter()
    cases = []
    for survey, (verdict, points) in zip(surveys, pool.map(play, surveys), strict=True):
        verdicts["fail"] += verdict == "fail"
        cases += [replace(survey, point=point) for point in fnmatch.filter(points, pattern)]
    verdicts.update(verdict for verdict, _ in pool.map(play, cases))
    return verdicts


def summary(verdicts: Counter[str]) -> str:
    return f"{verdicts['hold']} points hold, {verdicts['fail']} fail, {verdicts['missed']} did not come again"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("tripod", type=Path)
    parser.add_argument("scenes", nargs="*", help=f"default: {', '.join(SCENES)}")
    parser.add_argument("--kind", action="append", choices=KINDS, help="repeatable; default: all")
    parser.add_argument("--point", default="*", help="only these points, such as 'rename *'")
    parser.add_argument("--jobs", type=int, default=os.cpu_count())
    options = parser.parse_intermixed_args()
    if unknown := set(options.scenes) - set(SCENES):
        parser.error(f"no such scene: {', '.join(unknown)}")
    total: Counter[str] = Counter()
    with ProcessPoolExecutor(options.jobs) as pool:
        for scene in options.scenes or SCENES:
            surveys = [Case(options.tripod.resolve(), scene, kind) for kind in options.kind or KINDS]
            verdicts = sweep(pool, surveys, options.point)
            print(f"{scene}: {summary(verdicts)}", flush=True)
            total += verdicts
    print(summary(total))
    return 0 if total["hold"] and not total["fail"] else 1


if __name__ == "__main__":
    sys.exit(main())
