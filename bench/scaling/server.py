"""Counts the instructions of a request that adds a task to `tripod serve`, for `paths.py`."""

import json
import os
import re
import socket
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from http import HTTPStatus
from http.client import HTTPResponse
from pathlib import Path

CALLERS = 64
BODY = json.dumps({"payload": "x" * 200})
HEADERS = f"Host: localhost\r\nContent-Type: application/json\r\nContent-Length: {len(BODY)}"
REQUEST = f"POST /v1/tasks HTTP/1.1\r\n{HEADERS}\r\n\r\n{BODY}".encode()
TIMEOUT_SECONDS = 120


def instructions(tripod: str, rounds: int) -> float:
    """Counts the busiest thread, which serves the connections. The difference of two runs leaves out start and end."""
    return round((total(tripod, 2 * rounds) - total(tripod, rounds)) / (rounds * CALLERS), 1)


def total(tripod: str, rounds: int) -> int:
    with tempfile.TemporaryDirectory() as directory:
        valgrind = ["valgrind", "--quiet", "--tool=callgrind", "--separate-threads=yes"]
        command = [*valgrind, tripod, "serve", "tasks", "--socket", "socket", "--listen", "127.0.0.1:0"]
        variables = os.environ | {"XDG_DATA_HOME": directory, "TRIPOD_SHARE_DIR": f"{directory}/share"}
        log = Path(directory, "log")
        with log.open("w") as stderr, subprocess.Popen(command, cwd=directory, env=variables, stderr=stderr) as server:
            try:
                add_tasks(f"{directory}/socket", rounds)
            except OSError as error:
                sys.exit(f"{log.read_text()}cannot add tasks: {error}")
            finally:
                server.terminate()
        profiles = "".join(file.read_text() for file in Path(directory).glob("callgrind.out.*"))
    return max(int(count) for count in re.findall(r"^totals: (\d+)", profiles, re.MULTILINE))


def add_tasks(address: str, rounds: int) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    with ExitStack() as stack:
        callers = [stack.enter_context(socket.socket(socket.AF_UNIX)) for _ in range(CALLERS)]
        for caller in callers:
            while caller.connect_ex(address) and time.monotonic() < deadline:
                time.sleep(0.1)
            caller.settimeout(TIMEOUT_SECONDS)
        for _ in range(rounds):
            for caller in callers:
                caller.sendall(REQUEST)
            for caller in callers:
                response = HTTPResponse(caller)
                response.begin()
                body = response.read().decode()
                if response.status != HTTPStatus.CREATED:
                    raise OSError(f"status {response.status}: {body}")
