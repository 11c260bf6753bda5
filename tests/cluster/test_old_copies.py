"""A node that starts from an old copy of its folder loses no write, brings no deletion back, and breaks no vote."""

from __future__ import annotations

import asyncio
import itertools
import os
import shutil
import stat
from pathlib import Path

import pytest

from pynori import limits
from pynori.cluster.recovery import folder_marks, high_water
from pynori.cluster.recovery.folder_marks import Origin, read_mark, write_mark
from pynori.cluster.recovery.high_water import HighWater
from pynori.documents.database import Database
from pynori.errors import PynoriError
from pynori.runtime.reporting.problems import Severity
from pynori.server import health
from pynori.server.databases.positions import reader_ahead_of
from pynori.server.parts.replication import verify_members
from tests.cluster.cluster_of_nodes import Cluster, Node, run
from tests.core.carrying import append, attach, increment, values_of
from tests.waiting import until

USER = b'{"Name":"Ada","@metadata":{"@collection":"Users"}}'
QUICK = {"election_timeout_ms": 300, "disk_free_warn_percent": 0}  # tests count problems, whatever the disk holds


def database(node: Node, name: str = "db") -> Database:
    return node.server.databases.find(name).database


def ids(node: Node, name: str = "db") -> set[str]:
    try:
        return {item.id for item in database(node, name).items_since(0) if item.kind != "TOMBSTONE"}
    except PynoriError:
        return {"not open"}


def told(node: Node) -> list[Severity]:
    found = node.state.recovery.problems() + node.server.databases.problems()
    return [each.severity for each in found if each.key == "old-copy"]


async def put(node: Node, *written: str, name: str = "db") -> set[str]:
    await asyncio.gather(*(database(node, name).put(id, USER) for id in written))
    return set(written)


async def group(cluster: Cluster, count: int = 3) -> list[Node]:
    nodes = await cluster.of(count)
    await nodes[0].server.databases.create({"DatabaseName": "db"}, count)
    await until(lambda: all(ids(node) == set() for node in nodes))
    return nodes


async def settled(nodes: list[Node], wanted: set[str]) -> None:
    await until(lambda: all(ids(node) == wanted for node in nodes))
    await until(lambda: len({database(node).change_vector for node in nodes}) == 1)


async def start(cluster: Cluster, *nodes: Node) -> None:
    for node in nodes:
        cluster.nodes.append(await node.start())


async def take_copy(cluster: Cluster, node: Node) -> Path:
    open_count = len(node.server.databases.open_databases())
    await cluster.stop(node)
    copy = Path(shutil.copytree(node.directory, node.directory.with_name("copy")))
    await start(cluster, node)
    await until(lambda: len(node.server.databases.open_databases()) == open_count)  # one may wait for a witness
    return copy


async def put_back(cluster: Cluster, node: Node, copy: Path) -> None:
    await cluster.stop(node)
    shutil.rmtree(node.directory)
    copy.rename(node.directory)


async def are_equal(node: Node) -> bool:
    local = node.server.databases.find("db").replication.side
    report, unreached = await verify_members(node.state, "db", local, False, None)
    return not (report.differences or unreached)


