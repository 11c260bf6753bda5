"""A POST of counter operations returns the same, whether a snapshot or the writer has served it."""

from __future__ import annotations

import random
from typing import Any

from tests.http.test_counters import DB, operations

IDS = ["a", "A", 'ü/"😀"']
NAMES = ["likes", "LIKES", 'ä "b"\\\n\x01', "😀" * 128]
TYPES = ["Increment", "Put", "Delete", "Get", "GetAll"]


def apply(counters: dict[str, tuple[str, int]], id: str, type: str, name: str, delta: int) -> list[Any]:
    """Run an operation on the spellings and values of a document's counters, and return what it reports."""

    def detail(spelling: str, value: int) -> dict[str, Any]:
        return {"DocumentId": id, "CounterName": spelling, "TotalValue": value, "CounterValues": None}

    key = name.lower()
    spelling, value = counters.get(key, (name, 0))
    if type == "GetAll":
        return [detail(*counters[key]) for key in sorted(counters, key=str.encode)]
    if type == "Get":
        return [detail(name, value) if key in counters else None]
    if type == "Delete":
        counters.pop(key, None)
        return []
    counters[key] = (spelling, delta if type == "Put" else value + delta)
    return [] if type == "Put" else [detail(name, value + delta)]


def test_a_post_returns_the_counters_of_a_model(run, open_api) -> None:
    dice = random.Random(1)
    model: dict[str, dict[str, tuple[str, int]]] = {}

    def draw(types: list[str]) -> tuple[str, str, int]:
        type = dice.choice(types)
        is_unnamed = type == "Get" and dice.random() < 0.1
        return type, "" if is_unnamed else dice.choice(NAMES), dice.choice((-3, 0, 2**50))

    async def main() -> None:
        async with open_api() as api:
            database = api.server.databases.find("db").database
            for id in IDS:
                await database.put(id, b"{}")
            snapshot_reads = 0
            for _ in range(120):
                types = dice.choice((TYPES, ["Get"]))
                documents = []
                expected = []
                for id in dice.choices([*IDS, *IDS, "missing"] if types == ["Get"] else IDS, k=dice.randint(0, 3)):
                    drawn = [draw(types) for _ in range(dice.choice((0, 1, 1, 2, 4)))]
                    documents.append(operations(id, *drawn))
                    for operation in drawn:
                        expected += apply(model.setdefault(id.lower(), {}), id, *operation)
                before, _ = database.write_counts()
                assert await api.json("POST", f"{DB}/counters", {"Documents": documents}) == {"Counters": expected}
                snapshot_reads += bool(documents) and database.write_counts()[0] == before
            assert snapshot_reads > 10
            for id, name in (("a", " "), ("a", "ü" * 257), ("", "likes"), ("x" * 513, "likes")):
                await api.json("POST", f"{DB}/counters", {"Documents": [operations(id, ("Get", name))]}, 400)
            await api.json("POST", f"{DB}/counters", {"Documents": [operations("a", ("Get", "likes", 2**63))]}, 400)

    run(main())
