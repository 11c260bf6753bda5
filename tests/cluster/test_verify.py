"""`pynori database verify` names exactly the items in which the members differ, and repairs them."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

import pytest
from click.testing import CliRunner, Result
from pynori_core.documents import Batch
from pynori_core.tools import digest_row

from pynori import limits
from pynori.cli import cluster as cluster_command
from pynori.cli import database as database_command
from pynori.cli.check import check_of_database
from pynori.documents.export.frames import add_items, frame_item
from pynori.documents.kinds import Kind
from pynori.documents.revisions import RevisionRule, RevisionRules
from pynori.replication import rows
from pynori.replication.sides import RemoteSide
from tests.cluster.cluster_of_nodes import Cluster, Node, run
from tests.cluster.test_old_copies import QUICK, database, group, ids, put, settled
from tests.core.carrying import attach, one_of_each, values_of
from tests.waiting import until


async def verify(node: Node, *words: str) -> Result:
    arguments = ["verify", "db", "--url", node.server.url, *words]
    return await asyncio.to_thread(CliRunner().invoke, database_command.command, arguments)


async def plant(node: Node, id: str, like: str) -> None:
    """Give one member a document that it does not send, because the others are to make it of a transaction."""
    snapshot = database(node).snapshot()
    head = snapshot.newest(like)
    _, ticks, body = digest_row(snapshot, head.etag)
    snapshot.close()
    vector = f"RAFT:99-{node.state.records.group_id('db')}"
    add_items(batch := Batch(), [frame_item(1, id, b"", body, vector, "Users", ticks, flags=1)])
    await database(node).apply_batch(batch)


def test_equal_members_send_little_while_they_are_written_to(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    sizes: list[int] = []
    take = RemoteSide.take
    monkeypatch.setattr(RemoteSide, "take", lambda side, kind, data: (sizes.append(len(data)), take(side, kind, data)))

    async def steps(cluster: Cluster) -> None:
        a, b, _ = nodes = await group(cluster)
        written = await put(a, *(f"users/{n}" for n in range(300)))
        await database(a).extend(*one_of_each("users/1"))
        await settled(nodes, written)
        done = await verify(b)
        assert done.exit_code == 0 and "are equal" in done.output and sum(sizes) < 200, done.output
        comparing = asyncio.create_task(verify(b, "--json"))
        while not comparing.done():
            await put(a, "users/2", f"users/{database(a).last_etag}")
        assert json.loads(comparing.result().stdout)["Differences"] == []

    run(tmp_path, steps, **QUICK)


def test_differences_are_named_and_repaired(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "COMPARISON_PAGE_ITEMS", 2)

    async def steps(cluster: Cluster) -> None:
        a, b, c = nodes = await group(cluster)
        written = await put(c, "users/1", "users/2")
        await database(c).extend(*one_of_each("users/1"))
        await settled(nodes, written)
        await plant(c, "only here", like="users/2")
        # B loses the counters and the attachment of a document.
        snapshot = database(b).snapshot()
        lost = [each.etag for each in snapshot.heads_since(0, 99, True) if each.kind in ("COUNTER", "ATTACHMENT")]
        snapshot.close()
        await rows.repair(database(b), [rows.Repair(etag, f"A:1-{database(a).id}") for etag in lost])
        done = await verify(a)
        assert done.exit_code == 7 and "3 items differ" in done.output, done.output
        assert "Document only here  A: missing; B: missing; C: [" in done.output
        assert "Attachment users/1 'file'" in done.output and "Counter users/1 'likes'" in done.output
        done = await verify(a, "--repair")
        assert done.exit_code == 0 and "3 items were repaired" in done.output, done.output
        assert all(ids(node) == written | {"only here"} for node in nodes)
        assert values_of(database(a).snapshot()) == values_of(database(b).snapshot())

    run(tmp_path, steps, **QUICK)


@pytest.mark.parametrize("missing", ("keep", "delete"))
def test_the_operator_decides_on_what_may_have_been_deleted(tmp_path: Path, missing: str) -> None:
    async def steps(cluster: Cluster) -> None:
        a, b = nodes = await group(cluster, 2)
        await put(b, "deleted")
        await database(b).delete("deleted")
        await settled(nodes, written := await put(b, "users/1"))
        await until(lambda: database(a).tombstones.etag_max >= database(a).last_etag)
        assert await database(a).tombstones.purge()
        await plant(b, "doubtful", like="users/1")
        done = await verify(a, "--repair")
        assert done.exit_code == 7 and "--missing keep" in done.output and ids(a) == written, done.output
        assert (await verify(a, "--repair", "--missing", missing)).exit_code == 0
        assert ids(a) == ids(b) == written | ({"doubtful"} if missing == "keep" else set())

    run(tmp_path, steps, **QUICK)


def test_missing_revisions_are_copied(tmp_path: Path) -> None:
    """With the content of an attachment that only a revision still has."""

    async def steps(cluster: Cluster) -> None:
        a, b = nodes = await group(cluster, 2)
        await database(a).extend(RevisionRules(default=RevisionRule()).command())
        await database(b).extend(RevisionRules(default=RevisionRule(keep_count=1)).command())
        await put(a, "users/1")
        await database(a).extend(attach("users/1", "file", b"first"))
        await database(a).extend(attach("users/1", "file", b"second"))
        await settled(nodes, {"users/1"})
        await database(b).extend(RevisionRules(default=RevisionRule()).command())
        assert [database(node).extension_count(Kind.REVISION) for node in nodes] == [3, 1]
        assert (await verify(b, "--repair")).exit_code == 7
        done = await verify(b, "--repair", "--missing", "keep")
        assert done.exit_code == 0 and "2 items were repaired" in done.output, done.output
        assert [database(node).extension_count(Kind.REVISION) for node in nodes] == [3, 3]
        for node in nodes:
            folder = database(node).directory
            await cluster.stop(node)
            assert check_of_database(folder) == []

    run(tmp_path, steps, **QUICK)


def test_a_node_that_is_down_is_neither_compared_nor_spare(tmp_path: Path) -> None:
    async def status(node: Node) -> str:
        arguments = ["status", "--url", node.server.url]
        return (await asyncio.to_thread(CliRunner().invoke, cluster_command.command, arguments)).output

    async def steps(cluster: Cluster) -> None:
        a, b, c = await group(cluster)
        await until(lambda: not a.state.away())
        assert "3 members: 1 of them may fail" in await status(a)
        await cluster.stop(c)
        await until(lambda: a.state.away() == ["C"] and a.state.leader_tag in ("A", "B"))
        assert "1 not reached; one more failure stops decisions" in await status(a)
        done = await verify(a)
        assert done.exit_code == 7 and "node C was not compared" in done.output
        await cluster.stop(b)
        await until(lambda: a.state.away() == ["B", "C"])
        assert "2 not reached, so there is no majority" in await status(a)

    run(tmp_path, steps, **QUICK)
