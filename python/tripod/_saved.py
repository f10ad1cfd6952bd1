"""Saves the result of a step, and reads it back as the type that the step's function returns."""

from collections.abc import Callable
from typing import Any

from . import _annotations
from ._app import Task
from ._attempt import Attempt
from ._errors import Mismatch
from ._handle import Handle
from ._json import NOTE, Object
from ._results import dump_result, load_result
from ._scalars import SCALARS

# Functions such as `uuid.uuid4` have no annotation. If they return one of these, a note beside the step names the type.
_NOTED: dict[str, type] = {kind.__name__: kind for kind in (*SCALARS, Handle)}


def save(attempt: Attempt, name: str, function: Callable[..., Any], result: object) -> Any:
    steps: Object = {}
    annotation = _result_type(function)
    if annotation is Any and (noted := next((it for it in _NOTED if isinstance(result, _NOTED[it])), None)):
        steps[f"{NOTE}type of {name}"] = noted
        annotation = _NOTED[noted]
    try:
        steps[name] = attempt.storable(name, dump_result(result, annotation, "its result"))
    except Mismatch as error:
        is_lambda = getattr(function, "__name__", "") == "<lambda>" and "annotate" in str(error)
        attempt.refuse(f'cannot save step "{name}": {error}' + (", in a `def` instead of the lambda" if is_lambda else ""))
    attempt.save(name, steps)
    return _read(attempt, name, function, steps)


def read(attempt: Attempt, name: str, function: Callable[..., Any]) -> Any:
    return _read(attempt, name, function, attempt.saved)


def _read(attempt: Attempt, name: str, function: Callable[..., Any], steps: dict[str, Any]) -> Any:
    annotation = _NOTED.get(str(steps.get(f"{NOTE}type of {name}"))) or _result_type(function)
    owner = getattr(function, "__self__", None)
    source = owner.app._source if isinstance(owner, Task) else attempt.source
    try:
        return load_result(steps[name], annotation, "its result", source)
    except Mismatch as error:
        attempt.refuse(f'cannot read step "{name}": {error}')


def _result_type(function: Callable[..., Any]) -> Any:
    return _annotations.unwrap(_annotations.of_function(function).get("return", Any))
