"""Each request to a strong database ends, and says whether it may be stored. The servers run in this process."""

import asyncio
from functools import partial

import pytest

from pynori import limits
from pynori.documents.database import barrier_batch
from pynori.errors import OutcomeNotKnown, Unavailable
from pynori.runtime.reporting import log
from pynori.strong import stalls
from pynori.strong.follower import Follower
from pynori.strong.member import Member
from tests.backup.test_tasks import ask
from tests.cluster.cluster_of_nodes import run
from tests.strong.clusters import STRONG
from tests.strong.test_maintenance import opened_on
from tests.system.recovery.test_together import create, stored
from tests.waiting import until

DOCS = "/databases/db/docs?id="
BATCH = "/databases/db/bulk_docs"


def put(id, **document):
    return {"Commands": [{"Type": "PUT", "Id": id, "Document": document}]}


def hold_back(monkeypatch, owner, name):
    """Make an asynchronous method wait while the returned event is clear."""
    method = getattr(owner, name)
    may_go_on = asyncio.Event()

    async def wait_and_run(*arguments):
        await may_go_on.wait()
        return await method(*arguments)

    monkeypatch.setattr(owner, name, wait_and_run)
    return may_go_on


def test_a_short_request_ends_at_its_deadline_and_long_work_goes_on(tmp_path, monkeypatch):
    async def steps(cluster):
        a, b = await cluster.of(2)
        await create(a, "AB", Settings=STRONG)
        for node in (a, b):
            await (await opened_on(node)).database.put("things/1", b"{}")
        monkeypatch.setattr(limits, "STRONG_REQUEST_MS_MAX", 200)

        may_catch_up = hold_back(monkeypatch, Follower, "catch_up")
        patch = {"Patch": {"Script": "this.N = 1"}}
        for method, body in (("GET", None), ("PATCH", patch)):
            assert "nothing was read or written" in (await ask(a, method, DOCS + "things/1", body, 503))["Message"]
        may_catch_up.set()

        may_commit = hold_back(monkeypatch, Member, "_append")
        by_prefix = {"Commands": [{"Type": "DELETE", "Id": "things/", "IdPrefixed": True}]}
        long_work = [
            asyncio.ensure_future(ask(node, "POST", BATCH, body, 201))
            for node, body in ((a, put("large", Text="x" * 600_000)), (a, by_prefix), (b, by_prefix))
        ]
        fields = {"Query": "from Things", "IdPrefixed": True}  # In a document, these mean nothing.
        for node in (a, b):
            for method, path, body in (("PUT", DOCS + "late", fields), ("POST", BATCH, put("late", **fields))):
                assert "may or may not be stored" in (await ask(node, method, path, body, 500))["Message"]
        may_commit.set()
        await asyncio.gather(*long_work)
        assert stored(a, "large") and not stored(a, "things/1")

    run(tmp_path, steps)


def test_a_stall_is_logged_once_and_is_not_an_error_of_the_cleaners(tmp_path, monkeypatch):
    monkeypatch.setattr(limits, "TOMBSTONE_PURGE_INTERVAL_MS", 20)
    monkeypatch.setattr(limits, "CONTENT_SWEEP_INTERVAL_MS", 20)
    lines = []

    def note(level, source, message, **fields):
        if "disk may hang" in message:
            lines.append((level, source))

    for level in ("info", "warn", "error"):
        monkeypatch.setattr(log, level, partial(note, level))

    async def steps(cluster):
        a, _ = await cluster.of(2)
        await create(a, "AB", Settings=STRONG)
        opened = await opened_on(a)
        database = opened.database
        await database.put("gone", b"{}")
        await database.delete("gone")
        monkeypatch.setattr(type(database.contents), "sweep", lambda contents: database.submit(barrier_batch()))
        opened.strong.member._follow_pace(stalls.Pace.STALLED)
        await until(lambda: {source for _, source in lines} >= {"tombstones", "attachments"})
        opened.strong.member._follow_pace(stalls.Pace.CURRENT)
        assert [line for line in lines if line[0] != "info"] == [("warn", "replication")]

    run(tmp_path, steps)


def test_a_writer_that_offers_nothing_ends_its_writes_and_serves_again_later(tmp_path, monkeypatch):
    monkeypatch.setattr(stalls, "_LOOK_S", 0.02)

    async def steps(cluster):
        a, _ = await cluster.of(2)
        await create(a, "AB", Settings=STRONG)
        opened = await opened_on(a)
        await opened.database.put("first", b"{}")
        member = opened.strong.member
        member._stalls._timeout_looks = 10
        loop = asyncio.get_running_loop()
        loop.remove_reader(member._gate.fileno())
        with pytest.raises(OutcomeNotKnown, match="disk may hang"):
            await opened.database.put("hung", b"{}")
        await asyncio.sleep(5 * stalls._LOOK_S)
        with pytest.raises(Unavailable, match="nothing was written"):
            await opened.database.put("refused", b"{}")
        loop.add_reader(member._gate.fileno(), member._take_offer)
        await until(lambda: member._stalls.pace is stalls.Pace.CURRENT)
        await opened.database.put("later", b"{}")
        assert not stored(a, "refused")

    run(tmp_path, steps)
