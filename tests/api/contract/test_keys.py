"""Keys are exact and belong to their collection, and integer keys are generated."""

import asyncio
import random
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from uuid import UUID

import pyarrow
import pydantic
import pytest

import pynori
from pynori.errors import AlreadyExists, ConcurrencyError, DocumentDoesNotExist, InvalidArgument, KeyCollision
from tests.waiting import wait_until

pytestmark = pytest.mark.filterwarnings("error::RuntimeWarning")
Connect = Callable[[], pynori.Database]
KEYS = [
    "about",
    "aB3x",
    "invs/7",
    "a/b/c",
    "https://x.org/",
    "/",
    "a|",
    "a|/~",
    "a//~",
    "a/~",
    "7",
    "50%",
    "É $",
    "a$b",
]


@dataclass
class Link:
    id: str
    url: str = ""
    visits: int = 0


@dataclass
class Page:
    id: str
    title: str = ""


@dataclass
class Invoice:
    total: int = 0
    id: int | None = None


class Slug(pydantic.BaseModel):
    id: str = pydantic.Field(pattern="^[a-z]+$")
    text: str = ""


def test_any_string_is_a_key_of_each_collection(db: pynori.Database) -> None:
    links = db.collection(Link)
    pages = db.collection(Page)
    for key in KEYS:
        link = Link(key, "u")
        id = links.insert(link)
        assert id.startswith("links/") and id == links.id_of(key) == links.id_of(id) and links.key_of(id) == key
        assert key not in pages
        pages.insert(Page(key))
        assert link == links[key] == links[id] == Link(key, "u") and db.get(id)["url"] == "u"
        assert links.update(key, url="v") == Link(key, "v") and links.increment(key, visits=1) == Link(key, "v", 1)
    assert [link.id for link in links.get_many(KEYS)] == KEYS
    assert all(map(links.delete, KEYS)) and len(links) == 0 and len(pages) == len(KEYS)


def test_every_kind_of_write_gives_a_key_the_same_id(db: pynori.Database) -> None:
    links = db.collection(Link)
    ids = list(map(links.id_of, KEYS))
    assert links.put_many([Link(key) for key in KEYS]) == links.put_many(Link(key) for key in KEYS) == ids
    assert links.put_many([Link(key) for key in KEYS[:4]]) == ids[:4]
    table = pyarrow.table({"id": KEYS, "url": KEYS})
    assert links.put_many(table, id="id", overwrite=True) == links.put_many(table, id="id", columns=["url"]) == ids
    with db.batch() as batch:
        assert [links.put(Link(key, key), batch=batch) for key in KEYS] == ids
    with db.session(requests_max=None) as session:
        assert [session.put(Link(key, key)) for key in KEYS] == ids
    with db.session(requests_max=None) as session:
        for key in KEYS:
            session.increment(Link, key, visits=1)
    assert len(links) == len(KEYS) and links.get_many(KEYS) == [Link(key, key, 1) for key in KEYS]
    for key in KEYS:
        assert links.counters(key).increment("likes") == 1

    def delete_all(session: pynori.Session) -> None:
        session.delete(links.id_of(KEYS[0]))
        for key in KEYS[1:]:
            session.delete(key, collection=Link)

    db.transaction(delete_all)
    assert len(db) == 0


def test_an_id_field_keeps_its_key_in_queries(db: pynori.Database) -> None:
    links = db.collection(Link)
    P = links.fields
    links.put_many([Link("b"), Link("links/a"), Link("m/"), Link("zB")])
    db.put("links/c", {"url": "from another client"})
    db.put("k", {"url": "bare"}, collection="Links")
    values = ["b", "k", "links/a", "links/c", "m/", "zB"]
    assert [link.id for link in links.where().order_by(P.id)] == values
    assert [link.id for link in links.where().order_by(P.id).limit(2)] == values[:2]
    assert sorted(row["id"] for row in links.where().select(P.id, P.url)) == values
    assert [row["id"] for row in links.where().order_by(P.id).limit(4).select(P.id)] == values[:4]
    assert [link.id for link in links.where(P.id.startswith("m"))] == ["m/"]
    assert links.where(P.id.is_in(["links/b", "a", "c", "k", "m/", "zb"])).count() == 5
    assert links.where(P.id != "zb").count() == 6 and links.where(P.id == "zb").delete() == 0
    assert links.where(P.id == "zB").update(url="u") == 1


