"""One voter is down, and others start on files that may be old. The servers run in this process."""

import asyncio
import shutil

import pytest

from pynori.cluster.consensus import channels
from pynori.cluster.model.topology import WATCHER
from pynori.cluster.recovery import folder_marks
from pynori.errors import OperationFailed
from pynori.runtime.net.channel import ChannelClosed
from pynori.server.strong.service import StrongService
from tests.backup.test_tasks import ask
from tests.cluster.cluster_of_nodes import run
from tests.cluster.test_old_copies import roll_back, take_copy
from tests.strong.clusters import STRONG
from tests.strong.test_maintenance import opened_on, write
from tests.system.recovery.test_power_cuts import reboot_machines
from tests.system.recovery.test_together import create, stored
from tests.waiting import until


async def with_strong_database(cluster):
    nodes = await cluster.of(3)
    await create(nodes[0], "ABC", Settings=STRONG)
    await write(nodes[0], "first")
    await until(lambda: all(stored(node, "first") for node in nodes))
    return nodes


def test_a_voter_that_has_kept_running_vouches_for_the_rebooted_one(tmp_path, monkeypatch):
    async def steps(cluster):
        a, b, c = await with_strong_database(cluster)
        await c.stop()
        await until(a.state.recovery.absences.marks)
        await write(a, "second")
        await b.stop()
        reboot_machines(monkeypatch)
        await b.start()
        await until(lambda: is_voting(b))
        await write(b, "third")
        await c.start()
        await until(lambda: stored(c, "second") and stored(c, "third"))
        await (await opened_on(c)).strong.member.read_barrier()

    run(tmp_path, steps)


def test_nobody_vouches_for_an_image_from_before_the_absence(tmp_path, monkeypatch):
    async def steps(cluster):
        a, b, c = await with_strong_database(cluster)
        image = await take_copy(cluster, b)
        await until(lambda: not a.state.away() and not a.state.recovery.absences.marks())
        await c.stop()
        await until(a.state.recovery.absences.marks)
        await roll_back(cluster, b, image)
        reboot_machines(monkeypatch)
        await b.start()
        await until(lambda: b.state.driver.transport.calls_from(a.state.driver.node_id))
        assert not b.state.recovery.trusts_rebooted_files
        assert b.state.driver.guard.is_silent

    run(tmp_path, steps)


def is_voting(node):
    return node.server.strong.host is not None and not node.server.strong.host.summary().in_doubt


@pytest.mark.parametrize("tags", ["ABC", "ABCD"])
def test_a_group_waits_for_an_absent_watcher_only_if_that_has_a_replica(tmp_path, monkeypatch, tags):
    async def steps(cluster):
        a, b, c, d = await cluster.of(4)
        await a.server.nodes.set_role("D", WATCHER)
        await create(a, tags, Settings=STRONG)
        await write(a, "first")
        await until(lambda: all(stored(node, "first") for node in (a, b, c, d)[: len(tags)]))
        await stop_and_mark(c, a, b)
        await b.stop()
        await d.stop()
        reboot_machines(monkeypatch)
        await b.start()
        if "D" in tags:
            await assert_in_doubt(b, heard=a)
        else:
            await until(lambda: is_voting(b))
            await write(b, "second")

    run(tmp_path, steps)


async def stop_and_mark(absent, witness, follower):
    """Stop a node, and wait until the follower has the witness's mark of that."""
    node_id = absent.state.driver.node_id
    await absent.stop()

    def has_mark():
        marks = witness.state.recovery.absences.marks()
        return any(mark[0] == node_id and mark[2] <= follower.state.driver.applied_index for mark in marks)

    await until(has_mark)


async def assert_in_doubt(node, heard):
    """Assert that a node's logs stay guarded, although it has the report of the running voter."""
    await until(lambda: node.server.strong.hosting and node.server.strong.hosting.recovery._mark)
    guards = node.server.strong.host._control.recovery.guards
    await until(lambda: all(heard.state.driver.node_id in guard._reports for guard in guards.values()))
    node.server.strong.hosting.recovery.follow_cluster_state()
    assert not is_voting(node)


async def run_without_logs(node, monkeypatch):
    """Start a node, and stop it when the cluster's state is marked as current but the logs are not open yet."""
    with monkeypatch.context() as patch:
        patch.setattr(StrongService, "_open_hosting", lambda self: asyncio.sleep(0))
        await node.start()
        await until(lambda: folder_marks.read_mark(node.directory / "System").origin is folder_marks.Origin.SAME)
        await node.state.driver.read_barrier()
        await node.stop()


@pytest.mark.parametrize("next_boot", ["another boot", "a third boot"])
def test_vouching_outlasts_a_restart_before_the_logs_have_opened(tmp_path, monkeypatch, next_boot):
    async def steps(cluster):
        a, b, c = await with_strong_database(cluster)
        await stop_and_mark(c, a, b)
        await b.stop()
        reboot_machines(monkeypatch)
        await run_without_logs(b, monkeypatch)
        monkeypatch.setattr(folder_marks, "boot_id", lambda folder: next_boot)
        await b.start()
        await until(lambda: is_voting(b))
        await write(b, "second")

    run(tmp_path, steps)


