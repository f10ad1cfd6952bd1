"""Describes the options and schedules of functions for the server, which applies them to tasks from any source."""

import contextlib
import functools
import inspect
import logging
import os
import zlib
from collections.abc import Sequence
from datetime import datetime, timezone
from typing import Any

from ._app import App, Task
from ._client import Client
from ._errors import Error, Refused, Unreachable
from ._json import Object

_LOG = logging.getLogger("tripod")

# The server lets older code take over if it has not heard of this code for a minute.
DECLARE_EVERY_SECONDS = 15


def functions_of(apps: Sequence[App]) -> list[Object]:
    return [_describe(task) for app in apps for task in app.tasks.values()]


def _describe(task: Task[..., Any]) -> Object:
    # These name other tasks and dates, which make sense only for a single call.
    options = {name: value for name, value in task._options_for(None).items() if name not in ("after", "run_at")}
    try:
        schedules: Object = {
            name: {"cron": cron.expression, "zone": cron.zone, "task": task._request((), dict(cron.arguments))}
            for name, cron in task._schedules.items()
        }
        task._check([schedule["task"] for schedule in schedules.values()])
    except (TypeError, ValueError) as error:
        raise Error(f"a schedule of {task.kind!r} has wrong arguments: {error}") from None
    code = getattr(inspect.unwrap(task.function), "__code__", None)
    return {"options": options, "schedules": schedules} | _version_of(code.co_filename if code else "")


@functools.cache
def _version_of(path: str) -> Object:
    """Tells the server which of two versions of a file is the newer one."""
    code, seconds = "", 1.0
    with contextlib.suppress(OSError), open(path, "rb") as file:
        code, seconds = str(zlib.crc32(file.read())), max(seconds, os.fstat(file.fileno()).st_mtime)
    return {"code": code, "changed_at": datetime.fromtimestamp(seconds, timezone.utc).isoformat(timespec="milliseconds")}


class Declarer:
    """Declares the functions of a worker that talks to the server itself, and logs each warning once."""

    def __init__(self, client: Client, apps: Sequence[App]) -> None:
        self._client, self._functions = client, functions_of(apps)
        self._warnings: list[str] = []
        self.has_answer = False

    def declare(self) -> None:
        """Raises `Unreachable` if no server answers."""
        try:
            warnings = self._client.ask("/functions", {"functions": self._functions}, patience=1)["warnings"]
        except Refused as refusal:
            warnings = [f"cannot declare the options and schedules of the functions: {refusal}"]
        except Unreachable as outage:
            # A server that cannot store the declaration may still hand out tasks.
            if not str(outage).startswith("no server can take"):
                raise
            warnings = [f"cannot declare the options and schedules of the functions: {outage}"]
        for warning in set(warnings) - set(self._warnings):
            _LOG.warning("%s", warning)
        self._warnings, self.has_answer = warnings, True
