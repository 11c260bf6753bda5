"""The indexes of a sharded database: their routes, their replacement, and what their maps may load."""

import asyncio
import random
from types import SimpleNamespace

import pytest
from pynori_core.index import IndexStore

from pynori.errors import Unavailable
from pynori.indexes.group_parts import PartWriter, static_parts
from pynori.server.parts.sharding.indexes import ShardIndexes
from pynori.sharding.instance import ShardInstance
from tests.sharding.databases import Refused
from tests.waiting import wait_until

BY_KIND = {"Name": "ByKind", "Maps": ["from t in docs.Things select new { t.Kind }"]}
COUNTS = {
    "Name": "Counts",
    "Maps": ["from t in docs.Things select new { t.Kind, Count = 1 }"],
    "Reduce": "from r in results group r by r.Kind into g select new { Kind = g.Key, Count = g.Sum(x => x.Count) }",
}
DOUBLED = {**COUNTS, "Maps": ["from t in docs.Things select new { t.Kind, Count = 2 }"]}
OWNER = 'LoadDocument(t.Owner, "Owners").Name'
LOADING = [
    {"Name": "Linq", "Maps": [f"from t in docs.Things select new {{ Kind = {OWNER} }}"]},
    {"Name": "Script", "Maps": ["map('Things', t => ({ Kind: load(t.Owner, 'Owners').Name.toString() }))"]},
    {**COUNTS, "Maps": [f"from t in docs.Things select new {{ Kind = {OWNER}, Count = 1 }}"]},
]


def deploy(database, *definitions):
    database.ask("PUT", "/admin/indexes", {"Indexes": definitions})


def stats(database, **query):
    return {index["Name"]: index for index in database.ask("GET", "/indexes/stats", **query)["Results"]}


def kinds(database, index):
    (facet,) = database.query(f"from index {index} select facet(Kind)")["Results"]
    return {value["Range"]: value["Count"] for value in facet["Values"]}


def one_thing_in_each_shard(database):
    database.store({database.id_in(shard): {"Kind": "a"} for shard in range(3)})


def test_reports_are_merged_and_commands_reach_all_shards(pair, cluster):
    pair.store({f"things/{number}": {"Kind": f"k{number % 3}"} for number in range(30)})
    for database in pair:
        deploy(database, BY_KIND)
        assert sum(kinds(database, "ByKind").values()) == 30
    own = ("Collections", "Memory", "Shards", "MappedPerSecondRate")
    times = ("LastIndexingTime", "LastQueryingTime", "CreatedTimestamp")
    (merged,) = pair.same("GET", "/indexes/stats", ignored=own + times)["Results"]
    assert sum(shard["EntriesCount"] for shard in merged["Shards"]) == merged["EntriesCount"] == 30
    for path in ("", "/fields", "/staleness", "/errors", "/status", "/rolling"):
        pair.same("GET", f"/indexes{path}", name="ByKind")
    pair.same("GET", "/indexes/progress", ignored=("Collections", "ProcessedPerSecond"))
    pair.same("GET", "/indexes/stats", name="Missing")
    pair.same("POST", "/indexes/replace", name="ByKind")
    assert len(pair.same("POST", "/indexes/try", BY_KIND, ignored=["Entries"])["Entries"]) == 30
    assert pair.sharded.ask("POST", "/indexes/try", COUNTS)["IsComplete"] is False

    database = pair.sharded.through(cluster.nodes[1])
    batches = database.ask("GET", "/indexes/performance")["Results"][0]["Performance"]
    assert {batch["ShardNumber"] for batch in batches} == {0, 1, 2}
    database.ask("POST", "/admin/indexes/stop")
    database.store({database.id_in(2, "things/x"): {"Kind": "k0"}})
    assert {shard["Status"] for shard in stats(database)["ByKind"]["Shards"]} == {"Paused"}
    (reason,) = database.ask("GET", "/indexes/staleness", name="ByKind")["StalenessReasons"]
    assert reason.startswith("Shard 2: ")
    database.ask("RESET", "/indexes", name="ByKind")
    assert stats(database)["ByKind"]["EntriesCount"] == 0
    database.ask("POST", "/admin/indexes/start")
    assert kinds(database, "ByKind")["k0"] == 11
    database.ask("POST", "/admin/indexes/disable", name="ByKind")
    assert {shard["State"] for shard in stats(database)["ByKind"]["Shards"]} == {"Disabled"}
    database.ask("DELETE", "/indexes", name="ByKind")
    assert stats(database) == {}


