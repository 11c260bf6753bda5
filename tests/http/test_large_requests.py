"""Limits lie above what people bring, large answers are the same as small ones, and refusals say how to go on."""

from __future__ import annotations

import asyncio
import gzip
import json
import subprocess
import sys
from typing import Any

import pytest
from pynori_core.documents import DocumentReader

from pynori import limits
from pynori.config.page import LIMITS, value_of
from pynori.documents.database import Database, DatabaseOptions
from pynori.http.connection.listener import ListenerLimits
from pynori.js.engine import ScriptLimits
from pynori.limits import MIB

DB = "/databases/db"
USERS = {"@metadata": {"@collection": "Users"}}


def puts(count: int, document: Any) -> list[dict[str, Any]]:
    return [{"Type": "PUT", "Id": f"users/{number}", "Document": document} for number in range(count)]


@pytest.mark.parametrize("more", [[], [{"Type": "PATCH", "Id": "users/0", "Patch": {"Script": "this.n = 1"}}]])
def test_a_large_save_and_load(run: Any, open_api: Any, more: list[Any]) -> None:
    """20,000 entities are one transaction, and 12,000 ids one load."""

    async def main() -> None:
        async with open_api() as api:
            commands = puts(20_000, USERS) + more
            refused = [*commands, {"Type": "DELETE", "Id": "users/1", "ChangeVector": "A:1-AAAAAAAAAAAAAAAAAAAAAA"}]
            await api.json("POST", f"{DB}/bulk_docs", {"Commands": refused}, 409)
            await api.json("GET", f"{DB}/docs?id=users/0", status=404)
            saved = await api.json("POST", f"{DB}/bulk_docs", {"Commands": commands}, 201)
            assert len(saved["Results"]) == len(commands)
            ids = [each["Id"] for each in commands[:12_000]]
            loaded = await api.json("POST", f"{DB}/docs", {"Ids": ids})
            assert [each["@metadata"]["@id"] for each in loaded["Results"]] == ids

    run(main())


def test_the_largest_save_travels_on_with_its_conflicts(run: Any) -> None:
    """Replication never splits a transaction, and conflicts double its items."""

    async def main() -> None:
        first, second, third = [await Database.create(None, "db", DatabaseOptions(node_tag=tag)) for tag in "ABC"]
        for number, database in enumerate((first, second)):
            batch = database.batch()
            for id in range(limits.BATCH_COMMANDS_MAX):
                batch.put(str(id), b'{"n":%d}' % number)
            await database.submit(batch)
        for source, target in ((first, second), (second, third)):
            while (since := target.replicated_position(source.id)) < source.last_etag:
                sent = source.outgoing(since, "", 1, 1)
                await target.apply(sent.frame, source.id, sent.last_etag, "")
        assert third.conflict_count == limits.BATCH_COMMANDS_MAX
        for database in (first, second, third):
            await database.close()

    run(main())


def test_a_large_document_leaves_no_memory_behind() -> None:
    """The builder that has parsed it is not kept for the next one. In a new process, whose heap no test has shaped."""
    program = """if True:
        from pynori.documents.database import Batch
        from pynori.runtime.system.resources import private_bytes
        body = b'{"a":[%b0]}' % (b"0," * 8_000_000)
        before = private_bytes()
        Batch().put("a", body)
        print(private_bytes() - before)
    """
    assert int(subprocess.run([sys.executable, "-c", program], capture_output=True, check=True).stdout) < 16 * MIB


def test_rows_that_are_mostly_empty(run: Any, open_api: Any) -> None:
    """A bulk insert may grow by any factor when it is decompressed."""

    async def main() -> None:
        async with open_api() as api:
            rows = json.dumps(puts(1_000, {"cells": [None] * 1_000})).encode()
            packed = gzip.compress(rows, 6)
            assert len(rows) > 200 * len(packed)
            await api.json("POST", f"{DB}/bulk_insert", packed, 201, content_encoding="gzip")
            assert (await api.json("GET", f"{DB}/stats"))["CountOfDocuments"] == 1_000

    run(main())


