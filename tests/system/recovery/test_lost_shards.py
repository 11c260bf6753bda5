"""A replica that has lost its files counts for nothing: no key is given up until an operator says so."""

import asyncio
import contextlib
import shutil
import time

import pytest
from click.testing import CliRunner

import pynori.kv
from pynori.cli import exit_codes
from pynori.cli.main import cli
from pynori.cluster.consensus.vote_guard import UNCONFIRMED_TERMS
from pynori.cluster.model.keyvalue_terms import SHORT_GAP, term_after
from pynori.errors import HistoryGone, NoLeader, RequestTimeout, Unavailable
from pynori.server import health
from tests.system.keyvalue.in_process import KEYS, outcome_of, run, settled
from tests.system.recovery.test_together import command
from tests.system.scenarios.scenario import Refused
from tests.waiting import until


async def with_keys(cluster):
    """Start three nodes and store KEYS. Return the nodes once all have applied the same entries of all 16 shards."""
    nodes = await cluster.of(3)
    await nodes[0].put(KEYS)
    await settled(nodes[0])
    await until(lambda: all(len(node.replicas()) == 16 for node in nodes))
    await until(lambda: all(len(node.kv.table.started) == 16 for node in nodes))
    await until(lambda: len({tuple(status.applied for status in node.statuses()) for node in nodes}) == 1)
    return nodes


def move_shards_away(node):
    """Move a stopped node's shard files out of its data directory, and return their new path."""
    return shutil.move(node.directory / "Shards", node.directory.with_suffix(".shards"))


def connect(node):
    return pynori.kv.connect(f"127.0.0.1:{node.rpc_port}", timeout=60)


def token_of(namespace):
    return namespace.get_with_token("balance")[1]


def remember(node):
    """Use a namespace, and return a resume token, a version and a fencing token of it."""
    with connect(node) as kv:
        namespace = kv.namespace("app")
        version = namespace.put("balance", "100")
        with namespace.lock("lock") as lock:
            return token_of(namespace), version, lock.token


def check_that_nothing_repeats(node, resume_token, version, fencing_token):
    with connect(node) as kv:
        namespace = kv.namespace("app")
        with namespace.lock("lock") as lock:
            assert lock.token > fencing_token
        versions = [namespace.put("balance", "5") for _ in range(10)]
        assert version not in versions
        assert versions[-1].term < time.time() + 60  # or a further recovery would go back to an earlier term
        with pytest.raises(HistoryGone):
            namespace.watch(prefix="", resume_token=resume_token)
        with namespace.watch(prefix="", resume_token=token_of(namespace)) as changes:
            namespace.put("new", "1")
            assert next(changes).key == b"new"


def check_that_nothing_is_served(node):
    with pynori.kv.connect(f"127.0.0.1:{node.rpc_port}", timeout=60) as kv:
        unused = kv.namespace("unused")
        for write in (lambda: unused.put("key", "1"), unused.lock("lock").acquire, lambda: unused.lease(10)):
            with pytest.raises(Unavailable, match="lost its folder Shards"):
                write()
    with pynori.kv.connect(f"127.0.0.1:{node.rpc_port}", timeout=1) as kv, pytest.raises((NoLeader, RequestTimeout)):
        kv.namespace("app").get("balance", stale=True)


@pytest.mark.parametrize("was_revived", (False, True))
def test_a_single_server_without_files_waits_for_an_operator(tmp_path, was_revived):
    async def steps(cluster):
        node = await cluster.add()
        if was_revived:
            other = await cluster.join(node)
            await asyncio.to_thread(remember, node)
            await settled(node)
            await node.ask("DELETE", "/admin/cluster/node?nodeTag=B&force=true")
            await until(node.kv.table.revived)
            await cluster.stop(other)
        remembered = await asyncio.to_thread(remember, node)
        await cluster.stop(node)
        move_shards_away(node)
        for _ in range(2):
            await cluster.start(node)
            await until(lambda: "shards-lost-files" in node.problems())
            await cluster.stop(node)
        await cluster.start(node)
        assert health.ready(node.server)[0] == health.quick(node.server)[0] == 503
        await asyncio.to_thread(check_that_nothing_is_served, node)
        assert await node.ask("POST", "/admin/cluster/resume-voting") == {"WasAbstaining": True}
        await asyncio.to_thread(check_that_nothing_repeats, node, *remembered)
        assert not node.problems().keys() & {"shards-lost-files", "shards-disk"}

    run(tmp_path, steps)


