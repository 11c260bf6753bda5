"""A save that needs no merge stores what the merge would."""

import random
import sys
from dataclasses import dataclass, field

import pydantic
import pytest

import pynori
from pynori.api.document import decode
from pynori.api.tracking import Tracked
from pynori.errors import PynoriError


@dataclass
class Line:
    price: float = 0


@dataclass
class Cart:
    count: int = 0
    lines: list[Line] = field(default_factory=list)


class Basket(pydantic.BaseModel):
    count: int = pydantic.Field(0, ge=0)
    lines: list[Line] = []


STORED = [
    '"count":1,"lines":[{"price":1.5}]',
    '"count":1,"lines":[{"price":1.50},{"price":2.5,"tax":7}]',
    '"count":1,"lines":[],"unknown":true',
    '"count":1',
]
METADATA = ["", ',"owner":"ada"', ',"@expires":"2999-01-01T00:00:00.0000000Z","@ttl":true']


def change(rand, session, value):
    fields = value if isinstance(value, dict) else vars(value)
    lines = fields.setdefault("lines", [])
    match rand.randrange(7):
        case 0 | 1:
            fields["count"] = rand.choice([2, 3, 4, 5, -1, "many", None])
        case 2:
            lines.append({"price": 2.5} if isinstance(value, dict) else Line(2.5))
        case 3:
            lines.reverse()
        case 4:
            lines.clear()
        case 5:
            fields["count"] = 7 if fields.pop("count", 0) else 8  # This moves it to the end.
        case 6:
            session.metadata(value)["owner"] = "bob"


def outcomes(kind):
    rand = random.Random(1)
    with pynori.open("mem://") as db:
        carts = db.collection(kind, "Carts")
        for number in range(300):
            id = f"carts/{number}"
            db.put(id, f'{{{rand.choice(STORED)},"@metadata":{{"@collection":"Carts"{rand.choice(METADATA)}}}}}')
            session = db.session()
            value = session.get(carts, id)
            for _ in range(3):
                change(rand, session, value)
                try:
                    session.save()
                except PynoriError as error:
                    yield type(error)
                text = db.get_json(id)
                yield text.partition(b',"@metadata"')[0], db.get(id).metadata, decode(text)["@metadata"]["@id"]


@pytest.mark.filterwarnings("ignore::UserWarning")  # Both ways may warn of an unknown property, or of a wrong type.
@pytest.mark.parametrize("kind", [dict, Cart, Basket])
def test_a_save_without_a_merge_stores_the_same(kind, monkeypatch):
    needs_no_merge = Tracked._needs_no_merge
    verdicts = []
    monkeypatch.setattr(
        Tracked, "_needs_no_merge", lambda *given: verdicts.append(needs_no_merge(*given)) or verdicts[-1]
    )
    plain = list(outcomes(kind))
    assert set(verdicts) == {True, False}
    monkeypatch.setattr(Tracked, "_needs_no_merge", lambda *_: False)
    assert plain == list(outcomes(kind))


def test_a_number_that_returns_after_a_save_keeps_its_digits(memory):
    memory.put("rows/1", '{"k":1,"a":0.1234567890123456789012,"@metadata":{"@collection":"Rows"}}')
    with memory.session() as session:
        row = session.get("Rows", 1)
        number = row.pop("a")
        session.save()
        row["a"] = number
    assert b"0.1234567890123456789012" in memory.get_json("rows/1")


@pytest.mark.parametrize(("kind", "call_count_max"), [(dict, 65), (Cart, 100)])
def test_each_changed_object_of_a_transaction_costs_few_calls(memory, kind, call_count_max):
    carts = memory.collection(kind, "Carts")
    ids = memory.collection(Cart, "Carts").put_many([Cart() for _ in range(100)])

    def add_one(session):
        for cart in session.get_many(carts, ids):
            (cart if kind is dict else vars(cart))["count"] += 1

    memory.transaction(add_one)
    events = []
    sys.setprofile(lambda frame, event, argument: events.append(event))
    try:
        memory.transaction(add_one)
    finally:
        sys.setprofile(None)
    assert events.count("call") <= call_count_max * len(ids)
