"""Geospatial queries over 140,000 random points beside SQLite's R*Tree: boxes, circles and the nearest points.

SQLite's tree finds a box. A Python function computes circles and distances within it, as an application would.
"""

import math
import random
import sqlite3
from contextlib import closing
from datetime import UTC, datetime
from typing import Any

import pytest
from pynori_core.documents import DocumentSnapshot, DocumentStore
from pynori_core.index import IndexSnapshot, IndexStore

from pynori.queries.match.indexed import IndexedQuery
from pynori.queries.match.view import IndexView
from pynori.queries.plan.planner import plan
from pynori.queries.request import QueryRequest
from pynori.queries.values import Values
from pynori.rql.parser import parse
from pynori.spatial.distance import DEGREE_KM, haversine_km
from pynori.spatial.options import SpatialOptions
from pynori.spatial.stored import stored_values
from pynori.text.analyzers import STANDARD

Place = tuple[float, float]
QUESTIONS = 40


def built(places: list[Place]) -> IndexStore:
    options = SpatialOptions()
    store = IndexStore.create(None)
    for start in range(0, len(places), 20_000):
        with store.write() as writer:
            fields = {name: writer.field(f"place{name}", exact=name == "") for name in ("", "#x", "#y")}
            for number, place in enumerate(places[start : start + 20_000], start):
                values = stored_values(options.point(*place), options)
                writer.put(f"cities/{number}", [{fields[name]: value for name, value in values.items()}])
    return store


def built_by_sqlite(places: list[Place]) -> sqlite3.Connection:
    connection = sqlite3.connect(":memory:")
    connection.execute("create virtual table places using rtree(id, x_low, x_high, y_low, y_high)")
    rows = ((number, x, x, y, y) for number, (y, x) in enumerate(places))
    connection.executemany("insert into places values (?, ?, ?, ?, ?)", rows)
    connection.create_function("distance", 4, haversine_km, deterministic=True)
    return connection


class Ours:
    """Questions as the server runs them, without HTTP and without documents."""

    def __init__(self, snapshot: IndexSnapshot, documents: DocumentSnapshot) -> None:
        self.view = IndexView("I", snapshot, False, False, None, lambda name: STANDARD)
        self.documents = documents

    def ask(self, condition: str, order: str, **parameters: Any) -> tuple[int, list[str]]:
        request = QueryRequest(f"from index 'I' where {condition} {order} limit 10", parameters)
        values = Values(parameters, datetime(2026, 1, 1, tzinfo=UTC))
        planned = plan(parse(request.text), request, values)
        query = IndexedQuery(planned, self.view, self.documents, values, lambda pattern, texts: [], once=True)
        found = query.found(planned.page)
        return found.total, [row.id for row in found.rows]

    def box(self, y: float, x: float, km: float) -> tuple[int, list[str]]:
        x_low, x_high, y_low, y_high = around(y, x, km)
        text = f"ENVELOPE ({x_low}, {x_high}, {y_high}, {y_low})"
        return self.ask("spatial.within(place, spatial.wkt($w))", "", w=text)

    def circle(self, y: float, x: float, km: float) -> tuple[int, list[str]]:
        return self.ask("spatial.within(place, spatial.circle($r, $y, $x))", "", r=km, y=y, x=x)

    def nearest(self, y: float, x: float, km: float) -> tuple[int, list[str]]:
        order = "order by spatial.distance(place, spatial.point($y, $x))"
        return self.ask("spatial.within(place, spatial.circle($r, $y, $x))", order, r=km, y=y, x=x)


class Theirs:
    """The same for SQLite: how many there are, and ten of them."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self.connection = connection

    def rows(self, y: float, x: float, km: float, more: str, order: str) -> list[Any]:
        x_low, x_high, y_low, y_high = around(y, x, km)
        where = "x_high >= ? and x_low <= ? and y_high >= ? and y_low <= ?"
        values: list[Any] = [x_low, x_high, y_low, y_high]
        values += [y, x, km] if more else []
        values += [y, x] if order else []
        return self.connection.execute(f"select id from places where {where} {more} {order}", values).fetchall()

    def box(self, y: float, x: float, km: float) -> list[Any]:
        return self.rows(y, x, km, "", "")

    def circle(self, y: float, x: float, km: float) -> list[Any]:
        return self.rows(y, x, km, "and distance(?, ?, y_low, x_low) <= ?", "")

    def nearest(self, y: float, x: float, km: float) -> list[Any]:
        return self.rows(y, x, km, "and distance(?, ?, y_low, x_low) <= ?", "order by distance(?, ?, y_low, x_low)")


def around(y: float, x: float, km: float) -> tuple[float, float, float, float]:
    """x low, x high, y low, y high of the box around a circle."""
    up = km / DEGREE_KM
    across = up / max(math.cos(math.radians(abs(y) + up)), 0.01)
    return max(x - across, -180), min(x + across, 180), max(y - up, -90), min(y + up, 90)


@pytest.fixture(scope="module")
def sides():
    dice = random.Random(1)
    places = [(dice.uniform(-60, 75), dice.uniform(-180, 180)) for _ in range(140_000)]
    spots = [(y, x) for y, x in random.Random(3).sample(places, 4 * QUESTIONS) if abs(x) < 170 and abs(y) < 70]
    with (
        built(places) as store,
        store.read() as snapshot,
        closing(DocumentStore.create("", bytes(16), "A", in_memory=True)) as documents,
        closing(DocumentSnapshot(documents)) as reading,
    ):
        yield spots[:QUESTIONS], Ours(snapshot, reading), Theirs(built_by_sqlite(places))


@pytest.mark.parametrize("km", [20, 200, 1_000])
@pytest.mark.parametrize("shape", ["box", "circle", "nearest"])
def test_query(measure, sides, shape: str, km: int) -> None:
    spots, ours, theirs = sides

    def ask(side: Ours | Theirs) -> None:
        for y, x in spots:
            getattr(side, shape)(y, x, float(km))

    measure(lambda: ask(ours), QUESTIONS, ("SQLite", lambda: ask(theirs)))
