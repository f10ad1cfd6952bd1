"""`step`, `map` and `sleep` for async tasks."""

import inspect
from collections.abc import Awaitable, Callable, Iterable
from typing import Any, Literal, overload

from . import _steps
from ._app import P, R, Task
from ._attempt import running
from ._errors import ChildFailed
from ._options import Duration
from ._threads import in_thread

__all__ = ["map", "sleep", "step"]


@overload
async def step(name: str, function: Callable[P, Awaitable[R]], /, *args: P.args, **kwargs: P.kwargs) -> R: ...
@overload
async def step(name: str, function: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> R: ...
async def step(name: str, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    """As `tripod.step`. Several steps can run at once."""
    attempt = running()
    async with attempt.patiently():
        attempt.begin(name)
        if name in attempt.saved:
            return attempt.saved[name]
        with attempt.async_step(name):
            with attempt.within(name):
                result = function(*args, **kwargs)
                if inspect.isawaitable(result):
                    result = await result
            return await in_thread(attempt.save, name, result)


@overload
async def map(
    name: str, task: Task[..., R], items: Iterable[object], *, return_errors: Literal[False] = False
) -> list[R]: ...
@overload
async def map(
    name: str, task: Task[..., R], items: Iterable[object], *, return_errors: bool
) -> list[R | ChildFailed]: ...
async def map(name: str, task: Task[..., R], items: Iterable[object], *, return_errors: bool = False) -> list[Any]:
    """As `tripod.map`."""
    async with running().patiently():
        return _steps.map(name, task, items, return_errors=return_errors)


async def sleep(name: str, duration: Duration) -> None:
    """As `tripod.sleep`."""
    async with running().patiently():
        _steps.sleep(name, duration)
