"""Pages of entries and their documents: one native call gives what the calls behind it give one by one."""

from __future__ import annotations

import json
import random
from typing import Any

import pytest
from pynori_core.base import Closed
from pynori_core.documents import Batch, DocumentSnapshot, DocumentStore
from pynori_core.index import CONDITIONS_MAX, IndexSnapshot, IndexStore, Matches, Ordered, page_of, write_documents
from pynori_core.writer import DocumentWriter

ENTRIES = 3_000  # more than are looked at with the interpreter's lock held


def filled(dice: random.Random) -> tuple[IndexStore, dict[str, int]]:
    store = IndexStore.create(None)
    with store.write() as writer:
        fields = {name: writer.field(name) for name in ("town", "price", "several", "rare")}
        for number in range(ENTRIES):
            entry: dict[int, Any] = {fields["town"]: dice.choice(["Ulm", "ulm", "Bonn", None])}
            if dice.random() < 0.9:
                entry[fields["price"]] = dice.choice([dice.randrange(100), dice.random() * 100, "dear"])
            if dice.random() < 0.5:
                entry[fields["several"]] = [dice.randrange(20) for _ in range(dice.randrange(3))]
            if number % 500 == 0:
                entry[fields["rare"]] = number
            writer.put(f"goods/{number}", [entry])
    return store, fields


def one_by_one(
    snapshot: IndexSnapshot, conditions: list[Any], keys: list[tuple[int, bool]], skip: int, limit: int
) -> tuple[int, list[int]]:
    found: Matches | None = None
    for each in conditions:
        if len(each) == 2:
            matched = snapshot.equal(*each)
        else:
            field, low, high, with_low, with_high = each
            matched = snapshot.range(field, low, high, include_low=with_low, include_high=with_high)
        found = matched if found is None else found.intersect(matched)
    assert found is not None
    ids = snapshot.sort(found, keys, skip=skip, limit=limit) if keys else found[skip : skip + limit]
    return len(found), list(ids)


@pytest.mark.parametrize("seed", range(3))
def test_a_page_is_what_its_parts_give(seed: int) -> None:
    """Random conditions, orders and pages, often enough that columns come into memory."""
    dice = random.Random(seed)
    store, fields = filled(dice)
    with store, store.read() as snapshot:
        for _ in range(300):
            conditions: list[Any] = []
            for _ in range(dice.randrange(1, 4)):
                kind = dice.randrange(4)
                low = dice.randrange(100)
                field = fields[dice.choice(["price", "several", "rare"])]
                if kind == 0:
                    conditions.append((fields["town"], dice.choice(["ULM", "Bonn", "Köln", None])))
                elif kind == 1:
                    conditions.append((field, low))
                elif kind == 2:
                    conditions.append((field, low, None, dice.random() < 0.5, True))
                else:
                    conditions.append((field, low, low + dice.randrange(40), dice.random() < 0.5, dice.random() < 0.5))
            keys = [(fields[name], dice.random() < 0.5) for name in dice.sample(sorted(fields), dice.randrange(3))]
            skip, limit = dice.choice([0, 0, 3, 5_000]), dice.choice([0, 1, 10, 2**64 - 1])
            total, ids = page_of(snapshot, conditions, keys, skip, limit)
            assert (total, list(ids)) == one_by_one(snapshot, conditions, keys, skip, min(limit, 2**31))


def test_repeated_pages_follow_commits() -> None:
    """Runs answer from the second time on: texts with one beginning, ties, bounds that are values, spans as ticks."""
    dice = random.Random(4)
    with IndexStore.create(None) as store:
        for prices in ([None, *range(30)], [*range(30), "00:00:00.0000009"], [*range(30), [3, 25]]):
            with store.write() as writer:
                town, sold, name, price = (writer.field(n, typed=True) for n in ("town", "sold", "name", "price"))
                for number in range(ENTRIES):
                    text = dice.choice([None, 5, f"a long name {dice.randrange(9)}", f"n{dice.randrange(999)}"])
                    entry = {town: dice.choice("ab"), sold: number % 2, name: text, price: dice.choice(prices)}
                    writer.put(f"goods/{number}", [{key: value for key, value in entry.items() if dice.randrange(99)}])
            with store.read() as snapshot:
                for _ in range(600):
                    more = [(sold, 1), (price, dice.randrange(30), None, dice.random() < 0.5, True)]
                    more.append((name, "a long name 3", f"n{dice.randrange(9)}", True, False))
                    conditions = [(town, dice.choice("ab")), *(each for each in more if dice.random() < 0.4)]
                    keys = [(each, dice.random() < 0.5) for each in dice.sample([name, price], dice.randrange(1, 3))]
                    page = dice.choice([0, 0, 7, 800]), dice.choice([0, 1, 10, 200])
                    total, ids = page_of(snapshot, conditions, keys, *page)
                    assert (total, list(ids)) == one_by_one(snapshot, conditions, keys, *page)


def test_what_is_no_page() -> None:
    """Too many conditions or none, bounds of two kinds, a field that is not there, a snapshot that is closed."""
    store, fields = filled(random.Random(9))
    with store:
        snapshot = store.read()
        town = fields["town"]
        for conditions in ([], [(town, 1)] * (CONDITIONS_MAX + 1), [(town, 1, "a", True, True)], [(99, 1)]):
            with pytest.raises(ValueError, match=r"conditions|same type|no field"):
                page_of(snapshot, conditions, [], 0, 1)  # type: ignore[arg-type]
        with pytest.raises(ValueError, match="no field"):
            page_of(snapshot, [(town, 1)], [(99, False)], 0, 1)
        snapshot.close()
        with pytest.raises(Closed):
            page_of(snapshot, [(town, 1)], [], 0, 1)


def test_documents_of_entries() -> None:
    """Each document between the two texts, in the order of the entries, some at a time; those that are gone counted."""
    documents = DocumentStore.create("", bytes(range(16)), "A", in_memory=True)
    writer = DocumentWriter(documents)
    batch = Batch()
    for number in range(200):
        if number % 7:
            batch.put(f"Goods/{number}", json.dumps({"Number": number, "@metadata": {"@collection": "Goods"}}).encode())
    writer.execute(batch)
    with IndexStore.create(None) as store:
        with store.write() as made:
            for number in range(200):
                made.put(f"Goods/{number}", [{}])
        with store.read() as index:
            snapshot = DocumentSnapshot(documents)
            ids = Ordered.of(list(reversed(list(index.all()))))
            text, start, missing, steps = b"", 0, 0, 0
            while start < len(ids):
                part, start, gone = write_documents(index, snapshot, ids, start, 1_000, b"<", b">")
                text, missing, steps = text + part, missing + gone, steps + 1
            found = [json.loads(each) for each in text.decode()[1:-1].split("><")]
            wanted = [number for number in reversed(range(200)) if number % 7]
            assert [each["Number"] for each in found] == wanted and missing == 200 - len(wanted) and steps > 10
            assert found[0]["@metadata"]["@id"] == "Goods/199"
            whole = write_documents(index, snapshot, ids, 0, 2**30, b"<", b">")
            assert whole == (text, 200, missing)
            assert write_documents(index, snapshot, ids, 200, 1_000, b"<", b">") == (b"", 200, 0)
            with pytest.raises(IndexError):
                write_documents(index, snapshot, Ordered.of([10_000]), 0, 1_000, b"", b"")
            snapshot.close()
            with pytest.raises(Closed):
                write_documents(index, snapshot, ids, 0, 1_000, b"", b"")
    writer.close()
    documents.close()
