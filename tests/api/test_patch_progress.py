"""A patch that is prepared outside the writer makes progress beside steady writers of what it reads."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pynori
from pynori.client.http import HttpClient, database_path

SCRIPT = """
    for (var i = 0, sum = 0; i < 200000; i++) sum += i;
    this.rate = JSON.stringify(load('rates/1')).replace(/v/g, 'w');
    this.count = this.count + 1;
"""


def test_a_steady_writer_does_not_starve_a_patch_that_loads_its_document(url):
    stop = threading.Event()

    def write_rates(db):
        count = 0
        while not stop.is_set():
            db.put("rates/1", {"v": (count := count + 1)})
        return count

    with pynori.open(url) as db, ThreadPoolExecutor(2) as pool:
        db.put("rates/1", {"v": 0})
        db.put("orders/1", {"count": 0})
        writers = [pool.submit(write_rates, db) for _ in range(2)]
        patch = {"Type": "PATCH", "Id": "orders/1", "Patch": {"Script": SCRIPT}}
        try:
            with HttpClient(db.backend.server_url()) as client:
                for _ in range(5):
                    client.call("POST", database_path(db.name, "/bulk_docs"), {"Commands": [patch]})
        finally:
            stop.set()
        assert all(writer.result() for writer in writers)
        assert db.get("orders/1")["count"] == 5 and db.get("orders/1")["rate"].startswith('{"w":')
