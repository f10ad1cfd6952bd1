#!/usr/bin/env python3
"""Runs small suites of real test runners alone, and as a first run under `tripod share`, in three containers.

The roomy container has no limit, and the run alone in it gives the sizes of the others. All workers together fill three
quarters of the snug one. The tight one has 3.5 times the memory of the largest process.

Exits with 1 if a case passes alone but fails under Tripod, if a run under Tripod stands still for over 5 s, if a suite
that must finish does not, or if a kill of workers that keep their memory does not name the option for fewer workers.

Fetches the runners into the cache, with apt-get of Debian 12, cargo, npm and pip. Also needs g++, make, root and control
groups of version 1. Two calls with one cache must not run the same suite at once.
"""

import argparse
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from cache import Cache, digest
from control_groups import control_group, require_version_1
from processes import PAGE_BYTES, TICKS_PER_SECOND
from runner import SAMPLE_SECONDS, Share
from suite_projects import SUITES, TOOLS, WORKERS, Suite

SNUG_FILL = 0.75
TIGHT_FACTOR = 3.5
STILL_SECONDS_MAX = 5
GIVE_UP_SECONDS = 20  # A run that stands still for this long is ended.
# A runner that only polls is not at work. So work takes this much processor time or growth within one window.
WINDOW_SECONDS, WORK_SECONDS, WORK_BYTES = 0.25, 0.03, 1 << 20


class Usage(NamedTuple):
    cpu_seconds: float
    anonymous_bytes: int


def usages(pids: list[int]) -> Iterator[tuple[int, Usage]]:
    """Leaves out Tripod, whose watching is not progress."""
    for pid in pids:
        with suppress(FileNotFoundError, ProcessLookupError):
            program, _, rest = (
                Path(f"/proc/{pid}/stat").read_text().partition("(")[2].rpartition(")")
            )
            resident, shared = map(
                int, Path(f"/proc/{pid}/statm").read_text().split()[1:3]
            )
            if not program.startswith("tripod"):
                yield (
                    pid,
                    Usage(
                        sum(map(int, rest.split()[11:13])) / TICKS_PER_SECOND,
                        (resident - shared) * PAGE_BYTES,
                    ),
                )


class Progress:
    """Finds the largest process, and the longest time in which no process has computed or grown."""

    def __init__(self) -> None:
        self.largest_bytes = 0
        self.still_seconds = 0.0
        self.before: dict[int, Usage] = {}
        self.window_began = self.worked = time.monotonic()

    def sample(self, pids: list[int]) -> None:
        now, current = time.monotonic(), dict(usages(pids))
        self.largest_bytes = max(
            [self.largest_bytes, *(usage.anonymous_bytes for usage in current.values())]
        )
        if now - self.window_began < WINDOW_SECONDS:
            return
        for pid, usage in current.items():
            before = self.before.get(pid, Usage(0, 0))
            if (
                usage.cpu_seconds - before.cpu_seconds >= WORK_SECONDS
                or usage.anonymous_bytes - before.anonymous_bytes >= WORK_BYTES
            ):
                self.worked = now
        self.still_seconds = max(self.still_seconds, now - self.worked)
        self.before, self.window_began = current, now


class Outcome(NamedTuple):
    code: int | None  # None if the run was given up.
    seconds: float
    still_seconds: float
    kernel_kills: int
    peak_bytes: int
    largest_bytes: int
    messages: list[str]  # Tripod's own.

    def code_text(self) -> str:
        return "hangs" if self.code is None else str(self.code)


class Bench:
    """One suite, with its runner installed and its files prepared."""

    def __init__(self, cache: Cache, suite: Suite, timeout_seconds: float) -> None:
        self.cache, self.suite, self.timeout_seconds = cache, suite, timeout_seconds
        tools = cache.path(
            "runners", f"{suite.tools}-{digest(TOOLS[suite.tools].encode())}"
        )
        if not (tools / "installed").exists():
            cache.prepare(tools, TOOLS[suite.tools] + "\ntouch installed")
        self.variables = cache.variables | {
            "PATH": f"{tools}/bin:{cache.variables['PATH']}"
        }
        self.folder = cache.path(
            "suites", suite.name
        )  # Always the same, since the prepared files contain it.
        self.source = cache.path(
            "sources", f"suite-{suite.name}-{digest(repr((suite, tools)).encode())}"
        )
        if not self.source.exists():
            lines = [f"PATH={shlex.quote(self.variables['PATH'])}"]
            for name, content in suite.files.items():
                text = shlex.quote(content.replace("@FOLDER@", str(self.folder)))
                lines.append(f"mkdir -p {Path(name).parent}; printf %s {text} >{name}")
            cache.prepare(self.folder, "\n".join([*lines, suite.prepare]))
            self.folder.rename(self.source)

    def run(
        self, container: str, limit_bytes: int | None, binary: Path | None = None
    ) -> Outcome:
        shutil.rmtree(self.folder, ignore_errors=True)
        shutil.copytree(self.source, self.folder, symlinks=True)
        log = self.cache.path(
            "logs",
            f"{self.suite.name}.{container}.{'share' if binary else 'alone'}.log",
        )
        words, variables = shlex.split(self.suite.command), self.variables
        with (
            tempfile.TemporaryDirectory() as home,
            log.open("w") as file,
            control_group(limit_bytes) as group,
        ):
            if binary:
                words = [str(binary), "--", *words]
                variables = (
                    variables
                    | Share(binary, Path(home)).variables(WORKERS)
                    | {"TRIPOD_LOG": "debug"}
                )
            began, progress, peak_bytes = time.monotonic(), Progress(), 0
            child = subprocess.Popen(
                group.entry + words,
                cwd=self.folder,
                env=variables,
                stdin=subprocess.DEVNULL,
                stdout=file,
                stderr=file,
                process_group=0,
            )
            while (
                child.poll() is None
                and time.monotonic() - began < self.timeout_seconds
                and progress.still_seconds < GIVE_UP_SECONDS
            ):
                peak_bytes = max(peak_bytes, group.anonymous_bytes())
                progress.sample(group.processes())
                time.sleep(SAMPLE_SECONDS)
            code, seconds, kills = (
                child.poll(),
                time.monotonic() - began,
                group.kernel_kills(),
            )
        child.wait()
        if code is not None and code < 0:
            code = 128 - code  # As a shell reports a signal.
        messages = re.findall(
            r"\btripod(?:[ -]share)?: .*", log.read_text(errors="replace")
        )
        return Outcome(
            code,
            seconds,
            progress.still_seconds,
            kills,
            peak_bytes,
            progress.largest_bytes,
            messages,
        )


