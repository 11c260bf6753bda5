"""`when(test, clause)` keeps a clause by the parameters, as in RavenDB, with native and with Python stages."""

from __future__ import annotations

import pytest

from pynori.errors import InvalidQuery
from pynori.rql.format import format_query
from pynori.rql.optional import evaluate_tests
from pynori.rql.parser import parse
from tests.queries.conftest import Desk
from tests.queries.helpers import Run, refusal, repeated
from tests.queries.stages import ample_time as ample_time
from tests.queries.stages import (
    run_natively,
)

PARAMETERS = {"m": 3, "z": 0, "k": "x", "n": None, "t": True, "list": ["x", "y"], "empty": [], "digits": "3"}
TRUE_TESTS = [
    "$m > 0", "$m == 3.0", "$digits > 2", "$k = 'X'", "$k < 'Z'", "$n = null", "$absent = null", "$n != 0", "$t = true",
    "$t", "$list != null", "$k in ('X', 1)", "$k in ($list)", "$list in ('x')", "$list all in ('x', 'y', 'z')",
    "$empty all in ('x')", "$n in (null)", "$m in ('3')", "$m between 1 and 5", "$m > $z", "0 < $m",
    "$z > 0 or $m > 0 and not $z > 0",
]  # fmt: skip
FALSE_TESTS = [
    "$z > 0", "$m != 3", "$n >= 0", "$m > null", "$absent in (1)", "$absent", "$empty = null", "$empty in ('x')",
    "$list all in ('x')", "$k all in ('x', 'y')", "$t in (1)", "$digits = '3.0'", "$m > 0 and $z > 0",
]  # fmt: skip
KEPT = "when($m > 0, N > 3)"
DROPPED = "when($z > 0, N > 3)"
RESULTS = {
    f"where {KEPT}": "bd",
    f"where {DROPPED}": "abcd",
    f"where S = 'a' and {KEPT}": "b",
    f"where S = 'a' and {DROPPED}": "ab",
    f"where {DROPPED} or N = 2": "c",
    f"where {DROPPED} or {DROPPED}": "abcd",
    f"where S = 'a' and not {KEPT}": "a",
    f"where S = 'a' and not {DROPPED}": "ab",
    f"where S = 'a' or ({DROPPED} and {DROPPED})": "ab",
    f"where S = 'a' or boost(exact({DROPPED}), 2)": "ab",
    f"where intersect(S = 'b', {DROPPED})": "cd",
    f"where when($m > 0, {DROPPED}) or N = 2": "c",
    "where when($z > 0, N > $absent)": "abcd",
    "where WHEN($k in ('x', 'y'), S = 'b') or N = 1": "acd",
    "where when($m > 0, id() = 'b')": "b",
    f"filter S = 'b' and {KEPT}": "d",
    f"filter {DROPPED} filter_limit 1": "abcd",
}


async def fill(desk: Desk) -> None:
    for id, letter, number in (("a", "a", 1), ("b", "a", 5), ("c", "b", 2), ("d", "b", 7)):
        await desk.put(id, "D", S=letter, N=number)


@pytest.mark.parametrize("test", TRUE_TESTS + FALSE_TESTS)
def test_a_test_compares_parameters(test: str) -> None:
    query = parse(f"from D where when({test}, N = 1)")
    assert evaluate_tests(query, PARAMETERS) == (test in TRUE_TESTS,)
    assert parse(format_query(query)) == query


@pytest.mark.parametrize("test", ["N > 1", "$m > N", "$m < now()", "$k = 1", "$list = 'x'", "$m"])
def test_a_wrong_test_is_refused(test: str) -> None:
    with pytest.raises(InvalidQuery, match=r"when\(\)"):
        evaluate_tests(parse(f"from D where when({test}, N = 1)"), PARAMETERS)


def test_a_clause_whose_test_fails_is_left_out(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        await fill(desk)
        for clauses, ids in RESULTS.items():
            assert sorted(await repeated(desk, f"from D {clauses}", p=PARAMETERS)) == list(ids), clauses
        assert "when() takes" in await refusal(desk, "from D where when($m > 0)", p=PARAMETERS)
        assert "nothing()" in await refusal(desk, "from D where when($z > 0, nothing(N))", p=PARAMETERS)
        refused = await desk.api.json("PUT", "/databases/db/subscriptions", {"Query": f"from D where {KEPT}"}, 400)
        assert "cannot use when()" in refused["Message"]

    desk(body)


def test_each_outcome_has_its_own_shape(desk: Run) -> None:
    """The outcome follows the parameters and the literals of each request, also where the shape is the same."""

    async def body(desk: Desk) -> None:
        await fill(desk)
        await repeated(desk, "from D where S = 'a' and N > 0")
        for least, bound, ids in ((3, 0, "b"), (0, 0, "ab"), (3, 4, "ab"), (6, 4, ""), (3, 0, "b")):
            text = f"from D where S = 'a' and when($m > {bound}, N > $m) order by N"
            assert await repeated(desk, text, p={"m": least}) == list(ids)
            assert await repeated(desk, text, p={"$m": least}) == list(ids)
            assert [result["@metadata"]["@id"] for result in run_natively(desk, text, m=least)["Results"]] == list(ids)
        assert "cannot compare" in await refusal(desk, text, p={"m": "many"})

    desk(body)
