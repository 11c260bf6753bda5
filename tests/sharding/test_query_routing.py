"""Queries reach the shards during a resharding, after a failure, through any node, and only with a permission."""

import asyncio
import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack

import pytest

from tests.access.conftest import definition
from tests.secured import secured_server
from tests.security.test_encrypted_server import ok
from tests.sharding.databases import STRONG, Pair
from tests.sharding.test_indexes import BY_KIND, COUNTS
from tests.sharding.test_queries import same

TEXTS = (
    "from Things where id() in ('things/1', 'things/2', 'things/3') order by Serial",
    "from Things where Serial > 5 order by Serial desc limit 2, 9",
    "from Things as t order by Serial load t.Next as n select n.Serial include t.Next limit 30",
    "from index ByKind select facet(Kind)",
    "from index Counts order by Kind",
    "from Things group by Kind order by Kind select Kind, count()",
)


def fill(pair):
    pair.store({f"things/{n}": {"Serial": n, "Kind": f"k{n % 3}", "Next": f"things/{n + 1}"} for n in range(40)})
    for database in pair:
        database.ask("PUT", "/admin/indexes", {"Indexes": [BY_KIND, COUNTS]})
    compare(*pair)


def compare(plain, sharded):
    for text in TEXTS:
        same(Pair(plain, sharded), text)


def test_queries_are_right_during_a_conversion_and_a_merge(cluster, plain):
    with cluster.database(factor=2, Settings=STRONG) as db, ThreadPoolExecutor(1) as threads:
        fill(Pair(plain, db))
        for action, options in (("divide", {"shards": 3}), ("merge", {"shard": [0, 2]})):
            resharding = threads.submit(db.reshard, action, **options)
            while not resharding.done():
                for node in cluster.nodes[:2]:
                    compare(plain, db.through(node))
            resharding.result()
            compare(plain, db)


def test_shards_on_one_node_give_each_page_on_the_fast_path(cluster, plain):
    with cluster.database(5) as db:
        fill(Pair(plain, db))
        text = "from Things where Serial > $least order by Kind, Serial desc"
        for start in range(0, 45, 4):
            same(Pair(plain, db), text, QueryParameters={"least": start % 3}, Start=start, PageSize=start % 7)


@pytest.mark.parametrize(
    "text",
    [
        "from Things where id() = cmpxchg('chosen')",
        "from Things where startsWith(id(), cmpxchg('chosen')) order by Serial",
        "from Things where Next = cmpxchg('chosen')",
        "from Things group by Next where Next = cmpxchg('chosen') select Next, count()",
    ],
)
def test_a_query_reads_the_compare_exchange_value_that_was_just_written(cluster, plain, text):
    with cluster.database(3) as db:
        fill(Pair(plain, db))
        indexes = {plain.name: 0, db.name: 0}
        for number, node in enumerate(cluster.nodes * 3, 1):
            pair = Pair(plain, db.through(node))
            for database in pair:
                value = {"Object": f"things/{number}"}
                written = database.ask("PUT", "/cmpxchg", value, key="chosen", index=indexes[database.name])
                indexes[database.name] = written["Index"]
            assert same(pair, text)["Results"]


def test_a_deletion_by_query_takes_an_id_from_a_compare_exchange_value(cluster):
    with cluster.database(3) as db:
        db.store({"things/1": {}, "things/2": {}})
        db.ask("PUT", "/cmpxchg", {"Object": "things/2"}, key="chosen", index=0)
        db.finish(db.ask("DELETE", "/queries", {"Query": "from Things where id() = cmpxchg('chosen')"}))
        assert [db.load(id) is None for id in ("things/1", "things/2")] == [False, True]


def test_a_node_without_a_shard_serves_queries(cluster, plain):
    with cluster.database(2) as db:
        outside = db.through(cluster.nodes[2])
        fill(Pair(plain, outside))
        compare(plain, outside)


def test_queries_go_to_the_other_instances_of_a_killed_node(own_cluster):
    plain, db = own_cluster.create(), own_cluster.create(3, factor=2)
    fill(Pair(plain, db))
    commands = [{"Type": "PUT", "Id": db.id_in(shard, "last/"), "Document": {}} for shard in range(3)]
    db.ask("POST", "/bulk_docs", {"Commands": commands}, waitForReplicasTimeout="00:01:00")
    own_cluster.nodes[1].kill()
    for node in own_cluster.nodes[::2]:
        compare(plain, db.through(node))
    own_cluster.nodes[1].start()


def test_a_reader_can_query_only_its_own_database(certificates):
    reader, writer, admin = map(certificates.client, ("reader", "writer", "admin"))

    async def status(node, database, text, method="POST", path="queries"):
        body = {"Query": text, "WaitForNonStaleResults": True}
        code, response = await node.call(
            method, f"/databases/{database}/{path}", {"Query": body} if method == "PATCH" else body, reader
        )
        assert code != 200 or json.loads(response)["Results"], text
        return code

    async def run():
        async with AsyncExitStack() as stack:
            first, second = [await stack.enter_async_context(secured_server(certificates)) for _ in "AB"]
            await first.server.nodes.add(second.url, "B", is_watcher=True)
            for credential, access in ((reader, "Read"), (writer, "ReadWrite"), (admin, "Admin")):
                await ok(first, "PUT", "/admin/certificates", definition(credential, Own=access))
            for name in ("Own", "Other"):
                shards = {"0": {"Members": ["B"]}, "1": {"Members": ["A"]}}
                await ok(first, "PUT", f"/admin/databases?name={name}", {"Sharding": {"Shards": shards}})
                await ok(first, "PUT", f"/databases/{name}/admin/indexes", {"Indexes": [BY_KIND, COUNTS]})
                thing = {"Serial": 9, "Kind": "a", "@metadata": {"@collection": "Things"}}
                for number in range(6):
                    await ok(first, "PUT", f"/databases/{name}/docs?id=things/{number}", thing)
            for node in (first, second):
                for text in TEXTS:
                    assert [await status(node, name, text) for name in ("Own", "Other", "Other$0")] == [200, 403, 403]
                assert await status(node, "Own", "from Things", path="streams/queries") == 200
                assert await status(node, "Other", "from Things", path="queries?shardNumber=0") == 403
                for name in ("Own", "Own$0"):
                    assert await status(node, name, "from Things update { this.Kind = 'b' }", "PATCH") == 403
                    assert await status(node, name, "from Things", "DELETE") == 403
            assert await status(second, "Own$0", "from Things") == 200
            # Only the shard's handler knows that a test of an index in C# needs an administrator.
            forwarded = "/databases/Own/indexes/try?shardNumber=0"
            trials = [await first.call("POST", forwarded, BY_KIND, user) for user in (writer, admin)]
            assert [code for code, _ in trials] == [403, 200]

    asyncio.run(run())
