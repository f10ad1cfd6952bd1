"""The jobs of a build, and which of them wait for which.

A job is a process beneath make, ninja or cargo that reaches 8 MiB. The build tools themselves, pip and the checks of a
configure step are not jobs.
"""

import json
from pathlib import Path
from typing import NamedTuple

from processes import Process

SMALLEST_JOB_BYTES = 8 << 20
LINKERS = {"ar", "ld"}


class Job(NamedTuple):
    program: str
    after: list[int]  # The numbers of the jobs that must end first.
    seconds: list[float]  # The job's processor time at each sample.
    anonymous_bytes: list[int]


class Recording(NamedTuple):
    cpu_seconds: float
    products: dict[str, str]
    jobs: list[Job]  # In the order of their starts.

    def largest(self) -> Job:
        return max(self.jobs, key=lambda job: max(job.anonymous_bytes))

    def repeated(self, copies: int) -> list[Job]:
        """The jobs of several copies of the project, which do not wait for each other."""
        firsts = [copy * len(self.jobs) for copy in range(copies)]
        return [
            job._replace(after=[first + number for number in job.after])
            for first in firsts
            for job in self.jobs
        ]

    def save(self, path: Path) -> None:
        path.write_text(
            json.dumps(self._asdict() | {"jobs": [job._asdict() for job in self.jobs]})
        )


def load(path: Path) -> Recording:
    saved = json.loads(path.read_text())
    return Recording(
        saved["cpu_seconds"], saved["products"], [Job(**job) for job in saved["jobs"]]
    )


def jobs_among(processes: list[Process]) -> list[Job]:
    large = [
        process
        for process in processes
        if max(process.curve.values()) >= SMALLEST_JOB_BYTES
    ]
    jobs: list[Job] = []
    recipes: list[Process] = []
    for process in large:
        if recipe := process.recipe():
            after = [
                number
                for number, earlier in enumerate(recipes)
                if waits(process.program, recipe, earlier)
            ]
            jobs.append(
                Job(
                    process.program,
                    after,
                    list(process.curve),
                    list(process.curve.values()),
                )
            )
            recipes.append(recipe)
    return jobs


def waits(program: str, recipe: Process, earlier: Process) -> bool:
    """Whether a program of one recipe evidently waits for the jobs of an earlier one.

    The jobs of one recipe run in turn, such as a compiler and its assembler. rustc waits for the earlier jobs of its
    package, and for the whole of each crate that its arguments name. Elsewhere, a linker waits for all earlier jobs.
    """
    if recipe.program != "rustc":
        return recipe is earlier or program in LINKERS
    suffixes = [
        word.partition("=")[2]
        for word in earlier.arguments
        if word.startswith("extra-filename=")
    ]
    return recipe.folder == earlier.folder or any(
        suffix in word for suffix in suffixes for word in recipe.arguments
    )
