"""Facets and suggestions over an index of 100,000 entries in memory.

Goals: counting fifty terms takes less than a millisecond; suggestions look at 500,000 terms a second.
"""

import random
import string
from datetime import UTC, datetime

import pytest
from pynori_core.index import IndexSnapshot, IndexStore, Matches

from pynori.queries.results.facets import Facets, facets_of
from pynori.queries.results.suggestions import answer, suggests_of
from pynori.queries.values import Values
from pynori.rql.ast import Comparison, Expression
from pynori.rql.parser import parse

VALUES = Values({}, datetime(2026, 1, 1, tzinfo=UTC))
FACETS = (
    "facet(product)",
    "facet(product, sum(total), avg(total))",
    "facet(total < 100, total < 500, total < 900, sum(total))",
    'facet(name, \'{"PageSize": 10, "TermSortMode": "CountDesc"}\')',
)
SUGGESTIONS = ("suggest(name, 'johnsen')", "suggest(name, 'johnsen', '{\"Distance\": \"JaroWinkler\"}')")


def filled(entries: int) -> IndexStore:
    """Entries with one of fifty products, a number and a name that is nearly always new."""
    rand = random.Random(1)
    store = IndexStore.create(None)
    with store.write() as writer:
        product, total, name = (writer.field(each) for each in ("product", "total", "name"))
        for number in range(entries):
            letters = "".join(rand.choices(string.ascii_lowercase, k=rand.randrange(4, 12)))
            entry = {product: f"products/{rand.randrange(50)}", total: rand.random() * 1_000, name: letters}
            writer.put(f"orders/{number}", [entry])
    return store


def below(snapshot: IndexSnapshot, condition: Expression, within: Matches) -> Matches:
    """The only kind of condition that the questions have."""
    assert isinstance(condition, Comparison)
    field = snapshot.field("total")
    assert field is not None
    return snapshot.range(field.number, None, VALUES.scalar(condition.right), include_high=False, within=within)


@pytest.fixture(scope="module")
def snapshot():
    with filled(100_000) as store, store.read() as opened:
        yield opened


@pytest.mark.parametrize("text", FACETS, ids=["count", "sums", "ranges", "many terms"])
def test_facet(measure, snapshot, text: str) -> None:
    (asked,) = facets_of(parse(f"from index 'i' select {text}"), VALUES, lambda id: None)
    facets = Facets(snapshot, lambda path: snapshot.field(path.text), lambda *node: below(snapshot, *node))
    everything = snapshot.all()
    measure(lambda: facets.answer(asked, everything))


@pytest.mark.parametrize("text", SUGGESTIONS, ids=["Levenshtein", "JaroWinkler"])
def test_suggestion(measure, snapshot, text: str) -> None:
    (suggest,) = suggests_of(parse(f"from index 'i' select {text}"), VALUES)
    measure(lambda: answer(suggest, snapshot, lambda path: snapshot.field(path.text)))
