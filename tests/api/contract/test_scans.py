"""A question that is asked once leaves no index behind, and has the result that it has with one."""

import random

from pynori import limits


def test_questions_have_the_same_results_before_and_after_they_get_indexes(db):
    rng = random.Random(1)
    items = db.collection("Items")
    words = ["red tea", "tea", "Rice"]
    items.put_many({"a": rng.randrange(4), "b": rng.randrange(9), "text": rng.choice(words)} for _ in range(90))
    P = items.fields

    def page():
        results = items.where(P.a > 0).order_by(-P.b).offset(4).limit(5).all()
        return list(results), results.total

    questions = [
        lambda: items.where(P.b < 5).count(),
        lambda: list(items.query("a != 1 limit 7 offset 3")),
        page,
        lambda: list(items.query("search(text, 'red tea') limit 40")),
        lambda: list(items.query("a = 1 select facet(b)")),
        lambda: list(items.query("group by a select key(), sum(b)")),
    ]
    scanned = [ask() for ask in questions]
    assert all(scanned)
    assert not db.indexes()
    for _ in range(limits.QUERY_SHAPE_SCANS_MAX):
        assert [ask() for ask in questions] == scanned
    assert {"Auto/Items/ByaAndExact(b)", "Auto/Items/BySearch(text)"} <= set(db.indexes())


def test_a_scan_sees_the_latest_write(db):
    items = db.collection("Items")
    for count in range(1, limits.QUERY_SHAPE_SCANS_MAX + 1):
        items.put({"a": 1})
        assert len(items.query("a = 1")) == count
    assert not db.indexes()
