"""Which attempt the code belongs to."""

from __future__ import annotations

import math
from contextvars import ContextVar
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ._attempt import Attempt

ATTEMPT: ContextVar[Attempt | None] = ContextVar("attempt", default=None)
# The attempt that has this process to itself. In a test, one task can run within another.
SOLE: list[Attempt] = []
# When the timeout of `result` ends. After that, even a task waits no longer for the server than other code.
DEADLINE: ContextVar[float] = ContextVar("deadline", default=math.inf)


def waiting_for_server() -> Attempt | None:
    """The attempt that an outage must not fail, if this code works for one. The thread of a pool lacks the context."""
    return next((it for it in (ATTEMPT.get(), *SOLE[-1:]) if it and it.waits_for_server()), None)