def test_the_old_index_serves_until_all_shards_have_built_its_replacement(db):
    def count(**fields):
        found = db.query("from index Counts", **fields)
        return [group["Count"] for group in found["Results"]], found["IsStale"]

    one_thing_in_each_shard(db)
    deploy(db, COUNTS)
    assert count() == ([3], False)
    db.ask("POST", "/admin/indexes/stop", shardNumber=2)
    deploy(db, DOUBLED)
    wait_until(lambda: stats(db)["ReplacementOf/Counts"]["EntriesCount"] == 2)
    assert count() == ([3], False)
    db.ask("POST", "/indexes/replace", name="Counts", shardNumber=0)
    assert count(WaitForNonStaleResults=False, AllowStale=True) == ([4], True)  # all shards use the new definition
    db.ask("POST", "/admin/indexes/start")
    wait_until(lambda: list(stats(db)) == ["Counts"])
    assert count() == ([6], False)


def test_a_replacement_that_fails_leaves_the_working_index_in_all_shards(db):
    one_thing_in_each_shard(db)
    deploy(db, BY_KIND)
    before = kinds(db, "ByKind")
    deploy(db, {"Name": "ByKind", "Maps": ["map('Things', t => ({ Kind: JSON.parse(t.Kind) }))"]})
    wait_until(lambda: {shard["State"] for shard in stats(db)["ReplacementOf/ByKind"]["Shards"]} == {"Error"})
    assert kinds(db, "ByKind") == before
    db.ask("DELETE", "/indexes", name="ReplacementOf/ByKind")
    assert list(stats(db)) == ["ByKind"] and kinds(db, "ByKind") == before


def test_an_empty_index_is_replaced_at_once_and_a_reset_can_be_cancelled(db):
    deploy(db, {**COUNTS, "DeploymentMode": "Rolling"})
    assert list(db.ask("GET", "/indexes/rolling")["RollingIndexes"]) == ["Counts"]
    deploy(db, DOUBLED)
    assert list(stats(db)) == ["Counts"]
    one_thing_in_each_shard(db)
    db.ask("POST", "/admin/indexes/stop")
    db.ask("RESET", "/indexes", name="Counts", mode="SideBySide")
    assert len(stats(db)["ReplacementOf/Counts"]["Shards"]) == 3
    db.ask("DELETE", "/indexes", name="ReplacementOf/Counts")
    assert list(stats(db)) == ["Counts"]


def test_an_automatic_index_stays_until_all_shards_have_built_a_wider_one(cluster):
    with cluster.database(3, Settings={"Indexing.TimeBeforeDeletionOfSupersededAutoIndexInSec": "0"}) as database:
        one_thing_in_each_shard(database)
        narrow = "from Things group by Kind select count()"
        narrow_name = database.query(narrow)["IndexName"]
        database.ask("POST", "/admin/indexes/stop", shardNumber=1)
        wide = database.query(f"{narrow}, sum(Size)", WaitForNonStaleResultsTimeout="00:00:00.3", AllowStale=True)
        assert wide["IsStale"]
        found = database.query(narrow)
        assert found["Results"][0]["Count"] == 3 and not found["IsStale"] and narrow_name in stats(database)
        database.ask("POST", "/admin/indexes/start")
        wait_until(lambda: list(stats(database)) == [wide["IndexName"]])


