"""Reads plain JSON as the type that its annotation names.

What needs no conversion, such as a `list[int]`, is passed on; `_fitting` checks arguments.
Types that this module does not know count as `Any`.
"""

import dataclasses
import enum
import functools
import json
import sys
from collections import Counter, OrderedDict, abc, defaultdict, deque
from typing import Any, Literal, get_args, get_origin

from . import _annotations
from ._annotations import UNIONS, unwrap
from ._errors import Mismatch
from ._handle import Handle, Source
from ._json import encode_leniently
from ._scalars import scalar_of

LISTS = (list, abc.Sequence, abc.MutableSequence, abc.Collection, abc.Iterable)
COLLECTIONS: dict[Any, type] = {set: set, frozenset: frozenset, abc.Set: set, abc.MutableSet: set, deque: deque}
_OTHER_DICTS: tuple[type, ...] = (OrderedDict, Counter)
if sys.version_info >= (3, 15):
    _OTHER_DICTS += (frozendict,)  # noqa: F821
DICTS = (dict, abc.Mapping, abc.MutableMapping, defaultdict, *_OTHER_DICTS)
_JSON_TYPES: dict[Any, tuple[type, ...]] = {
    str: (str,),
    int: (int,),
    float: (float, int),
    bool: (bool,),
    type(None): (type(None),),
}


def load(data: Any, annotation: Any, path: str, source: Source | None = None) -> Any:
    """`path` names the value in a `Mismatch`. Handles of tasks ask the `source`."""
    if not _converts(annotation):
        return data
    return _Reader(source, is_strict=False).read(data, annotation, path)


def is_model(kind: type) -> bool:
    return hasattr(kind, "model_validate_json")


def is_numpy_scalar(kind: type) -> bool:
    numpy = sys.modules.get("numpy")
    return numpy is not None and issubclass(kind, (numpy.number, numpy.bool_))


def is_typed_dict(kind: Any) -> bool:
    return isinstance(kind, type) and issubclass(kind, dict) and hasattr(kind, "__required_keys__")


def _converts(annotation: Any) -> bool:
    """Whether any part of such a value differs from its JSON."""
    try:
        return _converts_cached(annotation)
    except TypeError:
        # An annotation such as `Annotated[int, []]` has no hash.
        return _has_converted_part(annotation, ())


@functools.lru_cache(1024)
def _converts_cached(annotation: Any) -> bool:
    return _has_converted_part(annotation, ())


def _has_converted_part(annotation: Any, within: tuple[Any, ...]) -> bool:
    """`within` holds the enclosing annotations, so that the search ends for a recursive type."""
    if annotation is Any or annotation in within:
        return False
    within = (*within, annotation)
    annotation = unwrap(annotation)
    kind = get_origin(annotation) or annotation
    parts = get_args(annotation)
    if kind is Literal:
        return any(isinstance(option, enum.Enum) for option in parts)
    if is_typed_dict(kind):
        return any(_has_converted_part(part, within) for part in (*_annotations.of_fields(kind).values(), *parts))
    if kind in _OTHER_DICTS or (kind in DICTS and parts and unwrap(parts[0]) in (int, float, bool)):
        return True
    if kind in DICTS and parts and get_origin(unwrap(parts[0])) in (*UNIONS, Literal):
        return True
    if kind in (*UNIONS, *LISTS, *DICTS):
        return any(_has_converted_part(part, within) for part in parts)
    if not isinstance(kind, type):
        return False
    is_record = dataclasses.is_dataclass(kind) or is_model(kind)
    is_scalar = scalar_of(kind) is not None or is_numpy_scalar(kind)
    return kind in COLLECTIONS or is_record or is_scalar or issubclass(kind, tuple | enum.Enum)