def test_a_class_validates_its_key_and_not_the_id(db: pynori.Database) -> None:
    slugs = db.collection(Slug)
    slugs.put(Slug(id="tea"))
    assert slugs.update("tea", text="a") == slugs["tea"] == Slug(id="tea", text="a")
    assert slugs.update("tea", lambda slug: setattr(slug, "text", "b")) == Slug(id="tea", text="b")


def test_includes_resolve_keys(db: pynori.Database) -> None:
    db.collection(Link).put_many([Link("pages/a"), Link("aB3x"), Link("x/")])
    pages = db.collection(Page)
    pages.put_many([Page("a", "pages/a"), Page("b", "Ab3X"), Page("c", "x/")])
    results = pages.where().include(pages.fields.title, of=Link).all()
    related = {page.id: results.related(Link, page.title) for page in results}
    assert related == {"a": Link("pages/a"), "b": None, "c": Link("x/")}


@pytest.mark.parametrize("key", ["tea", "old/1", "x" * 510])
def test_a_bare_id_is_found_and_stays(db: pynori.Database, key: str) -> None:
    db.put(key, {"id": key, "url": "old"}, collection="Links")
    links = db.collection(Link, unique=["url"])
    assert links[key] == Link(key, "old") and links.put(Link(key, "a")) == key
    assert links.put_many([Link(key, "b")]) == [key] and links.upsert(Link(key, "b"), on="url") == key
    assert links.update(key, url="c") == Link(key, "c") and links.increment(key, visits=1).visits == 1
    with pytest.raises(AlreadyExists):
        links.insert(Link(key))
    with db.session() as session:
        assert session.put(Link(key, "d")) == key
    with pytest.raises(KeyCollision, match=key[:100]):
        links.put(Link(key.upper()))
    assert [document.id for document in db.scan()] == [key] and links.get(key.upper()) is None
    assert links.delete(key) and len(db) == 0


def test_a_put_changes_the_row_of_a_uuid_in_capitals(db: pynori.Database) -> None:
    @dataclass
    class Row:
        id: UUID

    key = UUID("6f9619ff-8b86-d011-b42d-00c04fc964ff")
    id = db.put(f"rows/{str(key).upper()}", {"id": str(key).upper()}).id
    rows = db.collection(Row)
    assert rows[key] == Row(key) and rows.put_many([Row(key)]) == [id] == [rows.put(Row(key))]


def test_a_key_with_both_ids_names_the_one_that_it_always_has(db: pynori.Database) -> None:
    for id in ("7", "links/7"):
        db.put(id, {"url": id}, collection="Links")
    links = db.collection(Link)
    assert [links[key].url for key in ("7", 7, "links/7")] == ["7", "links/7", "links/7"]
    assert [links.put(link) for link in links.get_many(["7", 7])] == ["7", "links/7"]


def test_neither_a_prefix_nor_a_uuid_has_a_case(db: pynori.Database) -> None:
    key = UUID("6f9619ff-8b86-d011-b42d-00c04fc964ff")
    ids = ["LINKS/a", f"links/{str(key).upper()}"]
    links = db.collection("Links")
    for id, key_of_id in zip(ids, ("a", key), strict=True):
        db.put(id, {"n": 0}, collection="Links")
        assert links.put({"n": 1}, id=key_of_id) == id and links.update(key_of_id, n=2).id == id
        assert links.put_many([links[key_of_id]]) == [id]
    assert [document.id for document in links.get_many(["a", key])] == ids
    typed = db.collection(Link)
    assert typed.where(typed.fields.id.is_in(["a", key])).count() == 2
    assert links.delete("a") and links.delete(key) and len(db) == 0


