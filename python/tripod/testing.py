"""Runs tasks within a test, without a server."""

from __future__ import annotations

import asyncio
import json
import logging
import math
import threading
import time
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, field
from datetime import datetime
from typing import TYPE_CHECKING, Any

from . import _progress
from ._app import App, Task
from ._attempt import Attempt, Report
from ._errors import Error, Refused, Suspended
from ._handle import Backend
from ._json import NOTE, VALUE_BYTES_MAX, Object, encode
from ._options import END_LABEL, HOOK_LABEL, Duration, milliseconds
from ._threads import CALLING_LOOP

if TYPE_CHECKING:
    from typing_extensions import Self

__all__ = ["Queue", "Record"]

_ENDS = ("succeeded", "dead", "cancelled")
_STEPS_MAX, _STEPS_BYTES_MAX = 10_000, 8 << 20
# A chain of tasks that add each other for later counts as endless from this length on.
_CHAIN_MAX = 1000
_DAY_MS = 86_400_000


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
    _kept_progress: Any = field(default=None, repr=False, compare=False)
    _added_by: Record | None = field(default=None, repr=False, compare=False)
    _due_ms: float = field(default=0, repr=False, compare=False)
    """When it is due, in the time that the queue has skipped."""
    _chain: int = field(default=0, repr=False, compare=False)
    """How many of this task and the tasks that have led to it were added for later."""
    _due_at: float = field(default=0, repr=False, compare=False)
    """When it is due, by the clock."""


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
        self._current: Record | None = None
        self._now_ms: float = 0

    def __enter__(self) -> Self:
        self._before = [app._stand_in for app in self._apps]
        for app in self._apps:
            app._stand_in = self
        return self

    def __exit__(self, *_: object) -> None:
        for app, before in zip(self._apps, self._before, strict=True):
            app._stand_in = before
        self._loop.close()

    def run(self, within: Duration | None = None) -> None:
        """Runs tasks until none is ready, or only those that are due `within` this time from now.

        In an async test, use `result_async` instead.
        """
        with self._running:
            end_ms = math.inf if within is None else self._now_ms + milliseconds(within)
            self._run(lambda task: task._due_ms <= end_ms)
            self._now_ms = self._now_ms if within is None else end_ms

    def _run(self, is_wanted: Callable[[Record], bool]) -> None:
        def is_next(task: Record) -> bool:
            return task.state == "queued" and task._chain <= _CHAIN_MAX and is_wanted(task) and self._is_ready(task)

        with self._running:
            while ready := list(filter(is_next, self.tasks)):
                for task in filter(is_next, ready):
                    outer, self._current = self._current, task
                    self._now_ms = max(self._now_ms, task._due_ms)
                    try:
                        self._attempt(task)
                    finally:
                        self._current = outer
            for task in self.tasks:
                if task.state == "queued" and task._chain > _CHAIN_MAX and is_wanted(task):
                    task._chain = 0
                    logging.getLogger("tripod").warning(
                        "%s has come after %d delays, and stays queued; to stop earlier, write run(within=...)",
                        task.kind, _CHAIN_MAX,
                    )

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
            self._run(lambda other: not _renews_itself(other))
            self._run(lambda _: record.state not in _ENDS)
            if record.state not in _ENDS:
                raise Error(f"task {task} would wait for ever")
        lease = {"progress": record.progress} if record.state == "running" else {}
        return record.request | {"id": task, "state": record.state, "lease": lease, "end": _copy(_outcome(record))}

    def kept_progress(self, task: int) -> Any:
        return self.tasks[task - 1]._kept_progress

    def hindrances(self, task: int) -> list[str]:
        return []

    def cancel(self, task: int) -> None:
        record = self.tasks[task - 1]
        if record.state not in _ENDS:
            self._end(record, "cancelled")
            dependents = [other for other in self.tasks if task in other.request.get("after", [])]
            for other in _children(record) + dependents:
                self.cancel(other.id)

    def _end(self, task: Record, state: str) -> None:
        task.state = state
        labels = task.request.get("labels", {})
        if f"{HOOK_LABEL}{task.kind}" not in labels or f"{END_LABEL}{task.kind}" in labels:
            return
        queue, _, kind = labels[f"{HOOK_LABEL}{task.kind}"].partition("/")
        facts = {"queue": task.request["queue"], "kind": task.kind, "attempts": task.attempts, "arguments": task.payload}
        hook = self._function(queue, kind)._options_for(None)
        passed = {name: value for name, value in labels.items() if name == "tripod.trace" or not name.startswith("tripod.")}
        hook["labels"] = hook.get("labels", {}) | passed | {f"{END_LABEL}{kind}": str(task.id)}
        self._append(_copy(hook | {"payload": {"outcome": _outcome(task) | facts}}))

    def _function(self, queue: str, kind: str) -> Task[..., Any]:
        for app in self._apps:
            if app.queue == queue and kind in app.tasks:
                return app.tasks[kind]
        raise Error(f"the task {kind!r} belongs to another app; pass that to Queue too")

    def _twin(self, request: Object) -> Record | None:
        for task in self.tasks:
            is_same = all(task.request.get(name) == request[name] for name in ("queue", "unique"))
            is_idempotent = "window_ms" in request["unique"]
            if is_same and (task.kind == request["kind"] if is_idempotent else task.state not in _ENDS):
                return task
        return None

    def _append(self, request: Object) -> Record:
        self._function(request["queue"], request["kind"])
        task = Record(len(self.tasks) + 1, request["kind"], request["payload"], request, _added_by=self._current)
        delay_ms = _delay_ms(request)
        task._due_ms = (self._current._due_ms if self._current else self._now_ms) + delay_ms
        task._due_at = time.time() + delay_ms / 1000
        task._chain = (self._current._chain if self._current else 0) + (delay_ms > 0 or "run_at" in request)
        self.tasks.append(task)
        return task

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
            if steps:
                task.attempts = 1
            task._notes |= {name: steps.pop(name) for name in list(steps) if name.startswith(NOTE)}
            for name in [name for name in steps if _progress.is_kept(steps[name])]:
                task._kept_progress = _progress.last_of([steps[name]])
                task._notes[name] = steps.pop(name)
                if "delay_ms" in fields:
                    steps[name] = None
            if not steps:
                return {}
            if len(task.steps) >= _STEPS_MAX or len(encode(task.steps | steps)) > _STEPS_BYTES_MAX:
                limits = f"a task has up to {_STEPS_MAX} steps with {_STEPS_BYTES_MAX} bytes"
                return {"error": f'cannot save step "{min(steps)}": {limits}', "retry": "never"}
            task.steps |= _copy(steps)
            return {}

        if _has_expired(task):
            task.error = "it has expired"
            self.cancel(task.id)
            return
        task.state, task.attempts = "running", task.attempts + 1
        lease: Object = task.request | {
            "task": task.id,
            "idempotency_key": str(task.id),
            "attempt": task.attempts,
            "attempts_max": task.request.get("attempts", 10),
            "steps": task.steps | task._notes,
            "children": {name: [_outcome(child) for child in group] for name, group in task.children.items()},
            "inputs": [_outcome(earlier) for earlier in self._inputs(task)],
        }
        attempt = Attempt(_copy(lease), save, lambda: False, has_process=True)
        verb, fields = attempt.run(self._apps, self._run_async)
        # pytest fails and skips tests with exceptions that others should not catch.
        if verb == "fail" and not isinstance(attempt.error, Exception | SystemExit | Suspended | asyncio.CancelledError | None):
            raise attempt.error
        if failure := save(fields):
            verb, fields = "fail", failure
        if task.state == "cancelled":
            return
        if verb == "complete":
            task.result, task.error = fields["result"], ""
            self._end(task, "succeeded")
        elif verb == "fail":
            task.state, task.error = "queued", fields["error"]
            if fields["retry"] == "never" or task.attempts >= lease["attempts_max"]:
                self._end(task, "dead")
            elif isinstance(fields["retry"], dict):
                task._due_ms += fields["retry"]["after_ms"]
        else:
            task.state, task.attempts = "queued", 0
            task.slept_seconds += fields.get("delay_ms", 0) / 1000
            task._due_ms += fields.get("delay_ms", 0)
            for name, requests in fields.get("children", {}).items():
                task.children[name] = [self._append(_inherit(task.request, request)) for request in requests]


