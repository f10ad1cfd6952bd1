#!/usr/bin/env -S python3 -B
"""Checks Tripod under runc and under gVisor, as process 1, without capabilities, and with a read-only root.

It also compares Tripod's figure for ten kinds of program with what the kernel charges and cannot reclaim. It needs root and
control groups of version 1, and installs what else it needs from Debian.
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

import containers
import control_groups
import kinds
import packages

MIB = 1 << 20
RUNTIMES = ["runc", "runsc"]
# The package of each program.
PACKAGES = {
    "runc": "runc", "runsc": "runsc", "make": "make", "g++": "g++", "curl": "curl", "node": "nodejs", "javac": "default-jdk-headless",
}
# A user who has neither a name nor a home.
STRANGER = "54321"
ROOT = Path(__file__).resolve().parents[3]


@dataclass(frozen=True)
class Site:
    """A folder with the programs, in which every user may write."""

    folder: Path
    runtime: str

    def run(self, limit_mib: int, script: str, is_read_only: bool = False) -> str:
        """The output of a script for the shell, followed by its exit code and the kernel's kills."""
        with TemporaryDirectory(dir=self.folder) as home:
            os.chmod(home, 0o777)
            variables = [f"PATH={self.folder}:{packages.ENVIRONMENT['PATH']}", f"TRIPOD_SHARE_DIR={home}/share"]
            with containers.under(self.runtime, limit_mib * MIB, STRANGER, is_read_only) as container:
                command = [*container.entry, "env", *variables, "sh", "-c", script]
                done = subprocess.run(command, cwd=home, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                                      stderr=subprocess.STDOUT, text=True, timeout=600, check=False)
                return f"{done.stdout}exit code {done.returncode}, {container.kernel_kills()} kills\n"


def expect(output: str, *texts: str) -> list[str]:
    """The faults of a run that should succeed and print the texts."""
    missing = [it for it in (*texts, "exit code 0, 0 kills") if it not in output]
    return [f"{missing} missing in:\n{output}"] if missing else []


def doctor(site: Site) -> list[str]:
    return expect(site.run(400, "exec tripod doctor"), "400 MiB", "stop a command with SIGSTOP")


def nothing_writable(site: Site) -> list[str]:
    outputs = [site.run(400, f"exec tripod {it}", is_read_only=True) for it in ("map -q sleep ::: 1 1", "share -- sleep 1")]
    return [fault for it in outputs for fault in (expect(it) if len(it.splitlines()) <= 2 else [f"many messages:\n{it}"])]


def too_large(site: Site) -> list[str]:
    output = site.run(400, "tripod map -j 2 python3 ../grow.py ::: 20 900 21; echo map has ended with $?")
    return [] if "2 succeeded" in output and "map has ended with 1" in output else [output]


def orphans(site: Site) -> list[str]:
    """An orphan counts for its command, and process 1 leaves no zombies."""
    counted = site.run(400, "tripod map --mem 100M '(python3 ../grow.py {} &); sleep 9' ::: 200; echo map has ended with $?")
    zombies = "for i in 1 2 3; do (true &); done; sleep 1; echo zombies: $(ps -eo stat | grep -c Z)"
    return expect(counted, "map has ended with 1") + expect(site.run(400, f"exec tripod share -- sh -c '{zombies}'"), "zombies: 0")


def shared_memory(site: Site) -> list[str]:
    """Four commands that each fill 150 MiB of Python's shared memory take turns."""
    (site.folder / "shared.py").write_text("""import time
from multiprocessing.shared_memory import SharedMemory
memory = SharedMemory(create=True, size=150 << 20)
for mib in range(150):
    memory.buf[mib << 20 : (mib + 1) << 20] = b"x" * (1 << 20)
    time.sleep(0.01)
memory.unlink()
""")
    return expect(site.run(400, "exec tripod map -j 4 python3 ../shared.py ::: 1 2 3 4"), "4 succeeded")


def cached_names(site: Site) -> list[str]:
    """The kernel drops the names that it has looked up."""
    # gVisor has a small cache of its own, and is slow to look names up.
    names = 1_500_000 if site.runtime == "runc" else 10_000
    look_up = f"python3 -c 'import os; [os.path.exists(str(it)) for it in range({names})]'"
    return expect(site.run(400, f"{look_up}; tripod share -- python3 ../grow.py 250"))


def kinds_fit(site: Site) -> list[str]:
    """No kind is killed for pages that are not its own, or that are counted twice."""
    files = "file /dev/shm/index /dev/shm/new"
    lines = [f"(cd ..; tripod map --no-log --mem 190M '{it} {files}' ::: a); rm -f /dev/shm/new"
             for it in kinds.write(site.folder).values()]
    output = site.run(900, "\n".join(["cp ../file /dev/shm/index", *lines]))
    return expect(output) if output.count("1 succeeded") == len(lines) else [output]


def build(site: Site) -> list[str]:
    (site.folder / "unit.cpp").write_text("#include <regex>\nstd::regex pattern;\n")
    (site.folder / "Makefile").write_text(".PHONY: all\nall: 1.o 2.o 3.o 4.o 5.o 6.o\n%.o:\n\t@g++ -std=c++20 -c ../unit.cpp -o $@\n")
    return expect(site.run(350, "TRIPOD_SHARE_JOBS=6 exec tripod share -- make -j 6 -f ../Makefile"), "slowed the build")


