"""Batches over strong shards with three copies, in virtual time. `mutants.py` breaks each rule.

Node B prefers the first shard and coordinates the batches. Node C prefers the second one.
"""

import asyncio
from contextlib import closing, contextmanager
from datetime import timedelta
from unittest import mock

import pytest
from pynori_core.documents import Batch
from pynori_core.writer import encode_lock

from pynori import limits
from pynori.documents import receipts
from pynori.documents.patch import PatchCommand, PatchScript, PutCommand
from pynori.documents.prepare import Preparer
from pynori.errors import ConcurrencyError, Overloaded, ShardMoved
from pynori.http.handlers.request_ids import with_all_results
from pynori.queries import by_query
from pynori.runtime.time.clock import wire_time
from pynori.server.databases.files import DatabaseFiles
from pynori.server.strong.recovery import StrongRecovery
from pynori.sharding.inherited_receipts import find_here
from pynori.sharding.resharding import Resharding
from pynori.sharding.strong import fences, notes
from pynori.sharding.strong.conditions import Conditions
from pynori.sharding.strong.coordinator import Coordinator
from pynori.sharding.strong.participant import Participant
from tests.robustness.simulation.requests import NAME, advance_until, simulated_cluster, simulated_logs
from tests.robustness.simulation.sharded_batches import create
from tests.sharding.databases import Refused, put
from tests.strong.clusters import STRONG

A, B, C = range(3)
FAILOVER_S = 8


@pytest.fixture
def cluster(tmp_path):
    with simulated_logs(), simulated_cluster(tmp_path, 3, idle_s=5) as simulated:
        yield simulated


@pytest.fixture
def accounts(cluster):
    """The database as node A serves it, and an account in each of two shards."""
    db, (payer, payee) = create(cluster, "BCA", "CAB")
    db.store({payer: {"Balance": 100}, payee: {"Balance": 0}})
    cluster.wait(1)
    return db, payer, payee


def start_transfer(cluster, db, payer, payee):
    batch = Batch()
    for id, balance in ((payer, 0), (payee, 100)):
        body = b'{"Balance": %d, "@metadata": {"@collection": "Things"}}' % balance
        batch.put(id, body, db.load(id)["@metadata"]["@change-vector"])

    async def transfer():
        return await cluster.nodes[B].find(f"{NAME}$0").database.submit(batch)

    return cluster.nodes[B].run("transfer", transfer())


@contextmanager
def stopping_before(cluster, owner, method):
    """Hold the first call of a method back. The block ends when that call has come, and gives a list to release it."""
    plain = getattr(owner, method)
    reached = []
    released = []

    async def held(*arguments, **keywords):
        if not reached:
            reached.append(True)
            while not released:
                await asyncio.sleep(0.05)
        return await plain(*arguments, **keywords)

    with mock.patch.object(owner, method, held):
        yield released
        cluster.time.run(cluster.time.now + 60, lambda: bool(reached))
    assert reached


def balances(db, *ids):
    return [db.load(id)["Balance"] for id in ids]


def leftovers(cluster):
    instances = cluster.nodes[A].server.databases.open_databases()
    ids = (notes.LOCKS, notes.INTENTS, notes.DECISIONS)
    return [name for opened in instances for id in ids for name in notes.AgreedNotes(opened.database).names(id)]


@pytest.mark.parametrize("fault", ["crash", "freeze"])
@pytest.mark.parametrize(
    ("step", "expected"), [((Participant, "decide"), [100, 0]), ((Coordinator, "_apply_all"), [0, 100])]
)
def test_the_others_end_the_batch_of_a_failed_coordinator_within_seconds(cluster, accounts, step, expected, fault):
    db, payer, payee = accounts
    with stopping_before(cluster, *step):
        start_transfer(cluster, *accounts)
    if fault == "crash":
        cluster.nodes[B].crash(lost_power=True)
    else:
        cluster.nodes[B].pause()
    cluster.wait(FAILOVER_S)
    assert leftovers(cluster) == []
    assert balances(db, payer, payee) == expected


