"""Time series queries over rollups, under offsets, and in the short forms that RavenDB takes."""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import Any

from tests.queries.conftest import Desk
from tests.queries.helpers import Run
from tests.waiting import until

HOURS = [datetime(2021, 1, 29) + timedelta(hours=number) for number in range(5 * 24)]


async def write(desk: Desk, name: str, kind: str, times: list[str], value: int = 1) -> None:
    entries = [{"Timestamp": each, "Values": [value]} for each in times]
    await desk.api.json("POST", "/databases/db/timeseries?docId=r", {"Name": name, kind: entries}, 204)


async def series(desk: Desk, text: str) -> list[Any]:
    return (await desk.results(f"from Rooms select timeseries(from {text})"))[0]["Results"]


def test_a_group_holds_exactly_the_entries_between_its_ends(desk: Run) -> None:
    """Periods shorter than a rollup's, ranges that end within one, and offsets move the ends of groups, not entries."""

    async def body(desk: Desk) -> None:
        await desk.put("r", "Rooms")
        await write(desk, "T", "Appends", [each.isoformat() for each in HOURS])
        day = {"Value": 86_400, "Unit": "Second"}
        rooms = {"RawPolicy": {"RetentionTime": day}, "Policies": [{"Name": "Day", "AggregationTime": day}]}
        configuration = {"PolicyCheckFrequency": "00:00:00.05", "Collections": {"Rooms": rooms}}
        await desk.api.json("POST", "/databases/db/admin/timeseries/config", configuration)

        async def is_rolled_up() -> bool:
            return [each["IsRollup"] for each in await series(desk, "T")] == [True] * 5

        await until(is_rolled_up)
        sums = {
            "T group by 1 hour": [24] * 5, "'T@Day' group by 1 hour": [24] * 5, "T group by 1 day": [24] * 5,
            "T group by 36 hours": None, "T group by 1 month": [72, 48], "T first 1 day": [24], "T last 2 days": [48],
            "T between '2021-01-30' and '2021-01-31'": [24],
            "T between '2021-01-30T06:00' and '2021-01-30T12:00'": [24],
            "T between '2021-01-29T06:00' and '2021-01-31T01:00' group by 2 hours": [24] * 3,
            "T group by 1 hour with interpolation(linear)": [24] * 5,
        }  # fmt: skip
        for text, wanted in sums.items():
            for hours in (0, 2, -5) if "group by" in text else (0,):
                groups = await series(desk, f"{text} select sum() offset '{hours:+03}:00'")
                for group in groups:
                    start, end = (datetime.fromisoformat(group[name][:19]) for name in ("From", "To"))
                    inside = sum(start <= each + timedelta(hours=hours) < end for each in HOURS)
                    assert group["Sum"] == [inside], (text, hours, group)
                found = [each["Sum"][0] for each in groups]
                assert sum(found) == sum(wanted or [120]) and (hours or found == (wanted or found)), (text, hours)

    desk(body)


def test_where_sees_the_local_time_of_an_offset(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        await desk.put("r", "Rooms")
        await write(desk, "T", "Appends", ["2021-01-31T23:00:00Z"])
        counts = {
            ">= '2021-02-01T00:00:00.0000000Z'": 1, "< '2021-02'": 0, "in ('2021-02-01T01:00:00')": 1,
            "between '2021-02-01' and '2021-02-02'": 1, "= '2021-02-01T04:00:00+05:00'": 1,
        }  # fmt: skip
        for condition, count in counts.items():
            assert len(await series(desk, f"T where Timestamp {condition} offset '02:00'")) == count, condition

    desk(body)


def test_short_forms(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        await desk.put("r", "Rooms")
        await write(desk, "T", "Appends", ["2020-06-01", "2021-01-20", "2021-01-31"])
        assert len(await series(desk, "T between '2021' and '2022'")) == 2
        assert len(await series(desk, "T between '2020-06' and '2021-01'")) == 1
        assert len(await series(desk, "T group by 1 day with interpolation(none) select count()")) == 3
        for unit, count in {"seconds": 1, "minutes": 1, "Hours": 1, "days": 2, "Month": 3, "year": 3}.items():
            found = await desk.ask(f"from Rooms include timeseries('T', last(11, '{unit}'))")
            assert len(found["TimeSeriesIncludes"]["r"]["T"][0]["Entries"]) == count, unit
        assert "needs a unit" in (await desk.ask("from Rooms include timeseries('T', last(1, 'x'))", 400))["Message"]

    desk(body)


def test_increments_have_the_tags_of_ravendb(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        await desk.put("r", "Rooms")
        await write(desk, "INC:n", "Increments", ["2021-01-01"])
        await write(desk, "INC:n", "Increments", ["2021-01-02"], -1)
        read = await desk.api.json("GET", "/databases/db/timeseries?docId=r&name=INC:n")
        for entries in (read["Entries"], await series(desk, "'INC:n'")):
            assert [each["Tag"][:7] for each in entries] == ["TC:INC-", "TC:DEC-"]

    desk(body)
