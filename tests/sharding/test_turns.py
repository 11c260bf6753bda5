"""Reads of several shards and batches over them both make progress, also on slow shards. It runs in virtual time."""

import asyncio
from collections import Counter
from random import Random
from unittest import mock

from pynori.sharding.strong.notes import AgreedNotes
from pynori.sharding.strong.participant import Participant
from tests.robustness.simulation.requests import NAME, advance_until, simulated_cluster, simulated_logs
from tests.robustness.simulation.sharded_batches import create
from tests.sharding.databases import put
from tests.sharding.test_strong_batches import stopping_before

DELAY_S_MAX = 0.15  # of a message. The batches that wait for each other's locks then take several seconds.
WRITER_COUNT = 6
READER_COUNT = 4
TURN_COUNT = 2  # of each reader


def test_neither_reads_nor_writes_starve_on_slow_shards(tmp_path):
    random = Random(1)
    write_counts = Counter()

    async def read():
        for _ in range(TURN_COUNT):
            await cluster.request("POST", f"/databases/{NAME}/queries", {"Query": "from Things"})

    async def write(writer_number):
        while not all(reader.done() for reader in readers):
            batch = {"Commands": [put(id, {}) for id in random.sample(ids, 2)]}
            await cluster.request("POST", f"/databases/{NAME}/bulk_docs", batch)
            write_counts[writer_number] += 1

    with simulated_logs(), simulated_cluster(tmp_path, 3, idle_s=5) as cluster:
        db, ids = create(cluster, "ABC", "BCA", "CAB")
        db.store({id: {} for id in ids})
        cluster.network.delay_s = DELAY_S_MAX
        node = cluster.nodes[0]
        readers = [node.run("read", read()) for _ in range(READER_COUNT)]
        clients = readers + [node.run("write", write(number)) for number in range(WRITER_COUNT)]
        advance_until(cluster, lambda: all(client.done() for client in clients))
        for client in clients:
            client.result()
    assert min(write_counts.values()) >= TURN_COUNT, write_counts


def test_later_batches_do_not_overtake_one_that_waits_for_a_lock(tmp_path):
    def start_batch(name, *positions):
        commands = [put(ids[position], {"Writer": name}) for position in positions]
        return cluster.nodes[0].run(
            name, cluster.request("POST", f"/databases/{NAME}/bulk_docs", {"Commands": commands})
        )

    async def wait_slowly(*arguments):
        await wait_for_release(*arguments)
        await asyncio.sleep(1)  # as on an overloaded node

    wait_for_release = AgreedNotes.wait_for_release
    with simulated_logs(), simulated_cluster(tmp_path, 3, idle_s=5) as cluster:
        db, ids = create(cluster, "A", "B", "C")
        with stopping_before(cluster, Participant, "decide") as released:
            holder = start_batch("holder", 1, 2)
        with mock.patch.object(AgreedNotes, "wait_for_release", wait_slowly):
            waiter = start_batch("waiter", 0, 2)
            cluster.wait(3)
        released.append(True)
        cluster.time.run(cluster.time.now + 1, holder.done)
        latecomer = start_batch("latecomer", 1, 2)
        advance_until(cluster, lambda: waiter.done() and latecomer.done())
        assert [db.load(id)["Writer"] for id in ids] == ["waiter", "latecomer", "latecomer"]
