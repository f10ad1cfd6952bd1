"""A worker that talks to the server itself. Each job is a thread, and async tasks share one event loop."""

import asyncio
import contextlib
import logging
import os
import signal
import socket
import sys
import threading
import time
from collections.abc import Callable, Sequence

from ._app import App
from ._declaring import DECLARE_EVERY_SECONDS, Declarer
from ._django import close_old_connections
from ._errors import Cancelled, Refused, Unreachable
from ._held import INTERRUPT, Held
from ._json import Object
from ._signals import handling
from ._threads import NotingExecutor

_LOG = logging.getLogger("tripod")
# A worker that stops has to wait for its request, which may bring a task.
_WAIT_SECONDS = 1


class PlainWorker:
    def __init__(self, apps: Sequence[App], wanted: Object, lease_ms: int) -> None:
        self._apps, self._client, self._lease_ms = apps, apps[0]._client, lease_ms
        name = f"{socket.gethostname()}:{os.getpid()}"
        self._request = wanted | {"worker": name, "duration_ms": lease_ms, "wait_ms": _WAIT_SECONDS * 1000}
        self._declarer = Declarer(self._client, apps)
        self._loop = asyncio.new_event_loop()
        self._loop.set_default_executor(NotingExecutor(thread_name_prefix="asyncio"))
        self._held: set[Held] = set()
        self._leasing = threading.Lock()
        self._is_stopping = self._is_cut_off = False
        self._has_ended = threading.Event()
        self._error: BaseException | None = None

    def run(self, jobs: int) -> None:
        threads = [threading.Thread(target=self._work, daemon=True) for _ in range(jobs if jobs > 1 else 0)]
        looping, *helpers = (threading.Thread(target=it, daemon=True) for it in (self._run_loop, self._renew, self._declare))
        with contextlib.ExitStack() as stack:
            for number in (signal.SIGTERM, signal.SIGINT):
                stack.enter_context(handling(number, self._stop))
            if INTERRUPT:
                stack.enter_context(handling(INTERRUPT, self._interrupt))
            stack.callback(self._has_ended.set)
            stack.callback(self._loop.call_soon_threadsafe, self._loop.stop)
            for thread in (looping, *helpers, *threads):
                thread.start()
            for thread in threads:
                while thread.is_alive():
                    thread.join(_WAIT_SECONDS)
            if not threads:
                self._work(_state_of_process())
        # Python does not flush or finalize what a running thread refers to, and these refer to the program's modules.
        for thread in helpers:
            thread.join()
        # What a task has left in the background may block the loop for ever.
        looping.join(_WAIT_SECONDS)
        if self._error:
            raise self._error

    def _run_loop(self) -> None:
        with contextlib.closing(self._loop):
            while not self._has_ended.is_set():
                # asyncio lets these two end the loop, but they concern one task.
                with contextlib.suppress(SystemExit, KeyboardInterrupt):
                    return self._loop.run_forever()

    def _stop(self) -> None:
        if self._is_stopping:
            raise KeyboardInterrupt
        self._is_stopping = True

    def _interrupt(self) -> None:
        if any(held.is_interrupted() for held in self._held.copy()):
            raise Cancelled

    def _work(self, restore: Callable[[bool], object] | None = None) -> None:
        try:
            while lease := self._lease():
                held = Held(self._client, lease, self._lease_ms, self._loop, lambda: self._is_stopping)
                self._held.add(held)
                close_old_connections()
                report = ("release", {"unstarted": True}) if self._is_stopping else held.run(self._apps)
                if restore:
                    restore(report[0] == "fail")
                held.report(*report)
                self._held.remove(held)
                close_old_connections()
        except BaseException as error:  # noqa: BLE001
            self._error, self._is_stopping = error, True

    def _lease(self) -> Object | None:
        with self._leasing:
            while not self._is_stopping:
                try:
                    # A task could otherwise lack the options of its function.
                    if not self._declarer.has_answer:
                        self._declarer.declare()
                    answer = self._client.ask("/leases?tentative=1", self._request, wait=_WAIT_SECONDS + 10, patience=1)
                except (Unreachable, Refused) as error:
                    if isinstance(error, Refused) and error.kind and error.status != 429:
                        raise
                    if not self._is_cut_off:
                        _LOG.warning("%s; trying again", error)
                    self._is_cut_off = True
                    time.sleep(0.2)
                    continue
                self._is_cut_off = False
                if answer["leases"]:
                    return dict(answer["leases"][0])
        return None

    def _declare(self) -> None:
        while not self._has_ended.wait(DECLARE_EVERY_SECONDS):
            with contextlib.suppress(Unreachable):
                self._declarer.declare()

    def _renew(self) -> None:
        seconds = self._lease_ms / 3000
        while not self._has_ended.wait(min(seconds, 1)):
            if not (all_held := list(self._held.copy())):
                continue
            body = {"claims": [held.claim for held in all_held], "duration_ms": self._lease_ms}
            try:
                answers = self._client.ask("/leases/heartbeat", body, patience=seconds)["answers"]
            except Unreachable:
                continue
            except Refused as refusal:
                answers = [{}] if refusal.kind in ("lease-lost", "unknown-task") else []
            for held, answer in zip(all_held, answers, strict=False):
                if answer.get("state") != "running":
                    held.stop()


def _state_of_process() -> Callable[[bool], object] | None:
    """Returns the function that cleans up after a task, if the worker has the process to itself."""
    if sys.platform == "win32" or threading.current_thread() is not threading.main_thread():
        return None
    from ._leftovers import ProcessState

    return ProcessState().restore
