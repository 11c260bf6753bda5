"""Python includes extensions and compare-exchange values after results that native stages have written."""

from __future__ import annotations

import random
from urllib.parse import quote

from pynori.limits import QUERY_NATIVE_SIZE_BYTES_MAX, QUERY_ROWS_BATCH
from tests.queries.conftest import IN_PYTHON
from tests.queries.stages import ample_time as ample_time
from tests.queries.stages import (
    run_in_both_forms,
    settled,
)

DB = "/databases/db"
IDS = [f"Users/{number}" for number in range(12)] + ['Users/"é😀"\\']
SOURCES = [
    "from Users where Age = $age",
    "from Users where Age >= $age order by Age desc, id() limit 1, 4",
    "from Users where id() in ('USERS/1', 'users/5', 'nobody', 'users/1')",
    "from Users where startsWith(id(), 'users/') limit $age, 20",
    "from Users where Age >= 0 filter Age != $age limit 5",
    "from Users where Age = $age select Friend",
    "from Users where fuzzy(Key = 'key0', 0.5) and Age != $age limit 0",
]
INCLUDES = [
    "counters()",
    "counters('a'), counters('b', 'a')",
    "counters('a'), counters(Friend, 'B'), Friend",
    "timeseries('Heat', '2024-01-01T01:00:00.0000000Z', null), timeseries(Friend, '@all_timeseries', last(1))",
    "revisions('2999-01-01'), revisions(Earlier)",
    "cmpxchg(Key), counters('missing')",
]


async def fill(desk) -> dict[str, dict[str, int]]:
    """Store users with extensions, and return the counters of each."""
    dice = random.Random(1)
    counters = {}
    await desk.api.json("POST", f"{DB}/admin/revisions/config", {"Default": {}})
    await desk.api.json("PUT", f"{DB}/cmpxchg?key=key1&index=0", {"Object": [2**70, "é"]})
    for number, id in enumerate(IDS):
        metadata = {"@metadata": {"@collection": "Users"}}
        earlier = await desk.api.json("PUT", f"{DB}/docs?id={quote(id)}", metadata, 201)
        friend = dice.choice([dice.choice(IDS).upper(), IDS[:2], None, "nobody"])
        await desk.put(
            id, "Users", Age=number % 3, Key=f"key{number % 2}", Friend=friend, Earlier=earlier["ChangeVector"]
        )
        counters[id] = {name: dice.randrange(-(2**63), 2**63) for name in "ab" if dice.random() < 0.7}
        for name, delta in counters[id].items():
            operations = [{"Type": "Increment", "CounterName": name, "Delta": delta}]
            await desk.api.json("POST", f"{DB}/counters", {"Documents": [{"DocumentId": id, "Operations": operations}]})
        appends = [{"Timestamp": f"2024-01-01T0{hour}:00:00", "Values": [hour]} for hour in range(1 + number % 4)]
        await desk.api.json("POST", f"{DB}/timeseries?docId={quote(id)}", {"Name": "Heat", "Appends": appends}, 204)
    await desk.ask("from Users")  # which gives the pipelines the cluster's values
    return counters


def test_includes_after_native_stages_are_those_of_python_stages(desk):
    async def test(desk):
        counters = await fill(desk)
        for source in SOURCES:
            query, _, limit = source.partition(" limit ")
            for includes in INCLUDES:
                text = f"{query} include {includes}" + (f" limit {limit}" if limit else "")
                for age in (0, 2, 7):
                    await desk.ask(text, flags=IN_PYTHON, p={"age": age})
                    await settled(desk)
                    await run_in_both_forms(
                        desk, text, python_stages=2 if "fuzzy" in text or "select" in text else 1, age=age
                    )
        included = (await desk.ask("from Users include counters()"))["CounterIncludes"]
        totals = {id: {shown["CounterName"]: shown["TotalValue"] for shown in included[id]} for id in included}
        assert totals == counters

    desk(test)


