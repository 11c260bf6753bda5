"""Replacing, repairing and spreading meet encryption, locks, writes under way, and nodes or databases that are down."""

import asyncio
import contextlib
import itertools
import threading

import pytest
from click.testing import CliRunner

from pynori import limits
from pynori.cli import maintenance
from pynori.cli.main import cli
from pynori.http.handlers import maintenance as handlers
from tests.backup.test_tasks import ask
from tests.cluster.cluster_of_nodes import Node, roles, run
from tests.secured import HOSTS
from tests.security.test_encrypted_server import KEY, MASTER
from tests.waiting import until

DB = "/databases/db"


@pytest.fixture(autouse=True)
def quick(monkeypatch):
    monkeypatch.setattr(limits, "REPORT_MS", 100)


async def command(node, *words, code=0, env=None):
    result = await asyncio.to_thread(CliRunner(env=env).invoke, cli, [*words, "--url", node.server.url])
    assert result.exit_code == code, result.output or repr(result.exception)
    return result.output


async def create(node, tags, name="db", **record):
    await node.server.databases.create({"DatabaseName": name, "Topology": {"Members": list(tags)}, **record}, len(tags))


def stored(node, id, name="db"):
    opened, _ = node.server.databases.look_up(name)
    return opened is not None and opened.database.get(id) is not None


async def lose(cluster, node, witness):
    """Returns an empty node."""
    await cluster.stop(node)
    await until(lambda: node.state.node_tag in witness.state.away())
    cluster.nodes.append(await Node(node.directory.with_suffix(".new"), node.settings).start())
    return cluster.nodes[-1]


def test_a_node_without_the_key_repairs_replaces_and_spreads_an_encrypted_database(tmp_path, certificates):
    (key := tmp_path / "master.key").write_text(MASTER.text())
    env = {
        "PYNORI_CLIENT_CERTIFICATE": str(certificates.server_path),
        "PYNORI_CLIENT_AUTHORITY": str(certificates.authority_path),
    }

    async def steps(cluster):
        a, b, c = await cluster.of(3)
        (renewed := tmp_path / "renewed.pem").write_bytes(certificates.client("node", hosts=HOSTS).pem())
        serving = a.server.tls.credential
        assert "would switch" in await command(a, "certificate", "replace", str(renewed), "--dry-run", env=env)
        assert a.server.tls.credential is serving
        await b.server.databases.keys.put("db", KEY)
        await create(b, "BC", Encrypted=True, LockMode="PreventDeletesError")
        await b.server.databases.find("db").database.put("a", b"{}")
        before = b.server.databases.find("db").database.id
        await command(b, "database", "repair", "DB", "B", env=env)
        assert stored(b, "a") and b.server.databases.find("db").database.id != before

        new = await lose(cluster, c, a)
        bare = await cluster.add(master_key_path=None)
        assert "master key" in await command(a, "cluster", "replace", "C", bare.server.url, env=env, code=1)
        assert "C" in roles(a, "Members")
        await command(a, "cluster", "replace", "C", new.server.url, env=env)
        assert stored(new, "a") and not a.server.databases.keys.ring().names()
        await command(a, "cluster", "spread", "--without", "B", env=env)
        assert stored(a, "a") and sorted(a.topology()["Members"]) == ["A", "C"]

    run(tmp_path, steps, master_key_path=key, **certificates.settings)


def test_a_repair_loses_no_acknowledged_write_and_needs_a_sound_member(tmp_path):
    async def write(node, written):
        for number in itertools.count():
            with contextlib.suppress(AssertionError):
                await ask(node, "PUT", f"{DB}/docs?id={node.port}/{number}", {}, 201)
                written.append(f"{node.port}/{number}")
            await asyncio.sleep(0.002)

    async def steps(cluster):
        a, b, c = await cluster.of(3)
        await create(a, "ABC")
        await command(a, "database", "pause-replication", "db", "--node", "C")
        await until(lambda: all("PausedReplication" in each.topology() for each in (b, c)))
        await ask(c, "PUT", f"{DB}/docs?id=own", {}, 201)
        assert "add --force" in await command(a, "database", "repair", "db", "C", code=1)
        assert stored(c, "own")
        await command(a, "database", "resume-replication", "db")

        await cluster.stop(a)
        await until(lambda: b.state.leader_tag in ("B", "C") and stored(b, "own"))
        written = ["own"]
        writers = [asyncio.create_task(write(each, written)) for each in (b, c, c)]
        await command(b, "database", "repair", "db", "C")
        for each in writers:
            each.cancel()
        await until(lambda: all(stored(node, id) for node in (b, c) for id in written))
        assert b.topology()["ReplicationFactor"] == 3

        await create(b, "AB", "pair")
        assert "no other member" in await command(b, "database", "repair", "pair", "B", "--force", code=1)

    run(tmp_path, steps)


