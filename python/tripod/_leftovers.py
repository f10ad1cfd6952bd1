"""Undoes what a task has left behind in its process, so that the next task does not fail because of it.

Globals and environment variables stay, since programs keep their caches and their settings there.
"""

import importlib
import logging
import os
import resource
import signal
import socket
import sys
from collections.abc import Mapping
from typing import Any

from ._django import active_locale

_LIMITS = (resource.RLIMIT_AS, resource.RLIMIT_CPU, resource.RLIMIT_DATA, resource.RLIMIT_FSIZE, resource.RLIMIT_NOFILE)
_SIGNALS = (signal.SIGTERM, signal.SIGPIPE, signal.SIGCHLD)
_SET_MASK = int(signal.SIG_SETMASK)
# The module `signal` wraps this one, and converts each result to an enum. That takes longer than a short task.
_unwrapped = importlib.import_module("_signal")


class ProcessState:
    """The state of the process before its first task."""

    def __init__(self) -> None:
        self._folder = os.open(".", getattr(os, "O_PATH", os.O_RDONLY))
        self._umask = os.umask(0o077)
        os.umask(self._umask)
        self._streams = [sys.stdout, sys.stderr]
        self._handlers = _handlers()
        self._blocked = signal.pthread_sigmask(signal.SIG_BLOCK, [])
        self._disabled_level = logging.root.manager.disable
        self._restore_locale = active_locale()
        self._has_alarm = signal.getitimer(signal.ITIMER_REAL)[0] > 0
        self._socket_timeout = socket.getdefaulttimeout()
        self._recursion_limit = sys.getrecursionlimit()
        self._limits = list(map(resource.getrlimit, _LIMITS))
        self._variables = dict(os.environ)
        self._before_task = dict(_variables())

    def restore(self, has_failed: bool) -> bool:
        """Returns false if the process is beyond repair, so that the next task needs a new one."""
        # This runs after every task, so it calls no function of its own unless something has changed.
        is_fit = True
        try:
            seconds, interval = signal.getitimer(signal.ITIMER_REAL)
            # A timer that repeats belongs to a profiler.
            if seconds and not interval and not self._has_alarm:
                signal.setitimer(signal.ITIMER_REAL, 0)
            _unwrapped.pthread_sigmask(_SET_MASK, self._blocked)
            if [*map(_unwrapped.getsignal, _SIGNALS)] != self._handlers:
                is_fit &= self._restore_handlers()
            output, errors = self._streams
            try:
                are_kept = sys.stdout is output and sys.stderr is errors and not (output.closed or errors.closed)
            except (AttributeError, ValueError):
                are_kept = False
            if not are_kept:
                is_fit &= self._restore_streams()
            # Decoding the environment would take longer than a short task.
            if self._before_task != getattr(os.environ, "_data", os.environ):
                is_fit &= self._restore_variables(has_failed)
            if self._restore_locale:
                self._restore_locale()
            if logging.root.manager.disable != self._disabled_level:
                logging.disable(self._disabled_level)
            os.umask(self._umask)
            if socket.getdefaulttimeout() != self._socket_timeout:
                socket.setdefaulttimeout(self._socket_timeout)
            if sys.getrecursionlimit() < self._recursion_limit:
                sys.setrecursionlimit(self._recursion_limit)
            limits = [*map(resource.getrlimit, _LIMITS)]
            if limits != self._limits and any(map(_is_lower, limits, self._limits)):
                return False
            os.fchdir(self._folder)
            os.close(lowest_free := os.dup(self._folder))
            files_max = limits[-1][0]
            return is_fit and (2 * lowest_free < files_max or files_max == resource.RLIM_INFINITY)
        except Exception:  # noqa: BLE001
            # No leftover may cost the task its report.
            return False

    def _restore_handlers(self) -> bool:
        for number, first, now in zip(_SIGNALS, self._handlers, _handlers(), strict=True):
            # If children are ignored or reaped, every program that a task starts seems to succeed. But whatever has set a
            # handler for them may still need it.
            if first is not None and (number != signal.SIGCHLD or now == signal.SIG_IGN):
                _unwrapped.signal(number, first)
        return _handlers()[-1:] == self._handlers[-1:]

    def _restore_streams(self) -> bool:
        # A task may have detached a stream, to wrap it anew. The new stream then has to stay.
        pairs = zip(self._streams, (sys.stdout, sys.stderr), strict=True)
        sys.stdout, sys.stderr = self._streams = [first if _is_open(first) else now for first, now in pairs]
        return all(map(_is_open, self._streams))

    def _restore_variables(self, has_failed: bool) -> bool:
        os.environ.update({name: value for name, value in self._variables.items() if name not in os.environ})
        self._before_task = dict(_variables())
        # A task that has failed may not have come to undo a change that was meant only for itself.
        return not has_failed


def _handlers() -> list[object]:
    return list(map(_unwrapped.getsignal, _SIGNALS))


def _is_open(stream: object) -> bool:
    try:
        return not getattr(stream, "closed", False)
    except ValueError:
        return False


def _is_lower(limit: tuple[int, int], other: tuple[int, int]) -> bool:
    """Compares the soft limits."""
    return limit[0] != resource.RLIM_INFINITY and (other[0] == resource.RLIM_INFINITY or limit[0] < other[0])


def _variables() -> Mapping[Any, Any]:
    """The environment, not decoded."""
    variables: Mapping[Any, Any] = getattr(os.environ, "_data", os.environ)
    return variables
