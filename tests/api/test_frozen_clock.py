"""A clock that a test has set to the future deletes no document that has not really expired."""

import sys
import time
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest
from freezegun import freeze_time

import pynori
from pynori import Migration
from pynori.documents.wire import ExpiryResult
from pynori.errors import AlreadyExists, DuplicateValue
from pynori.runtime.time import clock

FUTURE = "2999-01-01"


def count_use(lease):
    lease["uses"] += 1


def put_lease(db):
    leases = db.collection("Leases", unique=["holder"])
    leases.put({"holder": "ada", "uses": 0}, id=1, ttl=3_600)
    return leases


def test_no_write_deletes_by_a_frozen_future(tmp_path):
    migrations = [Migration("count", "Leases", count_use)]
    with pynori.open(tmp_path) as db:
        leases = put_lease(db)
        with freeze_time(FUTURE):
            assert leases.get(1) is None
            assert db.migrate(migrations, dry_run=True)[0].changed_count == 1
            db.migrate(migrations)
            leases.increment(1, uses=1)
            assert leases.where(leases.fields.uses == 2).update(uses=3) == 1
            db.transaction(lambda session: session.get(leases, 1))
            with pytest.raises(AlreadyExists):
                leases.insert({}, id=1)
            with pytest.raises(DuplicateValue):
                leases.put({"holder": "ada"})
            assert leases.rename("Loans", full_ids=True) == 1
            parts = db.backend.parts()
            parts.on_loop(parts.delete_expired)
        assert db.get("leases/1") == {"holder": "ada", "uses": 3}


def test_a_client_that_has_to_decide_does_not_delete_by_a_frozen_future(memory, monkeypatch):
    leases = put_lease(memory)
    monkeypatch.setattr(type(memory.backend.operations), "expire", lambda self, ids: ExpiryResult([], None))
    with freeze_time(FUTURE):
        assert leases.migrate(count_use) == 1
    assert leases[1]["uses"] == 1


def test_deletions_use_the_real_time_of_time_machine(monkeypatch):
    """That package patches the built-in class, and offers the real time through its `escape_hatch`."""
    travelled = SimpleNamespace(now=lambda zone: datetime(2999, 1, 1, tzinfo=UTC), fromtimestamp=datetime.fromtimestamp)
    monkeypatch.setattr(clock, "Builtin", SimpleNamespace(DATETIME=travelled))
    monkeypatch.setattr(clock.SystemClock, "now", lambda self: travelled.now(UTC))
    monkeypatch.setitem(sys.modules, "time_machine", SimpleNamespace(escape_hatch=SimpleNamespace(time=time)))
    assert clock.DeletionClock().now() <= datetime.now(UTC)
