"""Threads for async code, what a new thread inherits from a task, and how one is stopped."""

import asyncio
import contextlib
import contextvars
import functools
import os
import sys
import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any, TypeVar

T = TypeVar("T")

CALLING_LOOP: contextvars.ContextVar[asyncio.AbstractEventLoop] = contextvars.ContextVar("loop")
# The calls that an async task has handed to threads. They go on if the task is cancelled.
LEFT_RUNNING: contextvars.ContextVar[set[Future[Any]]] = contextvars.ContextVar("left running")


class NotingExecutor(ThreadPoolExecutor):
    """For `asyncio.to_thread`. It keeps `LEFT_RUNNING` up to date."""

    def submit(self, function: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        future = super().submit(function, *args, **kwargs)
        if (running := LEFT_RUNNING.get(None)) is not None:
            running.add(future)
            future.add_done_callback(running.discard)
        return future


@functools.cache
def _executor(pid: int) -> ThreadPoolExecutor:
    """A forked process needs threads of its own."""
    return ThreadPoolExecutor(32, f"tripod-{pid}")


async def in_thread(function: Callable[..., T], *args: object) -> T:
    """The threads of the event loop may all be busy with the user's work."""
    context, loop = contextvars.copy_context(), asyncio.get_running_loop()
    context.run(CALLING_LOOP.set, loop)
    return await loop.run_in_executor(_executor(os.getpid()), lambda: context.run(function, *args))


@functools.cache
def prepare_new_threads(prepare: Callable[[], None]) -> None:
    """Calls `prepare` in the context that a new thread inherits, as on free-threaded Python.

    A context that is passed to a thread on purpose stays as it is.
    """
    if not getattr(sys.flags, "thread_inherit_context", False):
        return
    inheriting_start = threading.Thread.start

    @functools.wraps(inheriting_start)
    def start(thread: threading.Thread) -> None:
        context = contextvars.copy_context()
        context.run(prepare)
        context.run(inheriting_start, thread)

    threading.Thread.start = start  # type: ignore[assignment,method-assign]


def raise_in(thread: threading.Thread, error: type[BaseException] | None) -> None:
    """Raises `error` in the thread when it next runs Python code. `None` takes that back."""
    # Some builds of Python lack it. The task then stops at its next step.
    with contextlib.suppress(ImportError, AttributeError):
        import ctypes

        raised = ctypes.py_object(error) if error else None
        ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(thread.ident or 0), raised)