@pytest.mark.parametrize("is_alone", (True, False))
def test_writes_before_and_after_are_kept_and_deletions_stay(tmp_path: Path, is_alone: bool) -> None:
    """Also when it takes writes before it reaches anybody, and the tombstones are gone."""

    async def steps(cluster: Cluster) -> None:
        a, b, c = nodes = await group(cluster)
        kept = await put(c, "counted", "kept")
        await database(c).extend(increment("counted", "n", 100), attach("kept", "gone", b"x"))
        await settled(nodes, kept | await put(a, "deleted"))
        copy, old_id = await take_copy(cluster, c), database(c).id
        kept |= await put(c, *(f"old/{n}" for n in range(20)))
        await database(c).extend(increment("counted", "n", 50), append("counted", "heat", 1, 2))
        await database(a).delete("kept")
        await database(a).delete("deleted")
        await settled(nodes, (kept := kept - {"kept"} | await put(a, "last")))
        for node in (a, b):
            await until(lambda node=node: database(node).tombstones.etag_max >= database(node).last_etag)
            await database(node).tombstones.purge()
        assert not database(a).statistics().tombstones
        await a.state.compare_exchange.put("db", "key", 0, b"1")
        await put_back(cluster, c, copy)
        for node in (a, b) if is_alone else ():
            await cluster.stop(node)
        await start(cluster, c)
        assert database(c).id != old_id and Severity.ERROR in told(c)
        kept |= await put(c, *(f"new/{n}" for n in range(5)))
        await database(c).extend(increment("counted", "n", 5_000), append("counted", "heat", 3))
        await start(cluster, *((a, b) if is_alone else ()))
        await settled(nodes, kept)
        await until(lambda: told(c) == [Severity.HINT] and c.state.compare_exchange.get("db", "key"))
        for node in nodes:
            values = values_of(database(node).snapshot())
            assert values["COUNTER counted"] == {"n": 5_150} and "ATTACHMENT kept" not in values
        assert await are_equal(c) and c.state.driver.failure is None
        await until(lambda: all(health.full(node.server)["status"] == "healthy" for node in nodes))

    run(tmp_path, steps, **QUICK)


def test_a_key_is_not_given_out_twice(tmp_path: Path) -> None:
    """The copy does not vote while the only other node that has an entry is down, unless an operator says so."""

    async def steps(cluster: Cluster) -> None:
        a, b, c = await group(cluster)
        copy = await take_copy(cluster, c)
        await cluster.stop(b)
        await until(lambda: a.state.leader_tag in ("A", "C"))
        assert (await a.state.compare_exchange.put("db", "key", 0, b"1")).successful
        await cluster.stop(a)
        await put_back(cluster, c, copy)
        await start(cluster, c, b)
        await cluster.stop(c)
        await start(cluster, c)  # the doubt outlasts a restart
        await asyncio.sleep(1.5)
        assert not b.state.leader_tag and c.state.recovery.problems()
        await start(cluster, a)
        await until(lambda: b.state.leader_tag and not c.state.recovery.problems())
        assert not (await b.state.compare_exchange.put("db", "key", 0, b"2")).successful

    run(tmp_path, steps, **QUICK)


def test_a_starting_point_that_a_client_gives_makes_no_member_an_old_copy(tmp_path: Path) -> None:
    async def steps(cluster: Cluster) -> None:
        a, b = await group(cluster, 2)
        options = {"Name": "s", "Query": "from Users", "ChangeVector": f"B:999-{database(b).id}"}
        await a.server.databases.find("db").subscriptions.create(options)
        assert not reader_ahead_of(database(b), a.state)

    run(tmp_path, steps, **QUICK)


def test_an_operator_lets_a_copy_vote(tmp_path: Path) -> None:
    async def steps(cluster: Cluster) -> None:
        a, _, c = await cluster.of(3)
        copy = await take_copy(cluster, c)
        await cluster.stop(a)
        await put_back(cluster, c, copy)
        await start(cluster, c)
        assert c.state.driver.resume_voting() and not c.state.driver.resume_voting()
        await until(lambda: c.state.leader_tag in ("B", "C"))

    run(tmp_path, steps, **QUICK)


