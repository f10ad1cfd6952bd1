#!/usr/bin/env python3
"""Counts what an operation on each hot path takes, and compares that with `paths.json`.

callgrind counts its instructions. A trace of all memory accesses, from valgrind's lackey, shows what two threads share:

- `moved_lines`: the cache lines that move between the threads, which take turns;
- `shared_locks`: how often an operation takes a lock that both threads take;
- `locked_share`: the share of the instructions that runs under the busiest lock, even if only one thread takes that;
- `busiest_line`: the atomic writes of an operation to the cache line that both threads write most often.

From these counts follows a bound on the rate that many processors can reach. It is no measurement.

It needs Linux on x86-64, valgrind and binutils. The exit code is 1 if a count has changed.
"""

import argparse
import json
import re
import subprocess
import sys
import tempfile
from collections import Counter, defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from enum import Enum, auto

import server
from build import HERE, build

STORED = HERE / "paths.json"
# The operations in a round. Each turn also enters the runtime and wakes a driver, which the long turns of a trace dilute.
COUNTED_BATCH, TRACED_BATCH = 64, 512
LINE_BYTES = 64
COUNTED_ROUNDS, TRACED_ROUNDS = 200, 2
# The last one is a counter behind a mutex, which shows that the trace finds lines and locks.
TRACED = [
    *("counter", "labels", "histogram", "buffer", "budget", "reservation"),
    *("task", "limited", "counted", "wake"),
    *("semaphore", "run", "http", "http-default", "http-large"),
    "shared-counter",
]
PATHS = [*TRACED, "awaited", "durable", "request"]
TOLERANCE = {"instructions": 0.03, "moved_lines": 0.25, "shared_locks": 0.1, "locked_share": 0.1, "busiest_line": 0.1}
# For the bounds: the time of an instruction, and the time in which a cache line moves to another processor.
INSTRUCTION_NS, MOVE_NS = 0.1, 40
PROCESSORS = [1, 16, 64]


def instructions(program: str, path: str) -> float:
    """The difference of two runs leaves out their start and end."""

    def total(rounds: int) -> int:
        with tempfile.TemporaryDirectory() as directory:
            command = ["valgrind", "--tool=callgrind", program, path, str(rounds), "1", str(COUNTED_BATCH)]
            run = subprocess.run(command, cwd=directory, check=True, capture_output=True, text=True)
        return int(re.findall(r"Collected : (\d+)", run.stderr)[0])

    return round((total(2 * COUNTED_ROUNDS) - total(COUNTED_ROUNDS)) / (COUNTED_ROUNDS * COUNTED_BATCH), 1)


class Step(Enum):
    """What an atomic instruction may do."""

    LOCK = auto()
    UNLOCK = auto()
    OTHER = auto()


def atomic_steps(program: str) -> dict[int, Step]:
    """The atomic instructions that write memory, by their distance from the mark. A mutex of Rust has 32 bits."""
    mark = int(re.findall(r"(\w+) \w TURN_MARK", subprocess.check_output(["nm", program], text=True))[0], 16)
    code = subprocess.check_output(["objdump", "--disassemble", "--no-show-raw-insn", program], text=True)
    steps = {int(address, 16) - mark: Step.OTHER for address in re.findall(r"(\w+):\s+(?:lock|xchg) [^\n]*\(", code)}
    for address, name in re.findall(r"(\w+):\s+(lock cmpxchg|xchg) +%(?:e\w+|r\d+d),\S*\(", code):
        steps[int(address, 16) - mark] = Step.UNLOCK if name == "xchg" else Step.LOCK
    return steps