def faults(
    suite: Suite, container: str, alone: Outcome, shared: Outcome
) -> Iterator[str]:
    if container != "tight" and alone.code != 0:
        yield "fails alone, so the case shows nothing"
    if (
        container == "tight"
        and suite.must_finish
        and alone.code == 0
        and not alone.kernel_kills
    ):
        yield "fits alone, so the case shows nothing"
    if shared.code != 0 and alone.code == 0:
        yield "passes only alone"
    elif shared.code != 0 and suite.must_finish:
        yield "must finish"
    elif shared.code is None:
        yield "does not end"
    if shared.still_seconds > STILL_SECONDS_MAX:
        yield "stands still"
    if (
        suite.advice
        and shared.code == 137
        and not any(f"`{suite.advice} " in message for message in shared.messages)
    ):
        yield f"does not name {suite.advice}"


def compare(bench: Bench, binary: Path) -> Iterator[bool]:
    """Prints a row for each container, and yields whether the case holds."""
    roomy = bench.run("roomy", None)
    limits = {
        "roomy": None,
        "snug": int(roomy.peak_bytes / SNUG_FILL),
        "tight": int(roomy.largest_bytes * TIGHT_FACTOR),
    }
    for container, limit_bytes in limits.items():
        alone = roomy if limit_bytes is None else bench.run(container, limit_bytes)
        shared = bench.run(container, limit_bytes, binary)
        found = list(faults(bench.suite, container, alone, shared))
        print(
            f"{bench.suite.name:16}{container:6}{limit_bytes >> 20 if limit_bytes else '-':>6}"
            f"{alone.code_text():>8}{alone.seconds:6.1f}{shared.code_text():>8}{shared.seconds:6.1f}"
            f"{shared.still_seconds:9.1f}{shared.kernel_kills:14}{'  FAILED: ' if found else ''}{'; '.join(found)}",
            flush=True,
        )
        yield not found
        if roomy.code != 0:
            return  # The sizes would be wrong.


def parse() -> argparse.Namespace:
    target = Path(
        os.environ.get("CARGO_TARGET_DIR")
        or Path(__file__).resolve().parents[2] / "target"
    )
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "names", nargs="*", metavar="NAME", help="only suites with this in their name"
    )
    parser.add_argument("--share", dest="binary", required=True, help="tripod-share")
    parser.add_argument(
        "--cache", type=Path, default=target / "bench-builds", metavar="DIR"
    )
    parser.add_argument(
        "--timeout", type=float, default=120, metavar="SECONDS", help="for each run"
    )
    options = parser.parse_intermixed_args()
    options.suites = [
        suite
        for suite in SUITES
        if any(name in suite.name for name in options.names or [""])
    ]
    if not options.suites:
        parser.error(f"the suites are {', '.join(suite.name for suite in SUITES)}")
    if options.timeout <= 0:
        parser.error("--timeout must be positive")
    if not (binary := shutil.which(options.binary)):
        parser.error("--share must name the program tripod-share")
    options.binary = Path(binary).absolute()
    return options


def main() -> int:
    options = parse()
    require_version_1()
    signal.signal(
        signal.SIGTERM, signal.default_int_handler
    )  # So that the suite and its group are removed.
    cache = Cache(options.cache.resolve())
    print(
        f"{'':22}{'MiB':>6}{'alone':>8}{'s':>6}{'tripod':>8}{'s':>6}{'still, s':>9}{'kernel kills':>14}",
        flush=True,
    )
    held = [
        holds
        for suite in options.suites
        for holds in compare(Bench(cache, suite, options.timeout), options.binary)
    ]
    print(f"{sum(held)} of {len(held)} passed")
    print(f"the logs are in {cache.root / 'logs'}", file=sys.stderr)
    return 0 if all(held) else 1


if __name__ == "__main__":
    sys.exit(main())
