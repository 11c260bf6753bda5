"""Patches that a program makes itself, without a request."""

import json

import uvloop

from pynori.documents.database import Database, DatabaseOptions
from pynori.documents.json_patch import JsonPatch, PatchOperation
from pynori.documents.patch import PatchCommand


def test_a_patch_leaves_its_own_values_as_they_are() -> None:
    patch = JsonPatch([
        PatchOperation("add", ("a",), value=[]), PatchOperation("add", ("a", "-"), value=1),
        PatchOperation("replace", ("b",), value={"c": []}), PatchOperation("add", ("b", "c", "-"), value=2),
    ])  # fmt: skip
    for _ in range(2):
        assert json.loads(patch.apply(b'{"b":0}')) == {"a": [1], "b": {"c": [2]}}


def test_numbers_keep_their_digits() -> None:
    patch = JsonPatch.parse(b"""{"Operations": [
        {"op": "add", "path": "/list/-", "value": 2.50}, {"op": "move", "from": "/list/0", "path": "/moved"},
        {"op": "copy", "from": "/price", "path": "/copy"}, {"op": "test", "path": "/price", "value": 1.5}
    ]}""")
    patched = patch.apply(b'{"price":1.50,"list":[1e2,-0,0.10]}')
    assert patched == b'{"price":1.50,"list":[-0,0.10,2.50],"moved":1e2,"copy":1.50}'


def test_long_strings_are_moved_and_tested_like_short_ones() -> None:
    long = "é\n" * 40_000
    operations = [
        {"op": "add", "path": "/b", "value": {"c": long}}, {"op": "test", "path": "/b/c", "value": long},
        {"op": "copy", "from": "/b/c", "path": "/d"}, {"op": "move", "from": "/a", "path": "/b/e"},
    ]  # fmt: skip
    patched = JsonPatch.parse(json.dumps({"Operations": operations}).encode()).apply(json.dumps({"a": long}).encode())
    assert json.loads(patched) == {"b": {"c": long, "e": long}, "d": long}


def test_any_object_with_apply_is_a_patch() -> None:
    class Doubling:
        def apply(self, document: bytes) -> bytes:
            return document.replace(b'"n":1', b'"n":2')

    async def main() -> None:
        database = await Database.create(None, "db", DatabaseOptions())
        batch = database.batch()
        batch.put("a", b'{"n":1}')
        await database.submit(batch)
        await database.prepare([PatchCommand("a", Doubling())])
        assert database.get("a").body["n"] == 2
        await database.close()

    uvloop.run(main())
