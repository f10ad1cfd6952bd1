"""Runs the jobs of one program in a container, and records what happened. It leaves the judgement to `bars`."""

import hashlib
import os
import shlex
import shutil
import subprocess
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from containers import CONTAINERS
from control_groups import Container
from packages import ENVIRONMENT
from programs import Program

# Each job first adds its name to this file, so that no message of Tripod has to be trusted.
STARTS = "starts"


@dataclass(frozen=True)
class Launcher:
    """A verb of Tripod, or the original xargs."""

    tripod: Path | None = None
    verb: str = "xargs"
    jobs: int = 6

    def line(self, command: str, names: Sequence[str], shell: str = "sh") -> str:
        words = [str(self.tripod), self.verb] if self.tripod else [self.verb]
        if self.verb != "xargs":
            return "exec " + shlex.join([*words, "-j", str(self.jobs), command, ":::", *names])
        words += ["-P", str(self.jobs), "-n", "1", shell, "-c", command.replace("{}", '"$1"'), shell]
        return f"echo {shlex.join(names)} | {shlex.join(words)}"


@dataclass(frozen=True)
class Run:
    # None if the run hung.
    exit_code: int | None
    # The checksum of each output, by name.
    outputs: dict[str, str]
    # The jobs that have started more than once.
    repeated: list[str]
    seconds: float
    peak_bytes: int
    kernel_kills: int
    messages: str


@dataclass(frozen=True)
class Setting:
    """What the runs that are compared have in common."""

    program: Program
    inputs: Path
    names: Sequence[str]
    limit_bytes: int
    container: str = "group"
    user: str | None = None
    deadline_seconds: float = 600
    # After a kill, xargs can no longer be right. It counts as hung if it goes on for so long.
    after_kill_seconds: float = 2
    sample_seconds: float = 0.05

    def run(self, launcher: Launcher) -> Run:
        with new_home(self.user) as home:
            return self.run_in(home, launcher)

    def run_in(self, home: Path, launcher: Launcher) -> Run:
        """Starts without outputs, but with what Tripod has learned in `home`."""
        folder, script, log = home / "files", home / "start", home / "messages"
        shutil.copytree(self.inputs, folder, copy_function=link_or_copy)
        shutil.chown(folder, self.user or os.geteuid())
        script.write_text(launcher.line(f"echo {{}} >> {STARTS}; {self.program.command}", self.names))
        command = [*with_environment(home), "sh", str(script)]
        with CONTAINERS[self.container](self.limit_bytes, self.user) as container, log.open("w") as output:
            start = time.monotonic()
            process = subprocess.Popen(container.entry + command, cwd=folder, stdin=subprocess.DEVNULL,
                                       stdout=output, stderr=output, start_new_session=True)
            peak_bytes = self._watch(process, container, can_recover=launcher.tripod is not None)
            exit_code, seconds, kills = process.poll(), time.monotonic() - start, container.kernel_kills()
        process.wait()
        subprocess.run(self.program.collect, shell=True, cwd=folder, env=ENVIRONMENT, check=False)
        outputs, repeated = checksums(folder), repeated_jobs(folder)
        shutil.rmtree(folder)
        return Run(exit_code, outputs, repeated, seconds, peak_bytes, kills, log.read_text(errors="replace"))

    def _watch(self, process: subprocess.Popen[bytes], container: Container, can_recover: bool) -> int:
        """Waits until the run ends or hangs, and returns its peak in bytes."""
        deadline = time.monotonic() + self.deadline_seconds
        peak_bytes = 0
        while process.poll() is None and (now := time.monotonic()) < deadline:
            peak_bytes = max(peak_bytes, container.unreclaimable_bytes())
            if not can_recover and container.kernel_kills():
                deadline = min(deadline, now + self.after_kill_seconds)
            time.sleep(self.sample_seconds)
        return peak_bytes


@contextmanager
def new_home(user: str | None) -> Iterator[Path]:
    with TemporaryDirectory(prefix="tripod-real-") as home:
        shutil.chown(home, user or os.geteuid())
        yield Path(home)


def with_environment(home: Path) -> list[str]:
    """The words before a command that keep all its files, and Tripod's, in `home`."""
    variables = ENVIRONMENT | {"HOME": str(home), "TMPDIR": str(home), "TRIPOD_SHARE_DIR": str(home / "share")}
    return ["env", "-i", *map("=".join, variables.items())]


def checksums(folder: Path) -> dict[str, str]:
    return {it.name: hashlib.sha256(it.read_bytes()).hexdigest() for it in folder.glob("*.out")}


def repeated_jobs(folder: Path) -> list[str]:
    starts = Counter((folder / STARTS).read_text().split() if (folder / STARTS).exists() else [])
    return sorted(name for name, count in starts.items() if count > 1)


def link_or_copy(source: str, destination: str) -> None:
    try:
        os.link(source, destination)
    except OSError:
        shutil.copy2(source, destination)
