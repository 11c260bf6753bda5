"""A real server process for the official clients' tests, and a new database for each test."""

import uuid
from collections.abc import Iterator

import pytest
from ravendb import DocumentStore
from ravendb.serverwide.database_record import DatabaseRecord
from ravendb.serverwide.operations.common import CreateDatabaseOperation, DeleteDatabaseOperation

from pynori.drill.launcher import LaunchedServer, find_damage
from tests.servers import ANY_PORT_URL, ROOT, STOP_SECONDS_MAX


@pytest.fixture(scope="package")
def server_url(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Yield the URL of a server process. After the last test it must stop cleanly and leave sound files."""
    folder = tmp_path_factory.mktemp("server")
    with LaunchedServer(
        "--url", ANY_PORT_URL, "--data-dir", folder, "--compare-exchange-expiry", "1", cwd=ROOT
    ) as server:
        yield server.url
        assert server.stop(STOP_SECONDS_MAX) == 0
    assert find_damage(folder) is None


@pytest.fixture
def store(server_url: str) -> Iterator[DocumentStore]:
    """Yield an initialized store of the official Python client with a database of its own."""
    database = f"test-{uuid.uuid4().hex[:12]}"
    with DocumentStore(server_url, database) as store:
        store.initialize()
        store.maintenance.server.send(CreateDatabaseOperation(DatabaseRecord(database)))
        yield store
        store.maintenance.server.send(DeleteDatabaseOperation(database, hard_delete=True))
