"""The setting `DocumentsCompression` on a server, and the readers that hold several compressed documents at once."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest

from tests.backup.served import back_up, restore
from tests.http.test_revisions import Shop

CONFIGURE = "/admin/documents-compression/config"
ORDERS = {"Collections": ["Orders"], "CompressRevisions": False, "CompressAllCollections": False}
COUNT = 150
TEXT = "some words " * 200


@pytest.fixture
def in_shop(run, open_api, tmp_path: Path):
    async def main(steps: Any) -> None:
        async with open_api(data_dir=tmp_path / "data") as api:
            await steps(Shop(api))

    return lambda steps: run(main(steps))


def order(number: int) -> dict[str, Any]:
    others = [f"orders/{(number + step) % COUNT}" for step in range(1, 41)]  # more than a thread has buffers
    return {"Name": f"name {number}", "Others": others, "Text": TEXT, "@metadata": {"@collection": "Orders"}}


async def fill(api: Any, name: str = "db") -> None:
    commands = [{"Type": "PUT", "Id": f"orders/{number}", "Document": order(number)} for number in range(COUNT)]
    await api.json("POST", f"/databases/{name}/bulk_docs", {"Commands": commands}, 201)


async def is_compressed(api: Any, name: str = "db") -> bool:
    loaded = await api.json("GET", f"/databases/{name}/docs?id=orders/149")
    assert loaded["Results"][0]["Text"] == TEXT
    report = await api.json("GET", f"/databases/{name}/collections/stats/detailed")
    return report["Collections"]["Orders"]["Size"]["SizeInBytes"] < COUNT * len(TEXT) / 2


def test_the_setting_is_validated_and_survives_a_restore(in_shop, tmp_path: Path) -> None:
    async def steps(shop: Shop) -> None:
        await fill(shop.api)
        assert not await is_compressed(shop.api)
        for wrong in ({"Collections": "Orders"}, {"Collections": [""]}, {"Collections": ["a"] * 257}, {"All": True}):
            await shop.ask("POST", CONFIGURE, wrong, 400)
        assert (await shop.ask("POST", CONFIGURE, ORDERS | {"CompressRevisions": None}))["RaftCommandIndex"]
        assert await shop.ask("GET", "/documents-compression/config") == ORDERS
        id = (await shop.api.json("POST", "/admin/compact", {"DatabaseName": "db", "Documents": True}))["OperationId"]
        while (await shop.api.json("GET", f"/operations/state?id={id}"))["Status"] == "InProgress":
            await asyncio.sleep(0.005)
        assert await is_compressed(shop.api)
        await back_up(shop.api, tmp_path / "backups")
        await restore(shop.api, tmp_path / "backups", "restored")
        assert await is_compressed(shop.api, "restored")

    in_shop(steps)


def test_a_new_record_may_have_the_setting_in_both_spellings(in_shop) -> None:
    async def steps(shop: Shop) -> None:
        for field in ("DocumentsCompression", "DocumentCompression"):
            await shop.api.json("PUT", f"/admin/databases?name={field}", {field: {"Collections": [1]}}, 400)
            await shop.api.json("PUT", f"/admin/databases?name={field}", {field: ORDERS}, 201)
            await fill(shop.api, field)
            assert await is_compressed(shop.api, field)

    in_shop(steps)


def test_a_compressed_revision_is_found_by_its_change_vector(in_shop) -> None:
    async def steps(shop: Shop) -> None:
        await shop.ask("POST", CONFIGURE, ORDERS | {"CompressRevisions": True})
        await shop.ask("POST", "/admin/revisions/config", {"Default": {"Disabled": False}})
        vector = (await shop.ask("PUT", "/docs?id=orders/1", order(1), 201))["ChangeVector"]
        (revision,) = (await shop.ask("GET", f"/revisions?changeVector={quote(vector)}"))["Results"]
        assert revision["Text"] == TEXT

    in_shop(steps)


def test_readers_that_hold_many_documents_keep_them_apart(in_shop) -> None:
    names = [f"name {number}" for number in range(COUNT)]
    loading = 'from o in docs.Orders let all = LoadDocument(o.Others, "Orders")'
    index = loading + " select new { First = all.First().Name, o.Name }"
    expected = {
        "from index Loading where First = 'name 101' and Name = 'name 100'": ["name 100"],
        "from Orders filter Name != 'name 0'": names[1:],
        "declare function f(o) { return /0$/.test(o.Name) } from Orders o filter f(o)": names[::10],
        "from Orders o select { Name: [load(o.Others[0]), load(o.Others[1])][0].Name }": [*names[1:], names[0]],
        "from Orders o select { All: o.Others.map(id => load(id).Name), Name: o.Name }": names,
    }

    async def steps(shop: Shop) -> None:
        await shop.ask("POST", CONFIGURE, ORDERS)
        await fill(shop.api)
        await shop.ask("PUT", "/admin/indexes", {"Indexes": [{"Name": "Loading", "Maps": [index]}]}, 201)
        for query, wanted in expected.items():
            for path in ("/queries", "/queries", "/queries?nativeStages=false"):
                response = await shop.ask("POST", path, {"Query": query, "WaitForNonStaleResults": True})
                assert [result["Name"] for result in response["Results"]] == wanted, query

    in_shop(steps)
