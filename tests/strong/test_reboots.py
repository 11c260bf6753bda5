"""One voter is down, and the machine of another one reboots. The servers run in this process."""

import math

from pynori import limits
from tests.cluster.cluster_of_nodes import run
from tests.cluster.test_old_copies import roll_back, take_copy
from tests.strong.clusters import STRONG
from tests.strong.test_maintenance import opened_on, write
from tests.system.recovery.test_power_cuts import reboot_machines
from tests.system.recovery.test_together import create, stored
from tests.waiting import until


async def with_strong_database(cluster, monkeypatch):
    monkeypatch.setattr(limits, "REBOOT_VOTE_WAIT_MS", 3_600_000)
    nodes = await cluster.of(3)
    await create(nodes[0], "ABC", Settings=STRONG)
    await write(nodes[0], "first")
    await until(lambda: all(stored(node, "first") for node in nodes))
    return nodes


def test_a_voter_that_has_kept_running_vouches_for_the_rebooted_one(tmp_path, monkeypatch):
    async def steps(cluster):
        a, b, c = await with_strong_database(cluster, monkeypatch)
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
        a, b, c = await with_strong_database(cluster, monkeypatch)
        image = await take_copy(cluster, b)
        await until(lambda: not a.state.away() and not a.state.recovery.absences.marks())
        await c.stop()
        await until(a.state.recovery.absences.marks)
        await roll_back(cluster, b, image)
        reboot_machines(monkeypatch)
        await b.start()
        await until(lambda: b.state.driver.transport.calls_from(a.state.driver.node_id))
        assert b.state.recovery.power_cut.trust_files_at == math.inf
        assert b.state.driver.guard.is_silent

    run(tmp_path, steps)
