#!/usr/bin/env python3
"""Twenty published projects are built or tested, each alone and under the shims of `tripod share install`.

    xtask/verify/builds.py TRIPOD [--rounds N] [--cache DIR] [NAME...]

It fails if the exit code or the products differ, if the shims add a warning, or if they were not used. Times are only
printed, and mean something on an idle machine. The first call fetches projects and tools into the cache, with apt-get
of Debian, cargo, micromamba, npm and pip. Also needs g++, and Node.js with its headers.
"""

import argparse
import hashlib
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import NamedTuple


class Project(NamedTuple):
    name: str
    source: str  # A function of FETCH with its arguments.
    command: str
    products: str  # Patterns of files, or a key of OUTCOMES.
    exit_code: int = 0


CARGO = "cargo build --offline"
CRATES = "target/debug/build/*/*/out/*.rlib target/debug/build/*/*/out/**/*.a"
GO_TEST = "go test -vet=off -v ./..."
PYTEST = "pytest -n 2 -rA"
STRICT = "-O0 -Werror=float-equal"
NINJA = "cmake -G Ninja -B out"

# `make` is 4.4, unless the name of the project begins with `make4.3`.
# fmt: off
PROJECTS = [
    Project("cargo-cc-bzip2",     "crate bzip2-sys 0.1.13",     f"{CARGO} -F bzip2-sys/static",          CRATES),
    Project("cargo-cc-zlib",      "crate libz-sys 1.1.20",      f"{CARGO} -F libz-sys/static",           CRATES),
    Project("cargo-cmake-expat",  "crate expat-sys 2.1.6",      f"EXPAT_NO_PKG_CONFIG=1 {CARGO}",        CRATES),
    Project("cargo-autotools",    "crate backtrace-sys 0.1.16", CARGO,                                   CRATES),
    Project("make4.3-bzip2",      "debian bzip2 1.0.8",         "make -j 2",                             "*.a bzip2 *.tst"),
    Project("make4.3-lz4",        "debian lz4 1.9.4",           "make -j 2 CFLAGS=-O0",                  "lib/*.a lib/*.so lz4"),
    Project("make4.3-ogg",        "debian libogg 1.3.5",        "./configure && make -j",                "src/.libs/*.so src/*.o"),
    Project("make4.4-lua",        "debian lua5.4 5.4.4",        "make -j 2 MYCFLAGS=-O1",                "src/*.o src/lua"),
    Project("make4.4-zlib",       "debian zlib 1.2.13.dfsg",    "./configure --static && make test",     "*.a example minigzip"),
    Project("make4.4-lua-fails",  "debian lua5.4 5.4.4",        f"make -k -j 2 MYCFLAGS='{STRICT}'",     "src/*.o", 2),
    Project("ninja-cjson",        "debian cjson 1.7.15",        f"{NINJA} && ninja -C out",              "out/*.so out/**/*.o"),
    Project("ninja-ogg",          "debian libogg 1.3.5",        f"{NINJA} && cmake --build out",         "out/*.a out/test_*"),
    Project("npm-minimist",       "node minimist 1.2.8 nyc@10 tape@5", "npm run tests-only",                    "tap"),
    Project("npm-gyp-bufferutil", "node bufferutil 4.0.8",      "npm exec -c 'node-gyp rebuild'",        "build/Release/*.node"),
    Project("tox-cachetools",     "tox_sdist cachetools 5.5.0", "tox -e py -- -rA",                      "pytest"),
    Project("xdist-sqlparse",     "sdist sqlparse 0.4.4",       PYTEST,                                  "pytest"),
    Project("xdist-toolz-fails",  "sdist toolz 0.11.2",         f"PYTHONPATH=. {PYTEST} toolz",          "pytest", 1),
    Project("go-build-toml",      "go_module golang-toml 1.2.0", "go build -o out/ ./cmd/...",            "out/*"),
    Project("go-test-toml",       "go_module golang-toml 1.2.0", GO_TEST,                                 "go"),
    Project("go-test-binary-cmp", "go_module golang-github-google-go-cmp 0.5.9", "go test -vet=off -c -o out/ ./cmp",     "out/*"),
]
# fmt: on