def test_an_accepted_loss_ends_watches_and_repeats_no_token(tmp_path):
    async def steps(cluster):
        a, b, c = await with_keys(cluster)
        await asyncio.to_thread(remember, a)
        await cluster.stop(a)
        remembered = await asyncio.to_thread(remember, b)
        with await asyncio.to_thread(connect, b) as kv:
            changes = await asyncio.to_thread(kv.namespace("app").watch, "balance")
            await asyncio.gather(cluster.stop(b), cluster.stop(c))
            for node in (b, c):
                move_shards_away(node)
            await cluster.start(a, b, c)
            await until(lambda: all("shards-lost-files" in node.problems() for node in (b, c)))
            for node in (b, c):
                await node.ask("POST", "/admin/cluster/resume-voting")
            await a.state.driver.read_barrier()
            await asyncio.to_thread(check_that_nothing_repeats, a, *remembered)
            with pytest.raises(HistoryGone):
                await asyncio.to_thread(next, changes)

    run(tmp_path, steps)


def test_the_node_with_the_last_replicas_is_not_healthy_until_they_are_served(tmp_path):
    async def steps(cluster):
        a, b, c = nodes = await with_keys(cluster)
        for node in (b, c):
            await cluster.stop(node)
        for node in (b, c):
            move_shards_away(node)
        await cluster.start(b, c)
        await until(lambda: "shards-last-replica" in a.problems())
        await until(lambda: all("shards-lost-files" in node.problems() for node in (b, c)))
        assert health.full(a.server)["status"] == "unhealthy"
        assert {probe(node.server)[0] for node in nodes for probe in (health.ready, health.quick)} == {503}
        for node in (b, c):
            await node.ask("POST", "/admin/cluster/resume-voting")
        await until(lambda: all(health.ready(node.server)[0] == 200 for node in nodes))
        assert "shards-last-replica" not in a.problems() and await b.get(KEYS) == KEYS

    run(tmp_path, steps)


def test_a_loss_is_recorded_while_a_node_stays_down(tmp_path):
    async def steps(cluster):
        a, b, c = await with_keys(cluster)
        with await asyncio.to_thread(connect, a) as kv:
            _, resume_token = await asyncio.to_thread(kv.get_with_token, "key-0")
        for node in (c, a, b):
            await cluster.stop(node)
        for node in (a, b):
            move_shards_away(node)
        await cluster.start(a, b)
        await until(lambda: all("shards-lost-files" in node.problems() for node in (a, b)))
        for node in (b, a):
            assert await node.ask("POST", "/admin/cluster/resume-voting") == {"WasAbstaining": True}
        with await asyncio.to_thread(connect, a) as kv:
            assert (await asyncio.to_thread(kv.put, "key-0", "new")).term > 10**9
            with pytest.raises(HistoryGone, match="lost its majority"):
                await asyncio.to_thread(kv.watch, "key-0", resume_token=resume_token)

    run(tmp_path, steps)


def test_a_loss_that_the_cluster_cannot_record_is_reported(tmp_path):
    async def steps(cluster):
        a, b, c = await with_keys(cluster)
        for node in (c, b, a):
            await cluster.stop(node)
        move_shards_away(a)
        await cluster.start(a)
        await until(a.kv.shards_in_doubt)
        said = await command(a, "cluster", "resume-voting", code=exit_codes.PARTLY_DONE)
        assert "must read their keys again" in said

    run(tmp_path, steps)


