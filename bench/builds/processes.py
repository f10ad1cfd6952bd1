"""Follows the memory of each process of a build."""

import os
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

BUILD_TOOLS = {"cargo", "make", "ninja"}
PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")
TICKS_PER_SECOND = os.sysconf("SC_CLK_TCK")
FORKED_WITHOUT_EXEC = 0x40


@dataclass(eq=False)
class Process:
    program: str
    arguments: list[str]
    folder: Path
    parent: "Process | None"
    curve: dict[float, int] = field(
        default_factory=dict
    )  # Anonymous bytes by seconds of processor time.

    def recipe(self) -> "Process | None":
        """This process or the ancestor of it that a build tool has started."""
        if self.parent is None:
            return None
        return self if self.parent.program in BUILD_TOOLS else self.parent.recipe()


class Watcher:
    def __init__(self) -> None:
        self.seen: list[Process] = []  # In the order of their starts.
        self.living: dict[int, Process] = {}

    def sample(self, pids: list[int]) -> None:
        self.living = {
            pid: process for pid, process in self.living.items() if pid in pids
        }
        for pid in pids:
            with suppress(FileNotFoundError, ProcessLookupError):
                self.sample_process(pid)

    def sample_process(self, pid: int) -> None:
        entry = Path(f"/proc/{pid}")
        program, _, rest = (
            (entry / "stat").read_text().partition("(")[2].rpartition(")")
        )
        fields = rest.split()
        parent, flags, user_ticks, system_ticks = (
            int(fields[index]) for index in (1, 6, 11, 12)
        )
        resident, shared = map(int, (entry / "statm").read_text().split()[1:3])
        arguments = (entry / "cmdline").read_text(errors="replace").split("\0")[:-1]
        if flags & FORKED_WITHOUT_EXEC or not resident or not arguments:
            return
        if pid not in self.living or self.living[pid].program != program:
            self.living[pid] = Process(
                program, arguments, (entry / "cwd").readlink(), self.living.get(parent)
            )
            self.seen.append(self.living[pid])
        curve, seconds = (
            self.living[pid].curve,
            (user_ticks + system_ticks) / TICKS_PER_SECOND,
        )
        curve[seconds] = max(curve.get(seconds, 0), (resident - shared) * PAGE_BYTES)
