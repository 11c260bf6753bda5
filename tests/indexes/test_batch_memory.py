"""A batch ends when its changes fill its part of the memory, and the next one goes on from there."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable
from contextlib import closing
from typing import Any

import pytest
from pynori_core.base import TooLarge
from pynori_core.documents import DocumentSnapshot
from pynori_core.index import IndexStore

from pynori import limits
from pynori.indexes import indexer, static_feeder, worker
from pynori.indexes.definition import IndexDefinition
from pynori.indexes.maps import LinqMaps
from tests.indexes.shop import Shop
from tests.indexes.test_compare_exchange import set_value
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
        monkeypatch.setattr(indexer, "page_budget", lambda: count * limits.INDEX_DOCUMENT_BUDGET_BYTES)
        appended = {f"orders/z{number}": {"Name": f"z{number}"} for number in range(count)}
        await shop.put_all("Orders", appended)
        await shop.settle(index)
        assert [each.documents for each in index.batches].count(count) == 1
        index.batches = ()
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


def test_scattered_changes_share_a_commit(run: Callable[..., None], monkeypatch: pytest.MonkeyPatch) -> None:
    """With ample memory appended documents are committed early, and scattered ones write their pages once."""
    monkeypatch.setattr(limits, "INDEX_BATCH_DOCUMENTS_MANY", 2_000)
    monkeypatch.setattr(limits, "INDEX_BATCH_DOCUMENTS_ENOUGH", 2_000)
    monkeypatch.setattr(limits, "INDEX_BATCH_LONG_MS", 3_600_000)
    orders = {f"orders/{number:05}": {"Name": f"{number:0100}"} for number in range(8_000)}

    async def steps(shop: Shop) -> None:
        await shop.put_all("Orders", orders)
        index = await shop.define("Names", MAP, Reduce=REDUCE)
        await shop.settle(index)
        await shop.put_all("Orders", {id: {"Name": id} for id in random.Random(2).sample(list(orders), 5_000)})
        await shop.settle(index)
        assert [each.documents for each in index.batches if each.documents] == [2_000] * 4 + [5_000]

    run(steps)


def test_a_batch_that_is_too_large_is_made_smaller(run: Callable[..., None], monkeypatch: pytest.MonkeyPatch) -> None:
    """The engine's refusal is imitated, since a real one takes a gigabyte."""
    run_batch = indexer.run_batch

    def refusing(*given: Any) -> Any:
        if given[7].changed_bytes_max > 20 * limits.MIB:
            raise TooLarge("a transaction changes too many pages")
        return run_batch(*given)

    async def steps(shop: Shop) -> None:
        await shop.put("orders/1", "Orders", Name="a")
        index = await shop.define("Names", MAP)
        assert await shop.ids(index, "Name", "a") == ["orders/1"] and not index.errors

    monkeypatch.setattr(indexer, "run_batch", refusing)
    run(steps)


@pytest.mark.parametrize("load", ['LoadDocument(o.Maker, "Makers")', "LoadCompareExchangeValue(o.Maker)"])
@pytest.mark.parametrize("restarts", [False, True])
def test_one_change_that_many_documents_load(
    run: Callable[..., None], monkeypatch: pytest.MonkeyPatch, load: str, restarts: bool
) -> None:
    """They take several batches. Neither a further change nor a restart between those leaves one behind."""
    orders = {f"orders/{n}": {"Maker": f"makers/{n % 5}", "Text": "x" * 2_000} for n in range(2_500)}

    async def rank(shop: Shop, value: int) -> None:
        await shop.put("makers/0", "Makers", Rank=value)
        await set_value(shop, "makers/0", {"Rank": value})

    async def steps(shop: Shop) -> None:
        await shop.put_all("Orders", orders)
        text = f"from o in docs.Orders select new {{ o.Text, Rank = {load}.Rank }}"
        index = await shop.define("Ranks", text, Fields=STORED)
        await shop.settle(index)
        monkeypatch.setattr(indexer, "page_budget", lambda: 500 * limits.INDEX_DOCUMENT_BUDGET_BYTES)
        announce, taken = worker.IndexWorker._announce, asyncio.Queue[int]()
        index.batches = ()

        def announce_and_pause(self: Any) -> None:
            announce(self)
            if index.batches:
                shop.indexes.pause(index)
                taken.put_nowait(index.batches[0].documents)

        with monkeypatch.context() as patch:
            patch.setattr(worker.IndexWorker, "_announce", announce_and_pause)
            await rank(shop, 1)
            assert await taken.get() < 400
        if not restarts:
            await rank(shop, 2)
            shop.indexes.resume(index)
            await ranked(shop)

    async def ranked(shop: Shop) -> None:
        assert len(await shop.ids(shop.indexes.find("Ranks"), "Rank", 1 if restarts else 2)) == 500

    run(steps, ranked)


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
