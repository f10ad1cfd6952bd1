"""Logs the attempts whose processes have died. `tripod work` tells another process of them."""

import contextlib
import logging

from . import _sentry
from ._errors import Error
from ._failures import log_attempt
from ._json import Object


class Crashed(Error):
    """The process of an attempt has died. This is only logged, and never raised."""


def log_crash(crash: Object) -> None:
    is_final = crash["attempt"] >= crash["attempts_max"]
    with _sentry.own_scope_if_used() or contextlib.nullcontext():
        log_attempt(logging.ERROR, "has crashed", crash, Crashed(crash["error"]), is_final=is_final)
