"""Entries that the engine makes of stored fields, created fields and groups are those that the interpreter makes."""

from __future__ import annotations

import json
import random
from pathlib import Path
from typing import Any

import pytest
from pynori_core.documents import DocumentSnapshot
from pynori_core.index import ExpressionFeed, IndexStore, NamedFields
from pynori_core.reduce import GroupPaths, ReduceStore
from pynori_core.storage import Env
from pynori_core.tools import check_index

from pynori.indexes.definition import IndexDefinition
from pynori.indexes.entries import EntryWriter
from pynori.indexes.fields import FieldOptions
from pynori.indexes.maps import LinqMaps
from pynori.indexes.static_feeder import StaticMapFeeder
from tests.indexes.test_reduce_program import KEYS, Documents

USUAL: list[Any] = [None, True, False, 0, -7, 2.5, -0.125, 1.0, "", "Two Words", "ü,]", "2026-01-02", "01:02:03"]
LISTS: list[Any] = [[], ["a"], [1, None, "b c"]]
RARE: list[Any] = [*KEYS, 10**25, 2**63 - 1, [[1], [2, []]], [{"a": 1}], {"a": [1e300, 'x"1e']}, "long" * 200]
STORED = {"Storage": "Yes"}
MAPS = [
    ("o.A, o.B, Half = o.N / 2.0, Even = o.N % 2 == 0", {"__all_fields": STORED}),
    ("o.A, o.B", {"A": {**STORED, "Indexing": "No"}, "B": {"Indexing": "No"}}),
    ("o.A, Whole = new { o.B }", {"A": {**STORED, "Indexing": "Search"}, "Whole": {**STORED, "Indexing": "No"}}),
    ("o.A, Share = 100 / o.N, Day = new DateTime(2026, 1, 1).AddDays(o.N)", {"Day": STORED}),
    ("_ = o.More.Select(x => CreateField(x.Key, x.Value))", {"x": {"Indexing": "Exact"}}),
    ("o.B, _ = o.More.Select(x => CreateField(x.Key, x.Value, true, true))", {"B": STORED}),
    ('A = CreateField("A", o.A, true, false), _ = CreateField("n" + o.N % 3, new[] { o.N, 1 }, true, false)', {}),
    ('_ = o.More.Select(x => CreateField("all", x.Value))', {}),
]


class CountedMaps(LinqMaps):
    """Counts the documents that the interpreter maps."""

    interpreted = 0

    def run(self, documents: Any, *arguments: Any, **options: Any) -> Any:
        self.interpreted += len(documents)
        return super().run(documents, *arguments, **options)


def some_fields(dice: random.Random, names: str, rare_share: float) -> dict[str, Any]:
    chosen = [name for name in names if dice.random() < 0.8]
    return {name: dice.choice(RARE if dice.random() < rare_share else USUAL + LISTS) for name in chosen}


def content(store: IndexStore) -> list[str]:
    """Each entry in order: its document, what it stores, and its terms by field."""
    with store.read() as snapshot:
        entries = snapshot.all()
        terms = {field.name: snapshot.values(entries, field.number) for field in snapshot.fields()}
        pairs = zip(snapshot.documents(entries), snapshot.stored(entries), strict=True)
        return [
            repr((id, json.loads(stored or "null"), sorted((name, each[place]) for name, each in terms.items())))
            for place, (id, stored) in enumerate(pairs)
        ]


