"""A dict that the engine builds from a row equals the one that is decoded from the row's JSON."""

import copy
import pickle
import random

import pytest

import pynori
from pynori import Document
from pynori.api.records import ReceivedDocument

NUMBERS = [
    "0", "-0", "-0.0", "0.0", "1.0", "19.90", "1e5", "1E5", "1e-400", "5e-324", "0.1e1",
    "9223372036854775807", "9223372036854775808", "-9223372036854775809", "1" + "0" * 300, "9007199254740993.0",
    "0.30000000000000004", "123456789012345678.9", "0.000000000000000001", "1.7976931348623157e308",
]  # fmt: skip
STRINGS = ['""', '"a"', '"\\u0000"', '"é\\n"', '"\\ud83d\\ude00"', '"@metadata"', f'"{"long" * 20}"']
METADATA = [
    "",
    '"@metadata":{}',
    '"@metadata":{"@collection":"ROWS"}',
    '"@metadata":{"@write-id":"w"}',
    '"@metadata":{"own":[1.50],"@collection":"Rows","@write-id":"w","@id":"other","@change-vector":"x"}',
]
ATTRIBUTES = ("id", "change_vector", "collection", "last_modified", "etag", "metadata", "_source")


def random_number(rand):
    digits = str(rand.getrandbits(rand.randint(1, 70)))
    point = rand.randint(1, len(digits))
    fraction = f".{digits[point:]}" if point < len(digits) else ""
    return rand.choice(["", "-"]) + digits[:point] + fraction + rand.choice(["", "", f"e{rand.randint(-30, 30)}"])


def random_members(rand, depth):
    names = rand.sample([*STRINGS[:5], STRINGS[-1], *(f'"n{rand.randrange(5000)}_{n}"' for n in range(6))], 5)
    return [f"{name}:{random_json(rand, depth + 1)}" for name in names[: rand.randint(0, 5)]]


def random_json(rand, depth):
    match rand.randrange(6 if depth < 4 else 4):
        case 0:
            return rand.choice([*NUMBERS, "true", "false", "null"])
        case 1:
            return rand.choice(STRINGS)
        case 2 | 3:
            return random_number(rand)
        case 4:
            return f"[{','.join(random_json(rand, depth + 1) for _ in range(rand.randrange(5)))}]"
    return f"{{{','.join(random_members(rand, depth))}}}"


def typed(value):
    """Return a form of a value that also shows its types, the order of its keys, and the sign of a zero."""
    if isinstance(value, dict):
        return [(name, typed(member)) for name, member in value.items()]
    return list(map(typed, value)) if isinstance(value, list) else (type(value), repr(value))


def described(document):
    return type(document), typed(document), [typed(getattr(document, name)) for name in ATTRIBUTES]


@pytest.mark.parametrize("is_compressed", [False, True])
def test_a_row_gives_the_dict_of_its_json(is_compressed):
    rand = random.Random(1)
    with pynori.open("mem://") as db:
        db.set_compression(is_compressed)
        db.collection("Rows").put({})
        for number in range(2_000):
            members = [*random_members(rand, 0), rand.choice(METADATA)]
            rand.shuffle(members)
            id = db.put(f"rows/{number}", f"{{{','.join(filter(None, members))}}}").id
            if number % 10 == 0 and db.get(id).collection != "@empty":
                db.collection("Rows").counters(id).increment("views")  # This gives it flags.
            row = db.backend.read(id)
            assert described(Document.of(row)) == described(Document.of(ReceivedDocument.written(row, row.json)))
            assert described(*Document.of_results([row])) == described(Document.from_json(row.json))


def test_documents_and_results_outlast_their_database(tmp_path):
    with pynori.open(tmp_path / "db") as db:
        db.put("rows/1", '{"price":19.90,"secret":"x","@metadata":{"@collection":"Rows"}}')
        rows = db.collection("Rows", indexes=["secret"])
        row = rows[1]
        results = rows.where(rows.fields.secret == "x").all()
    del row["secret"]
    assert b"secret" not in pickle.dumps(row)
    assert (pickle.loads(pickle.dumps(results)).ids, copy.copy(results).total) == (["rows/1"], 1)
    with pynori.open("mem://") as db:
        for form in (row, results[0], copy.deepcopy(row), pickle.loads(pickle.dumps(row))):
            db.put("rows/2", form)
            assert db.get_json("rows/2").startswith(b'{"price":19.90,')
