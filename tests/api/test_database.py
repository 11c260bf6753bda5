"""The same calls give the same results in memory, in a folder that another holds, and on a server."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

import pytest

import pynori
from pynori import errors
from tests.api.shop import Order, Product


def test_the_walk_of_an_object(db: pynori.Database) -> None:
    """Put, get, query, update and delete, with types and dates; each query sees the write before it."""
    products = db.collection(Product)
    chang = Product("Chang", 19, ["beer"], datetime(2026, 1, 2, 3, 4, 5, 6, UTC))
    assert (products.put(chang), products.put(Product("Tofu", 5))) == ("products/1-A", "products/2-A")
    assert products.get("Products/1-A") == chang and products.get("products/9") is None and products.get("") is None
    assert products.query("price > $least", least=10) == [chang]
    assert products.query("added > $day", day=datetime(2026, 1, 1, tzinfo=UTC)).ids == ["products/1-A"]
    assert products.update("products/2-A", price=25) == Product("Tofu", 25) == products["products/2-A"]
    page = products.query("price > 10 order by price desc limit 1")
    assert (page.first(), page.total, products.count("tags = 'beer'")) == (Product("Tofu", 25), 2, 1)
    assert products.query("order by name select name") == [{"name": "Chang"}, {"name": "Tofu"}]
    assert products.get_many(["products/1-A", "none", "PRODUCTS/1-A"]) == [chang, None, chang]
    assert products.delete("products/2-A") and not products.delete("products/2-A")
    assert list(products) == [chang] and (len(products), len(db), db.collections()) == (1, 1, {"Products": 1})
    assert products.put(chang) == "products/3-A"
    db.close()
    for use in (products.query, lambda: products.get("a"), lambda: products.put(chang), db.scan, db.watch):
        with pytest.raises(errors.DatabaseClosed):
            use()


def test_collections_are_guessed_and_kept(db: pynori.Database) -> None:
    """They come from the class or the id, and stay when a later put names none, also within a batch."""
    assert db.put("users/1", {}).collection == "Users"
    assert db.put("tea", Product("Tea", 1)).collection == "Products"
    assert db.put("plain", {}).collection == db.put("tenant7/1", {}).collection == "@empty"
    db.put("users/2", {}, collection="Admins")
    assert db.put("users/2", {"n": 1}).collection == db.put("users/2", '{"n":2}').collection == "Admins"
    assert db.put("plain", Product("Tea", 1)).collection == "@empty"
    assert db.update("users/2", lambda user: {"n": 3}).collection == "Admins"
    with db.batch() as batch:
        batch.put("users/3", {}, collection="Guests")
        batch.put("users/3", {"n": 1})
        batch.put("users/2", {})
        batch.delete("users/2")
        batch.put("users/2", {})
    assert [each.collection for each in batch.results if each.kind == "PUT"] == ["Guests", "Guests", "Admins", "Users"]
    with pytest.raises(errors.CollectionMismatch):
        db.put("tea", {}, collection="Users")
    users = db.collection("Users")
    assert users.get("tea") is None and "tea" not in users and not users.delete("tea") and "tea" in db
    with pytest.raises(errors.DocumentDoesNotExist):
        users.update("tea", name="x")


def test_errors_have_their_classes(db: pynori.Database) -> None:
    """Also from another process, with their attributes; a refused batch leaves nothing."""
    first = db.put("users/1", {"n": 1})
    second = db.update("users/1", n=2)
    with pytest.raises(errors.ConcurrencyError) as refused, db.batch() as batch:
        db.collection(Order).put(Order("products/1"), batch=batch)
        batch.put("users/1", {}, expected_change_vector=first.change_vector)
    assert (refused.value.document_id, refused.value.actual, len(db)) == ("users/1", second.change_vector, 1)
    assert db.get("users/1").metadata == {"@collection": "Users"}
    with pytest.raises(errors.QuerySyntaxError) as wrong:
        db.query("from Users\nwhere")
    assert wrong.value.line == 2
    for error, words, use in (
        (errors.InvalidQuery, "least", lambda: db.query("from Users where n > $least")),
        (errors.InvalidQuery, "db.query", lambda: db.collection("Users").query("from Users")),
        (errors.InvalidQuery, "RQL string", lambda: db.collection("Users").query({"n": 1})),
        (errors.InvalidQuery, "does not use", lambda: db.collection("Users").query(n=1)),
        (errors.InvalidQuery, "does not use", lambda: db.query("from Users where n = $nn", nn=1, n=1)),
        (errors.InvalidArgument, "seconds", lambda: db.query("from Users where n > $n", n=timedelta(1))),
        (errors.IndexDoesNotExist, "None", lambda: db.query("from index 'None'")),
        (errors.CompilationError, ".", lambda: db.put_index("Broken", "from user in")),
        (errors.InvalidJson, ".", lambda: db.put("a", '{"n":1},"Id":"b"')),
        (errors.InvalidArgument, "object", lambda: db.query("from Users where n = $n", n=object())),
        (errors.InvalidArgument, "surrogate", lambda: db.get("\ud800")),
        (errors.DocumentDoesNotFit, "users/1.*name", lambda: db.collection(Product, "Users").get("users/1")),
    ):
        with pytest.raises(error, match=words):
            use()


def test_names_and_ids_stay_text(db: pynori.Database) -> None:
    """Quotes in a collection's name, signs of a URL in an id, and fields named as clauses."""
    odd = db.collection("it's a.b \\ where")
    id = odd.put({"limit": 1, "from": "x", "order": 2}, id="a&id=b c+%/é#")
    assert odd.get(id).id == id and [each.id for each in odd] == [id]
    for condition in ("limit = 1", "limit in (1)", "from = 'x'", "order > 1", "limit 1", "where limit = 1", " "):
        assert odd.query(condition).ids == [id]


