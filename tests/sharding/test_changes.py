"""The changes API and the pages of changes of a sharded database."""

import json
from collections import deque
from contextlib import contextmanager

import pytest
from websockets.exceptions import ConnectionClosed, InvalidStatus
from websockets.sync.client import connect

import pynori
from pynori.http.sharding.watches import parse_position
from tests.sharding.databases import Db, Refused
from tests.sharding.test_subscriptions import Ended, Worker, drain, ids_in, subscribe, things
from tests.sharding.test_tasks import connect_to, define_etl
from tests.waiting import wait_until


class Client:
    """Hands out the objects of the server's messages one by one."""

    def __init__(self, socket):
        self._socket = socket
        self._received = deque()

    def next(self):
        while not self._received:
            self._received += json.loads(self._socket.recv(60))
        return self._received.popleft()

    def values(self, count: int, name: str = "Id") -> list:
        return sorted(self.next()["Value"][name] for _ in range(count))

    def command(self, text: str):
        """Give a command. Its confirmation must come next, which also proves that nothing else was on its way."""
        command, _, name = text.partition(" ")
        self._socket.send(json.dumps({"CommandId": 7, "Command": command, "Param": name or None}))
        assert self.next() == {"CommandId": 7, "Type": "Confirm"}


@contextmanager
def watching(db: Db, *topics: str):
    with connect(f"{db.url.replace('http', 'ws')}/databases/{db.name}/changes", proxy=None) as socket:
        client = Client(socket)
        assert client.next()["TopologyChange"]
        for topic in topics:
            client.command(f"watch-{topic}")
        yield client


def read_pages(db: Db, position: str) -> tuple[list[str], str]:
    """Return the sorted ids of all changes after a position, and the next position."""
    ids = []
    while True:
        page = db.ask("GET", "/changes/page", position=position)
        ids += [change["Id"] for change in page["Changes"]]
        position = page["Position"]
        if not page["HasMore"]:
            return sorted(ids), position


def test_each_node_reports_the_changes_of_all_shards(cluster, db):
    things(db, range(100, 110))
    for node in cluster.nodes:
        with watching(db.through(node), "collection Things") as client:
            db.store({"users/1": {}}, "Users")
            ids = things(db, range(12))
            assert client.values(12) == ids
            client.command("unwatch-collection Things")
            client.command("watch-counters")
            increments = [{"Type": "Increment", "CounterName": "likes", "Delta": 1}]
            db.save(
                *(
                    {"Type": "Counters", "Id": id, "Counters": {"DocumentId": id, "Operations": increments}}
                    for id in ids
                )
            )
            assert client.values(12, "DocumentId") == ids


def test_an_index_is_reported_once_and_an_operation_from_any_node(cluster, db):
    with watching(db, "indexes") as client:
        db.ask(
            "PUT", "/admin/indexes", {"Indexes": [{"Name": "A", "Maps": ["from t in docs.Things select new { t.N }"]}]}
        )
        db.ask("DELETE", "/indexes", name="A")
        kinds = []
        while "IndexRemoved" not in kinds:
            kinds += client.values(1, "Type")
        assert kinds.count("IndexAdded") == 1
    with watching(db, "operations") as client:
        started = db.ask("DELETE", "/queries", {"Query": "from Things"}, shardNumber=2)
        while (change := client.next()["Value"])["State"]["Status"] != "Completed":
            pass
        assert change["OperationId"] == started["OperationId"]


def test_a_watch_resumes_behind_any_change(db):
    with pynori.open(f"{db.url}/{db.name}") as opened:
        with opened.watch(timeout=30) as watch:
            ids = things(db, range(20))
            first = [next(watch) for _ in range(7)]
        with opened.watch(since=first[-1].position, timeout=30) as watch:
            rest = [next(watch) for _ in range(13)]
    assert sorted(change.id for change in first + rest) == ids
    with pytest.raises(Refused, match="expected the position"):
        db.ask("GET", "/changes/page", position=first[-1].position.rpartition(";")[0])


def test_a_position_of_version_1_is_read():
    position = "s1;0-100,200-1048576@id|7|A:3-other|skips;100-200@"
    assert parse_position(position) == [(((0, 100), (200, 1 << 20)), "id|7|A:3-other|skips"), (((100, 200),), "")]


def test_feeds_go_on_after_a_conversion_a_split_and_a_merge(plain):
    db = plain
    things(db, range(20))
    _, unsharded_position = read_pages(db, "")
    with watching(db, "docs") as client:
        db.reshard("divide", shards=2)
        with pytest.raises(ConnectionClosed, match="replaced by new shards"):
            client.next()

    everything, position = [], unsharded_position
    with watching(db, "docs") as client:
        for turn, (action, shards) in enumerate((("split", [0]), ("merge", [1, 3])), 1):
            operation = db.server.ask("POST", f"/admin/resharding/{action}", name=db.name, shard=shards)
            written = []
            while not written or db.status()["Resharding"]:
                written += things(db, range(10_000 * turn + len(written), 10_000 * turn + len(written) + 5))
            db.server.finish(operation)
            written += things(db, range(100 * turn, 100 * turn + 10))
            assert client.values(len(written)) == sorted(written)
            ids, position = read_pages(db, position)
            assert ids == sorted(written)
            everything += written
        client.command("unwatch-docs")
    assert read_pages(db, position)[1].count(";") == 2
    assert read_pages(db, unsharded_position)[0] == sorted(everything)


def test_feeds_fail_over_and_name_a_shard_that_is_down(own_cluster):
    db, single = own_cluster.create(3, factor=2), own_cluster.create(3)
    subscribe(db)
    subscribe(single)
    subscribe(single, "loading", "from Things as t select { Name: load(t.Owner).Name }")
    target = own_cluster.create()
    connect_to(single, target)
    define_etl(single, "loadToThings({Name: load(this.Owner).Name})")
    owner, thing = single.id_in(1, "users/"), single.id_in(0)
    single.store({owner: {"Name": "Ada"}}, "Users")
    with watching(db, "docs") as client, watching(single, "docs") as single_client:
        own_cluster.nodes[1].kill()
        ids = things(db, range(30))
        received = set()
        while len(received) < 30:
            received.update(client.values(1))
        assert sorted(received) == ids
        with pytest.raises(ConnectionClosed, match="shard 1"):
            single_client.next()
    with pytest.raises(InvalidStatus), watching(single):
        pass
    with pytest.raises(Refused, match="shard 1"):
        single.ask("GET", "/changes/page")
    with pytest.raises(Ended, match=r"Redirect.*shard 1"):
        Worker(single).accepted()
    # A script that needs the shard waits for it, and blames no document.
    single.store({thing: {"Owner": owner}})
    with pytest.raises(Ended, match=r"Redirect.*shard 1"):
        Worker(Db(single.url, f"{single.name}$0"), "loading").accepted().batch()
    wait_until(lambda: "shard 1" in (single.ask("GET", "/tasks")["OngoingTasks"][0]["Shards"][0]["Error"] or ""))

    def has_failed_over():
        return "B" not in db.ask("GET", "/subscriptions/state", name="all")["ShardingState"]["NodeTagPerShard"].values()

    wait_until(has_failed_over)
    assert sorted(set(ids_in(drain(db)))) == ids
    own_cluster.nodes[1].start()
    wait_until(lambda: target.load(thing))
    assert target.load(thing)["Name"] == "Ada"
