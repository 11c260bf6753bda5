"""A batch with a request id is applied once and repeats its response. Its receipt is invisible, and bounded."""

import itertools
import json
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from pynori_core.tools import backup_records

from pynori.backup import blocks
from pynori.documents import receipts
from tests.http.conftest import Answer, Api, opened_api

DB = "/databases/db"
NUMBERS = itertools.count(1)  # A test uses 0 for the id of another instance.
ADD = {"Type": "PATCH", "Id": "accounts/1", "Patch": {"Script": "this.n += args.n", "Values": {"n": 100}}}
COUNT = {
    "Type": "Counters",
    "Id": "accounts/1",
    "Counters": {"DocumentId": "accounts/1", "Operations": [{"Type": "Increment", "CounterName": "c", "Delta": 100}]},
}
PAY = {"Type": "PUT", "Id": "pays/", "Document": {}}
BATCHES = {
    "plain": [PAY, {"Type": "DELETE", "Id": "accounts/1"}],
    "guarded": [{**PAY, "Id": "pays/1", "ChangeVector": ""}],
    "counter": [COUNT, PAY],
    "identity": [{**PAY, "Id": "pays|"}],
    "patches": [{**ADD, "ReturnDocument": True}, {**ADD, "Id": "none"}, PAY, ADD],
    "in the writer": [{**ADD, "ReturnDocument": True}, COUNT, PAY],
    "unchanged": [{**ADD, "Patch": {"Script": "this.n = this.n"}, "ReturnDocument": True}, PAY],
    "long": [{**PAY, "Document": {"text": "x" * 2_000}}] * 600,
    "long with a patch": [ADD, *[{**PAY, "Document": {"text": "x" * 2_000}}] * 600],
}


async def new_id(api: Api) -> str:
    return (await api.call("GET", f"{DB}/stats")).fields["pynori-request-ticket"] + f"{next(NUMBERS):032x}"


async def send(api: Api, id: str, commands: list[dict[str, Any]]) -> Answer:
    return await api.call("POST", f"{DB}/bulk_docs?requestId={id}", {"Commands": commands})


async def outcome(api: Api, id: str) -> str:
    return (await api.json("POST", f"{DB}/bulk_docs/outcome?requestId={id}"))["Outcome"]


async def last_etag(api: Api) -> int:
    return (await api.json("GET", f"{DB}/stats"))["LastDatabaseEtag"]


@pytest.mark.parametrize("kind", BATCHES)
def test_a_repeated_batch_gets_the_first_response(kind: str, run: Callable[..., None]) -> None:
    async def main() -> None:
        async with opened_api() as api:
            await api.json("PUT", f"{DB}/docs?id=accounts/1", {"n": 0}, 201)
            first = await send(api, id := await new_id(api), BATCHES[kind])
            assert first.status == 201 and "pynori-request-ticket" in first.fields
            await api.json("PUT", f"{DB}/docs?id=accounts/1", {"n": 7}, 201)
            etag = await last_etag(api)
            again = await send(api, id, BATCHES[kind])
            assert (again.status, json.loads(again.body)) == (201, json.loads(first.body))
            assert await outcome(api, id) == "Stored" and await last_etag(api) == etag

    run(main())


def test_a_request_that_is_reported_as_not_stored_is_never_applied(run: Callable[..., None]) -> None:
    async def main() -> None:
        async with opened_api() as api:
            id = await new_id(api)
            assert [await outcome(api, id), await outcome(api, id)] == ["NotStored"] * 2
            assert (await send(api, id, [PAY])).fields["pynori-error"] == "request_id_expired"
            other = f"B.{'x' * 22}.{'0' * 48}"
            assert (await send(api, other, [PAY])).status == 409 and await outcome(api, other) == "Unknown"
            from_a_later_state = f"{id[:-48]}{7:016x}{0:032x}"
            assert await outcome(api, from_a_later_state) == "Unknown" and await last_etag(api) == 0

    run(main())


def test_misuse_is_refused(run: Callable[..., None]) -> None:
    async def main() -> None:
        async with opened_api() as api:
            await send(api, id := await new_id(api), [PAY])
            assert b"used for another request" in (await send(api, id, [PAY, PAY])).body
            assert b"32 hexadecimal digits" in (await send(api, "7", [PAY])).body
            by_prefix = {"Type": "DELETE", "Id": "pays/", "IdPrefixed": True}
            assert b"delete by prefix" in (await send(api, await new_id(api), [by_prefix])).body
            assert await last_etag(api) == 1

    run(main())


def test_receipts_outlive_a_restart_and_stay_out_of_backups(run: Callable[..., None], tmp_path: Path) -> None:
    async def main() -> None:
        async with opened_api(data_dir=tmp_path) as api:
            first = await send(api, id := await new_id(api), [PAY])
            await api.json("POST", "/admin/databases/disable", {"DatabaseNames": ["db"]})
            await api.json("POST", "/admin/databases/enable", {"DatabaseNames": ["db"]})
            database = api.server.databases.find("db").database
            assert await database.tombstones.purge() == 0
            assert (await send(api, id, [PAY])).body == first.body and await last_etag(api) == 1
            with closing(database.snapshot()) as snapshot:
                assert not [key for key, _ in blocks._records(snapshot, False) if key.startswith(receipts.PREFIX)]

    run(main())


def test_the_oldest_receipts_go_and_their_ids_are_refused(run: Callable[..., None]) -> None:
    """A result that is too large is not kept, and its write is still not applied twice."""

    async def main() -> None:
        async with opened_api() as api:
            await send(api, oldest := await new_id(api), [PAY])
            for size in (7, 7, 7, 7, 7, 9):
                database = api.server.databases.find("db").database
                name = receipts.RequestId.parse(id := await new_id(api)).name
                batch = database.batch()
                batch.put("pays/", b"{}")
                receipts.Receipt(name, 0, count=1, outline=b"x" * (size << 20)).add(batch)
                await database.submit(batch)
            with closing(database.snapshot()) as snapshot:
                assert sum(len(value) for _, value in backup_records(snapshot, False, b"\0", 100)) < 32 << 20
                assert receipts.results_in(receipts.find(snapshot, name), 0, database.get) is None
            assert [await outcome(api, id), await outcome(api, oldest)] == ["Stored", "Unknown"]
            etag = await last_etag(api)
            assert (await send(api, oldest, [PAY])).status == 409 and await last_etag(api) == etag

    run(main())
