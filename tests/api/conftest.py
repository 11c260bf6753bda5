"""A database of each kind, for tests of what is the same everywhere."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from pynori_core.tools import check

import pynori
from pynori import limits
from pynori.parts.runner import Host
from pynori.server.tasks.responsible import ClusterHost
from pynori.testing.server import LocalServer


@pytest.fixture(autouse=True)
def own_cache(tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path_factory.mktemp("cache")))


@pytest.fixture
def late_first_sweep(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let a whole interval pass before the first sweep of expired documents, which could race with a test's writes."""
    for host in (Host, ClusterHost):
        monkeypatch.setattr(host, "catch_up_ms", 3_600_000)


@pytest.fixture
def many_indexes(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let each of the many questions of a random test have value indexes of its own."""
    monkeypatch.setattr(limits, "VALUE_INDEXES_MAX", 1_000)


@pytest.fixture(scope="module")
def server() -> Iterator[LocalServer]:
    with LocalServer() as server:
        yield server


@pytest.fixture
def url(server: LocalServer) -> Iterator[str]:
    """The address of an empty database."""
    with server.database() as name:
        yield f"{server.url}/{name}"


@pytest.fixture
def memory() -> Iterator[pynori.Database]:
    with pynori.open("mem://") as database:
        yield database


@pytest.fixture(params=["memory", "joined", "server"])
def db(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[pynori.Database]:
    if request.param == "joined":
        with pynori.open(tmp_path / "db"), pynori.open(tmp_path / "db") as database:
            yield database
        assert check(tmp_path / "db") == []
    else:
        with pynori.open("mem://" if request.param == "memory" else request.getfixturevalue("url")) as database:
            yield database


@pytest.fixture
def requests_of(monkeypatch: pytest.MonkeyPatch):
    """Returns a list that receives the route of each later request of a database."""

    def record(db: pynori.Database) -> list[str]:
        routes = []
        exchange = db.backend.router.exchange

        def noted(node, call, *arguments, **keywords):
            routes.append(call.path.partition("?")[0].removeprefix(f"/databases/{db.name}/"))
            return exchange(node, call, *arguments, **keywords)

        monkeypatch.setattr(db.backend.router, "exchange", noted)
        return routes

    return record
