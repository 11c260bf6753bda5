"""Numbers beyond a double, which earlier versions have stored, spoil nothing for other documents."""

from __future__ import annotations

import math
from typing import Any

from pynori_core.documents import Batch

WEIGHTS = [b"7E999", b"-1e400", *(b"%d" % (number % 3) for number in range(20))]
PARTS = len(WEIGHTS)


async def plant(desk: Any) -> None:
    """Store documents as instances do what the cluster has agreed on, without looking at numbers."""
    database = desk.api.server.databases.find("db").database
    for number, weight in enumerate(WEIGHTS):
        batch = Batch()
        body = b'{"weight":%b,"name":"%d","@metadata":{"@collection":"Parts"}}' % (weight, number)
        batch.put(f"parts/{number}", body, source_change_vector=f"RAFT:{number + 1}-{'A' * 22}", exact=True)
        await database.submit(batch)


def test_queries_go_on(desk) -> None:
    """Documents with such numbers are found, ordered and selected like others."""

    async def test(desk: Any) -> None:
        await plant(desk)
        counts = {
            "from Parts": PARTS, "from Parts where weight > 0": 14, "from Parts where name = '0'": 1,
            "from Parts filter weight < 0": 1, "from Parts include weight": PARTS,
            "from Parts as p select { twice: p.weight * 2 }": PARTS, "from Parts select distinct weight": 5,
        }  # fmt: skip
        for question, count in counts.items():
            assert len((await desk.ask(question, WaitForNonStaleResults=True))["Results"]) == count, question
        ordered = await desk.results("from Parts order by weight as double select weight", WaitForNonStaleResults=True)
        assert (ordered[0]["weight"], ordered[-1]["weight"]) == (-math.inf, math.inf)

    desk(test)


def test_indexes_go_on(desk) -> None:
    """A number beyond a double stops no index. Only a grouping by it is refused, since it would lack that group."""

    async def test(desk: Any) -> None:
        await plant(desk)
        await desk.define("Native", "from p in docs.Parts select new { p.weight, p.name }")
        await desk.define("Scripted", "map('Parts', p => ({ weight: p.weight, name: p.name }))")
        for index in ("Native", "Scripted"):
            assert await desk.ids(f"from index '{index}' where name = '5'", WaitForNonStaleResults=True) == ["parts/5"]
        question = "from Parts group by name select name, sum(weight) as sum"
        by_name = await desk.results(question, WaitForNonStaleResults=True)
        assert len(by_name) == PARTS and {"name": "7", "sum": 2} in by_name
        refusal = await desk.ask("from Parts group by weight select weight, count() as parts", 500)
        assert "cannot take a group into account" in refusal["Message"] and "E999" in refusal["Message"]

    desk(test)
