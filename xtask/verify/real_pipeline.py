#!/usr/bin/env python3
"""Take Tripod and Snakemake through one history of a variant-calling pipeline.

Usage: real_pipeline.py TRIPOD
Needs snakemake, bwa, samtools, bcftools and timeout on PATH. Exits with 1 if
Tripod is wrong anywhere, or fails where a run in a fresh directory succeeds.
"""

import gzip
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

Result = tuple[list[str], str]
Edit = Callable[[Path], object]

# Each job notes its start in jobs.log. While the file `hold` exists, the joint
# call stops with half of its output written, so that a signal can hit it there.
TASKS = r"""
[task.index]
command = 'echo index >> jobs.log; bwa index -p idx/ref ref.fa; samtools faidx ref.fa'
inputs = "ref.fa"
outputs = ["idx/ref.{amb,ann,bwt,pac,sa}", "ref.fa.fai"]

[task.align]
matrix = { sample = { sheet = "samples.csv" }, lane = { sheet = "samples.csv" } }
columns = ["r1", "r2"]
command = '''
echo align >> jobs.log
bwa mem -R "@RG\tID:$sample.$lane\tSM:$sample" idx/ref <(zcat "$r1") <(zcat "$r2") |
  samtools sort -o "lanes/$sample.$lane.bam"
'''
inputs = ["${r1}", "${r2}", "idx/ref.*"]
outputs = "lanes/${sample}.${lane}.bam"
temporary = true

[task.merge]
matrix = { sample = { sheet = "samples.csv" } }
columns = []
command = 'echo merge >> jobs.log; samtools merge "bam/$sample.bam" "$@"'
after = "align:${sample}"
outputs = "bam/${sample}.bam"

[task.call]
command = '''
echo call >> jobs.log
sh hold.sh
bcftools mpileup -f ref.fa "$@" | bcftools call -mv > calls.vcf
'''
after = "merge"
inputs = ["ref.fa", "ref.fa.fai"]
outputs = "calls.vcf"

[task.summary]
command = 'echo summary >> jobs.log; python3 summary.py > summary.tsv'
inputs = ["summary.py", "samples.csv", "calls.vcf"]
outputs = "summary.tsv"
"""

SNAKEFILE = r'''
import csv
ROWS = {(r["sample"], r["lane"]): r for r in csv.DictReader(open("samples.csv"))}
SAMPLES = list(dict.fromkeys(s for s, _ in ROWS))
IDX = multiext("idx/ref", ".amb", ".ann", ".bwt", ".pac", ".sa")

rule all:
    input: "summary.tsv", "calls.vcf", expand("bam/{s}.bam", s=SAMPLES)

rule index:
    input: "ref.fa"
    output: IDX, "ref.fa.fai"
    shell: "echo index >> jobs.log; bwa index -p idx/ref ref.fa; samtools faidx ref.fa"

rule align:
    input: IDX, r1=lambda w: ROWS[w.s, w.l]["r1"], r2=lambda w: ROWS[w.s, w.l]["r2"]
    output: temp("lanes/{s}.{l}.bam")
    shell: r"""
        echo align >> jobs.log
        bwa mem -R '@RG\tID:{wildcards.s}.{wildcards.l}\tSM:{wildcards.s}' idx/ref \
          <(zcat {input.r1}) <(zcat {input.r2}) | samtools sort -o {output}
        """

rule merge:
    input: lambda w: [f"lanes/{s}.{l}.bam" for s, l in ROWS if s == w.s]
    output: "bam/{s}.bam"
    shell: "echo merge >> jobs.log; samtools merge {output} {input}"

rule call:
    input: "ref.fa", "ref.fa.fai", bams=expand("bam/{s}.bam", s=SAMPLES)
    output: "calls.vcf"
    shell: """
        echo call >> jobs.log
        sh hold.sh
        bcftools mpileup -f ref.fa {input.bams} | bcftools call -mv > {output}
        """

rule summary:
    input: "summary.py", "samples.csv", "calls.vcf"
    output: "summary.tsv"
    shell: "echo summary >> jobs.log; python3 summary.py > {output}"
'''

