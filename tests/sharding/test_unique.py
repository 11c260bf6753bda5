"""Unique rules bind every write to a sharded database. The cluster runs in virtual time."""

import re
from unittest import mock

import pytest
from pynori_core.documents import Batch

from pynori.documents.catalog import Catalog
from pynori.documents.unique_rules import UniqueRule
from pynori.errors import DuplicateValue, UnclaimedValues
from pynori.sharding.resharding import NotReady
from pynori.sharding.strong.coordinator import Coordinator
from pynori.sharding.strong.participant import Participant
from tests.robustness.simulation.requests import NAME, advance_until, simulated_cluster, simulated_logs
from tests.robustness.simulation.sharded_batches import create
from tests.sharding.databases import Refused, put
from tests.sharding.test_division_batches import create as create_unsharded
from tests.sharding.test_division_batches import divide
from tests.sharding.test_strong_batches import FAILOVER_S, A, B, C, leftovers, stopping_before

RULE = UniqueRule("Things", (("Code",),))
ONE_COPY = ("B", "C", "A")
THREE_COPIES = ("BCA", "CAB", "ABC")
any_copies = pytest.mark.parametrize("members", [ONE_COPY, THREE_COPIES], ids=["one copy", "three copies"])


@pytest.fixture
def rules():
    """The rules of every record, which a test can change at one instant on all nodes."""
    declared = [RULE]
    with mock.patch(
        "pynori.server.parts.unique_rules.catalog_of", lambda *_: Catalog().with_all(declared, are_checked=True)
    ):
        yield declared


@pytest.fixture
def cluster(tmp_path, rules):
    with simulated_logs(), simulated_cluster(tmp_path, 3, idle_s=5) as simulated:
        yield simulated


def batch_of(**codes):
    batch = Batch()
    for code, id in codes.items():
        batch.put(id, b'{"Code": "%s", "@metadata": {"@collection": "Things"}}' % code.encode(), None)
    return batch


def start_write(cluster, node, shard, **codes):
    async def write():
        return await cluster.nodes[node].find(f"{NAME}${shard}").database.submit(batch_of(**codes))

    return cluster.nodes[node].run("write", write())


def codes_of(db, ids):
    return [(db.load(id) or {}).get("Code") for id in ids]


def owner_named_by(write, *arguments, **keywords):
    with pytest.raises(Refused, match="must be unique") as refusal:
        write(*arguments, **keywords)
    return re.search('"Id":"(.+?)"', str(refusal.value))[1]


@any_copies
def test_no_request_takes_the_value_of_another_shard(cluster, members):
    db, (first, second, third) = create(cluster, *members)
    db.store({first: {"Code": 1}, second: {"Code": 2}})
    taken = {"Code": 1.0}
    value = {"Type": "CompareExchangePUT", "Id": "key", "Index": 0, "Document": {"Object": 1}}
    patch = {"Type": "PATCH", "Id": second, "Patch": {"Script": "this.Code = $code", "Values": {"code": 1}}}
    owners = [
        owner_named_by(db.save, put(second, taken)),
        owner_named_by(db.save, put("things/", taken)),
        owner_named_by(db.save, put(second, {"Code": 3}), put(third, taken)),
        owner_named_by(db.save, patch),
        owner_named_by(db.save, put(third, taken), TransactionMode="ClusterWide"),
        owner_named_by(db.save, put(third, taken), value, TransactionMode="ClusterWide"),
        owner_named_by(db.ask, "PUT", "/docs", put(third, taken)["Document"], id=third),
    ]
    assert owners == [first] * len(owners)
    assert owner_named_by(db.save, put(second, {"Code": 3}), put(third, {"Code": 3})) in (second, third)
    assert codes_of(db, (first, second, third)) == [1, 2, None]

    db.save(put(first, {"Code": 2}), put(second, {"Code": 1}))
    db.save(put(third, {"Code": 3}), value, TransactionMode="ClusterWide")
    db.save({**patch, "Patch": {"Script": "this.Code = $code", "Values": {"code": 4}}})
    assert codes_of(db, (first, second, third)) == [2, 4, 3]
    cluster.wait(1)
    assert leftovers(cluster) == []


def test_a_writer_refuses_a_new_value_that_is_not_claimed(cluster):
    db, (_, _, third) = create(cluster, *ONE_COPY)

    async def write_past_the_shard():
        await cluster.nodes[A].find(f"{NAME}$2").database.submit_here(batch_of(a=third))

    with pytest.raises(UnclaimedValues):
        cluster.run(write_past_the_shard())
    assert db.load(third) is None


def test_only_a_new_value_needs_the_other_shards(cluster):
    db, (first, _, _) = create(cluster, *ONE_COPY)
    db.save(put(first, {"Code": "a"}))
    cluster.nodes[C].crash(lost_power=True)
    db.save(put(first, {"Code": "a", "Count": 1}))
    with pytest.raises(Refused, match="is unavailable"):
        db.save(put(first, {"Code": "b"}))
    assert codes_of(db, [first]) == ["a"]


