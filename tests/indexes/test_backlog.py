"""Scattered changes that exceed a batch are fed in the order of the index's pages, and give the same index."""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from collections.abc import Callable
from typing import Any

import pytest

from pynori import limits
from pynori.indexes import indexer, worker
from tests.indexes.shop import Shop

MAP = "from o in docs.Orders select new { o.Name, o.Text, Count = 1 }"
SCRIPT = "map('Orders', o => ({Name: o.Name, Text: o.Text}))"
REDUCE = (
    "from r in results group r by r.Name into g select new { Name = g.Key, Text = '', Count = g.Sum(x => x.Count) }"
).replace("''", '""')
FIELDS = {"Name": {"Storage": "Yes"}, "Text": {"Storage": "Yes", "Indexing": "No"}}
KINDS = {"native": (MAP, None), "script": (SCRIPT, None), "reduce": (MAP, REDUCE)}


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("restarts", [False, True])
def test_writes_and_a_restart_in_the_middle(
    run: Callable[..., None], monkeypatch: pytest.MonkeyPatch, kind: str, restarts: bool
) -> None:
    dice, orders = random.Random(3), dict[str, Any]()

    async def write(shop: Shop, ids: list[str]) -> None:
        """The engine leaves a document with an object as its text to the interpreter."""
        texts = ["x" * 1_000] * 20 + [{"a": 1}]
        written = {id: {"Name": f"n{dice.randrange(20)}", "Text": dice.choice(texts)} for id in ids}
        orders.update(written)
        await shop.put_all("Orders", written)

    async def steps(shop: Shop) -> None:
        await write(shop, [dice.randbytes(8).hex() for _ in range(4_000)])
        index = await shop.define("Names", KINDS[kind][0], Reduce=KINDS[kind][1], Fields=FIELDS)
        await shop.settle(index)
        monkeypatch.setattr(indexer, "page_budget", lambda: 200 * limits.INDEX_DOCUMENT_BUDGET_BYTES)
        announce, left = worker.IndexWorker._announce, asyncio.Queue[int]()

        def announce_and_pause(*arguments: Any) -> None:
            announce(*arguments)
            backlog = index.indexer._backlog
            if backlog is not None and 0 < backlog.known_count < 1_000:
                shop.indexes.pause(index)
                left.put_nowait(backlog.known_count)

        with monkeypatch.context() as patch:
            patch.setattr(worker.IndexWorker, "_announce", announce_and_pause)
            changed = dice.sample(list(orders), 1_500) + [f"new/{number}" for number in range(300)]
            await write(shop, dice.sample(changed, len(changed)))
            await asyncio.wait_for(left.get(), 120)
        await write(shop, dice.sample(changed[:1_500], 100))
        for id in dice.sample(changed, 20):
            del orders[id]
            await shop.delete(id)
        if not restarts:
            shop.indexes.resume(index)
            await compare(shop)

    async def compare(shop: Shop) -> None:
        index = shop.indexes.find("Names")
        stored = await shop.stored(index)
        counts = Counter(each["Name"] for each in orders.values())
        if kind == "reduce":
            assert {each["Name"]: each["Count"] for each in stored} == counts
            return
        for name in counts:
            assert await shop.ids(index, "Name", name) == sorted(id for id in orders if orders[id]["Name"] == name)
        with index.read() as snapshot:
            assert list(snapshot.documents(snapshot.all())) == list(orders)  # new documents keep their order

    run(steps, compare)
