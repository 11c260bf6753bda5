"""Under a clock that a test has set to the future, the background deletes no document that has not really expired."""

import sys
import time
from datetime import UTC, datetime
from types import SimpleNamespace

from freezegun import freeze_time

from pynori.runtime.time import clock

FUTURE = "2999-01-01"


def put_lease(db):
    leases = db.collection("Leases", unique=["holder"])
    leases.put({"holder": "ada", "uses": 0}, id=1, ttl=3_600)
    return leases


def test_no_sweep_deletes_by_a_frozen_future(memory):
    leases = put_lease(memory)
    with freeze_time(FUTURE):
        parts = memory.backend.parts()
        parts.on_loop(parts.delete_expired)
    assert 1 in leases


def test_a_write_takes_the_id_and_the_value_of_a_document_that_the_test_has_let_expire(memory):
    leases = put_lease(memory)
    with freeze_time(FUTURE):
        leases.insert({"holder": "ada", "uses": 7}, id=1)
    assert leases[1]["uses"] == 7


def test_deletions_use_the_real_time_of_time_machine(monkeypatch):
    """That package patches the built-in class, and offers the real time through its `escape_hatch`."""
    travelled = SimpleNamespace(now=lambda zone: datetime(2999, 1, 1, tzinfo=UTC), fromtimestamp=datetime.fromtimestamp)
    monkeypatch.setattr(clock, "Builtin", SimpleNamespace(DATETIME=travelled))
    monkeypatch.setattr(clock.SystemClock, "now", lambda self: travelled.now(UTC))
    monkeypatch.setitem(sys.modules, "time_machine", SimpleNamespace(escape_hatch=SimpleNamespace(time=time)))
    assert clock.DeletionClock().now() <= datetime.now(UTC)
