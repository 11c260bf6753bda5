"""Details of responses on which RavenDB's clients for .NET and Java rely."""

from __future__ import annotations

import pytest

from pynori.documents.series import deleted_ranges
from tests.queries.conftest import Desk
from tests.queries.conftest import desk as desk
from tests.queries.helpers import Run

DB = "/databases/db"
MAP = "from d in docs.D select new { d.S, d.N }"
THROWS = "declare function f(d) { if (d.N == $bad) throw 'no'; return { N: d.N } }"


@pytest.mark.parametrize(("filter", "limit"), [("", ""), ("", "limit 900"), ("filter d.N >= 0", "")])
def test_a_stream_sends_every_row_before_the_one_that_fails(desk: Run, filter: str, limit: str) -> None:
    async def body(desk: Desk) -> None:
        documents = ({"N": number, "@metadata": {"@collection": "D"}} for number in range(800))
        commands = [{"Type": "PUT", "Id": f"d/{document['N']}", "Document": document} for document in documents]
        await desk.api.json("POST", f"{DB}/bulk_docs", {"Commands": commands}, 201)
        text = f"{THROWS} from D as d {filter} select f(d) {limit}"
        for bad in (0, 2, 8, 300):
            _, *items, last = await desk.lines(text, bad=bad)
            assert [item["Item"]["N"] for item in items] == list(range(bad))
            assert "JavaScriptException" in last["Error"]

    desk(body)


