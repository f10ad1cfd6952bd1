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

from . import _code, _streams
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
# Before Python 3.14, `all_tasks` takes a tenth of the time of a short task to go through this set, even if it is empty.
_TASKS_OF_ALL_LOOPS: object = True
if sys.version_info < (3, 14):
    _TASKS_OF_ALL_LOOPS = vars(asyncio.tasks)["_all_tasks" if sys.version_info < (3, 12) else "_scheduled_tasks"].data

_decode = json.JSONDecoder().raw_decode


def _line(report: Report) -> bytes:
    return encode({report[0]: report[1]}) + b"\n"


_NO_RESULT: Report = "complete", {"result": None}
_NO_RESULT_LINE = _line(_NO_RESULT)


def work_supervised(apps: Sequence[App], wanted: Object) -> None:
    _streams.buffer_lines_of_c()
    # Before any fork, since the files may change while the template lives.
    abilities = {"last_words": True, "crashes": True, "answers_crashes": True}
    ready = wanted | abilities | {"code": _code.stamps(), "functions": functions_of(apps)}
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

        state, save, is_busy = ProcessState(), self._save, lambda: self._is_busy
        while True:
            if self._loop.is_closed():
                self._loop = asyncio.new_event_loop()
            asyncio.set_event_loop(loop := self._loop)
            # What a task has left running in the background goes on between tasks.
            if _TASKS_OF_ALL_LOOPS and asyncio.all_tasks(loop):
                lease = loop.run_until_complete(in_thread(self._exchange, report))
            else:
                lease = self._exchange(report)
            close_old_connections()
            self._is_busy = True
            if timeout_ms := lease.get("timeout_ms"):
                # A call into a C library cannot be interrupted, so it would be killed without a trace.
                faulthandler.dump_traceback_later(timeout_ms / 1000 + _UNINTERRUPTED_SECONDS, file=_STDERR)
            try:
                report = Attempt(lease, save, is_busy, has_process=True).run(self._apps, loop.run_until_complete)
            finally:
                if timeout_ms:
                    faulthandler.cancel_dump_traceback_later()
            self._is_busy = False
            _streams.flush()
            if not state.restore(report[0] == "fail"):
                with contextlib.suppress(ConnectionError):
                    self._socket.sendall(_line(("retire", {})))
            close_old_connections()

    def _save(self, fields: Object) -> Object:
        return self._exchange(("heartbeat", fields))

    def _exchange(self, report: Report) -> Object:
        try:
            self._socket.sendall(_NO_RESULT_LINE if report == _NO_RESULT else _line(report))
            while (line := self._lines.readline()).endswith(b"\n"):
                message: Object = _decode(line.decode())[0]
                if "crash" not in message:
                    return message
                log_crash(message["crash"])
                _streams.flush()
                self._socket.sendall(_line(("noted", {})))
        except ConnectionError:
            pass
        raise Cancelled

    def _terminate(self) -> None:
        """`tripod work` also closes the socket. systemd signals every process, and then the task should finish."""
        if self._is_busy and select.select([self._socket], [], [], _CLOSES_WITHIN_SECONDS)[0]:
            with contextlib.suppress(BlockingIOError):
                if not self._socket.recv(1, socket.MSG_PEEK | socket.MSG_DONTWAIT):
                    self._is_busy = False
                    raise Cancelled
