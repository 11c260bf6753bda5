"""`[]` after an object reaches the object's own property, unless one of its values has that name, as in RavenDB."""

from __future__ import annotations

from tests.queries.conftest import Desk
from tests.queries.helpers import Run, repeated

ITEMS = {
    "own": {"3": "Red", "k": "Blue"},
    "entries": {"x": {"k": "Blue"}, "y": {"k": "Green"}},
    "array": [{"k": "Blue", "3": "Red"}],
    "both": {"k": "Pink", "y": [{"k": "Green"}]},
}


def test_brackets_after_an_object_find_its_own_property(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        for id, items in ITEMS.items():
            await desk.put(id, "D", Items=items)
        for condition, ids in {
            "Items[].k = 'Blue'": ["array", "entries", "own"],
            "Items[].3 = 'Red'": ["array", "own"],
            "Items[].k = 'Green'": ["both", "entries"],
            "Items[].k = 'Pink'": [],
            "Items[].x.k = 'Blue'": ["entries"],
            "Items[].Key = 'k'": ["both", "own"],
        }.items():
            assert sorted(await repeated(desk, f"from D where {condition}")) == ids, condition
        selected = await repeated(desk, "from D select Items[].k as k")
        assert [result["k"] for result in selected] == [["Blue"], ["Blue", "Green"], ["Blue"], [None, "Green"]]
        groups = await repeated(desk, "from D group by Items[].k select key() as k, count() as n")
        assert {group["k"]: group["n"] for group in groups} == {"Blue": 3, "Green": 2, None: 1}

    desk(body)
