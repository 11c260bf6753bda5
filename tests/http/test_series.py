"""Time series over HTTP: ranges and pages, batches, includes, queries, scripts, notifications, policies, refusals."""

from __future__ import annotations

import asyncio
import json
import random
import statistics
from collections.abc import Awaitable, Callable
from datetime import datetime, timedelta
from itertools import product
from typing import Any

import pytest

from pynori.documents.series import includes, reads
from pynori.http.handlers import series_ranges
from pynori.queries.results import series_query

from .test_changes import watching

DB = "/databases/db"
HEAT = f"{DB}/timeseries?docId=rooms/1&name=heat"


def at(minutes: float) -> str:
    return (datetime(2020, 1, 1) + timedelta(minutes=minutes)).isoformat(timespec="microseconds") + "0Z"


def entry(minutes: float, *values: Any, tag: str | None = None) -> dict[str, Any]:
    return {"Timestamp": at(minutes), "Values": list(values), "Tag": tag}


def firsts(entries: list[Any]) -> list[Any]:
    return [each["Values"][0] for each in entries]


ENTRIES = [entry(60, 1, tag="s/a"), entry(90, 4, 10, tag="s/b"), entry(105, 2), entry(240, 8, tag="s/a")]


async def change(api: Any, name: str, id: str = "rooms/1", status: int = 204, **operations: Any) -> Any:
    return await api.json("POST", f"{DB}/timeseries?docId={id}", {"Name": name, **operations}, status)


async def query(api: Any, text: str, status: int = 200, path: str = "queries", **parameters: Any) -> Any:
    asked = {"Query": text, "QueryParameters": parameters, "WaitForNonStaleResults": True}
    return await api.json("POST", f"{DB}/{path}", asked, status)


async def selected(api: Any, text: str, **parameters: Any) -> Any:
    return (await query(api, f"from Rooms as r select timeseries({text})", **parameters))["Results"][0]["Results"]


@pytest.fixture
def with_room(run, open_api) -> Callable[[Callable[[Any], Awaitable[None]]], None]:
    """Runs a coroutine function against a room that has the series Heat, and two sensors."""

    async def main(body: Callable[[Any], Awaitable[None]]) -> None:
        async with open_api() as api:
            for id, collection, floor in (("rooms/1", "Rooms", 2), ("s/a", "Sensors", 1), ("s/b", "Sensors", 2)):
                document = {"Floor": floor, "Room": "rooms/1", "@metadata": {"@collection": collection}}
                await api.json("PUT", f"{DB}/docs?id={id}", document, 201)
            await change(api, "Heat", Appends=ENTRIES[::-1])
            await body(api)

    return lambda body: run(main(body))


def test_ranges_and_pages(with_room) -> None:
    """An answer tells the ends of what it has completely, and an unchanged one is a 304."""

    @with_room
    async def _(api) -> None:
        whole = await api.call("GET", HEAT)
        shown = [{**each, "IsRollup": False} for each in ENTRIES]
        assert json.loads(whole.body) == {"From": None, "To": None, "TotalResults": 4, "Entries": shown}
        assert (await api.call("GET", HEAT, if_none_match=whole.fields["etag"])).status == 304
        page = await api.json("GET", f"{HEAT}&start=1&pageSize=2&includeTags=true&includeDocument=true")
        assert (page["From"], page["To"], page["Entries"]) == (at(90), at(105), shown[1:3])
        assert list(page["Includes"]) == ["rooms/1", "s/b"]
        beyond = await api.json("GET", f"{HEAT}&start=9")
        assert beyond["Entries"] == [] and beyond["From"] > at(240)
        late = await api.json("GET", f"{HEAT}&from=2020-01-01T03:45:00.0000001%2B02:00")
        assert late == {"From": "2020-01-01T01:45:00.0000001Z", "To": None, "Entries": shown[3:]}
        both = f"docId=rooms/1&name=Heat&from=&to={at(90)}&name=heat&from={at(91)}&to=&start=1&pageSize=2"
        ranges = (await api.json("GET", f"{DB}/timeseries/ranges?{both}"))["Values"]["Heat"]
        assert [firsts(each["Entries"]) for each in ranges] == [[4], [2]]
        streamed = await api.json("GET", f"{DB}/streams/timeseries?docId=rooms/1&name=Heat&offset=-01:00")
        assert streamed["Results"][0]["Timestamp"] == at(0)[:-1]
        await change(api, "HEAT", Deletes=[{"From": at(90), "To": None}], Appends=[entry(100.00001, "Infinity")])
        assert firsts((await api.json("GET", HEAT, if_none_match=whole.fields["etag"]))["Entries"]) == [1, "Infinity"]
        assert (await api.json("GET", f"{DB}/timeseries/stats?docId=rooms/1"))["TimeSeries"] == [
            {"Name": "Heat", "NumberOfEntries": 2, "StartDate": at(60), "EndDate": at(100)}
        ]
        assert (await api.json("GET", f"{DB}/stats"))["CountOfTimeSeriesSegments"] == 1
        await change(api, "Heat", Deletes=[{}])
        await api.json("GET", HEAT, status=404)


