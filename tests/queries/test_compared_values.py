"""Conditions and orders over values of mixed types, long numbers, objects, locations and the time of the query."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from pynori.errors import InvalidQuery
from pynori.queries.values import Values
from pynori.rql.ast import Call, Literal
from tests.queries.conftest import Desk
from tests.queries.helpers import Run, put_json, refusal, repeated


def test_true_finds_its_string(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        await desk.put("a", "U", T=True)
        assert await repeated(desk, "from U where T = true") == ["a"]
        for id, value in {"b": "true", "c": "True", "d": "false", "e": 1}.items():
            await desk.put(id, "U", T=value)
        wanted = {"T = true": "abc", "T = $t": "abc", "T in (false)": "d", "T != true": "de", "exact(T = true)": "ab"}
        for condition, ids in wanted.items():
            assert sorted(await repeated(desk, f"from U where {condition}", p={"t": True})) == list(ids), condition

    desk(body)


@pytest.mark.parametrize("source", ["B", "index ByP"])
def test_long_numbers_are_compared_by_their_digits(desk: Run, source: str) -> None:
    async def body(desk: Desk) -> None:
        numbers = ["12345678901234567.89", "12345678901234567.88", str(2**64 - 1), str(2**64 - 2), "0.1"]
        for id, number in zip("abcde", numbers, strict=True):
            await put_json(desk, id, "B", f'"P": {number}')
        await desk.define("ByP", "from b in docs.B select new { b.P }")
        top = 2**64 - 1
        wanted = {
            "= '12345678901234567.89'": "a", "= $text": "b", f"= '{top}'": "c", f"= {top}": "c", "= $great": "d",
            f"!= '{top}'": "abde", f"in ('{top}', 0.1)": "ce", "in ($both)": "bd", f"> {top - 1}": "c",
            "<= $great": "abde", f"between {top} and {top + 5}": "c", "= 0.10000000000000001": "e",
        }  # fmt: skip
        given = {"text": numbers[1], "great": top - 1, "both": [numbers[1], top - 1]}
        for condition, ids in wanted.items():
            assert sorted(await repeated(desk, f"from {source} where P {condition}", p=given)) == list(ids), condition

    desk(body)


def test_an_order_of_numbers_takes_other_values_for_null(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        for rank, (id, value) in enumerate({"a": 5, "b": "7", "c": True, "d": -1.5, "e": None, "f": ["x", 9]}.items()):
            await desk.put(id, "O", n=value, rank=rank, name=id)
        for kind in ("long", "double"):
            assert await repeated(desk, f"from O order by n as {kind}, rank") == list("bcedaf")
            assert await repeated(desk, f"from O order by n as {kind} desc limit 3") == list("fad")
            assert await repeated(desk, f"from O where rank >= 0 order by n as {kind} nulls last limit 1") == ["d"]
        assert await repeated(desk, "from O order by name as long desc") == list("fedcba")

    desk(body)


def test_search_looks_into_objects(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        await desk.put("a", "U", Address={"Street": "12 Main St", "More": {"Notes": ["back door"]}})
        await desk.put("b", "U", Address=[{"Street": "Main road"}])
        await desk.put("c", "U", Address="Side street")
        for words, ids in {"main": "ab", "door": "a", '"main road"': "b", "sid*": "c"}.items():
            assert sorted(await repeated(desk, "from U where search(Address, $w)", p={"w": words})) == list(ids)
        for name in ("Address", "Missing"):
            assert "not wildcard" in await refusal(desk, f"from U where proximity(search({name}, 'main ro*'), 2)")
        found = await desk.ask("from U where boost(search(Address, 'door'), 0)")
        assert [each["@metadata"]["@index-score"] for each in found["Results"]] == [0]

    desk(body)


def test_more_like_this_counts_every_word_by_default(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        for id in "abc":
            await desk.put(id, "M", body=id * 3, other="same")
        await desk.define("M", "from m in docs.M select new { m.body, m.other }")
        assert await repeated(desk, "from index M where moreLikeThis(id() = 'a') and body = 'bbb'") == ["b"]

    desk(body)


def test_features_and_geo_uris_are_locations(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        feature = {"type": "Feature", "geometry": {"type": "Point", "coordinates": [-120.5, 45.5]}, "properties": {}}
        empty = {"type": "Feature", "geometry": None}
        collection = {"type": "FeatureCollection", "features": [empty, feature]}
        values = [feature, collection, "geo:45.5,-120.5", "GEO:45.5,-120.5,30;u=20", empty, "geo:0,0"]
        for id, value in zip("abcdef", values, strict=True):
            await desk.put(id, "G", W=value)
        await desk.define("G", "from g in docs.G select new { W = CreateSpatialField(g.W) }")
        for source, field in (("G", "spatial.wkt(W)"), ("index G", "W")):
            text = f"from {source} where spatial.within({field}, spatial.circle(10, 45.5, -120.5))"
            assert sorted(await repeated(desk, text)) == list("abcd"), source
        assert await repeated(desk, "from index G where spatial.intersects(W, spatial.wkt('geo:0,0'))") == ["f"]

    desk(body)


def now(offset: str) -> str:
    return Values({}, datetime(2024, 3, 31, 10, 20, 30, 400, UTC)).of(Call("now", (Literal(offset),)))


@pytest.mark.parametrize(("offset", "wanted"), [
    ("0s", "2024-03-31T10:20:30"), ("-1d", "2024-03-30T00:00:00"), ("-24h", "2024-03-30T10:00:00"),
    ("+1y", "2025-01-01T00:00:00"), ("-1mo0s", "2024-02-29T10:20:30"), ("-1 Year 3 months", "2022-12-01T00:00:00"),
    ("1d5min", "2024-04-01T10:25:00"), ("-2000y", "0024-01-01T00:00:00"),
])  # fmt: skip
def test_an_offset_of_now_rounds_down_to_its_smallest_unit(offset: str, wanted: str) -> None:
    assert now(offset) == wanted + ".0000000Z"


@pytest.mark.parametrize("offset", ["", "-", "5", "1w", "1ms", "1h1d", "1.5h", "9999y", "9999999999d"])
def test_other_offsets_are_refused(offset: str) -> None:
    with pytest.raises(InvalidQuery, match="now"):
        now(offset)


def test_a_response_that_changes_by_itself_must_be_asked_for_again(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        await desk.put("a", "Z", at="2020-01-01")
        clauses = {
            "where at < now('-1d')": True, "where at < today()": True, "where at = CmpXchg('k')": True,
            "select { x: cmpxchg('k') }": True, "select { x: new Date() }": True, "where at < '2021'": False,
        }  # fmt: skip
        for clause, is_volatile in clauses.items():
            for _ in range(3):
                answer = await desk.api.call("POST", "/databases/db/queries", {"Query": f"from Z {clause}"})
                assert (answer.status, answer.fields.get("cache-control")) == (200, "no-cache" if is_volatile else None)

    desk(body)
