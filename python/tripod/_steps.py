"""What a task can do: save a step, wait for one child or many, and sleep."""

import inspect
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Literal, NoReturn, TypeVar, cast, overload

from . import _items, _progress, _saved, _tracing
from ._app import A, P, R, TakesOne, TakesThree, TakesTwo, Task
from ._attempt import Attempt, running
from ._errors import ChildFailed, Fatal, Mismatch, ResultLost
from ._json import CHILDREN_BYTES_MAX, Object
from ._options import Duration, milliseconds
from ._results import raising_if_lost, read_result

B = TypeVar("B")
C = TypeVar("C")

_CHILDREN_MAX = 10_000


def step(name: str, function: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> R:
    """Calls the function and saves its result, unless an earlier attempt has. Returns the result as read back."""
    attempt = running()
    attempt.begin(name)
    if name in attempt.saved:
        return cast(R, _saved.read(attempt, name, function))
    attempt.sync_steps.add(name)
    try:
        with attempt.within(name):
            result = function(*args, **kwargs)
        if inspect.iscoroutine(result):
            result.close()
            raise Fatal(f'step "{name}" is async; write `await tripod.aio.step(...)`')
        return cast(R, _saved.save(attempt, name, function, result))
    finally:
        attempt.sync_steps.discard(name)


def call(name: str, task: Task[P, R], /, *args: P.args, **kwargs: P.kwargs) -> R:
    """Runs the task as a child, in its own queue and with its own options, and returns its result.

    Meanwhile this task holds no worker, and afterwards it runs again from the top. If the child has no result, this
    raises `ChildFailed`.
    """
    attempt = _begin_children(name, task)
    outcomes = attempt.lease.get("children", {}).get(name)
    if outcomes is None:
        _add_children(attempt, name, task, [_request(attempt, name, task, args, kwargs)], {})
    if len(outcomes) != 1:
        attempt.refuse(f'step "{name}" has added {len(outcomes)} children, so it cannot become a call; rename it')
    if isinstance(result := _result(task, outcomes[0]), ChildFailed):
        raise result
    return cast(R, result)


@overload
def map(
    name: str, task: TakesOne[A, R], items: Iterable[A], *, return_errors: Literal[False] = False
) -> list[R]: ...
@overload
def map(
    name: str, task: TakesOne[A, R], items: Iterable[A], *, return_errors: bool
) -> list[R | ChildFailed]: ...
@overload
def map(
    name: str, task: TakesTwo[A, B, R], items: Iterable[A], second: Iterable[B], /,
    *, return_errors: Literal[False] = False,
) -> list[R]: ...
@overload
def map(
    name: str, task: TakesTwo[A, B, R], items: Iterable[A], second: Iterable[B], /, *, return_errors: bool
) -> list[R | ChildFailed]: ...
@overload
def map(
    name: str, task: TakesThree[A, B, C, R], items: Iterable[A], second: Iterable[B], third: Iterable[C], /,
    *, return_errors: Literal[False] = False,
) -> list[R]: ...
@overload
def map(
    name: str, task: TakesThree[A, B, C, R], items: Iterable[A], second: Iterable[B], third: Iterable[C], /,
    *, return_errors: bool,
) -> list[R | ChildFailed]: ...
@overload
def map(
    name: str, task: Task[..., R], items: Iterable[Any], b: Iterable[Any], c: Iterable[Any], d: Iterable[Any], /,
    *more: Iterable[Any], return_errors: Literal[False] = False,
) -> list[R]: ...
@overload
def map(
    name: str, task: Task[..., R], items: Iterable[Any], b: Iterable[Any], c: Iterable[Any], d: Iterable[Any], /,
    *more: Iterable[Any], return_errors: bool,
) -> list[R | ChildFailed]: ...
def map(name: str, task: Any, items: Iterable[Any], *more: Iterable[Any], return_errors: bool = False) -> list[Any]:
    """Adds a child for each item, and returns their results in order. Meanwhile the task holds no worker.

    With several iterables, a child gets an item of each, as in the built-in `map`. When all have ended, the task runs
    again from the top, and must come here with the same items, in any order. If a child has no result, this raises
    `ChildFailed`, or puts that into the list with `return_errors`.
    """
    return map_rows(name, task, [items, *more], return_errors)


def map_rows(name: str, task: Any, columns: list[Iterable[Any]], return_errors: bool) -> list[Any]:
    attempt = _begin_children(name, task)
    rows = list(zip(*columns, strict=False))
    children = [_request(attempt, name, task, row, {}) for row in rows]
    items = _items.digests(rows, children)
    outcomes = attempt.lease.get("children", {}).get(name)
    if outcomes is None:
        if not children:
            return []
        _add_children(attempt, name, task, children, {_items.note_name(name): _items.note(items)})
    places = _items.places(attempt.saved.get(_items.note_name(name)), items, len(outcomes))
    if places is None:
        attempt.refuse(
            f'step "{name}" has other items than when it added its children ({len(children)} now, {len(outcomes)} then);'
            " get the items from a step of their own, and keep the fields of their class until the task has ended"
        )
    results = [_result(task, outcomes[place]) for place in places]
    if return_errors:
        return results
    for result in results:
        if isinstance(result, ChildFailed) and not isinstance(result, ResultLost):
            raise result
    return raising_if_lost(results)


def _begin_children(name: str, task: object) -> Attempt:
    attempt = running()
    attempt.begin(name)
    if not isinstance(task, Task):
        raise Fatal(f'step "{name}" needs a function with @app.task, not {task!r}')
    return attempt


def _request(attempt: Attempt, name: str, task: Task[..., Any], args: Sequence[object], kwargs: Object) -> Object:
    try:
        return task._request(args, kwargs)
    except Mismatch as error:
        attempt.refuse(f'cannot save step "{name}": {error}')


def _add_children(attempt: Attempt, name: str, task: Task[..., Any], children: list[Object], steps: Object) -> NoReturn:
    if task._fields.keys() & {"unique", "after", "run_at"}:
        raise Fatal(f'the children of step "{name}" cannot have unique, idempotency_key, after or run_at')
    if len(children) > _CHILDREN_MAX:
        attempt.refuse(f'cannot save step "{name}": it has {len(children)} children, and the limit is {_CHILDREN_MAX}')
    # Not in later runs, since the children exist by then.
    try:
        task._check(children)
    except Mismatch as error:
        attempt.refuse(f'cannot save step "{name}": {error}')
    saved = attempt.storable(name, _tracing.with_context(children), CHILDREN_BYTES_MAX)
    if progress := attempt.progress_as_step():
        steps = steps | {_progress.step_name(name): progress}
    attempt.wait(name, {"children": {name: saved}, "steps": steps})


def _result(task: Task[..., Any], outcome: Object) -> Any:
    if outcome.get("state") == "succeeded":
        path = f"the result of task {outcome['task']}"
        return read_result(outcome["task"], outcome.get("result"), task._definition.result_type, path, task.app._source)
    return ChildFailed(outcome["task"], outcome.get("state", "gone"), outcome.get("error", ""))


def sleep(name: str, duration: Duration) -> None:
    """Waits without holding a worker or using an attempt. Afterwards the task runs again from the top."""
    attempt = running()
    attempt.begin(name)
    if name not in attempt.saved:
        attempt.wait(name, {"steps": {name: attempt.progress_as_step()}, "delay_ms": milliseconds(duration)})
