"""The steps of the benchmark. Each takes one project, and returns whether its builds were sound."""

import math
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

JOBS_MIN = 100  # A replay repeats its project until it has this many jobs, as a project for a large machine has.
PROCESSORS = len(os.sched_getaffinity(0))


def record(cache: Cache, project: Project, options: Namespace) -> bool:
    """Builds with -j 1 and no limit, and saves the hashes of the products and each job's memory curve."""
    watcher = Watcher()
    run = Runner(cache, real_build(cache, project, "record"), options.timeout).run(
        "alone", 1, watch=watcher.sample
    )
    recording = Recording(run.cpu_seconds, run.products, jobs_among(watcher.seen))
    if run.failure or not recording.products or not recording.jobs:
        print(f"{project.name}: FAILED: {run.failure or 'no products or no jobs'}")
        return False
    recording.save(cache.recording(project))
    peaks = [max(job.anonymous_bytes) >> 20 for job in recording.jobs]
    sizes = f"median {statistics.median(peaks):.0f} MiB, largest {max(peaks)} MiB ({recording.largest().program})"
    print(
        f"{project.name}: {len(peaks)} jobs, {sizes}, {run.cpu_seconds:.0f} CPU s, {len(run.products)} products",
        flush=True,
    )
    return True


def tight(cache: Cache, project: Project, options: Namespace) -> bool:
    """Builds in twice the memory of the largest job: with the best fixed -j, and twice under Tripod."""
    recording = recorded(cache, project)
    runner = Runner(
        cache,
        real_build(cache, project, "tight"),
        options.timeout,
        limit_bytes(recording),
    )
    table = Table(
        f"{project.name} in {limit_bytes(recording) >> 20} MiB", recording.products
    )
    return against_fixed(runner, table, PROCESSORS, options)


def replay(cache: Cache, project: Project, options: Namespace) -> bool:
    """Stands for a large machine: sleepers take the memory of the recorded jobs, so that processors are not scarce."""
    recording = recorded(cache, project)
    jobs = recording.repeated(math.ceil(JOBS_MIN / len(recording.jobs)))
    checkout = partial(
        sleepers.checkout, cache.path("replay", project.name), jobs, options.speed
    )
    build = Build(
        f"{project.name}.replay", checkout, sleepers.COMMAND, sleepers.PRODUCTS
    )
    held = []
    for factor in options.factors:
        limit = limit_bytes(recording, factor)
        title = f"{project.name} as {len(jobs)} sleepers, in {factor} times its largest job ({limit >> 20} MiB)"
        table = Table(title, sleepers.products(jobs))
        held.append(
            against_fixed(
                Runner(cache, build, options.timeout, limit),
                table,
                max(options.slots),
                options,
            )
        )
    return all(held)


def roomy(cache: Cache, project: Project, options: Namespace) -> bool:
    """Builds without a limit, alone and under Tripod in turn. Tripod keeps what it learns between the rounds."""
    table = Table(f"{project.name} without a limit", recorded(cache, project).products)
    runner = Runner(cache, real_build(cache, project, "roomy"), options.timeout)
    for slots in options.slots:
        ratios = []
        with fresh_share(options.binary) as share:
            sides = [("alone", None), ("tripod", share)]
            for number in range(1, options.rounds + 1):
                runs = {
                    name: runner.run(f"{name}-{number}", slots, side)
                    for name, side in sides
                }
                table.add(runs["alone"])
                table.add(runs["tripod"], runs["alone"])
                if not table.holds:
                    return False
                ratios.append(runs["tripod"].seconds / runs["alone"].seconds)
                sides.reverse()
        print(
            f"  median ratio with -j {slots}: {statistics.median(ratios):.3f}",
            flush=True,
        )
    return True


def against_fixed(
    runner: Runner, table: Table, most_slots: int, options: Namespace
) -> bool:
    """In each round, builds with the best fixed -j, and then under Tripod: first, again, in another folder, and anew with --rerun."""
    best_slots = None if options.no_baseline else best_fixed(runner, table, most_slots)
    ratios: dict[str, list[float]] = defaultdict(list)
    for _ in range(options.rounds):
        baseline = None
        # A -j that has survived by luck may meet a kill in a later round, which then gives no ratio.
        if best_slots and table.add(
            run := runner.run("fixed", best_slots), may_be_killed=True
        ):
            baseline = run
        for slots in options.slots:
            with (
                fresh_share(options.binary) as share,
                fresh_share(options.binary) as other,
            ):
                sides = [
                    ("tripod-first", runner, share),
                    ("tripod-second", runner, share),
                ]
                # A configured project has its path in its files.
                sides += (
                    [("tripod-moved", runner.moved(), share)]
                    if runner.build.command == sleepers.COMMAND
                    else []
                )
                sides += [
                    ("tripod-rerun", runner, other._replace(options=("--rerun",)))
                ]
                for name, side, tripod in sides:
                    if (
                        table.add(run := side.run(name, slots, tripod), baseline)
                        and baseline
                    ):
                        ratios[run.label].append(run.seconds / baseline.seconds)
    for label, each in ratios.items():
        spread = f"{min(each):.2f} to {max(each):.2f} in {len(each)} rounds"
        print(
            f"  {label} / fixed -j {best_slots}: {statistics.median(each):.2f} ({spread})",
            flush=True,
        )
    return table.holds


def best_fixed(runner: Runner, table: Table, most_slots: int) -> int:
    """The fastest -j that a bisection for the first kill tries, or else 1."""
    seconds = {}
    surviving, killed = 1, most_slots + 1
    while killed - surviving > 1:
        slots = (surviving + killed + 1) // 2
        if table.add(run := runner.run("search", slots), may_be_killed=True):
            surviving, seconds[slots] = slots, run.seconds
        else:
            killed = slots
    return min(seconds, key=lambda slots: seconds[slots], default=1)


@contextmanager
def fresh_share(binary: Path) -> Iterator[Share]:
    with tempfile.TemporaryDirectory() as home:
        yield Share(binary, Path(home))


def real_build(cache: Cache, project: Project, step: str) -> Build:
    return Build(
        f"{project.name}.{step}",
        partial(cache.checkout, project),
        project.command,
        project.products,
    )


def recorded(cache: Cache, project: Project) -> Recording:
    if not cache.recording(project).exists():
        sys.exit(f"{project.name} has no recording: run the step `record` first")
    return load(cache.recording(project))


def limit_bytes(recording: Recording, factor: int = 2) -> int:
    return factor * max(recording.largest().anonymous_bytes)
