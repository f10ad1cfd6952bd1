"""Judges a run by its outputs, and Tripod by the bars of each half. It runs nothing."""

from collections.abc import Iterator
from enum import Enum

from programs import Program
from references import Reference
from runs import Run
from tool_runs import ToolRun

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


def may_fail(program: Program, verb: str) -> bool:
    """The stand-ins for parallel and xargs let a killed command fail, as the originals do, if a rerun could do harm."""
    return program.doubles_on_rerun and verb != "map"


def missed(factor: float, xargs: Verdict | None, tripod: list[Verdict], may_fail: bool) -> Iterator[str]:
    """The bars that Tripod has missed, with its first run and, below `AMPLE_FACTOR`, its second."""
    if Verdict.WRONG in tripod or Verdict.HUNG in tripod:
        yield "no run is wrong with exit code 0, and none hangs"
    if xargs is Verdict.RIGHT and set(tripod) != {Verdict.RIGHT}:
        yield "whatever is right under xargs is right under Tripod"
    if tripod[-1] is not Verdict.RIGHT and not may_fail:
        yield "a second run is right" if factor < AMPLE_FACTOR else f"from {AMPLE_FACTOR} times the need on, all are right"


def missed_with_room(verb: str, run: ToolRun, xargs: ToolRun) -> Iterator[str]:
    """The bars that a verb of Tripod has missed with plenty of memory, each with the evidence."""
    if run.exit_code is None:
        yield "no run hangs"
    # Each launcher has exit codes of its own for a run in which commands have failed.
    elif bool(run.exit_code) != bool(xargs.exit_code):
        yield f"the run fails only if it does under xargs, but its exit code is {run.exit_code}"
    if different := differences(run.outputs, xargs.outputs):
        yield f"outputs and exit codes are as under xargs, but not {some(different)}"
    if left := sorted(run.files - xargs.files):
        yield f"no file is left that xargs does not leave, but {some(left)}"
    # The stand-ins leave background processes alone, as the originals do.
    if verb == "map" and run.survivors:
        yield f"no process outlives the run, but {some(run.survivors)}"


def differences(outputs: dict[str, str], expected: dict[str, str]) -> list[str]:
    return sorted({name for name, _ in outputs.items() ^ expected.items()})


def some(names: list[str]) -> str:
    return " ".join(names[:6]) + (f" and {len(names) - 6} more" if names[6:] else "")
