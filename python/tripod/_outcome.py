"""What a hook learns of the task that has ended."""

import contextlib
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, Literal

from ._app import App, Task
from ._errors import Mismatch, ResultLost
from ._json import Object
from ._options import END_LABEL
from ._payloads import load_argument, split_payload
from ._results import read_result


@dataclass(frozen=True)
class Outcome:
    """How a task has ended. The task in its option `on_end` gets this as the argument `outcome`."""

    task: int
    queue: str
    kind: str
    state: Literal["succeeded", "dead", "cancelled"]
    attempts: int
    arguments: dict[str, Any]
    """Those that its caller has passed, by name."""
    result: Any
    """`None` unless it has succeeded."""
    error: str
    """Why it has no result; empty if it has one."""


def is_hook(lease: Object) -> bool:
    payload = lease["payload"]
    is_outcome = isinstance(payload, dict) and "outcome" in payload and len(payload) == 1
    return is_outcome and f"{END_LABEL}{lease['kind']}" in lease.get("labels", ())


def read_outcome(data: Object, hook: Task[..., Any], apps: Iterable[App]) -> Outcome:
    """A value that does not fit its annotation stays JSON, since the task may have died of just that."""
    queue, kind = data["queue"], data["kind"]
    known = (app.tasks[kind] for app in (*apps, *hook.app._hooked) if app.queue == queue and kind in app.tasks)
    task = next(known, None)
    source = (task or hook).app._source

    arguments, types = split_payload(data["arguments"])
    if not isinstance(arguments, dict):
        first = next(iter(task._definition.signature.parameters if task else ()), "payload")
        arguments = {} if arguments is None else {first: arguments}
    for name, value in arguments.items():
        with contextlib.suppress(Mismatch):
            arguments[name] = load_argument(name, value, types, task._definition.type_of(name) if task else Any, source)

    result, error = data["result"], data["error"]
    with contextlib.suppress(Mismatch):
        result = read_result(data["task"], result, task._definition.result_type if task else Any, "the result", source)
    if isinstance(result, ResultLost):
        error, result = result.error, None
    elif data["state"] != "succeeded":
        error = error or f"it is {data['state']}"
    return Outcome(data["task"], queue, kind, data["state"], data["attempts"], arguments, result, error)