def _delay_ms(request: Object) -> float:
    until = datetime.fromisoformat(request["run_at"]).timestamp() - time.time() if "run_at" in request else 0
    return float(max(request.get("delay_ms", 0), until * 1000))


def _has_expired(task: Record) -> bool:
    """Only the first start can be too late, so this forgets the time of expiry."""
    due_at, task._due_at = task._due_at, 0
    expires = task.request.get("labels", {}).get(f"tripod.expires.{task.kind}")
    if not (expires and due_at):
        return False
    end = due_at + milliseconds(expires) / 1000 if expires.endswith("ms") else datetime.fromisoformat(expires).timestamp()
    return max(due_at, time.time()) >= end


def _renews_itself(task: Record) -> bool:
    """Whether the same task has added this one, for another day."""
    earlier = task._added_by
    is_same = earlier is not None and (earlier.kind, earlier.payload) == (task.kind, task.payload)
    return is_same and _delay_ms(task.request) >= _DAY_MS - 60_000


def _inherit(parent: Object, child: Object) -> Object:
    inherited = {name: parent[name] for name in ("key", "priority") if name in parent}
    return inherited | child | {"labels": parent.get("labels", {}) | child.get("labels", {})}


def _children(task: Record) -> list[Record]:
    return [child for group in task.children.values() for child in group]


def _outcome(task: Record) -> Object:
    return {"task": task.id, "state": task.state, "result": task.result, "error": task.error}


def _copy(value: object) -> Any:
    return json.loads(encode(value))
