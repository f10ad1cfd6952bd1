"""The containers: each holds one run to a memory limit, without swap. They know nothing of what runs in them.

A new kind of container is an entry in `CONTAINERS`.
"""

import os
import pwd
import signal
import subprocess
import sys
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory, gettempdir

MOUNT = Path("/sys/fs/cgroup")
IS_VERSION_2 = (MOUNT / "cgroup.controllers").exists()


@dataclass(frozen=True)
class Container:
    # The words before a command that start it in the container, in the current directory.
    entry: list[str]
    # The control group that counts all its processes.
    group: Path

    def kernel_kills(self) -> int:
        if IS_VERSION_2:
            return self._counters("memory.events")["oom_kill"]
        # Version 1 counts a kill only in the group of the victim.
        kills = 0
        for folder, _, _ in os.walk(self.group):
            with suppress(OSError):
                kills += self._counters(f"{folder}/memory.oom_control")["oom_kill"]
        return kills

    def unreclaimable_bytes(self) -> int:
        counters = self._counters("memory.stat")
        return sum(counters[it] for it in (("anon", "shmem") if IS_VERSION_2 else ("total_rss", "total_shmem")))

    def process_names(self) -> list[str]:
        return sorted(name for it in self._processes() for name, _ in name_and_state(Path(f"/proc/{it}")))

    def wait_until_idle(self) -> None:
        """Lets work in the background finish: waits until no thread has run in ten samples, or for half a minute."""
        deadline = time.monotonic() + 30
        idle_samples = 0
        while idle_samples < 10 and (processes := self._processes()) and time.monotonic() < deadline:
            idle_samples = 0 if any(map(is_busy, processes)) else idle_samples + 1
            time.sleep(0.02)

    def terminate_all(self) -> None:
        """As at a shutdown, the processes get SIGTERM and ten seconds to clean up."""
        deadline = time.monotonic() + 10
        self._signal_all(signal.SIGTERM)
        while self._processes() and time.monotonic() < deadline:
            time.sleep(0.02)
        self.kill_all()

    def kill_all(self) -> None:
        while self._processes():
            self._signal_all(signal.SIGKILL)
            time.sleep(0.02)

    def _signal_all(self, number: signal.Signals) -> None:
        for process in self._processes():
            with suppress(ProcessLookupError):
                os.kill(process, number)

    def _processes(self) -> list[int]:
        found: list[int] = []
        for folder, _, _ in os.walk(self.group):
            # Tripod and systemd remove their groups at any time.
            with suppress(OSError):
                found += map(int, Path(folder, "cgroup.procs").read_text().split())
        return found

    def _counters(self, file: str) -> dict[str, int]:
        return {name: int(value) for name, value in map(str.split, (self.group / file).read_text().splitlines())}


def name_and_state(thread: Path) -> Iterator[tuple[str, str]]:
    """Reads a folder below `/proc`. Yields nothing if the thread has ended."""
    with suppress(OSError):
        start, _, rest = (thread / "stat").read_text().rpartition(") ")
        yield start.partition("(")[2], rest[0]


def is_busy(process: int) -> bool:
    """Whether a thread runs or waits for the disk. A process that has just ended counts too, as it may have forked."""
    try:
        return any(state in "RD" for it in Path(f"/proc/{process}/task").iterdir() for _, state in name_and_state(it))
    except OSError:
        return True


def parent_group() -> Path | None:
    """The nearest control group in which this process may make groups with a memory limit."""
    with suppress(FileNotFoundError, KeyError):
        paths = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
        own = Path(paths["" if IS_VERSION_2 else "memory"].lstrip("/"))
        if IS_VERSION_2:
            groups = [MOUNT / it for it in (own, *own.parents) if "memory" in (MOUNT / it / "cgroup.subtree_control").read_text()]
        else:
            groups = [MOUNT / "memory" / own]
        return next((it for it in groups if os.access(it, os.W_OK)), None)
    return None


@contextmanager
def control_group(limit_bytes: int, user: str | None) -> Iterator[Container]:
    parent = parent_group()
    if parent is None:
        raise PermissionError("this user may not make a control group with a memory limit")
    group = parent / unique_name()
    entry = ["sh", "-c", 'echo $$ >"$0" && exec "$@"', str(group / "cgroup.procs")]
    if user:
        entry += ["setpriv", f"--reuid={user}", f"--regid={pwd.getpwnam(user).pw_gid}", "--clear-groups"]
    container = Container(entry, group)
    limit, swap = ("memory.max", "memory.swap.max") if IS_VERSION_2 else ("memory.limit_in_bytes", "memory.swappiness")
    group.mkdir()
    try:
        (group / limit).write_text(str(limit_bytes))
        if (group / swap).exists():
            (group / swap).write_text("0")
        yield container
    finally:
        container.kill_all()
        for folder, _, _ in os.walk(group, topdown=False):
            remove_group(folder)


def require_control_groups(check: str, may_skip: bool) -> None:
    """Ends the process if it cannot make a control group: with a skip of `check`, or with a failure."""
    try:
        with control_group(1 << 30, None):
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
def service(properties: list[str], limit_bytes: int, user: str | None) -> Iterator[Container]:
    """A service of systemd. Its slice keeps the counters when the service has ended."""
    name = f"{unique_name()}.slice"
    properties = [*properties, f"Slice={name}", f"MemoryMax={limit_bytes}", "MemorySwapMax=0", f"User={user or 'root'}"]
    entry = ["systemd-run", "--quiet", "--wait", "--pipe", "--collect", "--same-dir", *(f"--property={it}" for it in properties)]
    container = Container(entry, MOUNT / name)
    subprocess.run(["systemctl", "start", name], check=True)
    try:
        yield container
    finally:
        container.kill_all()
        subprocess.run(["systemctl", "stop", name], check=True)


@contextmanager
def under(runtime: str, limit_bytes: int, user: str | None, is_read_only: bool = False) -> Iterator[Container]:
    """A container of runc or runsc, on version 1 of control groups. At most the temporary directory is writable in it."""
    with TemporaryDirectory(prefix="tripod-bundle-") as bundle, control_group(1 << 40, None) as outer:
        start = [sys.executable, "-B", str(Path(__file__).with_name("runtimes.py")), runtime, bundle, unique_name()]
        options = [str(limit_bytes), user or "root", "" if is_read_only else gettempdir()]
        try:
            yield Container([*outer.entry, *start, *options], outer.group)
        finally:
            delete = [runtime, "--root", f"{bundle}/state", "delete", "--force", Path(bundle).name]
            subprocess.run(delete, capture_output=True, check=False)


def remove_group(folder: str) -> None:
    # A group stays busy while the threads of a killed process free their memory.
    for _ in range(100):
        with suppress(OSError):
            return os.rmdir(folder)
        time.sleep(0.05)
    os.rmdir(folder)


def unique_name() -> str:
    return f"real_programs_{uuid.uuid4().hex[:8]}"


CONTAINERS: dict[str, Callable[[int, str | None], AbstractContextManager[Container]]] = {
    "group": control_group,
    # Tripod gives each command a control group.
    "delegated": partial(service, ["Delegate=yes", "OOMPolicy=continue"]),
    # As in Kubernetes, Tripod can make no groups, and `memory.oom.group` lets one kill by the kernel end everything.
    "pod": partial(service, ["OOMPolicy=kill"]),
    "runc": partial(under, "runc"),
    "runsc": partial(under, "runsc"),
}
