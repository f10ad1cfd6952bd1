#!/usr/bin/env python3
"""A year in small: a cluster under steady work goes through the troubles of a year, and nobody helps it.

    xtask/verify/year/year.py TRIPOD [ROUNDS]

The cluster begins with the last release, is upgraded, and is restored from a backup. Each of ten rounds then has full
disks, an old certificate, a flood of connections, a backup, and a member that is frozen and killed. Each trouble must be an
incident, and each incident must end. No order may be lost or doubled, no payout may begin twice, and
no result may change. Memory, disk and descriptors must end where they
were after the first round. It needs `openssl`, and mounts small disks in a namespace of its own.
"""

import contextlib
import math
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from members import OPEN_FILES, TOKEN, Member, issue_certificate, until
from shop import Client, Shop, report

LAST_RELEASE = "bc951f5"

# How much each may grow after the first round. A server keeps up to 32 MiB of metrics, and a segment has 8 MiB here.
GROWTH_MAX = {"memory in MiB": 32, "disk in MiB": 16, "descriptors": 24}

# A request waits for a majority for five seconds, and is then refused.
SILENCE_MAX_SECONDS = 5.0


class Year:
    def __init__(self, program: str, members: list[Member]) -> None:
        self.program = program
        self.members = members
        # The operator asks the first. Only the last is killed, so that the others would show a leak.
        self.first = members[0]
        self.last = members[-1]
        self.shop = Shop(members)
        self.longest_silence = 0.0
        # By the name of a member, in the latest round.
        self.least_disk_mib: dict[str, float] = {}

    def tripod(self, *words: str) -> None:
        environment = os.environ | {"TRIPOD_URL": f"unix:{self.first.name}.socket"}
        done = subprocess.run([self.program, *words], env=environment, capture_output=True, text=True, check=False)
        assert done.returncode == 0, f"tripod {' '.join(words)}: {done.stderr}"

    def set(self, path: str, settings: object) -> None:
        status, answer = self.first.ask(path, settings, "PUT")
        assert status < 300, answer

    def start(self, program: str, members: list[Member]) -> None:
        for member in members:
            member.start(program, self.members)
        until("all members are ready", lambda: all(member.is_ready() for member in self.members))

    def has_incident(self, text: str) -> bool | None:
        incidents = self.first.incidents()
        return None if incidents is None else any(text in incident for incident in incidents)

    def sees(self, text: str, seconds: float = 60) -> None:
        until(f"the incident {text!r} begins", lambda: self.has_incident(text), seconds)

    def sees_the_end_of(self, text: str) -> None:
        until(f"the incident {text!r} ends", lambda: self.has_incident(text) is False)
        self.shop.goes_on()

    def begin(self, older_program: str) -> None:
        issue_certificate(days_used=1, days_left=90)
        self.start(older_program, self.members)
        self.set("/v1/queues/default", {"history": {"tasks_max": 1000, "age_ms": 3_600_000}})
        self.set("/v1/queues/bulk", {})
        self.set("/v1/queues/payouts", {})
        self.set("/v1/schedules/minute", {"cron": "* * * * *", "task": {"kind": "minute"}})
        self.shop.open()
        self.shop.goes_on()

    def upgrade(self) -> None:
        for member in self.members:
            member.stop()
            self.shop.goes_on()
            self.start(self.program, [member])

    def restore(self) -> None:
        """The backup has a payout as waiting that is paid afterwards."""
        shop = self.shop
        shop.close()
        with contextlib.closing(Client(self.members, 0)) as client:
            paid = shop.add_payout(client)
        self.tripod("data", "backup", "old.backup")
        results = set(shop.results)
        shop.open(only_pays=True)
        until("it is paid", lambda: paid in shop.results)
        shop.close()
        shop.read_new_results()
        lost_id = self.first.ask("/v1/tasks", {"queue": "bulk"})[1]["tasks"][0]["id"]
        for member in self.members:
            member.stop()
            shutil.rmtree(member.disk / "tasks")
        self.tripod("data", "restore", "old.backup", f"{self.first.name}/tasks")
        self.start(self.program, self.members)
        shop.open(only_pays=True)
        assert self.first.ask("/v1/leases", {"queues": ["payouts"], "wait_ms": 1000})[1]["leases"] == []
        shop.close()
        self.tripod("cancel", *map(str, shop.results.keys() - results))
        self.tripod("resume", "default", "bulk", "payouts")
        self.shop.open()
        self.shop.goes_on()
        assert max(self.shop.order_ids.values()) > lost_id and lost_id not in self.shop.order_ids.values()

    def fill_disks(self, members: list[Member], incident: str) -> None:
        """Also takes what the members free in their need, such as surplus segments."""

        def is_noticed() -> bool | None:
            for member in members:
                member.fill_disk()
            return self.has_incident(incident)

        until(f"the incident {incident!r} begins", is_noticed)

    def another_program_fills_one_disk(self) -> None:
        self.fill_disks([self.last], "its disk is nearly full")
        self.shop.goes_on()
        assert not self.has_incident("disk_full")
        self.last.free_disk()
        self.sees_the_end_of("its disk")

    def another_program_fills_all_disks(self) -> None:
        waiting = self.first.ask("/v1/tasks", {"queue": "bulk"})[1]["tasks"][0]["id"]
        self.fill_disks(self.members, "disk_full")
        assert self.first.ask("/v1/tasks", {"queue": "bulk"})[0] == 507
        until("the accepted orders end on full disks", self.shop.has_finished)
        self.tripod("cancel", str(waiting))
        for member in self.members:
            member.free_disk()
        self.sees_the_end_of("disk")

    def a_backlog_fills_all_disks(self) -> None:
        large = {"queue": "bulk", "payload": "x" * 900_000}
        until("tasks are refused", lambda: [self.first.ask("/v1/tasks", large)[0] for _ in range(10)][-1] == 507)
        self.sees("disk_full")
        self.tripod("cancel", "--queue", "bulk", "--state", "queued", "--yes")
        self.tripod("prune", "--queue", "bulk", "--yes")
        self.sees_the_end_of("disk")

    def the_certificate_gets_old(self) -> None:
        self.renew(days_used=88, days_left=2)
        self.sees("certificate")
        self.renew(days_used=1, days_left=90)
        self.sees_the_end_of("certificate")

    def renew(self, days_used: int, days_left: int) -> None:
        certificate = issue_certificate(days_used, days_left)
        for member in self.members:
            assert member.process
            member.process.send_signal(signal.SIGHUP)
        until("it is served", lambda: all(member.certificate() == certificate for member in self.members))

    def connections_flood_a_member(self) -> None:
        with contextlib.ExitStack() as flood:
            for _ in range(OPEN_FILES):
                flood.enter_context(socket.create_connection(("127.0.0.1", self.first.port)))
            self.sees("connections")
            self.shop.goes_on()
        self.sees_the_end_of("connections")

    def a_backup_is_made(self) -> None:
        self.tripod("data", "backup", "new.backup")
        self.tripod("data", "check", "new.backup")
        os.remove("new.backup")

    def the_leader_freezes_and_dies(self) -> None:
        self.first.ask(f"/v1/cluster/members/{self.last.name}/lead", method="POST")
        with self.timing_answers(self.members[:-1]):
            self.last.freeze()
            self.sees("no answer")
            self.last.kill()
            self.shop.goes_on()
            self.start(self.program, [self.last])
            self.sees_the_end_of("member")

    @contextlib.contextmanager
    def timing_answers(self, members: list[Member]) -> Iterator[None]:
        is_over = threading.Event()

        def keep_asking(member: Member) -> None:
            while not is_over.wait(0.1):
                began = time.monotonic()
                member.ask("/v1/queues")
                self.longest_silence = max(self.longest_silence, time.monotonic() - began)

        for member in members:
            threading.Thread(target=keep_asking, args=[member], daemon=True).start()
        try:
            yield
        finally:
            is_over.set()

    def workers_hang_and_lack_a_kind(self) -> None:
        """Both take a while to become incidents, so they come only once."""
        client = Client(self.members, 1)
        self.set("/v1/queues/mail", {"concurrency": 1})
        self.set("/v1/queues/print", {})
        client.ask("/v1/tasks", {"tasks": [{"queue": "mail"}] * 3 + [{"queue": "print", "kind": "poster"}]})
        request = {"queues": ["mail"], "worker": "sleepy", "duration_ms": 600_000}
        report(client, "complete", client.ask("/v1/leases", request)[1]["leases"][0])
        held = client.ask("/v1/leases", request)[1]["leases"][0]

        def is_noticed() -> bool | None:
            client.ask("/v1/leases", {"queues": ["print"], "kinds": ["letter"], "wait_ms": 1000})
            return self.has_incident('worker "sleepy" has held') and self.has_incident("unknown_kind")

        until("the hung worker and the unknown kind are incidents", is_noticed, 120)
        report(client, "heartbeat", held, progress=0.5)
        client.ask("/v1/leases", {"queues": ["print"], "kinds": ["poster"], "duration_ms": 600_000})
        self.sees_the_end_of("hung")
        self.sees_the_end_of("unknown_kind")
        for queue in ("mail", "print"):
            self.tripod("cancel", "--queue", queue, "--yes")
        client.close()

    def round(self) -> None:
        self.least_disk_mib = dict.fromkeys((member.name for member in self.members), math.inf)
        for trouble in (
            self.another_program_fills_one_disk,
            self.another_program_fills_all_disks,
            self.a_backlog_fills_all_disks,
            self.the_certificate_gets_old,
            self.connections_flood_a_member,
            self.a_backup_is_made,
            self.the_leader_freezes_and_dies,
        ):
            trouble()
            was_short = trouble == self.a_backlog_fills_all_disks and self.first.has_deleted_early()
            self.shop.read_new_results(may_be_deleted=was_short)
            for member in self.members:
                self.least_disk_mib[member.name] = min(self.least_disk_mib[member.name], member.usage()["disk in MiB"])

    def usage(self, member: Member) -> dict[str, float]:
        """A log grows until the next snapshot, so only its least size shows a leak."""
        return member.usage() | {"disk in MiB": self.least_disk_mib[member.name]}

    def audit(self, early: dict[str, dict[str, float]]) -> Iterator[str]:
        self.shop.takes_orders = False
        until("all orders end", self.shop.has_finished)
        for member in self.members:
            for name, value in self.usage(member).items():
                before = early[member.name][name]
                print(f"{member.name}: {name}: {before:.0f} after the first round, {value:.0f} at the end")
                if value > before + GROWTH_MAX[name]:
                    yield f"{member.name}: {name} has grown"
            if incidents := member.incidents():
                yield f"{member.name} still has {incidents}"
        self.shop.close()
        yield from self.shop.audit()
        print(f"{len(self.shop.payouts)} payouts, {self.shop.begins.total()} begins, {len(self.shop.results)} results")
        print(f"{len(self.shop.order_ids)} orders; the slowest answer beside a lost leader took {self.longest_silence:.1f} s")
        if self.longest_silence >= SILENCE_MAX_SECONDS:
            yield "a member was silent for too long"


