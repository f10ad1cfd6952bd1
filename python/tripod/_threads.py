"""Threads for the requests of async code, and what a new thread inherits from a task."""

import asyncio
import contextvars
import functools
import os
import sys
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

T = TypeVar("T")

CALLING_LOOP: contextvars.ContextVar[asyncio.AbstractEventLoop] = contextvars.ContextVar("loop")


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
