"""The native search for the best entries gives what matching and scoring every entry gives."""

from __future__ import annotations

import random
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from typing import Any

import pytest
from pynori_core.documents import DocumentSnapshot, DocumentStore
from pynori_core.index import IndexStore, best_of

from pynori.queries.match.indexed import IndexedQuery
from pynori.queries.match.view import IndexView
from pynori.queries.plan.planner import plan
from pynori.queries.request import QueryRequest
from pynori.queries.values import Values
from pynori.rql.parser import parse
from pynori.text.analyzers import STANDARD, Analyzer, find_analyzer

WORDS = ["san", "Santa", "the", "río", "saint", "7", "new", "İz", "o'neil", "true", "ΣΟΣ", "東", "x-ray", "-7", "rare"]
AROUND = ["{}"] * 12 + ["{}*"] * 3 + ['"{}', '{}"', "{}?", "?{}", "\\{}", "{}-san", "sa*", "*", "t*", "absent", '""']
BLANKS = [" "] * 8 + ["", "\u00a0", "\t\n", "\x1f", ", "]
DOCUMENTS = 6000


def word(dice: random.Random) -> str:
    return WORDS[int(dice.expovariate(0.4)) % len(WORDS)]


def search_text(dice: random.Random) -> str:
    pieces = [dice.choice(AROUND).format(dice.choice([word(dice), *WORDS[:1], dice.choice(WORDS)])) for _ in range(4)]
    if dice.random() < 0.3:
        pieces[dice.randrange(2)] = '"' + " ".join(word(dice) for _ in range(dice.randrange(2, 4))) + '"'
    return dice.choice(BLANKS).join(pieces[: dice.choice([1, 1, 2, 2, 3, 4])])


def write(store: IndexStore, analyzer: Analyzer, dice: random.Random, count: int, others: list[Any]) -> None:
    with store.write() as writer:
        field = writer.field("text", text=True, analyzer=analyzer.for_index())
        for _ in range(count):
            id = f"texts/{dice.randrange(DOCUMENTS)}"
            length = 600 if dice.random() < 0.002 else dice.choice([1, 2, 2, 3, 5, 9, 20])
            text = " ".join(word(dice) for _ in range(length))
            if dice.random() < 0.1:
                writer.delete(id)
            else:
                writer.put(id, [{field: dice.choice([text] * 20 + [[text, "san"], *others])}])


@contextmanager
def no_documents() -> Iterator[DocumentSnapshot]:
    store = DocumentStore.create("", bytes(16), "A", in_memory=True)
    snapshot = DocumentSnapshot(store)
    try:
        yield snapshot
    finally:
        snapshot.close()
        store.close()


def answer(view: IndexView, documents: DocumentSnapshot, query: str, text: str) -> tuple[int, list[Any]]:
    request = QueryRequest(query, {"text": text})
    values = Values({"text": text}, datetime(2026, 1, 1, tzinfo=UTC))
    planned = plan(parse(query), request, values)
    found = IndexedQuery(planned, view, documents, values, lambda pattern, texts: [], once=True).found(planned.page)
    return found.total, [(row.id, row.score) for row in found.rows]


@pytest.mark.parametrize(("name", "seed"), [("standard", 1), ("simple", 2), ("whitespace", 3)])
def test_the_best_are_those_of_scoring_all(name: str, seed: int) -> None:
    """Entries, order, scores to the last bit and total agree, while texts come, change and go."""
    dice, analyzer = random.Random(seed), find_analyzer(name, "text")
    native = 0
    with IndexStore.create(None) as store, no_documents() as documents:
        for count, others in ((12, []), (40, []), (10_000, []), (500, [None]), (2_000, [7, True, [-7, "new"]])):
            write(store, analyzer, dice, count, others)
            with store.read() as snapshot:
                view = IndexView("Texts", snapshot, False, False, None, lambda field: analyzer)
                for _ in range(100):
                    text, search = search_text(dice), f"search(text, $text, {dice.choice(['and', 'or'])})"
                    page = f"limit {dice.choice([0, 0, 0, 3, 9999])}, {dice.choice([0, 1, 10, 10, 100])}"
                    expected = answer(view, documents, f"from Texts where boost({search}, 1) {page}", text)
                    assert answer(view, documents, f"from Texts where {search} {page}", text) == expected, text
                    native += best_of(snapshot, 1, analyzer.native or 0, text, False, 0, 1) is not None
    assert native > 250


@pytest.mark.parametrize("text", ["s?n", "*an", "*", "a\\ b", "san " * 33, "s* " * 5, "x" * 300, "\ud800", "7", "TRUE"])
def test_other_texts_are_declined(text: str) -> None:
    """Patterns, escapes, long texts, and numbers where the field has some, are left to Python."""
    with IndexStore.create(None) as store:
        write(store, STANDARD, random.Random(1), 20, [7] * 20)
        with store.read() as snapshot:
            assert best_of(snapshot, 1, STANDARD.native or 0, text, False, 0, 10) is None
