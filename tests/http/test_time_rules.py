"""Expiration, refresh and archiving: what a sweep does at a given moment, and what switches sweeps on."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any

from pynori import limits
from pynori.documents.time_rules import ARCHIVAL, EXPIRATION, REFRESH, Sweeper
from tests.http.test_attachments import DB, metadata
from tests.waiting import until

NOON = datetime(2030, 1, 1, 12, tzinfo=UTC)
DUE = ["2030-01-01", "2030-01-01T12:00:00.Z", "2030-01-01 12:00", "2030-01-01T13:00:00+0100", "0001-01-01T00:00+14:00"]
NOT_DUE = [
    "2030-01-02",
    "2030-01-01T12:00:00.0010000Z",
    "2030-01-01T11:30:00-01:00",
    "9999-12-31T23:59-14:00",
    None,
    "",
    5,
]


async def put(api: Any, id: Any, name: str, moment: Any) -> None:
    await api.json("PUT", f"{DB}/docs?id={id}", {"n": 1, "@metadata": {"@collection": "Notes", name: moment}}, 201)


def test_what_is_due_expires(run, open_api, monkeypatch) -> None:
    """In steps, up to the bound of a sweep, by the moment that the document has last; also on a full disk."""
    monkeypatch.setattr(limits, "TIME_RULE_DOCUMENTS_STEP", 2)

    async def main() -> None:
        async with open_api() as api:
            database = api.server.databases.find("db").database
            for id in ("0", "prolonged"):
                await put(api, id, "@expires", "2029-01-01")
            assert await Sweeper(database, EXPIRATION).sweep(NOON.replace(year=2028), 100) == 0
            await put(api, "prolonged", "@expires", "2030-01-02")
            for id, moment in enumerate(DUE + NOT_DUE):
                await put(api, id, "@expires", moment)
            database.admission.growth_refused = "the disk is full"
            assert [await Sweeper(database, EXPIRATION).sweep(NOON, 3) for _ in range(3)] == [3, 2, 0]
            assert [each for id, each in enumerate(DUE + NOT_DUE) if database.get(str(id))] == NOT_DUE
            assert await Sweeper(database, EXPIRATION).sweep(NOON + timedelta(days=1), 100) == 4

    run(main())


def test_a_write_during_a_sweep_wins(run, open_api, monkeypatch) -> None:
    """A document that gets more time between the sweep's read and its write stays; its neighbour goes."""

    async def main() -> None:
        async with open_api() as api:
            database = api.server.databases.find("db").database
            sweeper, submit = Sweeper(database, EXPIRATION), database.submit
            for id in "ab":
                await put(api, id, "@expires", "2030-01-01")
            await sweeper.sweep(NOON, 0)

            async def overtaken(batch: Any, **options: bool) -> Any:
                await put(api, "a", "@expires", "2031-01-01")
                return await submit(batch, **options)

            monkeypatch.setattr(database, "submit", overtaken)
            assert await sweeper.sweep(NOON, 100) == 1
            assert database.get("a") and not database.get("b")

    run(main())


def test_a_refresh_changes_nothing_else(run, open_api) -> None:
    """Numbers keep their digits, and attachments stay."""

    async def main() -> None:
        async with open_api() as api:
            database = api.server.databases.find("db").database
            numbers = b'{"a":1.10,"b":123456789012345678901234567890,'
            await database.put("A", numbers + b'"@metadata":{"@refresh":"2030-01-01","own":1}}')
            await api.json("PUT", f"{DB}/attachments?id=A&name=x", b"1", 201)
            before = await metadata(api, "a")
            assert await Sweeper(database, REFRESH).sweep(NOON, 100) == 1
            after = await metadata(api, "a")
            changed = {name for name in before if before[name] != after.get(name)}
            assert changed == {"@refresh", "@change-vector", "@last-modified"}
            assert database.get("a").json.startswith(numbers)

    run(main())


