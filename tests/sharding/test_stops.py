"""A node that serves shards is stopped with SIGTERM, while other nodes forward requests to it."""

import itertools
import threading
from concurrent.futures import ThreadPoolExecutor

from tests.servers import stop_all
from tests.sharding.transfers import Transfers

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
            transfers.wait_for_more()
            assert stop_all([stopped]) == [0]
            stopped.kill()  # reserves its port
            transfers.wait_for_more()
            stopped.start()
            transfers.wait_for_more()
        finally:
            is_done.set()
    for writer in writers:
        writer.result()
    assert transfers.failures == []
    assert transfers.faults(db) == []
