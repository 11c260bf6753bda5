"""Revisions over HTTP: rules, reads, includes, forced ones, deletion, enforcement and reverts."""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime, timedelta
from typing import Any
from urllib.parse import quote

import pytest
from pynori_core.documents import hold_clock

from pynori.documents.kinds import note_command
from pynori.runtime.time.clock import wire_ticks
from tests.core.carrying import batch_with

DB = "/databases/db"
KEEP, AGE = "MinimumRevisionsToKeep", "MinimumRevisionAgeToKeep"


class Shop:
    """One database, with short ways to its revisions."""

    def __init__(self, api: Any) -> None:
        self.api = api

    async def ask(self, method: str, path: str, body: Any = None, status: int = 200) -> Any:
        return await self.api.json(method, DB + path, body, status)

    async def configure(self, **collections: dict[str, Any]) -> None:
        await self.ask("POST", "/admin/revisions/config", {"Collections": collections})

    async def put(self, id: str, *values: Any, collection: str = "Users") -> dict[str, Any]:
        """One version for each value; gives the metadata of the last."""
        for value in values:
            await self.ask("PUT", f"/docs?id={id}", {"n": value, "@metadata": {"@collection": collection}}, 201)
        return (await self.get(id))["@metadata"]

    async def get(self, id: str) -> dict[str, Any]:
        return (await self.ask("GET", f"/docs?id={id}"))["Results"][0]

    async def batch(self, *commands: dict[str, Any]) -> list[Any]:
        return (await self.ask("POST", "/bulk_docs", {"Commands": commands}, 201))["Results"]

    async def delete(self, id: str) -> None:
        await self.batch({"Type": "DELETE", "Id": id})

    async def attach(self, id: str, names: str) -> None:
        for name in names:
            await self.ask("PUT", f"/attachments?id={id}&name={name}", name.encode(), 201)

    async def increment(self, id: str, name: str, delta: int) -> None:
        operations = {"DocumentId": id, "Operations": [{"Type": "Increment", "CounterName": name, "Delta": delta}]}
        await self.ask("POST", "/counters", {"Documents": [operations]})

    async def now(self) -> str:
        return (await self.put("clock", 0, collection="Clocks"))["@last-modified"]

    async def history(self, query: str) -> list[Any]:
        """The values, None for a deletion."""
        return [each.get("n") for each in (await self.ask("GET", f"/revisions?id={query}"))["Results"]]

    async def operation(self, path: str, **body: Any) -> dict[str, Any]:
        id = (await self.ask("POST", path, body))["OperationId"]
        while (state := await self.ask("GET", f"/operations/state?id={id}"))["Status"] == "InProgress":
            await asyncio.sleep(0.01)
        assert state["Status"] == "Completed", state
        return state["Result"]


@pytest.fixture
def in_shop(run, open_api):
    async def main(steps: Any) -> None:
        async with open_api() as api:
            await steps(Shop(api))

    return lambda steps: run(main(steps))


@pytest.mark.parametrize(
    ("rule", "kept"),
    [
        ({}, [None, 3, 2, 1, 0]),
        ({KEEP: 2}, [None, 3]),
        ({KEEP: 0}, []),
        ({KEEP: 1, AGE: "1.00:00:00"}, [None, 3, 2, 1, 0]),
        ({KEEP: 1, AGE: "00:00:00"}, [None]),
        ({KEEP: 1, "MaximumRevisionsToDeleteUponDocumentUpdate": 0}, [None, 3, 2, 1, 0]),
        ({"PurgeOnDelete": True}, []),
        ({"Disabled": True}, []),
    ],
)
def test_rules(in_shop, rule: dict[str, Any], kept: list[Any]) -> None:
    """A version from before the rule, three changes, a put of the same and a deletion leave what the rule says."""

    async def steps(shop: Shop) -> None:
        await shop.put("a", 0)
        await shop.configure(USERS=rule)
        await shop.put("a", 1, 2, 3, 3)
        await shop.put("other", 1, collection="Others")
        await shop.delete("a")
        assert await shop.history("A") == kept
        assert (await shop.ask("GET", "/stats"))["CountOfRevisionDocuments"] == len(kept)
        assert len((await shop.ask("GET", "/revisions/bin"))["Results"]) == bool(kept)

    in_shop(steps)