def test_streamed_answers_equal_whole_ones(run: Any, open_api: Any, monkeypatch: Any) -> None:
    """Bytes and etags are the same, alone and within a multi-get."""
    targets = [
        "docs?id=users/0&id=none&id=USERS/1&id=users/0&include=friend", "docs?id=Ünï",
        "docs?id=users/0&include=friend&metadataOnly=true", "docs?id=users/0&id=Ünï&cmpxchg=friend",
        "docs?start=1&pageSize=5", "docs?startsWith=users/&exclude=3&startAfter=users/0", "collections/docs?name=Users",
    ]  # fmt: skip
    targets = [f"{DB}/{each}".replace("Ünï", "%C3%9Cn%C3%AF") for each in targets]

    async def main() -> None:
        async with open_api() as api:
            commands = puts(7, {"a": "x" * MIB, "friend": "ünï", **USERS})
            commands.insert(0, {"Type": "PUT", "Id": "Ünï", "Document": {"a": "y" * 5 * MIB}})
            await api.json("POST", f"{DB}/bulk_docs", {"Commands": commands}, 201)
            streamed = [await api.call("GET", target) for target in targets]
            assert (await api.call("GET", targets[0], if_none_match=streamed[0].fields["etag"])).status == 304
            inner = [*targets[:2], f"{DB}/queries?query=from index 'none'"]
            requests = [dict(zip(("Url", "Query"), each.split("?"), strict=True)) for each in inner]
            *results, failed = (await api.json("POST", f"{DB}/multi_get", {"Requests": requests}))["Results"]
            assert [each["Result"] for each in results] == [json.loads(each.body) for each in streamed[:2]]
            assert failed["StatusCode"] >= 400
            database = api.server.databases.find("db").database
            database.bounded = DocumentReader(database._store)
            monkeypatch.setattr("pynori.http.handlers.documents.LOOP_BODY_SIZE_BYTES_MAX", 64 * MIB)
            for target, answer in zip(targets, streamed, strict=True):
                whole = await api.call("GET", target)
                assert "transfer-encoding" in answer.fields and "content-length" in whole.fields, target
                is_same = (whole.body, whole.fields.get("etag")) == (answer.body, answer.fields.get("etag"))
                assert is_same, target

    run(main())


def test_refusals_name_limit_value_and_way_out(run: Any, open_api: Any) -> None:
    """Each says what the page of limits says."""
    ways = {row.name: row.beyond for rows in LIMITS.values() for row in rows}
    bodies = {
        "STRING_SIZE_BYTES_MAX": b'{"a":"%b"}' % (b"x" * (32 * MIB + 1)),
        "JSON_DEPTH_MAX": b'{"a":' * 129 + b"1" + b"}" * 129,
        "OBJECT_PROPERTIES_MAX": dict.fromkeys(range(100_001)),
        "PROPERTY_NAME_SIZE_BYTES_MAX": {"a" * 65_536: 1},
    }

    def check(name: str, answer: Any, value: object) -> None:
        message = json.loads(answer.body)["Message"]
        assert name in message and str(value) in message and message.endswith(ways[name]), message

    async def main() -> None:
        async with open_api() as api:
            for name, body in bodies.items():
                check(name, await api.call("PUT", f"{DB}/docs?id=a", body), value_of(name))
            head = f"PUT {DB}/docs?id=a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 999999999\r\n\r\n"
            (answer,) = await api.door.ask(head.encode())
            check("REQUEST_BODY_SIZE_BYTES_MAX", answer, limits.REQUEST_BODY_SIZE_BYTES_MAX)
            api.server.scripts.workers.limits = ScriptLimits(time_ms=20)
            await api.json("PUT", f"{DB}/docs?id=a", {}, 201)
            answer = await api.call("PATCH", f"{DB}/docs?id=a", {"Patch": {"Script": "for (;;);"}})
            check("SCRIPT_TIME_MS_MAX", answer, 20)
            api.door.listener.limits = ListenerLimits(connections_max=0)
            (answer,) = api.door.parse(await api.door.send(b"", end=False))
            check("CONNECTIONS_MAX", answer, 0)

    run(main())


def test_endless_scripts_hold_up_neither_another_database_nor_the_end(run: Any, open_api: Any) -> None:
    """Another database indexes beside them. A kill, the deletion of an index and the server's stop end them."""

    async def running(api: Any, count: int) -> None:
        while len(api.server.scripts.workers._shares._running) != count:
            await asyncio.sleep(0.005)

    async def main() -> None:
        async with open_api() as api:
            api.server.scripts.workers.limits = ScriptLimits(time_ms=600_000)
            await api.json("POST", f"{DB}/bulk_docs", {"Commands": puts(50, USERS)}, 201)
            begun = await api.json("PATCH", f"{DB}/queries", {"Query": {"Query": "from Users update { for (;;); }"}})
            await running(api, 1)
            await api.call("POST", f"{DB}/operations/kill?id={begun['OperationId']}")
            await running(api, 0)
            slow = [{"Name": name, "Maps": ["map('Users', u => { for (;;); return {a: 1}; })"]} for name in "abc"]
            await api.json("PUT", f"{DB}/admin/indexes", {"Indexes": slow}, 201)
            await running(api, 2)
            await api.json("PUT", "/admin/databases?name=quiet", {"DatabaseName": "quiet"}, 201)
            await api.json("PUT", "/databases/quiet/docs?id=a", {"n": 1, **USERS}, 201)
            query = {"Query": "from Users where n = 1", "WaitForNonStaleResults": True}
            assert (await api.json("POST", "/databases/quiet/queries", query))["TotalResults"] == 1
            for name in "ca":
                await api.json("DELETE", f"{DB}/indexes?name={name}", status=204)
            await running(api, 1)

    run(main())