def test_indexes_leave_out_archived_documents(run, open_api) -> None:
    """Every kind of index does, unless its definition says otherwise. A patch archives, and brings back."""
    linq, script = "from n in docs.Notes select new { n.n }", "map('Notes', n => ({ n: n.n }))"
    reduce = "groupBy(x => 1).aggregate(g => ({ n: g.values.reduce((sum, x) => sum + x.n, 0) }))"
    indexes = [
        {"Name": "Linq", "Maps": [linq]}, {"Name": "Script", "Maps": [script]},
        {"Name": "Sum", "Maps": [script], "Reduce": reduce},
        {"Name": "Both", "Maps": [linq], "ArchivedDataProcessingBehavior": "IncludeArchived"},
        {"Name": "Only", "Maps": [script], "ArchivedDataProcessingBehavior": "ArchivedOnly"},
    ]  # fmt: skip
    queries = ["from Notes", "from Notes where n = 1", "from Notes group by n select count() as n"]
    queries += [f"from index {each['Name']}" for each in indexes]

    async def sums(api: Any) -> list[int]:
        asked = [{"Query": each, "WaitForNonStaleResults": True} for each in queries]
        answers = [await api.json("POST", f"{DB}/queries", each) for each in asked]
        return [sum(result["n"] for result in each["Results"]) for each in answers]

    async def main() -> None:
        async with open_api() as api:
            await api.json("PUT", f"{DB}/admin/indexes", {"Indexes": indexes}, 201)
            for id in "abc":
                await put(api, id, "@archive-at", None)
            await api.json("PATCH", f"{DB}/docs?id=a", {"Patch": {"Script": "archived.archiveAt(this, '2030-01-01')"}})
            assert await sums(api) == [3, 3, 3, 3, 3, 3, 3, 0]
            assert await Sweeper(api.server.databases.find("db").database, ARCHIVAL).sweep(NOON, 100) == 1
            assert (await metadata(api, "a"))["@flags"] == "Archived"
            await api.json("PUT", f"{DB}/attachments?id=a&name=x", b"1", 201)
            assert await sums(api) == [3, 2, 2, 2, 2, 2, 3, 1]
            for flags in ("", "?nativeStages=false"):
                report = {"Query": "from Notes group by n select count(), max(n)"}
                assert (await api.json("POST", f"{DB}/queries{flags}", report))["Results"][0]["Count"] == 2
            await api.json("PATCH", f"{DB}/docs?id=a", {"Patch": {"Script": "archived.unarchive(this)"}})
            assert await sums(api) == [3, 3, 3, 3, 3, 3, 3, 0]

    run(main())


def test_a_configuration_switches_its_rule_on(run, open_api) -> None:
    """A document expires with its guard. A disabled rule does nothing, and a wrong configuration is refused."""

    async def main() -> None:
        async with open_api() as api:
            database = api.server.databases.find("db").database
            command = {"Type": "PUT", "Id": "A", "Document": {"@metadata": {"@expires": "2020-01-01"}}}
            await api.json("POST", f"{DB}/bulk_docs", {"Commands": [command], "TransactionMode": "ClusterWide"}, 201)
            assert database.get("a") and database.value_of("rvn-atomic/a")
            await put(api, "b", "@refresh", "2020-01-01")
            await api.json("GET", f"{DB}/expiration/config", None, 404)
            refused = await api.json("POST", f"{DB}/admin/expiration/config", {"DeleteFrequencyInSec": "often"}, 400)
            assert "DeleteFrequencyInSec" in refused["Message"]
            refused = await api.json("POST", f"{DB}/admin/expiration/config", {"disabled": True}, 400)
            assert "got 'disabled'" in refused["Message"]
            await api.json("POST", f"{DB}/admin/refresh/config", {"RefreshFrequencyInSec": 1, "Disabled": True})
            await api.json("POST", f"{DB}/admin/expiration/config", {"DeleteFrequencyInSec": 1})
            assert (await api.json("GET", f"{DB}/expiration/config"))["DeleteFrequencyInSec"] == 1
            await until(lambda: not (database.get("a") or database.value_of("rvn-atomic/a")))
            assert "@refresh" in await metadata(api, "b")

    run(main())


def test_only_a_sweep_archives(run, open_api) -> None:
    """An application's own `@archived` hides nothing. The flag of a sweep outlasts saves, and a revert restores it."""

    async def main() -> None:
        async with open_api() as api:
            database = api.server.databases.find("db").database
            await api.json("POST", f"{DB}/admin/revisions/config", {"Default": {}})

            async def patch(script: str, status: int = 200) -> None:
                await api.json("PATCH", f"{DB}/docs?id=a", {"Patch": {"Script": script}}, status)

            async def is_indexed() -> bool:
                query = {"Query": "from Notes where n = 1", "WaitForNonStaleResults": True}
                return bool((await api.json("POST", f"{DB}/queries", query))["Results"])

            await put(api, "a", "@archived", True)
            await patch("archived.archiveAt(this, new Date('soon'))", 500)
            await patch("archived.archiveAt(this, '2030-01-01')")
            assert await is_indexed() and (await metadata(api, "a"))["@archived"]
            assert await Sweeper(database, ARCHIVAL).sweep(NOON, 100) == 1
            archived = {"IdToChangeVector": {"a": database.get("a").change_vector}}
            for mode in ("SingleNode", "ClusterWide"):
                command = {"Type": "PUT", "Id": "a", "Document": {"n": 1, "@metadata": await metadata(api, "a")}}
                await api.json("POST", f"{DB}/bulk_docs", {"Commands": [command], "TransactionMode": mode}, 201)
                assert not await is_indexed()
            await patch("archived.unarchive(this)")
            assert await is_indexed()
            await api.call("POST", f"{DB}/revisions/revert/docs", archived)
            assert not await is_indexed()

    run(main())