@pytest.mark.parametrize(("first", "second"), [("aB3x", "Ab3X"), ("Été", "été"), ("x" * 70 + "A", "x" * 70 + "a")])
def test_a_second_spelling_finds_nothing(db: pynori.Database, first: str, second: str) -> None:
    links = db.collection(Link)
    links.keep_revisions()
    links.put(Link(first, "one"))
    version = links.get_versioned(first)[1]
    id = links.id_of(second)
    assert links.get(second) is links.get(id) is links.get_versioned(second) is db.get(id) is db.get_json(id) is None
    assert second not in links and id not in db and links.get_many([second, first]) == [None, Link(first, "one")]
    assert links.revisions(second) == []
    for change in (
        lambda: links.update(second, url="two"),
        lambda: links.update(second, lambda link: Link(second)),
        lambda: links.increment(second, visits=1),
        lambda: db.collection("Links").increment(second, visits=1),
        lambda: db.update(id, url="two"),
        lambda: links.counters(second).increment("likes"),
        lambda: db.transaction(lambda session: session.update(Link, second, url="two")),
    ):
        with pytest.raises(DocumentDoesNotExist):
            change()
    assert not links.delete(second) and not db.delete(id).deleted
    with pytest.raises(ConcurrencyError):
        db.delete(id, expected_change_vector=version)
    with db.batch() as batch:
        assert not links.delete(second, batch=batch)
    with db.session() as session:
        session.delete(id)
        assert session.get(Link, second) is None and session.get(Link, first) == Link(first, "one")
        assert session.get(Link, second) is None
        session.save()
        assert session.get(Link, first) == Link(first, "one")
    assert db.transaction(lambda session: (links.get(second), db.get(id), session.get(Link, second))) == (None,) * 3
    assert links.get_versioned(first) == (Link(first, "one"), version)


def test_a_second_spelling_is_refused_before_anything_is_written(db: pynori.Database) -> None:
    links = db.collection(Link, unique=["url"])
    links.put(Link("aB3x", "one"))
    others = [Link(f"other{number}", str(number)) for number in range(9)]

    def in_batch() -> None:
        with db.batch() as batch:
            for link in (*others, Link("Ab3X")):
                links.put(link, batch=batch)

    def after_read(session: pynori.Session) -> None:
        assert session.get(Link, "Ab3X") is None
        session.put(Link("Ab3X"))

    for write in (
        lambda: links.put(Link("Ab3X")),
        lambda: links.insert(Link("Ab3X")),
        lambda: links.upsert(Link("Ab3X", "two"), on="url"),
        lambda: links.put_many([*others, Link("Ab3X")]),
        lambda: links.put_many(pyarrow.table({"id": ["Ab3X"], "url": ["two"]}), id="id", overwrite=True),
        lambda: db.put("links/Ab3X", {}),
        lambda: db.transaction(lambda session: session.put(Link("Ab3X"))),
        lambda: db.transaction(after_read),
        in_batch,
    ):
        with pytest.raises(KeyCollision, match="'links/aB3x'"):
            write()
    assert list(links) == [Link("aB3x", "one")]


def test_two_spellings_in_one_write_are_refused(db: pynori.Database) -> None:
    links = db.collection(Link)
    with pytest.raises(KeyCollision, match="'links/aB'"):
        links.put_many([Link("aB"), *(Link(str(number)) for number in range(9)), Link("Ab")])
    with pytest.raises(KeyCollision, match="'links/aB'"), db.batch() as batch:
        batch.put("links/aB", {})
        batch.put("links/Ab", {})
    with pytest.raises(KeyCollision, match="'links/aB'"), db.session() as session:
        session.put(Link("aB"))
        session.put(Link("Ab"))
    assert len(db) == 0


def test_a_spelling_is_free_after_a_delete_or_an_expiry(db: pynori.Database) -> None:
    links = db.collection(Link)
    links.put(Link("aB"))
    with db.session() as session:
        session.delete("links/AB")
        session.delete("links/aB")
        session.put(Link("Ab"))
    assert list(links) == [Link("Ab")]
    links.put(Link("Ab"), ttl=0.05)
    wait_until(lambda: "Ab" not in links)
    assert links.put(Link("ab")) == "links/ab"


def test_one_of_several_racing_spellings_wins(connect: Connect) -> None:
    collections = [connect().collection(Link) for _ in range(4)]

    def try_put(links: pynori.Collection[Link], key: str) -> list[Link]:
        try:
            links.put(Link(key))
        except KeyCollision:
            return []
        return [Link(key)]

    with ThreadPoolExecutor(4) as pool:
        for number in range(10):
            keys = [f"{letters}{number}" for letters in ("ab", "aB", "Ab", "AB")]
            winners = [link for links in pool.map(try_put, collections, keys) for link in links]
            assert len(winners) == 1 and list(filter(None, collections[0].get_many(keys))) == winners


