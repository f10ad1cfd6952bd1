"""The programs of the comparison, and how a user calls each. Their scripts are in `jobs`."""

from collections.abc import Callable
from dataclasses import dataclass
from random import Random

import inputs


@dataclass(frozen=True)
class Program:
    name: str
    # The Debian package, and a command that succeeds if the program is installed.
    package: str
    probe: str
    contents: Callable[[Random, int], bytes]
    # In the unit of `contents`. The largest job should take 150 to 350 MiB, and about a second.
    size_max: int
    # A line for the shell, with `{}` for the input. The results of a run are its files `*.out`.
    command: str
    # These run once, outside the container: among the inputs, and among the outputs of each run.
    build: str = ":"
    collect: str = ":"
    # Packages of PyPI, which go into the folder `wheels` among the inputs.
    wheels: tuple[str, ...] = ()
    # The job seems small for a while, and only then grows.
    rests: bool = False


# The runs of these thirteen are counted.
COUNTED = [
    # In a pipeline, only the last program decides the exit code.
    Program("sort", "coreutils", "sort --version", inputs.lines, 360_000,
            "sort -S 1G --parallel=1 {} | uniq -c > {}.out"),
    Program("jq", "jq", "jq --version", inputs.json_records, 36_000,
            "[ -e {}.out ] || jq '.[].price' {} | cksum > {}.out"),
    # These refuse an output that exists.
    Program("xz", "xz-utils", "xz --version", inputs.repeated_bytes, 11_000_000,
            "xz --lzma2=preset=1,dict=128M -T1 --no-warn --keep --suffix=.out {}"),
    Program("ffmpeg", "ffmpeg", "ffmpeg -version", inputs.video, 60,
            "ffmpeg -nostdin -v error -i {} -vf scale=1920:1080,reverse,scale=160:90 -threads 1 -bitexact -f avi {}.out"),
    # These skip the work if the output exists.
    Program("zstd", "zstd", "zstd --version", inputs.repeated_bytes, 12_000_000,
            "[ -e {}.out ] || zstd -q --ultra -22 -c {} > {}.out"),
    Program("imagemagick", "imagemagick", "convert -version", inputs.picture, 24_000_000,
            "[ -e {}.out ] || convert {} -scale 10% -normalize pgm:- > {}.out"),
    Program("node", "nodejs", "node --version", inputs.json_records, 150_000,
            "[ -e {}.out ] || node --max-old-space-size=1024 --max-semi-space-size=16 totals.js {} > {}.out"),
    # These append, and print a heading before they grow.
    Program("numpy", "python3-numpy", "python3 -c 'import numpy'", inputs.numpy_array, 45_000_000,
            "python3 median.py {} >> {}.out"),
    Program("java", "default-jdk-headless", "javac -version", inputs.words, 680_000,
            "java -XX:+UseSerialGC -XX:-UsePerfData -Xms512m -Xmx512m -Xmn32m Distinct {} >> {}.out", build="javac Distinct.java"),
    # The memory belongs to a child. The compiler reports its death, but the pool waits for ever.
    Program("gcc", "gcc", "gcc --version", inputs.c_source, 36_000,
            "gcc -O2 -x c -c {} -o {}.out"),
    Program("pool", "python3", "python3 --version", inputs.lines, 180_000,
            "[ -e {}.out ] || python3 pool.py {} > {}.out"),
    # The jobs share a database, and grow while they hold its lock.
    Program("sqlite", "python3", "python3 -c 'import sqlite3'", inputs.lines, 125_000,
            "python3 database.py {}", collect="python3 database.py > all.out"),
    # The job writes and closes its files, rests, and only then grows.
    Program("pandas", "python3-pip", "python3 -m pip --version", inputs.repeated_bytes, 60_000,
            "python3 partitions.py {}", collect="python3 partitions.py > all.out",
            wheels=("numpy==2.4.6", "pandas==2.3.3", "pyarrow==21.0.0"), rests=True),
]

# A stop signal ends a large read or write early, and these exit with 0 without doing the rest.
LARGE_CALLS = [
    Program("unbuffered", "python3", "python3 --version", inputs.lines, 150_000,
            "PYTHONUNBUFFERED=1 python3 rows.py {} | sort -S 1G --parallel=1 | uniq -c > {}.out"),
    # It grows inside a single read, so it may be killed.
    Program("dd", "coreutils", "dd --version", inputs.repeated_bytes, 200_000,
            "dd if=/dev/zero bs=$(wc -c < {})K count=1 status=none | cksum > {}.out"),
]

PROGRAMS = [*COUNTED, *LARGE_CALLS]