@pytest.mark.parametrize(
    ("is_current", "unused_on_b_ms", "is_unused"),
    [(True, 20, True), (True, 5, False), (True, None, False), (False, 20, False)],
)
def test_an_automatic_index_is_unused_only_if_all_members_tell_a_serving_shard_so(
    is_current, unused_on_b_ms, is_unused
):
    async def send(member, name, arguments):
        if member.node == "B" and unused_on_b_ms is None:
            raise Unavailable("down")
        return unused_on_b_ms if member.node == "B" else 20

    shard = SimpleNamespace(name="db$0", group_id="id", members=["A", "B"], is_current=is_current)
    instance = ShardInstance.__new__(ShardInstance)
    instance.shard = shard
    instance.shards = SimpleNamespace(map=SimpleNamespace(shards=[shard]), network=SimpleNamespace(send=send))
    others = ShardIndexes(SimpleNamespace(neighbours=instance), print)
    assert asyncio.run(others.is_unused_everywhere(SimpleNamespace(name="Auto/Things"), 10)) is is_unused


def test_the_stored_form_of_the_parts_of_groups():
    group = "0000000000000001"
    golden = {
        f"part/{group}": b'\x92\xc4\x03"a"\x91\xc4\x02{}',
        "hidden": b"\x91\xad0000000000000",
        "hidden/0000000000000": b"\x91\xb00000000000000001",
    }
    with IndexStore.create(None) as store:
        for rows, stored in [([b"{}"], golden), ([], dict.fromkeys(golden) | {"hidden": b"\x90"})]:
            with store.write() as writer:
                parts = PartWriter(writer)
                parts.put(group, b'"a"', rows, has_entries=False)
                parts.finish()
            with store.read() as snapshot:
                assert {key: snapshot.meta(key) for key in golden} == stored
                assert [part for _, part in static_parts(snapshot, snapshot.all())] == (
                    [(b'"a"', rows)] if rows else []
                )


def store_owned_things(database):
    database.store({f"owners/{number}": {"Name": "ann"} for number in range(60)}, "Owners")
    database.store({f"things/1$owners/{number}": {"Owner": f"Owners/{number}"} for number in range(60)})


def test_maps_load_only_from_their_own_bucket(db):
    store_owned_things(db)
    stray = db.id_in(0)
    strays = {f"things/{shard}${stray}": {"Owner": db.id_in(shard, "owners/")} for shard in (0, 1)}
    db.store(strays)
    deploy(db, *LOADING)
    db.store({"owners/7": {"Name": "bob"}}, "Owners")
    assert kinds(db, "Linq") == kinds(db, "Script") == {"ann": 59, "bob": 1}
    assert [group["Count"] for group in db.query("from index Counts order by Kind")["Results"]] == [59, 1]
    reports = db.ask("GET", "/indexes/errors")["Results"]
    assert [{error["Document"] for error in report["Errors"]} for report in reports] == [set(strays)] * 3
    for error in (error for report in reports for error in report["Errors"]):
        assert "only documents of the same bucket" in error["Error"] and error["ShardNumber"] == 0
    db.ask("DELETE", "/indexes/errors")
    assert stats(db)["Linq"]["ErrorsCount"] == 0


def test_a_conversion_lists_the_indexes_that_load_across_buckets(plain):
    store_owned_things(plain)
    plain.store({"things/2": {"Owner": "owners/3"}})
    deploy(plain, BY_KIND, *LOADING)
    with pytest.raises(Refused, match="not_supported_in_sharding") as refusal:
        plain.reshard("divide", shards=2)
    for index in LOADING:
        assert f"the index '{index['Name']}' loads 'owners/3' for 'things/2'" in str(refusal.value)
    plain.save({"Type": "DELETE", "Id": "things/2"})
    plain.reshard("divide", shards=2)
    assert kinds(plain, "Linq") == {"ann": 60}
    assert plain.query("from index Counts")["Results"][0]["Count"] == 60


