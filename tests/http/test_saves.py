"""Patches that the writer applies, and extensions that are read natively, do what the table of commands does."""

import asyncio
import json
import random
import re
from typing import Any
from urllib.parse import quote

import pytest

from pynori.http.handlers import batches

IDS = ["a", "A", "b", "é", "big", "missing"]
DOCUMENT = {"n": 1, "x": 1.5, "s": 'ü"', "list": [1, {"k": []}], "o": {"": 0}, "@metadata": {"@collection": "C"}}
VALUES = [1, 1.0, -7, "é\n", "\x01", None, [1, [2]], {"k": {}}, 2**62, True]
SCRIPTS = [
    "this.n = args.v;", "this.t = this.t ? this.t + args.v : args.v;", "this.list.push(args.v);", "delete this.x;",
    "this.o.p = id(this);", "this.no.such = 1;", "this.n = this.n;", "this['@metadata']['@collection'] = args.v;",
    "this['@metadata']['@expires'] = args.v;", "this.s = this.s.trim();", "this['@metadata'].own = args.v;", " ",
    "this.list.push(this.n, args.v, args.v);", "this.list.splice(args.v, 1);",
    "this.list = this.list.filter(function(item){return !(item===args.v);});",
    "this.n = args.missing;", "this.o = { gone: undefined, list: [undefined] };",
    "this.t = load('B').n;", "this.t = load(args.v).n;", "var b = load('b'); if (b) this.t = b.list; else this.t = 0",
    "this.t = load('é').s + load('missing').s;", "this.n++; this.t = [load('a').n, load('big').n];",
    "load('b').list.push(1); this.t = load('B').list;", "const b = load('b'); b.o.p = 1; this.t = b && b.o;",
    "this.t = load('b')['@metadata']['@change-vector'];", "this.t = load('b');", "this.t = load(this.list[0]) == null",
]  # fmt: skip
PATHS = [
    "/n", "/new", "/list/0", "/list/-", "/list/2", "/list/01", "/list/9", "/list/1/k/0", "/o/", "/o/a~1b", "/s/x", "",
    "n", "/@metadata/own", "/@metadata/@id", "/ü", "/7",
]  # fmt: skip
EXTRAS = [
    *[{}] * 12, {"ReturnDocument": True}, {"ReturnDocument": True}, {"ReturnDocument": 1}, {"ChangeVector": ""},
    {"ChangeVector": "A:1-x"}, {"Id": 5}, {"PatchIfMissing": {"Script": "this.m = 1"}}, {"CreateIfMissing": {"c": 1}},
    {"Unknown": [1]}, {"ChangeVector": "CURRENT"}, {"ChangeVector": "CURRENT"},
]  # fmt: skip


def random_command(dice: random.Random) -> dict[str, Any]:
    id, value = dice.choice(IDS[: dice.choice([4, 4, 6])]), dice.choice(VALUES)
    kind = dice.choice(["PATCH"] * 4 + ["JsonPatch"] * 4 + ["Counters", "TimeSeries"] * 2 + ["PUT"])
    operations = [
        {"op": dice.choice(["add", "add", "add", "replace", "remove", "test"]), "path": path, "value": value}
        for path in dice.sample(PATHS, dice.choice([0, 1, 1, 1, 2]))
    ]
    counters = [
        {
            "Type": dice.choice(["Increment"] * 5 + ["Delete"]),
            "CounterName": name,
            "Delta": dice.choice([2, None, 2**62]),
        }
        for name in dice.choices(["c", "C", "ü", "d", " "], k=dice.choice([1, 1, 2]))
    ]
    appends = [
        {"Timestamp": f"2020-01-0{day}T00:00:00Z", "Values": [dice.choice([0.1, 2**60, value])], "Tag": tag}
        for day, tag in dice.choices(
            [(1, None), (2, "é"), (3, None), (0, None)], [3, 3, 3, 1], k=dice.choice([1, 1, 2])
        )
    ]
    series = {"Name": dice.choice(["s", "S", "sü"] * 3 + ["inc:s", "s@p", " "]), "Appends": appends}
    own = {
        "TimeSeries": {"TimeSeries": series | dice.choice([{}, {"Deletes": None}] * 3 + [{"Deletes": [{}]}, {"X": 1}])},
        "PATCH": {"Patch": {"Script": dice.choice(SCRIPTS), "Values": dice.choice([{"v": value}] * 5 + [None])}},
        "JsonPatch": {"JsonPatch": {"Operations": operations}},
        "Counters": {"Counters": {"DocumentId": id, "Operations": counters}},
        "PUT": {"Document": DOCUMENT},
    }
    return {"Id": id, "Type": kind} | own[kind] | dice.choice(EXTRAS)