def test_a_migration_compares_ids_exactly(db: pynori.Database) -> None:
    db.collection(Link).put(Link("aB"))

    def check(document: pynori.Document, step: pynori.MigrationStep) -> None:
        assert step.get("links/Ab") is None
        step.delete("links/Ab")
        with pytest.raises(KeyCollision, match="'links/aB'"):
            step.put("links/Ab", {}, replace=True)

    db.migrate([pynori.Migration("check", "Links", check)])
    assert "links/aB" in db


def test_rql_ignores_the_case_of_ids(db: pynori.Database) -> None:
    db.collection(Link).put(Link("aB3x"))
    assert db.query("from Links where id() = 'links/Ab3X'").ids == ["links/aB3x"]


def test_a_session_does_not_take_a_key_for_an_id(db: pynori.Database) -> None:
    db.collection(Link).put(Link("7"))
    db.put("8", {}, collection="Pages")
    with db.session() as session:
        with pytest.raises(InvalidArgument, match="pass collection="):
            session.delete("7")
        session.delete(8, collection=Link)
        session.delete(7, collection=Link)
    assert [document.id for document in db.scan()] == ["8"]
    with db.session() as session:
        session.delete("8")
    assert len(db) == 0


def test_integer_ids_are_generated_by_every_kind_of_write(db: pynori.Database) -> None:
    invoices = db.collection(Invoice, unique=["total"])
    objects = [Invoice(total) for total in range(10)]
    ids = [invoices.put(objects[0]), invoices.insert(objects[1]), invoices.upsert(objects[2], on="total")]
    ids += invoices.put_many(objects[3:5]) + invoices.put_many(iter(objects[5:7]))
    with db.batch() as batch:
        ids.append(invoices.put(objects[7], batch=batch))
    with db.session() as session:
        ids.append(session.put(objects[8]))
    ids.append(db.transaction(lambda session: session.put(objects[9])))
    assert objects[0].id == 1 and ids == [f"invoices/{invoice.id}" for invoice in objects] and len(set(ids)) == 10
    assert invoices.get_many(invoice.id for invoice in objects) == objects
    again = Invoice(0)
    assert invoices.upsert(again, on="total") == ids[0] and again == objects[0] == invoices[1]
    id = invoices.put({"total": 10})
    assert invoices.id_of(invoices[id].id) == id and db.get(id)["id"] == invoices[id].id
    refused = Invoice(10)
    with pytest.raises(AlreadyExists):
        invoices.put(refused)
    assert refused.id is None


def test_a_generated_number_skips_those_that_are_taken(db: pynori.Database) -> None:
    invoices = db.collection(Invoice)
    db.collection("Invoices").put_many([{"number": number} for number in range(1, 2_001)], id="number")
    db.put("2001", {"id": 2001}, collection="Invoices")
    assert invoices[7] == Invoice(0, 7) == invoices.where(invoices.fields.id == 7).one()
    assert invoices.where(invoices.fields.id > 1_999).count() == 2
    first = Invoice(1)
    invoices.put(first)
    assert first.id > 2_001
    invoices.put_many([Invoice(2, first.id + step) for step in (1, 2, 4, 6)])
    invoices.put(Invoice(3))
    with db.session() as session:
        session.put(Invoice(2, first.id + 5))
        session.put(Invoice(3))
    invoices.put_many([Invoice(3), Invoice(3), *(Invoice(2, first.id + 1_000 + step) for step in range(2))])
    totals = [invoices.where(invoices.fields.total == total).count() for total in (1, 2, 3)]
    assert totals == [1, 7, 4] and len(invoices) == 2_013


def test_a_generated_number_avoids_those_of_its_batch(db: pynori.Database) -> None:
    invoices = db.collection(Invoice)
    with db.batch() as batch:
        ids = [invoices.put(invoice, batch=batch) for invoice in (Invoice(id=1), Invoice(id=2), Invoice())]
    assert ids == ["invoices/1", "invoices/2", "invoices/3"]


