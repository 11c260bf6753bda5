"""ETL follows what the server does to documents by itself: expiration, archival and the resolution of conflicts."""

import pytest

from tests.waiting import wait_until

PAST = "2020-01-01T00:00:00.0000000Z"


@pytest.fixture
def rows(db, sqlite):
    sqlite.execute("CREATE TABLE t (id text, n integer)")
    db.define_sql(sqlite.url, "loadTot({ n: getMetadata(this)['@archived'] ? -this.N : this.N })", "t")
    return lambda: dict(sqlite.execute("SELECT id, n FROM t"))


def test_expiration_and_archival(db, rows):
    for id, field in (("a", "@expires"), ("b", "@archive-at")):
        db.call("PUT", "/docs", {"N": 1, "@metadata": {"@collection": "Orders", field: PAST}}, id=id)
    wait_until(lambda: rows() == {"a": 1, "b": 1})
    db.call("POST", "/admin/expiration/config", {"DeleteFrequencyInSec": 1})
    db.call("POST", "/admin/data-archival/config", {"ArchiveFrequencyInSec": 1})
    wait_until(lambda: rows() == {"b": -1})
    db.delete("b")
    wait_until(lambda: rows() == {})


def test_resolved_conflicts(db, new_db, rows):
    def solve(to_latest):
        db.client.call("POST", f"/admin/replication/conflicts/solver?name={db.name}", {"ResolveToLatest": to_latest})

    solve(False)
    other = new_db()
    db.put_all({id: {"N": 1} for id in ("changed", "deleted", "moved")})
    other.put_all({id: {"N": 2} for id in ("changed", "deleted")})
    other.delete("deleted")
    other.put_all({"moved": {"N": 2}, "kept": {"N": 2}}, "Archive")
    db.put("kept", N=1)
    wait_until(lambda: len(rows()) == 4)
    string = {"Type": "Raven", "Name": "c", "Database": db.name, "TopologyDiscoveryUrls": [db.server_url]}
    other.call("PUT", "/admin/connection-strings", string)
    other.call("POST", "/admin/tasks/external-replication", {"Watcher": {"ConnectionStringName": "c"}})
    wait_until(lambda: db.call("GET", "/stats")["CountOfDocumentsConflicts"] == 4)
    db.put("later", N=3)  # the position passes the conflicts
    db.settle()
    assert rows().items() >= {"changed": 1, "deleted": 1, "later": 3}.items()
    solve(True)
    wait_until(lambda: db.call("GET", "/stats")["CountOfDocumentsConflicts"] == 0)
    db.settle()
    assert rows() == {"changed": 2, "kept": 1, "later": 3}
