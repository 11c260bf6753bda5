"""What new shards take over from the old ones besides documents: extensions, indexes, watches and unique values."""

import asyncio
import itertools
from types import SimpleNamespace

import pytest

import pynori
from pynori import limits
from pynori.sharding.resharding import NotReady, _check_indexes
from tests.sharding.databases import STRONG, Refused
from tests.sharding.extensions import extend, extension_counts
from tests.sharding.test_changes import read_pages
from tests.sharding.test_tasks import replicate
from tests.waiting import wait_until


def test_a_deletion_from_another_database_ends_the_extensions_that_a_replaced_shard_wrote(cluster, plain):
    with cluster.database() as peer:
        peer.store({"things/1": {}})
        replicate(peer, plain)
        wait_until(lambda: plain.load("things/1"))
        peer.ask("POST", "/admin/replication/pause")
        peer.ask("DELETE", "/docs", id="things/1")
        extend(plain, "things/1", "new")
        plain.reshard("divide", shards=2)

        peer.ask("POST", "/admin/replication/pause", value=False)

        wait_until(lambda: plain.load("things/1") is None)
        assert extension_counts(plain) == [0, 0, 0]


def test_new_shards_build_a_disabled_or_paused_index_and_keep_it_disabled(cluster):
    with cluster.database(factor=2, Settings=STRONG) as db:
        db.store({f"things/{number}": {"N": number} for number in range(20)})
        maps = ["from thing in docs.Things select new { thing.N }"]
        db.ask("PUT", "/admin/indexes", {"Indexes": [{"Name": name, "Maps": maps} for name in ("Off", "Paused")]})
        assert db.query("from index 'Off'")["TotalResults"] == 20
        db.ask("POST", "/admin/indexes/disable", name="Off")
        db.ask("POST", "/admin/indexes/stop")

        db.reshard("divide", shards=2)

        db.store({f"later/{number}": {"N": number} for number in range(10)})
        assert db.query("from index 'Paused'")["TotalResults"] == 30
        result = db.query("from index 'Off'", WaitForNonStaleResults=False, AllowStale=True)
        assert (result["TotalResults"], result["IsStale"]) == (20, True)


def test_the_switch_waits_for_an_index_that_has_failed_only_in_a_new_shard(monkeypatch):
    async def report_of(shards, group, node):
        return SimpleNamespace(index_failures={"Totals": "its files are damaged"})

    monkeypatch.setattr("pynori.sharding.resharding.report_of", report_of)
    target = SimpleNamespace(title="shard 2", members=["A"])
    asyncio.run(_check_indexes(None, target, {"Totals"}))
    with pytest.raises(NotReady, match="shard 2 cannot build the index 'Totals': its files are damaged"):
        asyncio.run(_check_indexes(None, target, {"Others"}))


def test_a_long_position_is_sent_in_a_body_and_its_parts_unite(db):
    db.store({"things/1": {}})
    _, position = read_pages(db, "")
    numbers = itertools.count()
    parts = []
    for part in position.removeprefix("s1;").split(";"):  # as after merges of shards whose instances had moved
        buckets, place = part.split("@")
        start, end = map(int, buckets.split("-"))
        for low, high in ((start, start + 1), (start + 1, end)):
            vector = ", ".join(f"A:1-{next(numbers):021}A" for _ in range(60))
            parts.append(f"{low}-{high}@{place}{vector}|skips")
    long_position = "s1;" + ";".join(parts)
    assert len(long_position) > limits.REQUEST_LINE_SIZE_BYTES_MAX
    db.store({"things/2": {}})

    with pynori.open(f"{db.url}/{db.name}") as opened, opened.watch(since=long_position, timeout=0) as watch:
        assert [change.id for change in watch] == ["things/2"]
        assert watch.position == read_pages(db, "")[1]
    with pytest.raises(Refused, match="must contain 'Position'"):
        db.ask("POST", "/changes/page", {})
