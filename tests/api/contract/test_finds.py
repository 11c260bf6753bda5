"""Pages and counts of field expressions equal plain Python, before and after they get their value indexes."""

import random
from dataclasses import dataclass

import pytest

from tests.api.value_worlds import compare_question, write_some


@dataclass
class Job:
    id: int
    state: str = "new"


@pytest.mark.usefixtures("many_indexes")
def test_finds_equal_plain_python(connect):
    rand = random.Random(7)
    stored = {}
    things = connect().collection("Things")
    write_some(rand, things, stored, 150)
    for number in range(10):
        compare_question(rand, things, stored, f"question {number}")


def test_a_far_page_and_a_projection_have_the_order_of_the_first_page(connect):
    db = connect()
    rows = db.collection("Rows")
    ids = rows.put_many({"n": n, "group": n % 3} for n in range(1_500))
    expected = sorted(range(1_500), key=lambda n: (-(n % 3), len(ids[n]), ids[n]))
    selection = rows.where(rows.fields.n >= 0).order_by(-rows.fields.group)
    for offset in (0, 498, 1_200) * 2:
        page = selection.offset(offset).limit(5)
        assert [row["n"] for row in page] == expected[offset : offset + 5]
        projected = page.select(rows.fields.n)
        assert ([row["n"] for row in projected], projected.total) == (expected[offset : offset + 5], 1_500)
    assert not db.indexes()


def test_an_order_that_names_a_field_twice_changes_no_count(connect):
    rows = connect().collection("Rows")
    rows.put_many({"name": "ab"[n % 2], "kind": n % 8} for n in range(40))
    R = rows.fields
    for _ in range(4):
        assert len(rows.where().order_by(R.name, R.name).limit(3).all()) == 3
    selection = rows.where(R.name == "a", R.kind == 2)
    assert (selection.count(), selection.limit(1).all().total) == (5, 5)


def test_two_long_lists_of_operands_are_not_multiplied(connect):
    """Their product has 400 million ranges."""
    rows = connect().collection("Rows")
    rows.put_many({"a": n, "b": 2 * n} for n in range(50))
    R = rows.fields
    for _ in range(4):
        assert rows.where(R.a == 1, R.b > 0).count() == 1
    selection = rows.where(R.a.is_in(range(45, 20_000)), ~R.b.is_in(range(94, 20_000)))
    assert [row["a"] for row in selection.order_by(R.a)] == [45, 46]


def test_a_claim_among_named_keys_takes_the_shorter_first(connect):
    jobs = connect().collection(Job)
    jobs.put_many([Job(10), Job(9)])
    J = jobs.fields
    assert jobs.where(J.id.is_in([9, 10]), J.state == "new").claim(state="taken").id == 9
