"""Turns recorded jobs into a Makefile of programs that take the same memory, but sleep in place of working."""

import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

from cache import digest
from recording import Job

COMMAND = "make -j{slots}"
PRODUCTS = "*.done"
STEP_SECONDS = 0.01


def products(jobs: list[Job]) -> dict[str, str]:
    return {f"{number}.done": digest(b"") for number in range(len(jobs))}


def steps(job: Job, speed: float) -> Iterator[str]:
    """The lines of a curve for sleeper.c, which lead straight from each sample to the next.

    Samples within one step count as their highest, since each step may end late on a busy machine.
    """
    last_seconds, last_bytes, size = 0.0, 0, 0
    for seconds, sample in zip(job.seconds, job.anonymous_bytes, strict=True):
        span, size = (seconds - last_seconds) / speed, max(size, sample)
        if span < STEP_SECONDS and seconds < job.seconds[-1]:
            continue
        count = max(1, round(span / STEP_SECONDS))
        for step in range(1, count + 1):
            yield f"{round(span / count * 1e9)} {last_bytes + (size - last_bytes) * step // count}\n"
        last_seconds, last_bytes, size = seconds, size, 0


def checkout(folder: Path, jobs: list[Job], speed: float) -> Path:
    shutil.rmtree(folder, ignore_errors=True)
    (folder / "bin").mkdir(parents=True)
    subprocess.run(
        ["cc", "-O1", "-o", folder / "sleeper", Path(__file__).with_name("sleeper.c")],
        check=True,
    )
    for program in {job.program for job in jobs}:
        shutil.copy(folder / "sleeper", folder / "bin" / program)
    rules = [f"all: {' '.join(products(jobs))}\n"]
    for number, job in enumerate(jobs):
        (folder / f"{number}.curve").write_text("".join(steps(job, speed)))
        after = "".join(f" {earlier}.done" for earlier in job.after)
        rules.append(f"{number}.done:{after}\n\tbin/{job.program} {number}\n")
    (folder / "Makefile").write_text("".join(rules))
    return folder
