"""Sentry's SDK, if the program uses it. It has no integration for this package, as it has for other queues."""

import contextlib
import sys

from ._json import Object


def own_scope() -> contextlib.AbstractContextManager[object]:
    """Keeps the user, tags and breadcrumbs of one task out of the events of the next."""
    isolate = getattr(sys.modules.get("sentry_sdk"), "isolation_scope", contextlib.nullcontext)
    scope: contextlib.AbstractContextManager[object] = isolate()
    return scope


def capture(error: BaseException, facts: Object) -> None:
    """From version 3 on, the SDK makes no event of a log record. Version 2 does, and drops this second copy."""
    if sentry := sys.modules.get("sentry_sdk"):
        sentry.capture_exception(error, extras=facts)