@dataclass
class Trace:
    """What two threads have written while they took turns."""

    instructions: int = 0
    moved_lines: int = 0
    last_writer: dict[int, int] = field(default_factory=dict)
    # The threads that have written each cache line, or taken each lock.
    writers: defaultdict[int, set[int]] = field(default_factory=lambda: defaultdict(set))
    takers: defaultdict[int, set[int]] = field(default_factory=lambda: defaultdict(set))
    atomic_writes: Counter[int] = field(default_factory=Counter)
    # For each lock: when it was taken, how often, and how many instructions ran under it.
    taken_at: dict[int, int] = field(default_factory=dict)
    takings: Counter[int] = field(default_factory=Counter)
    held: Counter[int] = field(default_factory=Counter)

    def note_write(self, thread: int, address: int, step: Step | None) -> None:
        line = address // LINE_BYTES
        self.moved_lines += self.last_writer.get(line, thread) != thread
        self.last_writer[line] = thread
        if step is not None:
            self.writers[line].add(thread)
            self.atomic_writes[line] += 1
        if step == Step.LOCK:
            self.taken_at[address] = self.instructions
        elif step == Step.UNLOCK and address in self.taken_at:
            self.held[address] += self.instructions - self.taken_at.pop(address)
            self.takings[address] += 1
            self.takers[address].add(thread)

    def counts(self, operations: int) -> dict[str, float]:
        locks = [lock for lock, threads in self.takers.items() if len(threads) > 1]
        lines = [line for line, threads in self.writers.items() if len(threads) > 1]
        return {
            "moved_lines": round(self.moved_lines / operations, 3),
            "shared_locks": round(sum(self.takings[lock] for lock in locks) / operations, 3),
            "locked_share": round(max(self.held.values(), default=0) / self.instructions, 3),
            "busiest_line": round(max((self.atomic_writes[line] for line in lines), default=0) / operations, 3),
        }


def read_trace(lines: Iterable[str], steps: dict[int, Step]) -> dict[str, float]:
    """Only one thread is at work in a turn, and two threads alternate."""
    mark = marks = instruction = 0
    trace = Trace()
    running = owner = ""
    is_noted = False
    for line in lines:
        if line[0] == "I":
            if marks % 2 and running == owner:
                trace.instructions += 1
                instruction, is_noted = int(line[3 : line.index(",")], 16), False
        elif line[:2] in (" S", " M"):
            address = int(line[3 : line.index(",")], 16)
            if address == mark:
                marks, owner = marks + 1, running
            elif marks % 2 and running == owner:
                # valgrind can show two writes for one atomic instruction.
                trace.note_write(marks // 2 % 2, address, None if is_noted else steps.get(instruction - mark))
                is_noted = True
        elif "acquired lock" in line:
            running = re.findall(r"SCHED\[(\d+)\]", line)[0]
        elif line.startswith("mark "):
            mark = int(line.split()[1], 16)
    if marks != 4 * TRACED_ROUNDS:
        sys.exit(f"the trace has {marks} marks, not {4 * TRACED_ROUNDS}")
    return trace.counts(TRACED_ROUNDS * TRACED_BATCH)


def bound(counts: dict[str, float], processors: int) -> float:
    """The most operations in a microsecond that the counts allow. A lock or a cache line serves one processor at a time."""
    operation_ns = counts["instructions"] * INSTRUCTION_NS
    lock_ns = operation_ns * counts["locked_share"]
    return 1000 / max(operation_ns / processors, lock_ns, counts["busiest_line"] * MOVE_NS)


def sharing(program: str, path: str, steps: dict[int, Step]) -> dict[str, float]:
    valgrind = ["valgrind", "--tool=lackey", "--trace-mem=yes", "--trace-sched=yes"]
    command = [*valgrind, program, path, str(TRACED_ROUNDS), "2", str(TRACED_BATCH)]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as run:
        return read_trace(run.stderr or [], steps)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--store", action="store_true", help="accept the counts, as after a change of the compiler")
    parser.add_argument("paths", nargs="*", default=PATHS, help="the paths to count; default: all")
    arguments = parser.parse_args()
    program = build("paths")
    steps, stored = atomic_steps(program), json.loads(STORED.read_text())
    counts, changes = {}, []
    for path in arguments.paths:
        if path == "request":
            counts[path] = {"instructions": server.instructions(build("tripod", HERE.parents[1]), COUNTED_ROUNDS)}
        else:
            counts[path] = {"instructions": instructions(program, path)}
        if path in TRACED:
            counts[path] |= sharing(program, path, steps)
        print(f"{path:15}", ", ".join(f"{name} {count}" for name, count in counts[path].items()), flush=True)
        if path in TRACED:
            bounds = (f"{bound(counts[path], processors):.1f} on {processors}" for processors in PROCESSORS)
            print(f"{'':15} a bound in millions a second:", ", ".join(bounds), flush=True)
        for name, count in counts[path].items():
            before = stored.get(path, {}).get(name)
            if before is None or abs(count - before) > TOLERANCE[name] * before:
                changes.append(f"{path}: {name} is {count}, and was {before}")
    if arguments.store:
        STORED.write_text(json.dumps(stored | counts, indent=2) + "\n")
    elif changes:
        sys.exit("\n".join([*changes, f"If that is intended, run {sys.argv[0]} --store"]))


if __name__ == "__main__":
    main()
