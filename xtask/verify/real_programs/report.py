"""Prints a row for each run and the totals, and keeps the messages of Tripod's runs that were not right."""

import sys
from collections import Counter, defaultdict
from pathlib import Path

from bars import (
    Verdict,
    differences,
    is_counted,
    judge,
    missed,
    missed_in_all,
    missed_with_room,
)
from cases import Case
from programs import COUNTED
from references import Reference
from runs import Run
from tool_runs import ToolRun
from tools import Tool

ROW = "{:<12} {:>6} {:<8} {:<6} {:<20} {:<17} {:>7} {:>12} {:>13}"
TOOL_ROW = "{:<18} {:<16} {:<10} {:>7}  {}"
ORIGINAL = "xargs"


class Report:
    def __init__(self, logs: Path, shows_logs: bool) -> None:
        self.logs = logs
        self.shows_logs = shows_logs
        self.verdicts: dict[str, Counter[Verdict]] = defaultdict(Counter)
        self.counted: list[Verdict] = []
        self.misses: list[str] = []

    def begin_tight_half(self) -> None:
        print(ROW.format("program", "factor", "order", "user", "under", "result", "seconds", "kernel kills", "started twice"))

    def add_xargs(self, case: Case, run: Run, reference: Reference) -> Verdict:
        return self._add(case, ORIGINAL, run, reference)

    def add_first(self, case: Case, verb: str, run: Run, reference: Reference, xargs: Verdict | None) -> None:
        verdict = self._add(case, f"tripod {verb}", run, reference)
        self.misses += [f"{case} --verb {verb}: {it}" for it in missed(run, reference, xargs)]
        if is_counted(case.program, verb):
            self.counted.append(verdict)

    def add_second(self, case: Case, verb: str, run: Run, reference: Reference, xargs: Verdict | None) -> None:
        verdict = self._add(case, "second run", run, reference)
        self.misses += [f"{case} --verb {verb}: in a second run, {it}" for it in missed(run, reference, xargs)]
        if verdict is not Verdict.RIGHT:
            self.misses.append(f"{case} --verb {verb}: a second run is right")

    def begin_roomy_half(self) -> None:
        print(TOOL_ROW.format("tool", "under", "result", "seconds", "left running"))

    def add_original(self, tool: Tool, run: ToolRun) -> None:
        self._print_row(tool, ORIGINAL, "proven", run)

    def add_tool(self, tool: Tool, verb: str, run: ToolRun, xargs: ToolRun) -> None:
        bars = list(missed_with_room(run, xargs))
        self._print_row(tool, f"tripod {verb}", "DIFFERENT" if bars else "the same", run)
        self.misses += [f"--programs {tool.name} --verb {verb}: {it}" for it in bars]
        if bars:
            self._keep((tool.name, verb), run.messages)

    def finish(self) -> None:
        """Judges the runs as a whole, and prints the totals."""
        self.misses += missed_in_all(self.counted)
        for under, counts in self.verdicts.items():
            print(f"{under}:", ", ".join(f"{counts[it]} {it.value}" for it in Verdict))
        if self.logs.exists():
            print(f"the messages of Tripod's runs that were not right are in {self.logs}", file=sys.stderr)
        print("\n".join(f"MISSED {it}" for it in self.misses) or "no bar was missed")

    def _add(self, case: Case, under: str, run: Run, reference: Reference) -> Verdict:
        verdict = judge(run, reference)
        self.verdicts[under if case.program in COUNTED else f"{under}, large calls"][verdict] += 1
        labels = case.program.name, f"{case.factor:g}", case.order, case.user or "", under
        print(ROW.format(*labels, verdict.value, f"{run.seconds:.1f}", run.kernel_kills, len(run.repeated)), flush=True)
        if under != ORIGINAL and (verdict is not Verdict.RIGHT or run.repeated):
            different = " ".join(differences(run.outputs, reference.outputs)) or "none"
            self._keep(labels, f"{run.messages}exit code: {run.exit_code}; wrong or missing outputs: {different}\n")
        return verdict

    def _print_row(self, tool: Tool, under: str, result: str, run: ToolRun) -> None:
        survivors = ", ".join(f"{count} {name}" for name, count in Counter(run.survivors).items())
        print(TOOL_ROW.format(tool.name, under, result, f"{run.seconds:.1f}", survivors).rstrip(), flush=True)

    def _keep(self, labels: tuple[str, ...], text: str) -> None:
        name = "-".join(" ".join(labels).split())
        self.logs.mkdir(parents=True, exist_ok=True)
        (self.logs / f"{name}.log").write_text(text)
        if self.shows_logs:
            print(text)
