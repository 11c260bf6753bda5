"""One voter is down, and others start on files that may be old. The servers run in this process."""

import asyncio
import shutil

import pytest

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
        await until(lambda: b.server.strong.host and not b.server.strong.host.summary().in_doubt)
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
        await until(lambda: all(n.server.strong.host and not n.server.strong.host.summary().in_doubt for n in (a, b)))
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
        await until(lambda: all(n.server.strong.host and not n.server.strong.host.summary().in_doubt for n in (a, b)))
        await write(a, "second")
        await c.stop()
        await start_on(left)
        await waits_for([a, b], "C")
        assert "latest directory" in a.state.recovery.problems()[0].advice

        await start_on(moved)
        await write(b, "third")
        await until(lambda: stored(a, "second") and stored(a, "third"))

    run(tmp_path, steps)
