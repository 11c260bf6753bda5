"""`Session.update`, `increment` and `refresh`."""

from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from decimal import Decimal

import attrs
import msgspec
import pydantic
import pytest

from pynori.errors import ConcurrencyError, DocumentDoesNotExist, InvalidArgument


@dataclass
class Part:
    stock: int = 5
    price: Decimal = Decimal("1.10")


class PartStruct(msgspec.Struct, frozen=True):
    stock: int


class PartModel(pydantic.BaseModel):
    stock: int


@attrs.define
class PartWithSlots:
    stock: int


def test_increments_never_make_a_function_run_again(db):
    db.put("parts/1", {"unknown": "kept"})
    runs = []

    def function(session):
        runs.append(session)
        session.increment(Part, 1, stock=1, price=Decimal("0.10"))
        session.put({}, collection="Sales")

    with ThreadPoolExecutor(6) as callers:
        list(callers.map(db.transaction, [function] * 60))
    assert db.collection(Part)[1] == Part(65, Decimal("7.10"))
    assert (len(runs), len(db.collection("Sales")), db.get("parts/1")["unknown"]) == (60, 60, "kept")


def test_an_update_keeps_what_others_have_written_meanwhile(db):
    parts = db.collection(Part)
    parts.put(Part(), id=1)
    with db.session() as session:
        session.update(parts, 1, stock=parts.fields.stock * 2)
        session.increment(parts, 1, stock=1)
        assert session.changes() == {"parts/1": {}}
        parts.put(Part(10, Decimal(3)), id=1)
    assert parts[1] == Part(21, Decimal(3))


def test_a_read_shows_the_update_and_makes_it_an_ordinary_change(memory):
    memory.put("parts/1", {"stock": 1})
    session = memory.session()
    session.increment("Parts", 1, stock=1)
    part = session.get("Parts", 1)
    session.increment("Parts", 1, stock=1)
    assert part == {"stock": 3}
    memory.put("parts/1", {"stock": 9})
    with pytest.raises(ConcurrencyError):
        session.save()


def test_an_increment_of_a_hook_is_stored_once(memory):
    memory.put("totals/1", {})
    memory.put("parts/1", {})
    tags = {"new"}
    with memory.session() as session:
        session.hooks.before_store.append(lambda event: session.increment("Totals", 1, stores=1))
        session.put({}, id="sales/1")
        session.update("Parts", 1, tags=tags)
        tags.clear()
    assert (memory.get("totals/1"), memory.get("parts/1")) == ({"stores": 1}, {"tags": ["new"]})


def test_an_increment_leaves_a_float_in_a_dict(memory):
    memory.put("parts/1", {"price": 0.1})
    with memory.session() as session:
        part = session.get("Parts", 1)
        session.increment("Parts", 1, price=0.2)
        assert part["price"] * 1.0 == 0.1 + 0.2
    assert memory.get("parts/1") == {"price": 0.1 + 0.2}


@pytest.mark.parametrize("is_read", [False, True])
@pytest.mark.parametrize("amounts", [{"a": 0.2}, {"a": 1}, {"a": Decimal("0.2")}, {"a": 0.2, "b": Decimal(1)}])
def test_an_increment_of_a_dict_does_not_differ_from_that_of_its_collection(memory, amounts, is_read):
    parts = memory.collection("Parts")
    for held in (0.1, 0.14, 2**60 + 1, Decimal("0.10"), None):
        first, second = parts.put_many([{"a": held}, {"a": held}])
        with memory.session() as session:
            if is_read:
                session.get("Parts", first)
            session.increment("Parts", first, **amounts)
        parts.increment(second, **amounts)
        assert parts[first] == parts[second]


def test_a_later_put_or_delete_replaces_an_update(memory):
    memory.put("parts/1", {"stock": 1})
    with memory.session() as session:
        session.increment("Parts", 1, stock=1)
        session.increment("Parts", 2, stock=1)
        session.delete("parts/1")
        session.put({"stock": 7}, id="parts/2")
        with pytest.raises(DocumentDoesNotExist):
            session.increment("Parts", 1, stock=1)
    assert list(memory.collection("Parts")) == [{"stock": 7}]


