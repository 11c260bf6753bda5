"""A question that is asked once leaves no index behind, and has the result that it has with one."""

import random

import pytest

from pynori import limits


def test_questions_have_the_same_results_before_and_after_they_get_indexes(db):
    rng = random.Random(1)
    items = db.collection("Items")
    words = ["red tea", "tea", "Rice"]
    items.put_many({"a": rng.randrange(4), "b": rng.randrange(9), "text": rng.choice(words)} for _ in range(90))
    P = items.fields

    def ordered():
        results = items.where(P.a > 0).order_by(-P.b).all()
        return list(results), results.total

    questions = [
        lambda: items.where(P.b < 5).count(),
        lambda: list(items.query("a != 1 order by id() limit 7 offset 3")),
        lambda: bool(items.where(P.a == 2)),
        lambda: items.where(P.a < 3).max(P.b),
        ordered,
        lambda: list(items.query("search(text, 'red tea') order by score(), id() limit 40")),
        lambda: list(items.query("a = 1 select facet(b)")),
        lambda: list(items.query("group by a select key(), sum(b)")),
    ]
    scanned = [ask() for ask in questions]
    assert all(scanned)
    assert not db.indexes()
    for _ in range(limits.QUERY_SHAPE_SCANS_MAX):
        assert [ask() for ask in questions] == scanned
    assert {"Auto/Items/Bya", "Auto/Items/BySearch(text)"} <= set(db.indexes())


def test_a_scan_sees_the_latest_write(db):
    items = db.collection("Items")
    for count in range(1, limits.QUERY_SHAPE_SCANS_MAX + 1):
        items.put({"a": 1})
        assert len(items.query("a = 1")) == count
    assert not db.indexes()


def selected(items, offset, *keys):
    selection = items.where(items.fields.a == 1)
    return (selection.order_by(*keys) if keys else selection).offset(offset).limit(3).all()


def beside_a_wider_query(items, offset):
    items.query("a = 1 and pair >= 0 limit 0")
    return items.query(f"a = 1 limit 3 offset {offset}")


PAGES = {
    "unordered": lambda items, offset: items.query(f"a = 1 limit 3 offset {offset}"),
    "sorted": lambda items, offset: items.query(f"a = 1 order by pair limit 3 offset {offset}"),
    "scored": lambda items, offset: items.query(f"search(text, 'tea') limit 3 offset {offset}"),
    "beside a wider query": beside_a_wider_query,
    "selected": selected,
    "cut by the client": lambda items, offset: selected(items, offset, items.fields.pair),
    "sorted by the client": lambda items, offset: selected(items, offset, items.fields.flag),
}


@pytest.mark.parametrize("kind", PAGES)
def test_paging_while_updating_skips_no_document(db, kind):
    items = db.collection("Items")
    ids = items.put_many({"a": 1, "pair": number // 2, "text": "tea", "flag": True} for number in range(15))
    seen_ids = []
    for offset in range(0, len(ids), 3):
        for id in PAGES[kind](items, offset).ids:
            items.update(id, {"done": True})
            seen_ids.append(id)
    assert sorted(seen_ids) == sorted(ids)
