"""Three shards with three copies, one of whose nodes is frozen."""

import signal
from concurrent.futures import ThreadPoolExecutor

import pynori
from tests.strong.clusters import STRONG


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
