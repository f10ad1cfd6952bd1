"""Sends the requests of async code. The threads of its event loop may all be busy with the user's work."""

import asyncio
import contextvars
import functools
import os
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
    context, loop = contextvars.copy_context(), asyncio.get_running_loop()
    context.run(CALLING_LOOP.set, loop)
    return await loop.run_in_executor(_executor(os.getpid()), lambda: context.run(function, *args))
