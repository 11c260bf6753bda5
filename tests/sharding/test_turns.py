"""Reads of several shards and batches over them both make progress, also on slow shards. It runs in virtual time."""

from collections import Counter
from random import Random

from tests.robustness.simulation.requests import NAME, advance_until, simulated_cluster, simulated_logs
from tests.robustness.simulation.sharded_batches import create
from tests.sharding.databases import put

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
