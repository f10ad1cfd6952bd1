"""Starts a worker."""

import io
import os
import sys

from ._app import App
from ._errors import Error
from ._options import Duration, milliseconds
from ._plain import PlainWorker
from ._supervised import work_supervised


def work(*apps: App, jobs: int = 1, lease: Duration = 30) -> None:
    """Works on the tasks of the apps until SIGTERM or Ctrl-C.

    Under `tripod work`, that program hands out the tasks. Otherwise this asks the server of the apps, and runs up to
    `jobs` tasks at once without a memory budget. If the worker dies, they are tried again after the time `lease`.
    """
    kinds = sorted({kind for app in apps for kind in app.tasks})
    if not kinds:
        raise Error("found no tasks; define them with @app.task")
    owners: dict[tuple[str, str], App] = {}
    for app in apps:
        for kind in app.tasks:
            if owners.setdefault((app.queue, kind), app) is not app:
                raise Error(f"two apps have the task {kind!r} for the queue {app.queue!r}")
    apps = tuple(dict.fromkeys(owners.values()))
    if any(app._settings[:2] != apps[0]._settings[:2] for app in apps):
        raise Error("the apps of one worker need the same url and token")
    if jobs < 1 or milliseconds(lease) < 1000:
        raise Error("a worker needs at least one job, and a lease of at least 1s")
    wanted = {"queues": sorted({app.queue for app in apps}), "kinds": kinds}
    # So that what a task has printed survives its kill.
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(line_buffering=True)
    # The programs that a task starts must not take themselves for workers.
    if not os.environ.pop("TRIPOD_WORK", None):
        PlainWorker(apps, wanted, milliseconds(lease)).run(jobs)
    elif jobs > 1:
        raise Error("under `tripod work`, a process runs one task at a time; write `tripod work --jobs N`")
    else:
        work_supervised(apps, wanted)