def test_statistics_describe_each_series_of_a_document(with_room) -> None:
    async def body(api: Any) -> None:
        name = 'Ä "b"\\'
        ends = ["0001-01-01T00:00:00.0000000Z", "9999-12-31T23:59:59.9990000Z"]
        await change(api, name, Appends=[{"Timestamp": end, "Values": [1]} for end in ends])
        shown = await api.json("GET", f"{DB}/timeseries/stats?docId=ROOMS/1")
        assert shown == {
            "DocumentId": "ROOMS/1",
            "TimeSeries": [
                {"Name": "Heat", "NumberOfEntries": 4, "StartDate": at(60), "EndDate": at(240)},
                {"Name": name, "NumberOfEntries": 2, "StartDate": ends[0], "EndDate": ends[1]},
            ],
        }
        assert await api.json("GET", f"{DB}/timeseries/stats?docId=s/a") == {"DocumentId": "s/a", "TimeSeries": []}
        for missing in ("rooms/2", "x" * 600, "rooms/1%00"):
            await api.json("GET", f"{DB}/timeseries/stats?docId={missing}", status=404)

    with_room(body)


def test_batches_and_bulk_inserts(with_room) -> None:
    """A batch is one transaction; a bulk insert may lack the commas that the Python client leaves out."""

    @with_room
    async def _(api) -> None:
        copy = {"Type": "TimeSeriesCopy", "Id": "rooms/1", "Name": "Heat", "From": at(100), "DestinationName": "C"}
        increments = {"Name": "INC:n", "Increments": [entry(0, 1), entry(0, -3, 5)]}
        commands = [
            {"Type": "PUT", "Id": "new", "Document": {}},
            {**copy, "DestinationId": "new"},
            {"Type": "TimeSeriesWithIncrements", "Id": "new", "TimeSeries": increments},
        ]
        refused = await api.json(
            "POST", f"{DB}/bulk_docs", {"Commands": [*commands, {**copy, "DestinationId": "no"}]}, 500
        )
        assert refused["Message"] == "Document 'no' does not exist. Cannot operate on time series of a missing document"
        await api.json("POST", f"{DB}/bulk_docs", {"Commands": commands}, 201)
        (summed,) = (await api.json("GET", f"{DB}/timeseries?docId=new&name=inc:n&full=true"))["Entries"]
        assert [summed["Values"]] == list(summed["NodeValues"].values()) == [[-2, 5]]
        bulk = b'{"Id":"new","Type":"TimeSeriesBulkInsert","TimeSeries":'
        bulk += b'{"Name":"C","TimeFormat":"UnixTimeInMs","Appends":[%b]}}'
        await api.json("POST", f"{DB}/bulk_insert", b"[%b%b]" % (bulk % b'[-1,2,6,7,"t"]', bulk % b"[0,1,5]"), 201)
        assert firsts((await api.json("GET", f"{DB}/timeseries?docId=new&name=C"))["Entries"]) == [6, 5, 2, 8]
        refused = await api.json("POST", f"{DB}/bulk_insert", b"[%b]" % (bulk % b"[0,1,5],[0,2,5]"), 400)
        assert "entry 2 must be" in refused["Message"]


