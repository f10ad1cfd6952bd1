#!/usr/bin/env python3
"""Control groups with a memory limit and without swap, of version 1 or 2, for all checks and benchmarks.

Python scripts import this module through a symbolic link in their own folder. Other programs run it as a command, and
put a process into a group by writing its ID to `cgroup.procs` in the group's folder. So Python never runs in the group.

TRIPOD_GROUP names the folder in which the groups are made. The default is the nearest group that allows it.
"""

import argparse
import os
import pwd
import signal
import subprocess
import sys
import time
import uuid
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

MOUNT = Path("/sys/fs/cgroup")
IS_VERSION_2 = (MOUNT / "cgroup.controllers").exists()
NAME_PREFIX = "limited_"


@dataclass(frozen=True)
class Container:
    # The words before a command that start it in the container, in the current directory.
    entry: list[str]
    # The control group that counts all its processes.
    group: Path

    def limit(self, limit_bytes: int) -> None:
        (
            self.group / ("memory.max" if IS_VERSION_2 else "memory.limit_in_bytes")
        ).write_text(str(limit_bytes))

    def kernel_kills(self) -> int:
        if IS_VERSION_2:
            return self._counters("memory.events")["oom_kill"]
        # Version 1 counts a kill only in the group of the victim.
        kills = 0
        for folder, _, _ in os.walk(self.group):
            with suppress(OSError):
                kills += self._counters(f"{folder}/memory.oom_control")["oom_kill"]
        return kills

    def anonymous_bytes(self) -> int:
        return self._counters("memory.stat")["anon" if IS_VERSION_2 else "total_rss"]

    def unreclaimable_bytes(self) -> int:
        counters = self._counters("memory.stat")
        return sum(
            counters[it]
            for it in (
                ("anon", "shmem") if IS_VERSION_2 else ("total_rss", "total_shmem")
            )
        )

    def processes(self) -> list[int]:
        found: list[int] = []
        for folder, _, _ in os.walk(self.group):
            # Tripod and systemd remove their groups at any time.
            with suppress(OSError):
                found += map(int, Path(folder, "cgroup.procs").read_text().split())
        return found

    def process_names(self) -> list[str]:
        return sorted(
            name
            for it in self.processes()
            for name, _ in name_and_state(Path(f"/proc/{it}"))
        )

    def wait_until_idle(self) -> None:
        """Lets work in the background finish: waits until no thread has run in ten samples, or for half a minute."""
        deadline = time.monotonic() + 30
        idle_samples = 0
        while (
            idle_samples < 10
            and (processes := self.processes())
            and time.monotonic() < deadline
        ):
            idle_samples = 0 if any(map(is_busy, processes)) else idle_samples + 1
            time.sleep(0.02)

    def terminate_all(self) -> None:
        """As at a shutdown, the processes get SIGTERM and ten seconds to clean up."""
        deadline = time.monotonic() + 10
        self._signal_all(signal.SIGTERM)
        while self.processes() and time.monotonic() < deadline:
            time.sleep(0.02)
        self.kill_all()

    def kill_all(self) -> None:
        while self.processes():
            self._signal_all(signal.SIGKILL)
            time.sleep(0.02)

    def remove(self) -> None:
        self.kill_all()
        for folder, _, _ in os.walk(self.group, topdown=False):
            remove_group(folder)

    def _signal_all(self, number: signal.Signals) -> None:
        for process in self.processes():
            with suppress(ProcessLookupError):
                os.kill(process, number)

    def _counters(self, file: str) -> dict[str, int]:
        return {
            name: int(value)
            for name, value in map(
                str.split, (self.group / file).read_text().splitlines()
            )
        }


def name_and_state(thread: Path) -> Iterator[tuple[str, str]]:
    """Reads a folder below `/proc`. Yields nothing if the thread has ended."""
    with suppress(OSError):
        start, _, rest = (thread / "stat").read_text().rpartition(") ")
        yield start.partition("(")[2], rest[0]


def is_busy(process: int) -> bool:
    """Whether a thread runs or waits for the disk. A process that has just ended counts too, as it may have forked."""
    try:
        return any(
            state in "RD"
            for it in Path(f"/proc/{process}/task").iterdir()
            for _, state in name_and_state(it)
        )
    except OSError:
        return True


def parent_group() -> Path | None:
    """The nearest control group in which this process may make groups with a memory limit."""
    if chosen := os.environ.get("TRIPOD_GROUP"):
        return Path(chosen)
    with suppress(FileNotFoundError, KeyError):
        paths = dict(
            line.split(":", 2)[1:]
            for line in Path("/proc/self/cgroup").read_text().splitlines()
        )
        own = Path(paths["" if IS_VERSION_2 else "memory"].lstrip("/"))
        if IS_VERSION_2:
            groups = [
                MOUNT / it
                for it in (own, *own.parents)
                if "memory" in (MOUNT / it / "cgroup.subtree_control").read_text()
            ]
        else:
            groups = [MOUNT / "memory" / own]
        return next((it for it in groups if os.access(it, os.W_OK)), None)
    return None