def test_a_frozen_coordinator_cannot_commit_what_the_others_have_aborted(cluster, accounts):
    db, payer, payee = accounts
    with stopping_before(cluster, Participant, "decide") as released:
        transfer = start_transfer(cluster, *accounts)
    cluster.nodes[B].pause()
    cluster.wait(18)
    db.save(put(payee, {"Balance": 1}))
    released.append(True)
    cluster.nodes[B].resume()
    advance_until(cluster, transfer.done)
    assert isinstance(transfer.exception(), ConcurrencyError)
    assert balances(db, payer, payee) == [100, 1]


def test_a_transaction_that_is_settled_before_it_has_begun_starts_again(cluster, accounts):
    db, payer, payee = accounts
    with stopping_before(cluster, Participant, "begin") as released:
        transfer = start_transfer(cluster, *accounts)
    cluster.wait(0.3)
    assert leftovers(cluster)
    cluster.nodes[B].pause()
    advance_until(cluster, lambda: not leftovers(cluster))
    released.append(True)
    cluster.nodes[B].resume()
    advance_until(cluster, transfer.done)
    assert balances(db, payer, payee) == [0, 100]


def test_the_writer_of_every_member_refuses_a_locked_document(cluster, accounts):
    _, _, payee = accounts
    with stopping_before(cluster, Participant, "decide"):
        start_transfer(cluster, *accounts)

    async def delete():
        batch = Batch()
        batch.delete(payee, None)
        await cluster.nodes[A].find(f"{NAME}$1").database.submit_here(batch)

    with pytest.raises(Overloaded, match="the shard's lock"):
        cluster.run(delete())


def test_a_load_waits_for_a_part_whose_batch_another_shard_shows(cluster, accounts):
    db, payer, payee = accounts
    with stopping_before(cluster, Coordinator, "_apply_all"):
        start_transfer(cluster, *accounts)
    assert balances(db, payer, payee) == [0, 100]


def test_a_shard_is_not_replaced_while_it_has_a_part(cluster, accounts):
    db, payer, payee = accounts
    with stopping_before(cluster, Participant, "decide") as released:
        transfer = start_transfer(cluster, *accounts)
    db.ask("POST", "/admin/resharding/split", name=NAME, shard=1)
    cluster.wait(6)
    released.append(True)
    advance_until(cluster, lambda: transfer.done() and cluster.leader.state.sharded.get(NAME).resharding is None)
    assert len(cluster.leader.state.sharded.get(NAME).shards) == 3
    assert balances(db, payer, payee) == [0, 100]


def test_a_fence_is_lifted_when_its_resharding_is_cancelled(cluster, accounts):
    db, _, payee = accounts
    plain = Resharding._command

    def cancel_instead(resharding, name, **fields):
        if name != "switch":
            return plain(resharding, name, **fields)
        return plain(resharding, "cancel", at=fields["at"], why="Cancelled")

    with mock.patch.object(Resharding, "_command", cancel_instead):
        db.ask("POST", "/admin/resharding/split", name=NAME, shard=1)
        advance_until(cluster, lambda: cluster.leader.state.sharded.get(NAME).resharding is None)
    db.save(put(payee, {"Balance": 1}))
    assert balances(db, payee) == [1]


def test_the_files_of_a_retired_member_go_although_it_has_applied_commits_late(cluster, accounts, tmp_path):
    db, _, payee = accounts
    assert len(list(tmp_path.rglob(f"{NAME}$1"))) == 3
    with mock.patch.object(DatabaseFiles, "has_more", mock.AsyncMock(return_value=True)):
        db.ask("POST", "/admin/resharding/split", name=NAME, shard=1)
        advance_until(cluster, lambda: not list(tmp_path.rglob(f"{NAME}$1")))
    assert balances(db, payee) == [0]


