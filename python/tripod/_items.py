"""Remembers which items a `map` had, so that a later attempt pairs each result with its own item."""

import dataclasses
import hashlib
import json
from collections import defaultdict, deque
from typing import Any

from ._json import NOTE, Object
from ._payloads import split_payload

_DIGITS = 12


def note_name(step: str) -> str:
    return f"{NOTE}items of {step}"


def digests(rows: list[tuple[Any, ...]], children: list[Object]) -> list[str]:
    """They do not depend on the names of the parameters, on the order of keys, or on fields that have their default."""
    arguments = (split_payload(child["payload"])[0] for child in children)
    values = (_without_defaults(row, list(data.values())) for row, data in zip(rows, arguments, strict=True))
    return list(map(_digest, values))


def digests_with_keys(rows: list[tuple[Any, ...]], tasks: list[Object]) -> list[str]:
    """Also tells tasks apart by their unique keys."""
    pairs = zip(digests(rows, tasks), tasks, strict=True)
    return [_digest([digest, task["unique"]["key"]]) if "unique" in task else digest for digest, task in pairs]


def _digest(data: object) -> str:
    return hashlib.sha256(json.dumps(data, sort_keys=True).encode()).hexdigest()[:_DIGITS]


def _without_defaults(value: Any, data: Any) -> Any:
    """`data` is the JSON of `value`. A deploy may add a field with a default to a dataclass while a `map` is under way."""
    if isinstance(value, list | tuple) and isinstance(data, list):
        return [_without_defaults(*pair) for pair in zip(value, data, strict=True)]
    if isinstance(value, dict) and isinstance(data, dict):
        return {key: _without_defaults(item, data[key]) for key, item in zip(data, value.values(), strict=True)}
    if dataclasses.is_dataclass(value) and isinstance(data, dict):
        fields = ((field, getattr(value, field.name)) for field in dataclasses.fields(value))
        return {it.name: _without_defaults(item, data[it.name]) for it, item in fields if not _is_default(it, item)}
    return data


def _is_default(field: dataclasses.Field[Any], value: object) -> bool:
    is_empty_collection = field.default_factory in (list, dict, set) and not value
    return is_empty_collection or (type(value) is type(field.default) and bool(value == field.default))


def note(items: list[str]) -> Object:
    # A worker in another language writes its JSON in another way.
    return {"python": "".join(items)}


def places(saved: Object | None, items: list[str], count: int) -> list[int] | None:
    """For each digest of now, the place of its child among the `count` that were added; `None` if the items differ."""
    if not saved or "python" not in saved:
        return list(range(count))
    unused: dict[str, deque[int]] = defaultdict(deque)
    for place in range(count):
        unused[saved["python"][place * _DIGITS : (place + 1) * _DIGITS]].append(place)
    found = [unused[digest].popleft() for digest in items if unused[digest]]
    return found if len(found) == len(items) == count else None
