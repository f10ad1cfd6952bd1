"""Runs the programs of the scenarios, whose operations `interpreter.rs` explains. ASYNC selects `tripod.aio`."""

import asyncio
import os
import socket
import threading
from pathlib import Path

import tripod
import tripod.aio

IS_ASYNC = "ASYNC" in os.environ
app = tripod.App("default")


def finish(coroutine):
    """Runs a coroutine that never yields, without an event loop."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        return end.value
    raise AssertionError("it has yielded")


async def call(name, *args, **kwargs):
    if IS_ASYNC:
        return await getattr(tripod.aio, name)(*args, **kwargs)
    return getattr(tripod, name)(*args, **kwargs)


def notes():
    return Path(f"notes-{tripod.current().id}")


def note(word):
    with notes().open("a") as file:
        file.write(f"{word} ")
    return word


async def evaluate(program):
    match program:
        case ["all", *parts]:
            return [await evaluate(part) for part in parts]
        case ["step", name, code]:
            return await call("step", name, lambda: evaluate(code) if IS_ASYNC else finish(evaluate(code)))
        case ["sleep", name, ms]:
            return await call("sleep", name, ms / 1000)
        case ["map", name, *children]:
            return await call("map", name, task, children)
        case ["many", name, count, child]:
            return await call("map", name, task, [await evaluate(child)] * count)
        case ["outcomes", name, *children]:
            outcomes = await call("map", name, task, children, return_errors=True)
            return ["failed" if isinstance(outcome, tripod.ChildFailed) else outcome for outcome in outcomes]
        case ["catch", code]:
            try:
                return await evaluate(code)
            except tripod.ChildFailed:
                return "failed"
        case ["swallow", code]:
            try:
                return await evaluate(code)
            except BaseException:  # noqa: BLE001
                return "swallowed"
        case ["first", code]:
            return await evaluate(code) if notes().read_text().count("run") == 1 else None
        case ["lossy"]:
            return await call("step", "lossy", lambda: {1: (2,)}) == {"1": [2]}
        case ["note", word]:
            return note(word)
        case ["text", length]:
            return "x" * length
        case ["lengths", texts]:
            return [len(text) for text in await evaluate(texts)]
        case ["key"]:
            return tripod.current().idempotency_key
        case ["attempt"]:
            return tripod.current().attempt
        case ["inputs"]:
            return tripod.current().inputs
        case ["fail"]:
            raise OSError("out of paper")
        case ["fatal"]:
            raise tripod.Fatal("no such page")
        case ["ring"]:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as bell:
                return bell.sendto(tripod.current().id.to_bytes(8, "big"), "bell")
        case ["hang"]:
            return await asyncio.Event().wait() if IS_ASYNC else threading.Event().wait()
        case [*_]:
            raise AssertionError(f"unknown operation: {program}")
    return program


async def run_async(program):
    note("run")
    return await evaluate(program)


def run_sync(program):
    return finish(run_async(program))


task = app.task(kind="run", attempts=1)(run_async if IS_ASYNC else run_sync)
