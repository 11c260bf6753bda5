"""Tests the replication interface of `Database`: outgoing and incoming batches, and how conflicts affect other
calls.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable
from contextlib import closing
from typing import Any

import pytest

from pynori.documents.counters import CounterAction, counter_command, counter_value
from pynori.documents.database import Database, DatabaseOptions
from pynori.documents.kinds import Kind
from pynori.documents.patch import PatchCommand, PatchScript
from pynori.documents.series.commands import Entry, SeriesChange
from pynori.documents.series.reads import Series
from pynori.errors import ConcurrencyError, DocumentConflict, InvalidArgument

Body = Callable[[Database, Database], Awaitable[None]]


def with_two(body: Body) -> None:
    """Run the coroutine function `body` with two in-memory instances, and close them afterwards."""

    async def run() -> None:
        instances = [
            await Database.create(None, "replicated", DatabaseOptions(in_memory=True, node_tag=tag)) for tag in "AB"
        ]
        try:
            await body(instances[0], instances[1])
        finally:
            for database in instances:
                await database.close()

    asyncio.run(run())


async def pull(receiver: Database, sender: Database) -> Any:
    """Replicate the sender's changes since the last pull to the receiver, and return the result of applying them."""
    since = receiver.position(f"replication/{sender.id}")
    sent = sender.outgoing(since, receiver.change_vector, 1000, 1 << 20)
    return await receiver.apply(sent.frame, sender.id, sent.last_etag, sent.vector if sent.ended else "")


async def conflict(a: Database, b: Database) -> None:
    await a.put("users/1", b'{"Name":"John","@metadata":{"@collection":"Users"}}')
    await b.put("users/1", b'{"Name":"Doe","@metadata":{"@collection":"Users"}}')
    await pull(a, b)
    await pull(b, a)


def test_batches_and_positions() -> None:
    """What came is told, positions go on, what is known is skipped, and a wrong frame is refused whole."""

    async def body(a: Database, b: Database) -> None:
        await a.put("users/1", b'{"Name":"x","@metadata":{"@collection":"Users"}}')
        applied = await pull(b, a)
        assert (applied.stored, applied.ignored, applied.conflicts) == (1, 0, [])
        assert b.position(f"replication/{a.id}") == 1 and b.collections() == {"Users": 1}
        assert b.change_vector == f"A:1-{a.id}, B:1-{b.id}"
        assert a.outgoing(0, b.change_vector, 100, 1000).skipped == 1
        with pytest.raises(InvalidArgument):
            b.apply(b"nonsense", a.id, 5, "")
        with pytest.raises(InvalidArgument):
            b.apply(a.outgoing(0, "", 1, 1).frame, a.id, 5, "nonsense")
        with pytest.raises(InvalidArgument):
            a.outgoing(0, "nonsense", 1, 1)
        assert b.position(f"replication/{a.id}") == 1

    with_two(body)


def test_conflicts_are_named_counted_and_resolved() -> None:
    """Reads say that there is a conflict, with its id, etag and vectors; a resolution ends it on both."""

    async def body(a: Database, b: Database) -> None:
        await a.put("users/1", b'{"Name":"John","@metadata":{"@collection":"Users"}}')
        await b.put("users/1", b'{"Name":"Doe","@metadata":{"@collection":"Users"}}')
        assert (await pull(a, b)).conflicts == ["users/1"]
        await pull(b, a)
        for database in (a, b):
            assert database.conflict_count == 1 and database.conflicted("", 10) == ["users/1"]
            statistics = database.statistics()
            assert (statistics.documents, statistics.conflicts, statistics.versions) == (0, 1, 2)
            versions = database.conflicts("users/1")
            for read in (database.get, database.head, lambda id, of=database: of.load([id])):
                with pytest.raises(DocumentConflict) as caught:
                    read("users/1")
                assert caught.value.body_fields() == {
                    "DocId": "users/1", "LargestEtag": max(version.etag for version in versions)
                }  # fmt: skip
                assert caught.value.status == 409 and versions[0].change_vector in str(caught.value)
        merged = b'{"Name":"John Doe","@metadata":{"@collection":"Users"}}'
        with pytest.raises(ConcurrencyError):
            await a.resolve("users/1", merged, [versions[0].change_vector])
        result = await a.resolve("users/1", merged, [version.change_vector for version in versions])
        assert result.flags == "HasRevisions, Resolved"
        await pull(b, a)
        for database in (a, b):
            document = database.get("users/1")
            assert (
                document is not None
                and document.flags == result.flags
                and document.change_vector == result.change_vector
            )
            assert json.loads(document.json)["Name"] == "John Doe" and database.conflict_count == 0

    with_two(body)


