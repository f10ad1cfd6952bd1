"""Steady work for a cluster, and the books that show whether any was lost or doubled.

An order saves the step `charged`, waits for two children, and is completed. A schedule adds a task each minute.
"""

import contextlib
import itertools
import os
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from typing import Any

from members import Member, exchange, until

WORKERS = 3
ORDERS_PER_SECOND = 10


class Client:
    """Sends a request to one member after the other, until one gives a final answer."""

    def __init__(self, members: list[Member], first: int) -> None:
        connections = [member.connect() for member in members]
        self._connections = connections[first:] + connections[:first]

    def ask(self, path: str, body: object = None) -> tuple[int, Any]:
        deadline = time.monotonic() + 120
        while True:
            status, answer = exchange(self._connections[0], "GET" if body is None else "POST", path, body)
            if 0 < status < 500:
                return status, answer
            assert time.monotonic() < deadline, f"{path}: {status} {answer}"
            self.close()
            self._connections.append(self._connections.pop(0))
            time.sleep(0.05)

    def close(self) -> None:
        self._connections[0].close()


class Shop:
    def __init__(self, members: list[Member]) -> None:
        self._members = members
        self._numbers = itertools.count()
        self._threads: list[threading.Thread] = []
        self._is_open = False
        self.takes_orders = True
        self.faults: list[str] = []
        # All of these have only what a member has acknowledged.
        self.order_ids: dict[int, int] = {}
        self.charges: dict[int, str] = {}
        self.completions: dict[str, set[tuple[int, int]]] = defaultdict(set)

    def open(self) -> None:
        self._is_open = True
        jobs = [self._order, *[self._work] * WORKERS]
        self._threads = [threading.Thread(target=self._repeat, args=it, daemon=True) for it in enumerate(jobs)]
        for thread in self._threads:
            thread.start()

    def close(self) -> None:
        self._is_open = False
        for thread in self._threads:
            thread.join()

    def goes_on(self) -> None:
        before = len(self.completions)
        until("tasks end", lambda: self.faults or len(self.completions) >= before + 10)
        assert not self.faults, self.faults

    def has_finished(self) -> bool:
        return all(f"order {number}" in self.completions for number in list(self.order_ids))

    def audit(self) -> Iterator[str]:
        yield from self.faults
        if len(set(self.order_ids.values())) < len(self.order_ids):
            yield "an ID was given twice"
        for number, task in self.order_ids.items():
            for name in (f"order {number}", f"part {number}.0", f"part {number}.1"):
                if name not in self.completions:
                    yield f"{name} of task {task} is lost"
        yield from (f"{name} was done twice: {ends}" for name, ends in self.completions.items() if len(ends) > 1)
        if not any(name.startswith("minute") for name in self.completions):
            yield "the schedule has never run"

    def _repeat(self, index: int, job: Callable[[Client], None]) -> None:
        with contextlib.closing(Client(self._members, index % len(self._members))) as client:
            try:
                while self._is_open:
                    job(client)
            except AssertionError as fault:
                self.faults.append(str(fault))

    def _order(self, client: Client) -> None:
        time.sleep(1 / ORDERS_PER_SECOND)
        if self.takes_orders:
            number = next(self._numbers)
            task = {"kind": "order", "payload": number, "unique": {"key": str(number), "window_ms": 120_000}}
            status, answer = client.ask("/v1/tasks", task)
            assert status == 201, answer
            self.order_ids[number] = answer["tasks"][0]["id"]

    def _work(self, client: Client) -> None:
        status, answer = client.ask("/v1/leases", {"worker": "shop", "wait_ms": 500, "duration_ms": 10_000})
        assert status == 200, answer
        for lease in answer["leases"]:
            if lease["kind"] == "order" and "parts" not in lease.get("children", {}):
                self._begin_order(client, lease)
            else:
                self._complete(client, lease)

    def _begin_order(self, client: Client, lease: dict[str, Any]) -> None:
        number = lease["payload"]
        saved = lease.get("steps", {}).get("charged")
        assert self.charges.get(number, saved) == saved, f"the charge of order {number} is lost"
        charge = saved or os.urandom(8).hex()
        if report(client, "heartbeat", lease, steps={"charged": charge}):
            self.charges[number] = charge
            parts = [{"kind": "part", "payload": f"{number}.{index}"} for index in range(2)]
            report(client, "release", lease, children={"parts": parts})

    def _complete(self, client: Client, lease: dict[str, Any]) -> None:
        name = f"{lease['kind']} {lease['payload']}"
        if lease["kind"] == "minute":
            name = "minute " + client.ask(f"/v1/tasks/{lease['task']}")[1]["run_at"][:16]
        if report(client, "complete", lease):
            self.completions[name].add((lease["task"], lease["token"]))


def report(client: Client, verb: str, lease: dict[str, Any], **fields: object) -> bool:
    """Returns false if the lease has ended."""
    claim = {"task": lease["task"], "token": lease["token"], **fields}
    status, answer = client.ask(f"/v1/leases/{verb}", {"claims": [claim]})
    assert status in (200, 409), answer
    return status == 200
