"""A task that was added, and the wait for its result."""

from __future__ import annotations

import asyncio
import logging
import math
import time
from dataclasses import dataclass, field
from typing import Any, Generic, Protocol, TypeVar, cast

from ._errors import Error, TaskFailed
from ._json import Object
from ._options import Duration, milliseconds
from ._running import DEADLINE
from ._threads import in_thread

R = TypeVar("R")

_LOG = logging.getLogger("tripod")
_WAIT_SECONDS = 10.0
# A wait asks after this long, and then after each long request, whether it can end by itself.
_FIRST_WAIT_SECONDS = 2.0


class Backend(Protocol):
    """A server, or what stands in for it in tests."""

    def add(self, tasks: list[Object]) -> list[Object]: ...
    def wait(self, task: int, seconds: float) -> Object: ...
    def cancel(self, task: int) -> None: ...
    def kept_progress(self, task: int) -> Any: ...
    def hindrances(self, task: int) -> list[str]: ...


class Source(Protocol):
    """Where a task is, and who knows the type of its result."""

    @property
    def backend(self) -> Backend: ...
    def result_of(self, task: Object, annotation: Any) -> Any: ...


@dataclass(frozen=True)
class Handle(Generic[R]):
    """A task on the server. It is not new if its `unique` or `idempotency_key` was in use, or its request was resent."""

    id: int
    is_new: bool
    _source: Source | None = field(repr=False)
    _annotation: Any = field(default=Any, repr=False, compare=False)
    """That of the result, if the app does not have the task's function."""
    _kind: str | None = field(default=None, repr=False, compare=False)
    """That of the function whose `add` has returned this handle."""

    @property
    def _known_source(self) -> Source:
        assert self._source, "only a handle that is read back for a comparison has none"
        return self._source

    def state(self) -> str:
        return str(self._known_source.backend.wait(self.id, 0)["state"])

    def progress(self) -> Any:
        """What the task has last passed to `tripod.progress`, also while it waits; `None` before that, and after its end."""
        backend = self._known_source.backend
        task = backend.wait(self.id, 0)
        if task["state"] in ("succeeded", "dead", "cancelled"):
            return None
        progress = task.get("lease", {}).get("progress")
        return backend.kept_progress(self.id) if progress is None else progress

    def cancel(self) -> None:
        """Cancels the task and its descendants, unless it has ended."""
        self._known_source.backend.cancel(self.id)

    def result(self, timeout: Duration | None = None) -> R:
        """Waits for the task. Raises `TaskFailed` if it has ended without a result, or `TimeoutError`.

        If the task cannot end without an operator, this logs a warning that says why, and waits on.
        """
        wait, seconds = _Wait(self, timeout), _FIRST_WAIT_SECONDS
        while not (found := wait.poll(seconds)):
            seconds = min(2 * seconds, _WAIT_SECONDS)
        return found[0]

    async def result_async(self, timeout: Duration | None = None) -> R:
        wait, pause = _Wait(self, timeout), 0.005
        # A long request would hold one of the few threads.
        while not (found := await in_thread(wait.poll, 0.001)):
            await asyncio.sleep(min(pause, wait.deadline - time.monotonic()))
            pause = min(1.3 * pause, 1)
        return found[0]


class Promised(Handle[R]):
    """The handle of a task that a commit will add. It then becomes a plain handle."""

    def __init__(self, kind: str) -> None:
        vars(self)["_kind"] = kind

    def __getattr__(self, name: str) -> Any:
        if name not in ("id", "is_new", "_source"):
            raise AttributeError(name)
        raise Error(
            f"{self._kind} is added only when its transaction commits; use the handle after that, or add with"
            " .options(on_commit=False)"
        )

    def __repr__(self) -> str:
        return f"Handle({self._kind}, not committed)"

    def become(self, handle: Handle[R]) -> None:
        vars(self).update(vars(handle))
        object.__setattr__(self, "__class__", Handle)


class _Wait(Generic[R]):
    def __init__(self, handle: Handle[R], timeout: Duration | None) -> None:
        self.deadline = math.inf if timeout is None else time.monotonic() + milliseconds(timeout) / 1000
        self._handle, self._source = handle, handle._known_source
        self._question_due = time.monotonic() + _FIRST_WAIT_SECONDS
        self._told: set[str] = set()

    def poll(self, seconds: float) -> tuple[R] | None:
        before = DEADLINE.set(self.deadline)
        try:
            return self._poll(seconds)
        finally:
            DEADLINE.reset(before)

    def _poll(self, seconds: float) -> tuple[R] | None:
        handle = self._handle
        task = self._source.backend.wait(handle.id, max(0, min(seconds, self.deadline - time.monotonic())))
        state = task["state"]
        if handle._kind not in (None, task.get("kind", handle._kind)):
            raise Error(
                f"{handle._kind} was not added, because task {handle.id} of the kind {task['kind']!r} has its unique key;"
                f" for that task's result, write app.handle({handle.id})"
            )
        if state == "succeeded":
            return (cast(R, self._source.result_of(task, handle._annotation)),)
        if state in ("dead", "cancelled"):
            raise TaskFailed(handle.id, state, task.get("end", {}).get("error", ""))
        if time.monotonic() >= self.deadline:
            raise TimeoutError("; ".join([f"task {handle.id} is still {state}", *task.get("why", [])]))
        if state in ("queued", "blocked") and time.monotonic() >= self._question_due:
            self._question_due = time.monotonic() + _FIRST_WAIT_SECONDS
            self._tell_hindrances()
        return None

    def _tell_hindrances(self) -> None:
        for reason in set(self._source.backend.hindrances(self._handle.id)) - self._told:
            self._told.add(reason)
            _LOG.warning("task %d cannot end without an operator: %s; still waiting", self._handle.id, reason)
