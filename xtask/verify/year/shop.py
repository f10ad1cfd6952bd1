"""Steady work for a cluster, and the books that show whether any was lost or doubled.

An order saves the step `charged`, waits for two children, and is completed. A schedule adds a task each minute.
A payout has a single attempt. The books count how often it begins, and keep its result.
"""

import contextlib
import itertools
import os
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from typing import Any

from members import Member, exchange, until

WORKERS = 3
ORDERS_PER_SECOND = 10
PAYOUTS_PER_SECOND = 2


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
        self.payouts: set[int] = set()
        self.begins: Counter[int] = Counter()
        self.results: dict[int, str] = {}
        self._read_results: set[int] = set()
        self._key_owners: dict[str, int] = {}

    def open(self, only_pays: bool = False) -> None:
        self._is_open = True
        jobs = [self._pay] if only_pays else [self._order, self._add_payout, self._pay, *[self._work] * WORKERS]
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

    def read_new_results(self, may_be_deleted: bool = False) -> None:
        """Compares the results that were acknowledged since the last call with what the cluster has."""
        with contextlib.closing(Client(self._members, 0)) as client:
            for task in self.results.copy().keys() - self._read_results:
                status, answer = client.ask(f"/v1/tasks/{task}")
                # A task with a unique key outlasts its result.
                result = answer["end"].get("result") if status == 200 else None
                is_right = result == self.results[task] or (may_be_deleted and result is None)
                assert is_right, f"the result of payout {task}: {answer}"
                self._read_results.add(task)

    def audit(self) -> Iterator[str]:
        yield from self.faults
        yield from (f"payout {task} began {times} times" for task, times in self.begins.items() if times > 1)
        with contextlib.closing(Client(self._members, 0)) as client:
            # One whose worker has lost its lease must wait for a person.
            for task in self.payouts - self.results.keys():
                if client.ask(f"/v1/tasks/{task}")[1].get("state") not in ("queued", "running", "dead"):
                    yield f"payout {task} is lost"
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

    def add_payout(self, client: Client, delay_ms: int = 0) -> int:
        unique = {"key": os.urandom(8).hex(), "window_ms": 120_000}
        task = {"queue": "payouts", "attempts": 1, "delay_ms": delay_ms, "unique": unique}
        status, answer = client.ask("/v1/tasks", task)
        assert status == 201, answer
        self.payouts.add(added := int(answer["tasks"][0]["id"]))
        return added

    def _add_payout(self, client: Client) -> None:
        time.sleep(1 / PAYOUTS_PER_SECOND)
        if self.takes_orders:
            self.add_payout(client)

    def _pay(self, client: Client) -> None:
        request = {"queues": ["payouts"], "worker": "bank", "wait_ms": 500, "duration_ms": 10_000}
        status, answer = client.ask("/v1/leases?tentative=1", request)
        assert status == 200, answer
        for lease in answer["leases"]:
            task = lease["task"]
            if key := lease.get("idempotency_key"):
                assert self._key_owners.setdefault(key, task) == task, f"two payouts have the key {key}"
            if report(client, "heartbeat?begins=1", lease):
                self.begins[task] += 1
                if report(client, "complete", lease, result=(receipt := os.urandom(8).hex())):
                    self.results[task] = receipt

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