def test_wrong_writes_are_named(with_room) -> None:
    """The message says which series and entry is wrong, and nothing is stored."""

    @with_room
    async def _(api) -> None:
        for name, operations, words in [
            ("a@b", {"Appends": [entry(0, 1)]}, "reserved for time series rollups"),
            (" ", {}, "is empty"),
            ("x" * 257, {}, "SERIES_NAME_SIZE_BYTES_MAX"),
            ("INC:x", {"Appends": [entry(0, 1)]}, "append operations on Incremental"),
            ("x", {"Increments": [entry(0, 1)]}, "increment operations on Non Incremental"),
            ("x", {"Appends": [entry(0, 1), entry(1)]}, "'x' of document 'rooms/1': entry 2: it must contain"),
            ("x", {"Appends": [entry(0, *range(33))]}, "SERIES_VALUES_MAX"),
            ("x", {"Appends": [entry(0, "NaN")]}, "NaN"),
            ("x", {"Appends": [entry(0, 1, tag="é" * 128)]}, "SERIES_TAG_SIZE_BYTES_MAX"),
            ("x", {"Appends": [{"Timestamp": "01/02/2020", "Values": [1]}]}, "'01/02/2020'"),
            ("x", {"Appends": [{"Timestamp": 1577836800, "Values": [1]}]}, "[0].Timestamp"),
            *(
                ("Heat", {"Deletes": [{"From": text}]}, f"59.999Z, got '{text}'")
                for text in ("1701011200000", "2020-01-01+02:00", "2020-01-01T01.30", "2020-01-01T01:30.5")
            ),
            ("x", {"appends": [entry(0, 1)]}, "appends"),
            ("Heat", {"Deletes": [{"from": at(100)}]}, "from"),
        ]:
            assert words in (await change(api, name, status=400, **operations))["Message"]
        (room,) = (await api.json("GET", f"{DB}/docs?id=rooms/1"))["Results"]
        assert room["@metadata"]["@timeseries"] == ["Heat"]


def test_includes(with_room, monkeypatch) -> None:
    """Loads and queries bring the same ranges: by their ends, by count and by time."""

    @with_room
    async def _(api) -> None:
        for keys, arguments, expected in [
            (f"timeseries=Heat&from=&to={at(90)}", f"'Heat', null, '{at(90)}'", [1, 4]),
            ("timeseriescount=@all_timeseries&countValue=3", "'@all_timeseries', last(3)", [4, 2, 8]),
            ("timeseriestime=Heat&timeValue=8100&timeUnit=Second", "'Heat', last(8100, 'Second')", [2, 8]),
        ]:
            loaded = (await api.json("GET", f"{DB}/docs?id=Rooms/1&{keys}"))["TimeSeriesIncludes"]
            assert firsts(loaded["rooms/1"]["Heat"][0]["Entries"]) == expected
            for text in (
                f"from Rooms include timeseries({arguments})",
                f"from Sensors include timeseries(Room, {arguments})",
            ):
                assert (await query(api, text))["TimeSeriesIncludes"] == loaded
        monkeypatch.setattr(includes, "SERIES_RESULTS_MAX", 3)
        assert "SERIES_RESULTS_MAX" in (await query(api, "from Rooms include timeseries('Heat')", 400))["Message"]


def test_clauses_of_queries(with_room, monkeypatch) -> None:
    """Each clause does what the manual says, and a wrong one is named."""

    @with_room
    async def _(api) -> None:
        for clauses, expected in {
            "first 30 min scale 2": [2, 8], "last 3h where Tag != 's/a'": [4, 2],
            "where Tag = null or Tag = 'S/A'": [2],
            "where Values[1] < 30": [4], "where Value between r.Floor and 4": [4, 2], "where Tag in ($tags)": [1, 8],
            f"where Timestamp > '{at(90)}' and not Value = 8": [2], "load Tag as s where s.Floor = 2": [4],
        }.items():  # fmt: skip
            assert firsts(await selected(api, f"from Heat {clauses}", tags=["s/a"])) == expected, clauses
        for mode, filled in {"linear": [16 / 3, 20 / 3], "nearest": [4, 8], "last": [4, 4], "next": [8, 8]}.items():
            groups = await selected(api, f"from Heat group by $hour with interpolation({mode})", hour="1h")
            assert [each["Max"][0] for each in groups] == pytest.approx([4, *filled, 8])
        groups = await selected(api, "from Heat load Tag as s group by 1 month, s.Floor select sum() offset '-02:00'")
        assert [(each["From"][:10], each["Key"], each["Sum"]) for each in groups] == [
            ("2019-12-01", 1, [1]), ("2019-12-01", 2, [4, 10]), ("2019-12-01", None, [2]), ("2020-01-01", 1, [8]),
        ]  # fmt: skip
        first, _ = await selected(api, "from Heat group by 1h select percentile(40), slope()")
        assert (first["Percentile"], first["Slope"]) == ([1.6, 10], [1 / 3_600_000, 0])
        monkeypatch.setattr(series_query, "SERIES_RESULTS_MAX", 100)
        for clauses, words in {
            "where Foo = 1": "'Foo' is unknown", "select median()": "percentile(n)", "select slope()": "need a period",
            "between 'a' and 'b'": "Z, got 'a'", "offset 2": "expected an offset", "group by 1h, Value": "by Tag",
            "group by 1ms with interpolation(last)": "SERIES_RESULTS_MAX",
        }.items():  # fmt: skip
            assert words in (await query(api, f"from Rooms select timeseries(from Heat {clauses})", 400))["Message"]


