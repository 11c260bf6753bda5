"""`pynori.open` on a database whose shards change."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pynori


def test_a_program_notices_no_conversion_split_or_merge(plain):
    ids = [f"things/{number}" for number in range(12)]
    stop = threading.Event()
    with pynori.open(f"{plain.url}/{plain.name}", topology_cache=False) as database:
        things = database.collection("Things")
        for id in ids:
            database.put(id, {"Count": 0, "@metadata": {"@collection": "Things"}})

        def count():
            rounds = 0
            while not stop.is_set():
                for id in ids:
                    things.increment(id, Count=1)
                    assert database.get(id)["Count"] == rounds + 1
                rounds += 1
            return rounds

        with ThreadPoolExecutor(1) as thread:
            counting = thread.submit(count)
            try:
                plain.reshard("divide", shards=3)
                plain.reshard("split", shard=1)
                plain.reshard("merge", shard=[0, 2])
            finally:
                stop.set()
        assert counting.result() > 0
        assert [database.get(id)["Count"] for id in ids] == [counting.result()] * 12
