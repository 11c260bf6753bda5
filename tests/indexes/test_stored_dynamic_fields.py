"""A projection reads the dynamic fields that a reduce stores. The result itself does not show them."""

from __future__ import annotations

from typing import Any

import pytest

from pynori.indexes.definition import IndexDefinition
from pynori.indexes.entries import STORED_PREFIX
from tests.queries.conftest import Desk
from tests.queries.conftest import desk as desk
from tests.queries.helpers import Run, repeated

MAP = "from d in docs.D select new { d.S, d.L, _ = (object) null }"
REDUCE = """from r in results group r by r.S into g {}
    select new {{ S = g.Key, L = g.First().L, _ = CreateField("Title_" + g.First().L, "Ola", true, false) }}"""
DEFINITIONS = {
    "in parts": {"Maps": [MAP], "Reduce": REDUCE.format("")},
    "whole": {"Maps": [MAP], "Reduce": REDUCE.format("where g.Key != null")},
    "script": {
        "Maps": ["map('D', d => ({ S: d.S, L: d.L, _: null }))"],
        "Reduce": """groupBy(r => r.S).aggregate(g => ({
            S: g.key, L: g.values[0].L, _: createField('Title_' + g.values[0].L, 'Ola', { storage: true }) }))""",
    },
}


@pytest.mark.parametrize("name", DEFINITIONS)
def test_a_stored_dynamic_field_of_a_reduce_is_projected(desk: Run, name: str) -> None:
    async def body(desk: Desk) -> None:
        await desk.define("R", *DEFINITIONS[name]["Maps"], Reduce=DEFINITIONS[name]["Reduce"])
        await desk.put("d/1", "D", S="a", L="pt")
        assert await repeated(desk, "from index R select Title_pt, L") == [{"Title_pt": "Ola", "L": "pt"}]
        assert await repeated(desk, "from index R as p select { T: p['Title_' + p.L] }") == [{"T": "Ola"}]
        assert await repeated(desk, "from index R where Title_pt = 'Ola' select S") == [{"S": "a"}]
        assert "Title_pt" not in (await desk.results("from index R"))[0]

        await desk.put("d/1", "D", S="a", L="es")
        assert await repeated(desk, "from index R select Title_pt, Title_es") == [{"Title_pt": None, "Title_es": "Ola"}]
        index = desk.api.server.databases.find("db").indexes.find("R")
        with index.read() as snapshot:
            (id,) = snapshot.documents(snapshot.all())
        await desk.delete("d/1")
        assert await repeated(desk, "from index R select Title_es") == []
        with index.read() as snapshot:
            assert snapshot.meta(STORED_PREFIX + id) is None

    desk(body)


def static(**given: Any) -> IndexDefinition:
    return IndexDefinition.from_json(given, "I")
