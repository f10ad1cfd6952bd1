"""The arguments of a task as its payload.

Most payloads are an object with the arguments by name. If an argument has a scalar that no annotation names, the payload
is `{"(tripod) value": ARGUMENTS, "(tripod) types": {NAME: TYPES}}`, with types as in `_results`. `_floats` wraps either.
A stored payload may have either form as the only item of a list.
"""

from collections.abc import Callable
from typing import Any

from . import _floats
from ._handle import Source
from ._json import Object
from ._receiving import load
from ._results import TYPES, VALUE, dump_typed, is_typed, load_typed


def dump_payload(arguments: Object, type_of: Callable[[str], Any]) -> Any:
    plain, types = {}, {}
    for name, value in arguments.items():
        plain[name], found = dump_typed(value, type_of(name), name)
        if found:
            types[name] = found
    return _floats.pack({VALUE: plain, TYPES: types} if types else plain, "an argument")


def split_payload(payload: Any) -> tuple[Any, Object]:
    """Returns the plain payload, and the types by the name of the argument."""
    if isinstance(payload, list) and len(payload) == 1 and (is_typed(payload[0]) or _floats.is_packed(payload[0])):
        payload = payload[0]
    payload = _floats.unpack(payload)
    return (payload[VALUE], payload[TYPES]) if is_typed(payload) else (payload, {})


def load_argument(name: str, data: Any, types: Object, annotation: Any, source: Source) -> Any:
    if name in types:
        return load_typed(data, types[name], annotation, name, source)
    return load(data, annotation, name, source)
