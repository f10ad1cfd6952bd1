"""The options of a task, and their fields in requests."""

import math
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta, timezone, tzinfo
from typing import TYPE_CHECKING, Any, Literal, Protocol, TypedDict

from . import _annotations
from ._json import Object

if TYPE_CHECKING:
    from ._outcome import Outcome

Duration = float | str | timedelta

# The beginnings of the labels that name the hook of a task, and that mark a hook. The task's own kind follows.
HOOK_LABEL, END_LABEL = "tripod.on_end.", "tripod.end_of."

# The units of the program's options. `M` is missing there too, since it could be minutes or months.
_UNITS = {
    "ns nsec nanos": 1e-9,
    "us µs usec": 1e-6,
    "ms msec millis": 0.001,
    "s sec secs second seconds": 1,
    "m min mins minute minutes": 60,
    "h hr hrs hour hours": 3600,
    "d day days": 86_400,
    "w wk wks week weeks": 604_800,
    "month months": 2_630_016,
    "y yr yrs year years": 31_557_600,
}
_UNIT_SECONDS = {name: seconds for names, seconds in _UNITS.items() for name in names.split()}
_SIZE = re.compile(r"\d+(\.\d+)?\s*([kmgt]i?)?b?", re.IGNORECASE)
_PART = re.compile(r"(\d+(?:\.\d+)?)\s*([a-zA-Zµ]+)\s*")


class TakesOutcome(Protocol):
    """A task that can be added with the argument `outcome`."""

    def add(self, *, outcome: "Outcome") -> object: ...


class Options(TypedDict, total=False):
    """A duration is a number of seconds, a `timedelta`, or a text such as `"10min"`."""

    priority: Literal["low", "normal", "high", "critical", "emergency"]
    attempts: int
    """The most attempts, including the first; default: 10."""
    backoff: Duration
    """The longest wait after the first failure, which then doubles; default: 1 s."""
    timeout: Duration
    """The time limit of an attempt."""
    delay: Duration
    run_at: datetime
    expires: Duration | datetime
    """The task is cancelled unless it starts within this time after it is due, or before this date."""
    key: str
    """Tasks with the same key share the limits and turns of their queue."""
    labels: Mapping[str, str]
    after: Sequence[int]
    """The IDs of the tasks that must succeed first."""
    unique: str
    """While an unfinished task of the queue has this text, `add` returns that task."""
    idempotency_key: str
    """For a day, `add` returns the task that was first added with this text."""
    memory: int | str | Callable[..., int | str | None]
    """What it adds to its process, in bytes or as a text such as `"2G"`. A function gets the arguments that it names."""
    model: str | Callable[..., str | None]
    """The name of what it loads and leaves in its process. A function gets the arguments that it names."""
    on_end: TakesOutcome
    """A task that gets the `outcome` once this one has succeeded, has died or was cancelled."""
    on_commit: bool
    """Whether an `add` within a transaction of Django waits for the commit; default: true."""


@dataclass(frozen=True)
class Cron:
    """A schedule for `@app.task(schedule=...)`, such as `Cron("30 9 * * mon-fri", "Europe/Berlin")`."""

    expression: str
    zone: str | tzinfo = "UTC"
    """The name of a time zone, a `ZoneInfo`, or `timezone.utc`."""
    arguments: Mapping[str, Any] = field(default_factory=dict, kw_only=True)
    """The arguments of the task, by name."""
    name: str | None = field(default=None, kw_only=True)
    """Default: `QUEUE:KIND`. Each further schedule of a function needs a name."""

    def __post_init__(self) -> None:
        if isinstance(zone := self.zone, tzinfo):
            # pytz has the name in `zone`.
            name = "UTC" if zone == timezone.utc else getattr(zone, "key", None) or getattr(zone, "zone", None)
            if not name:
                raise ValueError(f'the time zone {zone!r} has no name; write one such as "Europe/Berlin"')
            object.__setattr__(self, "zone", name)


def milliseconds(duration: Duration) -> int:
    """A negative duration counts as 0."""
    if isinstance(duration, timedelta):
        duration = duration.total_seconds()
    elif isinstance(duration, str):
        parts = _PART.findall(duration)
        has_known_units = all(unit != "M" and unit.lower() in _UNIT_SECONDS for _, unit in parts)
        if not (parts and has_known_units) or _PART.sub("", duration).strip():
            raise ValueError(f"invalid duration {duration!r}; write 500ms, 30s, 10min, 2h or 1d")
        duration = sum(float(number) * _UNIT_SECONDS[unit.lower()] for number, unit in parts)
    return max(0, math.ceil(round(duration * 1000, 3)))


def hint_labels(kind: str, hints: Object, arguments: Object) -> dict[str, str]:
    """The labels for the options `memory`, `model`, `expires` and `on_end`. Each names the kind, as children inherit it."""
    values: dict[str, Any] = {name: _call(hint, arguments) if callable(hint) else hint for name, hint in hints.items()}
    if (memory := values.get("memory")) is not None:
        values["memory"] = memory.strip() if isinstance(memory, str) else math.ceil(memory)
        if not _SIZE.fullmatch(str(values["memory"])):
            raise ValueError(f"invalid size {memory!r}; write a number of bytes, or 500M or 2G")
    return {f"tripod.{name}.{kind}": str(value) for name, value in values.items() if value is not None}


def _call(hint: Callable[..., Any], arguments: Object) -> Any:
    """Passes only the arguments that the function names."""
    parameters = _annotations.signature(hint).parameters
    takes_all = any(parameter.kind is parameter.VAR_KEYWORD for parameter in parameters.values())
    return hint(**{name: value for name, value in arguments.items() if takes_all or name in parameters})


def _time_text(option: str, time: datetime) -> str:
    if time.utcoffset() is None:
        raise ValueError(f"{option} needs a time zone")
    return time.astimezone(timezone.utc).isoformat(timespec="milliseconds")


def fields_of(options: Options) -> Object:
    fields: Object = dict(options)
    for name in fields.keys() - Options.__annotations__.keys():
        raise TypeError(f"unknown option {name!r}; there are: {', '.join(Options.__annotations__)}")
    fields = {name: value for name, value in fields.items() if value is not None}
    for name in fields.keys() & {"timeout", "delay"}:
        fields[f"{name}_ms"] = milliseconds(fields.pop(name))
    if "backoff" in fields:
        initial_ms = milliseconds(fields["backoff"])
        fields["backoff"] = {"initial_ms": initial_ms, "max_ms": max(initial_ms, milliseconds("1h"))}
    if "run_at" in fields:
        fields["run_at"] = _time_text("run_at", fields["run_at"])
    if (expires := fields.get("expires")) is not None:
        is_date = isinstance(expires, datetime)
        fields["expires"] = _time_text("expires", expires) if is_date else f"{max(1, milliseconds(expires))}ms"
    if not callable(memory := fields.get("memory")):
        hint_labels("", {"memory": memory}, {})
    if "labels" in fields:
        fields["labels"] = dict(fields["labels"])
    if "unique" in fields:
        fields["unique"] = {"key": fields["unique"]}
    if "idempotency_key" in fields:
        if "unique" in fields:
            raise TypeError("use either idempotency_key or unique, not both")
        fields["unique"] = {"key": f"Idempotency-Key: {fields.pop('idempotency_key')}", "window_ms": milliseconds("1d")}
    return fields