def test_ids_compare_as_in_the_engine(db: pynori.Database) -> None:
    """`str.lower` would confuse the first two, and tell the last two apart."""
    towns, ids = db.collection("Towns"), ["İzmir", "İzmir".lower(), "ΔΣ", "δσ"]
    for n, id in enumerate(ids[:3]):
        towns.put({"n": n}, id=id)
    with pytest.raises(errors.KeyCollision, match="towns/ΔΣ"):
        towns.put({"n": 3}, id=ids[3])
    assert towns.get_many(ids) == db.session().get_many(towns, ids) == [{"n": 0}, {"n": 1}, {"n": 2}, None]
    assert towns.count("n in ($some)", some=range(2)) == 2


def test_scans(db: pynori.Database) -> None:
    """Orders and bounds, over more documents than one step fetches."""
    ids = db.collection("Rows").put_many({"n": n} for n in range(600))
    db.put("zebras/1", {"n": -1})
    assert [each.id for each in db.scan()] == [*sorted(ids), "zebras/1"]
    assert [each["n"] for each in db.scan(collection="rows", skip=598)] == [598, 599]
    assert [each["n"] for each in db.scan(collection="Rows", newest_first=True, limit=2)] == [599, 598]
    assert [each["n"] for each in db.scan(newest_first=True, limit=2)] == [-1, 599]
    assert [each.id for each in db.scan(prefix="rows/9", start_after="rows/98-A")] == ["rows/99-A"]
    assert db.read("zebras/1").body["n"] == -1


def test_threads_lose_no_update_and_share_no_id(db: pynori.Database) -> None:
    counters = db.collection("Counters")
    id = counters.put({"n": 0})

    def work(_: int) -> str:
        counters.update(id, lambda counter: counter.update(n=counter["n"] + 1))
        made = counters.put({"n": -1})
        assert made in counters.query("n < 0").ids
        return made

    with ThreadPoolExecutor(4) as pool:
        assert len(set(pool.map(work, range(20)))) == 20
    assert counters[id] == {"n": 20}


