"""A load for the tests of reshardings and failures: transfers between accounts, each of which leaves a record."""

from __future__ import annotations

import random
import threading
from concurrent.futures import ThreadPoolExecutor

from tests.sharding.databases import Db, Refused, put
from tests.waiting import wait_until

ACCOUNTS = [f"accounts/{number}" for number in range(12)]
BALANCE = 100


def _change(id, amount, record):
    script = "this.Balance += args.amount; this.Records.push(args.record)"
    return {"Type": "PATCH", "Id": id, "Patch": {"Script": script, "Values": {"amount": amount, "record": record}}}


class Transfers:
    """Runs transfers through each of some nodes, for the length of a `with` block."""

    def __init__(self, clients: list[Db]):
        self.acknowledged: list[str] = []
        self.failures: list[Exception] = []
        self._clients = clients
        self._stop = threading.Event()
        self._threads = ThreadPoolExecutor(len(clients))

    def __enter__(self) -> Transfers:
        self._clients[0].store({id: {"Balance": BALANCE, "Records": []} for id in ACCOUNTS}, "Accounts")
        self._running = [self._threads.submit(self._run, *entry) for entry in enumerate(self._clients)]
        self.wait_for_more()
        return self

    def __exit__(self, *exception) -> None:
        self._stop.set()
        self._threads.shutdown()
        for running in self._running:
            running.result()

    def _run(self, seed: int, client: Db) -> None:
        generator = random.Random(seed)
        count = 0
        while not self._stop.wait(0.01):
            count += 1
            record = f"records/{seed}-{count}"
            payer, payee = generator.sample(ACCOUNTS, 2)
            try:
                client.save(_change(payer, -7, record), _change(payee, 7, record), put(record, {}, "Records"))
                self.acknowledged.append(record)
            except (Refused, OSError) as error:
                self.failures.append(error)

    def wait_for_more(self, count: int = 10) -> None:
        wanted = len(self.acknowledged) + count
        wait_until(lambda: len(self.acknowledged) >= wanted)

    def faults(self, client: Db) -> list[str]:
        """Return the transfers that are lost, repeated or stored in part."""
        accounts = [client.load(id) for id in ACCOUNTS]
        mentions = [record for account in accounts for record in account["Records"]]
        faults = [f"{id} is lost" for id in set(self.acknowledged) - set(mentions)]
        faults += [f"{id} is in {mentions.count(id)} accounts" for id in set(mentions) if mentions.count(id) != 2]
        faults += [f"{id} has no record" for id in set(mentions) if client.load(id) is None]
        total = sum(account["Balance"] for account in accounts)
        return faults if total == BALANCE * len(ACCOUNTS) else [*faults, f"the sum is {total}"]