@pytest.mark.parametrize("has_rule_first", [False, True])
def test_a_version_is_kept_for_its_age_after_it_was_replaced(in_shop, has_rule_first: bool) -> None:
    """The last versions were written long ago. Those before them were also replaced long ago, and go."""

    async def steps(shop: Shop) -> None:
        rule = {AGE: "30.00:00:00"}
        if has_rule_first:
            await shop.configure(Users=rule)
        try:
            for days in (90, 60):
                hold_clock(wire_ticks(datetime.now(UTC) - timedelta(days=days)))
                await shop.put("edited", days)
                await shop.put("deleted", days)
            await shop.attach("deleted", "x")
        finally:
            hold_clock(0)
        await shop.configure(Users=rule)
        await shop.put("edited", 1, 0)
        await shop.delete("deleted")
        await shop.operation("/admin/revisions/config/enforce")

        assert await shop.history("edited") == [0, 1, 60]
        assert await shop.history("deleted") == [None, 60]
        kept = (await shop.ask("GET", "/revisions?id=deleted"))["Results"][1]["@metadata"]
        await shop.ask("POST", "/revisions/revert/docs", {"IdToChangeVector": {"deleted": kept["@change-vector"]}})
        assert (await shop.api.call("GET", DB + "/attachments?id=deleted&name=x")).body == b"x"

    in_shop(steps)


def test_reads_and_includes(in_shop) -> None:
    """Pages, moments and change vectors find their revisions, also along with loads and queries."""

    async def steps(shop: Shop) -> None:
        await shop.configure(Users={})
        second = await shop.put("a", 1, 2)
        vector, moment = second["@change-vector"], second["@last-modified"]
        await shop.put("a", *range(3, 9), vector)
        assert await shop.history("a&start=1&pageSize=7") == [8, 7, 6, 5, 4, 3, 2]
        assert await shop.history(f"a&before={moment}") == await shop.history(f"a&before{moment}") == [2]
        assert await shop.history("a&before=2001-01-01") == []
        assert await shop.ask("GET", "/revisions/count?id=a") == {"RevisionsCount": 9}
        found = await shop.ask("GET", f"/revisions?changeVector={quote(vector)}&changeVector=x&metadataOnly=true")
        assert found["Results"] == [{"@metadata": {**second, "@flags": "HasRevisions, Revision"}}, None]
        for answer in (
            await shop.ask("GET", "/docs?id=a&revisions=n"),
            await shop.ask("GET", f"/docs?id=a&revisionsBefore={moment}"),
            await shop.ask("POST", "/queries", {"Query": "from Users as u include revisions(u.n)"}),
            await shop.ask("POST", "/queries", {"Query": f"from Users include revisions('{moment}')"}),
        ):
            assert [each["Revision"]["n"] for each in answer["RevisionIncludes"]] == [2]

    in_shop(steps)


def test_forced_revisions(in_shop) -> None:
    """They need no configuration, are made once, and go only when they are asked to."""

    async def steps(shop: Shop) -> None:
        vector = (await shop.put("a", 1))["@change-vector"]
        document = {"n": 2, "@metadata": {"@collection": "Users"}}
        put = {"Type": "PUT", "Id": "a", "Document": document, "ChangeVector": vector}
        force = {"Type": "ForceRevisionCreation", "Id": "a"}
        results = await shop.batch({**put, "ForceRevisionCreationStrategy": "Before"}, force, force)
        assert [each.get("RevisionCreated") for each in results] == [None, True, False]
        await shop.delete("a")
        await shop.operation("/admin/revisions/config/enforce")
        await shop.ask("DELETE", "/admin/revisions", {"DocumentIds": ["a"]})
        assert await shop.history("a") == [None, 2, 1]
        await shop.operation("/admin/revisions/config/enforce", IncludeForceCreated=True)
        assert await shop.history("a") == []

    in_shop(steps)


def test_removing(in_shop, monkeypatch: pytest.MonkeyPatch) -> None:
    """Enforcement, deletion and the bin's cleaner take what they are told to, in several steps."""
    monkeypatch.setattr("pynori.limits.REVISIONS_STEP", 2)

    async def steps(shop: Shop) -> None:
        await shop.configure(Users={}, Others={})
        for id in "abc":
            last = await shop.put(id, *range(8))
        await shop.put("other", 1, collection="Others")
        await shop.configure(Users={KEEP: 3})
        done = await shop.operation("/admin/revisions/config/enforce", Collections=["users"])
        assert (done["ScannedDocuments"], done["RemovedRevisions"], await shop.history("other")) == (3, 15, [1])
        await shop.operation("/admin/revisions/config/enforce")
        assert "@flags" not in (await shop.get("other"))["@metadata"]
        await shop.ask("DELETE", "/admin/revisions", {"DocumentIds": ["b", "c"], "From": last["@last-modified"]})
        await shop.delete("a")
        await shop.ask("POST", "/admin/revisions/bin-cleaner/config", {"MinimumEntriesAgeToKeepInMin": 0})
        while await shop.history("a"):
            await asyncio.sleep(0.01)
        assert (await shop.history("b"), await shop.history("c")) == ([7, 6, 5], [6, 5])

    in_shop(steps)