def test_every_kind_of_query(db: pynori.Database) -> None:
    """Search, groups, includes, places, scripts, facets and defined indexes, also from within an event loop."""
    tea = db.collection("Products").put({"name": "Green tea", "lat": 52.5, "lon": 13.4})
    db.collection(Order).put_many([Order(tea, 2), Order(tea, 3)])
    assert db.query("from Products where search(name, 'TEA')").ids == [tea]
    near = "from Products where spatial.within(spatial.point(lat, lon), spatial.circle(9, 52.5, 13.4))"
    assert db.query(near).ids == [tea]
    sums = db.query("from Orders group by product select product, sum(count) as count")
    assert sums == [{"product": tea, "count": 5}] and sums.of(Order) == [Order(tea, 5)]
    assert db.query("from Orders include product").included[tea]["name"] == "Green tea"
    db.put_index("Orders/Doubled", "from o in docs.Orders select new { o.product, twice = o.count * 2 }")
    assert db.query("from index 'Orders/Doubled' where twice = 6").of(Order) == [Order(tea, 3, "orders/2-A")]
    assert db.query("from index 'Orders/Doubled' select facet(product)")[0]["Values"][0]["Count"] == 2
    db.delete_index("Orders/Doubled")
    assert all(name.startswith("Auto/") for name in db.indexes())

    async def in_a_cell() -> object:
        loop = "declare function f(o) { let s = 0; for (let i = 0; i < o.count; i++) s += i; return {s}; }"
        return db.query(f"{loop} from Orders as o select f(o)")

    assert asyncio.run(in_a_cell()) == [{"s": 1}, {"s": 3}]


def test_a_stale_answer_is_no_silent_one() -> None:
    with pynori.open("mem://", timeout=0.01) as strict, pynori.open("mem://", allow_stale=True) as lax:
        for db in (strict, lax):
            db.put_index("Off", "from u in docs.Users select new { u.n }", State="Disabled")
            db.put("users/1", {"n": 1})
        assert lax.query("from index Off").is_stale
        with pytest.raises(errors.RequestTimeout, match="allow_stale"):
            strict.query("from index Off")


def test_a_watch_goes_on_behind_a_position(db: pynori.Database) -> None:
    """It begins at the call, keeps to its collection, wakes at a write, and ends with its database."""
    products = db.collection(Product)
    old = products.put(Product("Old", 1))
    watch = products.watch()
    db.collection("Others").put_many({} for _ in range(1_100))
    new = products.put(Product("New", 2))
    products.delete(old)
    first = next(watch)
    assert (first.kind, first.id, first.value) == ("put", new, Product("New", 2))
    later = [(each.kind, each.id, each.value) for each in db.watch(since=first.position, timeout=0)]
    assert later == [("delete", old, None)] and next(watch).id == old
    assert sum(1 for _ in db.watch(since="", timeout=0)) == 1_102
    with pytest.raises(errors.InvalidArgument, match="expected the position"):
        db.watch(since="12")
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(next, watch)
        assert products.put(Product("Last", 3)) == waiting.result(30).id
    db.close()
    assert list(watch) == []


def test_the_asyncio_form(db: pynori.Database) -> None:
    """The same words, from many tasks; a cancelled wait loses no change."""

    async def steps() -> None:
        async with pynori.AsyncDatabase(db) as shop:
            products = shop.collection(Product)
            watch = shop.watch("Products")
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(anext(watch), 0.01)
            ids = await asyncio.gather(*(products.put(Product("Tea", price)) for price in range(10)))
            assert {(await anext(watch)).id for _ in ids} == set(ids)
            async with shop.batch() as batch:
                assert await products.delete(ids[0], batch=batch)
                batch.put("users/1", {"n": 1})
            assert await products.update(ids[1], name="Chai") == await products.get(ids[1]) == Product("Chai", 1)
            assert await products.count("price < $most", most=3) == 2 and len([each async for each in products]) == 9
            async with shop.session() as session:
                count, user = session.lazy_count(products), session.lazy_get("Users", "users/1")
                (await user)["n"] = await count
            assert session.requests == 2 and await shop.query("from Users") == [{"n": 9}]
            assert [each.id async for each in shop.scan(prefix="users/")] == ["users/1"]
        with pytest.raises(errors.DatabaseClosed):
            await shop.put("a", {})

    asyncio.run(steps())
