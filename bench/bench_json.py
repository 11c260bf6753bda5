"""JSON to the binary form and back, beside orjson (makes Python objects) and pysimdjson (makes none).

Our side runs as the engine runs it, without a Python call for each document. Goals: parsing takes a third of the time
of orjson.loads, writing no longer than orjson.dumps, and one field of 10 KB a fiftieth of parsing them.
"""

import json
import random
from collections import deque

import orjson
import pytest
import simdjson
from pynori_core.encoding import Document, JsonCodec
from shared import order

DOCUMENTS = 200


def workloads() -> dict[str, list[bytes]]:
    rand = random.Random(1)
    orders = [order(rand, 3) for _ in range(DOCUMENTS)]
    others = [
        {"Id": i, "Tags": ["a", "b"], f"Field{i % 10}": {"Text": "x" * 400, f"Deep{i % 7}": i}}
        for i in range(DOCUMENTS)
    ]
    compact = [json.dumps(value, separators=(",", ":"), ensure_ascii=False).encode() for value in orders]
    return {
        "1 KB orders": compact,
        "spaced": [json.dumps(value).encode() for value in orders],
        "two kinds": [text for pair in zip(compact, map(orjson.dumps, others), strict=True) for text in pair],
        "4 MB array": [orjson.dumps([order(rand, 3) for _ in range(4000)])],
        "indented": [orjson.dumps([order(rand, 3) for _ in range(400)], option=orjson.OPT_INDENT_2)],
    }


WORKLOADS = workloads()


@pytest.mark.parametrize("peer", ["orjson", "simdjson"])
@pytest.mark.parametrize("name", WORKLOADS)
def test_parse(measure, name: str, peer: str) -> None:
    texts, codec, parser = WORKLOADS[name], JsonCodec(), simdjson.Parser()
    parse = orjson.loads if peer == "orjson" else lambda text: parser.parse(text) and None
    measure(lambda: codec.parse_all(texts), len(texts), (peer, lambda: deque(map(parse, texts), 0)))


@pytest.mark.parametrize("name", WORKLOADS)
def test_write(measure, name: str) -> None:
    codec, documents = JsonCodec(), []
    for text in WORKLOADS[name]:
        codec.parse(text)
        documents.append(codec.document())
    values = [orjson.loads(text) for text in WORKLOADS[name]]
    measure(lambda: codec.write_all(documents), len(values), ("orjson", lambda: deque(map(orjson.dumps, values), 0)))


@pytest.mark.parametrize("depth", [1, 3])
def test_field_of_10_kb(measure, depth: int) -> None:
    text = orjson.dumps(order(random.Random(3), 75))
    document = Document.from_json(text)
    field = (lambda: document["Freight"]) if depth == 1 else (lambda: document["Lines"][70]["Product"])
    measure(field, beside=("orjson.loads", lambda: orjson.loads(text)))