def test_requests_leave_a_frozen_member_within_seconds(cluster, accounts):
    db, payer, payee = accounts
    cluster.nodes[C].pause()
    began = cluster.time.now
    assert balances(db, payee) == [0]
    db.store({payer: {"Balance": 70}, payee: {"Balance": 30}})
    assert cluster.time.now - began < 6


def test_a_script_runs_again_if_a_counter_that_it_has_read_on_another_shard_changes(cluster, accounts):
    db, payer, payee = accounts
    increment = {"Type": "PATCH", "Id": payee, "Patch": {"Script": "incrementCounter(this, 'visits', 1)"}}
    db.save(increment)

    async def patch():
        command = PatchCommand(payer, PatchScript(f"this.Balance = counter('{payee}', 'visits')"))
        await cluster.nodes[B].find(f"{NAME}$0").database.prepare([command])

    with stopping_before(cluster, Coordinator, "write") as released:
        patching = cluster.nodes[B].run("patch", patch())
    db.save(increment)
    released.append(True)
    advance_until(cluster, patching.done)
    assert balances(db, payer) == [2]


@pytest.mark.parametrize("script", [None, "this.Balance = [5].map(amount => amount + this.Balance)[0]"])
def test_another_member_repeats_the_results_of_all_shards(cluster, accounts, script):
    db, payer, payee = accounts
    request_id = request_id_of_first_shard(cluster)
    change = {"Type": "PATCH", "Id": payee, "Patch": {"Script": script}} if script else put(payee, {"Balance": 5})
    body = {"Commands": [change, put(payer, {"Balance": 95})]}
    first = db.ask("POST", "/bulk_docs", body, requestId=request_id)
    cluster.nodes[B].crash(lost_power=False)
    cluster.wait(FAILOVER_S)
    assert db.ask("POST", "/bulk_docs", body, requestId=request_id)["Results"] == first["Results"]
    assert balances(db, payer, payee) == [95, 5]


def request_id_of_first_shard(cluster):
    issuer = cluster.nodes[B].find(f"{NAME}$0").strong.issuer
    return receipts.ticket("B", issuer, receipts.SHARED_NUMBER_MIN + 1) + "0" * 32


def wait_for_successors(cluster, numbers):
    advance_until(cluster, lambda: [group.number for group in cluster.leader.state.sharded.get(NAME).groups] == numbers)


def test_successors_repeat_the_results_of_all_shards(cluster):
    db, ids = create(cluster, "BCA", "CAB", "ABC")
    body = {"Commands": [put(id, {}) for id in ids]}
    request_id = request_id_of_first_shard(cluster)

    def send_both():
        cluster_wide = db.ask("POST", "/bulk_docs", body | {"TransactionMode": "ClusterWide"}, **{"raft-request-id": 1})
        return cluster_wide["Results"], db.ask("POST", "/bulk_docs", body, requestId=request_id)["Results"]

    first = send_both()
    db.ask("POST", "/admin/resharding/divide", name=NAME, shards=2)
    wait_for_successors(cluster, [3, 4])
    assert send_both() == first
    db.ask("POST", "/admin/resharding/divide", name=NAME, shards=2, replicationFactor=1)
    wait_for_successors(cluster, [5, 6])
    assert db.ask("POST", "/bulk_docs/outcome", requestId=request_id) == {"Outcome": "Stored"}
    assert send_both() == first


def test_a_part_may_have_as_many_commands_as_in_other_shards(cluster, accounts):
    _, payer, payee = accounts

    async def write(many, one):
        batch = Batch()
        for _ in range(limits.BATCH_COMMANDS_MAX - 1):
            batch.check(f"missing${many}", "")
        batch.put(one, b'{"@metadata": {"@collection": "Things"}}')
        return await cluster.nodes[A].find(f"{NAME}$0").database.submit(batch)

    assert len(cluster.run(write(payer, payee))) == len(cluster.run(write(payee, payer))) == limits.BATCH_COMMANDS_MAX
    advance_until(cluster, lambda: not leftovers(cluster))


