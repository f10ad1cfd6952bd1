#!/usr/bin/env python3
"""Counts what an operation on each hot path takes, and compares that with `paths.json`.

callgrind counts its instructions. A trace of all memory accesses, from valgrind's lackey, shows how many cache lines
move between two threads that write them, and which share of the instructions runs under the busiest lock.

It needs Linux on x86-64, valgrind and binutils. The exit code is 1 if a count has changed.
"""

import argparse
import json
import re
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterable

import server
from build import HERE, build

STORED = HERE / "paths.json"
# As in `paths.rs`.
BATCH = 64
LINE_BYTES = 64
COUNTED_ROUNDS, TRACED_ROUNDS = 200, 8
# The last one is a counter behind a mutex, which shows that the trace finds lines and locks.
TRACED = ["counter", "labels", "histogram", "buffer", "budget", "reservation", "task", "limited", "shared-counter"]
PATHS = [*TRACED, "awaited", "wake", "durable", "request"]
TOLERANCE = {"instructions": 0.03, "moved_lines": 0.25, "locked_share": 0.1}


def instructions(program: str, path: str) -> float:
    """The difference of two runs leaves out their start and end."""

    def total(rounds: int) -> int:
        with tempfile.TemporaryDirectory() as directory:
            command = ["valgrind", "--tool=callgrind", program, path, str(rounds), "1"]
            run = subprocess.run(command, cwd=directory, check=True, capture_output=True, text=True)
        return int(re.findall(r"Collected : (\d+)", run.stderr)[0])

    return round((total(2 * COUNTED_ROUNDS) - total(COUNTED_ROUNDS)) / (COUNTED_ROUNDS * BATCH), 1)


def lock_steps(program: str) -> dict[int, bool]:
    """The instructions that may take (true) or release a mutex of Rust, by their distance from the mark."""
    mark = int(re.findall(r"(\w+) \w TURN_MARK", subprocess.check_output(["nm", program], text=True))[0], 16)
    code = subprocess.check_output(["objdump", "--disassemble", "--no-show-raw-insn", program], text=True)
    found = re.findall(r"(\w+):\s+(lock cmpxchg|xchg) +%(?:e\w+|r\d+d),\S*\(", code)
    return {int(address, 16) - mark: name != "xchg" for address, name in found}


def read_trace(lines: Iterable[str], steps: dict[int, bool]) -> dict[str, float]:
    """Only one thread is at work in a turn, and two threads alternate."""
    mark = marks = executed = moves = instruction = 0
    writers: dict[int, int] = {}
    taken: dict[int, int] = {}
    held: Counter[int] = Counter()
    running = owner = ""
    for line in lines:
        if line[0] == "I":
            if marks % 2 and running == owner:
                executed, instruction = executed + 1, int(line[3 : line.index(",")], 16)
        elif line[:2] in (" S", " M"):
            address = int(line[3 : line.index(",")], 16)
            if address == mark:
                marks, owner = marks + 1, running
            elif marks % 2 and running == owner:
                thread, place = marks // 2 % 2, address // LINE_BYTES
                moves += writers.get(place, thread) != thread
                writers[place] = thread
                takes = steps.get(instruction - mark)
                if takes:
                    taken[address] = executed
                elif takes is not None and address in taken:
                    held[address] += executed - taken.pop(address)
        elif "acquired lock" in line:
            running = re.findall(r"SCHED\[(\d+)\]", line)[0]
        elif line.startswith("mark "):
            mark = int(line.split()[1], 16)
    if marks != 4 * TRACED_ROUNDS:
        sys.exit(f"the trace has {marks} marks, not {4 * TRACED_ROUNDS}")
    return {
        "moved_lines": round(moves / (TRACED_ROUNDS * BATCH), 3),
        "locked_share": round(max(held.values(), default=0) / executed, 3),
    }


def sharing(program: str, path: str, steps: dict[int, bool]) -> dict[str, float]:
    valgrind = ["valgrind", "--tool=lackey", "--trace-mem=yes", "--trace-sched=yes"]
    with subprocess.Popen([*valgrind, program, path, str(TRACED_ROUNDS), "2"], stderr=subprocess.PIPE, text=True) as run:
        return read_trace(run.stderr or [], steps)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--store", action="store_true", help="accept the counts, as after a change of the compiler")
    stores = parser.parse_args().store
    program = build("paths")
    steps, stored = lock_steps(program), json.loads(STORED.read_text())
    counts, changes = {}, []
    for path in PATHS:
        if path == "request":
            counts[path] = {"instructions": server.instructions(build("tripod", HERE.parents[1]), COUNTED_ROUNDS)}
        else:
            counts[path] = {"instructions": instructions(program, path)}
        if path in TRACED:
            counts[path] |= sharing(program, path, steps)
        print(f"{path:15}", ", ".join(f"{name} {count}" for name, count in counts[path].items()), flush=True)
        for name, count in counts[path].items():
            before = stored.get(path, {}).get(name)
            if before is None or abs(count - before) > TOLERANCE[name] * before:
                changes.append(f"{path}: {name} is {count}, and was {before}")
    if stores:
        STORED.write_text(json.dumps(counts, indent=2) + "\n")
    elif changes:
        sys.exit("\n".join([*changes, f"If that is intended, run {sys.argv[0]} --store"]))


if __name__ == "__main__":
    main()
