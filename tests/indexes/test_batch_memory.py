"""A batch ends when its changes fill its part of the memory, and the next one goes on from there."""

from __future__ import annotations

import random
from collections.abc import Callable
from contextlib import closing

import pytest
from pynori_core.documents import DocumentSnapshot
from pynori_core.index import IndexStore

from pynori import limits
from pynori.indexes import static_feeder, worker
from pynori.indexes.definition import IndexDefinition
from pynori.indexes.maps import LinqMaps
from tests.indexes.shop import Shop
from tests.indexes.test_reduce_program import Documents

MAP = "from o in docs.Orders select new { o.Name, Count = 1 }"
REDUCE = "from r in results group r by r.Name into g select new { Name = g.Key, Count = g.Sum(x => x.Count) }"
STORED = {"__all_fields": {"Storage": "Yes"}}


@pytest.mark.parametrize("reduce", [None, REDUCE], ids=["map", "reduce"])
@pytest.mark.parametrize("deletes", [False, True])
def test_scattered_changes(
    run: Callable[..., None], monkeypatch: pytest.MonkeyPatch, reduce: str | None, deletes: bool
) -> None:
    """By their number both kinds of changes fit one batch. Appended ones get one, scattered ones several."""
    dice, count = random.Random(1), 500
    orders = {f"orders/{number}": {"Name": dice.randbytes(100).hex()} for number in range(10_000)}

    async def steps(shop: Shop) -> None:
        await shop.put_all("Orders", orders)
        index = await shop.define("Names", MAP, Reduce=reduce, Fields=STORED)
        await shop.settle(index)
        monkeypatch.setattr(worker, "page_budget", lambda: count * limits.INDEX_DOCUMENT_BUDGET_BYTES)
        appended = {f"orders/z{number}": {"Name": f"z{number}"} for number in range(count)}
        await shop.put_all("Orders", appended)
        await shop.settle(index)
        assert [each.documents for each in index.batches].count(count) == 1
        index.batches.clear()
        changed = {id: {"Name": dice.randbytes(100).hex()} for id in dice.sample(list(orders), count)}
        if deletes:
            batch = shop.database.batch()
            for id in changed:
                batch.delete(id)
                del orders[id]
            await shop.database.submit(batch)
        else:
            orders.update(changed)
            await shop.put_all("Orders", changed)
        names = sorted(each["Name"] for each in await shop.stored(index))
        assert names == sorted(each["Name"] for each in (orders | appended).values())
        assert max(each.documents for each in index.batches) < count // 2

    run(steps)


def test_declined_documents_count(monkeypatch: pytest.MonkeyPatch) -> None:
    """Large documents that the engine leaves to the interpreter use up the bytes of a batch too."""
    monkeypatch.setattr(static_feeder, "INDEX_BATCH_SIZE_BYTES_MAX", 4 * limits.MIB)
    definition = IndexDefinition.from_json({"Name": "Names", "Maps": [MAP], "Fields": STORED})
    feeder = static_feeder.StaticMapFeeder(definition, LinqMaps(definition, lambda key: None))
    with Documents() as documents, IndexStore.create(None) as store, store.write() as writer:
        for number in range(100):
            documents.put(f"orders/{number}", {"Name": {"Text": "x" * 200_000}})
        feeder.start(writer)
        with closing(DocumentSnapshot(documents.store)) as snapshot:
            fed = feeder.feed(writer, snapshot, "Orders", 0, 100)
    assert fed.more and 0 < fed.interpreted == fed.documents < 50