def comparable(body: bytes) -> Any:
    """Without what tells the two databases apart. Numbers keep their spelling."""
    text = re.sub(r"(A:\d+-)[\w+/]{22}|\d{4}-\d\d-\d\dT[\d:.]+Z|databases/\w+", r"\1", body.decode())
    return json.loads(text, parse_float=str)


async def save(api: Any, database: str, commands: list[dict[str, Any]], query: str = "") -> Any:
    return await api.call("POST", f"/databases/{database}/bulk_docs{query}", {"Commands": commands})


def test_both_ways_save_the_same(run, open_api, monkeypatch: pytest.MonkeyPatch) -> None:
    parse, parsed = batches.parse, []
    monkeypatch.setattr(batches, "parse", lambda body: parsed.append(body) or parse(body))

    async def outcome(api: Any, name: str, commands: list[dict[str, Any]]) -> Any:
        database = api.server.databases.find(name).database
        for each in (commands := [dict(each) for each in commands]):
            if each.get("ChangeVector") == "CURRENT":
                each["ChangeVector"] = getattr(database.head(each["Id"]), "change_vector", None)
        answer = await save(api, name, commands)
        result = comparable(answer.body)
        for each in result.get("Results", ()) if len(commands) > 1 else ():
            each.pop("ModifiedDocument", None)  # the general way lists no counters in a version that the batch replaces
        stored = database.load(IDS[:4] + IDS[5:]).body
        result["Series"] = [(await api.call("GET", f"/databases/{name}/timeseries?docId=a&name=s")).body]
        return answer.status, result, comparable(stored), re.findall(rb'"[^"]*":', stored)

    async def main() -> None:
        async with open_api() as api:
            await api.json("PUT", "/admin/databases?name=general", {"DatabaseName": "general"}, 201)
            dice, native_count = random.Random(1), 0
            start = [{"Type": "PUT", "Id": id, "Document": DOCUMENT} for id in IDS[:4]]
            start.append({"Type": "PUT", "Id": "big", "Document": DOCUMENT | {"pad": "x" * 70_000}})
            for step in range(900):
                commands = [random_command(dice) for _ in range(dice.choice([1, 1, 1, 2, 3]))] if step % 30 else start
                parsed.clear()
                native = await outcome(api, "db", commands)
                native_count += not parsed
                with monkeypatch.context() as patched:
                    patched.setattr(batches, "read_save", lambda *arguments: None)
                    patched.setattr("pynori.documents.requests.run_steps", lambda script, found: b"")
                    assert native == await outcome(api, "general", commands), commands
            assert native_count > 200

    run(main())


def test_patches_of_one_document_lose_nothing(run, open_api) -> None:
    """Those that the writer applies and those that are prepared outside it, all at once, with revisions."""

    async def add(api: Any, script: str) -> None:
        for _ in range(25):
            assert (await save(api, "db", [{"Type": "PATCH", "Id": "a", "Patch": {"Script": script}}])).status == 201

    async def main() -> None:
        async with open_api() as api:
            await api.json("POST", "/databases/db/admin/revisions/config", {"Default": {"Disabled": False}})
            await api.json("PUT", "/databases/db/docs?id=a", {"n": 0}, 201)
            await asyncio.gather(*(add(api, each) for each in ["this.n++"] * 9 + ["this.n = Math.max(this.n + 1)"] * 3))
            assert (await api.json("GET", "/databases/db/docs?id=a"))["Results"][0]["n"] == 300

    run(main())


