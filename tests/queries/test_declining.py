"""Native stages decline unusual values on purpose, and do not hide their own bugs by declining."""

import json

import pytest

from tests.queries.stages import ample_time as ample_time
from tests.queries.test_stages import TEXTS

PARTS = 6
QUERIES = "/databases/db/queries"
USUAL = {"a": "a", "b": 2, "skip": 0, "take": 1}
# As JSON, because Python cannot write all of them.
UNUSUAL = ["1e999", "-1e308", str(2**63), "-1", "2.5", "true", "null", "[]", "{}", '""', '"\\ud800"', '"\\u0000"']
UNUSUAL += [json.dumps("İ" * 48), json.dumps("x" * 600), json.dumps("9" * 30), '"2024-05-01"', '"(("', '"1e999"']


def bodies_of(text):
    """Return requests in which one parameter is unusual or missing, or stands in the text."""
    bodies = []
    for name in (name for name in USUAL if f"${name}" in text):
        others = {other: value for other, value in USUAL.items() if other != name}
        bodies.append(json.dumps({"Query": text, "QueryParameters": others}))
        marked = json.dumps({"Query": text, "QueryParameters": others | {name: "?"}})
        bodies += [marked.replace('"?"', value) for value in UNUSUAL]
        bodies.append(json.dumps({"Query": text.replace(f"${name}", "'\\ud800'"), "QueryParameters": others}))
    return [body.encode() for body in bodies]


@pytest.mark.parametrize("part", range(PARTS))
def test_no_value_makes_a_query_fail_unexpectedly(desk, part):
    async def test(desk):
        for number in range(6):
            fields = {"A": ["a", 7, True][number % 3], "B": number, "Age": number, "Words": "red blue"}
            await desk.put(f"users/{number}", "Users", **fields, Home={"Town": "Ulm"}, Friend="users/1")
        unexpected = []
        for text in (text for text in TEXTS[part::PARTS] if not text.startswith("from index")):
            await desk.api.call("POST", QUERIES, {"Query": text, "QueryParameters": USUAL})
            for body in bodies_of(text):
                response = await desk.api.call("POST", QUERIES, body)
                if b"failed unexpectedly" in response.body:
                    unexpected.append((body, json.loads(response.body)["Message"]))
        assert not unexpected, "\n".join(map(str, unexpected))

    desk(test)


@pytest.mark.parametrize(
    "clauses",
    [
        "where spatial.within(Place, spatial.circle(5, 1, 1)) or Age = 1",
        "where Age = 1 order by spatial.distance(Place, spatial.point(1, 1))",
    ],
)
def test_a_geospatial_query_may_name_a_field_without_points(desk, clauses):
    async def test(desk):
        await desk.put("users/1", "Users", Age=1, Place="unknown")
        await desk.define("Places", "from u in docs.Users select new { u.Age, u.Place }")
        for _ in range(2):  # first as a new shape, then as a cached one
            assert await desk.ids(f"from index 'Places' {clauses}", WaitForNonStaleResults=True) == ["users/1"]

    desk(test)


def test_an_argument_beyond_the_range_of_a_double_is_refused(desk):
    async def test(desk):
        await desk.put("users/1", "Users", Age=1)
        refusal = await desk.ask("from Users where boost(Age = 1, $factor)", 400, p={"factor": 10**400})
        assert "InvalidQueryException" in refusal["Type"] and "range of a double" in refusal["Message"]

    desk(test)


@pytest.mark.parametrize("bug", [TypeError, ValueError, KeyError])
def test_a_bug_in_a_native_plan_fails_the_query(desk, monkeypatch, bug):
    def fail(value):
        raise bug("planted")

    async def test(desk):
        await desk.put("users/1", "Users", A="7")
        monkeypatch.setattr("pynori.queries.match.native.written_as", fail)
        for _ in range(2):  # first as a new shape, then as a cached one
            response = await desk.api.call("POST", QUERIES, {"Query": "from Users where A = '7'"})
            assert response.status == 500 and b"planted" in response.body

    desk(test)
