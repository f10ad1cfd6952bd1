"""Builds the programs that the scripts measure."""

import json
import subprocess
from pathlib import Path

HERE = Path(__file__).resolve().parent


def build(name: str, workspace: Path = HERE) -> str:
    """Returns the path of an optimised binary. Cargo reports its progress on standard error."""
    command = ["cargo", "build", "--release", "--locked", "--message-format=json-render-diagnostics", "--bin", name]
    lines = subprocess.check_output(command, cwd=workspace, text=True).splitlines()
    return next(str(path) for line in lines if (path := json.loads(line).get("executable")))
