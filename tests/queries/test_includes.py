"""Which documents come along with the results of a query."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any
from urllib.parse import quote

import pytest

from pynori.queries.results.includes import IncludeClause
from pynori.queries.values import Values
from pynori.rql.parser import parse
from tests.queries.conftest import Desk

Run = Any


@pytest.mark.parametrize(
    ("text", "paths", "expected"),
    [
        ("from Users as u include u.boss", ["boss"], ["bosses/1"]),
        ("from Users include 'rooms.$Values'", ["rooms.$Values"], ["bosses/1", "homes/1"]),
        ("from Users include 'number(bosses/)'", ["number(bosses/)"], ["bosses/1"]),
        ("from Users as u load u.boss as b include b.home", ["b.home"], ["homes/1"]),
        ("from Users select boss as b include b", ["b"], ["bosses/1"]),
        ("from Users as u select { b: u.boss } include b", ["b"], ["bosses/1"]),
        ("from Users group by boss select key() as b include b", ["b"], ["bosses/1"]),
        ("from Users include friend", ["friend"], []),
        ("from Users select friend include friend", ["friend"], ["users/1"]),
        ("from Users as u select { f: include(u.friend) }", None, ["users/1"]),
    ],
)
def test_paths(desk: Run, text: str, paths: list[str] | None, expected: list[str]) -> None:
    """Paths lead through documents and through what is selected of them. Included ids are spelt as they were saved, and
    only a result that is a whole document does not come again."""

    async def test(desk: Desk) -> None:
        rooms = {"hall": "bosses/1", "attic": "homes/1", "size": 5}
        await desk.put("users/1", "Users", boss="BOSSES/1", number="1", rooms=rooms, friend="users/1")
        await desk.put("bosses/1", "Bosses", home="homes/1")
        await desk.put("homes/1", "Homes", town="Oslo")
        answer = await desk.ask(text)
        assert (answer["IncludedPaths"], sorted(answer["Includes"])) == (paths, expected)

    desk(test)


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("whole(p/)", ["p/1"]),
        ("numbers(p/)", ["p/1", "p/2"]),
        ("numbers(a.b/)", ["a.b/1"]),
        ("whole[{0}/notes]", ["p/1", "p/1/notes"]),
        ("pairs.$Keys", ["p/1"]),
        ("rows[].pairs.$Keys", ["p/2"]),
        ("named.$Values[].to", ["p/2"]),
        ("named[].to", ["p/2"]),
        ("named.to", []),
        ("pairs", []),
    ],
)
def test_loads_and_queries_include_the_same(desk: Run, path: str, expected: list[str]) -> None:
    """Prefixes, suffixes and dictionaries mean the same in both."""

    async def test(desk: Desk) -> None:
        for id in ("p/1", "p/2", "p/1/notes", "a.b/1"):
            await desk.put(id)
        dictionaries = {"pairs": {"p/1": "p/2"}, "rows": [{"pairs": {"p/2": 1}}], "named": {"a": {"to": "p/2"}}}
        await desk.put("users/1", "Users", whole="p/1", numbers=[1, "2", 1.5, None], **dictionaries)
        loaded = await desk.api.json("GET", f"/databases/db/docs?id=users/1&include={quote(path)}")
        queried = await desk.ask(f"from Users include '{path}'")
        assert sorted(loaded["Includes"]) == sorted(queried["Includes"]) == expected

    desk(test)


@pytest.mark.parametrize(
    ("includes", "is_constant"),
    [
        ("cmpxchg('Email'), counters('Views'), timeseries('Heat', last(1))", True),
        ("cmpxchg($name)", False),
        ("timeseries('Heat', last($count))", False),
        ("revisions(now())", False),
    ],
)
def test_only_constant_arguments_are_read_once(includes: str, is_constant: bool) -> None:
    clause = IncludeClause(parse(f"from Users include {includes}"))
    values = Values({"name": "Email", "count": 1}, datetime(2026, 1, 1, tzinfo=UTC))
    assert (clause.read_arguments(values) is clause.read_arguments(values)) == is_constant