@pytest.mark.parametrize(("fields", "options"), MAPS)
def test_stored_and_created_fields(fields: str, options: dict[str, Any]) -> None:
    """The engine takes most documents; terms, stored values, order and errors are the interpreter's."""
    dice = random.Random(fields)
    text = f"from o in docs.Orders select new {{ {fields} }}"
    definition = IndexDefinition.from_json({"Name": "Orders", "Maps": [text], "Fields": options})
    maps = CountedMaps(definition, lambda key: None)
    feeder = StaticMapFeeder(definition, maps)
    ids = [f"orders/{number}" for number in range(1200)]
    with Documents() as documents, IndexStore.create(None) as native, IndexStore.create(None) as interpreted:
        for id in ids:
            more = some_fields(dice, "xyz", 0.02)
            documents.put(id, {**some_fields(dice, "AB", 0.03), "N": dice.randrange(50), "More": more})
        snapshot = DocumentSnapshot(documents.store)
        etag, errors = 0, []
        for is_last in (False, True):
            with native.write() as writer:
                feeder.start(writer)
                fed = feeder.feed(writer, snapshot, "Orders", etag, len(ids) // 2)
                assert (fed.documents, fed.more) == (len(ids) // 2, not is_last)
                etag, errors = fed.last_etag, errors + fed.errors
        assert maps.interpreted < len(ids) // 5
        with interpreted.write() as writer:
            feeder.start(writer)
            assert feeder.feed_ids(writer, snapshot, "Orders", ids).errors == errors
        snapshot.close()
        assert content(native) == content(interpreted)


def test_a_full_table_of_names_still_learns_numbers() -> None:
    """A declared field gets its number later than its name, however many names came between."""
    definition = IndexDefinition.from_json({"Name": "Orders", "Maps": ["from o in docs.Orders select new { o.A }"]})
    program, named = LinqMaps(definition, lambda key: None).native("Orders"), NamedFields()
    assert program is not None
    for name in ("A", *map(str, range(5_000))):
        named.tell(name, None, False)
    with Documents() as documents, IndexStore.create(None) as store, store.write() as writer:
        documents.put("orders/1", {"A": 1})
        named.tell("A", writer.field("A"), False)
        snapshot = DocumentSnapshot(documents.store)
        fed = writer.feed(snapshot, "Orders", 0, ExpressionFeed(program, named))
        snapshot.close()
    assert (fed.entries, fed.declined) == (1, False)


def reduce_into(store: IndexStore, snapshot: DocumentSnapshot, etag: int, natively: bool) -> tuple[int, int]:
    """Group what is new by A and B; returns the last etag, and how many groups the interpreter has put."""
    paths, names = GroupPaths(["A", "B"], ["C"]), ["A", "B", "Sum", "Count"]
    with store.write() as writer:
        groups, entries = ReduceStore(writer), EntryWriter(writer, lambda name: FieldOptions())
        fields = [(name.encode(), entries.number(name) or 0) for name in names]
        groups.feed_tombstones(snapshot, "Orders", etag)
        etag = groups.feed(snapshot, "Orders", etag, paths).last_etag
        count = 0
        for group in groups.reduce(paths.reduce, fields if natively else ()):
            count += 1
            if group.result is None:
                writer.put(group.entry_id, [])
                continue
            rows, (total,) = paths.reduce.unpack(group.result)
            result = dict(zip(names, [*json.loads(group.key), 0 if total is None else total, rows], strict=True))
            entries.put_reduced(group.entry_id, result, json.dumps(result).encode())
    return etag, count


def test_groups(tmp_path: Path) -> None:
    """Groups of every kind of key come, change and go; most never reach the interpreter."""
    dice, etag = random.Random(1), 0
    with Documents() as documents, IndexStore.create(tmp_path / "i") as native, IndexStore.create(None) as interpreted:
        for _ in range(4):
            for _ in range(500):
                fields = some_fields(dice, "ABC", 0.2)
                documents.put(f"orders/{dice.randrange(600)}", fields if dice.random() < 0.8 else None)
            snapshot = DocumentSnapshot(documents.store)
            _, left = reduce_into(native, snapshot, etag, True)
            etag, changed = reduce_into(interpreted, snapshot, etag, False)
            snapshot.close()
            assert 0 < left < changed * 0.6
            assert content(native) == content(interpreted)
    with Env.open(tmp_path / "i", read_only=True) as env, env.read() as txn:
        assert check_index(txn) == []


@pytest.mark.parametrize(
    ("tree", "damage", "finding"),
    [(b"reduce_keys", lambda value: bytes(8), "X12"), (b"terms", lambda value: value[:5] + b"\2" + value[6:], "X15")],
)
def test_the_check_reads_keys_and_bounds(tree: bytes, damage: Any, finding: str, tmp_path: Path) -> None:
    """A key that leads to another group, and bounds above an entry's length, are found."""
    with IndexStore.create(tmp_path / "i") as store, store.write() as writer:
        field = writer.field("text", text=True)
        ReduceStore(writer).put("orders/1", [(b"key", b"row")])
        for number in range(20):
            writer.put(f"orders/{number}", [{field: [("word", 0)]}])
    key = b"key" if tree == b"reduce_keys" else b"\0\1\5word\0" + (1).to_bytes(8, "big")
    with Env.open(tmp_path / "i") as env:
        with env.write() as txn:
            txn.tree(tree).put(key, damage(bytes(txn.tree(tree).get(key))))
        with env.read() as txn:
            assert check_index(txn)[0].startswith(f"{finding} violated")
