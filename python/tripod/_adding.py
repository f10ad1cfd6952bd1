"""Keeps an `add` within a task from adding again when the function runs again after a wait.

The tasks that a run has added are saved as notes, in the same claim as its wait. A save after each
`add` would reset the count of attempts, and use up the steps of a task that adds many.

A later run finds a noted task by the step around the `add`, the function and the arguments. A note
holds until the code has passed the wait that saved it. So an `add` after that wait is a new one,
even if the run has skipped the first.
"""

from __future__ import annotations

import asyncio
import itertools
import math
import os
import threading
from collections import deque
from collections.abc import Callable
from contextvars import ContextVar
from typing import TYPE_CHECKING, NamedTuple

from ._errors import Cancelled
from ._json import NOTE, Object
from ._running import SOLE

if TYPE_CHECKING:
    from ._attempt import Attempt

_NOTE = f"{NOTE}added "
# With these, a note stays beneath the size limit of a step.
_NOTE_TASKS_MAX = 20_000


class _Earlier(NamedTuple):
    """A task that an earlier run has added."""

    answer: Object
    until: float
    """The number of its note, or infinity if it was added after the wait, as in a `finally`."""
    is_in_order: bool


class Place(NamedTuple):
    """Where in its task an `add` is called."""

    adds: Adds
    step: str | None
    passed: int
    """The number of the last note whose wait this code has passed."""
    is_in_order: bool
    """False in further threads and coroutines, whose order differs between runs."""
    is_stray: bool = False
    """Whether the code lacks the context of the task, and so may be no part of it."""


# Each thread and coroutine of a task passes its own waits.
PASSED: ContextVar[tuple[Adds, int] | None] = ContextVar("passed", default=None)


def place() -> Place | None:
    """`None` outside a task, and in what a task has left running or has forked."""
    if (found := PASSED.get()) and found[0].is_open:
        adds, passed = found
        return Place(adds, next(reversed(adds.steps.get()), None), passed, _flow() is adds.main)
    # The thread of a pool lacks the context, but there is only one task that it can work for.
    adds_of_process = (it.adds for it in SOLE[-1:] if it.adds.is_open and not it.is_in_step())
    return next((Place(it, None, it.passed_max, False, is_stray=True) for it in adds_of_process), None)


def _flow() -> object:
    try:
        return asyncio.current_task()
    except RuntimeError:
        return threading.current_thread()


class Adds:
    """What one run of a task adds, and what its earlier runs have added."""

    passed_max = 0
    has_ended = False
    # The wait that ends this run, and the steps around it.
    _wait: tuple[str, ...] = ()
    _notes = 0

    def __init__(self, saved: Object, steps: ContextVar[tuple[str, ...]], attempt: Attempt, pid: int) -> None:
        self.steps, self._pid = steps, pid
        self.attempt: Attempt | None = attempt
        self.main: object = threading.current_thread()
        self._lock = threading.Lock()
        # Each `add` that is under way holds one of these.
        self._under_way: set[threading.Lock] = set()
        # By step and function, and then by the digest of the arguments.
        self._earlier: dict[tuple[str | None, str], dict[str, deque[_Earlier]]] = {}
        # By step, and then by function, by whether they came before the wait, and by `is_in_order`.
        self._new: dict[str | None, dict[tuple[str, bool, bool], list[list[object]]]] = {}
        self._last_note_of: dict[str, int] = {}
        while saved and (note := saved.get(f"{_NOTE}{self._notes + 1}")):
            self._notes += 1
            self._read(note, self._notes)

    @property
    def is_open(self) -> bool:
        return not self.has_ended and self._pid == os.getpid()

    def _read(self, note: Object, number: int) -> None:
        self._last_note_of |= dict.fromkeys(note["before"], number)
        earlier = self._earlier.setdefault((note["step"], note["function"]), {})
        until = number if note["before"] else math.inf
        for digest, task, is_new in note["tasks"]:
            found = _Earlier({"id": task, "is_new": is_new}, until, note["is_in_order"])
            earlier.setdefault(digest, deque()).append(found)

    def add(
        self, at: Place, tasks: list[Object], digests: list[str], send: Callable[[list[Object]], list[Object]]
    ) -> list[Object]:
        """Sends those of the tasks, which are of one function, that no earlier run has added."""
        function = f"{tasks[0]['queue']}/{tasks[0]['kind']}"
        with (turn := threading.Lock()):
            with self._lock:
                if self.has_ended and self._wait and not at.is_stray:
                    raise Cancelled
                earlier = self._earlier.get((at.step, function), {})
                answers = [_take(earlier, digest, at.passed) for digest in digests]
                new = [index for index, answer in enumerate(answers) if not answer]
                # A unique key says by itself which tasks are the same.
                if new and "unique" not in tasks[0] and _is_in_place_of_another(earlier, at):
                    if not (attempt := self.attempt):
                        raise Cancelled
                    attempt.refuse(
                        f"{tasks[0]['kind']}.add has other arguments than before the task waited; get them from a"
                        " step, or put the add into a step"
                    )
                self._under_way.add(turn)
            try:
                group = function, not self._wait, at.is_in_order
                for index, answer in zip(new, send([tasks[it] for it in new]) if new else [], strict=True):
                    answers[index] = answer
                    noted = self._new.setdefault(at.step, {}).setdefault(group, [])
                    noted.append([digests[index], answer["id"], answer["is_new"]])
            finally:
                with self._lock:
                    self._under_way.remove(turn)
        return answers

    def pass_by(self, name: str) -> None:
        """The code skips this step or wait, since an earlier run has saved it."""
        if (number := self._last_note_of.get(name)) and (found := PASSED.get()):
            PASSED.set((self, max(number, found[1])))
            self.passed_max = max(self.passed_max, number)

    def forget(self, step: str) -> None:
        """The step is saved, so its code does not run again."""
        self._new.pop(step, None)

    def wait(self, name: str) -> None:
        self._wait = self._wait or (*self.steps.get(), name)

    def notes_for_wait(self) -> Object:
        """Lets no further `add` begin, and waits for those that are under way in other threads."""
        with self._lock:
            self.has_ended = True
            under_way = list(self._under_way)
        for turn in under_way:
            with turn:
                pass
        notes, numbers = {}, itertools.count(self._notes + 1)
        for step, groups in list(self._new.items()):
            for (function, is_before, is_in_order), tasks in list(groups.items()):
                before = self._wait if is_before else ()
                facts = {"step": step, "function": function, "before": before, "is_in_order": is_in_order}
                for first in range(0, len(tasks), _NOTE_TASKS_MAX):
                    notes[f"{_NOTE}{next(numbers)}"] = facts | {"tasks": tasks[first : first + _NOTE_TASKS_MAX]}
        return notes


def _take(earlier: dict[str, deque[_Earlier]], digest: str, passed: int) -> Object:
    """The server's answer to the same `add` in an earlier run; empty if there was none."""
    found = next((it for it in earlier.get(digest, ()) if it.until > passed), None)
    if not found:
        return {}
    earlier[digest].remove(found)
    if not earlier[digest]:
        del earlier[digest]
    return found.answer


def _is_in_place_of_another(earlier: dict[str, deque[_Earlier]], at: Place) -> bool:
    """If so, nobody can tell the same `add` with a new timestamp from the `add` of another item."""
    left = itertools.chain.from_iterable(earlier.values())
    return at.is_in_order and any(it.is_in_order and at.passed < it.until < math.inf for it in left)
