"""A process of `tripod work`, which exchanges lines of JSON with it over standard input."""

import asyncio
import contextlib
import faulthandler
import json
import os
import select
import signal
import socket
import sys
from collections.abc import Sequence

from . import _code
from ._app import App
from ._attempt import Attempt, Report
from ._crashes import log_crash
from ._declaring import functions_of
from ._django import close_old_connections
from ._errors import Cancelled
from ._forking import serve_as_template
from ._json import Object, encode
from ._signals import handling, ignore
from ._threads import in_thread

_STDERR = 2
_UNINTERRUPTED_SECONDS = 1.0
# When `tripod work` kills a process for memory, it closes the socket within this time after the signal.
_CLOSES_WITHIN_SECONDS = 0.2


def work_supervised(apps: Sequence[App], wanted: Object) -> None:
    # Before any fork, since the files may change while the template lives.
    ready = wanted | {"last_words": True, "crashes": True, "code": _code.stamps(), "functions": functions_of(apps)}
    if not os.environ.pop("TRIPOD_WORK_FORK", None) or serve_as_template(apps, wanted):
        _SupervisedWorker(apps).run(ready)


class _SupervisedWorker:
    def __init__(self, apps: Sequence[App]) -> None:
        self._apps = apps
        self._socket = socket.socket(fileno=os.dup(0))
        self._socket.settimeout(None)
        # The file of `makefile` has a layer in Python.
        self._lines = open(self._socket.fileno(), "rb", closefd=False)  # noqa: SIM115
        self._is_busy = False
        # One loop serves all tasks, since clients of databases belong to the loop that has opened them.
        self._loop = asyncio.new_event_loop()
        # Programs such as ffmpeg would read the messages.
        with open(os.devnull, "rb") as nothing:
            os.dup2(nothing.fileno(), 0)

    def run(self, ready: Object) -> None:
        if not faulthandler.is_enabled():
            # After a crash, `tripod work` puts the stack into the error of the task.
            faulthandler.enable(self._socket.fileno())
        with handling(signal.SIGTERM, self._terminate), self._socket, self._lines:
            with contextlib.suppress(Cancelled):
                self._work(("ready", ready))
            self._is_busy = False
            # The SIGTERM that comes with the end of the input must not cut the exit handlers short.
            ignore(signal.SIGTERM)
            faulthandler.enable(_STDERR)
            with contextlib.closing(self._loop):
                for task in (tasks := asyncio.all_tasks(self._loop)):
                    task.cancel()
                if tasks and not self._loop.is_closed():
                    self._loop.run_until_complete(asyncio.wait(tasks))

    def _work(self, report: Report) -> None:
        # Windows lacks some of its modules.
        from ._leftovers import ProcessState

        state = ProcessState()
        while True:
            if self._loop.is_closed():
                self._loop = asyncio.new_event_loop()
            asyncio.set_event_loop(self._loop)
            # What a task has left running in the background goes on between tasks.
            if asyncio.all_tasks(self._loop):
                lease = self._loop.run_until_complete(in_thread(self._exchange, *report))
            else:
                lease = self._exchange(*report)
            close_old_connections()
            self._is_busy = True
            report = self._run(lease, self._loop)
            self._is_busy = False
            with contextlib.suppress(OSError, ValueError, AttributeError):
                sys.stdout.flush()
            if not state.restore(has_failed=report[0] == "fail"):
                with contextlib.suppress(ConnectionError):
                    self._socket.sendall(encode({"retire": {}}) + b"\n")
            close_old_connections()

    def _run(self, lease: Object, loop: asyncio.AbstractEventLoop) -> Report:
        if timeout_ms := lease.get("timeout_ms"):
            # A call into a C library cannot be interrupted, so it would be killed without a trace.
            faulthandler.dump_traceback_later(timeout_ms / 1000 + _UNINTERRUPTED_SECONDS, file=_STDERR)
        try:
            attempt = Attempt(lease, self._save, lambda: self._is_busy, has_process=True)
            return attempt.run(self._apps, loop.run_until_complete)
        finally:
            if timeout_ms:
                faulthandler.cancel_dump_traceback_later()

    def _save(self, fields: Object) -> Object:
        return self._exchange("heartbeat", fields)

    def _exchange(self, verb: str, fields: Object) -> Object:
        with contextlib.suppress(ConnectionError):
            self._socket.sendall(encode({verb: fields}) + b"\n")
            while (line := self._lines.readline()).endswith(b"\n"):
                message: Object = json.loads(line.decode())
                if "crash" not in message:
                    return message
                log_crash(message["crash"])
        raise Cancelled

    def _terminate(self) -> None:
        """`tripod work` also closes the socket. systemd signals every process, and then the task should finish."""
        if self._is_busy and select.select([self._socket], [], [], _CLOSES_WITHIN_SECONDS)[0]:
            with contextlib.suppress(BlockingIOError):
                if not self._socket.recv(1, socket.MSG_PEEK | socket.MSG_DONTWAIT):
                    self._is_busy = False
                    raise Cancelled
