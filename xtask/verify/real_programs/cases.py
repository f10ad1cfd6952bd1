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

FACTORS = [1.2, 1.5, 2.5, 8]
ORDERS = ["falling", "shuffled", "rising"]
# Falling sizes are the hardest, because the largest jobs start while nothing is known.
QUICK = {"programs": ["jq", "pool", "sqlite"], "factors": [1.5], "orders": ["falling"], "no_xargs": True, "show_logs": True}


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
    names = [it.name for it in PROGRAMS]
    target = Path(__file__).resolve().parents[3] / os.environ.get("CARGO_TARGET_DIR", "target")
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("tripod", type=Path, nargs="?", default=target / "debug/tripod", help="the binary (the debug build)")
    add("--programs", nargs="+", choices=names, default=names, metavar="NAME", help=f"some of: {' '.join(names)}")
    add("--factors", nargs="+", type=float, default=FACTORS, help="the limits, as multiples of the need (%(default)s)")
    add("--orders", nargs="+", choices=[*ORDERS, "all"], help="the orders of the sizes (one for each factor, in turn)")
    add("--verb", choices=["map", "parallel", "xargs"], default="map", help="the verb of Tripod (%(default)s)")
    add("--no-xargs", action="store_true", help="leave out the original xargs, and the bar that needs it")
    add("--container", choices=CONTAINERS, default="group", help="delegated and pod need systemd (%(default)s)")
    add("--user", help="who runs the jobs (the caller, but root leaves one factor of each program to nobody)")
    add("--seed", type=int, default=1, help="for the inputs and the shuffled order (%(default)s)")
    add("--cache", type=Path, default=target / "real-programs", help="for inputs, references and logs (%(default)s)")
    add("--show-logs", action="store_true", help="also print the messages of Tripod's runs that are not right")
    add("--quick", action="store_true", help="the part for CI, which is skipped where no control group can be made")
    add("--probe", action="store_true", help="only check that a control group can be made")
    if parser.parse_args().quick:
        parser.set_defaults(**QUICK)
    return parser.parse_args()


def cases_of(program: Program, options: argparse.Namespace) -> Iterator[Case]:
    for factor in options.factors:
        # A case has the same order and user whichever other cases are chosen.
        turn = PROGRAMS.index(program) + sum(it < factor for it in FACTORS)
        user = options.user or ("nobody" if os.geteuid() == 0 and turn % len(FACTORS) == 1 else None)
        orders = options.orders or [ORDERS[turn % len(ORDERS)]]
        for order in ORDERS if "all" in orders else orders:
            yield Case(program, factor, order, user)