def test_a_declined_patch_still_waits_for_indexes(run, open_api) -> None:
    async def main() -> None:
        async with open_api() as api:
            query = {"Query": "from C where n = 1"}
            await api.json("PUT", "/databases/db/docs?id=a", DOCUMENT | {"n": 0}, 201)
            await api.json("POST", "/databases/db/queries", query)
            for count, id in enumerate("ab", 1):
                patch = {"Type": "PATCH", "Id": id, "Patch": {"Script": "this.n = 1"}, "CreateIfMissing": DOCUMENT}
                assert (await save(api, "db", [patch], "?waitForIndexesTimeout=00:01:00")).status == 201
                assert (await api.json("POST", "/databases/db/queries", query))["TotalResults"] == count

    run(main())


def test_both_ways_increment_time_series_alike(run, open_api, monkeypatch: pytest.MonkeyPatch) -> None:
    dice = random.Random(2)
    names = ["INC:a", "inc:A", "iNc:é", "INC:", "INC:a@p", "inx:a", "a"]

    def random_increment() -> dict[str, Any]:
        entries = [
            {"Timestamp": f"2020-01-0{day}T00:00:00.0000000Z", "Values": values, "Tag": dice.choice([None, "t"])}
            for day in dice.choices([1, 2, 3], k=dice.choice([0, 1, 1, 1, 2]))
            for values in dice.choices([[1], [-0.5, 2**60], [1e308], [None], ["1"], []], [4, 4, 2, 1, 1, 1])
        ]
        rest = dice.choice([{}, {"Appends": None}, {"Deletes": []}] * 3 + [{"Appends": entries}, {"Deletes": [{}]}])
        operation = {"Name": dice.choice(names), "Increments": entries} | rest
        return {"Id": dice.choice(["a"] * 9 + ["none"]), "Type": "TimeSeriesWithIncrements", "TimeSeries": operation}

    async def outcome(api: Any, name: str, command: dict[str, Any]) -> Any:
        response = await save(api, name, [command])
        ranges = "&".join(f"name={quote(series)}" for series in names)
        stored = await api.call("GET", f"/databases/{name}/timeseries/ranges?docId=a&{ranges}")
        return response.status, comparable(response.body), re.sub(rb"C-[\w+/]{22}", b"", stored.body)

    async def main() -> None:
        async with open_api() as api:
            await api.json("PUT", "/admin/databases?name=general", {"DatabaseName": "general"}, 201)
            for name in ("db", "general"):
                await api.json("PUT", f"/databases/{name}/docs?id=a", {}, 201)
            native_count = 0
            for _ in range(200):
                command = random_increment()
                native_count += batches.read_save(json.dumps({"Commands": [command]}).encode()) is not None
                native = await outcome(api, "db", command)
                with monkeypatch.context() as patched:
                    patched.setattr(batches, "read_save", lambda *arguments: None)
                    assert native == await outcome(api, "general", command), command
            assert native_count > 30

    run(main())


@pytest.mark.parametrize(("script", "count", "is_for_writer"), [
    ("for (const x of this.list) this.n++", 32, True),
    ("for (const x of this.list) this.n++", 33, False),
    ("this.n++", 200, True),
])  # fmt: skip
def test_the_writer_takes_only_a_few_patches_with_loops_at_once(script, count, is_for_writer):
    commands = [{"Type": "PATCH", "Id": f"a/{number}", "Patch": {"Script": script}} for number in range(count)]
    assert (batches.read_save(json.dumps({"Commands": commands}).encode()) is not None) == is_for_writer