def test_declarations_and_names_of_values(with_room) -> None:
    """A declared query takes documents and values, also from a script; a stream has its entries as an array."""

    @with_room
    async def _(api) -> None:
        names = {"Collection": "rooms", "TimeSeries": "heat", "ValueNames": ["Air", "Water"]}
        await api.json("POST", f"{DB}/timeseries/names/config", names)
        await api.json("POST", f"{DB}/timeseries/names/config", {**names, "ValueNames": ["x"]}, 400)
        text = "declare timeseries t(x, least) { from x.Heat where Air > least } "
        text += "from Sensors as s load s.Room as r select "
        for select in ("{ t: t(r, s.Floor) }", "Floor, t(r, s.Floor)"):
            answer = await query(api, text + select, path="queries?addTimeSeriesNames=true")
            assert [firsts(each["t"]["Results"]) for each in answer["Results"]] == [[4, 2, 8], [4, 8]]
        assert (await query(api, text.replace("load", "where Floor = 2 load") + "t(r, 5)"))["Results"][0]["Count"] == 1
        assert answer["TimeSeriesFields"] == ["t"]
        assert answer["Results"][0]["t"]["@metadata"] == {"@timeseries-named-values": ["Air", "Water"]}
        assert firsts((await query(api, text + "t(r, 5)", path="streams/queries"))["Results"][0]["t"]) == [8]


def test_a_month_of_100_000_entries(with_room, monkeypatch) -> None:
    """One request appends them and one reads them; a month's days agree with `statistics` and read only that month."""
    dice, read, counts = random.Random(1), reads.read_series, []
    values = [round(dice.gauss(1e6, 3), 2) for _ in range(100_000)]

    def counting(*arguments: Any) -> Any:
        counts.append(len((found := read(*arguments))[2]))
        return found

    @with_room
    async def _(api) -> None:
        await change(api, "Heat", Appends=[entry(minute, value) for minute, value in enumerate(values)])
        assert firsts((await api.json("GET", HEAT))["Entries"]) == values
        monkeypatch.setattr(reads, "read_series", counting)
        monkeypatch.setattr("pynori.queries.threads.QUERY_LOOP_MS_MAX", 60_000)  # or it would begin again in a thread
        month = "between '2020-02-01' and '2020-02-29T23:59:59' group by 1 day select avg(), stddev(), percentile(50)"
        groups = await selected(api, f"from Heat {month}")
        assert sum(counts) == 29 * 1_440
        for day, group in zip(range(31, 60), groups, strict=True):
            own = values[day * 1_440 : (day + 1) * 1_440]
            expected = [statistics.fmean(own), statistics.stdev(own), statistics.median(own)]
            assert group["Average"] + group["StandardDeviation"] + group["Percentile"] == pytest.approx(expected, 1e-9)


def test_scripts(with_room) -> None:
    """A patch sees its own changes, and makes them once however often it is repeated; a projection only reads."""
    script = """const heat = timeseries(this, 'Heat');
        this.before = heat.getStats().Count;
        heat.delete('2020-01-01T01:00:00', new Date('2020-01-01T01:30:00Z'));
        heat.append('2020-01-01T05:00:00+02:00', [3, 3], 'tag');
        timeseries('s/a', 'INC:Runs').increment(2);
        this.seen = heat.get(null, new Date(Date.now() + Math.random() * 1e9)).map(each => each.Values[0]);
        this.after = heat.getStats();"""

    @with_room
    async def _(api) -> None:
        room = (await api.json("PATCH", f"{DB}/docs?id=rooms/1", {"Patch": {"Script": script}}))["ModifiedDocument"]
        assert room["seen"] == firsts((await api.json("GET", HEAT))["Entries"]) == [2, 3, 8]
        assert (room["before"], room["after"]) == (4, {"Start": at(105), "End": at(240), "Count": 3})
        answer = await query(api, "from Sensors as s select { runs: timeseries(s, 'INC:Runs').get() }")
        assert sorted(firsts(each["runs"]) for each in answer["Results"]) == [[], [2]]
        assert (
            "only a patch"
            in (await query(api, "from Rooms as r select { a: timeseries(r, 'x').delete() }", 500))["Message"]
        )
        for time in ("this.missing", "'2019-02-30'"):
            wrong = {"Patch": {"Script": f"timeseries(this, 'Heat').delete({time}, null)"}}
            assert "is not a Date" in (await api.json("PATCH", f"{DB}/docs?id=rooms/1", wrong, 500))["Message"]


