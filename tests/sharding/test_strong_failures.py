"""The checker of strong databases on three shards with three copies, whose processes are killed and frozen."""

import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from http.client import HTTPException
from random import Random

import pynori
from pynori.drill.append_history import Outcome
from pynori.drill.strong_clients import Response, StrongClients
from tests.sharding.databases import Refused
from tests.strong.clusters import STRONG
from tests.waiting import wait_until

ACTS = ("audit", "put transfer", "patch transfer", "cluster transfer", "claim")


def perform(act, db):
    """Run an act, and return whether all its requests have had a result."""
    statuses = set()
    response = None
    with suppress(StopIteration):
        while True:
            request = act.send(response)
            try:
                reply = db.send(*request)
                response = Response(reply.status, reply.json)
            except (OSError, HTTPException):
                response = Response(0)
            statuses.add(response.status)
    return statuses <= {200, 201, 404}


def test_transfers_are_strictly_serializable_and_go_on_without_any_one_node(own_cluster):
    db = own_cluster.create(3, 3, Settings=STRONG)
    _, killed, frozen = own_cluster.nodes
    clients = StrongClients("bank", time.monotonic)
    stop = threading.Event()

    def work(seed, node):
        chance = Random(seed)
        while not stop.wait(0.02):
            perform(clients.acts[chance.choice(ACTS)](chance), db.through(node))

    def wait_for_transfers():
        start = len(clients.history)

        def committed():
            return [write for write in clients.history[start:] if write.outcome is Outcome.COMMITTED and write.appends]

        wait_until(lambda: sum("transfer" in write.kind for write in committed()) >= 8)

    with ThreadPoolExecutor(3) as pool:
        workers = [pool.submit(work, seed, node) for seed, node in enumerate(own_cluster.nodes)]
        try:
            wait_for_transfers()
            db.server.ask("POST", "/admin/resharding/split", name=db.name, shard=1)
            killed.kill()
            wait_for_transfers()
            killed.start()
            wait_until(lambda: db.status()["LastResharding"], ignore=(Refused,))
            frozen.process.send_signal(signal.SIGSTOP)
            wait_for_transfers()
        finally:
            frozen.process.send_signal(signal.SIGCONT)
            stop.set()
    for worker in workers:
        worker.result()
    wait_until(lambda: perform(clients.read_everything(), db.through(frozen)))
    assert clients.problems() == []
    assert db.status()["LastResharding"]["Outcome"] == "Completed"


def test_writes_with_unique_values_go_on_beside_a_frozen_node(own_cluster):
    db = own_cluster.create(3, 3, Settings=STRONG)
    frozen = own_cluster.nodes[1]
    with pynori.open([f"{node.url}/{db.name}" for node in own_cluster.nodes]) as database:
        users = database.collection("Users", unique=["address"])
        users.put({"address": "first"})
        frozen.process.send_signal(signal.SIGSTOP)
        try:
            with ThreadPoolExecutor(8) as pool:
                list(pool.map(lambda number: users.put({"address": str(number)}), range(16)))
            assert len(users) == 17
        finally:
            frozen.process.send_signal(signal.SIGCONT)