def create_group() -> Path:
    """A group without swap, and so far without a limit."""
    parent = parent_group()
    if parent is None:
        raise PermissionError(
            "this user may not make a control group with a memory limit"
        )
    group = parent / unique_name()
    group.mkdir()
    swap = group / ("memory.swap.max" if IS_VERSION_2 else "memory.swappiness")
    if swap.exists():
        swap.write_text("0")
    return group


@contextmanager
def control_group(
    limit_bytes: int | None, user: str | None = None
) -> Iterator[Container]:
    """Whatever is left in the group at the end is killed."""
    as_user = (
        [
            "setpriv",
            f"--reuid={user}",
            f"--regid={pwd.getpwnam(user).pw_gid}",
            "--clear-groups",
        ]
        if user
        else []
    )
    group = create_group()
    container = Container(
        [
            "sh",
            "-c",
            'echo $$ >"$0" && exec "$@"',
            str(group / "cgroup.procs"),
            *as_user,
        ],
        group,
    )
    try:
        if limit_bytes is not None:
            container.limit(limit_bytes)
        yield container
    finally:
        container.remove()


@contextmanager
def group_or_scope(limit_bytes: int, *scope_properties: str) -> Iterator[list[str]]:
    """The words that start one program in a new group. With version 2, that is a scope of the user's systemd, which needs no root."""
    if not IS_VERSION_2:
        with control_group(limit_bytes) as container:
            yield container.entry
        return
    name = f"{unique_name()}.scope"
    properties = [f"MemoryMax={limit_bytes}", "MemorySwapMax=0", *scope_properties]
    try:
        yield [
            "systemd-run",
            "--quiet",
            "--user",
            "--scope",
            "--collect",
            f"--unit={name}",
            *(f"--property={it}" for it in properties),
        ]
    finally:
        subprocess.run(
            ["systemctl", "--user", "kill", "--signal=KILL", name],
            capture_output=True,
            check=False,
        )


def require_version_1() -> None:
    if IS_VERSION_2 or parent_group() is None:
        sys.exit("needs the right to create memory control groups of version 1")


def require_control_groups(check: str, may_skip: bool) -> None:
    """Ends the process if it cannot make a control group: with a skip of `check`, or with a failure."""
    try:
        with control_group(1 << 30):
            pass
    except OSError as error:
        if not may_skip:
            sys.exit(f"{check} cannot make a control group: {error}")
        if os.geteuid() != 0:
            lack = "root"
        elif parent_group() is None:
            lack = "kernel support for a control group that limits memory"
        else:
            lack = f"a control group: {error}"
        report_skip(check, lack)
        sys.exit(0)


def report_skip(check: str, lack: str) -> None:
    print(f"skipped: {check} lacks {lack}")
    with open(os.environ.get("TRIPOD_SKIPS", os.devnull), "a") as skips:
        print(f"{check} lacks {lack}", file=skips)


@contextmanager
def service(
    properties: list[str], limit_bytes: int, user: str | None
) -> Iterator[Container]:
    """A service of systemd. Its slice keeps the counters when the service has ended."""
    name = f"{unique_name()}.slice"
    properties = [
        *properties,
        f"Slice={name}",
        f"MemoryMax={limit_bytes}",
        "MemorySwapMax=0",
        f"User={user or 'root'}",
    ]
    entry = [
        "systemd-run",
        "--quiet",
        "--wait",
        "--pipe",
        "--collect",
        "--same-dir",
        *(f"--property={it}" for it in properties),
    ]
    container = Container(entry, MOUNT / name)
    subprocess.run(["systemctl", "start", name], check=True)
    try:
        yield container
    finally:
        container.kill_all()
        subprocess.run(["systemctl", "stop", name], check=True)


def remove_group(folder: str) -> None:
    # A group stays busy while the threads of a killed process free their memory.
    for _ in range(100):
        with suppress(OSError):
            return os.rmdir(folder)
        time.sleep(0.05)
    os.rmdir(folder)


def unique_name() -> str:
    return f"{NAME_PREFIX}{uuid.uuid4().hex[:8]}"


def group_of_this_module(word: str) -> Container:
    group = Path(word)
    if not group.name.startswith(NAME_PREFIX) or not (group / "cgroup.procs").exists():
        raise argparse.ArgumentTypeError(
            f"{word} is not a group that `create` has made"
        )
    return Container([], group)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    verbs = parser.add_subparsers(dest="verb", required=True)
    verbs.add_parser(
        "create", help="make a group without a limit, and print its folder"
    )
    limit = verbs.add_parser("limit", help="set the memory limit of a group")
    kill = verbs.add_parser("kill", help="kill the processes of a group")
    remove = verbs.add_parser(
        "remove", help="kill the processes of a group, and remove it"
    )
    for verb in limit, kill, remove:
        verb.add_argument("group", type=group_of_this_module)
    limit.add_argument("bytes", type=int)
    options = parser.parse_args()
    try:
        match options.verb:
            case "create":
                print(create_group())
            case "limit":
                options.group.limit(options.bytes)
            case "kill":
                options.group.kill_all()
            case "remove":
                options.group.remove()
    except OSError as error:
        sys.exit(f"{parser.prog} {options.verb}: {error}")


if __name__ == "__main__":
    main()
