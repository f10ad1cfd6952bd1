"""Runs a task once, from its lease to the report of its end."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import logging
import math
import os
import threading
import time
import traceback
import warnings
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator, Sequence
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any, NoReturn

from . import _adding, _floats, _once, _progress, _sentry, _tracing
from ._app import App, Task
from ._django import open_transactions
from ._errors import Cancelled, Error, Fatal, Mismatch, Refused, ResultLost, Suspended
from ._failures import log_attempt
from ._handle import Source
from ._json import Object, stored
from ._outcome import is_hook, read_outcome
from ._results import NO_LONGER_KEPT, dump_result, lost_result, raising_if_lost, read_result
from ._retry import Retry
from ._running import ATTEMPT, SOLE
from ._sending import to_json
from ._threads import prepare_new_threads

Report = tuple[str, Object]
"""`complete`, `fail` or `release`, and the fields of its claim."""
Save = Callable[[Object], Object]
"""Sends the fields of a heartbeat: `steps` or `progress`. Returns no fields, or those with which the attempt has to fail."""
RunAsync = Callable[[Coroutine[Any, Any, Report]], Report]

_LOG = logging.getLogger("tripod")
_ERROR_CHARS_MAX = 60_000
_LOGGED_CHARS_MAX = 4000
# How long async steps may go on beside a wait, and after the end of their task. They may wait for a step that has failed.
_BESIDE_WAIT_SECONDS, _AFTER_END_SECONDS = 30, 3
_POLL_SECONDS = 0.02
_START_SECONDS = 0.25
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
    """For other services: it names this task and the step that is running, and is the same in every attempt."""
    kind: str = ""
    queue: str = ""


def current() -> Context:
    attempt = running()
    lease = attempt.lease
    if attempt.has_ended:
        raise Error(f"this code has the context of task {lease['task']}, whose attempt has ended")
    return Context(
        id=lease["task"],
        attempt=lease["attempt"],
        attempts_max=lease["attempts_max"],
        key=lease.get("key"),
        labels=lease.get("labels", {}),
        inputs=raising_if_lost([_input(outcome) for outcome in lease.get("inputs", [])]),
        idempotency_key=":".join([lease["idempotency_key"], *_STEPS.get()[-1:]]),
        kind=lease["kind"],
        queue=lease["queue"],
    )


def _input(outcome: Object) -> Any:
    if "state" not in outcome:
        return ResultLost(outcome["task"], "succeeded", NO_LONGER_KEPT)
    return read_result(outcome["task"], outcome.get("result"), Any, "an input", None)


def progress(value: object) -> None:
    """Tells the server how far the task is, as any JSON, such as `0.4` or `{"page": 7}`. Each call is a write to its disk."""
    running().report_progress(stored(_floats.spelled_out(to_json(value, "the progress")), "the progress"))


def running() -> Attempt:
    attempt = ATTEMPT.get()
    if attempt is None or attempt.pid != os.getpid():
        raise Error(
            "no task is running here; use tripod.testing in a test, and contextvars.copy_context().run in a new thread"
        )
    return attempt


def _forget_task() -> None:
    """A thread of a pool goes on to work for other steps and tasks than the one that starts it."""
    ATTEMPT.set(None)
    _once.GUARDS.set(())
    _adding.PASSED.set(None)


class Attempt:
    # Most attempts never change these, and a short one would spend much of its time on setting them.
    error: BaseException | None = None
    _task: Task[..., Any]
    _apps: Sequence[App] = ()
    _main: asyncio.Task[Any] | None = None
    _progress: Sequence[object] = ()
    # The first step that has raised, and whether another was saved after it.
    _raised: str | None = None
    _has_gone_on = False
    _is_over = False
    # Unlike `_is_over`, this is false while the task cleans up, and in its hooks.
    has_ended = False
    _was_stopped = False
    # Once this is set, it counts, whatever the function returns or raises.
    _report: Report | None = None

    def __init__(self, lease: Object, save: Save, is_patient: Callable[[], bool], *, has_process: bool = False) -> None:
        """`is_patient` says whether the worker would now wait for a server to save a step.

        `has_process` says that the process works on nothing but this attempt.
        """
        self.lease, self._save, self._is_patient = lease, save, is_patient
        self.pid, self._has_process = os.getpid(), has_process
        self.saved: Object = lease.get("steps", {})
        self._async_steps: dict[str, tuple[asyncio.Task[Any] | None, asyncio.Event]] = {}
        # Those that are running; in an async task, they are in other threads.
        self.sync_steps: set[str] = set()
        self.adds = _adding.Adds(self.saved, _STEPS, self, self.pid)
        # As the server counts it: the attempt that saves a step becomes the first.
        self._number: int = lease["attempt"]
        self._began = time.monotonic()
        self._names: set[str] = set()
        # The steps that `Suspended` has cut short. If they catch it, their results are incomplete.
        self._left: set[str] = set()
        # A test may run the whole task in a transaction.
        self._outer_transactions = open_transactions()
        self._lock = threading.Lock()

    @property
    def source(self) -> Source:
        return self._task.app._source

    def run(self, apps: Sequence[App], run_async: RunAsync) -> Report:
        queue, kind = self.lease["queue"], self.lease["kind"]
        for app in apps:
            if app.queue == queue and (task := app.tasks.get(kind)):
                break
        else:
            # A worker asks for all its kinds in all its queues.
            warnings.warn(f"leaving the tasks {kind!r} of the queue {queue!r} to other workers", stacklevel=1)
            return "release", {"delay_ms": 1000}
        self._task, self._apps = task, apps
        prepare_new_threads(_forget_task)
        before = ATTEMPT.set(self)
        # In a test, a task can run within the step of another.
        outer = (_STEPS.set(()), _once.GUARDS.set(())) if _STEPS.get() or _once.GUARDS.get() else None
        if self._has_process:
            SOLE.append(self)
        try:
            if scope := _sentry.own_scope_if_used():
                with scope:
                    return self._run_in_hooks(task, run_async)
            return self._run_in_hooks(task, run_async)
        finally:
            self.has_ended = True
            # Without this cycle, the attempt is freed at once, and gives the collector no work.
            self.adds.attempt = None
            if self._has_process:
                SOLE.remove(self)
            ATTEMPT.reset(before)
            if outer:
                _STEPS.reset(outer[0])
                _once.GUARDS.reset(outer[1])

    def _run_in_hooks(self, task: Task[..., Any], run_async: RunAsync) -> Report:
        report: Report | None = None
        failure: BaseException | None = None
        try:
            if not (task.app._hooks or _tracing.is_used()):
                report = self._run(task, run_async)
                if report[0] == "fail":
                    self._log_failure(report[1])
                return report
            with contextlib.ExitStack() as hooks:
                if _tracing.is_used():
                    hooks.enter_context(_tracing.attempt(self.lease))
                for hook in task.app._hooks:
                    hooks.enter_context(hook(current()))
                report = self._run(task, run_async)
                if report[0] == "fail" and (failure := self._log_failure(report[1])) is not None:
                    raise failure
        except (Cancelled, KeyboardInterrupt):
            raise
        except BaseException as error:  # noqa: BLE001
            # A hook that fails after the task has run does not change how the task ends.
            if error is not failure:
                self.log(logging.ERROR, "has a hook that has failed", error, None if report else _failure(error)[1])
            report = report or _failure(error)
        return report or ("fail", {"error": "a hook has swallowed the error of another hook", "retry": "backoff"})

    def _log_failure(self, fields: Object) -> BaseException | None:
        """Returns the exception that hooks get to see."""
        if self._was_stopped:
            return None
        is_raised = self.error is not None and not isinstance(self.error, Suspended)
        failure = self.error if self.error and is_raised else Fatal(fields["error"])
        self.log(logging.ERROR, "has failed", failure, fields)
        return failure

    def _run(self, task: Task[..., Any], run_async: RunAsync) -> Report:
        before = _adding.PASSED.set((self.adds, 0))
        try:
            result = self._call_hook(task) if is_hook(self.lease) else task._call(self.lease["payload"])
            is_async = result is not None and inspect.isawaitable(result)
            report = run_async(self._await(result)) if is_async else self._completion(result)
        except Cancelled as stop:
            self._log_stop(stop)
            raise
        except KeyboardInterrupt:
            raise
        except BaseException as error:  # noqa: BLE001
            self.error, report = error, self._report or _failure(error)
        finally:
            # A thread that the task has left behind must not save into the next task.
            with self._lock:
                self._is_over = True
            self.adds.has_ended = True
            _adding.PASSED.reset(before)
        if self.pid != os.getpid():
            os._exit(int(report[0] == "fail"))
        verb, fields = self._report or report
        if verb == "release":
            return verb, fields | {"steps": fields["steps"] | self.adds.notes_for_wait()}
        return verb, fields

    def _call_hook(self, task: Task[..., Any]) -> Any:
        return task.function(outcome=read_outcome(self.lease["payload"]["outcome"], task, self._apps))

    def log(self, level: int, what: str, error: BaseException | None = None, failure: Object | None = None) -> None:
        """`failure` has the fields with which the attempt fails because of this."""
        is_final = failure is None or failure["retry"] == "never" or self._number >= self.lease["attempts_max"]
        if error and len(text := "".join(traceback.format_exception_only(type(error), error))) > _LOGGED_CHARS_MAX:
            error = Error(f"{text[:_LOGGED_CHARS_MAX]} [...]").with_traceback(error.__traceback__)
        log_attempt(level, what, self.lease, error, is_final=is_final)

    def _log_stop(self, stop: BaseException) -> None:
        # The lease has begun a moment before the attempt.
        is_late = time.monotonic() - self._began >= 0.9 * self.lease.get("timeout_ms", math.inf) / 1000 - _START_SECONDS
        if is_late:
            self.log(logging.ERROR, "was stopped here, by its timeout", stop, {"retry": "backoff"})
        else:
            self.log(logging.INFO, "was stopped here", stop, {"retry": "backoff"})

    def _completion(self, result: object) -> Report:
        if result is None:
            return "complete", {"result": None}
        try:
            annotation = self._task._definition.result_type
            return "complete", {"result": stored(dump_result(result, annotation, "the result"), "the result")}
        except Exception as error:  # noqa: BLE001
            is_explained = isinstance(error, Fatal) and not isinstance(error, Mismatch)
            return self.without_result(str(error) if is_explained else f"cannot save the result: {error}")

    def without_result(self, error: str) -> Report:
        """The work is done, so the task succeeds. Whoever reads its result gets the error."""
        error = error[:_LOGGED_CHARS_MAX].encode(errors="backslashreplace").decode()
        self.log(logging.WARNING, f"succeeds without its result: {error}")
        return "complete", {"result": lost_result(error)}

    async def _await(self, result: Awaitable[Any]) -> Report:
        self._main = self.adds.main = asyncio.current_task()
        try:
            report = self._completion(await result)
        except (Cancelled, KeyboardInterrupt):
            raise
        except BaseException as error:  # noqa: BLE001
            # A task also gets this exception if it awaits something that it has cancelled itself. That is a failure.
            if isinstance(error, asyncio.CancelledError) and self._is_over and not self._report:
                self._was_stopped = True
                self._log_stop(error)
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

    def waits_for_server(self) -> bool:
        return not self.has_ended and self.pid == os.getpid() and self._is_patient()

    def is_in_step(self) -> bool:
        return bool(self.sync_steps or self._async_steps)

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
        if name in self.saved or name in self.lease.get("children", ()):
            self.adds.pass_by(name)

    @contextlib.contextmanager
    def within(self, name: str) -> Iterator[None]:
        if open_transactions() - self._outer_transactions:
            self.refuse(f'step "{name}" would stay saved after a rollback; put the transaction within the step')
        before = _STEPS.set((*_STEPS.get(), name))
        try:
            with _once.guarding(self, name):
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

    def save(self, name: str, steps: Object) -> None:
        """Saves the step `name`, which is among `steps` with its note."""
        if name in self._left:
            raise Suspended
        self.send({"steps": steps})
        self.adds.forget(name)
        self._has_gone_on = self._raised is not None

    def report_progress(self, value: object) -> None:
        self.send({"progress": value})
        self._progress = [value]

    def progress_as_step(self) -> Object | None:
        """`None` unless this run has reported any."""
        return _progress.as_step(self._progress[0], self.saved) if self._progress else None

    def send(self, fields: Object) -> None:
        with self._lock:
            if self._is_over:
                raise Cancelled
            failure = self._save(fields)
        if failure:
            self.end("fail", failure)
        if "steps" in fields:
            self._number = 1

    def wait(self, name: str, fields: Object) -> NoReturn:
        # A sleep right after the error is a way to try the step again.
        if self._raised and (self._has_gone_on or "children" in fields):
            _LOG.warning(
                'task %s: step "%s" has raised, so it runs again after "%s"; catch its error within the step',
                self.lease["task"], self._raised, name,
            )
        if open_transactions() - self._outer_transactions:
            _LOG.warning(
                'task %s: "%s" leaves the function, which rolls back the transaction around it; end the transaction first',
                self.lease["task"], name,
            )
        self.adds.wait(name)
        notes = _once.notes_for_wait() | _tracing.notes_for_wait(self.lease)
        self.end("release", fields | {"steps": fields["steps"] | notes})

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


def _failure(error: BaseException) -> Report:
    frames = error.__traceback__
    while frames and frames.tb_frame.f_globals.get("__package__") == __package__:
        frames = frames.tb_next
    text = "".join(traceback.format_exception(type(error), error, frames)).rstrip()
    if len(text) > _ERROR_CHARS_MAX:
        text = f"{text[: _ERROR_CHARS_MAX // 2]} [...] {text[-_ERROR_CHARS_MAX // 2 :]}"
    text = text.encode(errors="backslashreplace").decode()
    return "fail", {"error": text, "retry": _retry_after(list(_parts(error)))}


def _parts(error: object) -> Iterator[object]:
    """A `TaskGroup` wraps the errors of its tasks."""
    yield error
    if isinstance(inner := getattr(error, "exceptions", None), tuple):
        for part in inner:
            yield from _parts(part)


def _retry_after(errors: list[object]) -> str | Object:
    if any(map(_is_fatal, errors)):
        return "never"
    delays = [error.delay_ms for error in errors if isinstance(error, Retry)]
    return {"after_ms": max(delays)} if delays else "backoff"


def _is_fatal(error: object) -> bool:
    # The server would refuse the same request again, so a retry would only repeat the task's effects.
    return isinstance(error, Fatal) or (isinstance(error, Refused) and error.is_lasting)
