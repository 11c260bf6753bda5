"""Vectors in a real index: searches give what comparing all of them gives, through splits, changes and sweeps."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from pynori_core.index import IndexSnapshot, IndexStore, Ordered

from pynori import limits
from pynori.indexes.entries import EntryWriter
from pynori.indexes.feeding import FeedResult
from pynori.indexes.fields import FieldOptions, VectorFieldOptions
from pynori.vectors import lists
from pynori.vectors.stored import vector_fields
from pynori.vectors.values import read_vector


def commit(store: IndexStore, changes: Mapping[str, Any], type: str = "Single") -> None:
    """Give documents their vectors; None deletes one."""
    with store.write() as writer:
        entries = EntryWriter(writer, lambda name: FieldOptions(vector=VectorFieldOptions(destination=type)))
        for id, vectors in changes.items():
            entries.put(id, [] if vectors is None else [{"V": vectors.tolist()}])
        assert entries.vectors.finish(FeedResult(0), "Map").errors == []


def search(index: IndexSnapshot, vector: Any, among: list[str] | None = None, exact: bool = False) -> dict[str, float]:
    field = vector_fields(index)["V"]
    within = None if among is None else index.documents_in(among)
    found = field.search(index, field.packed(read_vector(vector.tolist(), "Single")), 10, 0, within, exact)
    return dict(zip(index.documents(Ordered.of(found)), found.values(), strict=True))


def likeness(vectors: Any, question: Any, type: str) -> float:
    if type == "Binary":
        return 1 - ((vectors >= 0) != (question >= 0)).sum(axis=1).min() / (-(-len(question) // 8) * 8)
    if type == "Int8":
        vectors, question = (np.rint(it * 127 / abs(it).max(axis=-1, keepdims=True)) for it in (vectors, question))
    return (vectors @ question / np.linalg.norm(vectors, axis=1) / np.linalg.norm(question)).max()


@pytest.fixture(autouse=True)
def short_lists(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "VECTOR_LIST_SKETCHES_MAX", 64)
    monkeypatch.setattr(lists, "BLOCK_SIZE", 1_000)


@pytest.mark.parametrize(("type", "dimensions"), [("Single", 3), ("Single", 100), ("Int8", 37), ("Binary", 141)])
def test_searches_are_exact(type: str, dimensions: int, tmp_path: Path) -> None:
    """Among all, many and few entries, with none to two vectors each, and after the files were opened again."""
    dice = np.random.default_rng(dimensions)
    truth: dict[str, Any] = {}
    IndexStore.create(tmp_path / "index").close()
    for _ in range(6):
        made = {f"d/{n}": dice.normal(size=(dice.integers(3), dimensions)) for n in dice.integers(700, size=400)}
        changes = {id: None if dice.random() < 0.15 else it.astype("f").astype("d") for id, it in made.items()}
        truth = {id: it for id, it in (truth | changes).items() if it is not None and len(it)}
        with IndexStore.open(tmp_path / "index") as store:
            commit(store, changes, type)
            with store.read() as index:
                for among in (None, list(truth)[::2], list(truth)[:3]):
                    question = dice.normal(size=dimensions).astype("f").astype("d")
                    wanted = {id: likeness(truth[id], question, type) for id in among or truth}
                    found = search(index, question, among)
                    assert found == pytest.approx({id: wanted[id] for id in found}, abs=1e-6)
                    assert list(found.values()) == pytest.approx(sorted(wanted.values())[::-1][:10], abs=1e-6)
                field = vector_fields(index)["V"]
                assert len(truth) <= field.records <= len(truth) * 9 / 8 and max(field.lists) <= 64


def test_vectors_that_eight_bits_cannot_tell_apart(monkeypatch: pytest.MonkeyPatch) -> None:
    """The best are found also when each one is better than all before it."""
    monkeypatch.setattr(limits, "VECTOR_LIST_SKETCHES_MAX", 2_000)
    with IndexStore.create(None) as store:
        commit(store, {f"d/{n}": np.array([1, n * 1e-6]) for n in range(1_500)})
        with store.read() as index:
            assert list(search(index, np.array([0, 1]))) == [f"d/{n}" for n in range(1_499, 1_489, -1)]


def test_a_snapshot_keeps_its_vectors() -> None:
    """Equal vectors count as one candidate. Deleting them empties the lists, but not for an older snapshot."""
    vector, ids = np.array([1, 2]), [f"d/{n}" for n in range(300)]
    with IndexStore.create(None) as store:
        commit(store, dict.fromkeys(ids, vector))
        with store.read() as before:
            commit(store, dict.fromkeys(ids))
            assert search(before, vector) == dict.fromkeys(ids, 1)
        with store.read() as after:
            field = vector_fields(after)["V"]
            assert (search(after, vector), sum(field.lists), after.meta(field.record_key(1))) == ({}, 0, None)


@pytest.mark.parametrize("deleted_before", [0, 20, 300])
def test_dimensions_go_with_the_last_vector(deleted_before: int) -> None:
    """It makes no difference which commit deletes the old vectors, and nothing of them stays."""
    ids, longer = [f"d/{n}" for n in range(300)], np.ones(40)
    with IndexStore.create(None) as store:
        commit(store, {id: np.array([1, n]) for n, id in enumerate(ids)})
        commit(store, dict.fromkeys(ids[:deleted_before]))
        commit(store, dict.fromkeys(ids) | {"d/299": longer})
        with store.read() as index:
            field = vector_fields(index)["V"]
            assert search(index, longer) == {"d/299": 1}
            assert sum(index.meta(field.record_key(entry)) is not None for entry in range(400)) == 1
            assert (field.lists, index.meta(field.block_key(1, 0))) == ([1], None)


def test_a_large_search_reads_the_nearest_lists(monkeypatch: pytest.MonkeyPatch) -> None:
    """A tenth of the lists holds nearly all of the best, and an exact search finds the others too."""
    monkeypatch.setattr(limits, "VECTOR_EXACT_ENTRIES_MAX", 300)
    dice = np.random.default_rng(1)
    vectors = dice.normal(size=(3_000, 6))
    vectors /= np.linalg.norm(vectors, axis=1, keepdims=True)
    hits = 0
    with IndexStore.create(None) as store:
        for start in range(0, len(vectors), 500):
            commit(store, {str(n): vectors[n] for n in range(start, start + 500)})
        with store.read() as index:
            for question in dice.normal(size=(50, 6)):
                wanted = set(map(str, np.argsort(-vectors @ question)[:10]))
                assert search(index, question, exact=True).keys() == wanted
                hits += len(wanted & search(index, question).keys())
    assert 450 < hits < 500


def test_the_bytes_of_format_1() -> None:
    """What is stored stays as FORMAT.md says."""
    with IndexStore.create(None) as store:
        commit(store, {"d/1": np.array([0, -2])})
        with store.read() as index:
            ((term, _),) = index.terms(1)
            record = term.to_bytes(8, "little") + bytes.fromhex("01000000 00000000 000000c0")
            codes = bytes.fromhex("0402013c 00000000 0081") + bytes(14)
            assert index.meta("vectors/1/record/0000000000000001") == record
            assert index.meta("vectors/1/list/0/0") == bytes.fromhex("0100000000000000 01000000 00000000") + codes
            assert index.meta("vectors") == (
                b'{"V":{"number":1,"source":"Single","type":"Single","dimensions":2,"model":"","lists":[1],'
                b'"entries":1,"records":1,"serial":1,"swept":0,"format":1}}'
            )
