"""Runs the commands of one tool with plenty of memory, and records what they leave. It leaves the judgement to `bars`."""

import re
import shutil
import subprocess
import sys
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from textwrap import dedent

import namespaces
from control_groups import Container, control_group
from runs import STARTS, Launcher, checksums, new_home, repeated_jobs, with_environment
from tools import COUNT, Tool

LIMIT_BYTES = 8 << 30
DEADLINE_SECONDS = 180
# The ledger and the data in the home. Nothing in the working directory is exempt.
TRIPODS_OWN = re.compile(r"\.local(/share|/state)?|(share|\.local/(share|state)/tripod)(/.*)?")
# Process IDs, times, checksums and the names of Python's temporary files differ from run to run.
VARYING = re.compile(r"\b[0-9a-f]+\b|[0-9a-z]{16,}|\btmp\w{8}\b|\d+", re.IGNORECASE)


@dataclass(frozen=True)
class ToolRun:
    # Of the launcher. None if the run hung.
    exit_code: int | None
    # By name: the checksum of each output, the exit code of each command, and the sorted lines of standard output.
    outputs: dict[str, str]
    # The commands that have started more than once.
    repeated: list[str]
    seconds: float
    # The names of the processes that were still there when the launcher and the work in the background had ended.
    survivors: list[str]
    # The new files and folders in the home after these processes had ended, with `#` for the parts that vary.
    files: set[str]
    messages: str


@dataclass(frozen=True)
class Workplace:
    """The home and the namespaces of one run."""

    home: Path
    entry: list[str]

    @property
    def folder(self) -> Path:
        return self.home / "files"

    def start(self, container: Container, script: str, log: str) -> subprocess.Popen[bytes]:
        """Writes standard output to the file `log` in the home, and standard error to `log.errors`."""
        command = [*self.entry, *container.entry, *with_environment(self.home), "SHELL=/bin/bash", "bash", "-c", script]
        with (self.home / log).open("a") as output, (self.home / f"{log}.errors").open("a") as errors:
            return subprocess.Popen(command, cwd=self.folder, stdin=subprocess.DEVNULL, stdout=output, stderr=errors,
                                    start_new_session=True)

    def succeeds(self, container: Container, script: str) -> bool:
        # A list with `&&` is exempt from `-e`, but decides the exit code if it comes last.
        return wait(self.start(container, f"set -ex\n{script}", "scripts")) == 0

    def read(self, log: str) -> str:
        return (self.home / log).read_text(errors="replace")

    def names(self) -> set[str]:
        paths = (str(it.relative_to(self.home)) for it in self.home.rglob("*"))
        return {VARYING.sub("#", it) for it in paths if not TRIPODS_OWN.fullmatch(it)}


def run(tool: Tool, launcher: Launcher, user: str) -> ToolRun:
    """Ends the process if the tool cannot be prepared, or if it does not do under xargs what it was chosen for."""
    with (new_home(user) as home, namespaces.private(user, home) as entry,
          control_group(LIMIT_BYTES, user) as outside, control_group(LIMIT_BYTES, user) as container):
        place = Workplace(home, entry)
        place.folder.mkdir()
        shutil.chown(place.folder, user)
        if not place.succeeds(outside, tool.prepare):
            sys.exit(f"{tool.name} could not be prepared:\n{place.read('scripts.errors')}")
        prepared, start = place.names(), time.monotonic()
        exit_code = wait(place.start(container, launcher.line(command(tool), numbers(), "bash"), "run"))
        seconds, left_at_end = time.monotonic() - start, container.process_names()
        place.succeeds(outside, tool.settle)
        container.wait_until_idle()
        survivors = container.process_names()
        if not launcher.tripod and (lack := unproven(tool, place, outside, left_at_end)):
            sys.exit(f"{tool.name} shows nothing, because under xargs {lack}:\n{place.read('run.errors')}")
        container.terminate_all()
        files = place.names() - prepared
        place.succeeds(outside, tool.collect)
        outputs = checksums(place.folder) | exit_codes(place.folder) | {"stdout": "".join(sorted(place.read("run").splitlines(True)))}
        return ToolRun(exit_code, outputs, repeated_jobs(place.folder), seconds, survivors, files, place.read("run.errors"))


def command(tool: Tool) -> str:
    """The script of each command. It notes its start, stops at the first failure, and notes its exit code."""
    head = f"set -e; n={{}}; echo $n >>{STARTS}; code=$PWD/$n.code; trap 'echo $? >$code' EXIT"
    return "\n".join([head, dedent(tool.command).strip(), ":"])


def numbers() -> list[str]:
    return [str(it + 1) for it in range(COUNT)]


def exit_codes(folder: Path) -> dict[str, str]:
    return {it.name: it.read_text().strip() for it in folder.glob("*.code")}


def unproven(tool: Tool, place: Workplace, outside: Container, left_at_end: list[str]) -> str | None:
    codes = exit_codes(place.folder)
    if list(codes.values()).count("0") != COUNT - tool.failures:
        return f"the exit codes were {codes}"
    if tool.leaves and tool.leaves not in left_at_end:
        return f"no {tool.leaves} was left running, but {left_at_end}"
    if not place.succeeds(outside, tool.proof):
        return f"its proof failed:\n{place.read('scripts.errors')}"
    return None


def wait(process: subprocess.Popen[bytes]) -> int | None:
    """The exit code, or None if the process hangs. Its container will then end it."""
    with suppress(subprocess.TimeoutExpired):
        return process.wait(DEADLINE_SECONDS)
    return None