@pytest.mark.parametrize("loses_files", (False, True))
def test_a_second_recovery_continues_above_the_terms_of_a_power_cut(tmp_path, loses_files):
    async def steps(cluster):
        a, b = await cluster.of(2)
        await asyncio.to_thread(remember, a)
        await settled(a)
        await a.ask("DELETE", "/admin/cluster/node?nodeTag=B&force=true")
        await until(a.kv.table.revived)
        await cluster.stop(b)
        c = await cluster.join(a)
        await until(lambda: len(a.kv.table.nodes) == 2)
        await settled(a)
        for node in (a, c):
            node.kv.hosting().host.guard_after_reboot()
            node.kv.hosting().host.trust_files()  # as an operator does after a power cut
        _, version, fencing_token = await asyncio.to_thread(remember, a)
        await until(lambda: all(entry["term"] >= version.term - SHORT_GAP for entry in a.kv.table.started.values()))
        if loses_files:
            await c.state.driver.read_barrier()
            for node in (a, c):
                await cluster.stop(node)
                move_shards_away(node)
            await cluster.start(a, c)
            await until(lambda: all("shards-lost-files" in node.problems() for node in (a, c)))
            for node in (a, c):
                await node.ask("POST", "/admin/cluster/resume-voting")
        else:
            await a.ask("DELETE", f"/admin/cluster/node?nodeTag={c.state.node_tag}&force=true")
            await cluster.stop(c)
            await until(lambda: all(term > version.term for term, _ in a.kv.table.revived().values()))
        assert (await asyncio.to_thread(remember, a))[2] > fencing_token

    run(tmp_path, steps)


@pytest.mark.parametrize(("node_count", "factor"), ((1, 3), (1, 1), (3, 3)))
def test_a_new_node_does_not_end_the_wait_for_lost_files(tmp_path, node_count, factor):
    async def steps(cluster):
        nodes = await cluster.of(node_count)
        first, losers = nodes[0], nodes[:2]
        await first.put(KEYS)
        await settled(first)
        for node in nodes:
            await node.state.driver.read_barrier()
        for node in nodes:
            await cluster.stop(node)
        for node in losers:
            move_shards_away(node)
        await cluster.start(*nodes)
        await until(lambda: all("shards-lost-files" in node.problems() for node in losers))
        new = await cluster.add(seed_nodes=(first.listener.address.host_and_port,))
        await until(lambda: first.kv.table.moving and new.kv.table.moving)

        reads = (outcome_of(lambda done, key=key: new.kv.store.get(key, done, 3_000)) for key in KEYS)
        await new.kv.wait_until_serving(30_000)
        outcomes = await asyncio.gather(*reads, return_exceptions=True)
        assert all(isinstance(outcome, NoLeader | RequestTimeout) for outcome in outcomes)
        assert all(len(node.kv.hosting().host.summary().lost) == 16 for node in losers)

        for node in losers:
            await node.ask("POST", "/admin/cluster/resume-voting")
        await new.put(later := dict.fromkeys(KEYS, b"later"))
        await settled(first)
        assert await first.get(KEYS) == later
        assert len(first.kv.table.histories) == 16

    run(tmp_path, steps, replication_factor=factor)