def test_restarts_and_reboots_keep_the_ids(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A node that restarts alone writes at once; a cluster whose machines all boot finds a leader and its databases."""

    async def steps(cluster: Cluster) -> None:
        nodes = await group(cluster)
        await settled(nodes, written := await put(nodes[0], "first"))
        before = [database(node).id for node in nodes]
        for node in nodes:
            await cluster.stop(node)
        await start(cluster, nodes[0])
        written |= await put(nodes[0], "alone")
        await cluster.stop(nodes[0])
        monkeypatch.setattr(folder_marks, "boot_id", lambda folder: "another boot")
        await start(cluster, *nodes)
        await settled(nodes, written)
        await until(lambda: all(node.state.leader_tag and not told(node) for node in nodes))
        assert [database(node).id for node in nodes] == before

    run(tmp_path, steps, **QUICK)


def test_a_reboot_that_nobody_vouches_for_ends_with_a_new_id_and_waits_to_vote(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def steps(cluster: Cluster) -> None:
        a, b, c = await group(cluster)
        await settled([a, b, c], written := await put(c, "first"))
        old_id = database(c).id
        await cluster.stop(c)
        await cluster.stop(a)
        monkeypatch.setattr(folder_marks, "boot_id", lambda folder: "another boot")
        monkeypatch.setattr(limits, "REBOOT_PEERS_WAIT_MS", 100)
        await start(cluster, c)
        await until(lambda: ids(c) == written)
        assert c.state.recovery.resume_voting()
        await until(lambda: ids(c) == written and c.state.leader_tag and told(c) == [Severity.HINT])
        assert database(c).id != old_id

    run(tmp_path, steps, **QUICK)


async def roll_back(cluster: Cluster, node: Node, copy: Path) -> None:
    """As a file system does it: the marks fit the files."""
    await put_back(cluster, node, copy)
    for mark in node.directory.rglob(folder_marks.RECORD):
        write_mark(mark.parent, read_mark(mark.parent).group)


@pytest.mark.parametrize("is_new_container", (False, True))
def test_a_rollback_without_a_reboot_while_all_others_are_silent(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_new_container: bool
) -> None:
    """Both histories of a counter and of a series are kept, and no id is given out again."""

    async def write(node: Node, delta: int, time: int) -> set[str]:
        await database(node).extend(increment("counted", "n", delta), append("counted", "heat", time))
        made, given = await database(node).put("users/", USER), await database(node).next_hilo("users", 0, None, "/", 0)
        return {made.id} | await put(node, f"{given.prefix}{given.low}-{given.server_tag}")

    async def steps(cluster: Cluster) -> None:
        a, b = nodes = await group(cluster, 2)
        written = await put(b, "counted") | await write(b, 1, 1) | {"Raven/Hilo/users"}
        await settled(nodes, written)
        copy = await take_copy(cluster, b)
        await settled(nodes, written := written | await write(b, 20, 2))
        await a.state.compare_exchange.put("db", "key", 0, b"1")
        await until(lambda: b.state.compare_exchange.get("db", "key"))
        await cluster.stop(a)
        await roll_back(cluster, b, copy)
        if is_new_container:
            monkeypatch.setattr(HighWater, "read", lambda _: None)
            monkeypatch.setattr(limits, "REBOOT_PEERS_WAIT_MS", 100)
        await start(cluster, b)
        await until(lambda: "counted" in ids(b))
        assert b.state.driver.guard.is_active != is_new_container
        later = await write(b, 300, 3)
        assert not later & written
        await start(cluster, a)
        await settled(nodes, written | later)
        for node in nodes:
            values = values_of(database(node).snapshot())
            assert values["COUNTER counted"] == {"n": 321} and sum(map(len, values["SEGMENT counted"]["heat"])) == 2 * 3
        await until(lambda: database(b).id_tag == "B")

    run(tmp_path, steps, **QUICK)


def test_new_owners_and_a_new_container_beside_a_dead_node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """As Kubernetes starts pods with `fsGroup`: the two that are left vote at once, and keep their ids."""

    async def steps(cluster: Cluster) -> None:
        a, b, _ = nodes = await group(cluster)
        await settled(nodes, written := await put(a, "first"))
        before = [database(node).id for node in (a, b)]
        for node in nodes:
            await cluster.stop(node)
            for path in node.directory.rglob("*"):
                os.chown(path, -1, os.getegid())
                path.chmod(path.stat().st_mode | stat.S_IWGRP)
        monkeypatch.setattr(HighWater, "read", lambda _: None)
        await start(cluster, a, b)
        assert not told(a) and not told(b)
        await settled([a, b], written)
        await until(lambda: a.state.leader_tag in ("A", "B"))
        assert [database(node).id for node in (a, b)] == before

    run(tmp_path, steps, **QUICK)


@pytest.mark.parametrize("lost_count", (0, 1, 9))
def test_a_copy_that_no_mark_gives_away_is_found_by_its_links(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, lost_count: int
) -> None:
    """As after the rollback of a machine's memory: its new documents are kept, also if it sent some to nobody."""
    monkeypatch.setattr(HighWater, "read", lambda _: 0)

    async def steps(cluster: Cluster) -> None:
        a, b = nodes = await group(cluster, 2)
        await settled(nodes, written := await put(b, "first"))
        copy = await take_copy(cluster, b)
        await settled(nodes, written := written | await put(b, "old/1", "old/2"))
        await roll_back(cluster, b, copy)
        await cluster.stop(a)
        await start(cluster, b)
        written |= await put(b, *(f"new/{n}" for n in range(9)))
        b.server.databases.find("db").replication.lineage.publish(database(b).last_etag - 9 + lost_count)
        await start(cluster, a)
        await settled(nodes, written)

    run(tmp_path, steps, **QUICK)


def test_databases_that_are_newer_than_the_copy_are_fed(tmp_path: Path) -> None:
    """One that took the name of a deleted one gets none of its documents."""

    async def steps(cluster: Cluster) -> None:
        a, _, c = nodes = await group(cluster)
        await settled(nodes, await put(c, "of the deleted one"))
        copy = await take_copy(cluster, c)
        await a.server.databases.delete(["db"], hard=True)
        await a.server.databases.pending_deletes(["db"], 10)
        for name in ("db", "other"):
            await a.server.databases.create({"DatabaseName": name}, 3)
            await put(a, name, name=name)
        await until(lambda: not a.state.tables["creating"])
        await put_back(cluster, c, copy)
        await start(cluster, c)
        await until(lambda: all(ids(node, name) == {name} for node in nodes for name in ("db", "other")))

    run(tmp_path, steps, **QUICK)


def test_marks(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A folder that was moved is the same; a copy is not, also when it is written over the files in place."""
    folder, copy = tmp_path / "db", tmp_path / "copy"
    folder.mkdir()
    assert read_mark(folder).origin is Origin.SAME
    write_mark(folder, "group")
    folder = folder.rename(tmp_path / "moved")
    assert read_mark(folder) == folder_marks.FolderMark(Origin.SAME, "group")
    shutil.copytree(folder, copy)
    assert read_mark(copy).origin is Origin.COPIED
    for path in folder.iterdir():
        path.chmod(0o660)
    assert read_mark(folder).origin is Origin.SAME
    write_mark(folder)
    with monkeypatch.context() as rebooted:
        rebooted.setattr(folder_marks, "boot_id", lambda folder: "another boot")
        assert (read_mark(folder).origin, read_mark(copy).origin) == (Origin.REBOOTED, Origin.COPIED)
    shutil.copytree(copy, folder, dirs_exist_ok=True)
    assert read_mark(folder).origin is Origin.COPIED
    write_mark(folder, is_old=True)
    assert read_mark(folder).origin is Origin.COPIED
    with monkeypatch.context() as power_cut:
        power_cut.setattr(folder_marks, "boot_id", lambda folder: "another boot")
        next(folder.glob("origin.seal.*")).unlink()
        assert read_mark(folder).origin is Origin.COPIED
    (folder / folder_marks.RECORD).write_bytes(b"")
    assert read_mark(folder).origin is Origin.REBOOTED


def test_a_high_water_mark_outlasts_another_one_in_its_slot(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Without it, a node that has merely restarted would wait for a witness, as in a new container."""
    with (tmp_path / "shared").open("w+b") as shared:
        monkeypatch.setattr(high_water, "_descriptor", shared.fileno)
        monkeypatch.setattr(high_water, "_SLOTS", 64)
        own = HighWater(Path("/data"), "group")
        assert own.read() is None
        for number, offset in enumerate(own._offsets):
            others = (HighWater(Path("/data"), str(owner)) for owner in itertools.count())
            rival = next(other for other in others if set(other._offsets) & set(own._offsets) == {offset})
            own.note(number)
            rival.note(100)
            assert (own.read(), rival.read()) == (number, 100)
