"""Runs a task once, from its lease to the report of its end."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import logging
import os
import threading
import traceback
import warnings
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable, Iterator
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any, NoReturn

from ._app import App
from ._django import open_transactions
from ._errors import Cancelled, Error, Fatal, Suspended
from ._json import Object, stored

Report = tuple[str, Object]
"""`complete`, `fail` or `release`, and the fields of its claim."""
Save = Callable[[Object], Object]
"""Saves steps. Returns no fields, or those with which the attempt has to fail."""
RunAsync = Callable[[Coroutine[Any, Any, Report]], Report]

_LOG = logging.getLogger("tripod")
_ERROR_CHARS_MAX = 60_000
# How long async steps may go on beside a wait, and after the end of their task. They may wait for a step that has failed.
_BESIDE_WAIT_SECONDS, _AFTER_END_SECONDS = 30, 3
_POLL_SECONDS = 0.02
_ATTEMPT: ContextVar[Attempt] = ContextVar("attempt")
# The names of the steps that are running, the outermost first.
_STEPS: ContextVar[tuple[str, ...]] = ContextVar("steps", default=())


@dataclass(frozen=True)
class Context:
    """The task that is running."""

    id: int
    attempt: int
    attempts_max: int
    key: str | None
    labels: dict[str, str]
    inputs: list[Any]
    """The results of the tasks in its option `after`."""
    idempotency_key: str
    """For other services: its ID and the name of the step that is running, the same in every attempt."""


def current() -> Context:
    lease = running().lease
    return Context(
        id=lease["task"],
        attempt=lease["attempt"],
        attempts_max=lease["attempts_max"],
        key=lease.get("key"),
        labels=lease.get("labels", {}),
        inputs=[outcome.get("result") for outcome in lease.get("inputs", [])],
        idempotency_key=":".join([str(lease["task"]), *_STEPS.get()[-1:]]),
    )


def running() -> Attempt:
    attempt = _ATTEMPT.get(None)
    if attempt is None or attempt.pid != os.getpid():
        raise Error(
            "no task is running here; use tripod.testing in a test, and contextvars.copy_context().run in a new thread"
        )
    return attempt


class Attempt:
    def __init__(self, lease: Object, save: Save) -> None:
        self.lease, self.pid = lease, os.getpid()
        self.saved: Object = lease.get("steps", {})
        self.error: BaseException | None = None
        self._async_steps: dict[str, tuple[asyncio.Task[Any] | None, asyncio.Event]] = {}
        # Those that are running; in an async task, they are in other threads.
        self.sync_steps: set[str] = set()
        self._main: asyncio.Task[Any] | None = None
        self._save = save
        self._names: set[str] = set()
        # The steps that `Suspended` has cut short. If they catch it, their results are incomplete.
        self._left: set[str] = set()
        # The first step that has raised, and whether another was saved after it.
        self._raised: str | None = None
        self._has_gone_on = False
        # A test may run the whole task in a transaction.
        self._outer_transactions = open_transactions()
        self._lock = threading.Lock()
        self._is_over = False
        # Once this is set, it counts, whatever the function returns or raises.
        self._report: Report | None = None

    def run(self, apps: Iterable[App], run_async: RunAsync) -> Report:
        before = _ATTEMPT.set(self), _STEPS.set(())
        try:
            result = self._call(apps)
            report = run_async(self._await(result)) if inspect.isawaitable(result) else _completion(result)
        except (Cancelled, KeyboardInterrupt):
            raise
        except BaseException as error:  # noqa: BLE001
            self.error, report = error, self._report or _failure(error)
        finally:
            _ATTEMPT.reset(before[0])
            _STEPS.reset(before[1])
            # A thread that the task has left behind must not save into the next task.
            with self._lock:
                self._is_over = True
        if self.pid != os.getpid():
            os._exit(int(report[0] == "fail"))
        return self._report or report

    def _call(self, apps: Iterable[App]) -> Any:
        queue, kind = self.lease["queue"], self.lease["kind"]
        for app in apps:
            if app.queue == queue and kind in app.tasks:
                return app.tasks[kind]._call(self.lease["payload"])
        # A worker asks for all its kinds in all its queues.
        warnings.warn(f"leaving the tasks {kind!r} of the queue {queue!r} to other workers", stacklevel=1)
        self.end("release", {"delay_ms": 1000})

    async def _await(self, result: Awaitable[Any]) -> Report:
        self._main = asyncio.current_task()
        try:
            report = _completion(await result)
        except (Cancelled, KeyboardInterrupt):
            raise
        except BaseException as error:  # noqa: BLE001
            self.error = error
            report = self._report = self._report or _failure(error)
        self._main = None
        await self._settle(_AFTER_END_SECONDS)
        return report

    @contextlib.asynccontextmanager
    async def patiently(self) -> AsyncIterator[None]:
        """Delays `Suspended` until the steps beside this code are saved, since a `TaskGroup` would cancel them."""
        try:
            yield
        except Suspended:
            for name in self._left & self._async_steps.keys():
                self._async_steps.pop(name)[1].set()
            # A timeout around the wait must not turn it into an error.
            with contextlib.suppress(asyncio.CancelledError):
                await self._settle(_BESIDE_WAIT_SECONDS)
            # `gather(return_exceptions=True)` would turn the exception into a result.
            if (main := self._main) and main is not asyncio.current_task():
                self._main = None
                main.cancel()
            raise

    @contextlib.contextmanager
    def async_step(self, name: str) -> Iterator[None]:
        _, ended = self._async_steps[name] = asyncio.current_task(), asyncio.Event()
        try:
            yield
        finally:
            self._async_steps.pop(name, None)
            ended.set()

    async def _settle(self, seconds: float) -> None:
        async def all_ended() -> None:
            for _, ended in list(self._async_steps.values()):
                await ended.wait()
            while self.sync_steps - self._left:
                await asyncio.sleep(_POLL_SECONDS)

        if self._async_steps or self.sync_steps:
            with contextlib.suppress(asyncio.TimeoutError):
                await asyncio.wait_for(all_ended(), seconds)
        for name, (task, _) in self._async_steps.items():
            if task:
                _LOG.warning('task %s: cancelling step "%s" %s s after a wait or the end', self.lease["task"], name, seconds)
                task.cancel()

    def begin(self, name: str) -> None:
        """Checks that a step with this name may begin."""
        if not isinstance(name, str):
            raise TypeError(f"the first argument is the name of the step, not {name!r}")
        if self._is_over:
            raise Cancelled
        if self._report:
            self._leave()
        if name in self._names:
            self.refuse(f'step "{name}" is used twice; in a loop, put a number or an ID into its name')
        self._names.add(name)

    @contextlib.contextmanager
    def within(self, name: str) -> Iterator[None]:
        if open_transactions() - self._outer_transactions:
            self.refuse(f'step "{name}" would stay saved after a rollback; put the transaction within the step')
        before = _STEPS.set((*_STEPS.get(), name))
        try:
            yield
        except Exception:
            if len(_STEPS.get()) == 1:
                self._raised = self._raised or name
            raise
        finally:
            _STEPS.reset(before)

    def storable(self, name: str, value: object, *bytes_max: int) -> Any:
        try:
            return stored(value, f'step "{name}"', *bytes_max)
        except Fatal as error:
            self.refuse(str(error))

    def save(self, name: str, value: object) -> Any:
        if name in self._left:
            raise Suspended
        value = self.storable(name, value)
        with self._lock:
            if self._is_over:
                raise Cancelled
            failure = self._save({name: value})
        if failure:
            self.end("fail", failure)
        self._has_gone_on = self._raised is not None
        return value

    def wait(self, name: str, fields: Object) -> NoReturn:
        # A sleep right after the error is a way to try the step again.
        if self._raised and (self._has_gone_on or "children" in fields):
            _LOG.warning(
                'task %s: step "%s" has raised, so it runs again after "%s"; catch its error within the step',
                self.lease["task"], self._raised, name,
            )
        self.end("release", fields)

    def end(self, verb: str, fields: Object) -> NoReturn:
        self._report = self._report or (verb, fields)
        self._leave()

    def stop(self) -> None:
        """Lets no further step begin."""
        self._is_over = True

    def _leave(self) -> NoReturn:
        self._left.update(_STEPS.get())
        raise Suspended

    def refuse(self, error: str) -> NoReturn:
        self.end("fail", {"error": error, "retry": "never"})


def _completion(result: object) -> Report:
    try:
        return "complete", {"result": stored(result, "the result")}
    except Fatal as error:
        return "fail", {"error": str(error), "retry": "never"}


def _failure(error: BaseException) -> Report:
    frames = error.__traceback__
    while frames and frames.tb_frame.f_globals.get("__package__") == __package__:
        frames = frames.tb_next
    text = "".join(traceback.format_exception(type(error), error, frames)).rstrip()
    if len(text) > _ERROR_CHARS_MAX:
        text = f"{text[: _ERROR_CHARS_MAX // 2]} [...] {text[-_ERROR_CHARS_MAX // 2 :]}"
    text = text.encode(errors="backslashreplace").decode()
    return "fail", {"error": text, "retry": "never" if _is_fatal(error) else "backoff"}


def _is_fatal(error: object) -> bool:
    # A `TaskGroup` wraps the errors of its tasks.
    inner = getattr(error, "exceptions", None)
    return isinstance(error, Fatal) or (isinstance(inner, tuple) and any(map(_is_fatal, inner)))
