"""The scenes of the server, its clients and its data."""

import json
import re
import shutil
import socket
from collections.abc import Callable
from http.client import HTTPResponse
from typing import Any

from trial import PATIENCE_SECONDS, Process, Trial, expect, wait_until

# A server or a worker may wait for a shortage to end, so for them it does.
SHORTAGE_SECONDS = 0.3
CLIENT_FAILURES = (1, 2, 3)
WORKER = """
echo '{"ready": {"queues": ["default"], "kinds": ["default"]}}' >&0
while read -r task; do echo '{"complete": {"result": "done"}}' >&0; done
"""


def start_server(trial: Trial, directory: str = "data", is_faulty: bool = False) -> Process:
    server = trial.start("serve", directory, f"--socket={trial.folder}/socket", "--listen=127.0.0.1:0", is_faulty=is_faulty)
    wait_until(lambda: server.has_ended or port_of(server), "the server neither starts nor ends")
    expect(is_faulty or not server.has_ended, f"the server does not start: {server.err[-300:]}")
    return server


def port_of(server: Process) -> str | None:
    found = re.search(r"http://127\.0\.0\.1:(\d+)", server.out + server.err)
    return found[1] if found else None


def get(trial: Trial, path: str) -> Any:
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(PATIENCE_SECONDS)
        connection.connect(f"{trial.folder}/socket")
        connection.sendall(f"GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n".encode())
        answer = HTTPResponse(connection)
        answer.begin()
        expect(answer.status == 200, f"{path} has the status {answer.status}")
        return json.load(answer)


def tasks(trial: Trial) -> list[dict[str, Any]]:
    return [get(trial, f"/v1/tasks/{task['id']}") for task in get(trial, "/v1/tasks")["tasks"]]


def payloads(trial: Trial) -> list[Any]:
    return [task.get("payload") for task in tasks(trial)]


def token_names(trial: Trial, directory: str = "data") -> list[str]:
    return [line.split()[0] for line in trial.run("token", "ls", directory).splitlines()]


def start_with_data(trial: Trial) -> Process:
    """Starts a server that has a task and a token."""
    server = start_server(trial)
    trial.run("add", "--json-payload=1")
    trial.run("token", "add", "data", "first", "--role=read")
    return server


def expect_data(trial: Trial, directory: str) -> None:
    server = start_server(trial, directory)
    expect(payloads(trial) == [1], "the task is lost")
    expect(token_names(trial, directory) == ["first"], "the token is lost")
    server.stop()


def cluster_new_words() -> list[str]:
    with socket.create_server(("127.0.0.1", 0)) as free:
        return ["cluster", "new", "data", "--name=one", f"--address=127.0.0.1:{free.getsockname()[1]}"]


def check_serving(trial: Trial, acknowledged: list[int], *more: list[str]) -> None:
    """Adds tasks to a faulty server, and looks for them in the next one."""
    trial.fault.lasts_seconds = SHORTAGE_SECONDS
    server = start_server(trial, is_faulty=True)
    if not server.has_ended:
        if not trial.start("add", "--json-payload=2").finish(CLIENT_FAILURES).has_failed:
            acknowledged.append(2)
        for words in more:
            trial.start(*words).finish(CLIENT_FAILURES)
    server.stop((1, 2))
    trial.expect_no_temporary_file()
    server = start_server(trial)
    found = payloads(trial)
    expect(all(found.count(payload) == 1 for payload in acknowledged), f"{acknowledged} were added, and {found} are there")
    trial.run("add", "--json-payload=3")
    server.stop()


def serve(trial: Trial) -> None:
    check_serving(trial, [], ["add", "echo printed"], ["ls"])


def serve_again(trial: Trial) -> None:
    start_with_data(trial).stop()
    check_serving(trial, [1])
    expect(token_names(trial) == ["first"], "the token is lost")


def serve_member(trial: Trial) -> None:
    start_with_data(trial).stop()
    trial.run(*cluster_new_words())
    check_serving(trial, [1])


def add(trial: Trial) -> None:
    server = start_server(trial)
    words = ["add", f"--server=http://localhost:{port_of(server)}", "--unique=once", "--json-payload=@payload"]
    trial.write("payload", "1")
    expect(trial.run_faulty(*words, failures=CLIENT_FAILURES).has_failed or payloads(trial) == [1], "success without the task")
    trial.run(*words)
    expect(payloads(trial) == [1], "the task is not there once")
    server.stop()


