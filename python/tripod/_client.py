"""Sends requests to a server, or to any member of a cluster. Each request is safe to send again."""

import contextlib
import http.client
import json
import os
import random
import re
import ssl
import time
from collections.abc import Sequence
from typing import Any

from . import _progress
from ._endpoint import Endpoint, default_url
from ._errors import Refused, Unreachable
from ._gathering import gatherer_of
from ._json import Object, encode
from ._numbering import NUMBERING

_PADDING = "\ufeff, \t\r\n"
_OUTDATED = "this call is outdated"
_ANSWER_SECONDS = 10.0
# A frozen member can carry out a request long after its client has gone on to another.
_LATE_SECONDS = 600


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
        window_ms = round((self._patience + _LATE_SECONDS) * 1000)
        with NUMBERING.call() as call:
            keyed = [{"unique": {"key": f"{call}{at:x}", "window_ms": window_ms}} | it for at, it in enumerate(tasks)]
            return [gatherer_of(self).add(keyed[0], self._add_keyed)] if len(keyed) == 1 else self._add_keyed(keyed)

    def _add_keyed(self, tasks: list[Object]) -> list[Object]:
        return list(self.ask("/tasks", {"tasks": tasks})["tasks"])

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
        patience = self._patience if patience is None else patience
        seconds = wait + min(_ANSWER_SECONDS, max(patience, 1))
        deadline, pause = time.monotonic() + patience, 0.0
        while True:
            problems, first = [], self._current
            summary = "no server answers"
            for index in [*range(first, len(self._endpoints)), *range(first)]:
                endpoint = self._endpoints[index]
                try:
                    answer = _read(*endpoint.send(path, text, self._headers, seconds))
                except ssl.SSLCertVerificationError as error:
                    problems.append(f"{endpoint.url}: {error}; set SSL_CERT_FILE to the certificates to trust")
                    deadline = 0
                except Unreachable as error:
                    summary = "no server can take the request now"
                    problems.append(f"{endpoint.url}: {error}")
                except (OSError, http.client.HTTPException) as error:
                    problems.append(f"{endpoint.url}: {error}")
                else:
                    self._current = index
                    return answer
            # The first round may only have found a connection that was closed.
            if pause and time.monotonic() >= deadline:
                raise Unreachable(f"{summary}: " + "; ".join(problems))
            time.sleep(random.uniform(pause / 2, pause))
            pause = min(2 * pause + 0.05, 1)


def _read(status: int, text: bytes) -> Any:
    try:
        answer = json.loads(text)
        if status < 300:
            return answer
        detail, kind = answer["detail"], answer["type"].rpartition(":")[2]
    except (ValueError, KeyError, TypeError):
        detail, kind = f"unexpected response with the status {status}, perhaps from a proxy", ""
    raise Unreachable(detail) if status >= 500 or status == 408 else Refused(detail, status, kind)