@any_copies
def test_a_value_stays_locked_until_its_batch_has_ended(cluster, members):
    db, ids = create(cluster, *members)
    with stopping_before(cluster, Participant, "decide") as released:
        early = start_write(cluster, B, 0, a=ids[0])
    late = start_write(cluster, C, 1, a=ids[1])
    other = start_write(cluster, A, 2, b=ids[2])
    cluster.wait(2)
    assert [write.done() for write in (early, late, other)] == [False, False, True]
    released.append(True)
    advance_until(cluster, late.done)
    assert isinstance(late.exception(), DuplicateValue)
    assert codes_of(db, ids) == ["a", None, "b"]


@pytest.mark.parametrize(("step", "owner"), [((Participant, "decide"), 1), ((Coordinator, "_apply_all"), 0)])
def test_the_value_of_a_frozen_coordinator_gets_one_owner(cluster, step, owner):
    db, ids = create(cluster, *THREE_COPIES)
    with stopping_before(cluster, *step) as released:
        early = start_write(cluster, B, 0, a=ids[0])
    cluster.nodes[B].pause()
    cluster.wait(FAILOVER_S)
    late = start_write(cluster, C, 1, a=ids[1])
    advance_until(cluster, late.done)
    released.append(True)
    cluster.nodes[B].resume()
    advance_until(cluster, early.done)
    assert isinstance((late, early)[owner].exception(), DuplicateValue)
    assert codes_of(db, ids) == ["a" if position == owner else None for position in range(3)]


def test_values_stay_taken_through_a_split(cluster):
    db, ids = create(cluster, *ONE_COPY)
    with stopping_before(cluster, Participant, "decide") as released:
        write = start_write(cluster, B, 0, a=ids[1], b=ids[0])
    db.ask("POST", "/admin/resharding/split", name=NAME, shard=1)
    cluster.wait(3)
    released.append(True)
    advance_until(cluster, lambda: write.done() and cluster.leader.state.sharded.get(NAME).resharding is None)
    assert len(cluster.leader.state.sharded.get(NAME).shards) == 4
    assert owner_named_by(db.save, put(ids[2], {"Code": "a"})) == ids[1]
    assert owner_named_by(db.save, put(ids[1], {"Code": "b"})) == ids[0]


@pytest.mark.parametrize("factor", [1, 3])
def test_values_stay_taken_through_a_division(cluster, factor):
    db = create_unsharded(cluster, factor)
    ids = [f"things/{number}" for number in range(8)]
    db.store({id: {"Code": id} for id in ids[:4]})
    with mock.patch("pynori.sharding.resharding.check_nearly_current", side_effect=NotReady):
        divide(cluster, db)
        db.store({id: {"Code": id} for id in ids[4:]})
        assert owner_named_by(db.save, put("things/new", {"Code": ids[0]})) == ids[0]
    advance_until(cluster, lambda: cluster.leader.state.sharded.get(NAME).resharding is None)
    assert [owner_named_by(db.save, put("things/new", {"Code": id})) for id in ids] == ids


def test_an_expired_owner_is_deleted_so_that_no_renewal_keeps_its_value(cluster):
    db, (first, second, _) = create(cluster, *ONE_COPY)
    db.ask("POST", "/admin/expiration/config", {"Disabled": False, "DeleteFrequencyInSec": 3600})
    cluster.wait(2)
    expired = put(first, {"Code": "a"})
    expired["Document"]["@metadata"]["@expires"] = "2001-01-01T00:00:00Z"
    (stored,) = db.save(expired)
    db.save(put(second, {"Code": "a"}))
    with pytest.raises(Refused, match="change vector"):
        db.save(put(first, {"Code": "a"}, change_vector=stored["@change-vector"]))
    assert codes_of(db, (first, second)) == [None, "a"]


@any_copies
def test_a_new_rule_waits_for_a_committed_part_and_does_not_refuse_it(cluster, rules, members):
    rules.clear()
    db, ids = create(cluster, *members)
    db.save(put(ids[2], {"Code": "a"}))
    with stopping_before(cluster, Coordinator, "_apply_all") as released:
        write = start_write(cluster, B, 0, b=ids[0], a=ids[1])
    rules.append(RULE)
    db.ask("POST", "/admin/expiration/config", {"Disabled": True})  # Any change has the instances read the rules.
    path = f"/databases/{NAME}/unique/suspects?rule={RULE.name}"
    suspects = cluster.nodes[A].run("suspects", cluster.request("GET", path))
    cluster.wait(2)
    assert not suspects.done()
    released.append(True)
    advance_until(cluster, lambda: suspects.done() and write.done())
    assert write.exception() is None
    assert db.ask("GET", "/unique/suspects", rule=RULE.name) == {"Ids": None}
    assert db.send("POST", "/bulk_docs", {"Commands": [put(ids[0], {"Code": "a"})]}).json["HasMoreOwners"]
    assert codes_of(db, ids) == ["b", "a", "a"]
