"""What a fork inherits from its template: descriptors and shared memory, but no threads.

A fork gets its own position in each file. It names what it cannot make its own. That happens after
the functions of `os.register_at_fork`, so a program may replace its connections and threads there.
"""

import contextlib
import io
import os
import re
import socket
import stat
import sys
import threading
from pathlib import Path
from typing import Any, NamedTuple

_STATELESS = ("/dev/null", "/dev/zero", "/dev/random", "/dev/urandom", "/dev/tty")
# The threads of these libraries only tidy up, or start again when a fork needs them.
_SPARE_THREADS = ("jemalloc_bg_thd", "sentry", "tqdm")
# PF_EXITING, among the flags in a thread's `stat`.
_EXITING = 4
# The descriptors that the program has got from its parent. A fresh process shares these too.
_GIVEN: set[str] = set()


class _Descriptor(NamedTuple):
    target: str
    flags: int


def watch() -> None:
    """Python makes no descriptor inheritable, and no library of the program has run yet."""
    _GIVEN.update(target for number, target in _targets().items() if os.get_inheritable(number))


def pass_on_only_the_given() -> None:
    """A C library may have opened descriptors that would outlast an `exec`."""
    for number, target in _targets().items():
        if number > 2 and target not in _GIVEN:
            os.set_inheritable(number, False)


def flush_texts(objects: list[Any]) -> None:
    """What the import has written to a text file, such as a header, is written once.

    The bytes for a binary file stay in each fork, since they may begin its stream, as with gzip.
    """
    for file in (it for it in objects if type(it) is io.TextIOWrapper):
        with contextlib.suppress(OSError, ValueError):
            if type(getattr(file.buffer, "raw", None)) is io.FileIO and file.writable():
                file.flush()


def replace_pipes(own: dict[int, int]) -> None:
    """Gives a fork its `own` descriptors for the pipes with these inodes, also where the program has copied one."""
    by_target = {f"pipe:[{inode}]": descriptor for inode, descriptor in own.items()}
    for number, target in _targets().items():
        if target in by_target:
            os.dup2(by_target[target], number, inheritable=os.get_inheritable(number))


def _targets() -> dict[int, str]:
    found = {}
    for name in os.listdir("/proc/self/fd"):
        # That of the listing is closed by now.
        with contextlib.suppress(FileNotFoundError):
            found[int(name)] = os.readlink(f"/proc/self/fd/{name}")
    return found


class Inheritance:
    """The template makes this, and each fork uses its copy."""

    def __init__(self) -> None:
        import fcntl

        self._template = os.getpid()
        self._threads = {it.native_id: _name_of(it) for it in threading.enumerate()}
        self._memory = _shared_memory()
        self._descriptors: dict[int, _Descriptor] = {}
        tracker = getattr(sys.modules.get("multiprocessing.resource_tracker"), "_resource_tracker", None)
        for number, target in _targets().items():
            # All processes of a family write to one resource tracker.
            if target not in (*_GIVEN, *_STATELESS) and number != getattr(tracker, "_fd", None):
                self._descriptors[number] = _Descriptor(target, fcntl.fcntl(number, fcntl.F_GETFL))
                # Files ignore this flag. It tells this one from one that a fork has opened anew.
                if _is_file(number):
                    with contextlib.suppress(OSError):
                        os.set_blocking(number, False)

    def leave_files_to_forks(self) -> None:
        """Runs in the template at its end. Each fork has written its own copy of what is still in the buffers."""
        targets = _targets()
        with open(os.devnull, "r+b") as nothing:
            for number, (target, flags) in self._descriptors.items():
                if flags & os.O_APPEND and targets.get(number) == target:
                    os.dup2(nothing.fileno(), number, inheritable=False)

    def take_over(self) -> list[str]:
        """Returns what this fork still shares with the others, or lacks."""
        memory = [it for inode, it in _shared_memory().items() if inode in self._memory]
        return self._take_descriptors() + memory + self._lost_threads()

    def _take_descriptors(self) -> list[str]:
        shared, targets = [], _targets()
        for number, (target, flags) in self._descriptors.items():
            if targets.get(number) != target:
                continue
            if not _is_file(number):
                shared.append(_describe(number, target))
            elif not os.get_blocking(number):
                is_log = flags & os.O_APPEND and os.fstat(number).st_nlink
                if flags & os.O_ACCMODE != os.O_RDONLY and not is_log:
                    shared.append(f"the file {target}, which is open for writing")
                elif not _reopen(number, flags):
                    shared.append(f"the file {target}, which cannot be opened again")
        return shared

    def _lost_threads(self) -> list[str]:
        """OpenBLAS ends its threads before a fork, so this looks at the template as it is now."""
        lost = []
        for folder in Path(f"/proc/{self._template}/task").glob("*"):
            with contextlib.suppress(OSError):
                name, _, rest = (folder / "stat").read_text(errors="replace").partition("(")[2].rpartition(")")
                if int(folder.name) != self._template and not int(rest.split()[6]) & _EXITING:
                    lost.append(self._threads.get(int(folder.name), f"{name}, of a C library"))
        own = set(map(_name_of, threading.enumerate()))
        return [f"the thread {it}" for it in sorted(set(lost) - own) if not it.startswith(_SPARE_THREADS)]


def _name_of(thread: threading.Thread) -> str:
    """It is the same for a thread that a fork has started again."""
    name, package = re.sub(r"[-_]\d+", "", thread.name), type(thread).__module__.partition(".")[0]
    return name if package == "threading" else f"{package}.{type(thread).__name__} ({name})"


def _is_file(number: int) -> bool:
    status = os.fstat(number)
    is_named = os.readlink(f"/proc/self/fd/{number}").startswith("/")
    return is_named and (stat.S_ISREG(status.st_mode) or stat.S_ISDIR(status.st_mode))


def _reopen(number: int, flags: int) -> bool:
    try:
        own = os.open(f"/proc/self/fd/{number}", flags & ~os.O_NOFOLLOW)
    except OSError:
        return False
    os.lseek(own, os.lseek(number, 0, os.SEEK_CUR), os.SEEK_SET)
    os.dup2(own, number, inheritable=os.get_inheritable(number))
    os.close(own)
    return True


def _describe(number: int, target: str) -> str:
    if not target.startswith("socket:"):
        return f"the descriptor {number} ({target})"
    with contextlib.suppress(OSError), socket.socket(fileno=os.dup(number)) as connection:
        if peer := connection.getpeername():
            return f"the connection to {peer}"
    return f"the socket with the descriptor {number}"


def _shared_memory() -> dict[str, str]:
    """By its inode, the memory that a fresh process could not reach by any name.

    Locks are left out, since libraries such as tqdm make them for their own forks.
    """
    lines = Path("/proc/self/maps").read_text(errors="replace").splitlines()
    found = (line.split(maxsplit=5)[4:] for line in lines if " rw-s " in line and line.endswith(" (deleted)"))
    return {inode: f"the shared memory {path}" for inode, path in found if not path.startswith("/dev/shm/sem.")}
