"""What a transaction guarantees on every kind of database."""

import asyncio
from concurrent.futures import ThreadPoolExecutor, wait

import pytest

import pynori
from pynori import limits
from pynori.api import precedence
from pynori.documents.guards import PrecedenceRequest
from pynori.documents.precedence import PrecedenceQueue
from pynori.http.handlers.sharded_transactions import ShardedCommit
from tests.api.serial_histories import find_anomalies
from tests.sharding.databases import Db
from tests.waiting import wait_until

HOUR_MS = 3_600_000


@pytest.mark.parametrize("connect", ["folder", "cluster"], indirect=True)
def test_generated_transactions_have_a_serial_order(db):
    assert find_anomalies(db, seed=2, round_count=8) == []


def test_a_count_guards_what_it_has_counted(db):
    db.put("seats/1", {"is_free": True})
    db.put("totals/1", {})
    counts = []

    def function(session):
        counts.append(session.lazy_count("Seats", "is_free = true").value)
        with ThreadPoolExecutor(1) as other:
            if len(counts) == 1:
                other.submit(db.put, "seats/1", {"is_free": False}).result()
        session.increment("Totals", 1, runs=1)

    db.transaction(function)
    assert (counts, db.get("totals/1")) == ([1, 0], {"runs": 1})


@pytest.fixture
def waiting_writes(db, monkeypatch):
    """The entries of the writes that have waited for a transaction whose precedence over `seats/1` does not end."""
    monkeypatch.setattr(limits, "PRECEDENCE_MS_MAX", HOUR_MS)
    db.put("seats/1", {})
    entries = []
    wait_in_queue = PrecedenceQueue.wait

    async def note_and_wait(queue, entry, wait_ms=None):
        if wait_ms is not None:  # Replication names no time.
            entries.append(entry)
        await wait_in_queue(queue, entry, wait_ms)

    assert db.backend.take_precedence(PrecedenceRequest(HOUR_MS, 0, read_ids=["seats/1"]))
    monkeypatch.setattr(PrecedenceQueue, "wait", note_and_wait)
    return entries


@pytest.mark.parametrize("connect", ["multi-master"], indirect=True)
def test_precedence_does_not_drive_a_writer_to_another_node(db, waiting_writes, monkeypatch):
    monkeypatch.setattr("pynori.client.writes.patience_ms", lambda router: 10)
    db.put("seats/1", {"sold": 1})
    assert db.collection("Seats").increment("seats/1", sold=1) == {"sold": 2}
    assert [entry.has_waited.done() for entry in waiting_writes] == [True, True]
    assert not any(node.has_failed for node in db.backend.router.nodes)


@pytest.mark.parametrize("connect", ["multi-master"], indirect=True)
def test_an_impatient_write_takes_an_earlier_one_of_its_document_along(db, waiting_writes, monkeypatch):
    monkeypatch.setattr("pynori.client.writes.patience_ms", lambda router: 10 if waiting_writes else HOUR_MS)
    monkeypatch.setattr("pynori.queries.serializable.COMMIT_MS", HOUR_MS)
    with pynori.open(db.backend.location) as patient, ThreadPoolExecutor(1) as other:
        earlier = other.submit(patient.put, "seats/1", {"order": 1})
        wait_until(lambda: waiting_writes)
        db.put("seats/1", {"order": 2})
        earlier.result()
    assert db.get("seats/1") == {"order": 2}


@pytest.mark.parametrize("connect", ["multi-master", "sharded", "strong shards"], indirect=True)
def test_a_patient_writer_lets_a_transaction_win(db, monkeypatch):
    monkeypatch.setattr(limits, "PRECEDENCE_REPLICATED_MS_MAX", 0)
    monkeypatch.setattr(precedence, "DURATION_MS_MIN", limits.PRECEDENCE_MS_MAX)
    writes = []

    def function(session):
        session.where("Seats").count()
        writes.append(other.submit(db.collection("Seats").put, {}))
        wait(writes, timeout=0.3 if len(writes) > precedence.LOSSES_BEFORE_REQUEST else None)

    with ThreadPoolExecutor(1) as other:
        db.transaction(function)
    assert len(db.collection("Seats")) == len(writes) == precedence.LOSSES_BEFORE_REQUEST + 1


@pytest.mark.parametrize("connect", ["sharded", "strong shards"], indirect=True)
def test_a_commit_on_shards_notices_one_that_has_only_locked(db, nodes, monkeypatch):
    """Both commits have their locks before either is confirmed, and neither writes before both are."""
    both = asyncio.Barrier(2)
    confirm = ShardedCommit._confirm

    async def confirm_together(commit, *arguments):
        await both.wait()
        monkeypatch.setattr(ShardedCommit, "_confirm", confirm)
        try:
            await confirm(commit, *arguments)
        finally:
            await both.wait()

    def take_seat(id):
        with pynori.open(db.backend.location) as own:
            own.transaction(lambda session: session.put({"number": session.where("Seats").count()}, id=id))

    async def start_together(commit, write):
        """A survey would wait for the locks of the other commit."""

        async def write_together(confirmation):
            await both.wait()
            monkeypatch.setattr(ShardedCommit, "_run_round", run_round)
            return await write(confirmation)

        return await run_round(commit, write_together)

    run_round = ShardedCommit._run_round
    monkeypatch.setattr(ShardedCommit, "_run_round", start_together)
    monkeypatch.setattr(ShardedCommit, "_confirm", confirm_together)
    ids = [Db(nodes[0], db.backend.name).id_in(shard, "seats/") for shard in range(2)]
    with ThreadPoolExecutor(2) as callers:
        list(callers.map(take_seat, ids))
    assert sorted(db.get(id)["number"] for id in ids) == [0, 1]