@dataclasses.dataclass(frozen=True)
class _Reader:
    source: Source | None
    is_strict: bool
    """Within a union, even an `int` is checked, since the first member that fits is taken."""

    def read(self, data: Any, annotation: Any, path: str) -> Any:
        if self.is_strict or (data is not None and _converts(annotation)):
            return self._convert(data, unwrap(annotation), path)
        return data

    def _read_all(self, items: abc.Iterable[tuple[Any, Any]], annotation: Any, path: str) -> list[Any]:
        """Reads values of one type, each after its index or key."""
        if not (self.is_strict or _converts(annotation)):
            return [item for _, item in items]
        annotation = unwrap(annotation)
        return [
            self._convert(item, annotation, f"{path}[{key!r}]") if item is not None or self.is_strict else None
            for key, item in items
        ]

    def _convert(self, data: Any, annotation: Any, path: str) -> Any:
        try:
            return self._dispatch(data, get_origin(annotation) or annotation, get_args(annotation), path)
        except Mismatch:
            raise
        except (TypeError, ValueError, AttributeError, ArithmeticError, LookupError) as error:
            name = annotation.__name__ if type(annotation) is type else str(annotation)
            why = f" ({error})" if str(error) else ""
            raise Mismatch(f"{path} is no {name}: {encode_leniently(data).decode():.80}{why}") from None

    def _dispatch(self, data: Any, kind: Any, parts: tuple[Any, ...], path: str) -> Any:
        if kind in UNIONS:
            return self._union(data, parts, path)
        if kind is Literal:
            return _choose(data, parts)
        if kind in _JSON_TYPES:
            return _expect(data, *_JSON_TYPES[kind])
        if kind in LISTS or kind in COLLECTIONS:
            items = self._read_all(enumerate(_expect(data, list)), parts[0] if parts else Any, path)
            return COLLECTIONS[kind](items) if kind in COLLECTIONS else items
        if kind in DICTS:
            return self._dict(_expect(data, dict), kind, parts, path)
        if kind is tuple:
            return self._tuple(_expect(data, list), parts, path)
        if kind is Handle:
            return Handle(data["task"], data["is_new"], self.source, parts[0] if parts else Any)
        return self._instance(data, kind, parts, path) if isinstance(kind, type) else data

    def _instance(self, data: Any, kind: Any, parts: tuple[Any, ...], path: str) -> Any:
        if issubclass(kind, enum.Flag):
            return kind(data)
        if issubclass(kind, enum.Enum):
            return _choose(data, list(kind))
        if scalar := scalar_of(kind):
            return scalar.load(kind, data)
        if is_numpy_scalar(kind):
            return kind(_expect(data, int, float, bool))
        if is_model(kind):
            return kind.model_validate_json(encode_leniently(data))
        is_named_tuple = issubclass(kind, tuple) and hasattr(kind, "_fields")
        if not (is_named_tuple or is_typed_dict(kind) or dataclasses.is_dataclass(kind)):
            return data
        if is_named_tuple:
            data = dict(zip(kind._fields, _expect(data, list), strict=len(data) > len(kind._fields)))
        annotations = _annotations.of_fields(kind)
        variables = dict(zip(getattr(kind, "__parameters__", ()), parts, strict=False))
        fields = {
            name: self.read(item, _annotations.substitute(annotations.get(name, Any), variables), f"{path}.{name}")
            for name, item in _expect(data, dict).items()
        }
        if is_typed_dict(kind):
            if self.is_strict and not kind.__required_keys__ <= fields.keys() <= annotations.keys():
                raise TypeError("it has other keys")
            return fields
        return kind(**fields) if is_named_tuple else _build(kind, fields)

    def _union(self, data: Any, members: tuple[Any, ...], path: str) -> Any:
        strict = _Reader(self.source, is_strict=True)
        # A text stays a text in `Path | str`.
        ordered = sorted(members, key=lambda member: unwrap(member) not in _JSON_TYPES)
        wanted = [member for member in members if member is not type(None)]
        if data is not None and len(wanted) == 1:
            return self.read(data, wanted[0], path)
        for member in ordered:
            try:
                return strict.read(data, member, path)
            except Mismatch:
                continue
        raise TypeError

    def _tuple(self, data: list[Any], parts: tuple[Any, ...], path: str) -> tuple[Any, ...]:
        if not parts or parts[-1] is Ellipsis:
            return tuple(self._read_all(enumerate(data), parts[0] if parts else Any, path))
        if len(data) != len(parts):
            raise ValueError(f"it has {len(data)} items")
        return tuple(self.read(item, parts[index], f"{path}[{index}]") for index, item in enumerate(data))

    def _dict(self, data: dict[str, Any], kind: Any, parts: tuple[Any, ...], path: str) -> Any:
        of_keys, of_values = (*parts, Any, Any)[:2]
        keys = [self._key(text, of_keys, f"the key {text!r} of {path}") for text in data]
        result = dict(zip(keys, self._read_all(data.items(), of_values, path), strict=True))
        return kind(result) if kind in _OTHER_DICTS else result

    def _key(self, text: str, annotation: Any, path: str) -> Any:
        """A key is a text, or else the JSON of another value."""
        if annotation in (str, Any):
            return text
        strict = _Reader(self.source, is_strict=True)
        meanings = []
        for data in (text, *_parsed(text)):
            try:
                meanings.append(strict.read(data, annotation, path))
            except Mismatch:
                continue
        if not meanings:
            raise Mismatch(f"{path} is no {getattr(annotation, '__name__', annotation)}")
        if meanings[-1] != meanings[0] and get_origin(unwrap(annotation)) in UNIONS:
            raise Mismatch(f"{path} could be {meanings[0]!r} or {meanings[-1]!r}; give the keys one type")
        return meanings[0]


def _parsed(text: str) -> list[Any]:
    try:
        return [json.loads(text)]
    except ValueError:
        return []


def _expect(data: Any, *kinds: type) -> Any:
    if type(data) not in kinds:
        raise TypeError
    return data


def _choose(data: Any, options: abc.Sequence[Any]) -> Any:
    """Finds the member of an enum, or the option of a `Literal`."""
    for option in options:
        value = option.value if isinstance(option, enum.Enum) else option
        if (list(value) if isinstance(value, tuple) else value) == data:
            return option
    raise ValueError


def _build(kind: Any, fields: dict[str, Any]) -> Any:
    computed = {field.name: fields.pop(field.name) for field in dataclasses.fields(kind) if not field.init and field.name in fields}
    value = kind(**fields)
    for name, item in computed.items():
        object.__setattr__(value, name, item)
    return value