def test_a_large_document_comes_back_whole_on_every_way(run, open_api) -> None:
    """It is large enough to be joined, copied and cut without the GIL, and stands between two small ones."""
    lines = [f"{number:096}" for number in range(30_000)]

    async def main() -> None:
        async with open_api() as api:
            documents = enumerate(([], lines, []))
            commands = [{"Type": "PUT", "Id": f"a/{id}", "Document": {"Lines": each}} for id, each in documents]
            await api.json("POST", "/databases/db/bulk_insert", commands, 201)
            for method, path, body in (
                ("GET", "docs?startsWith=a/", None),
                ("GET", "streams/docs?startsWith=a/", None),
                ("POST", "queries", {"Query": "from @empty"}),
            ):
                found = (await api.json(method, f"/databases/db/{path}", body))["Results"]
                assert [each["Lines"] for each in found] == [[], lines, []]
            assert (await api.json("GET", "/databases/db/docs/size?id=a/1"))["ActualSize"] > 99 * len(lines)

    run(main())


def test_threads_answer_what_has_too_many_items_for_the_loop(run: Any, open_api: Any) -> None:
    """Values of `in`, skipped and included documents, terms and counters, each beyond its step."""
    count = 9_000
    ids = [f"users/{number}" for number in range(count)]

    async def main() -> None:
        async with open_api() as api:

            async def found(method: str, path: str, body: Any = None) -> list[str]:
                return [each["Name"] for each in (await api.json(method, f"{DB}/{path}", body))["Results"]]

            async def asked(condition: str) -> list[str]:
                values = {"some": ids[:0:-1] + ids[1::2]}
                query = {"Query": f"from Users where {condition}", "QueryParameters": values}
                return await found("POST", "queries", query | {"WaitForNonStaleResults": True})

            commands = [{"Type": "PUT", "Id": id, "Document": {"Name": id, **USERS}} for id in ids]
            await api.json("POST", f"{DB}/bulk_docs", {"Commands": commands}, 201)
            assert await asked("Name in ($some)") == await asked("regex(Name, '[1-9]')") == ids[1:]
            assert await asked("id() in ($some)") == sorted(ids[1:])
            assert await found("GET", f"docs?start={count - 2}") == [ids[1], ids[0]]
            assert await found("GET", "docs?startsWith=users/&matches=*999") == sorted(ids[999::1_000])
            terms = await api.json("GET", f"{DB}/indexes/terms?name=Auto/Users/ByName&field=Name")
            assert terms["Terms"] == sorted(ids)
            await api.json("PUT", f"{DB}/docs?id=all", {"Ids": ids}, 201)
            assert list((await api.json("GET", f"{DB}/docs?id=all&include=Ids"))["Includes"]) == ids
            counts = [{"DocumentId": id, "Operations": [{"Type": "Increment", "CounterName": "n"}]} for id in ids]
            counted = (await api.json("POST", f"{DB}/counters", {"Documents": counts}))["Counters"]
            assert [(each["DocumentId"], each["TotalValue"]) for each in counted] == [(id, 1) for id in ids]

    run(main())


def test_a_large_document_among_small_ones(run: Any, open_api: Any) -> None:
    """A query keeps their order, and a patch returns it whole, with text beyond ASCII."""
    texts = ["a", "ü\N{GRINNING FACE}" * (MIB // 4), "c"]

    async def main() -> None:
        async with open_api() as api:
            for number, text in enumerate(texts):
                await api.json("PUT", f"{DB}/docs?id=users/{number}", {"N": number, "Text": text, **USERS}, 201)
            query = {"Query": "from Users order by N", "WaitForNonStaleResults": True}
            assert [each["Text"] for each in (await api.json("POST", f"{DB}/queries", query))["Results"]] == texts
            patch = {"Type": "PATCH", "Id": "users/1", "Patch": {"Script": "this.Text += '!'"}, "ReturnDocument": True}
            (result,) = (await api.json("POST", f"{DB}/bulk_docs", {"Commands": [patch]}, 201))["Results"]
            assert result["ModifiedDocument"]["Text"] == texts[1] + "!"

    run(main())
