"""Defines tasks, adds them, and waits for their results."""

from __future__ import annotations

import asyncio
import copy
import functools
import inspect
import math
import time
from collections.abc import Callable, Coroutine, Iterable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Generic, ParamSpec, Protocol, TypeVar, cast, overload

from ._client import Client
from ._errors import TaskFailed
from ._json import Object
from ._options import Duration, Options, fields_of, milliseconds
from ._threads import in_thread

if TYPE_CHECKING:
    from typing_extensions import Unpack

P = ParamSpec("P")
R = TypeVar("R")

_WAIT_SECONDS = 10.0


class Backend(Protocol):
    """A server, or what stands in for it in tests."""

    def add(self, tasks: list[Object]) -> list[Object]: ...
    def wait(self, task: int, seconds: float) -> Object: ...
    def cancel(self, task: int) -> None: ...


class _Decorator(Protocol):
    @overload
    def __call__(self, function: Callable[P, Coroutine[Any, Any, R]], /) -> Task[P, R]: ...
    @overload
    def __call__(self, function: Callable[P, R], /) -> Task[P, R]: ...


class App:
    """The tasks of one queue.

    `url` names a server or the members of a cluster; default: `TRIPOD_URL`, or the socket of your own server. `token`
    defaults to `TRIPOD_TOKEN`. While no server answers, a request is repeated for the time `retry_for`.
    """

    def __init__(
        self,
        queue: str = "default",
        *,
        url: str | Sequence[str] | None = None,
        token: str | None = None,
        retry_for: Duration = 30,
    ) -> None:
        self.queue = queue
        self.tasks: dict[str, Task[..., Any]] = {}
        self._settings = url, token, milliseconds(retry_for) / 1000
        self._stand_in: Backend | None = None

    @functools.cached_property
    def _client(self) -> Client:
        return Client(*self._settings)

    @property
    def _backend(self) -> Backend:
        return self._stand_in or self._client

    @overload
    def task(self, function: Callable[P, Coroutine[Any, Any, R]], /) -> Task[P, R]: ...
    @overload
    def task(self, function: Callable[P, R], /) -> Task[P, R]: ...
    @overload
    def task(self, /, *, kind: str | None = None, **options: Unpack[Options]) -> _Decorator: ...
    def task(self, function: Any = None, /, *, kind: str | None = None, **options: Unpack[Options]) -> Any:
        """Makes a function a task. Its `kind` defaults to the name of the function."""

        def register(function: Callable[..., Any]) -> Task[..., Any]:
            task: Task[..., Any] = Task(self, kind or function.__name__, function, options)
            earlier = self.tasks.get(task.kind, task).function
            # A notebook defines the same function again.
            if earlier is not function and _name(earlier) != _name(function):
                raise ValueError(f"{_name(earlier)} already has the kind {task.kind!r}; choose another with kind=")
            self.tasks[task.kind] = task
            return task

        return register if function is None else register(function)

    def handle(self, task: int) -> Handle[Any]:
        """The handle of the task with this ID."""
        return Handle(int(task), False, self._backend)


def _name(function: Callable[..., Any]) -> str:
    return f"{function.__module__}.{getattr(function, '__qualname__', function)}"


class Task(Generic[P, R]):
    """A function that workers run. Its payload is an object with its arguments by name."""

    def __init__(self, app: App, kind: str, function: Callable[P, Any], options: Options) -> None:
        functools.update_wrapper(self, function, updated=())
        self.app, self.kind, self.function = app, kind, function
        self._fields, self._signature = fields_of(options), inspect.signature(function)
        for parameter in self._signature.parameters.values():
            if parameter.kind in (parameter.POSITIONAL_ONLY, parameter.VAR_POSITIONAL):
                raise TypeError(f"the task {kind!r} gets its arguments by name, so it cannot have `{parameter}`")

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> Any:
        """Calls the function here and now."""
        return self.function(*args, **kwargs)

    def options(self, **options: Unpack[Options]) -> Task[P, R]:
        """Returns a copy with more options, for `add` or `map`."""
        task = copy.copy(self)
        task._fields = self._fields | fields_of(options)
        return task

    def add(self, /, *args: P.args, **kwargs: P.kwargs) -> Handle[R]:
        """Adds a task with these arguments, and returns once it is on disk."""
        return self._add([self._request(args, kwargs)])[0]

    async def add_async(self, /, *args: P.args, **kwargs: P.kwargs) -> Handle[R]:
        return await in_thread(lambda: self.add(*args, **kwargs))

    def add_all(self, items: Iterable[object]) -> list[Handle[R]]:
        """Adds a task for each of up to 10,000 items, with the item as its argument: either all or none."""
        if "unique" in self._fields:
            raise TypeError("several tasks cannot share one `unique` or `idempotency_key`")
        tasks = [self._request([item], {}) for item in items]
        return self._add(tasks) if tasks else []

    def _add(self, tasks: list[Object]) -> list[Handle[R]]:
        backend = self.app._backend
        return [Handle(added["id"], added["is_new"], backend) for added in backend.add(tasks)]

    def _request(self, args: Sequence[object], kwargs: Object) -> Object:
        try:
            self._signature.bind(*args, **kwargs)
        except TypeError as error:
            options = (kwargs.keys() & Options.__annotations__.keys()) - self._signature.parameters.keys()
            hint = f"; write .options({min(options)}=...).add(...)" if options else ""
            raise TypeError(f"{self.kind}: {error}{hint}") from None
        payload = dict(zip(self._signature.parameters, args, strict=False)) | kwargs
        return {"queue": self.app.queue, "kind": self.kind, "payload": payload} | self._fields

    def _call(self, payload: object) -> Any:
        function: Callable[..., Any] = self.function
        if isinstance(payload, dict):
            return function(**payload)
        return function() if payload is None else function(payload)


@dataclass(frozen=True)
class Handle(Generic[R]):
    """A task on the server. It is not new if its `unique` or `idempotency_key` was in use, or its request was resent."""

    id: int
    is_new: bool
    _backend: Backend = field(repr=False)

    def state(self) -> str:
        return str(self._backend.wait(self.id, 0)["state"])

    def cancel(self) -> None:
        """Cancels the task and its descendants, unless it has ended."""
        self._backend.cancel(self.id)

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
        task = self._backend.wait(self.id, max(0, min(seconds, deadline - time.monotonic())))
        state, end = task["state"], task.get("end", {})
        if state == "succeeded":
            return (cast(R, end.get("result")),)
        if state in ("dead", "cancelled"):
            raise TaskFailed(self.id, state, end.get("error", ""))
        if time.monotonic() >= deadline:
            raise TimeoutError("; ".join([f"task {self.id} is still {state}", *task.get("why", [])]))
        return None


def _deadline(timeout: Duration | None) -> float:
    return math.inf if timeout is None else time.monotonic() + milliseconds(timeout) / 1000
