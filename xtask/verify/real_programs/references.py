"""Makes the inputs of a program, and runs its jobs one at a time for the right outputs and the need. Both are cached."""

import hashlib
import json
import shutil
import subprocess
import sys
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from random import Random

from packages import ENVIRONMENT, install_wheels
from programs import Program
from runs import Launcher, Setting

SOURCES = Path(__file__).parent
# The inputs in rising order, with their sizes in percent of the largest.
SIZES_PERCENT = {f"input-{it}": it for it in (10, 15, 25, 35, 50, 70, 90, 100)}
ONE_AT_A_TIME = Launcher(jobs=1)


@dataclass(frozen=True)
class Reference:
    outputs: dict[str, str]
    # The most memory that the kernel could not reclaim.
    need_bytes: int
    seconds: float


def prepare(program: Program, seed: int, cache: Path) -> tuple[Path, Reference]:
    """Returns the folder of the inputs, and the reference."""
    folder = cache / program.name
    inputs, stored = folder / "inputs", folder / f"{fingerprint(program, seed)}.json"
    if not stored.exists():
        shutil.rmtree(folder, ignore_errors=True)
        write_inputs(program, seed, inputs)
        stored.write_text(json.dumps(asdict(measure(program, inputs))))
    return inputs, Reference(**json.loads(stored.read_text()))


def fingerprint(program: Program, seed: int) -> str:
    """Changes with whatever the reference depends on, including the version that the probe prints."""
    version = subprocess.check_output(program.probe, shell=True, env=ENVIRONMENT, stderr=subprocess.STDOUT)
    sources = [Path(__file__), SOURCES / "inputs.py", *sorted(SOURCES.glob("jobs/*.*"))]
    fields = vars(program) | {"contents": program.contents.__name__}
    return hashlib.sha256(repr((seed, version, fields, [it.read_text() for it in sources])).encode()).hexdigest()[:16]


def write_inputs(program: Program, seed: int, folder: Path) -> None:
    shutil.copytree(SOURCES / "jobs", folder)
    install_wheels(program.wheels, folder / "wheels")
    random = Random(seed)
    for name, percent in SIZES_PERCENT.items():
        (folder / name).write_bytes(program.contents(random, program.size_max * percent // 100))
    subprocess.run(program.build, shell=True, cwd=folder, env=ENVIRONMENT, check=True)


def measure(program: Program, inputs: Path) -> Reference:
    # The kernel's own record of the peak includes the page cache, so the need comes from samples.
    setting = Setting(program, inputs, list(SIZES_PERCENT), limit_bytes=2 << 30, sample_seconds=0.003)
    run = setting.run(ONE_AT_A_TIME)
    if run.exit_code != 0 or run.kernel_kills or run.messages or not run.outputs:
        sys.exit(f"{program.name} does not even work one job at a time: {run}")
    # Samples can miss the peak, so the largest job must show that it fits, with 5 % for the kernel's tables.
    for percent in range(100, 150, 5):
        need_bytes = run.peak_bytes * percent // 100
        largest = replace(setting, names=setting.names[-1:], limit_bytes=need_bytes * 105 // 100).run(ONE_AT_A_TIME)
        if largest.exit_code == 0 and not largest.kernel_kills:
            return Reference(run.outputs, need_bytes, run.seconds)
    sys.exit(f"the largest job of {program.name} needs far more than the {run.peak_bytes >> 20} MiB that were measured")