def test_compound_fields_are_kept_and_rebuild_nothing(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        await desk.define("I", MAP)
        indexes = desk.api.server.databases.find("db").indexes
        index = indexes.find("I")
        definition = {"Name": "I", "Maps": [MAP], "CompoundFields": [["S", "N"]]}
        assert (await desk.api.json("POST", f"{DB}/indexes/has-changed", definition))["Changed"]
        await desk.define("I", MAP, CompoundFields=[["S", "N"]])
        assert (await desk.api.json("GET", f"{DB}/indexes?name=I"))["Results"][0]["CompoundFields"] == [["S", "N"]]
        assert indexes.all() == [index]
        await desk.api.json("PUT", f"{DB}/admin/indexes", {"Indexes": [definition | {"CompoundFields": "S"}]}, 400)

        await desk.define("Locked", MAP, LockMode="LockedError")  # as a release that dropped them has stored it
        await desk.define("Locked", MAP, LockMode="LockedError", CompoundFields=[["S", "N"]])

    desk(body)


def test_an_atomic_guard_shows_when_its_document_expires(desk: Run) -> None:
    expires = {"@expires": "2099-01-01T00:00:00.0000000Z"}

    async def body(desk: Desk) -> None:
        commands = [
            {"Type": "PUT", "Id": "A", "Document": {"@metadata": expires}},
            {"Type": "PUT", "Id": "B", "Document": {"@metadata": {}}},
        ]
        await desk.api.json("POST", f"{DB}/bulk_docs", {"Commands": commands, "TransactionMode": "ClusterWide"}, 201)
        for selection in ("key=rvn-atomic/A&key=rvn-atomic/B", "startsWith=rvn-atomic/"):
            values = [
                result["Value"] for result in (await desk.api.json("GET", f"{DB}/cmpxchg?{selection}"))["Results"]
            ]
            assert values == [{"Object": {"Id": "A"}, "@metadata": expires}, {"Object": {"Id": "B"}}]

    desk(body)


@pytest.mark.parametrize("first", ["search(Name, 'a')", "exact(Name = 'A')"])
def test_the_index_of_a_search_also_serves_a_comparison(desk: Run, first: str) -> None:
    async def body(desk: Desk) -> None:
        await desk.put("users/1", "Users", Name="A")
        name = (await desk.ask(f"from Users where {first}"))["IndexName"]
        compared = await desk.ask("from Users where Name = 'a' order by Name")
        assert (compared["IndexName"], compared["TotalResults"]) == (name, 1)

    desk(body)


def test_a_query_that_includes_a_value_is_cached_until_the_value_changes(desk: Run) -> None:
    """Other entries of the cluster's log, such as the query's own automatic index, leave its etag as it is."""

    async def body(desk: Desk) -> None:
        await desk.put("users/1", "Users", Name="A", Key="k")
        stored = await desk.api.json("PUT", f"{DB}/cmpxchg?key=k&index=0", {"Object": 1})
        query = {"Query": "from Users where Name = 'a' include cmpxchg(Key)"}
        first = await desk.api.json("POST", f"{DB}/queries", query)
        etag = f'"{first["ResultEtag"]}"'
        for number in range(3):
            await desk.api.json("POST", f"{DB}/queries", query, 304, if_none_match=etag)
            await desk.define(f"I{number}", MAP)
        await desk.api.json("PUT", f"{DB}/cmpxchg?key=k&index={stored['Index']}", {"Object": 2})
        changed = await desk.api.json("POST", f"{DB}/queries", query, if_none_match=etag)
        assert changed["CompareExchangeValueIncludes"]["k"]["Value"]["Object"] == 2

    desk(body)


def test_the_detailed_statistics_count_deleted_ranges(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        await desk.put("d/1", "D")
        appends = [{"Timestamp": f"2020-01-0{day}T00:00:00Z", "Values": [1]} for day in (1, 2, 3)]
        deletes = [{"From": "2020-01-01T00:00:00Z", "To": "2020-01-02T00:00:00Z"}]
        for operation, count in (({"Appends": appends}, 0), ({"Deletes": deletes}, 1)):
            assert (await desk.api.call("POST", f"{DB}/timeseries?docId=d/1", {"Name": "t", **operation})).status < 300
            assert (await desk.api.json("GET", f"{DB}/stats/detailed"))["CountOfTimeSeriesDeletedRanges"] == count

    desk(body)


def test_many_rows_of_time_series_are_rarely_scanned(desk: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    scans: list[object] = []
    monkeypatch.setattr(deleted_ranges, "ROWS_STEP", 0)
    monkeypatch.setattr(deleted_ranges, "_scan", lambda snapshot: scans.append(snapshot) or 0)

    async def body(desk: Desk) -> None:
        await desk.put("d/1", "D")
        operation = {"Appends": [{"Timestamp": "2020-01-01T00:00:00Z", "Values": [1]}]}
        for name in "abc":
            for change in (operation, {"Deletes": [{}]}):
                assert (
                    await desk.api.call("POST", f"{DB}/timeseries?docId=d/1", {"Name": name, **change})
                ).status < 300
            await desk.api.json("GET", f"{DB}/stats/detailed")
        assert len(scans) == 1

    desk(body)


def test_errors_have_the_types_that_ravendb_gives(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        long_key = await desk.api.json("PUT", f"{DB}/cmpxchg?key={'k' * 513}&index=0", {"Object": 1}, 400)
        assert long_key["Type"] == "Raven.Client.Exceptions.CompareExchangeKeyTooBigException"
        included = await desk.api.json("POST", f"{DB}/streams/queries", {"Query": "from D include Friend"}, 400)
        assert included["Type"] == "System.NotSupportedException"

    desk(body)


@pytest.mark.parametrize(
    ("fields", "status"),
    [
        ({"user_agent": "Apache-HttpClient/5.4"}, 304),
        ({"raven_client_version": "7.2.7.72051"}, 304),
        ({"raven_client_version": "7.2.10"}, 404),
        ({"raven_client_version": "5.0.0.4", "user_agent": "python-requests/2"}, 404),
        ({}, 404),
        ({"accept": "*/*"}, 404),
        *(({"user_agent": agent}, 404) for agent in ("python-requests/2", "node", "Bun/1.2", "Amazon CloudFront")),
    ],
)
def test_a_lazy_load_of_a_document_that_is_known_as_missing(desk: Run, fields: dict[str, str], status: int) -> None:
    async def body(desk: Desk) -> None:
        load = {"Url": f"{DB}/docs", "Query": "?id=none", "Headers": {"If-None-Match": '"404 Response"'}}
        response = await desk.api.json("POST", f"{DB}/multi_get", {"Requests": [load]}, **fields)
        assert response["Results"][0]["StatusCode"] == status

    desk(body)
