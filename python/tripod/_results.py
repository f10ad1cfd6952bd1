"""The results of tasks and steps. Their work is done, so a value that JSON cannot hold must not undo it.

Most results are plain JSON. Two kinds of object stand in for the others:

- `{"(tripod) value": ..., "(tripod) types": ...}` has scalars that no annotation names, such as a `Decimal` in a row of
  a database. The types have the shape of the value, with the name of a type or `null` in place of each part.
- `{"(tripod) error": "..."}` says why a task's result could not be saved.

A stored result may have a value that `_floats` has packed in place of that reason.
"""

import copy
from collections.abc import Iterator, Mapping
from typing import Any, SupportsIndex

from . import _floats
from ._errors import Mismatch, ResultLost
from ._handle import Source
from ._json import NOTE, Object
from ._receiving import load
from ._scalars import SCALARS
from ._sending import compare, dump, to_json

VALUE, TYPES, _ERROR = f"{NOTE}value", f"{NOTE}types", f"{NOTE}error"
_SCALARS_BY_NAME = {kind.__name__: kind for kind in SCALARS}

NO_LONGER_KEPT = "it is no longer kept"


def dump_typed(value: object, annotation: Any, path: str) -> tuple[Any, Any]:
    """Returns the JSON, and its types if the annotation is not enough to read it."""
    try:
        return dump(value, annotation, path), None
    except Mismatch as refusal:
        try:
            data, types = to_json(value, path), _types_of(value)
            compare(value, load_typed(data, types, annotation, path), path)
        except (Mismatch, RecursionError):
            raise refusal from None
        return data, types


def load_typed(data: Any, types: Any, annotation: Any, path: str, source: Source | None = None) -> Any:
    return _restore(load(data, annotation, path, source), types, path)


def is_typed(data: object) -> bool:
    return isinstance(data, dict) and data.keys() == {VALUE, TYPES}


def dump_result(value: object, annotation: Any, path: str) -> Any:
    data, types = dump_typed(value, annotation, path)
    return _floats.pack({VALUE: data, TYPES: types} if types else data, path)


def lost_result(error: str) -> Object:
    return {_ERROR: error}


def load_result(data: Any, annotation: Any, path: str, source: Source | None = None) -> Any:
    if is_typed(data := _floats.unpack(data)):
        return load_typed(data[VALUE], data[TYPES], annotation, path, source)
    return load(data, annotation, path, source)


def read_result(task: int, data: Any, annotation: Any, path: str, source: Source | None) -> Any:
    """Returns a `ResultLost` if the task could not save its result."""
    if isinstance(data, dict) and data.keys() == {_ERROR}:
        data = data[_ERROR]
        if not _floats.is_packed(data):
            return ResultLost(task, "succeeded", data)
    return load_result(data, annotation, path, source)


def _types_of(value: object) -> Any:
    if not isinstance(value, list | tuple | Mapping):
        return next((name for name, kind in _SCALARS_BY_NAME.items() if isinstance(value, kind)), None)
    parts = [_types_of(part) for part in (value.values() if isinstance(value, Mapping) else value)]
    return parts if any(parts) else None


def _restore(value: Any, types: Any, path: str) -> Any:
    """Converts the parts of `value` that its annotation has left as JSON."""
    if isinstance(types, str) and type(value) in (str, int, float):
        return load(value, _SCALARS_BY_NAME.get(types, Any), path)
    if isinstance(types, list) and isinstance(value, dict):
        restored = copy.copy(value)
        for key, part in zip(value, types, strict=False):
            restored[key] = _restore(value[key], part, path)
        return restored
    if isinstance(types, list) and type(value) in (list, tuple):
        return type(value)(_restore(item, part, path) for item, part in zip(value, types, strict=False))
    return value


def raising_if_lost(results: list[Any]) -> list[Any]:
    """A task that reads none of the lost results can go on."""
    return _PartlyLost(results) if any(isinstance(result, ResultLost) for result in results) else results


class _PartlyLost(list[Any]):
    def __getitem__(self, index: SupportsIndex | slice) -> Any:
        found = super().__getitem__(index)
        if isinstance(found, ResultLost):
            raise found
        return raising_if_lost(found) if isinstance(index, slice) else found

    def __iter__(self) -> Iterator[Any]:
        return (self[index] for index in range(len(self)))
