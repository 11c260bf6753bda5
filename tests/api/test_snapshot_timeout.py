"""A read that gets no snapshot waits for as long as its timeout says. The waiting is on a simulated clock."""

import pytest

import pynori
from pynori import errors, limits
from pynori.api import queries
from pynori.api.querying import one_moment

TEXT = "from Orders"


@pytest.fixture
def pauses_ms(monkeypatch):
    """Return the list of a read's pauses, which take no real time."""
    pauses = []
    monkeypatch.setattr(one_moment, "sleep", pauses.append)
    monkeypatch.setattr(one_moment, "pause_ms", lambda attempt: 7_000)
    monkeypatch.setattr(one_moment, "_now_ms", lambda: sum(pauses))
    return pauses


def read_around_a_write(db):
    """Run two queries with a write between them, which takes a held snapshot."""
    moment = one_moment.OneMoment(db.connected.backend, is_latest=False)
    query = queries.request(TEXT, {}, db.connected.options)

    def read():
        moment.ask(TEXT, query)
        db.collection("Orders").put({})
        return moment.ask(TEXT, query)

    return moment.run(read)


def test_a_read_gives_up_at_its_timeout_while_all_snapshots_are_in_use(db, pauses_ms, monkeypatch):
    monkeypatch.setattr(limits, "QUERY_SNAPSHOTS_MAX", 0)
    with pytest.raises(errors.RequestTimeout, match=r"timeout of 60 seconds.*QUERY_SNAPSHOTS_MAX"):
        read_around_a_write(db)
    assert sum(pauses_ms) == 60_000


def test_a_read_goes_on_when_a_snapshot_becomes_free(db, monkeypatch):
    monkeypatch.setattr(limits, "QUERY_SNAPSHOTS_MAX", 0)
    monkeypatch.setattr(one_moment, "sleep", lambda _: monkeypatch.setattr(limits, "QUERY_SNAPSHOTS_MAX", 1))
    assert b'"TotalResults":1' in read_around_a_write(db)


def test_a_read_that_loses_each_snapshot_gives_up_at_its_timeout(pauses_ms, monkeypatch):
    with pynori.open("mem://", timeout=100) as db:
        monkeypatch.setattr(db.connected.backend, "hold_moment", lambda *_: "unknown")
        with pytest.raises(errors.RequestTimeout, match=r"timeout of 100 seconds.*not held by this node"):
            read_around_a_write(db)
    assert sum(pauses_ms) == 100_000
