"""Reads the annotations of functions and classes, as far as they can be resolved."""

import collections.abc
import functools
import inspect
import sys
import types
import typing
from collections.abc import Callable, Mapping
from typing import Any, get_args, get_origin

if sys.version_info >= (3, 14):
    import annotationlib

UNIONS = (typing.Union, types.UnionType)

_AWAITABLES = (collections.abc.Awaitable, collections.abc.Coroutine)


def signature(function: Callable[..., Any]) -> inspect.Signature:
    """Does not fail at an annotation whose names are defined later, or only for type checkers."""
    if sys.version_info >= (3, 14):
        return inspect.signature(function, annotation_format=annotationlib.Format.FORWARDREF)
    return inspect.signature(function)


def written(owner: Any) -> dict[str, Any]:
    """The annotations of a function or class itself. Those with unknown names stay unresolved."""
    if sys.version_info >= (3, 14):
        return annotationlib.get_annotations(owner, format=annotationlib.Format.FORWARDREF)
    return inspect.get_annotations(owner)


def of_function(function: Callable[..., Any]) -> dict[str, Any]:
    """By the name of the parameter, and `return` for the result. Those of an async function describe what it awaits to."""
    while isinstance(function, functools.partial):
        function = function.func
    function = inspect.unwrap(function)
    if inspect.isclass(function):
        return {"return": function}
    if not inspect.isroutine(function):
        function = type(function).__call__
    names = getattr(function, "__globals__", {})
    found = {name: _resolve(annotation, names) for name, annotation in written(function).items()}
    if get_origin(result := found.get("return")) in _AWAITABLES:
        found["return"] = get_args(result)[-1]
    return found


@functools.lru_cache(1024)
def of_fields(kind: type) -> dict[str, Any]:
    """Those of a dataclass, a `NamedTuple` or a `TypedDict`."""
    found: dict[str, Any] = {}
    for owner in reversed(kind.__mro__):
        names = {kind.__name__: kind} | getattr(sys.modules.get(owner.__module__), "__dict__", {})
        found |= {name: _resolve(annotation, names) for name, annotation in written(owner).items()}
    return found


def _resolve(annotation: Any, names: dict[str, Any]) -> Any:
    """A name that exists only for type checkers counts as `Any`, and leaves the other annotations intact."""
    try:
        return typing.get_type_hints(types.SimpleNamespace(__annotations__={"it": annotation}), names)["it"]
    except (NameError, TypeError, AttributeError, SyntaxError):
        return Any


def unwrap(annotation: Any) -> Any:
    """Looks through `NewType`, `Annotated`, `type` statements and type variables."""
    while True:
        origin = get_origin(annotation)
        if hasattr(annotation, "__supertype__"):
            annotation = annotation.__supertype__
        elif origin is typing.Annotated:
            annotation = get_args(annotation)[0]
        elif type(alias := origin or annotation).__name__ == "TypeAliasType":
            arguments = dict(zip(alias.__type_params__, get_args(annotation), strict=False))
            annotation = substitute(_lazy_part(alias, "__value__"), arguments)
        elif isinstance(annotation, typing.TypeVar):
            annotation = _lazy_part(annotation, "__bound__") or Any
        else:
            return type(None) if annotation is None else annotation


def _lazy_part(annotation: Any, name: str) -> Any:
    try:
        return getattr(annotation, name)
    except NameError:
        return Any


def substitute(annotation: Any, arguments: Mapping[Any, Any]) -> Any:
    """Replaces type variables: `list[T]` becomes `list[int]` within a `Box[int]`."""
    if isinstance(annotation, typing.TypeVar):
        return arguments.get(annotation, annotation)
    variables = getattr(annotation, "__parameters__", ()) if arguments and get_origin(annotation) else ()
    return annotation[tuple(arguments.get(it, it) for it in variables)] if variables else annotation
