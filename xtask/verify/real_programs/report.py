"""Prints a row for each run and the totals, and keeps the messages of Tripod's runs that were not right."""

import re
import sys
from collections import Counter, defaultdict
from pathlib import Path

from bars import Verdict, judge
from cases import Case
from references import Reference
from runs import Run

ROW = "{:<12} {:>6} {:<8} {:<6} {:<20} {:<17} {:>7} {:>12} {:>6}"
# Tripod announces each rerun, also under the verbs that print no summary.
RERUN = re.compile(r"^tripod.*; it runs again", re.MULTILINE)
ORIGINAL = "xargs"


class Report:
    def __init__(self, logs: Path, shows_logs: bool) -> None:
        self.logs = logs
        self.shows_logs = shows_logs
        self.verdicts: dict[str, Counter[Verdict]] = defaultdict(Counter)
        self.misses: list[str] = []
        print(ROW.format("program", "factor", "order", "user", "under", "result", "seconds", "kernel kills", "reruns"))

    def add(self, case: Case, under: str, run: Run, reference: Reference) -> Verdict:
        verdict = judge(run, reference)
        self.verdicts[under][verdict] += 1
        labels = case.program.name, f"{case.factor:g}", case.order, case.user or "", under
        reruns = "" if under == ORIGINAL else len(RERUN.findall(run.messages))
        print(ROW.format(*labels, verdict.value, f"{run.seconds:.1f}", run.kernel_kills, reruns), flush=True)
        if under != ORIGINAL and verdict is not Verdict.RIGHT:
            self._keep("-".join(" ".join(labels).split()), run, reference)
        return verdict

    def print_totals(self) -> None:
        for under, counts in self.verdicts.items():
            print(f"{under}:", ", ".join(f"{counts[it]} {it.value}" for it in Verdict))
        if self.logs.exists():
            print(f"the messages of Tripod's runs that were not right are in {self.logs}", file=sys.stderr)
        print("\n".join(f"MISSED {it}" for it in self.misses) or "no bar was missed")

    def _keep(self, name: str, run: Run, reference: Reference) -> None:
        different = sorted({file for file, _ in run.outputs.items() ^ reference.outputs.items()})
        text = f"{run.messages}exit code: {run.exit_code}; wrong or missing outputs: {' '.join(different) or 'none'}\n"
        self.logs.mkdir(parents=True, exist_ok=True)
        (self.logs / f"{name}.log").write_text(text)
        if self.shows_logs:
            print(text)
