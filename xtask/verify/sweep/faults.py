"""Names the system calls of Tripod, and lets one of them fail.

A point such as `write data/log-N.tql #2` is the second call of that sort on that file. Unlike a position among all calls,
it means the same in the next run, however the threads take turns.
"""

import errno
import math
import os
import re
import signal
import time
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

from seccomp import Request

# By the numbers of x86-64. The first argument is a descriptor.
ON_FILE = {
    0: "read", 17: "read", 217: "list", 1: "write", 18: "write", 20: "write", 326: "write",
    77: "resize", 285: "resize", 74: "sync", 75: "sync",
}
# With the position of the path among the arguments. The flags of `open` follow it.
ON_PATH = {
    2: ("open", 0), 257: ("open", 1), 83: ("mkdir", 0), 258: ("mkdir", 1), 86: ("link", 1), 265: ("link", 3),
    88: ("link", 1), 82: ("rename", 1), 264: ("rename", 3), 316: ("rename", 3),
}
NEW_DESCRIPTOR = {
    22: "pipe", 293: "pipe", 41: "socket", 53: "socketpair", 288: "accept", 289: "signalfd", 290: "eventfd",
    291: "epoll", 294: "inotify", 319: "memfd", 434: "pidfd",
}
NEW_THREAD = {56: "clone", 435: "clone", 57: "fork", 58: "fork"}
FCNTL = 72
F_DUPFD_CLOEXEC = 1030
AT_FDCWD = 2**32 - 100

CHANGES = {"create", "write", "resize", "mkdir", "link", "rename"}

# Calls that repeat for as long as the program runs, as for measuring, would give points without end.
REPEATS_MAX = 24
REPEATS_OF_POLLING_MAX = 3
POLLED = re.compile(r" (/|ledger/)")


@dataclass(frozen=True)
class Kind:
    """A way in which calls fail. Without an error, the caller is killed."""

    error: int | None
    calls: set[str]
    numbers: list[int]
    is_of_disk: bool = False
    lasts: bool = False


KINDS = {
    "disk-full": Kind(errno.ENOSPC, CHANGES, [*ON_FILE, *ON_PATH], is_of_disk=True, lasts=True),
    "disk-error": Kind(errno.EIO, CHANGES | {"read", "list", "sync"}, [*ON_FILE, *ON_PATH], is_of_disk=True),
    "killed": Kind(None, CHANGES, [*ON_FILE, *ON_PATH], is_of_disk=True),
    "descriptor": Kind(errno.EMFILE, {"open", "create", "dup", *NEW_DESCRIPTOR.values()}, [*ON_PATH, *NEW_DESCRIPTOR, FCNTL]),
    "thread": Kind(errno.EAGAIN, {*NEW_THREAD.values()}, [*NEW_THREAD]),
    "all-threads": Kind(errno.EAGAIN, {*NEW_THREAD.values()}, [*NEW_THREAD], lasts=True),
}


class Fault:
    """Lets the call at `point` fail. Without one, it only lists the points. Commands that Tripod runs are left alone."""

    def __init__(self, program: Path, folder: Path, kind: Kind, point: str | None) -> None:
        self.kind = kind
        self.points: list[str] = []
        self.struck_at: float | None = None
        self.lasts_seconds = math.inf
        self._program = str(program)
        self._folder = folder
        self._point = point
        self._counts: Counter[str] = Counter()

    @property
    def has_killed(self) -> bool:
        return self.kind.error is None and self.struck_at is not None

    def decide(self, request: Request) -> int:
        name = self._name(request)
        if name is None:
            return 0
        if self.struck_at is None:
            if self._count(name) != self._point:
                return 0
            self.struck_at = time.monotonic()
        elif not self.kind.lasts or time.monotonic() > self.struck_at + self.lasts_seconds:
            return 0
        if self.kind.error is None:
            os.kill(request.thread, signal.SIGKILL)
        return self.kind.error or errno.EINTR

    def _count(self, name: str) -> str:
        self._counts[name] += 1
        point = f"{name} #{self._counts[name]}"
        if self._counts[name] <= (REPEATS_OF_POLLING_MAX if POLLED.search(name) else REPEATS_MAX):
            self.points.append(point)
        return point

    def _name(self, request: Request) -> str | None:
        """`None` if such a call does not fail."""
        try:
            if os.readlink(f"/proc/{request.thread}/exe") != self._program:
                return None
            call, path = describe(request)
        except OSError:
            # The caller has ended, or names a descriptor that it does not have.
            return None
        if call not in self.kind.calls:
            return None
        if path is None:
            return call
        if path.is_relative_to(self._folder):
            return f"{call} {without_numbers(path.relative_to(self._folder))}"
        is_of_loader = ".so" in path.suffixes
        return None if self.kind.is_of_disk or is_of_loader else f"{call} {without_numbers(path)}"


def describe(request: Request) -> tuple[str, Path | None]:
    """The sort of a call, and its file."""
    thread, number, arguments = request
    if number in ON_FILE:
        return ON_FILE[number], file_of(thread, arguments[0])
    if number == FCNTL:
        return "dup" if arguments[1] == F_DUPFD_CLOEXEC else "fcntl", None
    if number not in ON_PATH:
        return (NEW_DESCRIPTOR | NEW_THREAD)[number], None
    call, position = ON_PATH[number]
    flags = arguments[position + 1]
    if call == "open" and (flags & os.O_CREAT or flags & os.O_TMPFILE == os.O_TMPFILE):
        call = "create"
    name = text_at(thread, arguments[position])
    if through_handle := re.fullmatch(r"/proc/(?:thread-)?self/fd/(\d+)/(.*)", name):
        return call, file_of(thread, int(through_handle[1])) / through_handle[2]
    # From `openat` on, a directory comes before each path.
    return call, file_of(thread, arguments[position - 1] if number >= 257 else AT_FDCWD) / name


def file_of(thread: int, argument: int) -> Path:
    descriptor = argument % 2**32
    return Path(f"/proc/{thread}", "cwd" if descriptor == AT_FDCWD else f"fd/{descriptor}").readlink()


def text_at(thread: int, address: int) -> str:
    with open(f"/proc/{thread}/mem", "rb", buffering=0) as memory:
        memory.seek(address)
        return os.fsdecode(memory.read(512).partition(b"\0")[0])


def without_numbers(path: Path) -> str:
    """Leaves out what differs from run to run: process IDs, hashes and random names."""
    return re.sub(r"(?<=\.tmp)\w{6}|(?<=member-)\w{6}$|[0-9a-f]{8,}|\d+", "N", str(path))
