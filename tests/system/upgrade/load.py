"""Clients that keep writing to a cluster of any release, and the check that it has all that it has acknowledged.

They use plain HTTP and gRPC, because Pynori's own clients work only with servers of their protocol number.
"""

from __future__ import annotations

import http.client
import itertools
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

from pynori.rpc import methods
from pynori.rpc.messages import PutRequest
from pynori.rpc.status import RpcError
from tests.system.keyvalue.nodes import KeyValueScenario
from tests.system.scenarios.scenario import Refused

NODES = (1, 2, 3)
WAIT_S = 120
PLAIN = "Plain"
# By name: the consistency, and the number of shards.
DATABASES = {
    PLAIN: ("Eventual", 0),
    "Strong": ("Strong", 0),
    "EventualShards": ("Eventual", 3),
    "StrongShards": ("Strong", 3),
}
BATCH_SIZE = 4  # so that most batches span shards
_PAUSE_S = 0.01
_TIMEOUT_S = 10


class Load:
    """One thread for each database, for cluster-wide transactions, and for keys. Each writes through all nodes in turn.

    No id is written twice, and a failed write is not repeated, so the load goes on while nodes stop.
    """

    def __init__(self, scenario: KeyValueScenario) -> None:
        self._scenario = scenario
        self._numbers = itertools.count()
        self._writers: dict[str, Callable[[int, int], None]] = {db: partial(self._save, db) for db in DATABASES}
        self._writers |= {"cluster-wide": self._save_cluster_wide, "keys": self._put_key}
        self.acknowledged: dict[str, list[int]] = {kind: [] for kind in self._writers}  # the numbers of the writes
        self._is_stopping = threading.Event()
        self._threads: list[threading.Thread] = []

    def start(self) -> None:
        self._is_stopping.clear()
        self._threads = [threading.Thread(target=self._repeat, args=(kind,)) for kind in self._writers]
        for thread in self._threads:
            thread.start()

    def stop(self) -> None:
        self._is_stopping.set()
        for thread in self._threads:
            thread.join()

    def go_on(self) -> None:
        """Wait until 30 further writes of each kind have been acknowledged."""
        for kind, count in [(kind, len(numbers)) for kind, numbers in self.acknowledged.items()]:
            has_grown = partial(lambda kind, count: len(self.acknowledged[kind]) >= count + 30, kind, count)
            self._scenario.wait(f"writes are acknowledged: {kind}", has_grown, WAIT_S)

    def _repeat(self, kind: str) -> None:
        for node in itertools.cycle(NODES):
            if self._is_stopping.wait(_PAUSE_S):
                return
            number = next(self._numbers)
            with suppress(Refused, RpcError, OSError, http.client.HTTPException):
                self._writers[kind](node, number)
                self.acknowledged[kind].append(number)

    def _save(self, db: str, node: int, number: int) -> None:
        commands = [_put_command(id, number) for id in _ids_of(number)]
        self._scenario.ask(node, "POST", f"/databases/{db}/bulk_docs", {"Commands": commands}, _TIMEOUT_S)

    def _save_cluster_wide(self, node: int, number: int) -> None:
        value = {"Type": "CompareExchangePUT", "Id": f"values/{number}", "Index": 0, "Document": {"Object": number}}
        commands = [value, *(_put_command(id, number) for id in _ids_of(number))]
        batch = {"Commands": commands, "TransactionMode": "ClusterWide"}
        self._scenario.ask(node, "POST", f"/databases/{PLAIN}/bulk_docs", batch, _TIMEOUT_S)

    def _put_key(self, node: int, number: int) -> None:
        self._scenario.call(node, methods.PUT, PutRequest(b"key-%d" % number, b"%d" % number), _TIMEOUT_S)

    # ---- checks

    def ids_in(self, db: str) -> dict[str, int]:
        """Return the acknowledged documents of a database, each with the number that it holds."""
        numbers = self.acknowledged[db] + (self.acknowledged["cluster-wide"] if db == PLAIN else [])
        return {id: number for number in numbers for id in _ids_of(number)}

    def stored_in(self, node: int, db: str) -> dict[str, int]:
        documents = self._scenario.ask(node, "GET", f"/databases/{db}/docs?startsWith=orders/&pageSize=1000000")
        return {document["@metadata"]["@id"]: document["n"] for document in documents["Results"]}

    def check(self, node: int) -> None:
        """Expect that a node serves every acknowledged write, and no part of a batch without the rest."""
        scenario = self._scenario
        for db in DATABASES:
            expected = self.ids_in(db)
            has_all = partial(self._has_whole_batches, node, db, expected)
            scenario.wait(f"node {node} has all {len(expected)} documents of {db}", has_all, WAIT_S)
        path = f"/databases/{PLAIN}/cmpxchg?startsWith=values/&pageSize=1000000"
        values = {value["Value"]["Object"] for value in scenario.ask(node, "GET", path)["Results"]}
        lost_values = set(self.acknowledged["cluster-wide"]) - values
        scenario.expect(f"node {node} has lost none of the {len(values)} compare-exchange values", set(), lost_values)
        keys = {b"key-%d" % number: b"%d" % number for number in self.acknowledged["keys"]}
        scenario.expect(f"node {node} has all {len(keys)} keys", True, scenario.get_all([node], keys) == keys)

    def _has_whole_batches(self, node: int, db: str, expected: dict[str, int]) -> bool:
        stored = self.stored_in(node, db)
        return expected.items() <= stored.items() and len(stored) == BATCH_SIZE * len(set(stored.values()))


def _ids_of(number: int) -> list[str]:
    return [f"orders/{number}-{part}" for part in range(BATCH_SIZE)]


def _put_command(id: str, number: int) -> dict[str, Any]:
    return {"Type": "PUT", "Id": id, "Document": {"n": number, "@metadata": {"@collection": "Orders"}}}
