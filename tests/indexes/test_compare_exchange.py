"""Maps that read compare-exchange values: the index follows these as it follows documents."""

from __future__ import annotations

import asyncio
import json
from typing import Any

import pytest

from pynori import limits
from tests.indexes.shop import NAME, Shop

Run = Any
TOTAL = "from r in results group r by r.Rank into g select new { Rank = g.Key, Count = g.Sum(x => x.Count) }"


async def set_value(shop: Shop, key: str, value: object) -> None:
    """Write the value under a key, or remove it when it is None."""
    values = shop.server.state.compare_exchange
    stored = values.get(NAME, key)
    index = 0 if stored is None else stored.index
    if value is None:
        await values.delete(NAME, key, index)
    else:
        assert (await values.put(NAME, key, index, json.dumps({"Object": value}).encode())).successful


@pytest.mark.parametrize(
    "text",
    [
        "from p in docs.Products select new { Rank = LoadCompareExchangeValue(p.Maker).Rank }",
        "from p in docs.Products let key = p.Maker select new { Rank = LoadCompareExchangeValue(key.ToLower()).Rank }",
        "docs.Products.Select(p => new { Rank = LoadCompareExchangeValue(new[] { p.Maker }).Select(v => v.Rank) })",
        "map('Products', p => { const v = cmpxchg(p.Maker); return { Rank: v ? v.Rank : null }; })",
    ],
)
def test_values_are_followed(run: Run, text: str) -> None:
    """A value that comes, changes or goes is found, also when nobody looked; a document of the same id is no value."""

    async def steps(shop: Shop) -> None:
        await shop.put("makers/1", "Makers", Rank=99)
        await shop.put("products/1", "Products", Maker="makers/1")
        await shop.put("products/2", "Products", Maker="Makers/1")
        await shop.put("products/3", "Products", Maker="makers/2")
        index = await shop.define("Ranks", text)
        assert await shop.ids(index, "Rank", 99) == []
        await set_value(shop, "makers/1", {"Rank": 7})
        assert await shop.ids(index, "Rank", 7) == ["products/1", "products/2"]
        await set_value(shop, "makers/1", {"Rank": 8})
        await set_value(shop, "makers/2", {"Rank": 7})
        assert await shop.ids(index, "Rank", 7) == ["products/3"]
        await set_value(shop, "makers/2", None)
        assert await shop.ids(index, "Rank", 7) == []
        await shop.server.databases.set_disabled(NAME, True)
        await set_value(shop, "makers/1", {"Rank": 9})
        await shop.server.databases.set_disabled(NAME, False)
        assert await shop.ids(shop.indexes.find("Ranks"), "Rank", 9) == ["products/1", "products/2"]

    async def after_restart(shop: Shop) -> None:
        await set_value(shop, "makers/1", {"Rank": 10})
        assert await shop.ids(shop.indexes.find("Ranks"), "Rank", 10) == ["products/1", "products/2"]

    run(steps, after_restart)


def test_more_changed_values_than_one_batch_takes(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    """They are compared part by part, and those that change meanwhile in another round."""
    monkeypatch.setattr(limits, "INDEX_REFED_DOCUMENTS_MAX", 3)
    text = "from p in docs.Products select new { Rank = LoadCompareExchangeValue(p.Maker).Rank }"

    async def steps(shop: Shop) -> None:
        for number in range(20):
            await shop.put(f"products/{number}", "Products", Maker=f"makers/{number // 2}")
        index = await shop.define("Ranks", text)
        assert await shop.ids(index, "Rank", 1) == []
        for rank in (1, 2, 3):
            await asyncio.gather(*(set_value(shop, f"makers/{number}", {"Rank": rank}) for number in range(10)))
        assert len(await shop.ids(index, "Rank", 3)) == 20

    run(steps)


def test_groups_by_values(run: Run) -> None:
    """A reduce gets rows that were made of values, and gets them again when these change."""

    async def steps(shop: Shop) -> None:
        await shop.put_all("Products", {f"products/{n}": {"Maker": f"m{n % 2}"} for n in range(6)})
        text = "from p in docs.Products select new { Rank = LoadCompareExchangeValue(p.Maker) ?? 0, Count = 1 }"
        index = await shop.define("Ranks", text, Reduce=TOTAL)
        assert await shop.stored(index) == [{"Count": 6, "Rank": 0}]
        await set_value(shop, "M1", 5)
        assert await shop.stored(index) == [{"Count": 3, "Rank": 0}, {"Count": 3, "Rank": 5}]

    run(steps)


def test_long_keys(run: Run) -> None:
    """A key that the references cannot hold whole is followed all the same."""

    async def steps(shop: Shop) -> None:
        key = "k" * 512
        await shop.put("products/1", "Products", Maker=key)
        index = await shop.define("Ranks", "map('Products', p => ({ Rank: cmpxchg(p.Maker) }))")
        for rank in (1, 2):
            await set_value(shop, key, rank)
            assert await shop.ids(index, "Rank", rank) == ["products/1"]

    run(steps)
