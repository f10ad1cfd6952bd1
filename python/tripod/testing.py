"""Runs tasks within a test, without a server."""

from __future__ import annotations

import asyncio
import json
import threading
from collections.abc import Coroutine
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from ._app import App
from ._attempt import Attempt, Report
from ._errors import Error, Refused, Suspended
from ._handle import Backend
from ._items import NOTE
from ._json import VALUE_BYTES_MAX, Object, encode
from ._threads import CALLING_LOOP

if TYPE_CHECKING:
    from typing_extensions import Self

__all__ = ["Queue", "Record"]

_ENDS = ("succeeded", "dead", "cancelled")
_STEPS_MAX, _STEPS_BYTES_MAX = 10_000, 8 << 20


@dataclass
class Record:
    """A task that was added. `request` has its options, as fields of `POST /v1/tasks`."""

    id: int
    kind: str
    payload: Any
    request: Object
    state: str = "queued"
    attempts: int = 0
    steps: Object = field(default_factory=dict)
    children: dict[str, list[Record]] = field(default_factory=dict)
    slept_seconds: float = 0
    result: Any = None
    error: str = ""
    progress: Any = None
    _notes: Object = field(default_factory=dict, repr=False, compare=False)


class Queue:
    """Within `with Queue(app) as queue`, tasks go to `queue.tasks`. They run in `queue.run()` or `handle.result()`.

    As on a server, values pass through JSON, a task runs again from the top after each wait, and failures are retried.
    Sleep, delays and backoff take no time. Priorities, time limits and the limits of queues do not apply.
    """

    def __init__(self, *apps: App) -> None:
        self.tasks: list[Record] = []
        self._apps = apps
        self._before: list[Backend | None] = []
        self._loop = asyncio.new_event_loop()
        self._running = threading.RLock()

    def __enter__(self) -> Self:
        self._before = [app._stand_in for app in self._apps]
        for app in self._apps:
            app._stand_in = self
        return self

    def __exit__(self, *_: object) -> None:
        for app, before in zip(self._apps, self._before, strict=True):
            app._stand_in = before
        self._loop.close()

    def run(self) -> None:
        """Runs tasks until none is ready. In an async test, use `result_async` instead."""
        with self._running:
            while ready := [task for task in self.tasks if self._is_ready(task)]:
                for task in filter(self._is_ready, ready):
                    self._attempt(task)

    def add(self, tasks: list[Object]) -> list[Object]:
        if any(len(encode(task["payload"])) > VALUE_BYTES_MAX for task in tasks):
            raise Refused(f"a payload has more than {VALUE_BYTES_MAX} bytes", 413, "too-large")
        added = []
        for request in _copy(tasks):
            twin = self._twin(request) if "unique" in request else None
            added.append({"id": (twin or self._append(request)).id, "is_new": not twin})
        return added

    def wait(self, task: int, seconds: float) -> Object:
        record = self.tasks[task - 1]
        if seconds:
            self.run()
            if record.state not in _ENDS:
                raise Error(f"task {task} would wait for ever")
        return record.request | {"state": record.state, "end": _copy(_outcome(record))}

    def cancel(self, task: int) -> None:
        record = self.tasks[task - 1]
        if record.state not in _ENDS:
            record.state = "cancelled"
            dependents = [other for other in self.tasks if task in other.request.get("after", [])]
            for other in _children(record) + dependents:
                self.cancel(other.id)

    def _twin(self, request: Object) -> Record | None:
        for task in self.tasks:
            is_same = all(task.request.get(name) == request[name] for name in ("queue", "unique"))
            if is_same and ("window_ms" in request["unique"] or task.state not in _ENDS):
                return task
        return None

    def _append(self, request: Object) -> Record:
        if not any(app.queue == request["queue"] and request["kind"] in app.tasks for app in self._apps):
            raise Error(f"the task {request['kind']!r} belongs to another app; pass that to Queue too")
        self.tasks.append(Record(len(self.tasks) + 1, request["kind"], request["payload"], request))
        return self.tasks[-1]

    def _inputs(self, task: Record) -> list[Record]:
        return [self.tasks[earlier - 1] for earlier in task.request.get("after", [])]

    def _is_ready(self, task: Record) -> bool:
        return (
            task.state == "queued"
            and all(earlier.state == "succeeded" for earlier in self._inputs(task))
            and all(child.state in _ENDS for child in _children(task))
        )

    def _run_async(self, coroutine: Coroutine[Any, Any, Report]) -> Report:
        """The fixtures of an async test belong to its event loop."""
        if loop := CALLING_LOOP.get(None):
            return asyncio.run_coroutine_threadsafe(coroutine, loop).result()
        return self._loop.run_until_complete(coroutine)

    def _attempt(self, task: Record) -> None:
        def save(fields: Object) -> Object:
            task.progress = fields.get("progress", task.progress)
            steps = dict(fields.get("steps", {}))
            task._notes |= {name: steps.pop(name) for name in list(steps) if name.startswith(NOTE)}
            if not steps:
                return {}
            if len(task.steps) >= _STEPS_MAX or len(encode(task.steps | steps)) > _STEPS_BYTES_MAX:
                limits = f"a task has up to {_STEPS_MAX} steps with {_STEPS_BYTES_MAX} bytes"
                return {"error": f'cannot save step "{min(steps)}": {limits}', "retry": "never"}
            task.steps |= _copy(steps)
            task.attempts = 1
            return {}

        task.state, task.attempts = "running", task.attempts + 1
        lease: Object = task.request | {
            "task": task.id,
            "attempt": task.attempts,
            "attempts_max": task.request.get("attempts", 10),
            "steps": task.steps | task._notes,
            "children": {name: [_outcome(child) for child in group] for name, group in task.children.items()},
            "inputs": [_outcome(earlier) for earlier in self._inputs(task)],
        }
        attempt = Attempt(_copy(lease), save)
        verb, fields = attempt.run(self._apps, self._run_async)
        # pytest fails and skips tests with exceptions that others should not catch.
        if verb == "fail" and not isinstance(attempt.error, Exception | SystemExit | Suspended | asyncio.CancelledError | None):
            raise attempt.error
        if failure := save(fields):
            verb, fields = "fail", failure
        if verb == "complete":
            task.state, task.result, task.error = "succeeded", fields["result"], ""
        elif verb == "fail":
            is_last = fields["retry"] == "never" or task.attempts >= lease["attempts_max"]
            task.state, task.error = "dead" if is_last else "queued", fields["error"]
        else:
            task.state, task.attempts = "queued", 0
            task.slept_seconds += fields.get("delay_ms", 0) / 1000
            for name, requests in fields.get("children", {}).items():
                task.children[name] = [self._append(_inherit(task.request, request)) for request in requests]


def _inherit(parent: Object, child: Object) -> Object:
    inherited = {name: parent[name] for name in ("key", "priority") if name in parent}
    return inherited | child | {"labels": parent.get("labels", {}) | child.get("labels", {})}


def _children(task: Record) -> list[Record]:
    return [child for group in task.children.values() for child in group]


def _outcome(task: Record) -> Object:
    return {"task": task.id, "state": task.state, "result": task.result, "error": task.error}


def _copy(value: object) -> Any:
    return json.loads(encode(value))
