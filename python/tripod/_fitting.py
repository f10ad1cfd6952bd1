"""Checks that the arguments of a task, once `_receiving` has converted them, fit their annotations.

Only what is known not to fit is refused. Classes that the package does not convert count as `Any`.
Results and steps are not checked, since their work is done.
"""

import dataclasses
import enum
import functools
from collections import abc
from typing import Any, Literal, get_args, get_origin

from . import _annotations
from ._annotations import UNIONS, unwrap
from ._errors import Mismatch
from ._handle import Handle
from ._receiving import COLLECTIONS, DICTS, LISTS, is_model, is_numpy_scalar, is_typed_dict
from ._scalars import scalar_of

_SEQUENCES = (*LISTS, *COLLECTIONS)
# As for a type checker, a `bool` is an `int`, and an `int` is a `float`.
_PLAIN: dict[Any, tuple[type, ...]] = {
    str: (str,),
    bool: (bool,),
    int: (int,),
    float: (float, int),
    type(None): (type(None),),
}


def check(value: Any, annotation: Any, path: str, default: object = ...) -> None:
    """Raises `Mismatch`. If its `default` is `None`, the value may be `None` too."""
    if annotation is Any or (value is None and default is None):
        return
    try:
        annotation, kind, parts, classes = _analyse_cached(annotation)
    except TypeError:
        # An annotation such as `Annotated[int, []]` has no hash.
        annotation, kind, parts, classes = _analyse(annotation)
    if classes:
        if fits := isinstance(value, classes):
            _check_parts(value, kind, parts, path)
    elif kind is Literal:
        fits = any(type(value) is type(option) and value == option for option in parts)
    else:
        fits = kind not in UNIONS or _fits_union(value, parts, path)
    if not fits:
        name = annotation.__name__ if isinstance(annotation, type) and not parts else annotation
        raise Mismatch(f"{path} is no {name}: {value!r:.80}")


def quick_test(annotation: Any) -> abc.Callable[[Any], bool]:
    """The test is true only for JSON that fits the annotation as it is. Other JSON may fit too."""
    if annotation is Any:
        return lambda _: True
    if type(annotation) is type and annotation in _PLAIN:
        classes = _PLAIN[annotation]
        return lambda data: type(data) in classes
    parts = get_args(annotation)
    if get_origin(annotation) is list and len(parts) == 1 and type(parts[0]) is type and parts[0] in _PLAIN:
        has_all = frozenset(_PLAIN[parts[0]]).issuperset
        return lambda data: type(data) is list and has_all(map(type, data))
    return lambda _: False


def _analyse(annotation: Any) -> tuple[Any, Any, tuple[Any, ...], Any]:
    """The unwrapped annotation, its origin, its arguments, and the classes of its values."""
    annotation = unwrap(annotation)
    kind = get_origin(annotation) or annotation
    is_class = isinstance(kind, type) and kind not in UNIONS
    return annotation, kind, get_args(annotation), _classes_of(kind) if is_class else None


_analyse_cached = functools.lru_cache(1024)(_analyse)


def _check_parts(value: Any, kind: Any, parts: tuple[Any, ...], path: str) -> None:
    if kind in _PLAIN:
        return
    if kind in _SEQUENCES or (kind is tuple and (not parts or parts[-1] is Ellipsis)):
        _check_all(enumerate(value), parts[0] if parts else Any, path)
    elif kind in DICTS:
        of_keys, of_values = (*parts, Any, Any)[:2]
        for key in value if of_keys is not Any else ():
            check(key, of_keys, f"a key of {path}")
        _check_all(value.items(), of_values, path)
    elif kind is tuple:
        for index, (item, part) in enumerate(zip(value, parts, strict=False)):
            check(item, part, f"{path}[{index}]")
    else:
        _check_fields(value, kind, parts, path)


def _classes_of(kind: type) -> type | tuple[type, ...]:
    """The classes in which a value of this annotation arrives."""
    if kind in _PLAIN:
        return _PLAIN[kind]
    if kind in DICTS or is_typed_dict(kind):
        return abc.Mapping
    is_record = dataclasses.is_dataclass(kind) or is_model(kind) or hasattr(kind, "_fields") and issubclass(kind, tuple)
    is_scalar = scalar_of(kind) or is_numpy_scalar(kind) or issubclass(kind, enum.Enum)
    if is_record or is_scalar or kind in (*_SEQUENCES, tuple, Handle):
        return kind
    # A subclass of these arrives as its base.
    return next((_PLAIN.get(it, it) for it in (str, int, float, list, dict) if issubclass(kind, it)), object)


def _fits_union(value: Any, members: tuple[Any, ...], path: str) -> bool:
    wanted = [member for member in members if member is not type(None)]
    if value is not None and len(wanted) == 1:
        check(value, wanted[0], path)
        return True
    for member in members:
        try:
            check(value, member, path)
        except Mismatch:
            continue
        return True
    return False


def _check_all(items: abc.Iterable[tuple[Any, Any]], annotation: Any, path: str) -> None:
    if annotation is not Any:
        for key, item in items:
            if type(item) is not annotation or annotation not in _PLAIN:
                check(item, annotation, f"{path}[{key!r}]")


def _check_fields(value: Any, kind: Any, parts: tuple[Any, ...], path: str) -> None:
    """A pydantic model has checked its own."""
    if is_typed_dict(kind):
        fields, defaults = value, {}
        for name in sorted(kind.__required_keys__ - value.keys()):
            # Python does not see a `NotRequired` that is in quotes.
            if "NotRequired" not in str(_annotations.written(kind)[name]):
                raise Mismatch(f"{path} lacks the key {name!r}")
    elif dataclasses.is_dataclass(kind):
        defaults = {field.name: field.default for field in dataclasses.fields(kind) if field.init}
        fields = {name: getattr(value, name) for name in defaults}
    elif issubclass(kind, tuple) and hasattr(value, "_asdict"):
        fields, defaults = value._asdict(), value._field_defaults
    else:
        return
    annotations = _annotations.of_fields(kind)
    variables = dict(zip(getattr(kind, "__parameters__", ()), parts, strict=False))
    for name, item in fields.items():
        if item is not (default := defaults.get(name, ...)):
            check(item, _annotations.substitute(annotations.get(name, Any), variables), f"{path}.{name}", default)
