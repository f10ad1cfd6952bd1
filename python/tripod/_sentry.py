"""Sentry's SDK, if the program uses it. It has no integration for this package, as it has for other queues."""

import contextlib
import sys
from collections.abc import Iterator

from ._json import Object


def own_scope_if_used() -> contextlib.AbstractContextManager[object] | None:
    """Keeps the user, tags and breadcrumbs of one task out of the events of the next."""
    if (sentry := sys.modules.get("sentry_sdk")) and (isolate := getattr(sentry, "isolation_scope", None)):
        scope: contextlib.AbstractContextManager[object] = isolate()
        return scope
    return None


@contextlib.contextmanager
def tagged(tags: dict[str, str]) -> Iterator[None]:
    """Also tags the event that the SDK makes of a log record."""
    if not (sentry := sys.modules.get("sentry_sdk")):
        yield
        return
    with (getattr(sentry, "new_scope", None) or sentry.push_scope)() as scope:
        for name, value in tags.items():
            scope.set_tag(name, value)
        yield


def capture(error: BaseException, facts: Object) -> None:
    """From version 3 on, the SDK makes no event of a log record. Version 2 does, and drops this second copy."""
    if sentry := sys.modules.get("sentry_sdk"):
        sentry.capture_exception(error, extras=facts)
