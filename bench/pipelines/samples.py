#!/usr/bin/env python3
"""Times a pipeline of three steps for many samples, and a run with nothing to do beside Snakemake's.

    bench/pipelines/samples.py TRIPOD [SAMPLES...]

Snakemake has to be on PATH.
"""

import os
import statistics
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

ROUNDS = 3
# A file that has changed within two seconds is read again by the next run.
SETTLING_SECONDS = 2.5
TASKS = """
[task.sort]
matrix = { sample = { sheet = "samples.csv" } }
command = 'sort "$data" > "sorted/$sample"'
inputs = "${data}"
outputs = "sorted/${sample}"

[task.unique]
matrix = { sample = { sheet = "samples.csv" } }
command = 'uniq "$1" > "unique/$sample"'
after = "sort:${sample}"
outputs = "unique/${sample}"

[task.count]
matrix = { sample = { sheet = "samples.csv" } }
command = 'cat "$1" | wc -l > "counts/$sample"'
after = "unique:${sample}"
outputs = "counts/${sample}"

[task.total]
command = 'cat "$@" > total'
after = "count"
outputs = "total"
"""
SNAKEFILE = """
import csv
DATA = {row["sample"]: row["data"] for row in csv.DictReader(open("samples.csv"))}

rule total:
    input: expand("counts/{sample}", sample=DATA)
    output: "total"
    shell: "cat {input} > {output}"

rule sort:
    input: lambda wildcards: DATA[wildcards.sample]
    output: "sorted/{sample}"
    shell: "sort {input} > {output}"

rule unique:
    input: "sorted/{sample}"
    output: "unique/{sample}"
    shell: "uniq {input} > {output}"

rule count:
    input: "unique/{sample}"
    output: "counts/{sample}"
    shell: "cat {input} | wc -l > {output}"
"""


@dataclass
class Run:
    seconds: float
    peak_mib: float
    printed: str


def run(words: list[str], folder: Path) -> Run:
    variables = os.environ | {"HOME": str(folder / "home"), "TRIPOD_SHARE_DIR": str(folder / "share")}
    began = time.monotonic()
    with subprocess.Popen(words, cwd=folder, env=variables, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        printed = process.stdout.read() if process.stdout else ""
        _, status, usage = os.wait4(process.pid, 0)
    if status != 0:
        sys.exit(f"{words[0]} has failed:\n{printed[-2000:]}")
    return Run(time.monotonic() - began, usage.ru_maxrss / 1024, printed)


def write_sources(folder: Path, samples: int) -> None:
    (folder / "raw").mkdir()
    (folder / "home").mkdir()
    for number in range(samples):
        (folder / f"raw/{number}").write_text(f"b\na\nb\n{number}\n")
    (folder / "samples.csv").write_text("sample,data,group\n" + "".join(f"s{it},raw/{it},g{it % 7}\n" for it in range(samples)))
    (folder / "tasks.toml").write_text(TASKS)
    (folder / "Snakefile").write_text(SNAKEFILE)


def measure(tripod: str, samples: int, folder: Path) -> None:
    write_sources(folder, samples)
    ours = [tripod, "run", "tasks.toml"]
    first = run(ours, folder)
    if (folder / "total").read_text() != "3\n" * samples:
        sys.exit("the total is wrong")
    records_mb = sum(path.stat().st_size for path in (folder / ".tripod").rglob("*")) / 1e6
    time.sleep(SETTLING_SECONDS)
    second = run(ours, folder)
    rounds = [(run(ours, folder), run(["snakemake", "--cores", "all"], folder)) for _ in range(ROUNDS)]
    if not all(f"{3 * samples + 1} skipped" in own.printed and "Nothing to be done" in other.printed for own, other in rounds):
        sys.exit("a run had something to do")
    print(f"{samples} samples: the first run takes {first.seconds:.1f} s and {first.peak_mib:.0f} MiB, and writes {records_mb:.1f} MB of records")
    print(f"  the run after it, which reads all files once more: {second.seconds:.2f} s")
    for name, runs in zip(("Tripod", "Snakemake"), zip(*rounds, strict=True), strict=True):
        seconds = statistics.median(it.seconds for it in runs)
        print(f"  nothing to do, {name}: {seconds:.2f} s, {runs[0].peak_mib:.0f} MiB, {len(runs[0].printed.splitlines())} lines")
    print(f"  Snakemake / Tripod: {statistics.median(other.seconds / own.seconds for own, other in rounds):.1f}, wanted at least 20", flush=True)


def main() -> None:
    tripod, *counts = sys.argv[1:]
    print("Snakemake", subprocess.run(["snakemake", "--version"], capture_output=True, text=True, check=True).stdout.strip())
    for samples in map(int, counts or ["1000", "10000"]):
        with tempfile.TemporaryDirectory() as folder:
            measure(str(Path(tripod).resolve()), samples, Path(folder))


if __name__ == "__main__":
    main()
