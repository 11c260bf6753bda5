"""A scan that the program drops leaves the pool of connections usable."""

import gc

import pynori
from pynori.testing.server import LocalServer


def test_a_scan_in_a_cycle_returns_no_closed_socket():
    with LocalServer() as server, server.database() as name, pynori.open(f"{server.url}/{name}") as db:
        ids = db.collection("Notes").put_many([{}] * 3)
        for _ in range(5):
            cycle = [db.scan(prefix="notes/")]
            next(cycle[0])
            cycle.append(cycle)
            del cycle
            gc.collect()
            assert db.get(ids[0]) is not None
