"""Prints a row for each run and the totals, and keeps the messages of Tripod's runs that were not right."""

import re
import sys
from collections import Counter, defaultdict
from pathlib import Path

from bars import Verdict, differences, judge, missed_with_room
from cases import Case
from references import Reference
from runs import Run
from tool_runs import ToolRun
from tools import Tool

ROW = "{:<12} {:>6} {:<8} {:<6} {:<20} {:<17} {:>7} {:>12} {:>6}"
TOOL_ROW = "{:<18} {:<16} {:<10} {:>7}  {}"
# Tripod announces each rerun, also under the verbs that print no summary.
RERUN = re.compile(r"^tripod.*; it runs again", re.MULTILINE)
ORIGINAL = "xargs"


class Report:
    def __init__(self, logs: Path, shows_logs: bool) -> None:
        self.logs = logs
        self.shows_logs = shows_logs
        self.verdicts: dict[str, Counter[Verdict]] = defaultdict(Counter)
        self.misses: list[str] = []

    def begin_tight_half(self) -> None:
        print(ROW.format("program", "factor", "order", "user", "under", "result", "seconds", "kernel kills", "reruns"))

    def add(self, case: Case, under: str, run: Run, reference: Reference) -> Verdict:
        verdict = judge(run, reference)
        self.verdicts[under][verdict] += 1
        labels = case.program.name, f"{case.factor:g}", case.order, case.user or "", under
        reruns = "" if under == ORIGINAL else len(RERUN.findall(run.messages))
        print(ROW.format(*labels, verdict.value, f"{run.seconds:.1f}", run.kernel_kills, reruns), flush=True)
        if under != ORIGINAL and verdict is not Verdict.RIGHT:
            different = " ".join(differences(run.outputs, reference.outputs)) or "none"
            self._keep(labels, f"{run.messages}exit code: {run.exit_code}; wrong or missing outputs: {different}\n")
        return verdict

    def begin_roomy_half(self) -> None:
        print(TOOL_ROW.format("tool", "under", "result", "seconds", "left running"))

    def add_original(self, tool: Tool, run: ToolRun) -> None:
        self._print_row(tool, ORIGINAL, "proven", run)

    def add_tool(self, tool: Tool, verb: str, run: ToolRun, xargs: ToolRun) -> None:
        bars = list(missed_with_room(verb, run, xargs))
        self._print_row(tool, f"tripod {verb}", "DIFFERENT" if bars else "the same", run)
        self.misses += [f"--programs {tool.name} --verb {verb}: {it}" for it in bars]
        if bars:
            self._keep((tool.name, verb), run.messages)

    def print_totals(self) -> None:
        for under, counts in self.verdicts.items():
            print(f"{under}:", ", ".join(f"{counts[it]} {it.value}" for it in Verdict))
        if self.logs.exists():
            print(f"the messages of Tripod's runs that were not right are in {self.logs}", file=sys.stderr)
        print("\n".join(f"MISSED {it}" for it in self.misses) or "no bar was missed")

    def _print_row(self, tool: Tool, under: str, result: str, run: ToolRun) -> None:
        survivors = ", ".join(f"{count} {name}" for name, count in Counter(run.survivors).items())
        print(TOOL_ROW.format(tool.name, under, result, f"{run.seconds:.1f}", survivors).rstrip(), flush=True)

    def _keep(self, labels: tuple[str, ...], text: str) -> None:
        name = "-".join(" ".join(labels).split())
        self.logs.mkdir(parents=True, exist_ok=True)
        (self.logs / f"{name}.log").write_text(text)
        if self.shows_logs:
            print(text)
