"""The steps of the benchmark. Each takes one project, and returns whether its builds were sound."""

import os
import statistics
import sys
import tempfile
from argparse import Namespace
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import sleepers
from cache import Cache
from processes import Watcher
from projects import Project
from recording import Recording, jobs_among, load
from runner import Build, Runner, Share
from table import Table

LIMIT_IN_LARGEST = 2
PROCESSORS = len(os.sched_getaffinity(0))


def record(cache: Cache, project: Project, options: Namespace) -> bool:
    """Builds with -j 1 and no limit, and saves the hashes of the products and each job's memory curve."""
    watcher = Watcher()
    run = Runner(cache, real_build(cache, project, "record"), options.timeout).run("alone", 1, watch=watcher.sample)
    recording = Recording(run.cpu_seconds, run.products, jobs_among(watcher.seen))
    if run.failure or not recording.products or not recording.jobs:
        print(f"{project.name}: FAILED: {run.failure or 'no products or no jobs'}")
        return False
    recording.save(cache.recording(project))
    peaks = [max(job.anonymous_bytes) >> 20 for job in recording.jobs]
    sizes = f"median {statistics.median(peaks):.0f} MiB, largest {max(peaks)} MiB ({recording.largest().program})"
    print(f"{project.name}: {len(peaks)} jobs, {sizes}, {run.cpu_seconds:.0f} CPU s, {len(run.products)} products", flush=True)
    return True


def tight(cache: Cache, project: Project, options: Namespace) -> bool:
    """Builds in twice the memory of the largest job: with the best fixed -j, and twice under Tripod."""
    recording = recorded(cache, project)
    runner = Runner(cache, real_build(cache, project, "tight"), options.timeout, limit_bytes(recording))
    table = Table(f"{project.name} in {limit_bytes(recording) >> 20} MiB", recording.products)
    return against_fixed(runner, table, PROCESSORS, options)


def replay(cache: Cache, project: Project, options: Namespace) -> bool:
    """Like `tight`, with sleepers in place of the recorded jobs, so that processors are not scarce."""
    recording = recorded(cache, project)
    checkout = partial(sleepers.checkout, cache.path("replay", project.name), recording.jobs, options.speed)
    build = Build(f"{project.name}.replay", checkout, sleepers.COMMAND, sleepers.PRODUCTS)
    runner = Runner(cache, build, options.timeout, limit_bytes(recording))
    title = f"{project.name} as sleepers at speed {options.speed:g} in {limit_bytes(recording) >> 20} MiB"
    return against_fixed(runner, Table(title, sleepers.products(recording.jobs)), max(options.slots), options)


def roomy(cache: Cache, project: Project, options: Namespace) -> bool:
    """Builds without a limit, alone and under Tripod in turn. Tripod keeps what it learns between the rounds."""
    table = Table(f"{project.name} without a limit", recorded(cache, project).products)
    runner = Runner(cache, real_build(cache, project, "roomy"), options.timeout)
    for slots in options.slots:
        ratios = []
        with fresh_share(options.binary) as share:
            sides = [("alone", None), ("tripod", share)]
            for number in range(1, options.rounds + 1):
                runs = {name: runner.run(f"{name}-{number}", slots, side) for name, side in sides}
                table.add(runs["alone"])
                table.add(runs["tripod"], runs["alone"])
                if not table.holds:
                    return False
                ratios.append(runs["tripod"].seconds / runs["alone"].seconds)
                sides.reverse()
        print(f"  median ratio with -j {slots}: {statistics.median(ratios):.3f}", flush=True)
    return True


def against_fixed(runner: Runner, table: Table, most_slots: int, options: Namespace) -> bool:
    """In each round, builds with the best fixed -j, and then twice under a Tripod that has learned nothing."""
    best_slots = None if options.no_baseline else best_fixed(runner, table, most_slots)
    ratios: dict[str, list[float]] = defaultdict(list)
    for _ in range(options.rounds):
        baseline = None
        # A -j that has survived by luck may meet a kill in a later round, which then gives no ratio.
        if best_slots and table.add(run := runner.run("fixed", best_slots), may_be_killed=True):
            baseline = run
        for slots in options.slots:
            with fresh_share(options.binary) as share:
                for name in ("tripod-first", "tripod-second"):
                    if table.add(run := runner.run(name, slots, share), baseline) and baseline:
                        ratios[run.label].append(run.seconds / baseline.seconds)
    for label, each in ratios.items():
        spread = f"{min(each):.2f} to {max(each):.2f} in {len(each)} rounds"
        print(f"  {label} / fixed -j {best_slots}: {statistics.median(each):.2f} ({spread})", flush=True)
    return table.holds


def best_fixed(runner: Runner, table: Table, most_slots: int) -> int:
    """The fastest -j from 2 up to the first kill, or else 1."""
    seconds = {}
    for slots in range(2, most_slots + 1):
        if not table.add(run := runner.run("search", slots), may_be_killed=True):
            break
        seconds[slots] = run.seconds
    return min(seconds, key=lambda slots: seconds[slots], default=1)


@contextmanager
def fresh_share(binary: Path) -> Iterator[Share]:
    with tempfile.TemporaryDirectory() as home:
        yield Share(binary, Path(home))


def real_build(cache: Cache, project: Project, step: str) -> Build:
    return Build(f"{project.name}.{step}", partial(cache.checkout, project), project.command, project.products)


def recorded(cache: Cache, project: Project) -> Recording:
    if not cache.recording(project).exists():
        sys.exit(f"{project.name} has no recording: run the step `record` first")
    return load(cache.recording(project))


def limit_bytes(recording: Recording) -> int:
    return LIMIT_IN_LARGEST * max(recording.largest().anonymous_bytes)
