"""Runs Tripod in a folder of its own, and checks what must hold for every verb."""

import contextlib
import os
import signal
import subprocess
import time
from collections.abc import Callable, Collection
from pathlib import Path

from faults import Fault
from seccomp import Filter

PATIENCE_SECONDS = 30


class Broken(Exception):
    """Tripod has not kept a promise."""


def expect(holds: object, complaint: str) -> None:
    if not holds:
        raise Broken(complaint)


def wait_until(holds: Callable[[], object], complaint: str) -> None:
    start = time.monotonic()
    while not holds():
        waited = time.monotonic() - start
        expect(waited < PATIENCE_SECONDS, complaint)
        time.sleep(0.005 + waited / 10)


class Process:
    """A call of Tripod."""

    def __init__(self, trial: "Trial", words: tuple[str, ...], fault: Fault | None) -> None:
        self._name = " ".join(words[:2])
        self._fault = fault
        self._filter = Filter(fault.kind.numbers, fault.decide) if fault else None
        self._out = os.memfd_create("out")
        self._err = os.memfd_create("err")
        self._child = subprocess.Popen(
            [trial.program, *words],
            cwd=trial.folder,
            env=trial.variables,
            stdin=subprocess.DEVNULL,
            stdout=self._out,
            stderr=self._err,
            process_group=0,
            preexec_fn=self._filter.enter if self._filter else None,  # noqa: PLW1509 (it takes no lock)
        )

    @property
    def out(self) -> str:
        return os.pread(self._out, 1 << 20, 0).decode(errors="replace")

    @property
    def err(self) -> str:
        return os.pread(self._err, 1 << 20, 0).decode(errors="replace")

    @property
    def has_ended(self) -> bool:
        return self._child.poll() is not None

    @property
    def has_failed(self) -> bool:
        return bool(self._child.poll())

    def finish(self, failures: Collection[int]) -> "Process":
        """Waits for the end. `failures` are the documented exit codes besides 0."""
        wait_until(lambda: self.has_ended, f"`{self._name}` hangs")
        expect(not self._filter or self._filter.wait_until_unused(PATIENCE_SECONDS), f"`{self._name}` leaves a process")
        expect("panicked at" not in self.err, f"`{self._name}` panics at{self.err.partition('panicked at')[2][:200]}")
        if self.has_failed and not (self._fault and self._fault.has_killed):
            has_reason = not self._fault or self._fault.struck_at is not None
            code = self._child.returncode
            expect(has_reason and code in failures, f"`{self._name}` exits with {code}: {self.err[-300:]}")
            expect(self.err.strip(), f"`{self._name}` fails without a message")
        return self

    def stop(self, failures: Collection[int] = ()) -> None:
        self._child.terminate()
        self.finish(failures)

    def discard(self) -> None:
        if not self.has_ended:
            os.killpg(self._child.pid, signal.SIGKILL)
            self._child.wait()
        os.close(self._out)
        os.close(self._err)


class Trial(contextlib.ExitStack):
    """One scene with one fault. The home directory, the ledger and the server's socket are all in `folder`."""

    def __init__(self, program: Path, folder: Path, fault: Fault) -> None:
        super().__init__()
        self.program = program
        self.folder = folder
        self.fault = fault
        self.variables = {
            "PATH": os.defpath,
            "HOME": str(folder),
            "TMPDIR": str(folder),
            "XDG_RUNTIME_DIR": str(folder),
            "TRIPOD_URL": f"unix:{folder}/socket",
            "TRIPOD_SHARE_DIR": f"{folder}/ledger",
            "TRIPOD_SHARE_CGROUPS": "false",
        }

    def start(self, *words: str, is_faulty: bool = False) -> Process:
        process = Process(self, words, self.fault if is_faulty else None)
        self.callback(process.discard)
        return process

    def run(self, *words: str) -> str:
        """Runs a command that must succeed, and returns its output."""
        return self.start(*words).finish(()).out

    def run_faulty(self, *words: str, failures: Collection[int] = (1, 2)) -> Process:
        process = self.start(*words, is_faulty=True).finish(failures)
        self.expect_no_temporary_file()
        return process

    def expect_no_temporary_file(self) -> None:
        names = (name for _, _, files in os.walk(self.folder) for name in files)
        left = [name for name in names if name.startswith((".tmp", ".tripod-")) or name.endswith((".tmp", ".new"))]
        expect(not left or self.fault.has_killed, f"temporary files are left: {left}")

    def read(self, name: str) -> str | None:
        """The contents of a file, with a character for each byte."""
        path = self.folder / name
        return path.read_bytes().decode("latin-1") if path.exists() else None

    def write(self, name: str, text: str) -> None:
        (self.folder / name).touch(0o600)
        (self.folder / name).write_bytes(text.encode("latin-1"))

    def check_replacement(
        self, words: list[str], name: str, is_new: Callable[[], bool], failures: Collection[int] = (1, 2)
    ) -> None:
        """The file `name` is the new one, or after a failure the old one. The same command then makes the new one."""
        old = self.read(name)
        if self.run_faulty(*words, failures=failures).has_failed and self.read(name) == old:
            self.run(*words)
        expect(self.read(name) != old and is_new(), f"`{name}` is not the whole new file")

    def check_output(self, *words: str) -> None:
        """A command that only reads prints what it always does, or says why not."""
        right = self.run(*words)
        ran = self.run_faulty(*words)
        expect(ran.out == right or ran.err, f"the output differs, without a message: {ran.out[:200]}")
        expect(self.run(*words) == right, "the output differs afterwards")
