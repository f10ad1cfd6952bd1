"""Reads the command line, and lists the cases that it asks for."""

import argparse
import os
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from random import Random

from containers import CONTAINERS
from programs import PROGRAMS, Program
from references import SIZES_PERCENT
from tools import TOOLS, Tool

FACTORS = [1.2, 1.5, 2, 2.5, 8]
# Above each of these factors, a program gets the next order and user. The recorded runs depend on that.
TURN_FACTORS = [1.2, 1.5, 2.5, 8]
ORDERS = ["falling", "shuffled", "rising"]
# Falling sizes are the hardest, because the largest jobs start while nothing is known.
QUICK = {
    "programs": ["jq", "pool", "sqlite", "gpg", "fixed-port-daemon", "git-gc", "download-nohup"],
    "factors": [1.5], "orders": ["falling"], "no_xargs": True, "show_logs": True,
}


@dataclass(frozen=True)
class Case:
    program: Program
    factor: float
    order: str
    # None stands for the caller.
    user: str | None

    def names(self, seed: int) -> list[str]:
        rising = list(SIZES_PERCENT)
        shuffled = Random(f"{seed} {self.program.name}").sample(rising, len(rising))
        return {"rising": rising, "falling": rising[::-1], "shuffled": shuffled}[self.order]

    def __str__(self) -> str:
        return f"--programs {self.program.name} --factors {self.factor:g} --orders {self.order}"


def parse_options(description: str) -> argparse.Namespace:
    names = [it.name for it in PROGRAMS] + [it.name for it in TOOLS]
    target = Path(__file__).resolve().parents[3] / os.environ.get("CARGO_TARGET_DIR", "target")
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("tripod", type=Path, nargs="?", default=target / "debug/tripod", help="the binary (the debug build)")
    add("--half", choices=["tight", "roomy"], help="only this half (both, but --factors implies tight)")
    add("--programs", nargs="+", choices=names, default=names, metavar="NAME", help=f"some of: {' '.join(names)}")
    add("--factors", nargs="+", type=float, default=FACTORS, help="the limits, as multiples of the need (%(default)s)")
    add("--orders", nargs="+", choices=[*ORDERS, "all"], help="the orders of the sizes (one for each factor, in turn)")
    add("--verb", choices=["map", "parallel", "xargs"], help="the verb of Tripod (map, and for some programs also parallel)")
    add("--no-xargs", action="store_true", help="in the tight half, leave out the original xargs and its bar")
    add("--container", choices=CONTAINERS, default="group", help="of the tight half; delegated and pod need systemd (%(default)s)")
    add("--user", help="who runs the jobs (the caller, but root leaves the roomy half and one factor to nobody)")
    add("--seed", type=int, default=1, help="for the inputs and the shuffled order (%(default)s)")
    add("--cache", type=Path, default=target / "real-programs", help="for inputs, references and logs (%(default)s)")
    add("--show-logs", action="store_true", help="also print the messages of Tripod's runs that are not right")
    add("--quick", action="store_true", help="the part for CI, which is skipped where no control group can be made")
    add("--probe", action="store_true", help="only check that a control group can be made")
    given = parser.parse_args()
    if given.quick:
        parser.set_defaults(**QUICK)
    if given.factors is not FACTORS:
        parser.set_defaults(half="tight")
    return parser.parse_args()


def chosen(options: argparse.Namespace) -> tuple[list[Program], list[Tool]]:
    """The programs of the tight half, and the tools of the roomy half."""
    return ([it for it in PROGRAMS if it.name in options.programs and options.half != "roomy"],
            [it for it in TOOLS if it.name in options.programs and options.half != "tight"])


def verbs_of(program: Program | Tool, options: argparse.Namespace) -> list[str]:
    if options.verb:
        return [options.verb]
    return ["map", "parallel"] if isinstance(program, Tool) or program.rests else ["map"]


def cases_of(program: Program, options: argparse.Namespace) -> Iterator[Case]:
    for factor in options.factors:
        # A case has the same order and user whichever other cases are chosen.
        turn = PROGRAMS.index(program) + sum(it < factor for it in TURN_FACTORS)
        user = options.user or ("nobody" if os.geteuid() == 0 and turn % len(TURN_FACTORS) == 1 else None)
        # In another order, Tripod learns from the small jobs that a job grows after its rest.
        orders = options.orders or ["falling" if program.rests else ORDERS[turn % len(ORDERS)]]
        for order in ORDERS if "all" in orders else orders:
            yield Case(program, factor, order, user)