def test_a_copy_that_has_not_begun_does_not_stand_for_a_lost_database(tmp_path):
    async def steps(cluster):
        a, _, _, d, e = await cluster.of(5)
        await create(a, "DE")
        await create(a, "ADE", "kept")
        await ask(a, "PUT", "/databases/kept/docs?id=a", {}, 201)
        new_d, new_e = await lose(cluster, d, a), await lose(cluster, e, a)

        def is_missed():
            leaders = [each for each in cluster.nodes[:3] if each.state.driver.is_leader]
            return any(each.server.supervision.health()["E"]["Status"] == "NotSeen" for each in leaders)

        await until(is_missed)
        said = await command(a, "cluster", "replace", "D", new_d.server.url, code=8)
        assert "db is not done: no node that has it responds" in said and stored(new_d, "a", "kept")
        assert "only complete copy of db." in await command(a, "cluster", "replace", "E", new_e.server.url, code=1)
        await command(a, "cluster", "replace", "E", new_e.server.url, "--force")
        assert stored(new_e, "a", "kept")

    run(tmp_path, steps)


def test_a_new_node_with_seeds_replaces_a_lost_one(tmp_path):
    """At the old address, as a pod of a StatefulSet does, and at a new one."""

    async def steps(cluster):
        a, b, c = await cluster.of(3)
        await create(a, "ABC")
        await ask(a, "PUT", f"{DB}/docs?id=a", {}, 201)
        for old, tag, port, new_tag in ((c, "C", c.port, "C"), (b, "B", 0, "D")):
            await cluster.stop(old)
            await until(lambda tag=tag: tag in a.state.away())
            new = Node(tmp_path / f"new-{tag}", {"seed_nodes": (a.server.url,)})
            new.port = port
            cluster.nodes.append(await new.start())
            assert f"node {new_tag} is at" in await command(a, "cluster", "replace", tag, new.server.url)
            assert stored(new, "a")
        assert sorted(roles(a, "Members")) == sorted(a.topology()["Members"]) == ["A", "C", "D"]

    run(tmp_path, steps)


def test_a_spread_names_what_cannot_move_and_its_node_stays(tmp_path, monkeypatch):
    monkeypatch.setattr(maintenance, "STALL_MS", 2_000)

    async def steps(cluster):
        a, b = await cluster.of(2)
        for name in ("db", "off", "broken"):
            await create(a, "B", name)
        await a.server.databases.set_disabled("off", True)
        await b.server.databases.set_disabled("broken", True)
        (b.directory / "Databases/broken").rename(tmp_path / "aside")
        await b.server.databases.set_disabled("broken", False)
        said = await command(a, "cluster", "spread", "--without", "B", code=8)
        assert "off is not done: it is disabled" in said and "broken is not done" in said and "db is not" not in said
        assert "only complete copy of broken" in await command(a, "cluster", "remove", "B", code=1)

    run(tmp_path, steps)


def test_journals_finish_their_move_when_the_client_goes(tmp_path, monkeypatch):
    begun, may_end, move = threading.Event(), threading.Event(), handlers.move_journals
    monkeypatch.setattr(handlers, "move_journals", lambda *given: (begun.set(), may_end.wait(), move(*given)))

    async def steps(cluster):
        (node,) = await cluster.of(1)
        await create(node, "A")
        await ask(node, "PUT", f"{DB}/docs?id=a", {}, 201)
        _, client = await asyncio.open_connection("127.0.0.1", node.port)
        client.write(f"PUT {DB}/admin/journals?folder={tmp_path} HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n".encode())
        await until(begun.is_set)
        (task,) = (each for each in asyncio.all_tasks() if "put_journals" in _awaited(each.get_coro()))
        task.cancel()
        await asyncio.wait([task])
        is_closed = not stored(node, "a")
        may_end.set()
        client.close()
        await until(lambda: stored(node, "a"))
        assert is_closed and (node.directory / "Databases/db/journals").is_symlink()

    run(tmp_path, steps)


def _awaited(coroutine):
    return [coroutine.__name__, *_awaited(coroutine.cr_await)] if asyncio.iscoroutine(coroutine) else []
