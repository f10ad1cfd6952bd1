"""Judges a run by its outputs, and Tripod by the three bars. It runs nothing."""

from collections.abc import Iterator
from enum import Enum

from references import Reference
from runs import Run

# From this multiple of the need on, a first run must be right. Below it, a second run must be.
AMPLE_FACTOR = 1.5


class Verdict(Enum):
    RIGHT = "right"
    FAILED = "failed"
    WRONG = "WRONG with exit 0"
    HUNG = "hung"


def judge(run: Run, reference: Reference) -> Verdict:
    if run.exit_code is None:
        return Verdict.HUNG
    if run.exit_code != 0:
        return Verdict.FAILED
    return Verdict.RIGHT if run.outputs == reference.outputs else Verdict.WRONG


def missed(factor: float, xargs: Verdict | None, tripod: list[Verdict]) -> Iterator[str]:
    """The bars that Tripod has missed, with its first run and, below `AMPLE_FACTOR`, its second."""
    if Verdict.WRONG in tripod or Verdict.HUNG in tripod:
        yield "no run is wrong with exit code 0, and none hangs"
    if xargs is Verdict.RIGHT and set(tripod) != {Verdict.RIGHT}:
        yield "whatever is right under xargs is right under Tripod"
    if tripod[-1] is not Verdict.RIGHT:
        yield "a second run is right" if factor < AMPLE_FACTOR else f"from {AMPLE_FACTOR} times the need on, all are right"
