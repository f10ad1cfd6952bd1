"""The containers: each holds one run to a memory limit, without swap. They know nothing of what runs in them.

A new kind of container is an entry in `CONTAINERS`.
"""

import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory, gettempdir

from control_groups import Container, control_group, service, unique_name


@contextmanager
def under(runtime: str, limit_bytes: int, user: str | None, is_read_only: bool = False) -> Iterator[Container]:
    """A container of runc or runsc, on version 1 of control groups. At most the temporary directory is writable in it."""
    with TemporaryDirectory(prefix="tripod-bundle-") as bundle, control_group(1 << 40) as outer:
        start = [sys.executable, "-B", str(Path(__file__).with_name("runtimes.py")), runtime, bundle, unique_name()]
        options = [str(limit_bytes), user or "root", "" if is_read_only else gettempdir()]
        try:
            yield Container([*outer.entry, *start, *options], outer.group)
        finally:
            delete = [runtime, "--root", f"{bundle}/state", "delete", "--force", Path(bundle).name]
            subprocess.run(delete, capture_output=True, check=False)


CONTAINERS: dict[str, Callable[[int, str | None], AbstractContextManager[Container]]] = {
    "group": control_group,
    # Tripod gives each command a control group.
    "delegated": partial(service, ["Delegate=yes", "OOMPolicy=continue"]),
    # As in Kubernetes, Tripod can make no groups, and `memory.oom.group` lets one kill by the kernel end everything.
    "pod": partial(service, ["OOMPolicy=kill"]),
    "runc": partial(under, "runc"),
    "runsc": partial(under, "runsc"),
}