def test_a_cut_lasts_as_long_as_its_holder(cluster, accounts):
    db, payer, payee = accounts
    shard = cluster.nodes[C].find(f"{NAME}$1").shard.instance

    async def hold():
        await shard.notes.write(notes.LOCKS, notes.cut_name("GONE", b"1"), encode_lock(is_closure=True))
        async with shard.pause_batches() as pause:
            await pause.finish_parts()
            await asyncio.Event().wait()

    cluster.nodes[C].run("cut", hold())
    cluster.wait(4)
    assert list(map(notes.holder_of_cut, leftovers(cluster))) == ["C"]
    cluster.nodes[C].crash(lost_power=False)
    began = cluster.time.now
    db.store({payer: {}, payee: {}})
    assert cluster.time.now - began < 4


def test_the_recovery_of_a_shard_warns_of_incomplete_batches(accounts):
    db, _, _ = accounts
    with mock.patch.object(StrongRecovery, "_check_survivor", return_value="some writes"):
        preview = db.ask("POST", "/admin/databases/recover", name=f"{NAME}$0", node="A", **{"dry-run": "true"})
    assert "incomplete" in preview["Losses"][0]


def test_expiration_passes_a_lock_that_stays(cluster, accounts):
    db, _, payee = accounts
    later = f"later${payee}"
    for id, date in ((payee, "2001-01-01T00:00:00.0000000Z"), (later, "2002-01-01T00:00:00.0000000Z")):
        db.store({id: {"@metadata": {"@collection": "Things", "@expires": date}}})
    with stopping_before(cluster, Participant, "decide"):
        start_transfer(cluster, *accounts)
    db.ask("POST", "/admin/expiration/config", {"DeleteFrequencyInSec": 1})
    cluster.wait(limits.SHARD_LOCK_WAIT_MS_MAX / 1_000 + 5)
    assert db.load(later) is None


def lock_expiring_document(cluster, db, payer, payee):
    """Start a batch that only checks the payee, which expires while that is locked. Return the batch's release."""
    expires = wire_time(cluster.nodes[A].server.clock.now() + timedelta(seconds=2))
    db.ask("DELETE", "/docs", id=payee)
    db.store({payee: {"@metadata": {"@collection": "Tokens", "@expires": expires, "@ttl": True}}})
    batch = Batch()
    batch.put(payer, b'{"@metadata": {"@collection": "Things"}}')
    batch.check(payee, db.load(payee)["@metadata"]["@change-vector"])

    async def write():
        return await cluster.nodes[B].find(f"{NAME}$0").database.submit(batch)

    with stopping_before(cluster, Participant, "decide") as released:
        cluster.nodes[B].run("write", write())
    cluster.wait(2.5)
    return released


def test_an_expired_document_that_stays_locked_refuses_only_the_calls_that_meet_it(cluster, accounts):
    db, payer, payee = accounts
    lock_expiring_document(cluster, db, payer, payee)
    for read in [lambda: db.query("from Tokens"), lambda: db.ask("GET", "/collections/stats")] * 2:
        with pytest.raises(Refused, match=f"expired document .*{payee}.*locked.*See /health"):
            read()
    neighbour = f"neighbour${payee}"
    db.store({neighbour: {"Balance": 1}})
    assert balances(db, neighbour) == [1]


@pytest.mark.parametrize("is_load", [False, True])
def test_a_read_does_not_find_what_has_expired_under_a_lock(cluster, accounts, is_load):
    db, payer, payee = accounts
    released = lock_expiring_document(cluster, db, payer, payee)

    async def release():
        await asyncio.sleep(1)
        released.append(True)

    cluster.nodes[A].run("release", release())
    if is_load:
        assert db.ask("POST", "/docs", {"Ids": [payer, payee]})["Results"][1] is None
    else:
        assert db.query("from Tokens")["Results"] == []


