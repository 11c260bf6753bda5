"""Projections, `load` and `filter` in the forms that the .NET client's LINQ writes."""

from __future__ import annotations

from typing import Any

import pytest

from tests.queries.conftest import Desk

ORDER = {
    "Name": "Ann", "At": "2024-05-01T10:20:30.0000000Z", "Ref": "users/1", "Tags": ["b", "A"], "None": None,
    "Lines": [{"Product": "pen", "Count": 4}, {"Count": 5}, {"Product": "ink"}], "Prices": {"a": 1.5, "b": 2},
    "Box": {"Length": 70}, "Took": "01:30:00", "Local": "2024-05-01T23:00:00.0000000+03:00",
}  # fmt: skip
PARAMETERS = {"id": "users/2", "ids": ["users/2", "users/9", "users/1"]}


def answer_of(desk: Any, clauses: str) -> Any:
    """The answer to a query of one order, beside which two users and a compare-exchange value lie."""
    answers = []

    async def ask(desk: Desk) -> None:
        await desk.put("orders/1", "Orders", **ORDER)
        await desk.put("users/1", "Users", Name="Ida", Boss="users/2")
        await desk.put("users/2", "Users", Name="Ole")
        await desk.api.json("PUT", "/databases/db/cmpxchg?key=users/1&index=0", {"Object": 7})
        answers.append(await desk.ask(f"from Orders as {clauses}", p=PARAMETERS))

    desk(ask)
    return answers[0]


def values_of(desk: Any, clauses: str) -> list[Any]:
    return [each.get("v") for each in answer_of(desk, clauses)["Results"]]


@pytest.mark.parametrize(
    ("path", "wanted"),
    [
        ("Name.Length", 3), ("Lines.Count", 3), ("Prices.Count", 2), ("Box.Length", 70), ("None.Count", None),
        ("Lines[].Count", [4, 5, None]), ("Lines.Product", ["pen", "ink"]), ("Lines[].Product.Length", [3, None, 3]),
        ("At.Year", 2024), ("At.Date", "2024-05-01T00:00:00.0000000Z"), ("At.Date.Hour", 0), ("Name.Year", None),
        ("Prices[].Key", ["a", "b"]), ("Prices[].Value", [1.5, 2]), ("At.DayOfWeek", "Wednesday"),
        ("At.TimeOfDay", "10:20:30"), ("Took.TotalHours", 1.5), ("Local.Hour", 23), ("Local.Offset", "03:00:00"),
    ],
)  # fmt: skip
def test_properties_of_values_are_selected(desk: Any, path: str, wanted: Any) -> None:
    """A path may end in what C# knows of a value; what is stored under the name comes first."""
    assert values_of(desk, f"o select o.{path} as v") == [wanted]


@pytest.mark.parametrize(
    ("script", "wanted"),
    [
        ("'{0} has {1} {2}'.format(o.Name, o.None)", "Ann has null {2}"),
        ("[o.Tags.reduce((a, b) => Raven_Max(a, b)), Raven_Min('a', 'B'), Raven_Max(null, -1)]", ["b", "a", -1]),
        ("[o.None.Count + 1, o.Gone.Name + '!', load('users/9').Name + '!']", [1, "null!", "null!"]),
        ("[o.Gone.length, o.Gone.map(x => x), o.Gone.some(x => x), o.Gone.concat([1])]", [0, [], False, [1]]),
        ("[o.Gone.map(x => x).reduce((a, b) => a + b, 0), o.Gone.map(x => x).reduce(Math.max)]", [0, None]),
        ("[o.None.length, o.None.filter(x => x).map(x => x), o.Gone.trim()]", [None, None, None]),
        ("[o.Gone === undefined, o.Gone?.Name === undefined]", [True, True]),
        ("[0 / 0, -1 / 0]", ["NaN", "-Infinity"]),
        ("o.Tags.map(package => package.length)", [1, 1]),
    ],
)
def test_scripts_give_what_typed_results_can_take(desk: Any, script: str, wanted: Any) -> None:
    """The functions that LINQ calls are there, and what a document lacks is null or empty."""
    assert values_of(desk, f"o select {{ v: {script} }}") == [wanted]


@pytest.mark.parametrize(
    ("clauses", "wanted"),
    [
        ("o load o.Ref u, u.Boss b select b.Name as v", ["Ole"]),
        ("o load $id as u select { v: u.Name }", ["Ole"]),
        ("o load $ids as u[] select { v: u.map(x => x.Name) }", [["Ole", "Ida"]]),
        ("o load $id as u filter u.Name = 'Ole' select o.Name as v", ["Ann"]),
        ("o load 'users/1' as u filter u.Name = 'Ida' select u.Name as v", ["Ida"]),
        ("package load package.Ref as interface select { v: package.Name + interface.Name }", ["AnnIda"]),
        ("o filter o.Name = 'ann' select o.Name as v", []),
        ("o filter o.Lines.Count = 3 and o.Tags.length = 2 select o.Name as v", ["Ann"]),
    ],
)
def test_loads_aliases_and_filters(desk: Any, clauses: str, wanted: list[Any]) -> None:
    """`load` needs no `as` and takes ids, an alias may be a reserved word, and `filter` minds letter case."""
    assert values_of(desk, clauses) == wanted


def test_metadata_is_selected(desk: Any) -> None:
    """getMetadata() stands among fields, for the document and for a loaded one."""
    (result,) = answer_of(desk, "o load o.Ref u select getMetadata(o) as own, getMetadata(u) as other")["Results"]
    assert (result["own"]["@id"], result["other"]["@id"]) == ("orders/1", "users/1")


def test_a_value_is_included_by_a_path_without_quotes(desk: Any) -> None:
    """The path of cmpxchg() may begin with the alias."""
    included = answer_of(desk, "o include cmpxchg(o.Ref)")["CompareExchangeValueIncludes"]
    assert included["users/1"]["Value"] == {"Object": 7}
