"""The output documents of indexes are the same on all members, whichever index lags, restarts or takes over."""

import asyncio

import pytest

from pynori.strong.output_route import AgreedRoute
from tests.sharding.databases import Refused
from tests.strong.clusters import STRONG
from tests.strong.conversions import assert_members_equal, convert
from tests.strong.operations import record_of
from tests.waiting import wait_until

INDEX = {
    "Name": "Sizes",
    "Maps": ["from t in docs.Things select new { t.size, n = 1 }"],
    "Reduce": "from r in results group r by r.size into g select new { size = g.Key, n = g.Sum(x => x.n) }",
    "OutputReduceToCollection": "Sizes",
    "PatternForOutputReduceToCollectionReferences": "size/{size}",
}


def index_things(db, **changes):
    db.ask("PUT", "/admin/indexes", {"Indexes": [INDEX | changes]})
    db.store({f"things/{size}": {"size": size} for size in range(3)})


def change_things(db):
    db.store({"things/0": {"size": 1}, "things/3": {"size": 3}})


def wait_for_output(member, counts, prefix="size"):
    """Wait for these counts by size and their reference documents, and return the metadata by size."""

    def read_output():
        results = member.query("from Sizes")["Results"]
        assert sorted((result["size"], result["n"]) for result in results) == sorted(counts.items())
        references = member.query("from 'Sizes/References'")["Results"]
        listed = {reference["@metadata"]["@id"]: reference["ReduceOutputs"] for reference in references}
        assert listed == {f"{prefix}/{result['size']}": [result["@metadata"]["@id"]] for result in results}
        return {result["size"]: result["@metadata"] for result in results}

    wait_until(read_output, ignore=(AssertionError, Refused))
    return read_output()


FIRST_COUNTS = {0: 1, 1: 1, 2: 1}
CHANGED_COUNTS = {1: 2, 2: 1, 3: 1}


def test_a_member_whose_index_never_ran_keeps_the_output_of_a_deleted_index(cluster, db):
    last = record_of(db)["Topology"]["Members"][-1]
    lagging = db.through(cluster.nodes["ABC".index(last)])
    lagging.ask("POST", "/admin/indexes/stop")
    index_things(db)
    output = wait_for_output(db, FIRST_COUNTS)
    assert output[0]["@flags"] == "Artificial, FromIndex"
    db.ask("DELETE", "/indexes", name="Sizes")
    assert wait_for_output(lagging, FIRST_COUNTS) == output
    lagging.save({"Type": "DELETE", "Id": output[0]["@id"], "ChangeVector": output[0]["@change-vector"]})
    assert not any(db.through(node).load(output[0]["@id"]) for node in cluster.nodes)
    assert_members_equal(db)


def test_a_rebuilt_index_keeps_equal_results_and_their_attachments(db):
    index_things(db)
    db.ask("PUT", "/attachments", b"abc", id=wait_for_output(db, FIRST_COUNTS)[0]["@id"], name="chart")
    output = wait_for_output(db, FIRST_COUNTS)
    index_things(db, PatternForOutputReduceToCollectionReferences="by-size/{size}")
    assert wait_for_output(db, FIRST_COUNTS, "by-size")[0]["@attachments"] == output[0]["@attachments"]
    assert_members_equal(db)


def test_a_user_replaces_and_deletes_output_that_gets_revisions(cluster, db):
    db.ask("POST", "/admin/revisions/config", {"Default": {"Disabled": False}})
    index_things(db)
    output = wait_for_output(db, FIRST_COUNTS)
    db.store({output[0]["@id"]: {"n": 99}}, "Sizes")
    db.save({"Type": "DELETE", "Id": output[1]["@id"]})
    for node in cluster.nodes:
        revisions = db.through(node).ask("GET", "/revisions", id=output[0]["@id"])["Results"]
        assert [revision["n"] for revision in revisions] == [99, 1]
        assert db.through(node).load(output[0]["@id"])["n"] == 99
        assert db.through(node).load(output[1]["@id"]) is None
    assert_members_equal(db)


