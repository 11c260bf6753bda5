"""An id field `int | None` or `UUID | None` names its document, so that a put neither duplicates nor loses one."""

from dataclasses import dataclass, replace
from uuid import UUID

import pyarrow
import pydantic
import pytest

import pynori
from pynori.errors import AlreadyExists, DocumentDoesNotFit, InvalidArgument

pytestmark = pytest.mark.filterwarnings("error::RuntimeWarning")
KEY = UUID("6f9619ff-8b86-d011-b42d-00c04fc964ff")


@dataclass
class Item:
    name: str = ""
    id: int | None = None
    stock: int = 0


class Part(pydantic.BaseModel):
    name: str = ""
    id: int | None = None
    stock: int = 0


@dataclass
class Token:
    name: str = ""
    id: UUID | None = None


@pytest.mark.parametrize("kind", [Item, Token])
def test_a_key_that_the_id_field_cannot_hold_is_refused(db: pynori.Database, kind: type) -> None:
    things = db.collection(kind, "Things")
    for key in ("07", "abc", "things/1-A", "2027/", KEY if kind is Item else 7):
        with pytest.raises(InvalidArgument, match="the key must be"):
            things.put(kind(), id=key)
        with pytest.raises(InvalidArgument, match="the key must be"):
            things.insert(kind(), id=key)
        with pytest.raises(InvalidArgument, match="the key must be"):
            things.put(kind(), id=key, batch=db.batch())
        with pytest.raises(InvalidArgument, match="the key must be"):
            db.session().put(kind(), id=key, collection=things)
    with pytest.raises(InvalidArgument, match="must not end with '/'"):
        things.put(kind(), id="things/2027/")
    for rows in ([kind("abc")], iter([kind("abc")]), pyarrow.table({"name": ["abc"]})):
        with pytest.raises(InvalidArgument, match="the key must be"):
            things.put_many(rows, id="name")
    with pytest.raises(InvalidArgument, match="the key must be"):
        things.put(kind(id=7 if kind is Item else KEY), id="abc")
    assert len(db) == 0


@pytest.mark.parametrize("kind", [Item, Part])
def test_a_document_without_an_integer_key_is_not_duplicated(db: pynori.Database, kind: type) -> None:
    items = db.collection(kind, "Items", unique=["name"])
    for id, stored in {"items/1-A": {"name": "a"}, "items/07": {"name": "b", "id": None}}.items():
        db.put(id, stored)
        with pytest.raises(DocumentDoesNotFit, match=id):
            items.get(id)
        with pytest.raises(DocumentDoesNotFit, match=id):
            db.session().get(items, id)
        with pytest.raises(DocumentDoesNotFit, match=id):
            items.update(id, stock=1)
        with pytest.raises(DocumentDoesNotFit, match=id):
            items.increment(id, stock=1)
        with pytest.raises(InvalidArgument, match="the key must be"):
            items.upsert(kind(name=stored["name"]), on="name")
        assert db.get(id) == stored
    with pytest.raises(DocumentDoesNotFit):
        list(items)
    assert len(items) == 2


def test_a_document_with_its_own_number_can_be_replaced_under_any_id(db: pynori.Database) -> None:
    items = db.collection(Item, unique=["name"])
    db.put("items/1-A", {"name": "a", "id": 5})
    assert items.put(Item("a", 5), id="1-A") == items.upsert(Item("a", stock=2), on="name") == "items/1-A"
    assert list(db.scan()) == [{"name": "a", "id": 5, "stock": 2}]


@pytest.mark.parametrize("stored", [{}, {"id": None}])
def test_an_empty_id_field_is_read_with_the_key(db: pynori.Database, stored: dict[str, None]) -> None:
    other = UUID(int=0xAB)
    cases = [(Item, "7", 7), (Item, "-7", -7), (Token, str(KEY).upper(), KEY), (Token, str(other), other)]
    for kind, spelling, key in cases:
        collection = db.collection(kind)
        id = db.collection(collection.name).put({"name": "old", **stored}, id=spelling)
        selection = collection.where(collection.fields.id == key)
        assert collection[key] == selection.one() == kind("old", key) and selection.count() == 1
        assert collection.put(replace(collection[key], name="new")) == id
    assert len(db) == len(cases)


def test_queries_see_the_key_in_place_of_a_null_id(db: pynori.Database) -> None:
    for number, stored in enumerate([{"id": 1}, {"id": None}, {}, {"id": 4}], 1):
        db.put(f"items/{number}", stored)
    items = db.collection(Item)
    id = items.fields.id
    assert [item.id for item in items.where().order_by(id)] == [1, 2, 3, 4]
    assert [items.where(test).count() for test in (id.is_in([None]), id != 2, id > 1, id.is_in([2, 3]))] == [0, 3, 3, 2]
    assert items.where().sum(id) == 10 and sorted(items.where().distinct(id)) == [1, 2, 3, 4]
    assert sorted(row["id"] for row in items.where().select(id)) == [1, 2, 3, 4]
    items.where(id == 2).update(stock=id)
    assert [item.stock for item in items.get_many([1, 2, 3, 4])] == [0, 2, 0, 0]


def test_a_uuid_field_receives_the_key_of_a_put(db: pynori.Database) -> None:
    tokens = db.collection(Token)
    token = Token()
    id = tokens.put(token, id=KEY)
    assert token.id == KEY and db.get(id)["id"] == str(KEY)


def test_a_document_without_a_uuid_key_is_not_duplicated(db: pynori.Database) -> None:
    tokens = db.collection(Token)
    id = db.put("tokens/1-A", {"name": "a"}).id
    with pytest.raises(InvalidArgument, match="cannot hold a generated id"):
        tokens.put(tokens[id])
    assert tokens.put(tokens[id], id=id) == id and len(db) == 1


def test_a_chosen_number_does_not_replace_a_generated_one_in_a_session(db: pynori.Database) -> None:
    first = Item("generated")
    with pytest.raises(AlreadyExists, match="generated for another object"), db.session() as session:
        session.put(first)
        session.put(Item("chosen", first.id))
    assert len(db) == 0
    with db.session() as session:
        second = Item("generated")
        assert session.put(second) == session.put(second)
        session.save()
        session.put(Item("chosen", second.id))
    assert list(db.collection(Item)) == [Item("chosen", second.id)]


def test_a_chosen_number_does_not_replace_a_generated_one_in_a_batch(db: pynori.Database) -> None:
    items = db.collection(Item)
    first = Item("generated")
    second = Item("deleted")
    with db.batch() as batch:
        id = items.put(first, batch=batch)
        with pytest.raises(AlreadyExists, match="generated for another object"):
            items.put(Item("chosen", first.id), batch=batch)
        with pytest.raises(AlreadyExists, match="generated for another object"):
            batch.put(id, {"name": "chosen"})
        first.stock = 1
        assert items.put(first, batch=batch) == id
        batch.delete(items.put(second, batch=batch))
        items.put(Item("chosen", second.id), batch=batch)
    assert items.get_many([first.id, second.id]) == [first, Item("chosen", second.id)]