HOLD = """[ -e hold ] || exit 0
echo '##partial' > calls.vcf
touch held
while [ -e hold ]; do sleep 0.1; done
exit 1
"""

SUMMARY = r"""import csv
group = {r["sample"]: r["group"] for r in csv.DictReader(open("samples.csv"))}
head, *rows = [l.rstrip("\n").split("\t") for l in open("calls.vcf") if l[:2] != "##"]
for i, name in enumerate(head[9:], 9):
    print(name, group[name], sum("1" in r[i][:3] for r in rows), sep="\t")
"""


def row(sample: str, lane: int, group: str) -> str:
    stem = f"raw/{sample}{lane}"
    return f"{sample},{lane},{stem}_1.fq.gz,{stem}_2.fq.gz,{group}\n"


def generate(root: Path) -> None:
    (root / "raw").mkdir(parents=True)
    rng = random.Random(1)
    ref = "".join(rng.choices("ACGT", k=20_000))
    (root / "ref.fa").write_text(f">chr\n{ref}\n")
    complement = str.maketrans("ACGT", "TGCA")
    for sample in "ABCD":
        bases = list(ref)
        for at in rng.sample(range(len(ref)), 60):
            bases[at] = bases[at].translate(complement)
        genome = "".join(bases)
        for lane in (1, 2):
            mates = ["", ""]
            for n in range(250):
                at = rng.randrange(len(ref) - 400)
                part = genome[at : at + rng.randrange(280, 340)]
                for m, read in enumerate((part, part[::-1].translate(complement))):
                    mates[m] += f"@{sample}{lane}.{n}\n{read[:100]}\n+\n{'I' * 100}\n"
            for m, text in enumerate(mates, 1):
                (root / f"raw/{sample}{lane}_{m}.fq.gz").write_bytes(gzip.compress(text.encode()))
    rows = row("A", 1, "case") + row("A", 2, "case") + row("B", 1, "ctl") + row("C", 1, "ctl")
    for name, text in {
        "samples.csv": "sample,lane,r1,r2,group\n" + rows,
        "tasks.toml": TASKS,
        "Snakefile": SNAKEFILE,
        "summary.py": SUMMARY,
        "hold.sh": HOLD,
    }.items():
        (root / name).write_text(text)


def replace(name: str, old: str, new: str) -> Edit:
    def edit(root: Path) -> None:
        text = (root / name).read_text()
        assert old in text, (name, old)
        (root / name).write_text(text.replace(old, new))

    return edit


