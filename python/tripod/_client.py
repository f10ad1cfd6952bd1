"""Sends requests to a server, or to any member of a cluster. Each request is safe to send again."""

import contextlib
import http.client
import json
import logging
import os
import random
import re
import ssl
import time
from collections.abc import Callable, Sequence
from typing import Any, TypeVar

from . import _progress
from ._endpoint import Endpoint, default_url
from ._errors import Refused, Unreachable
from ._gathering import gatherer_of
from ._json import Object, encode
from ._numbering import NUMBERING
from ._running import DEADLINE, waiting_for_server

T = TypeVar("T")

_LOG = logging.getLogger("tripod")
_PADDING = "\ufeff, \t\r\n"
_OUTDATED = "this call is outdated"
_ANSWER_SECONDS = 10.0
# A frozen member can carry out a request long after its client has gone on to another.
_LATE_SECONDS = 600
# The server has to recognize a repeated `add` for this long, so even a task cannot wait for ever.
_IN_TASK_SECONDS = 7 * 24 * 3600


class _Untrusted(Unreachable):
    """No wait would help."""


class Client:
    def __init__(self, url: str | Sequence[str] | None, token: str | None, patience: float) -> None:
        url = url or os.environ.get("TRIPOD_URL") or default_url()
        urls = re.split(r",\s*(?=https?://|unix:)", url, flags=re.IGNORECASE) if isinstance(url, str) else url
        self._endpoints = [Endpoint(url.strip(_PADDING)) for url in urls]
        self._current, self._patience = 0, patience
        self._headers = {"Content-Type": "application/json"}
        if token := (token or os.environ.get("TRIPOD_TOKEN", "")).strip(_PADDING):
            if not token.isprintable():
                raise ValueError("the token has several lines")
            self._headers["Authorization"] = f"Bearer {token}"

    def add(self, tasks: list[Object]) -> list[Object]:
        try:
            return self._add_numbered(tasks)
        except Refused as refusal:
            if not str(refusal).startswith(_OUTDATED):
                raise
        NUMBERING.rename()
        return self._add_numbered(tasks)

    def _add_numbered(self, tasks: list[Object]) -> list[Object]:
        patience = max(self._patience, _IN_TASK_SECONDS if waiting_for_server() else 0)
        window_ms = round((patience + _LATE_SECONDS) * 1000)
        with NUMBERING.call() as call:
            keyed = [{"unique": {"key": f"{call}{at:x}", "window_ms": window_ms}} | it for at, it in enumerate(tasks)]
            if len(keyed) > 1:
                return self._repeat(lambda: self._add_keyed(keyed))
            # Callers share single tries, since each has a patience of its own.
            return [self._repeat(lambda: gatherer_of(self).add(keyed[0], self._add_keyed))]

    def _add_keyed(self, tasks: list[Object]) -> list[Object]:
        return list(self._try_each("/tasks", encode({"tasks": tasks}), _answer_seconds(self._patience))["tasks"])

    def wait(self, task: int, seconds: float) -> Object:
        try:
            return dict(self.ask(f"/tasks/{task}/wait?timeout_ms={round(seconds * 1000)}", wait=seconds))
        except Refused as refusal:
            if refusal.kind == "unknown-task":
                with contextlib.suppress(Refused):
                    return {"id": task, "state": self.ask(f"/tasks/{task}/state")["state"], "is_forgotten": True}
            raise

    def kept_progress(self, task: int) -> Any:
        with contextlib.suppress(Refused):
            return _progress.last_of(step.get("result") for step in self.ask(f"/tasks/{task}/steps")["steps"])
        return None

    def hindrances(self, task: int) -> list[str]:
        """The reasons for a task's wait that do not go away by themselves."""
        reasons = self.ask(f"/tasks/{task}/why")["reasons"]
        return [it["detail"] for it in reasons if it["type"] in ("paused", "other") or it["detail"].endswith("is dead")]

    def cancel(self, task: int) -> None:
        try:
            self.ask("/tasks/cancel", {"tasks": [task]})
        except Refused as refusal:
            if refusal.kind == "unknown-task":
                # This raises unless the task has ended and was removed.
                self.wait(task, 0)
            elif refusal.kind != "wrong-state":
                raise

    def ask(self, path: str, body: Object | None = None, *, wait: float = 0, patience: float | None = None) -> Any:
        """Tries each server, and again for `patience` seconds. A server may `wait` before it answers."""
        text = None if body is None else encode(body)
        seconds = wait + _answer_seconds(self._patience if patience is None else patience)
        return self._repeat(lambda: self._try_each(path, text, seconds), patience)

    def _repeat(self, request: Callable[[], T], patience: float | None = None) -> T:
        """Without a `patience` of its own, a request within a task waits for as long as the attempt lasts."""
        began, pause, has_told = time.monotonic(), 0.0, False
        deadline = began + (self._patience if patience is None else patience)
        while True:
            try:
                return request()
            except Unreachable as outage:
                # The first round may only have found a connection that was closed.
                if pause:
                    now, is_lasting = time.monotonic(), isinstance(outage, _Untrusted)
                    is_patient = patience is None and now < min(began + _IN_TASK_SECONDS, DEADLINE.get())
                    attempt = waiting_for_server() if is_patient else None
                    if is_lasting or (now >= deadline and not attempt):
                        raise Unreachable(*outage.args) from None
                    if attempt and not has_told:
                        has_told = True
                        _LOG.warning("task %d waits for the server: %s", attempt.lease["task"], outage)
            time.sleep(random.uniform(pause / 2, pause))
            pause = min(2 * pause + 0.05, 1)

    def _try_each(self, path: str, text: bytes | None, seconds: float) -> Any:
        problems, first = [], self._current
        summary, kind = "no server answers", Unreachable
        for index in [*range(first, len(self._endpoints)), *range(first)]:
            endpoint = self._endpoints[index]
            try:
                answer = _read(*endpoint.send(path, text, self._headers, seconds))
            except ssl.SSLCertVerificationError as error:
                problems.append(f"{endpoint.url}: {error}; set SSL_CERT_FILE to the certificates to trust")
                kind = _Untrusted
            except Unreachable as error:
                summary = "no server can take the request now"
                problems.append(f"{endpoint.url}: {error}")
            except (OSError, http.client.HTTPException) as error:
                problems.append(f"{endpoint.url}: {error}")
            else:
                self._current = index
                return answer
        raise kind(f"{summary}: " + "; ".join(problems))


def _answer_seconds(patience: float) -> float:
    return min(_ANSWER_SECONDS, max(patience, 1))


def _read(status: int, text: bytes) -> Any:
    try:
        answer = json.loads(text)
        if status < 300:
            return answer
        detail, kind = answer["detail"], answer["type"].rpartition(":")[2]
    except (ValueError, KeyError, TypeError):
        detail, kind = f"unexpected response with the status {status}, perhaps from a proxy", ""
    raise Unreachable(detail) if status >= 500 or status == 408 else Refused(detail, status, kind)
