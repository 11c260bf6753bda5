"""The official Python client with a group of three real nodes, over which it takes turns."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest
from ravendb import DocumentStore
from ravendb.documents.indexes.definitions import IndexDefinition
from ravendb.documents.operations.indexes import DeleteIndexOperation, PutIndexesOperation
from ravendb.http.misc import ReadBalanceBehavior
from ravendb.serverwide.database_record import DatabaseRecord
from ravendb.serverwide.operations.common import CreateDatabaseOperation

from tests.servers import RestartableServer, stop_all
from tests.waiting import wait_until

ROUNDS = int(os.environ.get("PYNORI_GROUP_ROUNDS", "10"))


@pytest.fixture
def store(tmp_path: Path) -> Iterator[DocumentStore]:
    """A store over a database with an instance on each of three processes."""
    started = [RestartableServer(tmp_path / name).start() for name in ("a", "b", "c")]
    try:
        for joining in started[1:]:
            started[0].ask("PUT", f"/admin/cluster/node?url={joining.url}")
        wait_until(
            lambda: len(started[2].ask("GET", "/cluster/topology")["Topology"]["Members"]) == 3, ignore=(OSError,)
        )
        with DocumentStore([server.url for server in started], "db") as store:
            store.conventions.read_balance_behavior = ReadBalanceBehavior.ROUND_ROBIN
            store.initialize()
            store.maintenance.server.send(CreateDatabaseOperation(DatabaseRecord("db"), 3))
            yield store
    finally:
        codes = stop_all(started)
    assert codes == [0, 0, 0]


def test_an_index_is_there_at_every_member(store: DocumentStore) -> None:
    """An index that one member has just taken is queried at each of them, again and again, and is never missing."""
    with store.open_session() as session:
        session.store({"name": "ada"}, "users/1")
        session.save_changes()
    for number in range(ROUNDS):
        index = IndexDefinition()
        index.name = f"Users/{number}"
        index.maps = {"from u in docs select new { u.name }"}
        store.maintenance.send(PutIndexesOperation(index))
        for _ in range(3):
            with store.open_session() as session:
                list(session.query_index(index.name))
        if number:
            store.maintenance.send(DeleteIndexOperation(f"Users/{number - 1}"))