def test_the_next_member_writes_what_the_first_one_has_left(own_cluster):
    db = own_cluster.create(0, 3, Settings=STRONG)
    first, second, _ = own_cluster.nodes
    index_things(db)
    output = wait_for_output(db, FIRST_COUNTS)
    db.ask("POST", "/admin/indexes/stop")
    change_things(db)
    first.kill()
    assert wait_for_output(db.through(second), CHANGED_COUNTS)[2] == output[2]
    first.start()


def test_conversions_keep_the_output_current(cluster):
    with cluster.database(0, 3) as db:
        members = [db.through(node) for node in cluster.nodes]
        index_things(db)
        for member in members:
            wait_for_output(member, FIRST_COUNTS)
        convert(db, "Strong")
        outputs = [wait_for_output(member, FIRST_COUNTS) for member in members]
        assert outputs == outputs[:1] * 3
        assert len(record_of(db)["StrongSequence"]["Sources"]) == 3
        db.ask("POST", "/admin/indexes/stop")
        change_things(db)
        members[1].query("from index Sizes")
        convert(db, "Eventual")
        db.ask("POST", "/admin/indexes/start")
        for member in members:
            wait_for_output(member, CHANGED_COUNTS)


def test_a_conversion_shares_the_output_and_tombstones_that_only_one_instance_has(cluster):
    with cluster.database(0, 3) as db:
        members = [db.through(node) for node in cluster.nodes]
        for member in members[:2]:
            member.ask("POST", "/admin/indexes/stop")
        index_things(db)
        wait_for_output(members[2], FIRST_COUNTS)
        change_things(db)
        id = wait_for_output(members[2], CHANGED_COUNTS)[1]["@id"]
        members[2].ask("PUT", "/attachments", b"abc", id=id, name="chart")
        db.ask("DELETE", "/indexes", name="Sizes")
        convert(db, "Strong")
        assert len(record_of(db)["StrongSequence"]["Sources"]) == 3
        for member in members:
            assert len(wait_for_output(member, CHANGED_COUNTS)[1]["@attachments"]) == 1
            assert member.ask("GET", "/stats")["CountOfTombstones"] == 2
        assert_members_equal(db)


def test_revisions_of_results_on_single_instances_do_not_keep_them_apart(cluster):
    with cluster.database(0, 3) as db:
        members = [db.through(node) for node in cluster.nodes]
        db.ask("POST", "/admin/revisions/config", {"Default": {"Disabled": False}})
        index_things(db)
        ids = [wait_for_output(member, FIRST_COUNTS)[size]["@id"] for size, member in enumerate(members)]
        for member, id in zip(members, ids, strict=True):
            member.save({"Type": "DELETE", "Id": id})
        convert(db, "Strong")
        assert len(record_of(db)["StrongSequence"]["Sources"]) == 3
        assert_members_equal(db)


def test_a_batch_that_was_under_way_is_not_committed_after_its_route_has_closed(run):
    async def steps(group):
        deposed = group[2]
        route = AgreedRoute(deposed.member, 0, lambda: None)
        deposed.is_cut_off = True
        await group[0].database.put("things/1", b"{}")
        batch = deposed.database.batch()
        batch.from_index = True
        batch.put("sizes/1", b"{}")
        writing = asyncio.create_task(asyncio.to_thread(route.write, batch))
        while deposed.member._offered is None:
            await asyncio.sleep(0.01)
        route.close()
        deposed.connect()
        await writing
        await deposed.member.read_barrier()
        assert deposed.database.get("sizes/1") is None

    run(steps)


def test_an_unknown_outcome_closes_the_route(run):
    async def steps(group):
        node = group[2]
        has_failed = asyncio.Event()
        route = AgreedRoute(node.member, 0, has_failed.set)
        node.is_cut_off = True
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(node.sequences, "timeout_s", 1)
            await asyncio.to_thread(route.take_over)
        assert route.is_closed and has_failed.is_set()
        node.connect()

    run(steps)