def test_a_conversion_is_cancelled_if_a_load_across_buckets_is_written_meanwhile(plain):
    store_owned_things(plain)
    deploy(plain, LOADING[0])
    plain.store(
        {f"texts/{number}": {"Text": random.Random(number).randbytes(100_000).hex()} for number in range(20)}, "Texts"
    )
    server = plain.server
    started = server.ask("POST", "/admin/resharding/divide", name=plain.name, shards=2, bytesPerSecond=1_000)
    plain.store({"things/2": {"Owner": "owners/3"}})
    server.ask("POST", "/admin/resharding/rate", name=plain.name, bytesPerSecond=0)
    wait_until(lambda: server.ask("GET", "/operations/state", id=started["OperationId"])["Status"] == "Faulted")
    assert kinds(plain, "Linq") == {"ann": 61}


def test_maps_follow_compare_exchange_values(db):
    one_thing_in_each_shard(db)
    deploy(
        db,
        {"Name": "Linq", "Maps": ["from t in docs.Things select new { Kind = LoadCompareExchangeValue(t.Kind) }"]},
        {"Name": "Script", "Maps": ["map('Things', t => ({ Kind: cmpxchg(t.Kind) }))"]},
    )
    index = 0
    for value in ("first", "second"):
        index = db.ask("PUT", "/cmpxchg", {"Object": value}, key="a", index=index)["Index"]
        wait_until(lambda value=value: kinds(db, "Linq") == kinds(db, "Script") == {value: 3})


def test_an_untracked_load_by_another_name_works_within_a_bucket(db):
    store_owned_things(db)
    deploy(db, {**BY_KIND, "Maps": ["map('Things', t => ({ Kind: noTracking['load'](t.Owner).Name }))"]})
    assert kinds(db, "ByKind") == {"ann": 60}


@pytest.mark.parametrize("load", ["noTracking['load']", "(quiet => quiet.load)(noTracking)"])
def test_an_untracked_load_from_another_shard_gives_null_and_is_named_if_the_map_fails(db, load):
    store_owned_things(db)
    owner = db.id_in(1, "strangers/")
    db.store({owner: {"Name": "bob"}}, "Owners")
    db.store({db.id_in(0): {"Owner": owner}})
    failing = f"const owner = {load}(t.Owner); if (!owner) throw new Error('no owner'); return {{ Kind: owner.Name }}"
    deploy(
        db,
        {"Name": "Careful", "Maps": [f"map('Things', t => ({{ Kind: {load}(t.Owner)?.Name ?? 'none' }}))"]},
        {"Name": "Failing", "Maps": [f"map('Things', t => {{ {failing} }})"]},
    )
    assert kinds(db, "Careful") == {"ann": 60, "none": 1}
    assert kinds(db, "Failing") == {"ann": 60}
    (error,) = (error for report in db.ask("GET", "/indexes/errors")["Results"] for error in report["Errors"])
    assert "only documents of the same bucket" in error["Error"] and f"loads '{owner}'" in error["Error"]


def test_a_comment_about_untracked_loads_is_no_reason_for_a_refusal(pair):
    definition = {**BY_KIND, "Maps": ["map('Things', t => ({ Kind: t.Kind /* was noTracking.load */ }))"]}
    for db in (pair.sharded, pair.plain):
        deploy(db, definition)
    pair.plain.reshard("divide", shards=2)
    for db in (pair.sharded, pair.plain):
        assert db.ask("GET", "/indexes", name="ByKind")["Results"][0]["Maps"] == definition["Maps"]


@pytest.mark.parametrize(
    ("definition", "reason"),
    [
        ({**COUNTS, "OutputReduceToCollection": "Kinds"}, "writes its results to a collection"),
        (
            {**BY_KIND, "Maps": [f"from t in docs.Things select new {{ Kind = NoTracking.{OWNER} }}"]},
            "without tracking",
        ),
        ({**BY_KIND, "Maps": ["map('Things', t => ({ Kind: noTracking.load(t.Owner).Name }))"]}, "without tracking"),
    ],
)
def test_indexes_that_cannot_be_right_are_refused(pair, cluster, definition, reason):
    with pytest.raises(Refused, match=reason):
        deploy(pair.sharded, definition)
    with pytest.raises(Refused, match=reason):
        cluster.create(2, Indexes={definition["Name"]: definition})
    deploy(pair.plain, definition)
    with pytest.raises(Refused, match=reason):
        pair.plain.reshard("divide", shards=2)
