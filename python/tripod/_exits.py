"""Divides what a program does at its exit between a template and its forks.

A library's handlers run in each process, since they send what that process has buffered. Those that
delete files or end programs stay with the template, which has made them. Of the program's own
handlers, nobody knows which kind they are.
"""

import atexit
import functools
import inspect
import os
import sys
import tempfile
import weakref
from collections.abc import Callable
from typing import Any

_REMOVING_MODULES = ("os", "pathlib", "posix", "shutil", "subprocess", "tempfile")
# The temporary files and folders, each with the module that has asked for it.
_TEMPORARY: list[tuple[Any, str]] = []


def watch() -> None:
    """From now on, notes temporary files and folders."""
    for name in ("mkdtemp", "mkstemp"):
        setattr(tempfile, name, _noting(getattr(tempfile, name)))


def _noting(make: Callable[..., Any]) -> Callable[..., Any]:
    pid = os.getpid()

    @functools.wraps(make)
    def noting(*args: Any, **kwargs: Any) -> Any:
        made, frame = make(*args, **kwargs), inspect.currentframe()
        while frame and frame.f_globals.get("__name__") in (__name__, "tempfile"):
            frame = frame.f_back
        if frame and os.getpid() == pid:
            _TEMPORARY.append((made[1] if isinstance(made, tuple) else made, frame.f_globals.get("__name__", "")))
        return made

    return noting


class Exits:
    """The handlers of a template. `packages` have its tasks, and `objects` are all it has."""

    def __init__(self, packages: set[str], objects: list[Any]) -> None:
        self._packages = packages | {"__main__"}
        self._handlers = _registered()
        finalizers = (it for it in objects if type(it) is weakref.finalize and it.atexit)
        self._finalizers = {it: found[1] for it in finalizers if (found := it.peek())}

    def obstacles(self) -> list[str]:
        """What all forks would share, although each fresh process has its own."""
        functions = map(_unwrap, [*self._handlers, *self._finalizers.values()])
        handlers = [getattr(it, "__qualname__", repr(it)) for it in functions if self._is_own(_module_of(it))]
        paths = [os.fsdecode(path) for path, module in _TEMPORARY if self._is_own(module) and os.path.exists(path)]
        return [f"the exit handler {it}" for it in handlers] + [f"the temporary path {it}" for it in paths]

    def leave_removals_to_template(self) -> None:
        for handler in filter(_removes, self._handlers):
            atexit.unregister(handler)
        for finalizer, function in self._finalizers.items():
            if _removes(function):
                finalizer.detach()
        if paths := tuple(os.path.join(os.fsdecode(path), "") for path, _ in _TEMPORARY):
            atexit.register(sys.addaudithook, _protecting(paths))

    def _is_own(self, module: str) -> bool:
        package = module.partition(".")[0]
        path = getattr(sys.modules.get(module), "__file__", None)
        is_library = not path or "-packages" in path or package in (*sys.stdlib_module_names, __package__)
        return package in self._packages or not is_library


def _protecting(paths: tuple[str, ...]) -> Callable[[str, tuple[Any, ...]], None]:
    """For the end of a fork, when a library's `__del__` would delete what the other forks still use."""
    # The hook outlasts the globals of modules.
    join, absolute, decode = os.path.join, os.path.abspath, os.fsdecode

    def hook(event: str, arguments: tuple[Any, ...]) -> None:
        if event in ("os.remove", "os.rmdir", "shutil.rmtree") and join(absolute(decode(arguments[0])), "") in paths:
            raise PermissionError(f"tripod: other forks still use {arguments[0]}, so their template deletes it")

    return hook


def _registered() -> list[Any]:
    """`atexit` does not list its functions, but compares each with the one to unregister."""
    found = []

    class Probe:
        def __call__(self) -> None: ...

        def __eq__(self, other: object) -> bool:
            found.append(other)
            return False

    atexit.unregister(Probe())
    return found


def _unwrap(function: Any) -> Any:
    return _unwrap(function.func) if isinstance(function, functools.partial) else function


def _module_of(function: Any) -> str:
    return getattr(_unwrap(function), "__module__", None) or ""


def _removes(function: Any) -> bool:
    return _module_of(function).partition(".")[0] in _REMOVING_MODULES
