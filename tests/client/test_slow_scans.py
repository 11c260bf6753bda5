"""A scan of a server outlasts a slow program, a restart and a failover."""

import threading

import pytest

import pynori
from pynori.client import read_ahead
from pynori.errors import NodesNotReachable
from tests.sharding.databases import running_cluster
from tests.strong.clusters import STRONG
from tests.waiting import wait_until

COUNT = 400  # These documents exceed the buffers of the sockets.


def fill(db: pynori.Database) -> list[str]:
    rows = ({"id": f"{n:03}", "text": "x" * 100_000} for n in range(COUNT))
    return db.collection("Rows").put_many(rows, id="id")


def is_watching() -> bool:
    return any(thread.name == "pynori-read-ahead" for thread in threading.enumerate())


@pytest.fixture
def cluster(tmp_path):
    with running_cluster(tmp_path, 3) as running:
        yield running


def test_a_paused_loop_keeps_its_snapshot_without_the_server(cluster, monkeypatch):
    monkeypatch.setattr(read_ahead, "PERIOD_MS", 10)
    database = cluster.create(0, 3, Settings=STRONG)
    with pynori.open(f"{cluster.nodes[0].url}/{database.name}", topology_cache=False) as db:
        ids = fill(db)
        rows = db.collection("Rows")
        scan = iter(rows)
        selected = iter(rows.where(rows.fields.text != ""))
        rows.delete(ids[-1])
        rows.put({}, id="later")
        wait_until(lambda: not is_watching())
        for node in cluster.nodes:
            node.kill()
        assert [row.id for row in scan] == [row.id for row in selected] == ids
    for node in cluster.nodes:
        node.start()


def test_a_scan_goes_on_after_a_restart_and_a_failover(cluster, monkeypatch):
    monkeypatch.setattr(read_ahead, "PERIOD_MS", 3_600_000)
    database = cluster.create(0, 3, Settings=STRONG)
    with pynori.open(f"{cluster.nodes[0].url}/{database.name}", topology_cache=False) as db:
        ids = fill(db)
        rows = db.collection("Rows")
        scans = [iter(rows), db.scan(prefix="rows/", skip=2, limit=COUNT - 5)]
        window = db.scan(collection="Rows", limit=300)
        next(window)
        seen = [[next(scan).id for _ in range(5)] for scan in scans]
        rows.update(ids[0], touched=True)
        rows.update(ids[350], touched=True)
        for node in cluster.nodes:
            node.kill()
        for node in cluster.nodes[1:]:
            node.start()
        for scan, seen_ids in zip(scans, seen, strict=True):
            seen_ids += [row.id for row in scan]
        assert seen == [[*ids[:350], *ids[351:], ids[350]], ids[2:-3]]
        with pytest.raises(NodesNotReachable):  # Writes would shift its window past documents that it has not yielded.
            list(window)
    wait_until(lambda: not is_watching())
    cluster.nodes[0].start()
