"""Generates inputs of mixed sizes for real programs. The same seed gives the same files."""

import json
import random
import sys
from collections.abc import Callable
from dataclasses import dataclass

# Grows evenly for half of its time, and sleeps instead of computing, as if it had a processor of its own.
SLEEPER = """
import os, sys, time
mib, held = os.path.getsize(sys.argv[1]), []
steps = 40 + mib // 4
for step in range(steps):
    if 2 * step < steps:
        held.append(b"x" * ((2 * mib << 20) // steps))
    time.sleep(0.02)
"""


@dataclass(frozen=True)
class Workload:
    # The name of an input is appended.
    command: list[str]
    suffix: str
    # Makes an input from its size, which is 1 for the largest.
    content: Callable[[float, random.Random], bytes]


def log(size_bytes: float, draw: random.Random) -> bytes:
    lines = [b"%s GET /item/%d\n" % (draw.randbytes(12).hex().encode(), draw.randrange(10**5)) for _ in range(5000)]
    block = b"".join(lines)
    return (block * (int(size_bytes) // len(block) + 1))[: int(size_bytes)]


def picture(size: float, draw: random.Random) -> bytes:
    rows = max(1, int(4000 * size))
    return b"P5 4000 %d 255\n" % rows + draw.randbytes(4000 * rows)


def records(size: float, draw: random.Random) -> bytes:
    block = ",".join(json.dumps({"id": number, "tags": [draw.random(), "new"]}) for number in range(1000))
    return f"[{','.join([block] * max(1, int(600 * size)))}]".encode()


def table(size: float, draw: random.Random) -> bytes:
    block = "".join(f"{{{draw.randrange(1000)}, {draw.random():.3f}}},\n" for _ in range(1000))
    return f"struct Row {{ int key; double value; }};\nRow rows[] = {{{block * max(1, int(400 * size))}}};\n".encode()


PYTHON = [sys.executable, "-IS", "-c"]
WORKLOADS = {
    "xz": Workload(["xz", "-9", "-k"], ".log", lambda size, draw: log(16e6 * size, draw)),
    "sort": Workload(["sort", "-S", "1G", "--parallel=1", "-o", "/dev/null"], ".log", lambda size, draw: log(80e6 * size, draw)),
    "imagemagick": Workload(["mogrify", "-limit", "thread", "1", "-resize", "50%", "-format", "jpg"], ".pgm", picture),
    "json": Workload([*PYTHON, "import json, sys; json.load(open(sys.argv[1]))"], ".json", records),
    "c++": Workload(["g++", "-c"], ".cpp", table),
    "sleepers": Workload([*PYTHON, SLEEPER], ".in", lambda size, _: bytes(int(300 * size))),
}


def sizes(count: int, draw: random.Random) -> list[float]:
    """A quarter are large, and lie side by side in the middle, as files of one source do. The rest are small."""
    large = [1.0] + [draw.uniform(0.8, 1) for _ in range(count // 4 - 1)]
    small = [draw.uniform(0.05, 0.3) for _ in range(count - len(large))]
    return small[: len(small) // 2] + large + small[len(small) // 2 :]
