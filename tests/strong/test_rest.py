"""The periodic checks of a node pass over strong databases that rest, and miss nothing for it."""

import math

import pytest

from pynori.cluster.supervision.reports import FULL, OPEN
from pynori.server.databases import polls
from pynori.server.services.disk_watch import DiskSpace
from tests.cluster.cluster_of_nodes import run
from tests.strong.clusters import STRONG
from tests.strong.test_maintenance import opened_on, write
from tests.system.recovery.test_together import create
from tests.waiting import until


@pytest.fixture(autouse=True)
def rest_only_on_demand(monkeypatch):
    """Let no database rest before `put_to_rest`, and give none a turn afterwards."""
    monkeypatch.setattr(polls, "REST_AFTER_MS", 3_600_000)
    monkeypatch.setattr(polls, "RESTING_VISITS_MAX", 0)


def put_to_rest(node):
    for opened in node.server.databases.open_databases():
        opened.used_ms = opened.woken_ms = -math.inf


def due_names(poll):
    return {opened.name for opened in poll.take_due()}


def report_of(node):
    return node.server.supervision._instance_reports()["db"]


def test_only_replicated_strong_databases_rest_and_each_gets_its_turn(tmp_path, monkeypatch):
    async def steps(cluster):
        a, _ = await cluster.of(2)
        await create(a, "AB", "one", Settings=STRONG)
        await create(a, "AB", "two", Settings=STRONG)
        await create(a, "A", "alone")
        await create(a, "AB", "eventual")
        databases = a.server.databases
        await until(lambda: sum(opened.may_rest for opened in databases.open_databases()) == 2)
        put_to_rest(a)
        without_turns = databases.create_poll()
        assert due_names(without_turns) == {"alone", "eventual"}

        monkeypatch.setattr(polls, "RESTING_VISITS_MAX", 1)
        with_turns = databases.create_poll()
        visits = [name for _ in range(4) for name in due_names(with_turns)]
        assert (visits.count("one"), visits.count("two"), visits.count("eventual")) == (1, 1, 4)

        databases.find("two")
        assert due_names(without_turns) == {"alone", "eventual", "two"}

    run(tmp_path, steps)


def test_a_resting_member_reports_a_commit_of_another_and_a_full_disk(tmp_path, monkeypatch):
    async def steps(cluster):
        a, b = await cluster.of(2)
        await create(a, "AB", Settings=STRONG)
        opened = await opened_on(b)
        await until(lambda: opened.may_rest and report_of(b).state == OPEN)
        put_to_rest(b)
        assert report_of(b) is report_of(b)
        await write(a, "things/1")
        await until(lambda: report_of(b).last_etag)

        put_to_rest(b)
        monkeypatch.setattr(b.server.disk_watch, "_measure_at", lambda directory: DiskSpace(1, 100, 50, 50))
        await until(lambda: report_of(b).state == FULL)

    run(tmp_path, steps)
