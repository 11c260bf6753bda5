"""A copy of a node does not take its place, a re-formed node does not end a live cluster, and nodes may move.

A clone is a server that starts on a copy of a node's data directory. `pynori cluster detach` makes it independent,
and `pynori cluster reform` turns a stopped node into a cluster of its own.
"""

import asyncio
import shutil

import pytest
from click.testing import CliRunner

from pynori import limits
from pynori.cli.main import cli
from pynori.cluster.model import topology
from pynori.cluster.recovery import folder_marks
from pynori.cluster.state.identity import identify
from pynori.cluster.state.removal_notices import RemovalNotices
from pynori.errors import CannotStart
from pynori.security.key_ring import is_encrypted
from pynori.server.services.addresses import Addresses
from tests.backup.test_tasks import ask
from tests.cluster.cluster_of_nodes import Node, make_leader, run
from tests.security.test_encrypted_server import MASTER
from tests.system.recovery.test_slips import keys_of_problems
from tests.system.recovery.test_together import DB, command, create, stored
from tests.waiting import until


@pytest.fixture(autouse=True)
def quick(monkeypatch):
    monkeypatch.setattr(limits, "PEER_RETRY_MS_MAX", 200)


async def offline(*words, code=0):
    """Run a `pynori cluster` subcommand that works on a data directory. Assert its exit code and return its output."""
    result = await asyncio.to_thread(CliRunner().invoke, cli, ["cluster", *map(str, words)])
    assert result.exit_code == code, result.output or repr(result.exception)
    return result.output


async def clone_of(node, nodes, directory):
    """Copy a node's files into `directory` while it is briefly stopped, and return an unstarted node on the copy."""
    await node.stop()
    shutil.copytree(node.directory, directory)
    await node.start()
    await until(lambda: not any(other.state.away() for other in nodes) and node.state.leader_tag)
    return Node(directory, {})


async def with_a_document(cluster):
    """Start three nodes that all have the document "first" in the database `db`, and return them."""
    nodes = await cluster.of(3)
    await create(nodes[0], "ABC")
    await ask(nodes[0], "PUT", f"{DB}/docs?id=first", {}, 201)
    await until(lambda: all(stored(node, "first") for node in nodes))
    return nodes


def have_their_addresses(nodes):
    """Return whether every node knows the current URLs of all and reaches them."""
    urls = {node.state.node_tag: node.server.url for node in nodes}
    return all(topology.urls(node.state.topology) == urls and not node.state.away() for node in nodes)


def test_a_clone_asks_a_slow_original_again(tmp_path, monkeypatch):
    async def steps(cluster):
        _, _, c = nodes = await with_a_document(cluster)
        clone, asked_urls = await clone_of(c, nodes, tmp_path / "clone"), []

        async def miss_the_first_response(url, tls, hello=None):
            asked_urls.append(url)
            if len(asked_urls) > 1:
                return await identify(url, tls, hello)
            await asyncio.sleep(limits.NODE_QUESTION_MS / 1_000)
            return None

        monkeypatch.setattr("pynori.server.services.addresses.identify", miss_the_first_response)
        with pytest.raises(CannotStart, match="copy of that of node C"):
            await clone.start()

    run(tmp_path, steps)


def test_a_clone_starts_only_when_it_is_detached(tmp_path):
    async def steps(cluster):
        a, _, c = nodes = await with_a_document(cluster)
        task = {"Name": "nightly", "FullBackupFrequency": "0 3 1 1 *", "LocalSettings": {"FolderPath": str(tmp_path)}}
        await ask(c, "POST", f"{DB}/admin/periodic-backup", task)
        clone = await clone_of(c, nodes, tmp_path / "clone")
        with pytest.raises(CannotStart, match=r"copy of that of node C.*cluster detach"):
            await clone.start()
        assert "clone/C" in keys_of_problems(c)
        assert "tasks that are disabled: db/nightly" in await offline("detach", clone.directory)
        with pytest.raises(CannotStart):
            await clone.start()

        await offline("detach", clone.directory, "--yes")
        cluster.nodes.append(await clone.start())
        await until(lambda: stored(clone, "first"))
        detached = clone.server.databases.find("db")
        await until(lambda: not detached.replication.lineage.is_recovering)
        assert detached.database.id != c.server.databases.find("db").database.id
        assert not (clone.directory / "Databases/db/detached").exists()
        await ask(clone, "DELETE", f"{DB}/docs?id=first", None, 204)
        await create(clone, "C", "trial")
        assert clone.state.topology_id != a.state.topology_id and clone.state.server_id != c.state.server_id
        assert clone.state.records.shared("db")["PeriodicBackups"][0]["Disabled"]
        assert not clone.server.databases.find("db").replication.outgoing
        assert have_their_addresses(nodes) and all(stored(node, "first") for node in nodes)

    run(tmp_path, steps)


