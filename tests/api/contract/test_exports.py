"""A columnar response gives the same tables, and the same JSON, as one in JSON."""

import json
import pickle
import random
from dataclasses import dataclass

import pandas as pd
import pytest

import pynori
from pynori.api.backend import Command
from pynori.client.http import HttpClient
from pynori.http.handlers import columnar
from tests.api.exports import in_json, is_columnar, small_exports  # noqa: F401
from tests.waiting import wait_until

INTEGERS = ["0", "-7", "42", str(2**53)]
FLOATS = ["0.5", "-2.50", "1.0", "0.00000001", "-0.0", "1e-7", "2.5E+3", "0.30000000000000004", "0.10000000000000001"]
STRINGS = list(map(json.dumps, ["", "a", "Éa😀\u2028", "".join(map(chr, range(160))), '"@id":%b']))
TIMES = ['"2024-02-01T06:30:00Z"', '"2024-02-01T06:30:00.5+02:00"']
CONTAINERS = ["[]", "[1,2.50]", '[{"a":1},{}]', "{}", '{"a":"x"}', '{"a":{"b":2}}', '{"a.b":3}']
# The JSON of the values that each field can have.
VALUES = {
    "integer": [*INTEGERS, str(-(2**63)), str(2**63 - 1)],
    "float": [*FLOATS, "12345678901234567890.123456789", "1e22"],
    "number": INTEGERS + FLOATS,
    "inexact": [*FLOATS, str(2**53 + 1)],
    "large": [*INTEGERS, str(2**64), "-0"],
    "flag": ["true", "false"],
    "text": STRINGS,
    "day": ['"2024-02-29"', '"0001-01-01"'],
    "time": TIMES,
    "local": ['"2024-02-01T06:30:00.1234560"', '"2024-02-01T06:30:00"'],
    "nanos": [*TIMES, '"2024-02-01T06:30:00.1234567Z"'],
    "almost": [*TIMES, '"2023-02-29"'],
    "nothing": ["null"],
    "list": ["[]", "[1,null]"],
    "object": ['{"a":1.5}', '{"b":"2024-02-29"}'],
    "mixed": INTEGERS + FLOATS + STRINGS + CONTAINERS + ["true"],
    "mixed.a": ["1"],
}
PATHS = [*VALUES, "random", "object.a", "object.b", "mixed.a.b", "absent", "text.a"]


def store_random_documents(db: pynori.Database, rng: random.Random, count: int) -> None:
    shares = {name: rng.choice([0.1, 0.8, 1]) for name in VALUES}
    transaction = db.backend.transaction()
    for number in range(count):
        members = {name: rng.choice([*VALUES[name], "null"]) for name in VALUES if rng.random() < shares[name]}
        members["random"] = repr(rng.random() * 10 ** rng.randrange(-6, 15))
        members["@metadata"] = json.dumps(
            {"@collection": "Things"} | ({"own": {"@id": "%d"}} if number % 9 > 6 else {})
        )
        text = ",".join(f'"{name}":{value}' for name, value in members.items())
        transaction.add(Command(f'É"%/{number}', f"{{{text}}}".encode()))
    db.backend.write(transaction)


def describe(row: pynori.Document) -> str:
    return repr([row, *(getattr(row, name) for name in row.__slots__ if not name.startswith("_"))])


@pytest.mark.parametrize(("seed", "count"), [(0, 40), (1, 520)])
def test_columns_agree_with_json(db: pynori.Database, seed: int, count: int) -> None:
    rng = random.Random(seed)
    store_random_documents(db, rng, count)
    selects = [PATHS, [f"t.{path}" for path in PATHS], ["id() as id", "time", "number", "day"], ["id()", "text as id"]]
    for fields in selects:
        text = f"from Things as t select {', '.join(rng.sample(fields, len(fields)))}"
        results = db.query(text)
        expected = in_json(db, text)
        assert is_columnar(results)
        assert list(results.texts()) == list(expected.texts())
        assert list(map(describe, results)) == list(map(describe, expected))
        assert results.to_arrow().schema == expected.to_arrow().schema
        assert results.to_arrow() == expected.to_arrow()
        assert (results.total, results.index, repr(results)) == (count, expected.index, repr(expected))
    pd.testing.assert_frame_equal(results.to_pandas(), expected.to_pandas())
    assert pickle.loads(pickle.dumps(results)) == expected


@dataclass
class Item:
    n: float


def test_an_export_has_the_latest_versions_in_the_order_of_its_rows(db: pynori.Database) -> None:
    items = db.collection("Items")
    for number in range(12):
        items.put({"n": number}, id=f"items/{number}")
    for number in (3, 7, 1):
        items.update(f"items/{number}", n=-number)
        items.counters(f"items/{number}").increment("views")
        results = items.where().select(items.fields.n)
        assert is_columnar(results)
        assert sorted(results.texts()) == sorted(in_json(db, "from Items select n").texts())
        assert results.to_arrow().to_pydict() == {"id": results.ids, "n": [row["n"] for row in results]}
    assert results.of(Item).to_arrow()["n"].type == "double"


@pytest.mark.parametrize("connect", ["sharded"], indirect=True)
def test_a_shard_that_sends_no_columns_makes_the_response_json(db: pynori.Database, nodes, monkeypatch) -> None:
    """One shard declines the offer. The exports that the others have begun must end."""
    db.collection("Items").put_many({"name": "x" * 100_000} for _ in range(40))
    knows_columns = iter([True, False, True])
    monkeypatch.setattr(columnar, "offers_columns", lambda request: next(knows_columns))
    results = db.query("from Items select name")
    assert (len(results), is_columnar(results), list(knows_columns)) == (40, False, [])
    with HttpClient(nodes[0]) as client:
        wait_until(lambda: not client.call("GET", f"/databases/{db.name}/debug/queries/running"))