def test_patches_outlast_a_switch_beside_one_with_a_request_id(cluster, accounts):
    db, payer, _ = accounts
    database = cluster.nodes[B].find(f"{NAME}$0").database
    script = PatchScript("this.Balance += 1")
    query = f"from Things where id() = '{payer}' update {{ this.Balance += counter(this, 'visits') || 10 }}"

    async def patch():
        receipt = receipts.Receipt(receipts.RequestId.parse(request_id_of_first_shard(cluster)).name, 0)
        requests = ([PatchCommand(payer, script)], [PatchCommand(payer, script), receipt])
        return await asyncio.gather(*map(database.prepare, requests), return_exceptions=True)

    with stopping_before(cluster, Preparer, "_write_group") as released:
        patching = cluster.nodes[B].run("patch", patch())
    db.ask("PATCH", "/queries", {"Query": {"Query": query}})
    db.ask("POST", "/admin/resharding/split", name=NAME, shard=0)
    advance_until(cluster, lambda: cluster.leader.state.sharded.get(NAME).resharding is None)
    released.append(True)
    wait_for_successors(cluster, [1, 2, 3])
    assert list(map(type, patching.result())) == [list, ShardMoved]
    assert balances(db, payer) == [111]


@pytest.mark.parametrize(("order", "details"), [("", "false"), ("order by id()", "true")])
def test_a_patch_by_query_outlasts_a_switch_in_the_middle_of_its_batch(cluster, accounts, order, details):
    db, payer, _ = accounts
    ids = [f"{number}${payer}" for number in range(3)]
    db.store({id: {"Balance": 0} for id in ids}, "Others")
    query = f"from Others {order} update {{ this.Balance += counter(this, 'visits') || 10 }}"
    with mock.patch.object(by_query, "BY_QUERY_BATCH", 1):
        with stopping_before(cluster, Preparer, "_write_group") as first_released:
            db.ask("PATCH", "/queries", {"Query": {"Query": query}}, details=details)
        with stopping_before(cluster, Preparer, "_write_group") as second_released:
            first_released.append(True)
    assert sum(balances(db, *ids)) == 10
    db.ask("POST", "/admin/resharding/split", name=NAME, shard=0)
    advance_until(cluster, lambda: cluster.leader.state.sharded.get(NAME).resharding is None)
    second_released.append(True)
    wait_for_successors(cluster, [1, 2, 3])
    assert balances(db, *ids) == [10, 10, 10]


def test_the_requests_of_a_group_share_its_kept_results(cluster, accounts):
    _, payer, payee = accounts
    database = cluster.nodes[B].find(f"{NAME}$0").database

    async def write_and_repeat(number):
        name = receipts.NEVER_EXPIRED + b"%016d" % number
        ids = [f"{number}${payer}", f"{number}${payee}"]
        await database.prepare([*(PutCommand(id, b"{}", None) for id in ids), receipts.Receipt(name, 0)])
        receipt = await with_all_results(database, name, find_here(database, name))
        assert [result.id for result in receipts.results_in(receipt, 0, database.get)] == ids

    writes = [cluster.nodes[B].run("write", write_and_repeat(number)) for number in range(50)]
    advance_until(cluster, lambda: all(write.done() for write in writes))
    assert [write.exception() for write in writes] == [None] * 50
    with closing(database.snapshot()) as snapshot:
        assert len(receipts.for_successors(snapshot, 0, limits.MIB)) < 50 * 1_000


@pytest.mark.parametrize("otherwise", ["{}", "throw 'unpaid'"])
def test_a_patch_that_would_write_nothing_does_not_read_past_a_lock(cluster, accounts, otherwise):
    db, _, payee = accounts
    with stopping_before(cluster, Coordinator, "_apply_all"):
        start_transfer(cluster, *accounts)
    script = f"if (this.Balance == 100) this.Balance = 7; else {otherwise}"
    db.ask("PATCH", "/docs", {"Patch": {"Script": script}}, id=payee)
    assert balances(db, payee) == [7]


