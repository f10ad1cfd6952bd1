"""The connections to one server."""

import contextlib
import http.client
import os
import socket
import stat
import sys
import weakref
from urllib.parse import urlsplit

# If a server takes longer to accept a connection, the next one is tried.
_CONNECT_SECONDS = 3.0


def default_url() -> str:
    """The socket of the user's own server, where the program `tripod` looks for it."""
    if sys.platform == "win32":
        return "http://127.0.0.1:8747"
    runtime = os.environ.get("XDG_RUNTIME_DIR", "")
    if os.path.isabs(runtime):
        return f"unix:{runtime}/tripod/tripod.sock"
    paths = [f"/tmp/tripod-{os.getuid()}/tripod.sock", f"/run/user/{os.getuid()}/tripod/tripod.sock"]
    return "unix:" + next(filter(os.path.exists, paths), paths[0])


class _SocketConnection(http.client.HTTPConnection):
    def __init__(self, path: str) -> None:
        super().__init__("localhost")
        self._path = path

    def connect(self) -> None:
        # In /tmp, any user can create the default directory.
        if f"unix:{self._path}" == default_url():
            folder = os.lstat(os.path.dirname(self._path))
            if not stat.S_ISDIR(folder.st_mode) or folder.st_uid not in (0, os.geteuid()) or folder.st_mode & 0o077:
                raise PermissionError("the socket may belong to another user")
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(_CONNECT_SECONDS)
        self.sock.connect(self._path)


def _close(connections: list[http.client.HTTPConnection]) -> None:
    while connections:
        connections.pop().close()


class Endpoint:
    """Keeps connections open between requests. Threads and forked processes can share it."""

    def __init__(self, url: str) -> None:
        self.url, self._parts = url, urlsplit(url)
        is_network = self._parts.scheme in ("http", "https") and self._parts.hostname and "," not in self._parts.netloc
        if not is_network and not (self._parts.scheme == "unix" and self._parts.path):
            raise ValueError(f"invalid server address {url!r}; write http://HOST:PORT, https://HOST or unix:PATH")
        self._prefix = self._parts.path.rstrip("/") if is_network else ""
        self._port = self._parts.port if is_network else None
        self._idle: list[http.client.HTTPConnection] = []
        self._pid = os.getpid()
        weakref.finalize(self, _close, self._idle)

    def send(self, path: str, body: bytes | None, headers: dict[str, str], seconds: float) -> tuple[int, bytes]:
        connection = self._take()
        try:
            if connection.sock is None:
                connection.connect()
            connection.sock.settimeout(seconds)
            # A server that refuses a long body answers before it has read it.
            with contextlib.suppress(BrokenPipeError, ConnectionResetError):
                connection.request("GET" if body is None else "POST", f"{self._prefix}/v1{path}", body, headers)
            response = connection.getresponse()
            answer = response.status, response.read()
        except BaseException:
            connection.close()
            # The server has probably closed the others too.
            with contextlib.suppress(IndexError):
                _close(self._idle)
            raise
        self._idle.append(connection)
        return answer

    def close(self) -> None:
        _close(self._idle)

    def _take(self) -> http.client.HTTPConnection:
        with contextlib.suppress(IndexError):
            if self._pid != os.getpid():
                _close(self._idle)
                self._pid = os.getpid()
            return self._idle.pop()
        host = self._parts.hostname or ""
        if self._parts.scheme == "https":
            return http.client.HTTPSConnection(host, self._port or 443, timeout=_CONNECT_SECONDS)
        if self._parts.scheme == "http":
            return http.client.HTTPConnection(host, self._port or 80, timeout=_CONNECT_SECONDS)
        return _SocketConnection(self.url[len("unix:") :].removeprefix("//"))
