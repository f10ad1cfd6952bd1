"""Durable tasks on a Tripod server, with steps, children and sleep."""

from . import aio
from ._app import App, Handle, Task
from ._attempt import Context, current
from ._errors import Cancelled, ChildFailed, Error, Fatal, Refused, TaskFailed, Unreachable
from ._options import Options
from ._steps import map, sleep, step
from ._work import work

__all__ = [
    "App",
    "Cancelled",
    "ChildFailed",
    "Context",
    "Error",
    "Fatal",
    "Handle",
    "Options",
    "Refused",
    "Task",
    "TaskFailed",
    "Unreachable",
    "aio",
    "current",
    "map",
    "sleep",
    "step",
    "work",
]
