"""The watches, hints and maintenance of strong databases."""

import asyncio
import shutil

import pytest

from pynori import limits
from pynori.cli.database import _remaining_problems
from pynori.errors import InvalidArgument, OutcomeNotKnown
from pynori.server import health
from pynori.server.databases import polls
from pynori.server.parts.strong import mode
from tests.cluster.cluster_of_nodes import run
from tests.sharding.databases import put
from tests.strong.clusters import STRONG
from tests.strong.conversions import convert
from tests.strong.test_conversion import repeating
from tests.strong.test_maintenance import opened_on, write
from tests.strong.test_races import through
from tests.strong.test_receipts import name_of, save
from tests.system.recovery.test_together import create, stored
from tests.waiting import until


@pytest.fixture(autouse=True)
def quick(monkeypatch):
    monkeypatch.setattr(limits, "REPORT_MS", 100)
    monkeypatch.setattr(limits, "DISK_WATCH_MS", 50)


def test_a_compaction_fails_no_request_and_repeats_none(cluster, db):
    db.store({"things/1": {"count": 0}})
    members = [db.through(node) for node in cluster.nodes[:2]]
    patched = []

    def actions_on(member):
        increment = {"Patch": {"Script": "this.count++"}}
        yield lambda _: member.load("things/1")
        yield lambda _: member.save(put("things/2", {}))
        yield lambda _: patched.append(member.ask("PATCH", "/docs", increment, id="things/1"))

    with repeating(*(action for member in members for action in actions_on(member))) as advance:
        for member in members * 2:
            member.server.finish(member.server.ask("POST", "/admin/compact", {"DatabaseName": db.name}))
            advance()
    assert db.load("things/1")["count"] == len(patched)


def test_verify_advises_a_repair_that_a_strong_database_accepts(db):
    report = db.server.ask("POST", "/admin/databases/verify", name=db.name)
    report |= {"Differences": [{"MayBeDeleted": True}], "Behind": []}
    advice = "\n".join(_remaining_problems(db.name, report, has_repaired=False))
    assert f"pynori database repair {db.name} NODE" in advice and "--repair" not in advice


def test_few_abandoned_writes_stay_noted_and_none_is_committed_after_a_conversion(tmp_path, monkeypatch):
    monkeypatch.setattr(mode, "ABANDONED_WRITES_MAX", 2)

    async def steps(cluster):
        node, _ = await cluster.of(2)
        await create(node, "AB", Settings=STRONG)
        opened = await opened_on(node)
        for number in range(5):
            if opened.mode.has_many_abandoned_writes:
                await opened.mode.void_oldest_abandoned()
            abandoned = asyncio.get_running_loop().create_future()
            opened.mode.note_strong_write(name_of(number), abandoned)
            if number % 2:
                abandoned.cancel()
            else:
                abandoned.set_exception(OutcomeNotKnown("its deadline has passed"))
            await asyncio.wait([abandoned])
        assert len(opened.mode._strong_writes) == 2
        await asyncio.to_thread(convert, through(node), "Eventual")
        for number in range(5):
            with pytest.raises(InvalidArgument):
                await save(opened, number)
        await save(opened, 5)

    run(tmp_path, steps)


def test_a_member_that_has_missed_a_conversion_takes_a_new_id_and_catches_up(tmp_path, monkeypatch):
    async def steps(cluster):
        a, _, c = await cluster.of(3)
        await create(a, "ABC", Settings=STRONG)
        await write(c, "things/1")
        earlier_id = (await opened_on(c)).database.id
        await cluster.stop(c)
        await write(a, "things/2")
        await asyncio.to_thread(convert, through(a), "Eventual")
        await write(a, "things/3")
        assert a.state.records.shared("db")["StrongEnd"]["Behind"] == ["C"]
        await until(lambda: not a.server.strong.table.ended())
        # Its replica may still get the commit from the Raft log. One that gets a snapshot passes none on.
        monkeypatch.setattr("pynori.strong.follower.Follower.take_commit", lambda *arguments: None)

        cluster.nodes.append(await c.start())
        await until(lambda: "C" in a.topology()["Members"] and stored(c, "things/3"))
        opened = await opened_on(c)
        assert opened.strong is None and opened.database.id != earlier_id
        assert stored(c, "things/1") and stored(c, "things/2")
        await write(c, "things/4")
        await until(lambda: stored(a, "things/4"))

    run(tmp_path, steps)


def test_the_files_of_a_quiet_only_instance_are_confirmed_out_of_turn(tmp_path, monkeypatch):
    monkeypatch.setattr(polls, "RESTING_VISITS_MAX", 0)
    monkeypatch.setattr(polls, "REST_AFTER_MS", -1)  # No write counts as recent.

    async def steps(cluster):
        (node,) = await cluster.of(1)
        await create(node, "A")
        opened = await opened_on(node)
        opened.database.directory.rename(tmp_path / "moved")
        await until(lambda: "vanished-files" in [problem.key for problem in node.server.problems()])

    run(tmp_path, steps)


def test_files_that_were_put_aside_are_a_hint_until_they_are_deleted(tmp_path):
    async def steps(cluster):
        (node,) = await cluster.of(1)
        await create(node, "A")
        await node.server.databases.delete(["db"], hard=False)
        folder = await node.server.databases.files.put_aside("db")

        def has_hint():
            return any(folder.name in hint for hint in health.full(node.server)["hints"])

        assert has_hint()
        await node.stop()
        await node.start()
        assert has_hint()
        shutil.rmtree(folder)
        assert not has_hint()

    run(tmp_path, steps)
