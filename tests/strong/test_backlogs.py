"""The commits that a node keeps for absent instances stay within one budget. The servers run in this process."""

import os
from contextlib import suppress
from functools import partial

import pytest

from pynori import limits
from pynori.errors import DatabaseClosed, Unavailable
from pynori.server.strong import backlogs
from pynori.server.strong.backlogs import budget_of
from tests.cluster.cluster_of_nodes import run
from tests.encrypted import KEY
from tests.security.test_encrypted_server import MASTER
from tests.strong.clusters import STRONG
from tests.strong.test_maintenance import opened_on
from tests.system.recovery.test_together import create, stored
from tests.waiting import until

BUDGET_BYTES = 600_000


@pytest.fixture(autouse=True)
def small_budget(monkeypatch):
    monkeypatch.setattr(limits, "REPORT_MS", 100)
    monkeypatch.setattr(limits, "DISK_WATCH_MS", 50)
    monkeypatch.setattr(limits, "STRONG_BACKLOG_SIZE_BYTES_MAX", BUDGET_BYTES)


async def rewrite(opened, count):
    for _ in range(count):
        await opened.database.put("large", b'{"Text":"%b"}' % os.urandom(25_000).hex().encode())


def backlog_bytes(node):
    return sum(head.size_bytes for head in node.server.strong.sequences.machine.backlogs.values())


def test_the_budget_follows_the_free_space(monkeypatch):
    monkeypatch.setattr(limits, "STRONG_BACKLOG_SIZE_BYTES_MAX", 1_024 * limits.MIB)
    budgets = [budget_of(0, spare_mb * limits.MIB) // limits.MIB for spare_mb in (0, 400, 100_000)]
    assert budgets == [4, 50, 1_024]
    assert budget_of(50 * limits.MIB, 350 * limits.MIB) == 50 * limits.MIB


def test_databases_share_the_budget_and_a_small_backlog_is_kept(tmp_path):
    async def steps(cluster):
        a, b, c = await cluster.of(3)
        counts = {"db": 11, "second": 11, "quiet": 1}
        positions = {}
        for name in counts:
            await a.server.databases.create({"DatabaseName": name, "Settings": STRONG}, 3)
            opened = await opened_on(c, name)
            await rewrite(opened, 1)
            positions[name] = opened.strong.member.position
        quiet_id = opened.database.id
        await c.stop()
        for name, count in counts.items():
            await rewrite(await opened_on(a, name), count)
        await until(lambda: max(backlog_bytes(a), backlog_bytes(b)) <= BUDGET_BYTES)
        is_cut = {name: (await opened_on(a, name)).strong.head().trimmed > positions[name] for name in counts}
        assert is_cut == {"db": True, "second": True, "quiet": False}
        await c.start()

        # A large one takes a copy, unless Raft's log still has its commits.
        async def has_caught_up(name):
            with suppress(DatabaseClosed):
                own, other = [(await opened_on(node, name)).database.get("large") for node in (c, a)]
                return own is not None and own.change_vector == other.change_vector

        for name in counts:
            await until(partial(has_caught_up, name))
        assert (await opened_on(c, "quiet")).database.id == quiet_id

    run(tmp_path, steps)


def test_a_backlog_beside_a_witness_is_kept_until_a_copy_replaces_it(tmp_path, monkeypatch):
    async def steps(cluster):
        a, b, c = await cluster.of(3)
        await create(a, "AB", Settings=STRONG)
        opened = await opened_on(a)
        monkeypatch.setattr(opened.database, "size_bytes", lambda: 2 * BUDGET_BYTES)
        await b.stop()
        await rewrite(opened, 16)

        def hints():
            return [str(problem) for problem in a.server.problems() if problem.key == "strong-backlog"]

        await until(hints)
        assert "StrongLogs" in hints()[0] and "node B" in hints()[0]
        assert backlog_bytes(c) > BUDGET_BYTES and "C" not in a.state.records.instances("db")
        await rewrite(opened, 16)
        await until(lambda: stored(c, "large") and max(backlog_bytes(a), backlog_bytes(c)) <= BUDGET_BYTES)
        await b.start()
        await until(lambda: sorted(a.state.records.instances("db")) == ["A", "C"])
        assert a.state.records.voters("db").tags == ["A", "B", "C"]

    run(tmp_path, steps)


def test_an_encrypted_backlog_stops_at_the_budget_of_a_witness_without_the_key(tmp_path, monkeypatch, certificates):
    (master_key_path := tmp_path / "master.key").write_text(MASTER.text())
    monkeypatch.setattr(limits, "STRONG_BACKLOG_SIZE_BYTES_MAX", 1_024 * limits.MIB)
    monkeypatch.setattr(backlogs, "_BUDGET_BYTES_MIN", BUDGET_BYTES)

    async def steps(cluster):
        a, b, c = await cluster.of(3)
        await a.server.databases.keys.put("db", KEY)
        await create(a, "AB", Settings=STRONG, Encrypted=True)
        opened = await opened_on(a)
        monkeypatch.setattr(opened.database, "size_bytes", lambda: BUDGET_BYTES)
        look = next(service for service in c.server.services if isinstance(service, backlogs.Backlogs)).look
        c.server.strong.register_budget(lambda spare_bytes: look(0))
        await b.stop()
        with suppress(Unavailable):  # The refusal may begin as soon as the budget is spent.
            await rewrite(opened, 16)
        await until(lambda: opened.strong.member.backlog_refusal)
        with pytest.raises(Unavailable, match=r"nothing was written.*add-node db C"):
            await rewrite(opened, 1)
        assert any("takes no writes" in str(problem) for problem in a.server.problems())
        assert not await a.server.databases.keys.is_on("C", "db")

        await a.server.databases.add_instance("db", "C", None)
        await until(lambda: stored(c, "large") and backlog_bytes(c) <= BUDGET_BYTES)
        await rewrite(opened, 1)

    run(tmp_path, steps, master_key_path=master_key_path, **certificates.settings)
