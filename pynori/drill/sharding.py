"""A drill's clients that make transfers between the shards of a database, while an operator reshards it.

Each round has a database of its own, which begins with three shards or, in every second round, unsharded. A transfer
is one batch that changes a counter of two accounts, and puts a *record* into the shard of each. Further clients are
those of `callers.py`, whose loads, queries, counts and sums across the shards must be strictly serializable.
"""

from __future__ import annotations

import contextlib
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from itertools import count
from random import Random
from typing import Any

from pynori.client.http import RequestFailed
from pynori.drill.callers import Callers, Libraries
from pynori.drill.nodes import FAILURES, Nodes
from pynori.drill.strong_clients import DECLARATION
from pynori.drill.workload import TIMEOUT_S, Check, Round, Workload

CLIENTS = 3
ACCOUNTS = tuple(f"wallets/{number}" for number in range(16))
SHARDS_MAX = 5
CANCELLED_SHARE = 0.2
REFUSALS = (410, 503)  # after these, clients send a batch again
LOAD_IDS_MAX = 1_000


@dataclass(slots=True)
class _Transfer:
    name: str
    amounts: dict[str, int]  # by account
    begin: float
    status: int = 0  # of its response; 0: there was none

    @property
    def records(self) -> list[str]:
        return [f"records/{self.name}${account}" for account in self.amounts]

    def batch(self) -> dict[str, Any]:
        increments = [_increment(account, amount) for account, amount in self.amounts.items()]
        return {"Commands": [*increments, *map(_put, self.records)]}


