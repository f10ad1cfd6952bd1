"""Tells a function that is defined again, as in a notebook, from another one that has the same name."""

import functools
import inspect
from collections.abc import Callable
from types import CodeType
from typing import Any


def name_of(function: Callable[..., Any]) -> str:
    return f"{function.__module__}.{getattr(function, '__qualname__', function)}"


def running_module() -> CodeType | None:
    """The code of the module or the cell that is running. It is another object each time that it runs."""
    frame = inspect.currentframe()
    while frame and frame.f_code.co_name != "<module>":
        frame = frame.f_back
    return frame.f_code if frame else None


def is_same(one: Callable[..., Any], other: Callable[..., Any]) -> bool:
    """Whether both have the same code, and have captured the same objects."""
    if one == other:
        return True
    if not (inspect.isfunction(one) and inspect.isfunction(other)) or one.__code__ is not other.__code__:
        return False
    return all(first is second for first, second in zip(_captured(one), _captured(other), strict=True))


def _captured(function: Any) -> list[object]:
    values = [*(function.__defaults__ or ()), *(function.__kwdefaults__ or {}).values()]
    for cell in function.__closure__ or ():
        try:
            values.append(cell.cell_contents)
        except ValueError:
            values.append(cell)
    return values


def is_made_by_a_call(function: Callable[..., Any]) -> bool:
    """Whether one place in the source can make many such functions, which do different things."""
    return isinstance(function, functools.partial) or inspect.ismethod(function) or "<" in name_of(function)
