"""Finds the programs, and installs those that are missing."""

import os
import subprocess
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path

from programs import Program
from tools import Tool

# Debian's programs come first, because every user may run them, and Debian's Python finds Debian's numpy.
ENVIRONMENT = {"PATH": f"/usr/bin:/bin:{os.environ['PATH']}", "LC_ALL": "C"}


def install_missing(programs: Iterable[Program | Tool]) -> None:
    install_packages(sorted({package for it in programs if not is_installed(it) for package in it.package.split()}))


def install_packages(missing: list[str]) -> None:
    if not missing:
        return
    install = ["apt-get", "install", "-qy", "--no-install-recommends", *missing]
    if os.geteuid() != 0:
        sys.exit(f"programs are missing; install them with: sudo {' '.join(install)}")
    environment = os.environ | {"DEBIAN_FRONTEND": "noninteractive"}
    for command in ["apt-get", "update", "-q"], install:
        # Standard output is for the results.
        subprocess.run(command, env=environment, stdin=subprocess.DEVNULL, stdout=sys.stderr, check=True)


def install_wheels(wheels: Sequence[str], folder: Path) -> None:
    if wheels:
        environment = os.environ | ENVIRONMENT | {"PIP_ROOT_USER_ACTION": "ignore"}
        install = ["python3", "-m", "pip", "install", "--quiet", "--only-binary=:all:", "--target", str(folder), *wheels]
        subprocess.run(install, env=environment, stdin=subprocess.DEVNULL, stdout=sys.stderr, check=True)


def is_installed(program: Program | Tool) -> bool:
    return subprocess.run(program.probe, shell=True, env=ENVIRONMENT, capture_output=True, check=False).returncode == 0