def test_a_posted_load_waits_only_for_its_own_documents(cluster, accounts):
    db, _, payee = accounts
    with stopping_before(cluster, Coordinator, "_apply_all"):
        start_transfer(cluster, *accounts)
    assert db.ask("POST", "/docs", {"Ids": [f"other${payee}"]}) is None
    assert cluster.nodes[C].find(f"{NAME}$1").shard.instance.intent_count == 1
    assert db.ask("POST", "/docs", {"Ids": [payee]})["Results"][0]["Balance"] == 100


def test_the_results_of_a_large_part_survive_a_slow_response(cluster, accounts):
    db, payer, payee = accounts
    plain = Participant.apply

    async def apply_slowly(*arguments, **keywords):
        records = await plain(*arguments, **keywords)
        await asyncio.sleep(2 if records else 0)
        return records

    with mock.patch.object(Participant, "apply", apply_slowly):
        assert len(db.save(put(payer, {}), *(put(f"{number}${payee}", {}) for number in range(1_100)))) == 1_101


@pytest.mark.parametrize("name", [fences.fence_name("another group", 10**9), notes.CUT + b"1"])
def test_an_unsharded_database_lifts_the_locks_that_came_with_its_files(cluster, name):
    cluster.run(cluster.leader.databases.create({"DatabaseName": NAME, "Settings": STRONG}, 3))
    cluster.run(notes.AgreedNotes(cluster.nodes[A].find(NAME).database).write(notes.LOCKS, name, fences.FENCE_BODY))
    assert leftovers(cluster) == [name]
    cluster.wait(FAILOVER_S)
    assert leftovers(cluster) == []


def test_only_the_first_write_waits_long_for_a_lock_that_stays(cluster, accounts):
    db, _, payee = accounts
    with stopping_before(cluster, Participant, "decide"):
        start_transfer(cluster, *accounts)
    began = cluster.time.now
    for _ in range(4):
        with pytest.raises(Refused, match="is locked"):
            db.save(put(payee, {}))
    assert cluster.time.now - began < 20


def test_a_successor_knows_that_its_source_may_have_dropped_receipts(cluster, accounts):
    db, _, _ = accounts
    with mock.patch.object(receipts, "_EVICTION_SIZE_BYTES_MIN", 0):
        db.ask("POST", "/admin/resharding/split", name=NAME, shard=1)
        advance_until(cluster, lambda: cluster.leader.state.sharded.get(NAME).resharding is None)
    with cluster.nodes[A].find(f"{NAME}$2").database.snapshot() as snapshot:
        assert receipts.may_have_evicted(snapshot)


@pytest.mark.parametrize("members", [("B", "C"), ("BCA", "CAB")], ids=["one copy", "three copies"])
@pytest.mark.parametrize(
    ("step", "value_index", "is_stored"),
    [
        ((Conditions, "store"), 0, False),
        ((Conditions, "ask"), 0, True),
        ((Conditions, "ask"), 7, False),
        ((Participant, "decide"), 0, True),
    ],
)
def test_documents_and_values_are_stored_together_if_the_coordinator_fails(
    cluster, members, step, value_index, is_stored
):
    db, ids = create(cluster, *members)
    value = {"Type": "CompareExchangePUT", "Id": "key", "Index": value_index, "Document": {"Object": 1}}
    body = {"Commands": [*(put(id, {}) for id in ids), value], "TransactionMode": "ClusterWide"}
    with stopping_before(cluster, *step):
        cluster.nodes[A].run("save", cluster.request("POST", f"/databases/{NAME}/bulk_docs?raft-request-id=1", body))
    cluster.nodes[B].crash(lost_power=True)
    cluster.wait(1)
    cluster.nodes[B].restart()
    cluster.wait(2 * FAILOVER_S)
    values = db.ask("GET", "/cmpxchg", key="key")
    assert [bool(found) for found in (*map(db.load, ids), values and values["Results"][0])] == [is_stored] * 3
    db.store({id: {} for id in ids})
