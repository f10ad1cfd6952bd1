"""Three members on small disks of their own, and the ways to ask them."""

import contextlib
import http.client
import json
import os
import signal
import socket
import ssl
import subprocess
import time
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, TypeVar

T = TypeVar("T")

DISK_MIB = 128
OPEN_FILES = 512
TOKEN = "a" * 64

# It makes a certificate for any dates, which `openssl req` cannot.
AUTHORITY = """
[ca]
default_ca = own
[own]
database = index
serial = serial
new_certs_dir = .
default_md = sha256
policy = any
unique_subject = no
x509_extensions = leaf
[leaf]
basicConstraints = CA:FALSE
[any]
commonName = supplied
"""


def until(what: str, test: Callable[[], T | None], seconds: float = 60) -> T:
    deadline = time.monotonic() + seconds
    while not (result := test()):
        assert time.monotonic() < deadline, f"not within {seconds} s: {what}"
        time.sleep(0.1)
    return result


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return int(probe.getsockname()[1])


def issue_certificate(days_used: int, days_left: int) -> bytes:
    """Replaces `cert.pem` and `key.pem`, and returns the certificate as a client sees it."""
    Path("authority").write_text(AUTHORITY)
    Path("index").write_text("")
    start, end = (f"{datetime.now(UTC) + timedelta(days):%Y%m%d%H%M%SZ}" for days in (-days_used, days_left))
    dates = f"-startdate {start} -enddate {end}"
    for line in (
        "req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout new-key -out request -subj /CN=tripod",
        f"ca -batch -notext -config authority -rand_serial -selfsign -keyfile new-key -in request -out new-cert {dates}",
    ):
        subprocess.run(["openssl", *line.split()], check=True, capture_output=True)
    os.replace("new-key", "key.pem")
    os.replace("new-cert", "cert.pem")
    return ssl.PEM_cert_to_DER_cert(Path("cert.pem").read_text())


class SocketConnection(http.client.HTTPConnection):
    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(f"{self.host}.socket")


def exchange(connection: http.client.HTTPConnection, method: str, path: str, body: object) -> tuple[int, Any]:
    """The status is 0 if there was no answer."""
    headers = {"Content-Type": "application/json", "Authorization": f"Bearer {TOKEN}"}
    try:
        connection.request(method, path, None if body is None else json.dumps(body), headers)
        response = connection.getresponse()
        text = response.read()
    except (OSError, http.client.HTTPException) as error:
        connection.close()
        return 0, error
    is_json = text and "json" in response.getheader("Content-Type", "")
    return response.status, json.loads(text) if is_json else text


class Member:
    def __init__(self, name: str) -> None:
        self.name = name
        self.disk = Path(name)
        self.port = free_port()
        self.address = f"127.0.0.1:{free_port()}"
        self.process: subprocess.Popen[bytes] | None = None
        self.disk.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK_MIB}m,mode=700", "small", name], check=True)

    def start(self, program: str, peers: list["Member"]) -> None:
        options = f"""--listen 127.0.0.1:{self.port} --socket {self.name}.socket --tls-cert cert.pem --tls-key key.pem
            --name {self.name} --address {self.address} --peers {",".join(peer.address for peer in peers)}
            --secret-file secret --first-token admin=token"""
        limited = ["sh", "-c", f'ulimit -n {OPEN_FILES}; exec "$@"', "sh"]
        with open(f"{self.name}.log", "a") as log:
            command = [*limited, program, "serve", f"{self.name}/tasks", *options.split()]
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stderr=log, start_new_session=True)

    def server_id(self) -> int:
        """A server is two processes, of which the child does the work."""
        assert self.process
        return int(Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text().split()[0])

    def stop(self) -> None:
        assert self.process
        self.process.terminate()
        assert self.process.wait(60) == 0, f"{self.name} has not stopped in order"

    def freeze(self) -> None:
        """The parent first, since it would wake the child."""
        assert self.process
        for process_id in (self.process.pid, self.server_id()):
            os.kill(process_id, signal.SIGSTOP)

    def kill(self) -> None:
        if self.process and self.process.poll() is None:
            with contextlib.suppress(IndexError, OSError):
                os.kill(self.server_id(), signal.SIGKILL)
            self.process.kill()
            self.process.wait()

    def connect(self) -> http.client.HTTPSConnection:
        trusting = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        trusting.check_hostname = False
        trusting.verify_mode = ssl.CERT_NONE
        return http.client.HTTPSConnection("127.0.0.1", self.port, timeout=10, context=trusting)

    def certificate(self) -> bytes | None:
        with contextlib.closing(self.connect()) as connection:
            connection.connect()
            assert isinstance(connection.sock, ssl.SSLSocket)
            return connection.sock.getpeercert(binary_form=True)

    def ask(self, path: str, body: object = None, method: str | None = None) -> tuple[int, Any]:
        """Asks at the socket, as an operator does."""
        with contextlib.closing(SocketConnection(self.name, timeout=30)) as connection:
            return exchange(connection, method or ("GET" if body is None else "POST"), path, body)

    def is_ready(self) -> bool:
        assert self.process and self.process.poll() is None, f"{self.name} has ended"
        return self.ask("/readyz")[0] == 200

    def incidents(self) -> list[str] | None:
        """Each as `TYPE: DETAIL`, without an early deletion, which is shown for an hour; `None` if it cannot tell."""
        status, answer = self.ask("/v1/incidents")
        if status != 200:
            return None
        return [f"{it['type']}: {it['detail']}" for it in answer["incidents"] if it["type"] != "deleted_early"]

    def has_deleted_early(self) -> bool:
        status, answer = self.ask("/v1/incidents")
        return status == 200 and any(it["type"] == "deleted_early" for it in answer["incidents"])

    def fill_disk(self) -> None:
        subprocess.run(f"cat /dev/zero >> {self.name}/filler", shell=True, check=False, capture_output=True)

    def free_disk(self) -> None:
        (self.disk / "filler").unlink()

    def usage(self) -> dict[str, float]:
        process = Path(f"/proc/{self.server_id()}")
        status = dict(line.split(":", 1) for line in (process / "status").read_text().splitlines())
        disk = os.statvfs(self.disk)
        return {
            "memory in MiB": int(status["RssAnon"].split()[0]) / 1024,
            "disk in MiB": (disk.f_blocks - disk.f_bfree) * disk.f_frsize / 2**20,
            "descriptors": len(os.listdir(process / "fd")),
        }
