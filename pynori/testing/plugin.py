"""The fixtures that pytest finds wherever Pynori is installed. Nothing more is imported until a test asks for one."""

from __future__ import annotations

import os
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

import pytest

import pynori

if TYPE_CHECKING:
    from pynori.testing.server import LocalServer


@pytest.fixture
def pynori_db() -> Iterator[pynori.Database]:
    """An empty in-memory Pynori database, created for each test."""
    with pynori.open("mem://") as database:
        yield database


@pytest.fixture
def pynori_async_db(pynori_db: pynori.Database) -> pynori.AsyncDatabase:
    """The database of `pynori_db` for asyncio. It works on the event loop of any plugin."""
    return pynori.AsyncDatabase(pynori_db)


@pytest.fixture(scope="session")
def pynori_secured() -> bool:
    """Whether `pynori_server` uses TLS with client certificates. Override it in conftest.py to return True."""
    return False


@pytest.fixture(scope="session")
def pynori_server(pynori_secured: bool) -> Iterator[LocalServer]:
    """An in-memory Pynori server in the test process, shared by all tests. `url` is its address."""
    from pynori.testing.server import LocalServer

    with LocalServer(pynori_secured) as server:
        yield server


@pytest.fixture
def pynori_url(pynori_server: LocalServer) -> Iterator[str]:
    """The URL of an empty database on `pynori_server`, created for each test. Pass it to `pynori.open`."""
    with pynori_server.database() as name, pytest.MonkeyPatch.context() as patch:
        if pynori_server.certificate and pynori_server.authority:
            patch.setenv("PYNORI_CLIENT_CERTIFICATE", pynori_server.certificate)
            patch.setenv("PYNORI_CLIENT_AUTHORITY", pynori_server.authority)
            patch.delenv("PYNORI_CLIENT_CERTIFICATE_KEY", raising=False)
            patch.delenv("PYNORI_CLIENT_TOKEN", raising=False)
        yield f"{pynori_server.url}/{name}"


@pytest.fixture
def pynori_store(pynori_url: str) -> Iterator[Any]:
    """An initialized `ravendb.DocumentStore` for the database of `pynori_url`."""
    try:
        from ravendb import DocumentStore
    except ImportError:
        pytest.fail("the fixture pynori_store needs RavenDB's client: pip install ravendb", pytrace=False)
    url, _, name = pynori_url.rpartition("/")
    with DocumentStore(url, name) as store:
        store.conventions.disable_topology_cache = True
        if url.startswith("https"):
            store.certificate_pem_path = os.environ.get("PYNORI_CLIENT_CERTIFICATE")
            store.trust_store_path = os.environ.get("PYNORI_CLIENT_AUTHORITY")
        store.initialize()
        yield store
