"""Lets the tasks that several threads add at the same time share one request."""

import os
import sys
import threading
import weakref
from collections.abc import Callable
from dataclasses import dataclass

from ._errors import Unreachable
from ._json import Object

_TASKS_MAX = 100
# A task goes by itself if the request before it takes longer, as during an outage.
_WAIT_SECONDS = 1.0


@dataclass(eq=False)
class _Call:
    task: Object
    is_sent: bool = False
    is_done: bool = False
    # Without an answer, the caller sends its task by itself.
    answer: Object | Unreachable | None = None


class Gatherer:
    """The first caller sends its task at once. The tasks that come meanwhile are the next request.

    A server takes all tasks of a request or none. So after a refusal, each caller sends its own task again, and only
    the one at fault gets an error. Each task has a unique key, so none is added twice.
    """

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._waiting: list[_Call] = []
        self._is_sending = False

    def add(self, task: Object, send: Callable[[list[Object]], list[Object]]) -> Object:
        call = _Call(task)
        if calls := self._take_turn(call):
            self._send(calls, send)
        if isinstance(call.answer, Unreachable):
            raise type(call.answer)(*call.answer.args)
        return send([task])[0] if call.answer is None else call.answer

    def _take_turn(self, call: _Call) -> list[_Call]:
        """Returns the calls that this caller has to send; none if another has sent its task, or it has waited too long."""
        with self._changed:
            self._waiting.append(call)
            try:
                self._changed.wait_for(lambda: call.is_sent or not self._is_sending, _WAIT_SECONDS)
            finally:
                if not call.is_sent:
                    self._waiting.remove(call)
            if call.is_sent:
                self._changed.wait_for(lambda: call.is_done)
                return []
            if self._is_sending:
                return []
            calls = [call, *self._waiting[: _TASKS_MAX - 1]]
            del self._waiting[: _TASKS_MAX - 1]
            for each in calls:
                each.is_sent = True
            self._is_sending = True
            return calls

    def _send(self, calls: list[_Call], send: Callable[[list[Object]], list[Object]]) -> None:
        try:
            for call, answer in zip(calls, send([call.task for call in calls]), strict=True):
                call.answer = answer
        except Unreachable as outage:
            for call in calls:
                call.answer = outage
        except Exception:
            if len(calls) == 1:
                raise
        finally:
            with self._changed:
                for call in calls:
                    call.is_done = True
                self._is_sending = False
                self._changed.notify_all()


# Not in the clients, which can be copied and pickled. A forked process has none of the threads that were sending.
_GATHERERS: weakref.WeakKeyDictionary[object, Gatherer] = weakref.WeakKeyDictionary()
if sys.platform != "win32":
    os.register_at_fork(after_in_child=_GATHERERS.clear)


def gatherer_of(client: object) -> Gatherer:
    return _GATHERERS.get(client) or _GATHERERS.setdefault(client, Gatherer())
