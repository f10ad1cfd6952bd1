"""Judges a run by its outputs, and Tripod by the bars of each half. It runs nothing."""

from collections.abc import Iterator
from enum import Enum
from fractions import Fraction

from programs import COUNTED, Program
from references import Reference
from runs import Run
from tool_runs import ToolRun

# Of the counted runs, at least this part must be right.
RIGHT_MIN = Fraction(61, 65)
# Below this multiple of the need, a second run follows, with the sizes that the first has learned.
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


def is_counted(program: Program, verb: str) -> bool:
    return program in COUNTED and verb == "map"


def missed(run: Run, reference: Reference, xargs: Verdict | None) -> Iterator[str]:
    """The bars that one tight run of Tripod has missed."""
    verdict = judge(run, reference)
    if verdict in (Verdict.WRONG, Verdict.HUNG):
        yield "no run is wrong with exit code 0, and none hangs"
    if run.repeated:
        yield f"no command starts twice, but {some(run.repeated)}"
    if xargs is Verdict.RIGHT and verdict is not Verdict.RIGHT:
        yield "whatever is right under xargs is right under Tripod"


def missed_in_all(counted: list[Verdict]) -> Iterator[str]:
    if (right := counted.count(Verdict.RIGHT)) < RIGHT_MIN * len(counted):
        yield f"at least {RIGHT_MIN} of the counted runs are right, but only {right} of {len(counted)}"


def missed_with_room(run: ToolRun, xargs: ToolRun) -> Iterator[str]:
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
    if run.repeated:
        yield f"no command starts twice, but {some(run.repeated)}"
    # The number of daemons can depend on the timing, as with Gradle.
    if different := sorted(set(run.survivors) ^ set(xargs.survivors)):
        yield f"the same programs are left running as under xargs, but not {some(different)}"


def differences(outputs: dict[str, str], expected: dict[str, str]) -> list[str]:
    return sorted({name for name, _ in outputs.items() ^ expected.items()})


def some(names: list[str]) -> str:
    return " ".join(names[:6]) + (f" and {len(names) - 6} more" if names[6:] else "")
