"""Documents that an export could easily change, and a way to compare them after their import."""

import json
import random
from decimal import Decimal
from typing import Any

STRINGS = [
    *("", " ", "a", "NA", "null", "NULL", "true", "False", "70288", "01067", "1e5", "1,5", "-1", "+49 30 1", "=1+1"),
    *("@x", "'", "''", "'tis", "'+1", "'7", " a ", "\ta", "a\r\nb", "a\rb", "a\n", 'say "hi", ok', 'x\\"', "\\", "a;b"),
    *(
        "[1]",
        "[draft]",
        "{}",
        '{"a":1}',
        "Dvořák 茶 👩\u200d💻",
        "\ufeffa",
        "\0\1\2\3",
        "Total",
        "a|b",
        "sep=;",
        "---+",
    ),
    *("2024-03-05", "2024-03-05T10:00:00.0000000Z", "2024-03-05T10:00:00+01:00", "2024-03-05T10:00:00.1234567"),
]
NUMBERS = [0, -3, 70288, 1.5, 1.234, 1e-7, 1e22, 2**63, -(2**70)]
NAMES = [
    *("a", "b", "c", "id", "_id", "a.b", "a\\", "", " a", "a ", "'a", "=x", "@t", "@id", "@collection", "@exact"),
    *("@metadata.x", "x,y", 'q"', "line\r\nbreak", "2020", "Ä", "$oid"),
]
PLAIN = {
    "Name": "Alfreds",
    "Phone": "+49 30 1",
    "Address": {"City": "Berlin", "PostalCode": "70288", "Region": None},
    "Lines": [{"n": 1, "price": 1.5}, {"n": 2}],
    "Since": "2024-03-05T10:00:00.0000000Z",
    "Active": True,
}


def documents(seed: int, count: int = 40) -> dict[str, dict[str, Any]]:
    """Return documents of the collection Things by id. With the seed 0, they all have the same ordinary fields."""
    rand = random.Random(seed)

    def value(depth: int) -> Any:
        kind = rand.randrange(8 if depth < 2 else 6)
        if kind == 6:
            return [value(depth + 1) for _ in range(rand.randrange(3))]
        if kind == 7:
            return members(depth + 1, 3)
        return rand.choice([STRINGS, STRINGS, STRINGS, NUMBERS, NUMBERS, [None, True, False]][kind])

    def members(depth: int, count_max: int) -> dict[str, Any]:
        return {name: value(depth) for name in rand.sample(NAMES, rand.randrange(count_max))}

    ids = ["7", "=id", "Things/'a", *(f"things/{number}" for number in range(count))]
    return {
        id: (members(0, 8) if seed else PLAIN | {"n": number})
        | {"@metadata": {"@collection": "Things"} | ({"Own.Key": value(0)} if seed and number % 5 == 0 else {})}
        for number, id in enumerate(ids)
    }


def comparable(response: bytes) -> dict[str, str]:
    """Return the documents of a stream by id, without what a database adds, in a form that tells 1 from true."""
    by_id = {}
    for document in json.loads(response, parse_float=Decimal)["Results"]:
        id = document["@metadata"].pop("@id")
        for name in ("@change-vector", "@last-modified"):
            del document["@metadata"][name]
        if not id.startswith("Raven/"):
            by_id[id] = json.dumps(document, sort_keys=True, default=lambda number: {"number": str(number)})
    return by_id
