"""What a transaction guarantees on every kind of database, and what shards lack."""

from concurrent.futures import ThreadPoolExecutor, wait

import pytest

from pynori import limits
from pynori.api import precedence
from pynori.documents.guards import PrecedenceRequest
from tests.api.serial_histories import find_anomalies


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


@pytest.mark.parametrize("connect", ["cluster"], indirect=True)
def test_precedence_does_not_drive_a_writer_to_another_node(db, monkeypatch):
    hour_ms = 3_600_000
    monkeypatch.setattr(limits, "PRECEDENCE_MS_MAX", hour_ms)
    assert len(db.backend.router.nodes) == 3
    first_node = db.put("seats/1", {}).change_vector[0]
    monkeypatch.setattr("pynori.client.writes.patience_ms", lambda router: 10)
    assert db.backend.take_precedence(PrecedenceRequest(hour_ms, 0, reads_everything=True))
    assert db.put("seats/2", {}).change_vector[0] == first_node


@pytest.mark.parametrize("connect", ["cluster"], indirect=True)
def test_a_patient_writer_lets_a_transaction_of_a_replicated_database_win(db, monkeypatch):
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


@pytest.mark.parametrize("connect", ["cluster"], indirect=True)
def test_scripts_of_a_replicated_database_do_not_queue_behind_a_transaction(db, monkeypatch):
    hour_ms = 3_600_000
    monkeypatch.setattr(limits, "PRECEDENCE_MS_MAX", hour_ms)
    monkeypatch.setattr(limits, "PRECEDENCE_REPLICATED_MS_MAX", hour_ms)
    monkeypatch.setattr("pynori.client.writes.patience_ms", lambda router: 10)
    first_node = db.put("seats/1", {}).change_vector[0]
    assert db.backend.take_precedence(PrecedenceRequest(hour_ms, 0, read_ids=["seats/1"]))
    seat = db.collection("Seats").increment("seats/1", sold=1)
    assert [entry[0] for entry in seat.change_vector.split(", ")] == [first_node]


@pytest.mark.parametrize("connect", ["sharded"], indirect=True)
def test_a_transaction_on_shards_goes_on_without_precedence(db):
    reads = []

    def function(session):
        reads.append(session.get("Seats", 1))
        with ThreadPoolExecutor(1) as other:
            if len(reads) < 6:
                other.submit(db.put, "seats/1", {}).result()

    db.transaction(function)
    assert len(reads) == 6
