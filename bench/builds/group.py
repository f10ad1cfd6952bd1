"""A memory control group of version 1, without swap, beneath the caller's own."""

import os
import re
import signal
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple


class Group(NamedTuple):
    path: Path

    def entry(self) -> list[str]:
        """The words that start a program in the group."""
        return ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(self.path / "cgroup.procs")]

    def members(self) -> list[int]:
        return [int(pid) for pid in (self.path / "cgroup.procs").read_text().split()]

    def anonymous_bytes(self) -> int:
        return self.counter("memory.stat", "total_rss")

    def kills(self) -> int:
        return self.counter("memory.oom_control", "oom_kill")

    def counter(self, file: str, name: str) -> int:
        words = (self.path / file).read_text().split()
        return int(words[words.index(name) + 1])

    def clear(self) -> None:
        while members := self.members():
            for pid in members:
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            time.sleep(0.05)


@contextmanager
def fresh_group(limit_bytes: int | None) -> Iterator[Group]:
    """Whatever is left in the group at the end is killed."""
    own = re.search(r":memory:/(.*)", Path("/proc/self/cgroup").read_text())
    if not own or not os.access(parent := Path("/sys/fs/cgroup/memory", own[1]), os.W_OK):
        sys.exit("needs the right to create memory control groups of version 1")
    group = Group(parent / f"builds-{os.getpid()}")
    group.path.mkdir()
    try:
        (group.path / "memory.swappiness").write_text("0")
        if limit_bytes is not None:
            (group.path / "memory.limit_in_bytes").write_text(str(limit_bytes))
        yield group
    finally:
        group.clear()
        group.path.rmdir()
