"""A process of `tripod work`, which exchanges lines of JSON with it over standard input."""

import asyncio
import contextlib
import json
import os
import signal
import socket
import sys
from collections.abc import Sequence

from ._app import App
from ._attempt import Attempt
from ._django import close_old_connections
from ._errors import Cancelled
from ._json import Object, encode
from ._signals import handling
from ._threads import in_thread


class SupervisedWorker:
    def __init__(self, apps: Sequence[App]) -> None:
        self._apps = apps
        self._socket = socket.socket(fileno=os.dup(0))
        self._socket.settimeout(None)
        self._lines = self._socket.makefile("rb")
        self._is_busy = False
        # Programs such as ffmpeg would read the messages.
        with open(os.devnull, "rb") as nothing:
            os.dup2(nothing.fileno(), 0)

    def run(self, wanted: Object) -> None:
        # One loop serves all tasks, since clients of databases belong to the loop that has opened them.
        loop = asyncio.new_event_loop()
        asyncio.set_event_loop(loop)
        with handling(signal.SIGTERM, self._terminate), self._socket, self._lines, contextlib.closing(loop):
            with contextlib.suppress(Cancelled):
                report = "ready", wanted
                while True:
                    # What a task has left running in the background goes on between tasks.
                    if asyncio.all_tasks(loop):
                        lease = loop.run_until_complete(in_thread(self._exchange, *report))
                    else:
                        lease = self._exchange(*report)
                    close_old_connections()
                    self._is_busy = True
                    report = Attempt(lease, self._save).run(self._apps, loop.run_until_complete)
                    self._is_busy = False
                    close_old_connections()
                    with contextlib.suppress(OSError, ValueError):
                        sys.stdout.flush()
            self._is_busy = False
            for task in (tasks := asyncio.all_tasks(loop)):
                task.cancel()
            if tasks:
                loop.run_until_complete(asyncio.wait(tasks))

    def _save(self, steps: Object) -> Object:
        return self._exchange("heartbeat", {"steps": steps})

    def _exchange(self, verb: str, fields: Object) -> Object:
        with contextlib.suppress(ConnectionError):
            self._socket.sendall(encode({verb: fields}) + b"\n")
            if (line := self._lines.readline()).endswith(b"\n"):
                return dict(json.loads(line))
        raise Cancelled

    def _terminate(self) -> None:
        """`tripod work` closes the socket first. systemd signals every process, and then the task should finish."""
        with contextlib.suppress(BlockingIOError):
            if self._is_busy and not self._socket.recv(1, socket.MSG_PEEK | socket.MSG_DONTWAIT):
                self._is_busy = False
                raise Cancelled