def run(program: str, older_program: str, rounds: int) -> list[str]:
    os.umask(0o077)
    Path("secret").write_text(os.urandom(32).hex())
    Path("token").write_text(TOKEN)
    year = Year(program, [Member(name) for name in "abc"])
    try:
        year.begin(older_program)
        year.upgrade()
        year.restore()
        year.round()
        early = {member.name: year.usage(member) for member in year.members}
        for number in range(2, rounds + 1):
            print(f"round {number}", flush=True)
            year.round()
        year.workers_hang_and_lack_a_kind()
        return list(year.audit(early))
    finally:
        for member in year.members:
            member.kill()
            subprocess.run(["umount", "--lazy", member.disk], check=True)


def main() -> None:
    if "HAS_OWN_MOUNTS" not in os.environ:
        flags = "-m" if os.geteuid() == 0 else "-Urm"
        os.execvpe("unshare", ["unshare", flags, sys.executable, *sys.argv], os.environ | {"HAS_OWN_MOUNTS": ""})
    program = os.path.abspath(sys.argv[1])
    rounds = int(sys.argv[2]) if len(sys.argv) > 2 else 10
    builder = Path(__file__).resolve().parents[1] / "build-release.sh"
    older_program = subprocess.check_output([builder, LAST_RELEASE], text=True).strip()
    folder = tempfile.mkdtemp(prefix="tripod-year-")
    os.chdir(folder)
    os.environ["TRIPOD_SHARE_DIR"] = f"{folder}/share"
    print(f"the logs stay in {folder} unless all holds", flush=True)
    if faults := run(program, older_program, rounds):
        sys.exit("\n".join(faults))
    shutil.rmtree(folder)
    print("the year holds")


if __name__ == "__main__":
    main()