def test_several_programs_generate_different_numbers(connect: Connect) -> None:
    def store(db: pynori.Database) -> list[str]:
        invoices = db.collection(Invoice)
        return [invoices.put(Invoice()) for _ in range(40)] + invoices.put_many([Invoice() for _ in range(100)])

    with ThreadPoolExecutor(3) as pool:
        ids = {id for ids in pool.map(store, [connect() for _ in range(3)]) for id in ids}
    assert len(ids) == len(connect().collection(Invoice)) == 420


@pytest.mark.parametrize("connect", ["multi-master"], indirect=True)
def test_a_multi_master_database_generates_no_numbers(db: pynori.Database) -> None:
    invoices = db.collection(Invoice)
    with pytest.raises(InvalidArgument, match="generated integer id"):
        invoices.put(Invoice())
    assert len(db) == 0 and invoices.put(Invoice(id=1)) == "invoices/1"


@pytest.mark.parametrize("connect", ["folder", "joined", "server", "cluster", "strong shards"], indirect=True)
def test_keys_with_asyncio(db: pynori.Database) -> None:
    async def run() -> None:
        async with pynori.aopen(db.backend.location) as database:
            links = database.collection(Link)
            assert await links.put(Link("aB/")) == links.id_of("aB/") and await links.get("aB/") == Link("aB/")
            assert await links.get("Ab/") is None and not await links.delete("Ab/")
            with pytest.raises(KeyCollision, match="links/aB/"):
                await links.put(Link("Ab/"))
            async with database.session() as session:
                await session.delete("aB/", collection=Link)
            invoices = [Invoice() for _ in range(20)]
            await asyncio.gather(*map(database.collection(Invoice).put, invoices))
            assert len({invoice.id for invoice in invoices}) == 20

    asyncio.run(run())
    assert db.collections() == {"Invoices": 20}


def test_id_of_and_key_of_are_inverse(memory: pynori.Database) -> None:
    print("seed", seed := random.randrange(2**32))
    rand = random.Random(seed)
    links = memory.collection(Link)
    parts = ["/", "|", "~", "/~", "a", "A", "links", "links/", "Links/"]
    for _ in range(20_000):
        text = "".join(rand.choices(parts, k=rand.randint(1, 5)))
        if not text.lower().startswith(("links/", "links|")):
            id = links.id_of(text)
            assert links.key_of(id) == text and not id.endswith(("/", "|"))
        assert links.id_of(links.key_of(f"links/{text}")) == f"links/{text}"


def test_a_long_prefix_has_no_case_either(db: pynori.Database) -> None:
    name = "m" * 65
    db.put(f"{name.upper()}/a", {"n": 1}, collection=name)
    assert db.collection(name).delete("a")
    assert len(db.collection(name)) == 0


@pytest.mark.parametrize("key", ["", "\ud800"], ids=["empty", "surrogate"])
def test_an_impossible_key_is_refused(db: pynori.Database, key: str) -> None:
    links = db.collection("Links")
    for write in (links.put, links.insert):
        with pytest.raises(InvalidArgument):
            write({"n": 1}, id=key)
    with pytest.raises(InvalidArgument):
        db.session().put({"n": 1}, id=key, collection=links)
    assert len(db) == 0


def test_an_id_with_a_surrogate_is_refused(db: pynori.Database) -> None:
    with pytest.raises(InvalidArgument):
        db.put("links/\ud800", {"n": 1})
    with pytest.raises(InvalidArgument):
        db.delete("links/\ud800")
    with pytest.raises(InvalidArgument):
        db.collection("Links").put_many([{"key": "\ud800"}], id="key")


def test_a_key_with_the_prefix_and_a_final_slash_generates_no_id(db: pynori.Database) -> None:
    links = db.collection("Links")
    for key in ("links/a/b/", "LINKS/a/", "links/a|"):
        with db.batch() as batch, db.session() as session:
            for put in (
                links.put,
                links.insert,
                partial(links.put, batch=batch),
                partial(session.put, collection=links),
            ):
                with pytest.raises(InvalidArgument, match="Pass the key without 'links/'"):
                    put({}, id=key)
    assert len(links) == 0
    links.put({"n": 1}, id="a/b/")
    assert links["a/b/"] == {"n": 1}
    for prefix in ("links/", "links/$users/7$/"):
        assert links.put({}, id=prefix) != links.put({}, id=prefix)
