"""Empties the buffers of the standard streams, so that what a task has printed reaches `tripod work` before its end."""

import contextlib
import sys
from collections.abc import Callable
from functools import partial

_BY_LINES = 1

_flushes_of_c: list[Callable[[], object]] = []


def buffer_lines_of_c() -> None:
    """Libraries in C have a buffer of their own, which keeps many lines if standard output is a pipe."""
    # Python can be built without `ctypes`.
    with contextlib.suppress(ImportError, OSError, ValueError):
        import ctypes

        library = ctypes.CDLL(None)
        stream = ctypes.c_void_p.in_dll(library, "stdout" if sys.platform == "linux" else "__stdoutp")
        library.fflush(stream)
        library.setvbuf(stream, None, _BY_LINES, ctypes.c_size_t(0))
        _flushes_of_c[:] = [partial(library.fflush, stream)]


def flush() -> None:
    for stream in (sys.stdout, sys.stderr):
        # A task may have closed or replaced it. `contextlib.suppress` would slow each task.
        try:
            stream.flush()
        except (OSError, ValueError, AttributeError):
            pass
    for flush_of_c in _flushes_of_c:
        flush_of_c()