@pytest.mark.parametrize("lost_count", (2, 3))
def test_unused_shards_take_no_puts_that_the_returning_folders_would_discard(tmp_path, lost_count):
    def put(node):
        with connect(node) as kv:
            return kv.namespace("unused").put("key", "1")

    async def steps(cluster):
        nodes = await cluster.of(3)
        await until(lambda: len(nodes[0].kv.table.nodes) == 3)
        await asyncio.to_thread(remember, nodes[0])
        await until(lambda: all(node.replicas() and node.kv.table.started for node in nodes))
        for node in nodes:
            await cluster.stop(node)
        folders = {node: move_shards_away(node) for node in nodes[:lost_count]}
        await cluster.start(*nodes)
        with pytest.raises(Unavailable):
            await asyncio.to_thread(put, nodes[2])
        await until(lambda: all("shards-lost-files" in node.problems() for node in folders))
        with pytest.raises(Refused, match="have lost their files"):
            await nodes[0].operate("snapshot", LocalSettings={"FolderPath": str(tmp_path / "snapshots")})

        for node, folder in folders.items():
            await cluster.stop(node)
            shutil.rmtree(node.directory / "Shards")
            shutil.move(folder, node.directory / "Shards")
        await cluster.start(*folders)
        await asyncio.to_thread(remember, nodes[0])
        await asyncio.to_thread(put, nodes[0])

    run(tmp_path, steps)


def test_a_node_without_files_joins_no_new_shard_while_another_may_have_lost_its_own(tmp_path):
    async def steps(cluster):
        a, b, c = await cluster.of(3)
        await until(lambda: len(a.kv.table.nodes) == 3)
        await asyncio.to_thread(remember, a)
        await until(lambda: all(node.replicas() and node.kv.table.started for node in (a, b, c)))
        for node in (a, b, c):
            await cluster.stop(node)
        move_shards_away(a)
        await cluster.start(a, c)
        await until(lambda: "shards-old-copy" in a.problems() and "node/B" in a.problems())
        with pytest.raises((NoLeader, RequestTimeout)):
            await outcome_of(lambda done: c.kv.store.put(b"key", b"1", done, 3_000))
        await cluster.start(b)
        await c.put(KEYS)
        await until(lambda: not a.kv.shards_in_doubt())

    run(tmp_path, steps)


def test_a_restore_onto_older_files_repeats_no_version(tmp_path):
    async def steps(cluster):
        node = await cluster.add()
        place = {"FolderPath": str(tmp_path / "snapshots")}
        await asyncio.to_thread(remember, node)
        await cluster.stop(node)
        image = shutil.copytree(node.directory, tmp_path / "image")
        await cluster.start(node)
        for _ in range(3):
            _, version, fencing_token = await asyncio.to_thread(remember, node)
        await node.operate("snapshot", LocalSettings=place)
        await cluster.stop(node)
        shutil.rmtree(node.directory)
        shutil.move(image, node.directory)
        await cluster.start(node)
        await node.operate("restore", LocalSettings=place, Replace=True)
        _, new_version, new_token = await asyncio.to_thread(remember, node)
        assert new_version.term > version.term and new_token > fencing_token

    run(tmp_path, steps)


def test_a_reformed_node_repeats_nothing_in_a_shard_that_it_never_heard_of(tmp_path):
    async def steps(cluster):
        a, b, _ = nodes = await cluster.of(3)
        await until(lambda: len(a.kv.table.nodes) == 3)
        await cluster.stop(a)
        remembered = await asyncio.to_thread(remember, b)
        await asyncio.gather(*map(cluster.stop, nodes[1:]))
        arguments = ["cluster", "reform", str(a.directory), "--yes", "--force"]
        result = await asyncio.to_thread(CliRunner().invoke, cli, arguments)
        assert result.exit_code == 0, result.output
        await cluster.start(a)
        await asyncio.to_thread(check_that_nothing_repeats, a, *remembered)

    run(tmp_path, steps)


@pytest.mark.parametrize(
    ("known_term", "now_s", "expected"),
    ((3, 0, 1_003), (3, 9_000, 1_003), (8_500, 9_000, 9_000), (9_000, 9_000, 9_005), (9_500, 9_000, 10_500)),
)
def test_a_skipped_term_passes_only_a_wrong_clock_by_far(known_term, now_s, expected):
    assert term_after(known_term, 1_000, now_s) == expected