class Shards(Workload):
    _callers: Callers  # of the present round

    def __init__(self, nodes: Nodes, libraries: Libraries) -> None:
        super().__init__(nodes)
        self._libraries = libraries
        self._database = ""
        self._transfers: list[_Transfer] = []
        self._switches: set[int] = set()  # the ids of the reshardings that were seen to be completed

    def clients(self, round: Round) -> list[Callable[[], None]]:
        self._replace_database(f"sharded{round.number}", is_sharded=round.number % 2 == 1)
        self._transfers = []
        self._switches = set()
        self._callers = Callers(self.nodes, self.nodes.members, self._database, round)
        transfers = (partial(self._transfer, round, number) for number in range(CLIENTS))
        return [partial(self._operate, round), *transfers, *self._callers.threads(self._libraries)]

    def _replace_database(self, name: str, is_sharded: bool) -> None:
        nodes = self.nodes
        if self._database:
            nodes.ask(1, "DELETE", "/admin/databases", {"DatabaseNames": [self._database], "HardDelete": True})
        self._database = name
        placement = nodes.placement()
        record = {"Sharding": {"Shards": dict.fromkeys("012", placement)}} if is_sharded else {"Topology": placement}
        nodes.ask(1, "PUT", f"/admin/databases?name={name}", record)
        self._ask(1, "POST", "/admin/catalog", DECLARATION)
        self._ask(1, "POST", "/bulk_docs", {"Commands": [*map(_put, ACCOUNTS)]})

    def _ask(self, node: int, method: str, path: str, body: object = None, timeout_s: float = 20.0) -> Any:
        return self.nodes.ask(node, method, f"/databases/{self._database}{path}", body, timeout_s)

    # ---- the clients

    def _transfer(self, round: Round, client: int) -> None:
        random = round.random_for(f"shards/{client}")
        for number in count():
            if not self._callers.pause("wallets", random):
                return
            payer, payee = random.sample(ACCOUNTS, 2)
            amount = random.randint(1, 9)
            transfer = _Transfer(f"{client}-{number}", {payer: -amount, payee: amount}, time.monotonic())
            self._transfers.append(transfer)
            try:
                self._ask(random.choice(self.nodes.members), "POST", "/bulk_docs", transfer.batch(), round.timeout_s)
                transfer.status = 201
            except FAILURES as failure:
                transfer.status = failure.status if isinstance(failure, RequestFailed) else 0

    def _operate(self, round: Round) -> None:
        random = round.random_for("shards/operator")
        while not round.stop.wait(random.uniform(0.5, 2)):
            with contextlib.suppress(*FAILURES):
                self._reshard(random.choice(self.nodes.members), random)

    def _reshard(self, node: int, random: Random) -> None:
        """Begin a resharding, and sometimes cancel it. The cluster refuses it while another is under way."""

        def command(action: str, query: str = "") -> None:
            self.nodes.ask(node, "POST", f"/admin/resharding/{action}?name={self._database}{query}", None, TIMEOUT_S)

        numbers = [shard["Number"] for shard in self._status(node)["Shards"] if shard["State"] == "Serving"]
        if not numbers:
            command("divide", "&shards=3")
        elif len(numbers) < random.randint(3, SHARDS_MAX):
            command("split", f"&shard={random.choice(numbers)}")
        else:
            command("merge", "".join(f"&shard={number}" for number in random.sample(numbers, 2)))
        if random.random() < CANCELLED_SHARE:
            time.sleep(random.random())
            command("cancel")

    def _status(self, node: int) -> Any:
        """Return the status of the database, in which an unsharded one has no shards. Note its last switch."""
        if not self.nodes.ask(node, "GET", f"/admin/databases?name={self._database}", None, TIMEOUT_S).get("Sharding"):
            return {"Shards": []}
        status = self.nodes.ask(node, "GET", f"/sharding/status?name={self._database}", None, TIMEOUT_S)
        if (last := status["LastResharding"]) and last["Outcome"] == "Completed":
            self._switches.add(last["Id"])
        return status

    # ---- the checks

    def checks(self, round: Round) -> Iterator[Check]:
        unfinished = self.nodes.settle(self._unfinished)
        yield Check("reshardings end, and old shards are deleted", len(self._switches), unfinished)
        yield Check("no account stays locked", len(ACCOUNTS), self.nodes.settle(self._write_to_all_accounts))
        yield from self._callers.checks()
        transfers = self._transfers
        acknowledged = [transfer for transfer in transfers if transfer.status == 201]
        broken = self.nodes.settle(partial(self._broken, transfers))
        yield Check("no transfer is lost or stored in part", len(acknowledged), broken)
        wrong = self.nodes.settle(self._wrong_balances)
        yield Check("the balances follow from the transfers, so their sum stays", len(ACCOUNTS), wrong)

    def wait_for_progress(self, since: float) -> None:
        self._callers.wait_for_progress(since)

    def commit_counts(self) -> Mapping[str, int]:
        return self._callers.commit_counts()

    def _unfinished(self) -> list[str]:
        shards = self._status(1)["Shards"]
        return [str(shard) for shard in shards if shard["State"] != "Serving" or shard["Error"]]

    def _write_to_all_accounts(self) -> list[str]:
        self._ask(1, "POST", "/bulk_docs", {"Commands": [_increment(account, 0) for account in ACCOUNTS]})
        return []

    def _stored_records(self) -> set[str]:
        ids = [id for transfer in self._transfers for id in transfer.records]
        stored: set[str] = set()
        for start in range(0, len(ids), LOAD_IDS_MAX):
            results = self._ask(1, "POST", "/docs", {"Ids": ids[start : start + LOAD_IDS_MAX]})["Results"]
            stored.update(document["@metadata"]["@id"] for document in results if document)
        return stored

    def _broken(self, transfers: list[_Transfer]) -> list[str]:
        stored = self._stored_records()
        problems = []
        for transfer in transfers:
            allowed: tuple[int, ...] = (0, 2)  # If its outcome is unknown, it must be stored whole or not at all.
            if transfer.status == 201:
                allowed = (2,)
            elif transfer.status in REFUSALS:
                allowed = (0,)
            record_count = len(stored.intersection(transfer.records))
            if record_count not in allowed:
                problems.append(f"{transfer} has left {record_count} of its 2 records")
        return problems

    def _wrong_balances(self) -> list[str]:
        stored = self._stored_records()
        expected = Counter[str]()
        for transfer in self._transfers:
            if stored.issuperset(transfer.records):
                expected.update(transfer.amounts)
        problems = []
        for account in ACCOUNTS:
            counters = self._ask(1, "GET", f"/counters?docId={account}")["Counters"]
            if (balance := sum(counter["TotalValue"] for counter in counters)) != expected[account]:
                problems.append(f"{account} has {balance}, and its transfers add up to {expected[account]}")
        return problems


def _put(id: str) -> dict[str, Any]:
    return {"Type": "PUT", "Id": id, "Document": {"@metadata": {"@collection": id.partition("/")[0].title()}}}


def _increment(account: str, amount: int) -> dict[str, Any]:
    operation = {"Type": "Increment", "CounterName": "balance", "Delta": amount}
    return {"Type": "Counters", "Id": account, "Counters": {"DocumentId": account, "Operations": [operation]}}