def test_an_update_of_a_missing_document_stores_nothing(db):
    def function(session):
        session.put({}, id="sales/1")
        session.update(Part, 1, stock=1)

    with pytest.raises(DocumentDoesNotExist, match="parts/1"):
        db.transaction(function)
    assert len(db) == 0


@pytest.mark.parametrize("fields", [{}, {"stok": 1}, {"stock": "many"}])
@pytest.mark.parametrize("method", ["update", "increment"])
def test_a_wrong_field_is_refused_at_once(memory, method, fields):
    with pytest.raises(InvalidArgument):
        getattr(memory.session(), method)(Part, 1, **fields)


@pytest.mark.parametrize("kind", [None, Part, PartStruct, PartModel, PartWithSlots])
def test_a_refreshed_object_can_be_saved_again(memory, kind):
    parts = memory.collection("Parts") if kind is None else memory.collection(kind, name="Parts")
    memory.put("parts/1", {"stock": 1})
    session = memory.session()
    part = session.get(parts, 1)
    session.increment(parts, 1, stock=100)
    memory.put("parts/1", {"stock": 2, "@metadata": {"By": "Ada"}})
    assert session.refresh(part) is part
    assert (part, session.changes(), session.metadata(part)["By"]) == (parts[1], {}, "Ada")
    session.increment(parts, 1, stock=1)
    session.save()
    assert memory.get("parts/1")["stock"] == 3
    memory.delete("parts/1")
    with pytest.raises(DocumentDoesNotExist):
        session.refresh(part)


def test_a_write_by_condition_does_not_skip_a_document_that_was_deleted_and_put_again(db):
    id = db.collection(Part).put(Part())
    with db.session() as session:
        session.delete(id)
        session.put(Part(50), id=id)
        assert session.where(Part).update(stock=3) == 1
    assert db.get(id)["stock"] == 3


def test_a_generator_function_is_not_silently_skipped(memory):
    def generate(session):
        yield session.put(Part())

    with pytest.raises(InvalidArgument, match="generator"):
        memory.transaction(generate)
    assert list(memory.transaction(lambda session: (id for id in [session.put(Part(), id=1)]))) == ["parts/1"]


def test_a_finished_transaction_warns_of_a_write_that_it_will_not_store(memory):
    id = memory.collection(Part).put(Part())
    session, selection = memory.transaction(lambda session: (session, session.where(Part)))
    for write in (
        lambda: selection.claim(stock=1),
        lambda: selection.update(stock=1),
        lambda: session.put(Part(7)),
        lambda: session.increment(Part, id, stock=1),
        selection.delete,
        lambda: session.delete(id),
    ):
        with pytest.warns(RuntimeWarning, match="has ended"):
            write()
    assert list(memory.collection(Part)) == [Part()]
    session.save()
    assert list(memory.collection(Part)) == [Part(7)]


@dataclass
class Sale:
    count: int = 0
    id: str | None = None


def test_a_retry_does_not_increment_an_outer_object_twice_or_change_its_id(db):
    sale = Sale()
    ids = []

    def function(session):
        assert sale.count == 0
        session.get(Part, 1)
        ids.append(session.put(sale))
        session.increment(Sale, sale.id, count=5)
        if len(ids) == 1:
            db.transaction(lambda rival: rival.put(Part(), id=1))

    db.transaction(function)
    assert ids == [sale.id, sale.id]
    assert list(db.collection(Sale)) == [sale] == [Sale(5, ids[0])]


def test_a_failed_transaction_leaves_no_update_in_an_outer_dict(memory):
    sale = {"buyer": {"name": "ada"}}

    def function(session):
        session.update("Sales", session.put(sale, collection="Sales"), {"buyer.name": "bob", "paid": True})
        sale["own"] = 1
        raise KeyError

    with pytest.raises(KeyError):
        memory.transaction(function)
    assert sale == {"buyer": {"name": "ada"}, "own": 1}
