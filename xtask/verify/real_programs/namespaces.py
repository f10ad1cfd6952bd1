"""Gives the processes of one run a network with only the loopback device, and their user a home and a shell.

So fixed ports are free, and no other machine can reach a server. Gradle, for one, cannot be told where to listen.
"""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from packages import ENVIRONMENT

UNSHARE = ["unshare", "--net", "--mount"]
# `cat` keeps the namespaces until its input is closed.
HOLDER = "ip link set lo up && mount --bind passwd /etc/passwd && mount --bind shadow /etc/shadow && echo ready && exec cat"


def are_allowed() -> bool:
    return subprocess.run([*UNSHARE, "true"], capture_output=True, check=False).returncode == 0


@contextmanager
def private(user: str, home: Path) -> Iterator[list[str]]:
    """Yields the words before a command that start it in the namespaces, in the current directory."""
    # ssh and Java take the home from this file, and not from the environment.
    entries = [it.split(":") for it in Path("/etc/passwd").read_text().splitlines()]
    entries = [[*it[:5], str(home), "/bin/bash"] if it[0] == user else it for it in entries]
    (home / "passwd").write_text("".join(":".join(it) + "\n" for it in entries))
    # The user's own sshd must be able to read that the account has no password, and is not locked.
    (home / "shadow").write_text(f"{user}:*:::::::\n")
    with subprocess.Popen([*UNSHARE, "sh", "-c", HOLDER], cwd=home, env=ENVIRONMENT,
                          stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        if not (process.stdout and process.stdout.readline()):
            raise OSError("the namespaces could not be set up")
        yield ["nsenter", f"--target={process.pid}", "--net", "--mount", "--wd=."]