def truncate(root: Path) -> None:
    path = root / "raw/A1_1.fq.gz"
    data = path.read_bytes()
    (root / "raw/backup").write_bytes(data)
    path.write_bytes(data[: len(data) // 2])


def restore(root: Path) -> None:
    shutil.copyfile(root / "raw/backup", root / "raw/A1_1.fq.gz")


def shrink(stem: str) -> Edit:
    def edit(root: Path) -> None:
        for path in root.glob(f"raw/{stem}_?.fq.gz"):
            lines = gzip.decompress(path.read_bytes()).splitlines(keepends=True)
            path.write_bytes(gzip.compress(b"".join(lines[:400])))

    return edit


def delete(name: str) -> Edit:
    return lambda root: (root / name).unlink(missing_ok=True)


def nothing(root: Path) -> None:
    pass


@dataclass
class Step:
    name: str
    edit: Edit
    interrupt: signal.Signals | None = None


B1, C1 = row("B", 1, "ctl"), row("C", 1, "ctl")
STEPS = [
    Step("first run", nothing),
    Step("nothing to do", nothing),
    Step("add a sample", replace("samples.csv", C1, C1 + row("D", 1, "case"))),
    Step("add a lane", replace("samples.csv", B1, B1 + row("B", 2, "ctl"))),
    Step("remove a sample", replace("samples.csv", C1, "")),
    Step("rename a sample", replace("samples.csv", "\nD,", "\nE,")),
    Step("truncate a gzipped input", truncate),
    Step("restore it", restore),
    Step("shrink an input", shrink("B1")),
    Step("edit the script", replace("summary.py", "print(name,", "print(name, len(rows),")),
    Step("change a column", replace("samples.csv", ",ctl", ",control")),
    Step("delete an intermediate", delete("bam/A.bam")),
    Step("delete a final output", delete("summary.tsv")),
    Step("a failing step", replace("summary.py", "\nfor ", "\nprint('x'); 1 / 0\nfor ")),
    Step("fixed", replace("summary.py", "; 1 / 0", "")),
    Step("SIGINT, then a new run", shrink("A2"), signal.SIGINT),
    Step("SIGKILL, then a new run", shrink("D1"), signal.SIGKILL),
]


@dataclass
class Tool:
    command: list[str]
    root: Path
    unlock: list[str] | None = None

    def start(self, command: list[str]) -> subprocess.Popen[bytes]:
        with (self.root / "output.log").open("wb") as log:
            return subprocess.Popen(
                ["timeout", "--foreground", "--kill-after=10", "120", *command],
                cwd=self.root,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def interrupt(self, sig: signal.Signals) -> None:
        (self.root / "hold").touch()
        process = self.start(self.command)
        while not (self.root / "held").exists():
            if process.poll() is not None:
                raise RuntimeError(f"{self.command[0]} ended before the signal")
            time.sleep(0.05)
        os.killpg(process.pid, sig)
        process.wait()
        (self.root / "hold").unlink()
        (self.root / "held").unlink()
        time.sleep(0.3)
        if sig == signal.SIGKILL and self.unlock:
            self.start(self.unlock).wait()

    def run(self, sig: signal.Signals | None = None) -> tuple[Result | None, int]:
        """Return the results (None after a failure) and the number of jobs started."""
        jobs = self.root / "jobs.log"
        jobs.write_text("")
        if sig:
            self.interrupt(sig)
        failed = self.start(self.command).wait() != 0
        return None if failed else results(self.root), len(jobs.read_text().split())


def results(root: Path) -> Result:
    def read(name: str) -> str:
        return (root / name).read_text() if (root / name).exists() else "missing"

    return [r for r in read("calls.vcf").splitlines() if r[:1] != "#"], read("summary.tsv")


def verdict(got: Result | None, fresh: Result | None) -> str:
    return "failed" if got is None else "right" if got == fresh else "wrong"


def main() -> int:
    if len(sys.argv) != 2:
        print(__doc__, file=sys.stderr)
        return 2
    binary = os.path.abspath(shutil.which(sys.argv[1]) or sys.argv[1])
    command = [binary, "run", "tasks.toml", "-j", "2"]
    ok = True
    with tempfile.TemporaryDirectory() as name, ThreadPoolExecutor(1) as pool:
        top = Path(name)
        source = top / "source"
        generate(source)
        tripod = Tool(command, shutil.copytree(source, top / "tripod"))
        snakemake = Tool(
            ["snakemake", "-c2", "--rerun-incomplete"],
            shutil.copytree(source, top / "snakemake"),
            unlock=["snakemake", "--unlock"],
        )
        print("| step | fresh | Tripod | jobs | Snakemake | jobs |\n|---|---|---|---|---|---|")
        fresh: Result | None = None
        for n, step in enumerate(STEPS):
            for root in (source, tripod.root, snakemake.root):
                step.edit(root)
            other = pool.submit(snakemake.run, step.interrupt)
            got, jobs = tripod.run(step.interrupt)
            fresh, _ = Tool(command, shutil.copytree(source, top / f"fresh{n}")).run()
            if n == 0 and not (fresh and fresh[0]):
                sys.exit("no variants:\n" + (top / "fresh0/output.log").read_text())
            their, their_jobs = other.result()
            print(
                f"| {step.name} | {'succeeds' if fresh else 'fails'} "
                f"| {verdict(got, fresh)} | {jobs} | {verdict(their, fresh)} | {their_jobs} |",
                flush=True,
            )
            if got != fresh:
                ok = False
                print((tripod.root / "output.log").read_text(), file=sys.stderr)
    return 0 if ok else 1


if __name__ == "__main__":
    sys.exit(main())