OUTCOMES = {
    "go": r"^ *--- (?:PASS|FAIL|SKIP): \S+",
    "pytest": r"^(?:PASSED|FAILED|ERROR|XFAIL|XPASS) .*?(?= - |$)",
    "tap": r"^(?:not )?ok \d+.*",
}

# For bash. TOOLS fills $CACHE/tools, and a function of FETCH fills the current folder.
TOOLS = r"""
micromamba create -qy -p "$PWD/conda" -c conda-forge make=4.4.1 cmake=3.31.8 ninja=1.13.2 go-nocgo=1.26.3
micromamba create -qy -p "$PWD/make4.3" -c conda-forge make=4.3
"$PYTHON" -m venv python
python/bin/pip download -d wheels tox==4.23.2 virtualenv==20.28.0 pytest==8.3.4 pytest-xdist==3.6.1 pytest-cov==6.0.0 \
    coverage==7.6.9 setuptools==75.6.0 wheel==0.45.1 flit_core==3.10.1
python/bin/pip install --no-index wheels/*
mkdir -p apt/lists/partial
apt-get indextargets --format 'deb-src $(REPO_URI) bookworm main' 'Origin: Debian' 'Label: Debian' | sort -u >apt/list
printf 'Dir::%s "%s";\n' Etc::SourceList "$PWD/apt/list" Etc::SourceParts - State::Lists "$PWD/apt/lists" \
    Cache "$PWD/apt" >apt/conf
apt-get -c apt/conf update
"""
FETCH = r"""
unpack() { tar -xf "$1" --strip-components=1 --no-same-owner; }
crate() {
    printf '[workspace]\n[package]\nname = "user"\nedition = "2021"\n[dependencies]\n%s = "=%s"\n' "$@" >Cargo.toml
    mkdir src .cargo && touch src/lib.rs
    cargo generate-lockfile
    for pin in cmake@0.1.50 cc@1.2.5 shlex@1.3.0 libc@0.2.169 pkg-config@0.3.31 vcpkg@0.2.15; do
        if grep -qx "name = \"${pin%@*}\"" Cargo.lock; then cargo update "${pin%@*}" --precise "${pin#*@}"; fi
    done
    cargo vendor >vendor.toml && mv vendor.toml .cargo/config.toml
}
debian() { apt-get -c "$CACHE/tools/apt/conf" source --tar-only --download-only "$1"; unpack "$1_$2".orig.tar.*[z2]; }
go_module() {
    debian "$@"
    # The standard library is compiled beforehand.
    go list -deps -test -f '{{if .Standard}}{{.ImportPath}}{{end}}' ./... | GOCACHE="$CACHE/tools/go" xargs go build
    cp -a "$CACHE/tools/go/." "$GOCACHE"
}
node() {
    unpack "$(npm pack --ignore-scripts "$1@$2")"
    npm pkg delete devDependencies
    npm install --ignore-scripts --before=2025-01-01 "${@:3}"
}
sdist() { pip download --no-deps --no-build-isolation --no-binary "$1" "$1==$2"; unpack "$1-$2.tar.gz"; }
tox_sdist() { sdist "$@"; PIP_NO_INDEX=1 PIP_FIND_LINKS="$CACHE/tools/wheels" tox -e py --notest; }
"""
SHIMS = ["cargo", "cmake", "go", "make", "ninja", "npm", "pytest", "tox"]
WARNING = re.compile(r"warn|jobserver|tripod:", re.IGNORECASE)


class Run(NamedTuple):
    seconds: float
    exit_code: int
    products: set[str]
    warnings: set[str]
    shared: int  # How many commands ran under `tripod share`.


