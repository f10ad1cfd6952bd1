"""The folder that keeps tools, sources, recordings and logs."""

import hashlib
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

from projects import FUNCTIONS, TOOLS, Project

# What an outer make, cargo or tripod tells its children.
OUTER = re.compile(r"TRIPOD_|MAKE|MFLAGS|CARGO_(MAKEFLAGS|BUILD_|TARGET_DIR)")


def digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()[:16]


class Cache:
    def __init__(self, root: Path) -> None:
        self.root = root
        self.variables = (
            {name: value for name, value in os.environ.items() if not OUTER.match(name)}
            | {
                "PATH": f"{root}/tools/python/bin:{os.environ['PATH']}",
                "CARGO_INCREMENTAL": "0",  # Otherwise, libraries contain random names.
                "CXX": "c++",  # Otherwise, meson uses sccache or ccache if one is installed, and nothing is compiled.
            }
        )

    def path(self, kind: str, name: str) -> Path:
        (self.root / kind).mkdir(parents=True, exist_ok=True)
        return self.root / kind / name

    def recording(self, project: Project) -> Path:
        """A project whose definition has changed has no recording."""
        return self.path(
            "recordings", f"{project.name}-{digest(repr(project).encode())}.json"
        )

    def checkout(self, project: Project) -> Path:
        """An unbuilt copy of the project. It always has the same path, since the products contain that."""
        stamp = self.path("tools", digest(TOOLS.encode()))
        if not stamp.exists():
            self.prepare(stamp.parent, TOOLS)
            stamp.touch()
        folder, script = self.path("build", project.name), FUNCTIONS + project.prepare
        source = self.path(
            "sources", f"{project.name}-{digest((TOOLS + script).encode())}"
        )
        if not source.exists():
            self.prepare(folder, script)
            folder.rename(source)
        shutil.rmtree(folder, ignore_errors=True)
        shutil.copytree(source, folder, symlinks=True)
        return folder

    def prepare(self, folder: Path, script: str) -> None:
        """Runs a script in a new, empty folder, and ends the benchmark if it fails."""
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir()
        variables = self.variables | {
            "TOOLS": str(self.root / "tools"),
            "PYTHON": sys.executable,
        }
        words = ["bash", "-euo", "pipefail", "-c", script]
        done = subprocess.run(
            words,
            cwd=folder,
            env=variables,
            capture_output=True,
            text=True,
            check=False,
        )
        if done.returncode:
            sys.exit(f"{done.stdout}{done.stderr}cannot prepare {folder}")