def test_patches_of_a_document_in_conflict_are_refused() -> None:
    """A script cannot see several versions; nor may `load` say that such a document is missing; HiLo goes on."""

    async def body(a: Database, b: Database) -> None:
        await conflict(a, b)
        script = PatchScript("this.Name = 'patched'")
        with pytest.raises(DocumentConflict):
            await a.prepare([PatchCommand("users/1", script)])
        await a.put("users/2", b"{}")
        loading = PatchScript("this.Found = load('users/1') === null")
        with pytest.raises(DocumentConflict):
            await a.prepare([PatchCommand("users/2", loading)])
        document = a.get("users/2")
        assert document is not None and "Found" not in json.loads(document.json)
        with pytest.raises(DocumentConflict):
            await a.put("users/1", b"{}", "")
        assert (await a.next_hilo("users", 32, None, "/", 0)).high == 32
        assert (await b.next_hilo("users", 64, None, "/", 0)).high == 64
        await pull(a, b)
        assert (await a.next_hilo("users", 32, None, "/", 32)).low == 65

    with_two(body)


def test_the_space_report_tells_of_versions() -> None:
    """They are counted with the collection that each belongs to."""

    async def body(a: Database, b: Database) -> None:
        await conflict(a, b)
        (users,) = a.space(collections=True).collections
        assert (users["name"], users["documents"], users["versions"]) == ("Users", 0, 2)
        assert "2 versions in conflict" in "\n".join(a.space(collections=True).lines())

    with_two(body)


@pytest.mark.parametrize("mover_pulls_first", [False, True])
def test_a_move_to_another_collection_keeps_concurrent_increments_and_entries(mover_pulls_first: bool) -> None:
    async def add(database: Database, counter: str, times: range) -> None:
        change = SeriesChange("users/1", "Heat")
        change.append([Entry(time, (1,)) for time in times])
        await database.extend(counter_command("users/1", [(CounterAction.INCREMENT, counter, 1)]), change.command())

    async def body(a: Database, b: Database) -> None:
        await b.put("users/1", b'{"@metadata":{"@collection":"Users"}}')
        await add(b, "old", range(0, 3_000, 2))
        await pull(a, b)
        await add(b, "old", range(1, 3_000, 2))  # This splits the segments that the move writes again.
        await add(b, "new", range(3_000, 3_010))
        before = a.head("users/1")
        assert before is not None
        moved = b'{"@metadata":{"@collection":"People","@former-collections":["Users"]}}'
        await a.put("users/1", moved, before.change_vector)
        if mover_pulls_first:
            await pull(a, b)
        await pull(b, a)
        await pull(a, b)
        for database in (a, b):
            assert database.collections() == {"People": 1}
            with closing(database.snapshot()) as snapshot:
                assert [counter_value(snapshot, "users/1", name) for name in ("old", "new")] == [2, 1]
                assert sum(len(chunk.tags) for chunk in Series(snapshot, "users/1", "Heat").chunks()) == 3_010
                for kind in (Kind.COUNTER, Kind.SEGMENT):
                    assert {row.collection for row in snapshot.extensions(kind, "users/1")} == {"People"}

    with_two(body)
