"""Indexes of items and their owners, and generated queries of them, each with a model of its result in plain Python."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random
from typing import Any, NamedTuple

Fields = dict[str, Any]

COLORS = ("red", "green", "blue")
REGIONS = ("north", "south")
SIZE_MAX = 9
INDEXES = {
    "CSharp": {"Maps": ["from i in docs.Items select new { i.color, i.size, i.rank }"]},
    "Script": {"Maps": ["map('Items', i => ({ color: i.color, size: i.size, rank: i.rank }))"]},
    "Loading": {
        "Maps": [
            "from i in docs.Items "
            'select new { i.color, i.size, i.rank, region = LoadDocument(i.owner, "Owners").region }'
        ]
    },
    "Sums": {
        "Maps": ["from i in docs.Items select new { i.color, items = 1, i.size }"],
        "Reduce": "from r in results group r by r.color into g "
        "select new { color = g.Key, items = g.Sum(x => x.items), size = g.Sum(x => x.size) }",
    },
    "ScriptSums": {
        "Maps": ["map('Items', i => ({ color: i.color, items: 1, size: i.size }))"],
        "Reduce": "groupBy(r => r.color).aggregate(g => ({ color: g.key, "
        "items: g.values.reduce((sum, r) => sum + r.items, 0), size: g.values.reduce((sum, r) => sum + r.size, 0) }))",
    },
}
# What follows `from`, and the collection that it reads.
MAP_SOURCES = {
    "Items": "Items",
    "Spares": "Spares",
    "index CSharp": "Items",
    "index Script": "Items",
    "index Loading": "Items",
}
GROUP_SOURCES = ("Items", "index Sums", "index ScriptSums")


class Document(NamedTuple):
    collection: str
    fields: Fields


State = dict[str, Document]  # all documents after one commit, by id


@dataclass
class Result:
    """What a query returns, without metadata."""

    rows: list[Fields]
    total: int
    included: dict[str, Fields] = field(default_factory=dict)


@dataclass
class Query:
    text: str
    parameters: Fields
    model: Callable[[State], Result]
    is_ordered: bool = False
    may_stream: bool = True

    def is_true_of(self, state: State, result: Result) -> bool:
        """Return whether a scan of the state gives exactly this result."""
        expected = self.model(state)
        if (expected.total, expected.included) != (result.total, result.included):
            return False
        if self.is_ordered:
            return expected.rows == result.rows
        return sorted(expected.rows, key=_sort_key) == sorted(result.rows, key=_sort_key)


def _sort_key(row: Fields) -> str:
    return json.dumps(row, sort_keys=True)


def _owner_field(state: State, item: Fields, name: str) -> Any:
    owner = state.get(item["owner"])
    return None if owner is None else owner.fields[name]


class Selection:
    """A source with a random condition. Each public method returns one form of query for its matches."""

    def __init__(self, source: str, random: Random) -> None:
        self._random = random
        self._collection = MAP_SOURCES[source]
        color = random.choice(COLORS)
        size = random.randint(2, SIZE_MAX - 2)
        region = random.choice(REGIONS)
        conditions = [
            ("i.color = $color", lambda state, item: item["color"] == color),
            ("i.size >= $size", lambda state, item: item["size"] >= size),
            (
                "i.color != $color and i.size < $size",
                lambda state, item: item["color"] != color and item["size"] < size,
            ),
            ("i.color = $color or i.size = $size", lambda state, item: item["color"] == color or item["size"] == size),
        ]
        if source == "index Loading":
            conditions[1:] = [("i.region = $region", lambda state, item: _owner_field(state, item, "region") == region)]
        condition, self._holds = random.choice(conditions)
        values = {"color": color, "size": size, "region": region}
        self._parameters = {name: value for name, value in values.items() if f"${name}" in condition}
        self._text = f"from {source} as i where {condition}"

    def _matches(self, state: State) -> list[Fields]:
        items = [fields for collection, fields in state.values() if collection == self._collection]
        return [item for item in items if self._holds(state, item)]

    def _projected(self, clauses: str, project: Callable[[State, Fields], Fields]) -> Query:
        def model(state: State) -> Result:
            rows = [project(state, item) for item in self._matches(state)]
            return Result(rows, len(rows))

        return Query(f"{self._text} {clauses}", self._parameters, model)

    def documents(self) -> Query:
        return self._projected("", lambda state, item: item)

    def fields(self) -> Query:
        names = ("rank", "color", "owner")
        return self._projected("select i.rank, i.color, i.owner", lambda _, item: {name: item[name] for name in names})

    def script(self) -> Query:
        return self._projected(
            "select { rank: i.rank, label: [i.color, i.size].map(part => `${part}`).join('-') }",
            lambda state, item: {"rank": item["rank"], "label": f"{item['color']}-{item['size']}"},
        )

    def loaded_fields(self) -> Query:
        def project(state: State, item: Fields) -> Fields:
            name = _owner_field(state, item, "name")
            return {"rank": item["rank"]} if name is None else {"rank": item["rank"], "name": name}

        return self._projected("load i.owner as o select i.rank, o.name as name", project)

    def loaded_in_script(self) -> Query:
        return self._projected(
            "load i.owner as o select { rank: i.rank, name: o ? o.name : null }",
            lambda state, item: {"rank": item["rank"], "name": _owner_field(state, item, "name")},
        )

    def count(self) -> Query:
        def model(state: State) -> Result:
            return Result([], len(self._matches(state)))

        return Query(f"{self._text} limit 0", self._parameters, model, may_stream=False)

    def page(self) -> Query:
        direction = self._random.choice(("asc", "desc"))
        offset = self._random.randint(0, 2)

        def model(state: State) -> Result:
            items = sorted(self._matches(state), key=lambda item: item["rank"], reverse=direction == "desc")
            return Result(items[offset : offset + 3], len(items))

        text = f"{self._text} order by i.rank as long {direction} limit 3 offset {offset}"
        return Query(text, self._parameters, model, is_ordered=True)

    def includes(self) -> Query:
        def model(state: State) -> Result:
            items = self._matches(state)
            owners = {item["owner"]: state[item["owner"]].fields for item in items if item["owner"] in state}
            return Result(items, len(items), owners)

        return Query(f"{self._text} include i.owner", self._parameters, model, may_stream=False)

    def facets(self) -> Query:
        def model(state: State) -> Result:
            counts = Counter(item["color"] for item in self._matches(state))
            return Result([dict(counts)], 1)

        return Query(f"{self._text} select facet(color)", self._parameters, model, may_stream=False)


FORMS = (
    Selection.documents,
    Selection.fields,
    Selection.script,
    Selection.loaded_fields,
    Selection.loaded_in_script,
    Selection.count,
    Selection.page,
    Selection.includes,
    Selection.facets,
)


def group_query(source: str, random: Random) -> Query:
    """Return a query for the number and the total size of the items of each color that has enough of them."""
    least = random.choice((1, 4, 6))

    def model(state: State) -> Result:
        items = [fields for collection, fields in state.values() if collection == "Items"]
        rows = []
        for color in COLORS:
            sizes = [item["size"] for item in items if item["color"] == color]
            if len(sizes) >= least:
                rows.append({"color": color, "items": len(sizes), "size": sum(sizes)})
        return Result(rows, len(rows))

    text = f"from {source} where items >= $least"
    if source == "Items":
        text = "from Items group by color where count() >= $least select color, count() as items, sum(size) as size"
    return Query(text, {"least": least}, model)


def generate_queries(random: Random) -> list[Query]:
    """Return one query of each form for each source, and some for groups."""
    queries = [form(Selection(source, random)) for source in MAP_SOURCES for form in FORMS]
    return queries + [group_query(source, random) for source in GROUP_SOURCES for _ in range(3)]
