"""A task that was added, and the wait for its result."""

from __future__ import annotations

import asyncio
import math
import time
from dataclasses import dataclass, field
from typing import Any, Generic, Protocol, TypeVar, cast

from ._errors import TaskFailed
from ._json import Object
from ._options import Duration, milliseconds
from ._threads import in_thread

R = TypeVar("R")

_WAIT_SECONDS = 10.0


class Backend(Protocol):
    """A server, or what stands in for it in tests."""

    def add(self, tasks: list[Object]) -> list[Object]: ...
    def wait(self, task: int, seconds: float) -> Object: ...
    def cancel(self, task: int) -> None: ...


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

    @property
    def _known_source(self) -> Source:
        assert self._source, "only a handle that is read back for a comparison has none"
        return self._source

    def state(self) -> str:
        return str(self._known_source.backend.wait(self.id, 0)["state"])

    def cancel(self) -> None:
        """Cancels the task and its descendants, unless it has ended."""
        self._known_source.backend.cancel(self.id)

    def result(self, timeout: Duration | None = None) -> R:
        """Waits for the task. Raises `TaskFailed` if it is dead or cancelled, or `TimeoutError`."""
        deadline = _deadline(timeout)
        while not (found := self._poll(deadline, _WAIT_SECONDS)):
            pass
        return found[0]

    async def result_async(self, timeout: Duration | None = None) -> R:
        deadline, pause = _deadline(timeout), 0.005
        # A long request would hold one of the few threads.
        while not (found := await in_thread(self._poll, deadline, 0.001)):
            await asyncio.sleep(min(pause, deadline - time.monotonic()))
            pause = min(1.3 * pause, 1)
        return found[0]

    def _poll(self, deadline: float, seconds: float) -> tuple[R] | None:
        task = self._known_source.backend.wait(self.id, max(0, min(seconds, deadline - time.monotonic())))
        state = task["state"]
        if state == "succeeded":
            return (cast(R, self._known_source.result_of(task, self._annotation)),)
        if state in ("dead", "cancelled"):
            raise TaskFailed(self.id, state, task.get("end", {}).get("error", ""))
        if time.monotonic() >= deadline:
            raise TimeoutError("; ".join([f"task {self.id} is still {state}", *task.get("why", [])]))
        return None


def _deadline(timeout: Duration | None) -> float:
    return math.inf if timeout is None else time.monotonic() + milliseconds(timeout) / 1000
