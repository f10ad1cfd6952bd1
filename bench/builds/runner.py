"""Runs one build in a control group of its own, and measures it."""

import os
import re
import resource
import select
import shlex
import shutil
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from cache import Cache, digest
from control_groups import control_group

SAMPLE_SECONDS = 0.02


class Build(NamedTuple):
    name: str
    checkout: Callable[[], Path]  # Returns a folder in which nothing is built yet.
    command: str
    products: str


class Share(NamedTuple):
    binary: Path
    home: Path  # Holds the ledger, and what Tripod has learned.
    options: tuple[str, ...] = ()

    def variables(self, slots: int) -> dict[str, str]:
        """The caller's other settings for `share` are passed on."""
        return {
            name: value
            for name, value in os.environ.items()
            if name.startswith("TRIPOD_SHARE_")
        } | {
            "TRIPOD_SHARE_JOBS": str(slots),
            "TRIPOD_SHARE_DIR": str(self.home / "ledger"),
            "XDG_CONFIG_HOME": str(self.home / "config"),
            "XDG_DATA_HOME": str(self.home / "data"),
        }


class Run(NamedTuple):
    label: str
    seconds: float
    cpu_seconds: float
    failure: str  # Empty if the build has succeeded.
    kills: int
    peak_bytes: int  # The highest sample of the group's anonymous memory.
    products: dict[str, str]
    messages: list[str]  # Tripod's own.


def cpu_seconds_of_children() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


class Runner(NamedTuple):
    cache: Cache
    build: Build
    timeout_seconds: float
    limit_bytes: int | None = None

    def moved(self) -> "Runner":
        """The same build in another folder, as in a second clone."""

        def checkout() -> Path:
            folder = self.build.checkout()
            other = folder.with_name(f"{folder.name}-moved")
            shutil.rmtree(other, ignore_errors=True)
            return folder.rename(other)

        return self._replace(build=self.build._replace(checkout=checkout))

    def run(
        self,
        name: str,
        slots: int,
        share: Share | None = None,
        watch: Callable[[list[int]], None] | None = None,
    ) -> Run:
        """`watch` gets the build's processes at each sample. A build without Tripod is given up at its first kill."""
        label, folder = f"{name}-j{slots}", self.build.checkout()
        words, variables = (
            shlex.split(self.build.command.format(slots=slots)),
            self.cache.variables,
        )
        if share:
            words, variables = (
                [str(share.binary), *share.options, "--", *words],
                variables | share.variables(slots),
            )
        log = self.cache.path("logs", f"{self.build.name}.{label}.log")
        failure, peak_bytes = "", 0
        with log.open("w") as file, control_group(self.limit_bytes) as group:
            began, cpu_before = time.monotonic(), cpu_seconds_of_children()
            child = subprocess.Popen(
                group.entry + words,
                cwd=folder,
                env=variables,
                stdin=subprocess.DEVNULL,
                stdout=file,
                stderr=file,
                process_group=0,
            )
            with open(os.pidfd_open(child.pid), "rb") as ended:
                while (
                    not failure
                    and not select.select([ended], [], [], SAMPLE_SECONDS)[0]
                ):
                    peak_bytes = max(peak_bytes, group.anonymous_bytes())
                    if watch:
                        watch(group.processes())
                    if time.monotonic() - began > self.timeout_seconds:
                        failure = "timeout"
                    elif not share and group.kernel_kills():
                        failure = "killed"
            seconds, kills = time.monotonic() - began, group.kernel_kills()
            child.kill()
        if child.wait() and not failure:
            failure = f"exit code {child.returncode}"
        paths = [
            path
            for pattern in self.build.products.split()
            for path in folder.glob(pattern)
        ]
        products = {
            str(path.relative_to(folder)): digest(path.read_bytes()) for path in paths
        }
        messages = re.findall(
            r"\btripod(?:[ -]share)?: .*", log.read_text(errors="replace")
        )
        return Run(
            label,
            seconds,
            cpu_seconds_of_children() - cpu_before,
            failure,
            kills,
            peak_bytes,
            products,
            messages,
        )
