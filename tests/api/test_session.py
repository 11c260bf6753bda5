"""Sessions: one object for an id, few requests, one transaction, hooks."""

import pytest

import pynori
from pynori import errors
from tests.api.shop import Order, Product


def test_a_unit_of_work(db: pynori.Database) -> None:
    with db.session() as session:
        tea = session.put(Product("Tea", 1))
        session.put(first := Order(tea))
        assert session.get(Order, first.id) is first and len(db) == 0
    with db.session() as session:
        order = session.get(Order, first.id, include="product")
        product = session.get(Product, order.product)
        session.save()
        assert session.get(Order, first.id.upper()) is order and session.requests == 1
        assert session.query(Product, "price = 1")[0] is product
        product.price = 2
        session.delete(order)
        assert session.changes() == {first.id: None, tea: {"price": (1, 2)}} and session.get(Order, first.id) is None
        session.save()
        product.tags.append("hot")
    assert list(db.collection(Product)) == [Product("Tea", 2, ["hot"])] and len(db) == 1


def test_a_save_overwrites_nobody(db: pynori.Database) -> None:
    """Neither a document that has changed, nor one that was missing; an exception in the block saves nothing."""
    db.put("users/1", {"n": 1})
    for id in ("users/1", "users/2"):
        with pytest.raises(errors.ConcurrencyError), db.session() as session:
            session.get("Users", id)
            session.put({"n": 2}, id=id)
            db.put(id, {"n": 3})
    with pytest.raises(KeyError), db.session() as session:
        session.delete("users/1")
        raise KeyError
    assert db.query("from Users") == [{"n": 3}, {"n": 3}]


def test_lazy_reads_share_a_request(db: pynori.Database) -> None:
    """An error belongs to the read that has caused it, and the 31st request is refused."""
    tea = db.collection(Product).put(Product("Tea", 1))
    session = db.session()
    reads = session.lazy_get(Product, tea), session.lazy_count(Product, "price < 2"), session.lazy_get(Product, 9)
    assert session.requests == 0
    assert [each.value for each in reads] == [Product("Tea", 1), 1, None] and session.requests == 1
    broken, good = session.lazy_query(Product, "price <"), session.lazy_query(Product)
    assert good.value.ids == [tea]
    with pytest.raises(errors.QuerySyntaxError):
        _ = broken.value
    with pytest.raises(errors.LimitExceeded, match="30 requests"):
        for number in range(40):
            session.get(Product, number)


def test_hooks(memory: pynori.Database) -> None:
    """They stamp, narrow each query whatever it says, and stop a save."""
    saved: list[str] = []
    hooks = memory.session_hooks
    hooks.before_store.append(lambda event: event.metadata.update({"Modified-By": "Ada"}))
    hooks.after_save.append(lambda event: saved.append(event.id))
    hooks.before_query.append(lambda event: event.where("tenant = $tenant", tenant="a"))
    with memory.session() as session:
        ids = [session.put({"tenant": tenant, "n": 1}, collection="Notes") for tenant in "ab"]
    assert saved == ids and memory.get(ids[0]).metadata["Modified-By"] == "Ada"
    assert session.query("Notes", "n = 1 or n = 2 // all").ids == session.query("Notes").ids == ids[:1]
    with pytest.raises(errors.InvalidQuery, match="tenant"):
        session.query("Notes", tenant="b")
    with pytest.raises(ZeroDivisionError), memory.session() as session:
        session.hooks.before_delete.append(lambda event: 1 / 0)
        session.put(Product("Tea", 1))
        session.delete(ids[0])
    assert memory.collections() == {"Notes": 2} and not hooks.before_delete
