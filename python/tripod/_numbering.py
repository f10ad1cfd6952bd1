"""Numbers the calls that add tasks, so that a server can tell a repeated request from a new one.

Each task gets a unique key with the number of its call, and of the oldest call that has no answer yet. The server
forgets all older calls, so it needs memory only for those in flight.
"""

import contextlib
import os
import sys
import threading
from collections.abc import Iterator


class Numbering:
    def __init__(self) -> None:
        self.start_anew()

    def start_anew(self) -> None:
        self._lock = threading.Lock()
        # In the order of their numbers.
        self._unanswered: dict[int, None] = {}
        self._count = 0
        self.rename()

    def rename(self) -> None:
        """Goes on under another name, because a copy of this process uses the present one."""
        self._client = os.urandom(8).hex()

    @contextlib.contextmanager
    def call(self) -> Iterator[str]:
        """Yields the beginning of the keys of a call. Each key ends with the position of its task, in hexadecimal."""
        with self._lock:
            number = self._count = self._count + 1
            self._unanswered[number] = None
            oldest = next(iter(self._unanswered))
        try:
            yield f"(tripod) {self._client}:{oldest:x}:{number:x}:{os.urandom(4).hex()}:"
        finally:
            with self._lock:
                self._unanswered.pop(number, None)


# One for all clients, so that a program which makes an `App` for each request is still one client to the server.
NUMBERING = Numbering()
if sys.platform != "win32":
    os.register_at_fork(after_in_child=NUMBERING.start_anew)