def test_watchers_hear_the_range(with_room) -> None:
    """Of the series that they watch, also when the deletion ends it."""

    @with_room
    async def _(api) -> None:
        async with watching(api, "timeseries heat") as client:
            await change(api, "Other", Appends=ENTRIES)
            await change(api, "HEAT", Appends=[entry(7, 1), entry(5, 1)])
            await change(api, "heat", Deletes=[{"To": at(999)}])
            assert await client.values(2, "Type", "Name", "DocumentId", "From", "To") == [
                ("Put", "Heat", "rooms/1", at(5), at(7)), ("Delete", "Heat", "rooms/1", None, at(999)),
            ]  # fmt: skip


def test_policies_run_by_themselves(with_room) -> None:
    """Raw entries expire, and queries go on answering from the rollup."""

    @with_room
    async def _(api) -> None:
        text, hour = "from Heat group by 1 day scale -1", {"Value": 3_600, "Unit": "Second"}
        before, policy = await selected(api, text), f"{DB}/admin/timeseries/policy?collection=Rooms"
        await api.json("POST", f"{DB}/admin/timeseries/config", {"PolicyCheckFrequency": "00:00:00.1"})
        await api.json("PUT", policy, {"Name": "Hourly", "AggregationTime": hour})
        await api.json("PUT", policy, {"Name": "rawpolicy", "RetentionTime": {**hour, "Value": 5}}, 400)
        await api.json("PUT", policy, {"Name": "rawpolicy", "RetentionTime": hour})
        while (await api.call("GET", HEAT)).status != 404:
            await asyncio.sleep(0.02)
        assert await selected(api, text) == before
        await api.json("DELETE", f"{policy}&name=hourly")
        assert (await api.json("GET", f"{DB}/timeseries/config"))["Collections"]["Rooms"]["Policies"] == []
        assert (await api.json("GET", f"{HEAT}@hourly"))["Entries"][1] == {
            **entry(240, 8, 8, 8, 8, 8, 1),
            "IsRollup": True,
        }


def test_a_disabled_retention_hides_no_entries(with_room) -> None:
    """They have not expired, so a query reads them and not their rollup."""

    @with_room
    async def _(api) -> None:
        hour = {"Value": 3_600, "Unit": "Second"}
        rooms = {"Policies": [{"Name": "Hourly", "AggregationTime": hour}]}
        await api.json("POST", f"{DB}/admin/timeseries/config", {"Collections": {"Rooms": rooms}})
        while (await api.call("GET", f"{HEAT}@hourly")).status == 404:
            await asyncio.sleep(0.02)
        rooms |= {"Disabled": True, "RawPolicy": {"RetentionTime": hour}}
        await api.json("POST", f"{DB}/admin/timeseries/config", {"Collections": {"Rooms": rooms}})
        assert firsts(await selected(api, "from Heat")) == firsts(ENTRIES)


def test_pages_that_are_written_ahead_equal_those_that_are_counted(with_room, monkeypatch) -> None:
    """The series Wide has entries so large that a page of them needs several pieces."""

    @with_room
    async def _(api) -> None:
        dice = random.Random(1)
        wide_entries = [entry(minute, *(dice.random() for _ in range(32))) for minute in range(900)]
        await change(api, "Wide", Appends=wide_entries)
        await change(api, "Wide", Deletes=[{"From": at(100), "To": at(110)}])
        for name, start, page_size in product(("Heat", "Wide"), (0, 1, 950), (0, 1, 2, 4, 100, 700, 889, 890)):
            page = f"docId=rooms/1&start={start}&pageSize={page_size}&name={name}"
            urls = [
                f"{DB}/timeseries?{page}&includeDocument=true",
                f"{DB}/timeseries/ranges?{page}&from=&to={at(99)}&name={name}&from={at(90)}&to=",
            ]
            for url in urls:
                written_ahead = await api.json("GET", url)
                with monkeypatch.context() as patch:
                    patch.setattr(series_ranges, "WRITTEN_AHEAD_ENTRIES_MAX", 0)
                    assert await api.json("GET", url) == written_ahead, url
