"""Pages and counts of field expressions equal plain Python, before and after they get their value indexes."""

import random

import pytest

from tests.api.value_worlds import compare_question, write_some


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