def test_revert_to_a_moment(in_shop) -> None:
    """Changes and deletions are undone and new documents go; one whose history was cut off stays."""

    async def steps(shop: Shop) -> None:
        await shop.configure(Users={KEEP: 3})
        for id in ("changed", "deleted", "cut", "same"):
            same = await shop.put(id, 1)
        await shop.put("changed", 2)
        await shop.delete("deleted")
        await shop.put("cut", 2, 3, 4)
        await shop.put("new", 1)
        done = await shop.operation("/revisions/revert", Time=same["@last-modified"])
        found = {each["@metadata"]["@id"]: each["n"] for each in (await shop.ask("GET", "/docs"))["Results"]}
        assert found == {"changed": 1, "deleted": 1, "cut": 4, "same": 1}
        assert (done["RevertedDocuments"], list(done["Warnings"])) == (3, ["cut"])
        assert await shop.history("changed") == [1, 2, 1]

    in_shop(steps)


def test_a_revert_brings_back_attachments_and_counters(in_shop) -> None:
    """The revision has kept the content through a deletion and a sweep."""

    async def steps(shop: Shop) -> None:
        await shop.configure(Users={})
        await shop.put("a", 1)
        await shop.ask("PUT", "/attachments?id=a&name=f", b"kept", 201)
        await shop.increment("a", "c", 4)
        vector = (await shop.put("a", 2))["@change-vector"]
        await shop.delete("a")
        await shop.api.server.databases.find("db").database.contents.sweep()
        await shop.put("a", 3, collection="Others")
        await shop.ask("POST", "/revisions/revert/docs", {"IdToChangeVector": {"a": vector}})
        assert (await shop.get("a"))["n"] == 2 and "@counters-snapshot" not in (await shop.get("a"))["@metadata"]
        assert (await shop.api.call("GET", f"{DB}/attachments?id=a&name=f")).body == b"kept"
        assert (await shop.ask("GET", "/counters?docId=a"))["Counters"][0]["TotalValue"] == 4

    in_shop(steps)


def test_a_revert_of_documents_is_planned_again_after_another_write(in_shop, monkeypatch) -> None:
    async def steps(shop: Shop) -> None:
        await shop.configure(Users={})
        await shop.put("a", 1)
        vector = (await shop.get("a"))["@metadata"]["@change-vector"]
        database = shop.api.server.databases.find("db").database
        submit = type(database).submit

        async def submit_after_a_save(self, batch):
            monkeypatch.undo()
            await shop.put("a", 2)
            return await submit(self, batch)

        monkeypatch.setattr(type(database), "submit", submit_after_a_save)
        await shop.ask("POST", "/revisions/revert/docs", {"IdToChangeVector": {"a": vector}})
        revisions = (await shop.ask("GET", "/revisions?id=a"))["Results"]
        assert [revision["n"] for revision in revisions] == [1, 2, 1]

    in_shop(steps)


def test_a_revert_deletes_only_what_is_known_to_be_younger(in_shop) -> None:
    """Earlier limits or a request have taken the old revisions, which the present rule does not show."""

    async def steps(shop: Shop) -> None:
        await shop.configure(Users={KEEP: 2})
        for id in "abc":
            await shop.put(id, 1)
        moment = await shop.now()
        await shop.delete("c")
        for id, *values in (("a", 2, 3), ("b", 2), ("c", 2, 3)):
            await shop.put(id, *values)
        await shop.ask("DELETE", "/admin/revisions", {"DocumentIds": ["b"], "To": moment})
        await shop.configure(Users={})
        done = await shop.operation("/revisions/revert", Time=moment)
        assert (done["RevertedDocuments"], sorted(done["Warnings"])) == (0, ["a", "b", "c"])

    in_shop(steps)


def test_a_version_without_a_revision_is_kept_behind_older_ones(in_shop) -> None:
    """Puts that change nothing still make none, also when a counter has moved."""

    async def steps(shop: Shop) -> None:
        await shop.put("a", 1)
        await shop.increment("a", "c", 1)
        await shop.batch({"Type": "ForceRevisionCreation", "Id": "a"})
        await shop.put("a", 2)
        await shop.configure(Users={})
        await shop.put("a", 3, 3)
        await shop.increment("a", "c", 1)
        await shop.put("a", 3, 4)
        assert await shop.history("a") == [4, 3, 2, 1]

    in_shop(steps)


