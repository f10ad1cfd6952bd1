"""The template of `tripod work --fork`: it takes no tasks, and forks the processes that do.

A fork has to give the same results as a fresh process. If it cannot, it says why, and ends.
"""

import atexit
import gc
import json
import os
import signal
import socket
import sys
from collections.abc import Sequence

from . import _exits, _inheritance, _reloading, _seeds
from ._app import App
from ._django import close_all_connections
from ._endpoint import Endpoint
from ._json import Object, encode
from ._signals import handling, ignore

_REQUEST_BYTES = 1 << 16

if os.environ.get("TRIPOD_WORK_FORK"):
    _exits.watch()
    _inheritance.watch()
    _seeds.watch()
    _START = _reloading.Start()


def serve_as_template(apps: Sequence[App], wanted: Object) -> bool:
    """Returns true in each fork, whose standard input is then its own socket. Returns false when the worker has ended."""
    # Two processes must not talk over one connection.
    close_all_connections()
    # The collector does not list what the program has frozen.
    gc.unfreeze()
    gc.collect()
    objects = gc.get_objects()
    if (first_digests := _reloading.first_findings()) is None:
        _START.repeat(_seeds.digests(objects))
    for endpoint in (it for it in objects if type(it) is Endpoint):
        endpoint.close()
    packages = {task.__module__.partition(".")[0] for app in apps for task in app.tasks.values()}
    exits = _exits.Exits(packages, objects)
    _seeds.plan(objects, first_digests)
    _inheritance.flush_texts(objects)
    del objects
    inheritance = _inheritance.Inheritance()
    # The collector would write to every object, and so copy the pages into each fork.
    gc.freeze()
    # Python's last collection closes the files of modules and calls each `__del__`, but passes over what is frozen.
    atexit.register(gc.unfreeze)
    # The template outlasts its forks, even if systemd signals every process.
    with handling(signal.SIGTERM, lambda: None):
        if not _serve(wanted):
            ignore(signal.SIGTERM)
            _seeds.finish()
            inheritance.leave_files_to_forks()
            return False
    if obstacles := exits.obstacles() + _seeds.finish() + _take_over(inheritance):
        _refuse(obstacles)
    exits.leave_removals_to_template()
    return True


def _take_over(inheritance: _inheritance.Inheritance) -> list[str]:
    if not inheritance.take_over():
        return []
    # A pool may have dropped its connections in this fork, and left them to the collector.
    gc.unfreeze()
    gc.collect()
    return inheritance.take_over()


def _refuse(obstacles: list[str]) -> None:
    lines = [
        "tripod: --fork cannot give each process its own copy of what the program has made at import:",
        *(f"  {it}" for it in obstacles),
        "make these in a task or in os.register_at_fork(after_in_child=...), or leave out --fork",
    ]
    os.write(2, "\n".join([*lines, ""]).encode(errors="backslashreplace"))
    os._exit(1)


def _serve(wanted: Object) -> bool:
    with socket.socket(fileno=os.dup(0)) as worker:
        worker.settimeout(None)
        worker.sendall(encode({"ready": wanted | {"forks": True}}) + b"\n")
        while request := _receive(worker):
            fork, descriptors = request
            own_input, answer, *streams = descriptors
            if is_fork := _fork_twice(answer):
                os.dup2(own_input, 0)
                _inheritance.replace_pipes(dict(zip(fork["pipes"], streams, strict=True)))
                # The programs that a task starts must not take themselves for workers.
                os.environ.update(it for it in fork["variables"].items() if not it[0].startswith("TRIPOD_WORK"))
            for descriptor in descriptors:
                os.close(descriptor)
            if is_fork:
                return True
    return False


def _receive(worker: socket.socket) -> tuple[Object, list[int]] | None:
    """The request for a fork, and its descriptors: its input, the socket for its ID, and its two streams."""
    line, descriptors, _, _ = socket.recv_fds(worker, _REQUEST_BYTES, 4)
    while line and not line.endswith(b"\n") and (more := worker.recv(_REQUEST_BYTES)):
        line += more
    return (json.loads(line)["fork"], descriptors) if line else None


def _fork_twice(answer: int) -> bool:
    """The process in the middle ends at once, so that the fork becomes a child of `tripod work`. Returns true in the fork."""
    # Each fork would write what is still in the buffers.
    for stream in filter(None, (sys.stdout, sys.stderr)):
        stream.flush()
    if middle := os.fork():
        os.waitpid(middle, 0)
        return False
    fork = None
    try:
        if not (fork := os.fork()):
            return True
        os.setpgid(fork, fork)
        os.write(answer, str(fork).encode())
    except OSError as error:
        os.write(answer, str(error).encode())
    finally:
        if fork != 0:
            os._exit(0)
    return False
