"""A node that serves shards is stopped with SIGTERM, while other nodes forward requests to it."""

import itertools
import threading
from concurrent.futures import ThreadPoolExecutor

from tests.servers import stop_all
from tests.sharding.databases import Refused
from tests.sharding.transfers import Transfers
from tests.waiting import wait_until

WRITER_COUNT = 4


def test_no_forwarded_request_fails_or_misses_a_write(own_cluster):
    db = own_cluster.create(3, factor=2)
    db.server.ask("POST", "/admin/cluster/observer/suspend", value="true")
    stopped = own_cluster.nodes[1]
    is_done = threading.Event()

    def write_and_read(writer):
        id = f"things/{writer}${db.id_in(1)}"
        for count in itertools.count():
            db.store({id: {"Count": count}})
            assert db.load(id)["Count"] == count
            if is_done.is_set():
                return

    with ThreadPoolExecutor(WRITER_COUNT) as threads, Transfers([db]) as transfers:
        writers = [threads.submit(write_and_read, writer) for writer in range(WRITER_COUNT)]
        try:
            for _ in range(2):
                transfers.wait_for_more()
                assert stop_all([stopped]) == [0]
                stopped.kill()
                transfers.wait_for_more()
                stopped.start()
                wait_until(lambda: not any(shard["Error"] for shard in db.status()["Shards"]), ignore=(Refused,))
        finally:
            is_done.set()
    for writer in writers:
        writer.result()
    assert transfers.failures == []
    assert transfers.faults(db) == []