def work(trial: Trial) -> None:
    def is_done(task: str) -> bool:
        return bool(get(trial, f"/v1/tasks/{task}").get("end", {}).get("result") == "done")

    trial.fault.lasts_seconds = SHORTAGE_SECONDS
    server = start_server(trial)
    first = trial.run("add", "--json-payload=1").strip()
    worker = trial.start("work", "--", "sh", "-c", WORKER, is_faulty=True)
    wait_until(lambda: worker.has_failed or is_done(first), "the worker neither works nor fails")
    worker.stop((1, 2))
    second = trial.run("add", "--json-payload=2").strip()
    worker = trial.start("work", "--", "sh", "-c", WORKER)
    wait_until(lambda: is_done(second), "the next worker does not work")
    worker.stop()
    server.stop()
    trial.expect_no_temporary_file()


def check_backup(trial: Trial, *options: str) -> None:
    def can_be_restored() -> bool:
        return not trial.start("data", "restore", "backup", "copy").finish((1, 2)).has_failed

    trial.write("backup", "old")
    trial.check_replacement(["data", "backup", "backup", *options], "backup", can_be_restored, failures=(2, 3))


def backup(trial: Trial) -> None:
    server = start_with_data(trial)
    check_backup(trial)
    server.stop()
    expect_data(trial, "copy")


def backup_directory(trial: Trial) -> None:
    start_with_data(trial).stop()
    check_backup(trial, "--directory=data")
    expect_data(trial, "copy")
    expect_data(trial, "data")


def restore(trial: Trial) -> None:
    words = ["data", "restore", "backup", "copy"]
    start_with_data(trial).stop()
    trial.run("data", "backup", "backup", "--directory=data")
    if trial.run_faulty(*words, failures=[2]).has_failed:
        again = trial.start(*words).finish([2])
        # Nothing tells what a killed restore has left from the user's own files, so it must be refused.
        if trial.fault.has_killed and "move it away" in again.err:
            shutil.rmtree(trial.folder / "copy")
            trial.run(*words)
    expect_data(trial, "copy")


def repair(trial: Trial) -> None:
    words = ["data", "repair", "--truncate", "data"]
    server = start_with_data(trial)
    trial.run("add", '--json-payload="intact"')
    trial.run("add", "--json-payload=3")
    server.stop()
    for snapshot in trial.folder.glob("data/snapshot-*"):
        snapshot.unlink()
    for segment in trial.folder.glob("data/log-*"):
        segment.write_bytes(segment.read_bytes().replace(b"intact", b"broken"))
    if trial.run_faulty(*words).has_failed:
        trial.run(*words)
    expect_data(trial, "data")


def token_add(trial: Trial) -> None:
    (trial.folder / "data").mkdir(0o700)
    trial.run("token", "add", "data", "first", "--role=read")
    words = ["token", "add", "data", "second", "--role=read"]
    trial.check_replacement(words, "data/tokens.json", lambda: token_names(trial) == ["first", "second"])


def token_remove(trial: Trial) -> None:
    (trial.folder / "data").mkdir(0o700)
    for name in ("first", "second"):
        trial.run("token", "add", "data", name, "--role=read")
    trial.check_replacement(["token", "rm", "data", "first"], "data/tokens.json", lambda: token_names(trial) == ["second"])


def cluster_new(trial: Trial) -> None:
    words = cluster_new_words()
    start_with_data(trial).stop()
    if trial.run_faulty(*words).has_failed:
        again = trial.start(*words).finish((1, 2))
        expect(not again.has_failed or "already" in again.err, f"the next attempt fails: {again.err}")
    expect_data(trial, "data")


def cluster_recover(trial: Trial) -> None:
    words = ["cluster", "recover", "--yes", "data"]
    start_server(trial).stop()
    trial.run(*cluster_new_words())
    start_with_data(trial).stop()
    if trial.run_faulty(*words).has_failed:
        trial.run(*words)
    expect_data(trial, "data")


SCENES: dict[str, Callable[[Trial], None]] = {
    "serve": serve,
    "serve-again": serve_again,
    "serve-member": serve_member,
    "add": add,
    "work": work,
    "backup": backup,
    "backup-directory": backup_directory,
    "restore": restore,
    "repair": repair,
    "token-add": token_add,
    "token-rm": token_remove,
    "cluster-new": cluster_new,
    "cluster-recover": cluster_recover,
}