def test_a_clone_that_cannot_ask_its_original_is_refused_by_the_others(tmp_path, monkeypatch):
    async def unreachable(self, url):
        return False

    monkeypatch.setattr(Addresses, "_has_this_node", unreachable)
    monkeypatch.setattr(limits, "CHANNEL_SILENCE_MS", 3_000)

    async def steps(cluster):
        a, b, c = nodes = await with_a_document(cluster)
        clone = await clone_of(c, nodes, tmp_path / "clone")
        cluster.nodes.append(await clone.start())
        await until(lambda: stored(clone, "first"))
        await ask(clone, "DELETE", f"{DB}/docs?id=first", None, 204)
        await until(lambda: all("clone/C" in keys_of_problems(node) for node in (a, b)), 30)
        assert have_their_addresses(nodes) and all(stored(node, "first") for node in nodes)

    run(tmp_path, steps)


def test_an_original_does_not_run_beside_a_clone_that_has_taken_its_place(tmp_path):
    """It would acknowledge writes that nobody takes from it. Once the clone is stopped, the writes of both are kept."""

    async def steps(cluster):
        a, b, c = nodes = await with_a_document(cluster)
        await c.stop()
        clone = Node(shutil.copytree(c.directory, tmp_path / "clone"), {})
        cluster.nodes.append(await clone.start())
        await until(lambda: have_their_addresses([a, b, clone]) and stored(clone, "first"))
        await ask(clone, "PUT", f"{DB}/docs?id=of-the-clone", {}, 201)
        await until(lambda: stored(a, "of-the-clone"))
        with pytest.raises(CannotStart, match=f"node C is running at {clone.server.url}"):
            await c.start()
        assert "clone/C" in keys_of_problems(clone)

        await cluster.stop(clone)
        await c.start()
        await until(lambda: stored(c, "first"))
        await ask(c, "PUT", f"{DB}/docs?id=of-the-original", {}, 201)
        await until(lambda: all(stored(node, id) for node in nodes for id in ("of-the-clone", "of-the-original")))
        await until(lambda: have_their_addresses(nodes))

    run(tmp_path, steps)


def test_a_node_that_is_re_formed_beside_a_majority_does_not_end_it(tmp_path):
    async def steps(cluster):
        a, b, c = await with_a_document(cluster)
        await c.stop()
        await until(lambda: a.state.leader_tag in ("A", "B"))
        assert "node A, B responds" in await offline("reform", c.directory, "--yes", code=1)
        await offline("reform", c.directory, "--yes", "--force")
        await c.start()
        await until(lambda: all("split-cluster/C" in keys_of_problems(node) for node in (a, b)), 30)
        await a.stop()
        await until(lambda: not (b.state.driver.is_leader or b.state.driver.hears_leader))
        await b.stop()
        await b.start()
        await until(lambda: b.state.rivals() == ["C"])  # without a leader, and without node A
        await a.start()
        await until(lambda: a.state.rivals() == ["C"] and b.state.leader_tag)
        await create(b, "AB", "later")
        await until(lambda: stored(a, "first") and stored(b, "first"))
        await cluster.stop(c)
        await a.server.nodes.remove("C", force=True)
        await asyncio.gather(a.stop(), cluster.stop(b))
        await a.start()
        assert not a.state.has_run_on  # a rival that was removed does not count

    run(tmp_path, steps)


def test_a_node_that_cannot_vote_or_was_removed_without_a_hand_over_is_reported(tmp_path, monkeypatch):
    async def steps(cluster):
        a, b, c = await with_a_document(cluster)
        with monkeypatch.context() as patch:
            patch.setattr(type(c.state), "can_vote", property(lambda state: state is not c.state))
            await until(lambda: a.state.leader_tag and not a.state.away())
            assert "1 cannot vote; one more failure stops decisions" in await command(a, "cluster", "status")
        await c.stop()
        await until(lambda: a.state.leader_tag in ("A", "B") and a.state.away() == ["C"])
        await a.server.nodes.remove("C", force=True)
        await c.start()
        await until(lambda: "removed" in keys_of_problems(c))
        await a.server.nodes.remove("B")
        await until(lambda: b.state.is_passive)
        assert "removed" not in keys_of_problems(b)

    run(tmp_path, steps)


