"""Generates a git repository with C++, Rust and Python, for the agents to build and test."""

import os
import subprocess
from pathlib import Path

JOBS = [["make", f"-j{os.cpu_count()}"], ["cargo", "test", "--offline"], ["pytest", "-q"]]
CPP_UNITS = 2
# Files that only `git status` looks at.
NOTES = 2000

MAKEFILE = """
tables.a: $(patsubst %.cpp,%.o,$(wildcard *.cpp))
\tar rcs $@ $^
"""

MANIFEST = """
[package]
name = "sorted"
version = "0.1.0"
edition = "2021"

[workspace]
"""

RUST_TEST = """
#[test]
fn sorts_arrays_of_LENGTH() {
    let set: std::collections::BTreeSet<[u8; LENGTH]> = (0..9).rev().map(|byte| [byte; LENGTH]).collect();
    assert_eq!(set.first(), Some(&[0; LENGTH]));
}
"""

PYTHON_TEST = """
import json

def test_records_survive_json() -> None:
    records = [{"id": number, "tags": [number / 7, "new"]} for number in range(COUNT)]
    assert json.loads(json.dumps(records)) == records
"""


def sources(scale: float) -> dict[str, str]:
    rows = "".join(f"{{{number}, {number / 7:.3f}}},\n" for number in range(1 + int(160_000 * scale)))
    table = f"struct Row {{ int key; double value; }};\nRow NAME[] = {{{rows}}};\n"
    return {
        "Makefile": MAKEFILE,
        "Cargo.toml": MANIFEST,
        "src/lib.rs": "".join(RUST_TEST.replace("LENGTH", str(length)) for length in range(1, 2 + int(18 * scale))),
        "test_records.py": PYTHON_TEST.replace("COUNT", str(int(350_000 * scale))),
        "pytest.ini": "[pytest]\ntestpaths = test_records.py\n",
        **{f"table{unit}.cpp": table.replace("NAME", f"table{unit}") for unit in range(CPP_UNITS)},
        **{f"notes/{number % 50}/{number}.txt": "A note.\n" for number in range(NOTES)},
    }


def git(tree: Path, *words: str) -> None:
    subprocess.run(["git", *words], cwd=tree, stdout=subprocess.DEVNULL, check=True)


def create(repository: Path, worktrees: list[Path], scale: float) -> None:
    for name, text in sources(scale).items():
        (repository / name).parent.mkdir(parents=True, exist_ok=True)
        (repository / name).write_text(text)
    git(repository, "init", "-q")
    git(repository, "add", ".")
    git(repository, "-c", "user.name=bench", "-c", "user.email=", "commit", "-qm", "Add the sources")
    for tree in worktrees:
        git(repository, "worktree", "add", "-q", "--detach", str(tree))
