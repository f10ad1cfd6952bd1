"""A task that a plain worker has leased.

A stopped task is reported only once its code has ended. Until then the worker renews the lease, so
that no retry begins beside it.
"""

import asyncio
import contextlib
import logging
import signal
import threading
from collections.abc import Callable, Coroutine, Sequence
from concurrent.futures import Future, wait
from typing import Any

from ._app import App
from ._attempt import Attempt, Report
from ._client import Client
from ._errors import Cancelled, Fatal, Refused, Unreachable
from ._json import NOTE, Object
from ._threads import LEFT_RUNNING, raise_in

# Stops a task in the main thread, also within a system call. Windows has no such signal.
INTERRUPT: int | None = getattr(signal, "SIGUSR1", None)

_LOG = logging.getLogger("tripod")


class Held:
    def __init__(self, client: Client, lease: Object, lease_ms: int, loop: asyncio.AbstractEventLoop, is_leaving: Callable[[], bool]) -> None:
        self._is_leaving = is_leaving
        self.claim = {"task": lease["task"], "token": lease["token"]}
        self._client, self._lease, self._lease_ms, self._loop = client, lease, lease_ms, loop
        self._attempt = Attempt(lease, self._save, lambda: not (self._is_stopped or is_leaving()))
        self._async_task: asyncio.Task[Any] | None = None
        self._is_stopped = False
        # The thread that runs a plain `def` task. `stop` holds the lock to interrupt it.
        self._thread: threading.Thread | None = None
        self._interrupting = threading.Lock()
        self._in_threads: set[Future[Any]] = set()

    def run(self, apps: Sequence[App]) -> Report:
        try:
            self._fetch_outcomes()
        except (Refused, Unreachable) as error:
            return "fail", {"error": f"cannot read the results of other tasks: {error}"}
        with contextlib.suppress(Cancelled):
            if self._lease["attempts_max"] == 1 and not self._begin():
                return "release", {"unstarted": True}
            try:
                self._thread = threading.current_thread()
                report = self._attempt.run(apps, self._run_async)
            finally:
                self._end_interrupts()
                if self._is_stopped:
                    wait(self._in_threads.copy())
            if not self._is_stopped or report[0] != "fail":
                return report
        return ("release", {}) if self._is_stopped else ("fail", {"error": "the task has raised tripod.Cancelled"})

    def report(self, verb: str, fields: Object) -> None:
        with contextlib.suppress(Cancelled):
            failure = self._tell(verb, fields)
            if verb == "complete" and failure.get("retry") == "never":
                failure = self._tell(*self._attempt.without_result(failure["error"]))
            if failure and verb != "fail":
                self._attempt.log(logging.ERROR, "has failed", Fatal(failure["error"]), failure)
                self.report("fail", failure)

    def stop(self) -> None:
        if self._is_stopped:
            return
        self._is_stopped = True
        self._attempt.stop()
        if self._async_task:
            self._loop.call_soon_threadsafe(self._async_task.cancel)
        with self._interrupting:
            if self._thread is threading.main_thread() and INTERRUPT:
                signal.pthread_kill(self._thread.ident or 0, INTERRUPT)
            elif self._thread:
                raise_in(self._thread, Cancelled)

    def is_interrupted(self) -> bool:
        return self._is_stopped and self._thread is threading.main_thread()

    def _end_interrupts(self) -> None:
        with self._interrupting:
            self._thread = None
            if self._is_stopped:
                raise_in(threading.current_thread(), None)

    def _run_async(self, coroutine: Coroutine[Any, Any, Report]) -> Report:
        async def cancellable() -> Report:
            LEFT_RUNNING.set(self._in_threads)
            self._async_task = asyncio.current_task()
            if self._is_stopped and self._async_task:
                self._async_task.cancel()
            return await coroutine

        self._end_interrupts()
        return asyncio.run_coroutine_threadsafe(cancellable(), self._loop).result()

    def _fetch_outcomes(self) -> None:
        cursor = 0 if self._lease.get("omits_outcomes") else None
        while cursor is not None:
            page = self._persist(f"/tasks/{self.claim['task']}/outcomes?cursor={cursor}")
            self._lease.setdefault("inputs", []).extend(page["inputs"])
            for name, outcomes in page["children"].items():
                self._lease.setdefault("children", {}).setdefault(name, []).extend(outcomes)
            cursor = page.get("next")

    def _begin(self) -> bool:
        """Until the server has heard this, the loss of the lease does not cost the task its only attempt."""
        with contextlib.suppress(Cancelled):
            return not self._tell("heartbeat?begins=1", {}, duration_ms=self._lease_ms)
        return False

    def _save(self, fields: Object) -> Object:
        return self._tell("heartbeat", fields, duration_ms=self._lease_ms)

    def _persist(self, path: str, body: Object | None = None) -> Any:
        """A lease can outlast an outage, so only a worker that is leaving gives up."""
        while not self._is_leaving():
            with contextlib.suppress(Unreachable):
                return self._client.ask(path, body, patience=10)
        return self._client.ask(path, body, patience=10)

    def _tell(self, verb: str, fields: Object, **more: int) -> Object:
        """Returns the fields of a failure if the server refuses. Raises `Cancelled` if the task has to stop."""
        try:
            body = {"claims": [self.claim | fields], **more}
            answer = self._persist(f"/leases/{verb}", body)
            if answer["answers"][0]["state"] != "stopping":
                return {}
        except Unreachable as error:
            _LOG.warning("task %d was not reported: %s", self.claim["task"], error)
        except Refused as refusal:
            if refusal.kind not in ("lease-lost", "unknown-task"):
                names = [*fields.get("children", {}), *(it for it in fields.get("steps", {}) if not it.startswith(NOTE))]
                what = f'step "{names[0]}"' if names else "the progress" if "progress" in fields else "the result"
                text = str(refusal) if what in str(refusal) else f"cannot save {what}: {refusal}"
                return {"error": text, "retry": "never" if refusal.status in (400, 413, 422) else "backoff"}
        self._is_stopped = True
        self._attempt.stop()
        raise Cancelled