def test_a_node_that_starts_beside_a_re_formed_one_follows_the_peer_that_has_run_on(tmp_path):
    async def steps(cluster):
        a, b, c = await cluster.of(3)
        await asyncio.gather(a.stop(), c.stop())
        await offline("reform", c.directory, "--yes", "--force")
        b.state._notices._patience_s = 120  # alone, it would give up after that
        await c.start()
        await a.start()
        await until(lambda: a.state.rivals() == ["C"] and a.state.leader_tag)

    run(tmp_path, steps)


def test_without_a_leader_a_notice_of_removal_is_believed_only_if_no_majority_is_left():
    voters = {1, 2, 3}
    notices = RemovalNotices(patience_s=2)
    assert not notices.believes(3, 0, voters, {1}, now=0)
    assert not notices.believes(3, 0, voters, {1, 2}, now=10)
    assert notices.believes(3, 0, voters, {1, 3}, now=11)
    notices = RemovalNotices(patience_s=2)
    assert not notices.believes(3, 0, voters, voters, now=0)
    assert notices.believes(2, 0, voters, voters, now=0)


def test_a_detachment_that_is_interrupted_leaves_no_database_with_the_id_of_its_original(tmp_path, monkeypatch):
    def interrupted(folder):
        raise KeyboardInterrupt

    async def steps(cluster):
        node = await cluster.add()
        await create(node, "A")
        before = node.state.topology_id
        await node.stop()
        monkeypatch.setattr(folder_marks, "mark_as_detached", interrupted)
        await asyncio.to_thread(CliRunner().invoke, cli, ["cluster", "detach", str(node.directory), "--yes"])
        await node.start()
        assert node.state.topology_id == before

    run(tmp_path, steps)


def test_a_removed_node_keeps_its_last_state(tmp_path, certificates):
    """If the removal was a mistake, the cluster can be re-formed from the folder System.removed."""

    async def steps(cluster):
        a, b = await cluster.of(2)
        await create(a, "AB")
        await ask(b, "PUT", f"{DB}/cmpxchg?key=k&index=0", {"Object": 1})
        await asyncio.gather(a.stop(), b.stop())
        await offline("reform", a.directory, "--yes")
        await a.start()
        await b.start()
        await until(lambda: b.state.is_passive)
        assert "lost-state" not in keys_of_problems(b)
        await cluster.stop(a)
        await b.stop()
        (key := tmp_path / "master.key").write_text(MASTER.text())
        secured = Node(
            shutil.copytree(b.directory, tmp_path / "secured"), certificates.settings | {"master_key_path": key}
        )
        await secured.start()
        await secured.stop()
        assert is_encrypted(secured.directory / "System.removed")
        shutil.rmtree(b.directory / "System")
        (b.directory / "System.removed").rename(b.directory / "System")
        await offline("reform", b.directory, "--yes")
        await b.start()
        assert b.state.compare_exchange.get("db", "k") is not None

    run(tmp_path, steps)


def test_two_nodes_swap_their_addresses(tmp_path):
    async def steps(cluster):
        a, b, c = nodes = await with_a_document(cluster)
        await asyncio.gather(b.stop(), c.stop())
        b.port, c.port = c.port, b.port
        await asyncio.gather(b.start(), c.start())
        await until(lambda: have_their_addresses(nodes), 30)
        await ask(a, "PUT", f"{DB}/docs?id=second", {}, 201)
        await until(lambda: all(stored(node, "second") for node in nodes), 30)

    run(tmp_path, steps)


@pytest.mark.parametrize("is_leader_told", (True, False))
def test_all_nodes_move_and_find_each_other_by_a_seed_or_a_command(tmp_path, is_leader_told):
    """A leader that is not told of the last node learns its address from the node that is."""

    async def steps(cluster):
        a, b, c = nodes = await with_a_document(cluster)
        await asyncio.gather(*(node.stop() for node in nodes))
        a.port = b.port = c.port = 0
        await a.start()
        b.settings = {"seed_nodes": (a.server.url,)}
        await asyncio.gather(b.start(), c.start())
        await until(lambda: "B" not in a.state.away())
        leader, follower = (a, b) if is_leader_told else (b, a)
        await make_leader(leader, [follower])
        assert "node C is at" in await command(a, "cluster", "locate", c.server.url)
        await until(lambda: have_their_addresses(nodes), 30)
        stranger = await cluster.add()
        assert "does not belong" in await command(a, "cluster", "locate", stranger.server.url, code=1)

    run(tmp_path, steps)
