"""The table of RQL's functions: each is answered where its row allows it, and refused by its name everywhere else."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import pytest

from pynori.errors import InvalidQuery
from pynori.rql.functions import FUNCTIONS, REPORT_AGGREGATES, Argument, Function, Role, refused
from pynori.vectors.values import EMBEDDINGS
from tests.queries.conftest import Desk

Run = Callable[[Callable[[Desk], Awaitable[None]]], None]

# A query in which a call has the role.
QUERIES = {
    Role.CONDITION: "from index 'Goods' where {}",
    Role.FILTER: "from Goods filter {}",
    Role.FIELD: "from Goods group by Name where {0} = 1 order by {0}",
    Role.VALUE: "from Goods where Name = {}",
    Role.PLACE: "from Goods where spatial.within({}, 'POINT(1 1)')",
    Role.SHAPE: "from Goods where spatial.within(spatial.point(Price, Price), {})",
    Role.VECTORS: "from index 'Goods' where vector.search({}, 'AACAPw==')",
    Role.QUESTION: "from Goods where vector.search(Taste, {})",
    Role.GROUP_KEY: "from Goods group by {}",
    Role.GROUP_FIELD: "from Goods group by Name select {}",
    Role.ORDER: "from Goods group by Name order by {}",
    Role.SELECT: "from Goods as g select {}",
    Role.TERMS: "from Goods select {}",
    Role.FACET: "from Goods select facet(Name, {})",
    Role.INCLUDE: "from Goods where search(Body, 'tea') include {}",
}
# Roles that may stand in the same place: facets and suggestions are selected like fields.
BESIDE = {Role.SELECT: Role.TERMS, Role.GROUP_FIELD: Role.TERMS, Role.TERMS: Role.SELECT}
# Here an aggregate makes the query a report, unless an index can hold it.
IN_REPORTS = (Role.FIELD, Role.GROUP_FIELD, Role.ORDER, Role.SELECT, Role.TERMS)
EXAMPLES = {
    Argument.VALUE: "'1'",
    Argument.CONDITION: "Name = 'tea'",
    Argument.EXACT: "Name = 'Tea'",
    Argument.SOURCE: "Name = 'tea'",
    Argument.SHAPE: "'POINT(1 1)'",
}
# Arguments of functions that are particular about them; all others take EXAMPLES, or a field.
ARGUMENTS = {
    "unaccented": "search(Body, 'téa')",
    "boost": "Name = 'tea', 2", "fuzzy": "Name = 'tee', 0.5", "proximity": "search(Body, 'hot tea'), 2",
    "search": "Body, 'tea'", "spatial.circle": "5, 1, 1", "custom": "Name, 'Sorter'", "highlight": "Body, 20, 1",
    "explanations": "", "suggest": "Name, 'tee'", "spatial.wkt": "Spot", "spatial.distance": "Name, 'POINT(1 1)'",
    "getMetadata": "g", "vector.search": "Taste, 'AACAPw=='", **dict.fromkeys(EMBEDDINGS, "Taste"),
    "timeseries": "'Heat'", "when": "$absent = null, Name = 'Tea'",
}  # fmt: skip
SHAPES = {"spatial.wkt": "'POINT(1 1)'", "spatial.point": "1, 1"}


def call(function: Function, role: Role) -> str:
    if role is Role.SHAPE and function.name in SHAPES:
        return f"{function.name}({SHAPES[function.name]})"
    needed = function.arguments[: len(function.arguments) - function.optional]
    arguments = ARGUMENTS.get(function.name) or ", ".join(EXAMPLES.get(each, "Price") for each in needed)
    return f"{function.name}({arguments})"


def test_each_function_is_answered_where_it_may_stand(desk: Run) -> None:
    """A query with the call has an answer; an include adds to it, unless nothing of the kind is kept."""

    async def test(desk: Desk) -> None:
        await desk.put("goods/1", "Goods", Name="Tea", Body="hot black tea", Price=1, Spot="POINT(1 1)")
        await desk.define("Goods", "from g in docs.Goods select new { g.Name, g.Body, g.Price, g.Taste }",
                          Fields={"Body": {"Indexing": "Search"}})  # fmt: skip
        sorters = {"Sorters": [{"Name": "Sorter", "Code": "(one, other) => 0"}]}
        await desk.api.json("PUT", "/databases/db/admin/sorters", sorters, 201)
        plain = (await desk.ask("from Goods where search(Body, 'tea')")).keys()
        for function in FUNCTIONS.values():
            for role in function.roles:
                answer = await desk.ask(QUERIES[role].format(call(function, role)), WaitForNonStaleResults=True)
                if role is Role.INCLUDE:
                    assert answer.keys() > plain, function.name

    desk(test)


def test_each_function_is_refused_elsewhere(desk: Run) -> None:
    """Where a function has no role the query fails, and the error names the function."""

    async def test(desk: Desk) -> None:
        await desk.put("goods/1", "Goods", Name="Tea", Price=1)
        await desk.define("Goods", "from g in docs.Goods select new { g.Name, g.Body, g.Price }")
        for function in FUNCTIONS.values():
            for role, text in QUERIES.items():
                if function.name in REPORT_AGGREGATES and role in IN_REPORTS:
                    await desk.ask(text.format(call(function, role)))
                elif role not in function.roles and BESIDE.get(role) not in function.roles:
                    error = await desk.ask(text.format(call(function, role)), 400)
                    assert error["Type"].endswith("InvalidQueryException"), (function.name, role)
                    assert f"{function.name}(" in error["Message"], (function.name, role)

    desk(test)


@pytest.mark.parametrize(
    ("name", "role", "meant"),
    [("serch", Role.CONDITION, "search"), ("startWith", Role.FILTER, "startsWith"), ("scoer", Role.ORDER, "score"),
     ("highlihgt", Role.INCLUDE, "highlight"), ("Totl", Role.SELECT, "Total")],
)  # fmt: skip
def test_the_function_that_was_meant_is_named(name: str, role: Role, meant: str) -> None:
    """A misspelt name is answered with the nearest one that may stand there, also one that the query declares."""
    error: InvalidQuery = refused(name, role, ["Total"])
    assert error.message == f"{name}() is not {role.value}; did you mean {meant}()?"
    assert "mean" not in refused("xyz", role).message