def test_a_revert_makes_one_revision(in_shop) -> None:
    """It has the attachments and counters that came back; a counter that has not moved since keeps its value."""

    async def steps(shop: Shop) -> None:
        await shop.configure(Users={KEEP: 9})
        await shop.put("a", 1)
        await shop.attach("a", "xy")
        for name in ("still", "moved", "still"):
            await shop.increment("a", name, 1)
        moment = await shop.now()
        await shop.put("a", 2)
        await shop.attach("a", "vw")
        await shop.increment("a", "moved", 5)
        before = await shop.history("a")
        await shop.operation("/revisions/revert", Time=moment)
        assert await shop.history("a") == [1, *before]
        metadata = (await shop.ask("GET", "/revisions?id=a"))["Results"][0]["@metadata"]
        assert metadata["@counters-snapshot"] == {"moved": 1, "still": 2} and "Reverted" in metadata["@flags"]
        assert [each["Name"] for each in metadata["@attachments"]] == ["x", "y"]

    in_shop(steps)


def test_an_import_keeps_the_history_or_says_why_not(in_shop) -> None:
    """Attachments push no revision out of a copy with limits, and deleted revisions do not count as stored."""

    async def steps(shop: Shop) -> None:
        await shop.put("a", 1)
        await shop.attach("a", "wxyz")
        await shop.configure(Users={"PurgeOnDelete": True})
        await shop.put("a", 2, 3)
        lines = (await shop.api.call("GET", f"{DB}/export")).body
        await shop.api.json("PUT", "/admin/databases", {"DatabaseName": "copy"}, 201)
        await shop.api.json("POST", "/databases/copy/admin/revisions/config", {"Default": {KEEP: 4}})
        await shop.api.json("POST", "/databases/copy/import", lines)
        copied = await shop.api.json("GET", "/databases/copy/revisions?id=a")
        assert [each["n"] for each in copied["Results"]] == [3, 3, 2, 1]
        await shop.delete("a")
        assert (await shop.ask("POST", "/import", lines))["Rejected"] == 3

    in_shop(steps)


def test_indexes_become_fresh_when_the_last_row_was_erased(in_shop) -> None:
    """No row has the last etag then, and those before it are no documents."""

    async def steps(shop: Shop) -> None:
        await shop.configure(Users={})
        await shop.put("a", 1)
        for body in (b"noted", b"again"):
            commands = batch_with(note_command("n", b"", body), note_command("n", b"", b""))
            await shop.api.server.databases.find("db").database.submit(commands)
            for text in ("from @all_docs where n = 1", "from Users group by n select count()", "from @all_docs"):
                found = await shop.ask("POST", "/queries", {"Query": text, "WaitForNonStaleResults": True})
                assert len(found["Results"]) == 1

    in_shop(steps)


def test_refusals_name_the_cause(in_shop) -> None:
    """Each wrong request is answered with what is wrong in it."""

    async def steps(shop: Shop) -> None:
        for method, path, body, said in (
            ("POST", "/admin/revisions/config", {"Default": {KEEP: -1}}, KEEP),
            ("POST", "/admin/revisions/config", {"Default": {AGE: "30 days"}}, "30 days"),
            ("POST", "/admin/revisions/config", {"Collections": {"a": {}, "A": {}}}, "one collection"),
            ("GET", "/revisions?id=a&before=yesterday", None, "'before'"),
            ("POST", "/revisions/revert", {}, "'Time'"),
            ("POST", "/revisions/revert/docs", {"IdToChangeVector": {"a": "A:1"}}, "doesn't exist"),
            ("DELETE", "/admin/revisions", {}, "DocumentIds"),
            (
                "POST",
                "/bulk_docs",
                {"Commands": [{"Type": "ForceRevisionCreation", "Id": "a"}]},
                "Failed to create revision",
            ),
        ):
            answer = await shop.api.call(method, DB + path, body)
            assert answer.status >= 400 and said.encode() in answer.body, answer

    in_shop(steps)


def test_a_revert_can_expect_and_keep_the_present_version(run, open_api) -> None:
    async def main() -> None:
        async with open_api() as api:
            shop = Shop(api)
            await shop.put("users/1", 1)
            await shop.batch({"Type": "ForceRevisionCreation", "Id": "users/1"})
            first = (await shop.get("users/1"))["@metadata"]["@change-vector"]
            second = (await shop.put("users/1", 2))["@change-vector"]
            revert = {"IdToChangeVector": {"users/1": first}, "KeepCurrent": True}
            await shop.ask(
                "POST", "/revisions/revert/docs", revert | {"ExpectedChangeVectors": {"users/1": first}}, 412
            )
            assert (await shop.get("users/1"))["n"] == 2
            await shop.ask("POST", "/revisions/revert/docs", revert | {"ExpectedChangeVectors": {"users/1": second}})
            assert (await shop.get("users/1"))["n"] == 1
            assert [revision["n"] for revision in (await shop.ask("GET", "/revisions?id=users/1"))["Results"]] == [2, 1]

    run(main())
