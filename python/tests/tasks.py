"""Tasks that evaluate their argument."""

import asyncio
import contextlib
import ctypes
import os
import socket
import threading

import tripod

kept = []


def meet():
    with socket.socket(socket.AF_UNIX) as door:
        door.connect("door")
        try:
            # The test may close the connection before the task has sent anything.
            with contextlib.suppress(ConnectionError):
                door.send(b"%10d" % os.getpid())
                door.recv(1)
        except tripod.Cancelled:
            door.send(b"stopped")
            raise


async def meet_async():
    reader, writer = await asyncio.open_unix_connection("door")
    try:
        await reader.read()
    except asyncio.CancelledError:
        writer.write(b"stopped")
        raise
    finally:
        writer.close()


def meet_without_threads():
    """Keeps the lock of the interpreter, as a long call of a C library does."""
    with socket.socket(socket.AF_UNIX) as door:
        door.connect("door")
        ctypes.PyDLL(None).read(door.fileno(), ctypes.create_string_buffer(1), 1)


async def thread_beside_wait():
    begun, left = threading.Event(), threading.Event()

    def once():
        os.mkdir("once")
        begun.set()
        return int(left.wait())

    step = asyncio.create_task(asyncio.to_thread(tripod.step, "once", once))
    step.add_done_callback(lambda _: begun.set())
    await asyncio.to_thread(begun.wait)
    try:
        await asyncio.wait_for(tripod.aio.sleep("rest", 0), None if step.done() else 0.1)
    except asyncio.TimeoutError:
        os.mkdir("timed out")
    finally:
        left.set()
    return await step


async def is_new(adding):
    return (await adding).is_new


def fill(mib, byte=b"x"):
    return [byte * (1 << 20) for _ in range(mib)]


def run(code):
    return eval(code)


async def run_async(code):
    return await eval(code)


def define(app):
    app.task(run)
    app.task(run_async)
    app.task(kind="large")(run)
    return app


app = define(tripod.App())