@pytest.mark.parametrize("next_boot", ["another boot", "a third boot"])
def test_a_state_that_has_caught_up_does_not_make_old_logs_look_recent(tmp_path, monkeypatch, next_boot):
    async def steps(cluster):
        a, b, c, _, _ = await cluster.of(5)
        await create(a, "ABC", Settings=STRONG)
        await write(a, "first")
        await until(lambda: all(stored(node, "first") for node in (a, b, c)))
        await b.stop()  # Its files are now like an image from before C has left.
        await stop_and_mark(c, a, a)
        reboot_machines(monkeypatch)
        await run_without_logs(b, monkeypatch)
        monkeypatch.setattr(folder_marks, "boot_id", lambda folder: next_boot)
        await b.start()
        await until(lambda: b.state.away() == ["C"] and b.state.driver.transport.calls_from(a.state.driver.node_id))
        await assert_in_doubt(b, heard=a)

    run(tmp_path, steps)


@pytest.mark.parametrize("loss", ["image", "emptied"])
def test_no_restart_lifts_the_guard_of_a_node_without_logs(tmp_path, monkeypatch, loss):
    async def steps(cluster):
        a, b, c, _, _ = await cluster.of(5)
        if loss == "image":
            await b.stop()  # Its files are now like an image from before the database.
        await create(a, "ABC", Settings=STRONG)
        await write(a, "first")
        await c.stop()
        if loss == "emptied":
            await until(lambda: b.server.strong.host)
            await b.stop()
            shutil.rmtree(next(b.directory.glob("StrongLogs/*/")))
        reboot_machines(monkeypatch)
        for _ in range(2):
            await b.start()
            await until(lambda: b.server.strong.host)
            assert not is_voting(b)
            await b.stop()
        await b.start()
        await c.start()
        await until(lambda: is_voting(b))
        await write(b, "second")

    run(tmp_path, steps)


def test_the_absence_of_a_node_that_could_only_call_is_marked(tmp_path, monkeypatch):
    async def steps(cluster):
        a, b, c = await cluster.of(3)
        node_id = c.state.driver.node_id
        await stop_and_mark(c, a, b)
        connect = channels.connect

        async def connect_to_others(url, operation, hello, *rest):
            if hello["to"] == node_id:
                raise ChannelClosed("a firewall is in the way")
            return await connect(url, operation, hello, *rest)

        monkeypatch.setattr(channels, "connect", connect_to_others)
        await c.start()
        await until(lambda: a.state.driver.transport.calls_from(node_id))
        await stop_and_mark(c, a, b)

    run(tmp_path, steps)


def test_a_failed_resume_voting_trusts_nothing(tmp_path, monkeypatch):
    def fail():
        raise OperationFailed("the term cannot be stored")

    async def steps(cluster):
        (node,) = await cluster.of(1)
        monkeypatch.setattr(node.state.driver, "resume_voting", fail)
        with pytest.raises(OperationFailed):
            node.state.recovery.resume_voting()
        assert not node.state.recovery.accepts_rebooted_files

    run(tmp_path, steps)


async def waits_for(nodes, tag):
    """Assert that nodes which have met do not vote, and name the absent node and the command."""
    await until(lambda: all(node.state.away() == [tag] for node in nodes))
    await until(lambda: all(nodes[0].state.driver.transport.calls_from(n.state.driver.node_id) for n in nodes[1:]))
    for node in nodes:
        (problem,) = node.state.recovery.problems()
        assert f"Start node {tag}" in problem.advice and "pynori cluster resume-voting" in problem.advice
        assert node.state.driver.guard.is_silent and not node.state.leader_tag and node.server.strong.host is None


@pytest.mark.parametrize("returns", [True, False])
def test_a_rebooted_majority_waits_for_the_absent_voter_or_for_an_operator(tmp_path, monkeypatch, returns):
    async def steps(cluster):
        a, b, c = await with_strong_database(cluster)
        for node in (c, a, b):
            await node.stop()
        reboot_machines(monkeypatch)
        await asyncio.gather(a.start(), b.start())
        await waits_for([a, b], "C")
        if returns:
            await c.start()
        else:
            for node in (a, b):
                await ask(node, "POST", "/admin/cluster/resume-voting")
        await until(lambda: is_voting(a) and is_voting(b))
        await write(a, "second")
        await until(lambda: stored(b, "first") and stored(b, "second"))

    run(tmp_path, steps)


def test_a_majority_does_not_serve_from_the_directories_that_it_has_left(tmp_path):
    """Nothing has touched them, and the node that knows of the move is down. Only the machine can tell."""

    async def steps(cluster):
        a, b, c = await with_strong_database(cluster)
        left = {node: node.directory for node in (a, b)}
        moved = {node: path.with_name(f"{path.name}-moved") for node, path in left.items()}

        async def start_on(directories):
            await asyncio.gather(a.stop(), b.stop())
            for node, directory in directories.items():
                if not directory.exists():
                    shutil.copytree(node.directory, directory)
                node.directory = directory
            await asyncio.gather(a.start(), b.start())

        await start_on(moved)
        await until(lambda: is_voting(a) and is_voting(b))
        await write(a, "second")
        await c.stop()
        await start_on(left)
        await waits_for([a, b], "C")
        assert "latest directory" in a.state.recovery.problems()[0].advice

        await start_on(moved)
        await write(b, "third")
        await until(lambda: stored(a, "second") and stored(a, "third"))

    run(tmp_path, steps)