def test_a_replacement_beside_a_node_without_files_needs_force_and_then_serves(tmp_path):
    async def steps(cluster):
        a, b, c = await with_keys(cluster)
        await cluster.stop(b)
        await c.put(later := dict.fromkeys(KEYS, b"later"))
        await cluster.stop(a)
        move_shards_away(b)
        await cluster.start(b)
        new = await cluster.add()
        await until(lambda: "shards-old-copy" in b.problems() and c.state.leader_tag and c.state.away() == ["A"])
        path = f"/admin/cluster/node/replace?nodeTag=A&url={new.server.url}"
        with pytest.raises(Refused, match=r"majority of 16 shards.*Node n2 has lost"):
            await c.ask("POST", path)
        (loss,) = (await c.ask("POST", f"{path}&force=true"))["Losses"]
        assert f"shards {' '.join(map(str, range(16)))} that" in loss
        assert await c.get(KEYS) == later

    run(tmp_path, steps)


@pytest.mark.parametrize("is_loss_accepted", (False, True))
def test_a_majority_without_files_waits_for_them_or_for_an_operator(tmp_path, is_loss_accepted):
    async def steps(cluster):
        a, b, c = await with_keys(cluster)
        await cluster.stop(c)
        await a.put(later := {key + b"+": value for key, value in KEYS.items()})
        await asyncio.gather(cluster.stop(a), cluster.stop(b))
        folders = {node: move_shards_away(node) for node in (a, b)}
        await cluster.start(a, b, c)
        await until(lambda: all("shards-lost-files" in node.problems() for node in (a, b)))
        await until(lambda: "shards-last-replica" in c.problems() and c.kv._serves.is_set())
        with pytest.raises((NoLeader, RequestTimeout)):
            await outcome_of(lambda done: c.kv.store.get(b"key-1+", done, 1_000))
        assert "16 replicas are old or lost" in await command(c, "shard", "status")
        for method, path in (("GET", "/admin/cluster/node/remove/preview"), ("DELETE", "/admin/cluster/node")):
            with pytest.raises(Refused, match="node n1, n2 has lost or old files"):
                await c.ask(method, f"{path}?nodeTag=C")

        if is_loss_accepted:
            assert await a.ask("POST", "/admin/cluster/resume-voting") == {"WasAbstaining": True}
            with contextlib.suppress(NoLeader, RequestTimeout):  # a replica that is still empty must not answer
                assert (await outcome_of(lambda done: a.kv.store.get(b"key-1", done, 1_000, stale=True))).found
            await b.ask("POST", "/admin/cluster/resume-voting")
            assert await a.get(KEYS) == KEYS
            await until(lambda: all(status.term > UNCONFIRMED_TERMS for status in c.statuses()))
            await c.put(later)
        else:
            for node, folder in folders.items():
                await cluster.stop(node)
                shutil.rmtree(node.directory / "Shards")
                shutil.move(folder, node.directory / "Shards")
            await cluster.start(a, b)
        assert await c.get(later) == later
        await until(lambda: not any(node.kv.shards_in_doubt() for node in (a, b)))

    run(tmp_path, steps)


def test_a_replica_that_returns_after_an_accepted_loss_halts(tmp_path):
    async def steps(cluster):
        a, b, c = await with_keys(cluster)
        await until(lambda: all(status.applied > 1 for status in c.statuses()))
        for node in (c, a, b):
            await cluster.stop(node)
        for node in (a, b):
            move_shards_away(node)
        await cluster.start(a, b)
        await until(lambda: all("shards-lost-files" in node.problems() for node in (a, b)))
        for node in (a, b):
            await node.ask("POST", "/admin/cluster/resume-voting")
        await a.put(later := {key + b"+": value for key, value in KEYS.items()})
        assert all(status.term > UNCONFIRMED_TERMS for status in a.statuses())
        await cluster.start(c)
        await until(lambda: "shards-lost-writes" in c.problems())
        assert await a.get(later) == later

    run(tmp_path, steps)
