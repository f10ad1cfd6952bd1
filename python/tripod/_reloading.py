"""Loads the program of a template for a second time, in another process and in another second.

The first load gives up its memory before the second begins, since two may not fit.
"""

import atexit
import contextlib
import os
import sys
import tempfile
import time
from pathlib import Path
from typing import NoReturn

from . import _inheritance
from ._errors import Error

# The descriptor of the file in which the first load has left its findings.
_FINDINGS = "TRIPOD_WORK_FINDINGS"
# Takes the place of the first load, since the worker watches that process.
_WAITER = """
import os, signal, sys
if not (child := os.fork()):
    os.execv(sys.argv[1], sys.argv[1:])
os.close(0)
for number in (signal.SIGTERM, signal.SIGINT):
    signal.signal(number, lambda number, _: os.kill(child, number))
os.waitid(os.P_PID, child, os.WEXITED | os.WNOWAIT)
for number in (signal.SIGTERM, signal.SIGINT):
    signal.signal(number, signal.SIG_DFL)
if (code := os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])) < 0:
    os.kill(os.getpid(), -code)
os._exit(code & 255)
"""


class Start:
    """How this process was started, before the program can change it further."""

    def __init__(self) -> None:
        self._words = [sys.executable, *sys.orig_argv[1:]]
        self._folder = _first_folder()
        self._variables = _first_variables()

    def repeat(self, findings: set[str]) -> NoReturn:
        if not sys.executable or getattr(sys, "frozen", False):
            raise Error("--fork has to start this program again, and finds no interpreter for that")
        atexit._run_exitfuncs()
        for stream in filter(None, (sys.stdout, sys.stderr)):
            with contextlib.suppress(OSError, ValueError):
                stream.flush()
        _inheritance.pass_on_only_the_given()
        with open(os.memfd_create("tripod"), "w+b") if hasattr(os, "memfd_create") else tempfile.TemporaryFile() as file:
            file.write(" ".join(findings).encode())
            file.seek(0)
            os.set_inheritable(file.fileno(), True)
            os.chdir(self._folder)
            # For a seed such as `int(time.time())`. The clock of `time` in C lags by a tick.
            time.sleep(1.02 - time.time() % 1)
            variables = self._variables | {_FINDINGS.encode(): b"%d" % file.fileno()}
            os.execve(sys.executable, [sys.executable, "-I", "-S", "-c", _WAITER, *self._words], variables)


def first_findings() -> set[str] | None:
    """`None` in the first load."""
    if not (descriptor := os.environ.pop(_FINDINGS, None)):
        return None
    with open(int(descriptor), "rb") as file:
        return set(file.read().decode().split())


def _first_folder() -> str:
    """A script may have left it before it imports this package, but Python has put it before the script's name."""
    script = getattr(sys.modules.get("__main__"), "__file__", None) or ""
    is_named = sys.argv and sys.argv[0] in sys.orig_argv and script.endswith(f"/{sys.argv[0]}")
    return script.removesuffix(sys.argv[0]) if is_named else os.getcwd()


def _first_variables() -> dict[bytes, bytes]:
    pairs = (it.partition(b"=") for it in Path("/proc/self/environ").read_bytes().split(b"\0"))
    first = {name: value for name, _, value in pairs if name}
    # A new title of the process overwrites them.
    return first if b"TRIPOD_WORK_FORK" in first else dict(os.environb)
