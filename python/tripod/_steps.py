"""What a task can do: save a step, wait for children, and sleep."""

import inspect
from collections.abc import Callable, Iterable
from typing import Any, Literal, cast, overload

from ._app import P, R, Task
from ._attempt import running
from ._errors import ChildFailed, Fatal
from ._json import CHILDREN_BYTES_MAX, Object
from ._options import Duration, milliseconds

_CHILDREN_MAX = 10_000


def step(name: str, function: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> R:
    """Calls the function and saves its result, unless an earlier attempt has. Returns the result as read from JSON."""
    attempt = running()
    attempt.begin(name)
    if name in attempt.saved:
        return cast(R, attempt.saved[name])
    attempt.sync_steps.add(name)
    try:
        with attempt.within(name):
            result = function(*args, **kwargs)
        if inspect.iscoroutine(result):
            result.close()
            raise Fatal(f'step "{name}" is async; write `await tripod.aio.step(...)`')
        return cast(R, attempt.save(name, result))
    finally:
        attempt.sync_steps.discard(name)


@overload
def map(
    name: str, task: Task[..., R], items: Iterable[object], *, return_errors: Literal[False] = False
) -> list[R]: ...
@overload
def map(name: str, task: Task[..., R], items: Iterable[object], *, return_errors: bool) -> list[R | ChildFailed]: ...
def map(name: str, task: Task[..., R], items: Iterable[object], *, return_errors: bool = False) -> list[Any]:
    """Adds a child for each item, and returns their results in order. Meanwhile the task holds no worker.

    When all have ended, the task runs again from the top. If one has no result, this raises `ChildFailed`, or puts that
    into the list with `return_errors`.
    """
    attempt = running()
    attempt.begin(name)
    if not isinstance(task, Task):
        raise Fatal(f'step "{name}" needs a function with @app.task, not {task!r}')
    outcomes = attempt.lease.get("children", {}).get(name)
    if outcomes is None:
        if task._fields.keys() & {"unique", "after", "run_at"}:
            raise Fatal(f'the children of step "{name}" cannot have unique, idempotency_key, after or run_at')
        if not (children := [task._request([item], {}) for item in items]):
            return []
        if len(children) > _CHILDREN_MAX:
            attempt.refuse(f'cannot save step "{name}": it has {len(children)} children, and the limit is {_CHILDREN_MAX}')
        attempt.wait(name, {"children": {name: attempt.storable(name, children, CHILDREN_BYTES_MAX)}})
    results = [_result(outcome) for outcome in outcomes]
    for result in results:
        if isinstance(result, ChildFailed) and not return_errors:
            raise result
    return results


def _result(outcome: Object) -> Any:
    if outcome.get("state") == "succeeded":
        return outcome.get("result")
    return ChildFailed(outcome["task"], outcome.get("state", "gone"), outcome.get("error", ""))


def sleep(name: str, duration: Duration) -> None:
    """Waits without holding a worker or using an attempt. Afterwards the task runs again from the top."""
    attempt = running()
    attempt.begin(name)
    if name not in attempt.saved:
        attempt.wait(name, {"steps": {name: None}, "delay_ms": milliseconds(duration)})
