"""Counters over HTTP: operations, refusals, includes, queries, patches and notifications."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from pynori.documents.counters import CounterAction, counter_command
from pynori.documents.patch import DeleteCommand, PatchCommand, PatchScript
from pynori.documents.requests import Patcher
from tests.http.test_attachments import DB, batch, metadata
from tests.http.test_changes import watching


@pytest.fixture
def posts(run, open_api) -> Callable[..., None]:
    """Runs steps against the post `a` with 5 likes, and its author `b` with 2 fans."""

    async def main(steps: Callable[[Any], Awaitable[None]]) -> None:
        async with open_api() as api:
            await api.json("PUT", f"{DB}/docs?id=a", {"By": "b", "@metadata": {"@collection": "Posts"}}, 201)
            await api.json("PUT", f"{DB}/docs?id=b", {}, 201)
            await change(api, "a", ("Increment", "Likes", 5))
            await change(api, "b", ("Increment", "fans", 2))
            await steps(api)

    return lambda steps: run(main(steps))


def operations(id: str, *given: tuple[Any, ...]) -> dict[str, Any]:
    """Return the wire form of counter operations on a document. Each is given as (type, counter name, delta)."""
    fields = ("Type", "CounterName", "Delta")
    return {"DocumentId": id, "Operations": [dict(zip(fields, operation, strict=False)) for operation in given]}


async def change(api: Any, id: str, *given: tuple[Any, ...], status: int = 200) -> Any:
    return await api.json("POST", f"{DB}/counters", {"Documents": [operations(id, *given)]}, status)


def totals(details: list[Any]) -> list[int | None]:
    return [counter and counter["TotalValue"] for counter in details]


async def values(api: Any, id: str) -> dict[str, int]:
    response = await api.json("GET", f"{DB}/counters?docId={id}")
    return {counter["CounterName"]: counter["TotalValue"] for counter in response["Counters"]}


async def patch(api: Any, script: str, status: int = 200) -> Any:
    return await api.json("PATCH", f"{DB}/docs?id=a", {"Patch": {"Script": script}}, status)


def test_operations(posts) -> None:
    """Each operation sees the earlier ones. Only adding or removing a counter changes the document.

    Deleting the document deletes its counters.
    """

    async def steps(api: Any) -> None:
        before = await metadata(api, "a")
        saved = await batch(api, {"Type": "Counters", "Counters": operations("A", ("Increment", "LIKES"))})
        assert (saved["Results"][0]["DocumentChangeVector"], await metadata(api, "a")) == (None, before)
        given = [("Get", "likes"), ("Delete", "likes"), ("Get", "likes"), ("Increment", "Z", -2), ("Put", "z", 9)]
        done = await change(api, "a", *given, ("Increment", "b", 0), ("GetAll",), ("Get", "b"))
        assert totals(done["Counters"]) == [6, None, -2, 0, 0, 9, 0]
        after = await metadata(api, "a")
        assert after["@counters"] == ["b", "Z"] and after["@change-vector"] != before["@change-vector"]
        assert (await api.json("GET", f"{DB}/stats"))["CountOfCounterEntries"] == 2
        await batch(api, {"Type": "DELETE", "Id": "a"}, {"Type": "PUT", "Id": "a", "Document": {}})
        assert await values(api, "a") == {}
        assert await api.json("POST", f"{DB}/counters", {"Documents": []}) == {"Counters": []}

    posts(steps)


def test_a_refusal_names_its_cause_and_changes_nothing(posts) -> None:
    """A refused operation also undoes the earlier operations of its request."""

    async def steps(api: Any) -> None:
        for id, operation, status, words in (
            ("none", ("Delete", "x"), 500, "'none'"), ("a", ("Increment", "likes", 2**63 - 1), 500, "CounterOverflow"),
            ("a", ("Increment", "x", 2**63), 400, "64 bits"), ("a", ("Increment", "x", 1.5), 400, "Delta"),
            ("a", ("Increment", ""), 400, "no name"), ("a", ("Double", "x"), 400, "Double"),
        ):  # fmt: skip
            assert words in (await change(api, id, ("Increment", "likes"), operation, status=status))["Error"]
        assert "'value' must be a number" in (await patch(api, "incrementCounter(this, 'x', this.No)", 500))["Error"]
        query = {"Query": "from Posts as p select { n: incrementCounter(p, 'x') }"}
        assert "only a patch" in (await api.json("POST", f"{DB}/queries", query, 500))["Error"]
        assert await values(api, "a") == {"Likes": 5}

    posts(steps)


def test_includes_and_projections(posts) -> None:
    """Loads and queries bring counters along, and an increment ends a cached load."""

    async def steps(api: Any) -> None:
        target = f"{DB}/docs?id=A&id=none&counter=likes&counter=x"
        first = await api.call("GET", target)
        assert totals(json.loads(first.body)["CounterIncludes"]["a"]) == [5, None]
        await api.json("GET", target, None, 304, if_none_match=first.fields["etag"])
        await change(api, "a", ("Increment", "likes"))
        await api.json("GET", target, None, 200, if_none_match=first.fields["etag"])
        for select in (
            "counter('likes'), counter(u, 'fans')",
            "{likes: counter(p, 'likes'), fans: counter(u, 'fans')}",
        ):
            query = f"from Posts as p load p.By as u select {select} include counters('x'), counters(p.By)"
            response = await api.json("POST", f"{DB}/queries", {"Query": query})
            assert (response["Results"][0]["likes"], response["Results"][0]["fans"]) == (6, 2)
            assert response["IncludedCounterNames"] == {"a": ["x"], "b": []}
            assert [totals(counters) for counters in response["CounterIncludes"].values()] == [[None], [2]]

    posts(steps)


def test_patches(posts) -> None:
    """A script reads its own changes and those of its batch; concurrent scripts do not interleave."""

    async def steps(api: Any) -> None:
        assert (await patch(api, "incrementCounter(this, 'likes')"))["Status"] == "NotModified"
        assert (await patch(api, "incrementCounter(this, 'new')"))["Status"] == "Patched"
        script = "incrementCounter(load('b'), 'x', 2); deleteCounter(this, 'new'); this.n = counter('b', 'X')"
        await batch(
            api, {"Type": "Counters", "Counters": operations("b", ("Increment", "x", 40))},
            {"Type": "PATCH", "Id": "a", "Patch": {"Script": script}},
        )  # fmt: skip
        sell = "if (counter(this, 'likes') > 0) { incrementCounter(this, 'likes', -1); this.n++ }"
        await asyncio.gather(*(patch(api, sell) for _ in range(20)))
        assert await values(api, "a") == {"Likes": 0}
        assert (await api.json("GET", f"{DB}/docs?id=a"))["Results"][0]["n"] == 48
        move = "incrementCounter('b', 'moved', counter(this, 'likes') ?? 0); deleteCounter(this, 'likes')"
        for _ in range(10):
            await change(api, "a", ("Increment", "likes"))
            await asyncio.gather(change(api, "a", ("Increment", "likes")), patch(api, move))
        assert (await values(api, "b"))["moved"] + sum((await values(api, "a")).values()) == 20
        missing = {"Patch": {"Script": "this.n = 1"}, "PatchIfMissing": {"Script": "incrementCounter(this, 'n')"}}
        await api.json("PATCH", f"{DB}/docs?id=c", missing, 201)
        assert await values(api, "c") == {"n": 1}

    posts(steps)


def test_patches_by_query(posts) -> None:
    """They read and change counters as single patches do."""

    async def steps(api: Any) -> None:
        for script in ("this.n = counter(this, 'likes')", "incrementCounter(this.By, 'fans', this.n)"):
            begun = await api.json("PATCH", f"{DB}/queries", {"Query": {"Query": f"from Posts update {{ {script} }}"}})
            state = f"{DB}/operations/state?id={begun['OperationId']}"
            while (await api.json("GET", state))["Status"] == "InProgress":
                await asyncio.sleep(0.01)
        assert await values(api, "b") == {"fans": 7}

    posts(steps)


def test_notifications(posts) -> None:
    """A watcher hears of the counters that it named, and of no others."""

    async def steps(api: Any) -> None:
        async with watching(api, "counter NEW") as client:
            await client.socket.send(json.dumps({"Command": "watch-document-counter", "Params": ["A", "likes"]}))
            assert (await client.next())["Type"] == "Confirm"
            await change(api, "b", ("Increment", "likes"), ("Increment", "New", 3))
            await change(api, "a", ("Increment", "likes"))
            heard = await client.values(2, "Type", "DocumentId", "Name", "Value")
            assert heard == [("Put", "b", "New", 3), ("Increment", "a", "Likes", 6)]
            await change(api, "a", ("Delete", "likes"))
            assert await client.values(1, "Type", "CollectionName") == [("Delete", "Posts")]

    posts(steps)


def test_an_increment_does_not_fail_a_patch_that_expects_a_change_vector(posts) -> None:
    """Neither in its batch nor just before it. A new counter of another request does change the vector."""

    async def steps(api: Any) -> None:
        database = api.server.databases.find("db").database
        guarded = {"Type": "PATCH", "Id": "a", "Patch": {"Script": "this.n = 1"}}
        guarded["ChangeVector"] = database.get("a").change_vector
        like = {"Type": "Counters", "Counters": operations("a", ("Increment", "likes"))}
        await batch(api, like, guarded)
        await batch(api, like, guarded, status=409)
        for name, status in (("likes", "Patched"), ("new", "Skipped")):
            vector = database.get("a").change_vector
            second = PatchCommand("a", PatchScript("this.n++"), expected_change_vector=vector, skip_on_mismatch=True)
            first = counter_command("a", [(CounterAction.INCREMENT, name, 1)])
            _, (result,) = await asyncio.gather(database.prepare([first]), database.prepare([second]))
            assert result.status == status

    posts(steps)


def test_a_small_request_gets_no_huge_answer(posts) -> None:
    """`GetAll` is bounded, with the counters that are stored and those that the request makes."""

    async def steps(api: Any) -> None:
        increments, listings = [("Increment", f"c{number}") for number in range(600)], [("GetAll",)] * 600
        assert "INCLUDED_COUNTERS_MAX" in (await change(api, "a", *increments, *listings, status=400))["Message"]
        await change(api, "a", *increments)
        await change(api, "a", *listings, status=400)
        await batch(api, {"Type": "Counters", "Counters": operations("a", ("GetAll",))}, status=400)

    posts(steps)


def test_a_full_disk_refuses_no_read_and_no_deletion(posts) -> None:
    """Reading and deleting a counter need no disk space."""

    async def steps(api: Any) -> None:
        api.server.databases.find("db").database.admission.growth_refused = "the disk is full"
        assert totals((await change(api, "a", ("Get", "likes"), ("Delete", "likes")))["Counters"]) == [5]
        assert await values(api, "a") == {}

    posts(steps)


@pytest.mark.parametrize(
    ("read", "write"),
    [
        ("Object.values(counterRaw(this, 'c') ?? {})[0] ?? 0", "incrementCounter(this, 'c', 1)"),
        ("timeseries(this, 's').getStats().Count", "timeseries(this, 's').append(new Date(this.seen.length), 1)"),
    ],
)
def test_patches_of_one_group_see_all_of_each_other(posts, read: str, write: str) -> None:
    async def steps(api: Any) -> None:
        database = api.server.databases.find("db").database
        script = PatchScript(f"this.seen = [...this.seen ?? [], {read}]; {write}")
        await asyncio.gather(*(database.prepare([PatchCommand("a", script)]) for _ in range(6)))
        assert json.loads(database.get("a").json)["seen"] == list(range(6))

    posts(steps)


@pytest.mark.parametrize(
    "read", ["counter('b', 'fans')", "Object.values(counterRaw('b', 'fans'))[0]", "load('b') ? 2 : 0"]
)
def test_a_script_sees_nothing_that_was_committed_after_its_document_was_read(posts, monkeypatch, read: str) -> None:
    async def steps(api: Any) -> None:
        database = api.server.databases.find("db").database
        call = Patcher._call

        async def call_after_a_commit(*arguments: Any) -> Any:
            monkeypatch.setattr(Patcher, "_call", call)
            anonymous = {"@metadata": {"@collection": "Posts"}}
            await batch(api, {"Type": "PUT", "Id": "a", "Document": anonymous}, {"Type": "DELETE", "Id": "b"})
            return await call(*arguments)

        monkeypatch.setattr(Patcher, "_call", call_after_a_commit)
        script = PatchScript(f"if (this.By && ({read}) !== 2) throw new Error('the author is missing')")
        (result,) = await database.prepare([PatchCommand("a", script)])
        assert result.status == "NotModified"
        assert database.get("b") is None

    posts(steps)


def test_a_batch_that_reads_a_counter_and_then_deletes_its_document_misses_no_increment(posts, monkeypatch) -> None:
    async def steps(api: Any) -> None:
        database = api.server.databases.find("db").database
        call = Patcher._call

        async def call_before_an_increment(*arguments: Any) -> Any:
            monkeypatch.setattr(Patcher, "_call", call)
            outcome = await call(*arguments)
            await change(api, "a", ("Increment", "Likes", 1))
            return outcome

        monkeypatch.setattr(Patcher, "_call", call_before_an_increment)
        archiving = PatchCommand("b", PatchScript("this.Likes = counter('a', 'Likes')"))
        await database.prepare([archiving, DeleteCommand("a", None)])
        assert (json.loads(database.get("b").json)["Likes"], database.get("a")) == (6, None)

    posts(steps)


def test_a_script_that_deletes_a_document_for_its_counter_misses_no_increment(posts, monkeypatch) -> None:
    async def steps(api: Any) -> None:
        database = api.server.databases.find("db").database
        call = Patcher._call

        async def call_before_an_increment(*arguments: Any) -> Any:
            monkeypatch.setattr(Patcher, "_call", call)
            outcome = await call(*arguments)
            await change(api, "a", ("Increment", "Likes", 1))
            return outcome

        monkeypatch.setattr(Patcher, "_call", call_before_an_increment)
        for likes, is_deleted in ((5, False), (6, True)):
            script = PatchScript(f"if (counter(this, 'Likes') === {likes}) del(id(this))")
            await database.prepare([PatchCommand("a", script)])
            assert (database.get("a") is None) == is_deleted

    posts(steps)