class Site:
    """The cache, in which every project is built at one path, and a ledger with shims that nobody else uses."""

    def __init__(self, tripod: Path, cache: Path, own: Path) -> None:
        self.tripod, self.cache, self.folder, self.shims = tripod, cache, cache / "build", own / "shims"
        # What an outer make, cargo or tripod tells its children is left out.
        outer = re.compile(r"TRIPOD_|MAKE|MFLAGS|CARGO_(MAKEFLAGS|BUILD_|TARGET_DIR)")
        self.variables = {name: value for name, value in os.environ.items() if not outer.match(name)} | {
            "PATH": f"{cache}/tools/python/bin:{cache}/tools/conda/bin:{os.environ['PATH']}",
            "CACHE": str(cache),
            "PYTHON": sys.executable,
            "GOCACHE": str(self.folder / ".go"),
            "GOFLAGS": "-buildvcs=false",
            "CGO_ENABLED": "0",
        }
        self.offline = self.variables | {
            "TRIPOD_SHARE_DIR": str(own / "ledger"),
            "XDG_CONFIG_HOME": str(own / "config"),
            "XDG_DATA_HOME": str(own / "data"),
            "CARGO_INCREMENTAL": "0",  # Otherwise, libraries contain random names.
            "GOPROXY": "off",
            "PIP_NO_INDEX": "1",
            "PIP_FIND_LINKS": str(cache / "tools/wheels"),
            "npm_config_offline": "true",
            "npm_config_update_notifier": "false",
            "npm_package_config_node_gyp_nodedir": str(Path(shutil.which("node") or "/bin/node").resolve().parents[1]),
        }

    def share(self, *words: str) -> str:
        return subprocess.check_output([self.tripod, "share", *words], env=self.offline, text=True)

    def prepare(self, folder: Path, script: str) -> None:
        """Runs a script in a new, empty folder, and ends the check if it fails."""
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        words = ["bash", "-euo", "pipefail", "-c", script]
        done = subprocess.run(words, cwd=folder, env=self.variables, capture_output=True, text=True, check=False)
        if done.returncode:
            sys.exit(f"{done.stdout}{done.stderr}builds.py: cannot prepare: {script.splitlines()[-1]}")

    def fetch_tools(self) -> None:
        stamp = self.cache / "tools" / digest(TOOLS.encode())
        if not stamp.exists():
            self.prepare(stamp.parent, TOOLS)
            stamp.touch()

    def fetch(self, project: Project) -> Path:
        source = self.cache / "sources" / digest((TOOLS + FETCH + project.source).encode())
        if not source.exists():
            self.prepare(self.folder, FETCH + project.source)
            source.parent.mkdir(exist_ok=True)
            self.folder.rename(source)
        return source

    def run(self, project: Project, is_shimmed: bool) -> Run:
        source = self.fetch(project)
        shutil.rmtree(self.folder, ignore_errors=True)
        shutil.copytree(source, self.folder, symlinks=True)
        path = [str(self.shims)] * is_shimmed
        path += [str(self.cache / "tools/make4.3/bin")] * project.name.startswith("make4.3")
        variables = self.offline | {"PATH": ":".join([*path, self.offline["PATH"]])}
        log = self.cache / f"{project.name}.{'shims' if is_shimmed else 'alone'}.log"
        with log.open("w") as file:
            begun_unix_ms, begun = time.time_ns() // 1_000_000, time.monotonic()
            exit_code = subprocess.call(
                project.command, shell=True, cwd=self.folder, env=variables, stdin=subprocess.DEVNULL, stdout=file, stderr=file
            )
            seconds = time.monotonic() - begun
        output = log.read_text(errors="replace")
        ended = map(json.loads, self.share("ls", "--ended", "--json").splitlines())
        shared = sum(record["ended_unix_ms"] >= begun_unix_ms for record in ended)
        return Run(seconds, exit_code, self.products(project, output), self.warnings(output), shared)

    def products(self, project: Project, output: str) -> set[str]:
        if project.products in OUTCOMES:
            return set(re.findall(OUTCOMES[project.products], output, re.MULTILINE))
        files = [file for pattern in project.products.split() for file in self.folder.glob(pattern)]
        return {f"{file.relative_to(self.folder)} {digest(file.read_bytes())}" for file in files}

    def warnings(self, output: str) -> set[str]:
        """From both streams, since tools pass on one as the other, and from what cargo hides of build scripts."""
        hidden = [file.read_text(errors="replace") for file in self.folder.glob("target/debug/build/*/*/run/stderr")]
        lines = "\n".join([output, *hidden]).splitlines()
        return {re.sub(r"\d+", "N", line) for line in lines if WARNING.search(line)}


def digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()[:16]


def faults(project: Project, alone: Run, shimmed: Run) -> list[str]:
    differing = sorted(alone.products ^ shimmed.products)
    new_warnings = sorted(shimmed.warnings - alone.warnings)
    checks = [
        (alone.exit_code == project.exit_code, f"exit code {alone.exit_code} alone, not {project.exit_code}"),
        (shimmed.exit_code == alone.exit_code, f"exit code {shimmed.exit_code} under the shims, {alone.exit_code} alone"),
        (bool(alone.products), "no products"),
        (not differing, f"products differ: {differing[:6]}"),
        (not new_warnings, f"new warnings: {new_warnings[:6]}"),
        (shimmed.shared > 0, "no shim was used"),
        (alone.shared == 0, "a shim was used by the run that should be alone"),
    ]
    return [fault for holds, fault in checks if not holds]


def compare(site: Site, projects: list[Project], rounds: int) -> bool:
    """Prints a line for each project and the sums, and says whether all agree."""
    failed, alone_sum, shimmed_sum = 0, 0.0, 0.0
    print(f"{'best of ' + str(rounds):20} {'alone':>8} {'shims':>8}  ratio  exit  products  shared commands")
    for index, project in enumerate(projects):
        pairs: list[tuple[Run, Run]] = []
        found: list[str] = []
        while len(pairs) < rounds and not found:  # The logs of a round with faults are kept.
            order = [False, True] if (index + len(pairs)) % 2 == 0 else [True, False]
            runs = {is_shimmed: site.run(project, is_shimmed) for is_shimmed in order}
            pairs.append((runs[False], runs[True]))
            found = faults(project, *pairs[-1])
        alone, shimmed = (min(pair[side].seconds for pair in pairs) for side in (0, 1))
        failed, alone_sum, shimmed_sum = failed + bool(found), alone_sum + alone, shimmed_sum + shimmed
        last = pairs[-1][1]
        counts = f"{last.exit_code:5} {len(last.products):9} {last.shared:16}"
        print(f"{times(project.name, alone, shimmed)} {counts}", *found, sep="\n    FAILED: ", flush=True)
    print(times("sum", alone_sum, shimmed_sum))
    print(f"{len(projects) - failed} passed, {failed} failed")
    print(f"the logs are in {site.cache}", file=sys.stderr)
    return failed == 0


def times(name: str, alone_seconds: float, shimmed_seconds: float) -> str:
    return f"{name:20} {alone_seconds:6.2f} s {shimmed_seconds:6.2f} s {shimmed_seconds / alone_seconds:6.3f}"


def main() -> int:
    target = Path(os.environ.get("CARGO_TARGET_DIR") or Path(__file__).resolve().parents[2] / "target")
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("tripod", type=Path, metavar="TRIPOD", help="with tripod-share beside it")
    parser.add_argument("--rounds", type=int, default=1, metavar="N")
    parser.add_argument("--cache", type=Path, default=target / "builds", metavar="DIR")
    parser.add_argument("names", nargs="*", metavar="NAME", help="only projects with this in their name")
    arguments = parser.parse_intermixed_args()
    projects = [project for project in PROJECTS if any(name in project.name for name in arguments.names or [""])]
    if not projects or arguments.rounds < 1:
        parser.error(f"needs a round and a project: {', '.join(project.name for project in PROJECTS)}")
    with tempfile.TemporaryDirectory() as own:
        site = Site(arguments.tripod.resolve(), arguments.cache.resolve(), Path(own))
        site.fetch_tools()
        for project in projects:
            site.fetch(project)
        site.share("install", "--shims", str(site.shims), *SHIMS)
        return 0 if compare(site, projects, arguments.rounds) else 1


if __name__ == "__main__":
    sys.exit(main())