def test_many_results_and_large_includes_are_complete(desk):
    async def test(desk):
        document = {"@metadata": {"@collection": "Users"}}
        puts = [{"Type": "PUT", "Id": f"users/{n}", "Document": document} for n in range(QUERY_ROWS_BATCH + 1)]
        await desk.api.json("POST", f"{DB}/bulk_docs", {"Commands": puts}, 201)
        for take in (QUERY_ROWS_BATCH, QUERY_ROWS_BATCH + 1):
            response = await desk.ask("from Users include counters() limit $take", p={"take": take})
            assert len(response["CounterIncludes"]) == take
        await desk.api.json("POST", f"{DB}/admin/revisions/config", {"Default": {}})
        await desk.put("large", "Texts", Text="x" * (QUERY_NATIVE_SIZE_BYTES_MAX * 2 // 3))
        await run_in_both_forms(desk, "from Texts include counters()", python_stages=1)
        assert len((await desk.ask("from Texts include revisions('2999-01-01')"))["RevisionIncludes"]) == 1

    desk(test)


def test_the_etag_follows_what_changes_without_a_commit(desk):
    """The entry of a shape is kept between requests, until a compare-exchange value or the names of values change."""

    async def test(desk):
        async def etag_of(text: str) -> int:
            return (await desk.ask(text))["ResultEtag"]

        await desk.put("users/1", "Users", Key="key")
        await desk.ask("from Users")  # which gives the pipelines the cluster's values
        names = {"Collection": "Users", "TimeSeries": "Heat", "ValueNames": ["Air"]}
        for text, change in (
            ("from Users include cmpxchg(Key)", ("PUT", f"{DB}/cmpxchg?key=key&index=0", {"Object": 1})),
            ("from Users select timeseries(from Heat)", ("POST", f"{DB}/timeseries/names/config", names)),
        ):
            before = await etag_of(text)
            assert await etag_of(text) == before
            await desk.api.json(*change)
            assert await etag_of(text) != before

    desk(test)


def test_each_request_includes_by_its_own_parameters(desk):
    async def test(desk):
        await fill(desk)
        for name, time in [("a", "2999-01-01"), ("b", "2001-01-01"), ("a", "2998-01-01")]:
            text = "from Users where id() = 'users/1' include counters($name), revisions($time), cmpxchg($path)"
            path = "Key" if name == "a" else "Missing"
            response = await run_in_both_forms(desk, text, 1, name=name, time=time, path=path)
            assert response["IncludedCounterNames"] == {"Users/1": [name]}
            revision_days = [revision["Before"][:10] for revision in response["RevisionIncludes"]]
            assert revision_days == ([time] if name == "a" else [])
            assert list(response["CompareExchangeValueIncludes"]) == (["key1"] if name == "a" else [])

    desk(test)


def test_requests_that_share_constant_includes_collect_their_own(desk):
    async def test(desk):
        await fill(desk)
        for includes, names in [
            ("counters('b', 'a', 'b'), counters('c', 'a')", ["b", "a", "c"]),
            ("counters('a'), counters()", []),
            ("counters('a', '@all_counters'), counters('b')", []),
        ]:
            for id in IDS[:3]:
                response = await run_in_both_forms(desk, f"from Users where id() = $id include {includes}", 1, id=id)
                assert response["IncludedCounterNames"] == {id: names}

    desk(test)


def test_fields_beside_a_time_series_follow_the_request(desk):
    async def test(desk):
        await fill(desk)
        series = "timeseries(from Heat where Value >= $least) as Heat"
        for number in range(1, 4):
            for field, expected in [("$least", number), ("id()", IDS[number]), ("Age", number % 3)]:
                text = f"from Users where id() = $id select {field} as Shown, {series}"
                (result,) = (await desk.ask(text, p={"id": IDS[number], "least": number}))["Results"]
                assert result["Shown"] == expected
                assert [entry["Values"] for entry in result["Heat"]["Results"]] == [[number]]

    desk(test)
