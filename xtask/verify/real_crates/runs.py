"""Runs one program in a control group, and records what happened. It leaves the judgement to `bars`."""

import hashlib
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from enum import Enum
from pathlib import Path
from tempfile import TemporaryDirectory

import origin
from catalogue import Program
from control_groups import Container, control_group
from inputs import original

PROGRAMS_BINARY = "real-crates-programs"
CLIENTS_BINARY = "real-crates-clients"

Process = subprocess.Popen[bytes]


class Mode(Enum):
    ONE_AT_A_TIME = "one-at-a-time"
    PLAIN = "plain"
    TRIPOD = "tripod"


@dataclass(frozen=True)
class Run:
    # Of a batch, or of the clients of a service that has lived. None if the run hung.
    exit_code: int | None
    # The name of an input and its result, in the order in which they were printed.
    results: list[tuple[str, str]]
    seconds: float
    peak_bytes: int
    kernel_kills: int
    messages: str


@dataclass(frozen=True)
class Setting:
    """What the runs that are compared have in common."""

    program: Program
    binaries: Path
    inputs: Path
    names: Sequence[str]
    allocator: str
    limit_bytes: int
    deadline_seconds: float
    sample_seconds: float = 0.01

    def run(self, mode: Mode) -> Run:
        # The folder is not among the temporary files, which may be in memory that the kernel cannot reclaim.
        with TemporaryDirectory(dir=self.inputs.parent) as name, ExitStack() as stack:
            folder = Path(name)
            for it in set(self.names):
                (folder / it).symlink_to(self.inputs / original(it))
            variables = {"REAL_CRATES_ALLOCATOR": self._allocator(mode)}
            if self.program.needs_origin:
                variables["REAL_CRATES_ORIGIN"] = stack.enter_context(origin.serving(folder))
            container = stack.enter_context(control_group(self.limit_bytes, None))
            command = [*container.entry, str(self.binaries / PROGRAMS_BINARY), self.program.name, mode.value]
            if self.program.clients:
                service = stack.enter_context(started(command, folder, "address", variables))
                return self._load(service, container, folder, 1 if mode is Mode.ONE_AT_A_TIME else self.program.clients)
            batch = stack.enter_context(started([*command, *self.names], folder, "results", variables))
            return self._record([batch], container, folder)

    def _allocator(self, mode: Mode) -> str:
        return f"counted {self.allocator}" if mode is Mode.TRIPOD and self.program.is_counted else self.allocator

    def _load(self, service: Process, container: Container, folder: Path, clients: int) -> Run:
        address = folder / "address"
        self._watch(container, until=lambda: address.read_text().endswith("\n") or service.poll() is not None)
        if not address.read_text():
            return Run(service.poll(), [], 0, 0, container.kernel_kills(), (folder / "messages").read_text())
        command = [str(self.binaries / CLIENTS_BINARY), self.program.name, address.read_text().strip(), str(clients)]
        with started([*command, *self.names], folder, "results", {}) as load:
            return self._record([service, load], container, folder)

    def _record(self, processes: list[Process], container: Container, folder: Path) -> Run:
        """The run ends with the first process that does. A service must outlive its clients."""
        start = time.monotonic()
        peak_bytes = self._watch(container, until=lambda: any(it.poll() is not None for it in processes))
        seconds = time.monotonic() - start
        exit_code = next((it.returncode for it in processes if it.poll() is not None), None)
        lines = [it.partition(" ") for it in (folder / "results").read_text().splitlines()]
        results = [(name, self._written(folder, name) or result) for name, _, result in lines]
        messages = (folder / "messages").read_text(errors="replace")
        return Run(exit_code, results, seconds, peak_bytes, container.kernel_kills(), messages)

    def _watch(self, container: Container, until: Callable[[], bool]) -> int:
        """Waits at most until the deadline, and returns the peak in bytes."""
        deadline = time.monotonic() + self.deadline_seconds
        peak_bytes = 0
        while not until() and time.monotonic() < deadline:
            peak_bytes = max(peak_bytes, container.unreclaimable_bytes())
            time.sleep(self.sample_seconds)
        return peak_bytes

    def _written(self, folder: Path, name: str) -> str | None:
        if self.program.result_suffix is None:
            return None
        file = folder / f"{name}{self.program.result_suffix}"
        return hashlib.sha256(file.read_bytes()).hexdigest() if file.exists() else "missing"


@contextmanager
def started(command: list[str], folder: Path, output: str, variables: dict[str, str]) -> Iterator[Process]:
    """Starts a process with only these variables, so that no setting of an allocator or of tokio reaches it."""
    with (folder / output).open("w") as stdout, (folder / "messages").open("a") as stderr:
        process = subprocess.Popen(command, cwd=folder, env=variables, stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr)
    try:
        yield process
    finally:
        process.kill()
        process.wait()
