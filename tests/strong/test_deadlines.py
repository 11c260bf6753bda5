"""Each request to a strong database ends, and says whether it may be stored. The servers run in this process."""

import asyncio
import json
from functools import partial
from types import SimpleNamespace

import msgspec
import pytest

from pynori import limits
from pynori.documents.database import barrier_batch
from pynori.documents.edits import Plan
from pynori.documents.finds import FindPlan
from pynori.documents.guards import ANY_CHANGE, result_digest
from pynori.errors import OutcomeNotKnown, Unavailable
from pynori.runtime.reporting import log
from pynori.server.strong.recovery import StrongRecovery
from pynori.strong import stalls
from pynori.strong.follower import Follower
from pynori.strong.member import Member
from tests.backup.test_tasks import ask
from tests.cluster.cluster_of_nodes import run
from tests.http.conftest import Api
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


async def writes_with_queries(node):
    """Return the paths and bodies of an edit by query, a claim, and commits that run their query again or need not."""
    query = {"Query": "from Things select id()", "QueryParameters": {}, "WaitForNonStaleResults": True}
    database = (await opened_on(node)).database
    plan = Plan(set={"N": ("value", database.last_etag)})
    edit = {"Collection": "Things", "Plan": plan, "Find": FindPlan([[]])}
    no_results = SimpleNamespace(results=[], total_results=0, includes={})
    guards = (
        {"Query": json.dumps({"Query": "from Things where id() = 'none'"}), "Digest": result_digest(no_results)},
        {"Query": json.dumps(query), "Digest": ANY_CHANGE, "Stamp": f"{database.id}@{database.last_etag}"},
    )
    commands = [{"Type": "Guards", "Guards": {"Queries": [{"Stamp": ""} | guard]}} for guard in guards]
    commits = [(BATCH, {"Commands": [command, *put("guarded")["Commands"]]}) for command in commands]
    return [*commits, (BATCH + "/edit", edit), (BATCH + "/edit", edit | {"IsClaim": True})]


@pytest.mark.parametrize("fault", ["hung writers", "no majority", "no verdict"])
def test_edits_by_query_and_guarded_commits_end_on_a_hung_disk_and_without_a_majority(tmp_path, monkeypatch, fault):
    async def steps(cluster):
        a, b = await cluster.of(2)
        await create(a, "AB", Settings=STRONG)
        await ask(a, "PUT", DOCS + "things/1", {"@metadata": {"@collection": "Things"}}, 201)
        for node in (a, b):
            await ask(node, "GET", DOCS + "things/1")

        async def send(path, body):
            response = await Api(a.server, a.listener).call("POST", path, msgspec.json.encode(body))
            return response.status, response.body.decode()

        for write in await writes_with_queries(a):
            status, text = await send(*write)
            assert status == 201 or json.loads(text)["MatchCount"] == 1, text
        await ask(a, "GET", DOCS + "things/1")
        writes = await writes_with_queries(a)
        members = [(await opened_on(node)).strong.member for node in (a, b)]
        loop = asyncio.get_running_loop()
        if fault == "hung writers":
            monkeypatch.setattr(stalls, "_LOOK_S", 0.02)
            for member in members:
                member._stalls._timeout_looks = 10
                loop.remove_reader(member._gate.fileno())
        else:
            await cluster.stop(b)
            a.server.strong.sequences.timeout_s = 0.2
        if fault == "no verdict":  # The majority is lost after the barrier.
            monkeypatch.setattr(Follower, "read_barrier", lambda follower: asyncio.ensure_future(asyncio.sleep(0)))

        for status, message in await asyncio.gather(*(send(*write) for write in writes)):
            assert status == (500 if "may or may not be stored" in message else 503), message
            cause = "disk may hang" if fault == "hung writers" else "no majority"
            assert cause in message or "has not responded" in message  # It may have been forwarded.
        if fault == "hung writers":
            for member in members:
                loop.add_reader(member._gate.fileno(), member._take_offer)

    run(tmp_path, steps)


def test_a_request_during_a_recovery_names_it(tmp_path, monkeypatch):
    async def steps(cluster):
        a, _ = await cluster.of(2)
        await create(a, "AB", Settings=STRONG)
        await ask(a, "PUT", DOCS + "things/1", {}, 201)
        instance = (await opened_on(a)).strong
        may_restart = hold_back(monkeypatch, StrongRecovery, "_write_remaining_commits")
        await a.state.driver.propose("strong.freeze", {"name": "db", "epoch": instance.sequence.epoch, "node": "A"})
        await until(lambda: instance.member.follower._is_closed)
        for method, body in (("GET", None), ("PUT", {})):
            assert "is getting a new log" in (await ask(a, method, DOCS + "things/1", body, 503))["Message"]
        may_restart.set()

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
