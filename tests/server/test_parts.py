"""Parts of an open database follow its record, whoever has changed it, and close with the database."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from pynori.parts.part import Part
from pynori.server.server import Server
from tests.cluster.cluster_of_nodes import Cluster, run
from tests.waiting import until

WithServer = Callable[..., None]


def test_indexes_follow_the_record_on_every_node(tmp_path: Path) -> None:
    """An index that one node defines is built, changed and deleted on the others, which are open meanwhile."""

    async def steps(cluster: Cluster) -> None:
        nodes = await cluster.of(2)
        await nodes[0].server.databases.create({"DatabaseName": "db"}, 2)
        here, there = (node.server.databases.find("db").indexes for node in nodes)
        await here.put({"Name": "Names", "Maps": ["from u in docs.Users select new { u.Name }"]})
        await until(lambda: there.get("Names") is not None)
        await here.set_disabled("Names", True)
        await until(lambda: there.find("Names").state == "Disabled")
        await here.delete("Names")
        await until(lambda: there.get("Names") is None)

    run(tmp_path, steps)


def test_parts_close_in_reverse(with_server: WithServer) -> None:
    """A part may rely on those that opened before it until it has closed itself."""

    async def steps(server: Server) -> None:
        await server.databases.create({"DatabaseName": "db"}, 1)
        opened = server.databases.find("db")
        parts = [opened.indexes, opened.transactions, opened.replication, opened.operations]
        closed: list[Part] = []

        def noted(part: Part) -> Callable[[], Awaitable[None]]:
            close = part.close

            async def note() -> None:
                await close()
                closed.append(part)

            return note

        for part in parts:
            part.close = noted(part)  # type: ignore[method-assign]
        await server.databases.set_disabled("db", True)
        assert closed == parts[::-1]

    with_server(steps, True)


def test_a_later_database_of_the_same_name_is_not_followed(
    with_server: WithServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The record of a database that has taken the name changes nothing in the one that is still open."""

    async def steps(server: Server) -> None:
        await server.databases.create({"DatabaseName": "db"}, 1)
        opened = server.databases.find("db")
        record = opened.record
        record["ConflictSolverConfig"] = {"ResolveToLatest": True}
        monkeypatch.setattr(server.state.records, "get", lambda name: record)
        topology = record["Topology"]
        record["Topology"] = {**topology, "DatabaseTopologyIdBase64": "another"}
        opened.follow()
        assert not opened.replication.resolver.rules.to_latest
        record["Topology"] = topology
        opened.follow()
        assert opened.replication.resolver.rules.to_latest

    with_server(steps, True)