def server(site: Site) -> list[str]:
    (site.folder / "worker.py").write_text("import tripod\napp = tripod.App('sums')\n@app.task\ndef total(a, b): return a + b\n")
    script = f"""export XDG_RUNTIME_DIR=$PWD PYTHONPATH=..:{ROOT}/python
        tripod serve tasks --listen 127.0.0.1:0 & server=$!
        until tripod ls >/dev/null 2>&1; do kill -0 $server || exit; sleep 0.1; done
        tripod add --wait -- echo from a command && tripod log 1
        tripod queues --add sums
        tripod work -- python3 -m tripod worker & worker=$!
        timeout 60 python3 -c 'import worker; print("sum", worker.total.add(2, 3).result())'
        kill $worker; wait $worker; kill $server; wait $server; true"""
    return expect(site.run(600, script), "from a command", "sum 5")


def high_score(site: Site) -> list[str]:
    """Kubernetes gives 1000 to the processes of a pod that requests no memory."""
    script = """echo 1000 >/proc/self/oom_score_adj
        tripod map 'sleep {}; echo scores: $(cat /proc/$PPID/oom_score_adj /proc/self/oom_score_adj)' ::: 1"""
    return expect(site.run(400, script), "scores: 500 1000")


def secrets(site: Site) -> list[str]:
    script = "export XDG_CONFIG_HOME=$PWD; tripod key generate && echo plain text | tripod seal | tripod open"
    return expect(site.run(400, script), "plain text")


def service(site: Site) -> list[str]:
    script = """url=http://127.0.0.1:8080; overload & service=$!
        until curl -s $url/health >/dev/null; do kill -0 $service || exit; sleep 0.1; done
        curl -s $url/report/1; echo answers: $(seq 12 | xargs -P 12 -I{} curl -s -o /dev/null -w '%{http_code} ' $url/report/1)
        kill $service"""
    return expect(site.run(400, script), "answers:" + " 200" * 12)


def real_programs(site: Site) -> list[str]:
    compare = [str(Path(__file__).with_name("compare.py")), f"{site.folder}/tripod", "--container", site.runtime]
    done = subprocess.run([*compare, "--factors", "1.5", "--no-xargs", "--show-logs"], check=False)
    return ["the comparison has missed a bar"] if done.returncode else []


def figures(folder: Path) -> list[str]:
    """Runs each kind in a control group, which Tripod does not know of."""
    faults = []
    with TemporaryDirectory(dir="/dev/shm") as tmpfs:
        shutil.copy(folder / "file", f"{tmpfs}/index")
        for number, (kind, line) in enumerate(kinds.write(folder).items()):
            with control_groups.control_group(1 << 30) as group:
                command = [*group.entry, *line.split(), "file", f"{tmpfs}/index", ":::", f"{tmpfs}/{number}"]
                run = subprocess.Popen([folder / "tripod", "map", "--json", "--no-log", "--no-learn", *command], cwd=folder,
                                       env=packages.ENVIRONMENT | {"TRIPOD_SHARE_DIR": f"{folder}/share"}, stdout=subprocess.PIPE)
                charged_bytes = 0
                while run.poll() is None:
                    charged_bytes = max(charged_bytes, group.unreclaimable_bytes())
                    time.sleep(0.02)
            record = json.loads(run.communicate()[0].splitlines()[0])
            report = f"{kind}: Tripod {record['memory_peak_bytes'] >> 20} MiB, the kernel {charged_bytes >> 20} MiB"
            print(f"  {report}", flush=True)
            if run.returncode or abs(record["memory_peak_bytes"] - charged_bytes) > max(10 * MIB, charged_bytes // 10):
                faults.append(f"{report}, {record['outcome']}")
    return faults


CHECKS: list[Callable[[Site], list[str]]] = [
    doctor, nothing_writable, too_large, orphans, shared_memory, cached_names, kinds_fit, build, server, high_score, secrets,
    service, real_programs,
]


def build_service() -> Path:
    build = "cargo build --locked -p tripod --features dashboard,tower --example overload"
    subprocess.run(build.split(), cwd=ROOT, check=True)
    return ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "debug/examples/overload"


def parse_options() -> argparse.Namespace:
    names = ["figures", *(it.__name__ for it in CHECKS)]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("tripod", type=Path, nargs="?", help="the binary, with all features")
    parser.add_argument("--only", nargs="+", choices=names, default=names)
    parser.add_argument("--runtimes", nargs="+", choices=RUNTIMES, default=RUNTIMES)
    parser.add_argument("--service", type=Path, help="the tutorial's service, if it is built already")
    parser.add_argument("--probe", action="store_true", help="only check that this machine is suitable")
    options = parser.parse_args()
    if not (options.tripod or options.probe):
        parser.error("name the binary")
    return options


def holds(name: str, faults: list[str]) -> bool:
    print(f"{name}: {'FAILED' if faults else 'holds'}", *faults, sep="\n", flush=True)
    return not faults


def main() -> int:
    options = parse_options()
    if os.geteuid() != 0 or control_groups.IS_VERSION_2 or control_groups.parent_group() is None:
        sys.exit("this check needs root, and the memory controller of version 1")
    if options.probe:
        return 0
    packages.install_packages([package for program, package in PACKAGES.items() if not shutil.which(program)])
    os.umask(0o022)
    with TemporaryDirectory(prefix="tripod-containers-") as name:
        folder = Path(name)
        folder.chmod(0o777)
        shutil.copy(options.tripod, folder / "tripod")
        if "service" in options.only:
            shutil.copy(options.service or build_service(), folder / "overload")
        (folder / "grow.py").write_text(
            "import sys, time\nheld = [(bytearray(b'x') * (1 << 20), time.sleep(0.005)) for _ in range(int(sys.argv[1]))]")
        (folder / "file").write_bytes(b"x" * (200 * MIB))
        results = [holds("figures", figures(folder))] if "figures" in options.only else []
        for runtime in options.runtimes:
            chosen = [it for it in CHECKS if it.__name__ in options.only]
            results += [holds(f"{runtime}, {check.__name__}", check(Site(folder, runtime))) for check in chosen]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
