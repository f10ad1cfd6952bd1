"""`step`, `map` and `sleep` for async tasks."""

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Iterable
from typing import Any, Literal, overload

from . import _steps
from ._app import P, R, Task
from ._attempt import running
from ._errors import ChildFailed
from ._options import Duration

__all__ = ["map", "sleep", "step"]


@overload
async def step(name: str, function: Callable[P, Awaitable[R]], /, *args: P.args, **kwargs: P.kwargs) -> R: ...
@overload
async def step(name: str, function: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> R: ...
async def step(name: str, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    """As `tripod.step`. Several steps can run at once."""
    attempt = running()
    attempt.begin(name)
    if name in attempt.saved:
        return attempt.saved[name]
    ended: asyncio.Future[None] = asyncio.Future()
    attempt.async_steps.add(ended)
    try:
        with attempt.within(name):
            result = function(*args, **kwargs)
            if inspect.isawaitable(result):
                result = await result
        return await asyncio.to_thread(attempt.save, name, result)
    finally:
        attempt.async_steps.remove(ended)
        ended.set_result(None)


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
    return _steps.map(name, task, items, return_errors=return_errors)


async def sleep(name: str, duration: Duration) -> None:
    """As `tripod.sleep`."""
    _steps.sleep(name, duration)
