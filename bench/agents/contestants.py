"""Sets up each contestant in an empty directory, and gives the environment that its agents run in."""

import os
import shlex
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from project import JOBS

DAEMON_START_SECONDS_MAX = 60


def unmanaged(home: Path) -> dict[str, str]:
    """Leaves out the user's settings, such as a shared target directory or a compiler cache."""
    kept = ["HOME", "PATH", "RUSTUP_HOME", "XDG_RUNTIME_DIR"]
    own = ["CARGO_HOME", "XDG_CONFIG_HOME", "XDG_DATA_HOME", "XDG_STATE_HOME"]
    return {
        **{name: os.environ[name] for name in kept if name in os.environ},
        **{name: str(home / name.lower()) for name in own},
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
    }


def flock(home: Path) -> dict[str, str]:
    """Runs one job at a time, with scripts that take a common lock. Each job can still use all processors."""
    environment = unmanaged(home)
    shims = home / "shims"
    shims.mkdir()
    for program, *_ in JOBS:
        real = shutil.which(program) or sys.exit(f"{program} is missing")
        shim = shims / program
        shim.write_text(f'#!/bin/sh\nexec {shlex.join(["flock", str(home / "lock"), real])} "$@"\n')
        shim.chmod(0o755)
    return environment | {"PATH": f"{shims}:{environment['PATH']}"}


def with_shims(install: list[str | Path], home: Path, environment: dict[str, str]) -> dict[str, str]:
    subprocess.run([*install, home / "shims"], env=environment, capture_output=True, check=True)
    return environment | {"PATH": f"{home}/shims:{environment['PATH']}"}


def tripod(program: Path, home: Path) -> dict[str, str]:
    # As with leasehold, systemd scopes would take the jobs out of the control group.
    environment = unmanaged(home) | {"TRIPOD_SHARE_DIR": str(home / "ledger"), "TRIPOD_SHARE_CGROUPS": "false"}
    return with_shims([program, "share", "install", "--shims"], home, environment)


@contextmanager
def leasehold(program: Path, home: Path, limit_bytes: int) -> Iterator[dict[str, str]]:
    """Runs a daemon of leasehold 0.4, outside the control group, with two changes to its default settings."""
    socket = home / "socket"
    config = home / "machine.toml"
    environment = unmanaged(home) | {"LEASEHOLD_SOCKET": str(socket), "LEASEHOLD_CONFIG": str(config)}
    settings = subprocess.check_output([program, "init", "--print"], env=environment, text=True)
    # Its usual three quarters, but of the control group instead of the machine.
    settings = settings.replace('budget = "auto"', f'budget = "{(limit_bytes >> 20) * 3 // 4}m"')
    # Its systemd scopes would take the jobs out of the control group.
    settings = settings.replace('mode = "auto"', 'mode = "off"')
    config.write_text(settings)
    with subprocess.Popen([program, "serve"], env=environment, stdout=sys.stderr) as daemon:
        try:
            deadline = time.monotonic() + DAEMON_START_SECONDS_MAX
            while not socket.exists():
                if daemon.poll() is not None or time.monotonic() > deadline:
                    sys.exit("leasehold's daemon did not start")
                time.sleep(0.05)
            yield with_shims([program, "shims", "install", "--dir"], home, environment)
            if daemon.poll() is not None:
                sys.exit("leasehold's daemon ended early, so jobs ran without leases")
        finally:
            daemon.terminate()
