"""A script is serializable also with the counters and time series that it only reads."""

import asyncio
import json

import pytest

from pynori.documents.mass_patch import MassPatch
from pynori.documents.patch import PatchCommand, PatchScript
from pynori.errors import ConcurrencyError

COUNT = "incrementCounter(this, 'visits', 1)"
APPEND = "const series = timeseries(this, 'log'); series.append(new Date(1000 * series.get().length), [1])"
READS = [
    (COUNT, "counter('rooms/1', 'visits')"),
    (COUNT, "Object.values(counterRaw('rooms/1', 'visits')).reduce((sum, share) => sum + share)"),
    (APPEND, "timeseries('rooms/1', 'log').get().length"),
    (APPEND, "timeseries('rooms/1', 'log').getStats().Count"),
]


def patch(node, id, *sources):
    return node.database.patches.submit([PatchCommand(id, PatchScript(source)) for source in sources])


async def start_with(group, change):
    for id in ("rooms/1", "reports/1"):
        await group[0].database.put(id, b"{}")
    await patch(group[0], "rooms/1", change)
    for node in group:
        await node.member.read_barrier()


@pytest.mark.parametrize(("change", "read"), READS)
def test_a_script_runs_again_if_another_member_has_changed_what_it_read(run, change, read):
    async def steps(group):
        await start_with(group, change)
        stale = group[2]
        stale.is_cut_off = True
        await patch(group[0], "rooms/1", change)
        source = f"this.seen = {read}"
        part = await asyncio.to_thread(MassPatch(stale.database, PatchScript(source)).prepare, ["reports/1"])
        by_query = stale.database.submit(part.batch)
        single = patch(stale, "reports/1", source)
        stale.connect()
        with pytest.raises(ConcurrencyError):
            await by_query
        (result,) = await single
        stored = stale.database.get("reports/1")
        assert (json.loads(stored.json)["seen"], stored.change_vector) == (2, result.change_vector)

    run(steps)


def test_scripts_on_all_members_append_to_the_end_of_one_series(run):
    async def steps(group):
        await start_with(group, APPEND)
        await asyncio.gather(*(patch(node, "rooms/1", COUNT, APPEND) for node in group * 4))
        await patch(group[0], "rooms/1", "this.length = timeseries(this, 'log').get().length")
        assert json.loads(group[0].database.get("rooms/1").json)["length"] == 13

    run(steps)


def test_a_slow_script_gets_its_turn_beside_a_busy_member(run):
    async def steps(group):
        await start_with(group, COUNT)
        slow = patch(group[2], "reports/1", "this.seen = counter('rooms/1', 'visits'); for (let i = 0; i < 1e6; i++);")
        while not slow.done():
            await patch(group[0], "rooms/1", COUNT)
        assert slow.result()[0].status == "Patched"

    run(steps)
