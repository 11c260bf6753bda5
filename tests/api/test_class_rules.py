"""What a class does to its values holds on every path that writes or reads them."""

import asyncio
import contextlib
import gc
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from decimal import Decimal
from enum import Enum
from functools import partial
from ipaddress import IPv4Address
from pathlib import Path
from typing import Annotated, Any

import attrs
import msgspec
import pydantic
import pytest

import pynori
from pynori import errors, limits


@attrs.frozen
class Place:
    city: str = attrs.field(converter=str.upper)


@attrs.define
class Member:
    name: str = attrs.field(converter=str.lower)
    place: Place = Place("Ulm")
    cents: int = attrs.field(default=0, converter=lambda euros: euros * 100)


def test_updates_and_dicts_pass_the_converters(memory: pynori.Database) -> None:
    members = memory.collection(Member, unique=["name"])
    P, (key, _) = members.fields, members.put_many([Member("x"), Member("xy")])
    for write in (
        lambda: members.update(key, name="XY"),
        lambda: members.update(key, name=P.name + "Y"),
        lambda: members.where(P.name == "x").claim(name="XY"),
        lambda: memory.transaction(lambda session: session.where(members, P.name == "x").update(name="XY")),
        lambda: members.put({"name": "XY"}),
    ):
        with pytest.raises(errors.DuplicateValue):
            write()
    assert members.update(key, {P.place.city: "Bern"}).place.city == "BERN"
    assert members.update(key, place={"city": "Zug"}).place.city == "ZUG"
    assert members.update(key, cents=5).cents == 5 and members.increment(key, cents=1).cents == 6


@pytest.mark.parametrize(
    "read",
    [
        lambda session: session.lazy_count("Seats", "free = $free", free=1).value,
        lambda session: len(session.query("Seats", "free = 1 select free limit $most", most=5)),
        lambda session: len(session.query("Seats", "free = 1 select distinct free")),
        lambda session: session.query("Seats", "group by row where row = 'a' select sum(free) as n")[0]["n"],
        lambda session: session.query("Seats", "select facet(row, sum(free))")[0]["Values"][0]["Sum"],
        lambda session: session.query("Tickets", "as t load t.seat as s select s.free as n")[0]["n"],
    ],
)
def test_a_transaction_guards_the_sources_of_an_rql_result(memory: pynori.Database, read: Callable[..., int]) -> None:
    seats, results = memory.collection("Seats"), []
    key = seats.put({"row": "a", "free": 1})
    memory.collection("Tickets").put({"seat": key})

    def look(session: pynori.Session) -> None:
        results.append(read(session))
        if len(results) == 1:
            with ThreadPoolExecutor(1) as pool:
                pool.submit(seats.update, key, free=0).result()

    memory.transaction(look)
    assert results == [1, 0]


def test_a_migration_with_other_captured_values_is_not_skipped_silently(memory: pynori.Database) -> None:
    rows, seen = memory.collection("Rows"), []
    rows.put({})

    def adding(*names: str) -> Callable[[Any], None]:
        def add(row: Any) -> None:
            seen.append(row.id)
            row.update(dict.fromkeys(names, 1))

        return add

    def put(name: str, row: Any) -> None:
        row[name] = 1

    assert [rows.migrate(adding("x")) for _ in range(2)] == [1, 0] and rows.migrate(partial(put, "a"), name="put") == 1
    for function, name in ((adding("y"), "add"), (partial(put, "b"), "put")):
        with pytest.warns(UserWarning, match="other captured values"):
            assert rows.migrate(function, name=name) == 0


@dataclass
class Step:
    field: str


@pytest.mark.parametrize("captured", [str, Step])
def test_a_chain_of_migrations_from_one_factory_runs_or_warns(tmp_path: Path, captured: Any) -> None:
    def adding(step: Any) -> Callable[[Any], None]:
        def add(row: Any) -> None:
            field = getattr(step, "field", step)
            row[field] = row.get(field, 0) + 1

        return add

    for start in range(2):
        with pynori.open(tmp_path / "rows") as db:
            rows = db.collection("Rows")
            key = rows.put({}, id="rows/1") if start == 0 else "rows/1"
            assert [rows.migrate(adding(captured("x"))) for _ in range(2)] == [1 - start, 0]
            with pytest.warns(UserWarning, match="'add' has finished with other code"):
                assert rows.migrate(adding(captured("y"))) == 0
            assert rows.migrate(adding(captured("y")), name="add y") == 1 - start
            assert rows[key] == {"x": 1, "y": 1}


def test_a_migration_may_change_what_it_has_captured(memory: pynori.Database) -> None:
    rows, seen = memory.collection("Rows"), []
    rows.put({})

    def note(row: Any) -> None:
        seen.append(row.id)

    rows.migrate(note)
    seen.append("more")
    with pytest.warns(UserWarning, match="other captured values"):
        assert rows.migrate(note) == 0


@dataclass
class Task:
    rank: int
    size: int
    tries: int = 0


def test_a_claim_passes_over_invalid_documents(db: pynori.Database) -> None:
    db.collection("Tasks").put_many({"rank": rank, "size": "large"} for rank in range(20))
    tasks = db.collection(Task)
    tasks.put_many(Task(rank, 1) for rank in range(20, 23))
    T = tasks.fields
    with pytest.warns(UserWarning, match="skips document 'tasks/"):
        assert tasks.where(T.tries == 0).order_by(T.rank).claim(tries=T.tries + 1) == Task(20, 1, 1)
        with db.session() as session:
            assert session.where(Task, T.tries == 0).order_by(T.rank).claim(tries=1) == Task(21, 1, 1)
        assert [tasks.where(T.tries == 0).claim(tries=1) for _ in range(2)] == [Task(22, 1, 1), None]
    assert tasks.where(T.tries == 0).update(size=2) == 20


@dataclass
class Job:
    priority: int
    tries: int = 0
    tags: list[str] = field(default_factory=list)
    scores: dict[int, int] = field(default_factory=dict)


def test_a_failed_update_in_a_session_changes_nothing(memory: pynori.Database) -> None:
    jobs = memory.collection(Job)
    J, ids = jobs.fields, jobs.put_many(map(Job, range(4)))
    with memory.session() as session:
        ordered = session.where(Job).order_by(J.priority)
        for value in (6 / (2 - J.priority), J.priority / 2):
            with pytest.raises(errors.InvalidArgument):
                ordered.update(tries=value)
            assert session.changes() == {}
        ordered.update(tags=["all"])
        session.get(Job, ids[0]).tags.append("first")
    assert jobs.where(J.tags.contains("first")).all().ids == ids[:1]


def test_an_invalid_job_is_named(memory: pynori.Database) -> None:
    jobs = memory.collection(Job)
    memory.put("jobs/bad", {"priority": "high"})
    with pytest.raises(errors.DocumentDoesNotFit, match="jobs/bad") as refusal:
        jobs.where().update(tries=1)
    assert refusal.value.document_id == "jobs/bad"


def test_keys_that_are_numbers_or_look_like_calls(memory: pynori.Database) -> None:
    jobs, rows = memory.collection(Job), memory.collection("Rows")
    J, key = jobs.fields, jobs.put(Job(0, scores={1: 2}))
    assert jobs.where(J.scores[1] == 2).update({J.scores[1]: 7, J.scores["3"]: 4}) == 1
    assert jobs[key].scores == {1: 7, 3: 4}
    rows.put({"id()": 10})
    assert rows.where(rows.fields["id()"] == 10).count() == 1


def test_an_increment_follows_the_class_of_its_document(memory: pynori.Database) -> None:
    @dataclass
    class Cat:
        lives: int = 9

    @dataclass
    class Dog:
        barks: int = 1

    class Item(pydantic.BaseModel):
        stock: int = pydantic.Field(0, validation_alias=pydantic.AliasChoices("stock", "count"))

    pets = memory.collection(Cat | Dog, "Pets")
    cat = pets.put(Cat())
    for collection in (pets, memory.collection(Dog, "Pets")):
        with pytest.raises(errors.InvalidArgument):
            collection.increment(cat, barks=5)
    assert "barks" not in memory.get(cat) and pets.increment(cat, lives=-1) == Cat(8)
    memory.put("items/old", {"count": 5})
    assert memory.collection(Item).increment("old", stock=1).stock == 6


def test_related_documents_by_defaults_and_short_keys(db: pynori.Database) -> None:
    @dataclass
    class Order:
        job: str | int = "jobs/1"

    db.collection(Job).put_many([{"id": 1, "priority": 1}, {"id": 2, "priority": 2}], id="id")
    for number, order in enumerate([{}, {"job": "2"}, {"job": 2}, {"job": "jobs/3"}, {"job": "3"}]):
        db.put(f"orders/{number}", order)
    orders = db.collection(Order)
    P, ordered = orders.fields, orders.where()
    page = ordered.include(P.job, of=Job).all()
    related = {id: page.related(Job, order.job) for id, order in zip(page.ids, page, strict=True)}
    assert [related[id] for id in sorted(related)] == [Job(1), Job(2), Job(2), None, None]
    for results, key in ((ordered.all(), "jobs/1"), (ordered.include(P.job).all(), "2")):
        with pytest.raises(errors.InvalidArgument, match="not included"):
            results.related(Job, key)


def test_a_total_is_counted_outside_the_event_loop(memory: pynori.Database, monkeypatch: pytest.MonkeyPatch) -> None:
    @dataclass
    class File:
        name: str

    memory.collection(File).put_many([File("a.pdf")] * 3)
    files = pynori.AsyncDatabase(memory).collection(File)
    selection = files.where(files.fields.name.endswith(".pdf")).limit(1)
    monkeypatch.setattr(limits, "BY_QUERY_BATCH", 2)

    async def read() -> None:
        first, unused = await selection.all(), await selection.all()  # nothing has needed a total so far
        with pytest.warns(RuntimeWarning, match="blocks the event loop"):
            assert unused.total == 3
        later, selected = await selection.all(), await selection.select(files.fields.name)
        memory.close()
        assert first.total == later.total == later.of(dict).total == selected.total == 3

    asyncio.run(read())


def test_a_unique_field_sees_defaults(db: pynori.Database) -> None:
    @dataclass
    class User:
        email: str
        shop: int = 0

    for name in ("ada", "bob"):
        db.put(f"users/{name}", {"email": name})
    users = db.collection(User, unique=[("email", "shop")])
    others = users.put_many([User("eve"), User("ada", 1)])
    for write in (
        lambda: users.put(User("ada")),
        lambda: users.update(others[1], shop=0),
        lambda: users.increment(others[1], shop=-1),
        lambda: users.update("ada", email="bob"),
        lambda: users.update("ada", email="eve"),
    ):
        with pytest.raises(errors.DuplicateValue):
            write()
    assert users.upsert(User("bob"), on=("email", "shop")) == "users/bob" and users.update("ada", email="a").shop == 0


def test_a_write_compares_a_list_with_an_item_as_python_does(db: pynori.Database) -> None:
    rows = db.collection("Rows")
    P, ids = rows.fields, rows.put_many({"tags": tags} for tags in (["keep", "x"], ["x"], "keep", "x", [5]))
    assert rows.where(P.tags != "keep").count() == 4
    for condition in (P.tags != "keep", ~P.tags.is_in(["keep", "y"]), ~(P.tags > 3)):
        mark, matches = str(condition), rows.where(condition).all().ids
        assert ids[0] in matches and rows.where(condition).update(seen=mark) == len(matches)
        assert sorted(rows.where(P.seen == mark).all().ids) == sorted(matches)
    assert rows.where(P.tags != "keep", ~P.tags.contains("keep")).delete() == 3
    assert sorted(rows.query().ids) == [ids[0], ids[2]]
    assert rows.where(P.tags != "keep").delete() == 1 and rows.query().ids == [ids[2]]


def test_an_update_of_many_treats_each_as_the_first(memory: pynori.Database) -> None:
    jobs = memory.collection(Job)
    for name, more in (("a", {}), ("b", {"tries": 2}), ("c", {"extra": 0.5}), ("d", {"tags": 5})):
        memory.put(f"jobs/{name}", {"priority": 1, **more})
    J, version = jobs.fields, memory.get("jobs/b").change_vector
    with pytest.raises(errors.DocumentDoesNotFit, match="jobs/d"):
        jobs.where(J.priority == 1).update(tries=2)
    jobs.delete("d")
    assert jobs.where(J.priority == 1).update(tries=2) == 3 and memory.get("jobs/b").change_vector == version
    assert memory.get("jobs/c") == {"priority": 1, "extra": 0.5, "tries": 2}


def test_a_class_does_not_take_a_sibling_that_has_all_its_fields(db: pynori.Database) -> None:
    class User(pydantic.BaseModel):
        name: str

    class StoredUser(User):
        password: str

    class PublicUser(User):
        pass

    class Admin(User):
        level: int = 1

    key = db.collection(User, subclasses=[StoredUser]).put(StoredUser(name="Ada", password="secret"))
    public, admins = db.collection(PublicUser, "Users"), db.collection(Admin, "Users")
    named = public.where(public.fields.name == "Ada")
    for call in (lambda: public.get(key), lambda: list(public), named.count, named.delete, lambda: public.delete(key)):
        with pytest.raises(errors.DocumentDoesNotFit, match=r"Results\.of"):
            call()
    assert db.collection(User).where().all().of(PublicUser) == [PublicUser(name="Ada")]
    assert admins.where().count() == 0
    public.put(PublicUser(name="Ada"))
    assert named.count() == named.update(name="Bob") == public.where().delete() == 1
    assert list(db.collection(User)) == [StoredUser(name="Ada", password="secret")]
    with pytest.raises(errors.DocumentDoesNotFit, match="StoredUser"):
        admins.get(key)


def test_a_total_outlives_its_database(memory: pynori.Database, monkeypatch: pytest.MonkeyPatch) -> None:
    files = memory.collection("Files")
    files.put_many([{"name": "a.pdf"}] * 3 + [{"name": "b" * 2_000}])  # too long for the index to rule out
    monkeypatch.setattr(limits, "BY_QUERY_BATCH", 2)
    monkeypatch.setattr("pynori.api.connected.CANDIDATES_COUNTED_AT_CLOSE_MAX", 5)
    pages = [files.where(files.fields.name.endswith(".pdf")).limit(1).all() for _ in range(2)]
    memory.close()
    totals = []
    for page in pages:
        with contextlib.suppress(pynori.errors.DatabaseClosed):
            totals.append(page.total)
    assert totals == [3]


def test_two_programs_turn_on_revisions_at_once(db: pynori.Database, monkeypatch: pytest.MonkeyPatch) -> None:
    db.collection("Cats").keep_revisions(5)
    monkeypatch.setattr(db.backend.operations, "configuration", lambda field: None)  # read before the other's change
    db.collection("Dogs").keep_revisions(5)
    for pets in map(db.collection, ("Cats", "Dogs")):
        assert len(pets.revisions(pets.put({}))) == 1


def test_closing_stops_counting_at_the_first_failure(memory: pynori.Database, monkeypatch: pytest.MonkeyPatch) -> None:
    files, calls = memory.collection("Files"), []
    files.put_many([{"name": "a.pdf"}] * 3 + [{"name": "b" * 2_000}])
    monkeypatch.setattr(limits, "BY_QUERY_BATCH", 2)
    pages = [files.where(files.fields.name.endswith(".pdf")).limit(1).all() for _ in range(3)]

    def fail(matching: object) -> int:
        calls.append(matching)
        raise errors.TimeoutExpired("the server is down")

    monkeypatch.setattr("pynori.api.querying.matching.Matching.count", fail)
    memory.close()
    assert (len(pages), len(calls)) == (3, 1)


def test_a_database_closes_after_a_scan_was_collected_in_a_cycle() -> None:
    db = pynori.open("mem://")
    db.put("rows/1", {})
    gc.collect()
    cycle: list[object] = [db.collection("Rows").scan()]
    cycle.append(cycle)
    del cycle
    gc.collect()
    closing = threading.Thread(target=db.close, daemon=True)
    closing.start()
    closing.join(60)
    assert not closing.is_alive()


def test_a_delete_through_a_subclass_spares_the_base_objects_of_a_union(db):
    @dataclass
    class Visitor:
        name: str

    @dataclass
    class Guest(Visitor):
        nights: int = 1

    visitors = db.collection(Visitor | Guest, "Visitors")
    visitors.put_many([Guest("bob"), Visitor("ada")])
    assert db.collection(Guest, "Visitors").where().delete() == 1
    assert list(visitors) == [Visitor("ada")]


def test_duplicates_count_a_missing_field_as_its_default(db):
    @dataclass
    class Shelf:
        label: str = "a"

    ids = db.collection("Shelves").put_many([{"label": "a"}, {}, {"label": "b"}])
    (duplicates,) = db.collection(Shelf, "Shelves").duplicates(on="label")
    assert duplicates.ids == ids[:2]
    with pytest.raises(errors.DuplicateValue, match="cannot be declared"):
        db.collection(Shelf, "Shelves", unique=["label"])


def test_a_case_insensitive_rule_covers_a_default_that_the_class_omits(db):
    class Clerk(msgspec.Struct, omit_defaults=True):
        name: str
        tenant: int = 0

    clerks = db.collection(Clerk, unique=[pynori.Unique("tenant", "name", ignore_case=True)])
    first, second = clerks.put_many([Clerk("ada"), Clerk("ada", 1)])
    for write in (
        lambda: clerks.put(Clerk("Ada")),
        lambda: clerks.put_many([Clerk("bob"), Clerk("Bob")]),
        lambda: clerks.update(second, lambda clerk: Clerk("ada")),
        lambda: clerks.update(second, tenant=0),
        lambda: db.update(second, tenant=0),
        lambda: db.transaction(lambda session: session.put(Clerk("ada"))),
    ):
        with pytest.raises(pynori.errors.DuplicateValue):
            write()
    assert clerks.upsert(Clerk("ADA"), on=("tenant", "name")) == first
    assert db.get(first) == {"name": "ADA"}


class Desk(msgspec.Struct, omit_defaults=True):
    name: str
    floor: int = 0


@pytest.mark.parametrize(("name", "ids"), [("a", ["desks/2", "desks/1"]), ("b", ["desks/", "desks/"])])
def test_one_batch_cannot_store_an_omitted_default_twice(db, name, ids):
    db.collection(Desk, unique=[("floor", "name")]).put(Desk("a"), id="desks/1")
    batch = db.batch()
    for id in ids:
        batch.put(id, {"name": name, "@metadata": {"@collection": "Desks"}})
    with pytest.raises(pynori.errors.DuplicateValue):
        batch.commit()


def test_a_missing_default_equals_the_same_instant_in_another_zone(db):
    noon = datetime.fromisoformat("2030-01-01T12:00:00+00:00")

    @dataclass
    class Slot:
        at: datetime = noon

    db.collection("Slots").put({})
    with pytest.raises(pynori.errors.DuplicateValue):
        db.collection(Slot, unique=["at"]).put(Slot(datetime.fromisoformat("2030-01-01T14:00:00+02:00")))


@pytest.mark.parametrize(
    "field",
    [
        (Decimal, pydantic.Field("1.5", validate_default=True)),
        (timedelta, timedelta(hours=1)),
        (Annotated[int, pydantic.PlainSerializer(str)], 5),
    ],
    ids=["validated", "duration", "serialized"],
)
def test_a_missing_default_counts_as_pydantic_converts_it(db, field):
    kind = pydantic.create_model("Fee", amount=field)
    db.collection("Fees").put({})
    duplicate = db.collection(kind).put(kind())
    assert len(db.collection(kind).duplicates(on="amount")) == 1
    db.delete(duplicate)
    fees = db.collection(kind, unique=["amount"])
    fees.put(kind(amount=2))
    with pytest.raises(pynori.errors.DuplicateValue):
        fees.put(kind())


def test_the_declared_default_counts_also_where_an_object_would_get_another(memory):
    class Size(Enum):
        SMALL = "s"

    class Box(pydantic.BaseModel, use_enum_values=True):
        size: Size = Size.SMALL

    class Crate(Box):
        size: Size | None = None

    memory.collection("Boxes").put({})
    boxes = memory.collection(Box, "Boxes", unique=["size"])
    for kind in (Box, Crate):
        with pytest.raises(pynori.errors.DuplicateValue):
            boxes.put(kind(size=Size.SMALL))


def test_the_check_of_a_default_does_not_advance_a_counter_of_the_class(memory):
    numbers = iter(range(1, 100))

    @dataclass
    class Invoice:
        number: int = 0

        def __post_init__(self):
            self.number = self.number or next(numbers)

    invoices = memory.collection(Invoice, unique=["number"])
    assert [invoices[invoices.put(Invoice())].number for _ in range(3)] == [1, 2, 3]


def test_a_default_that_a_validator_method_converts_is_not_missed(memory):
    class Tag(pydantic.BaseModel, validate_default=True):
        name: str = "Main"

        @pydantic.field_validator("name")
        @classmethod
        def lower(cls, name):
            return name.lower()

    key = memory.collection("Tags").put({})
    with pytest.raises(errors.InvalidArgument, match="computes another value"):
        memory.collection(Tag, unique=["name"])
    memory.collection(Tag).put(memory.collection(Tag)[key], id=key)
    tags = memory.collection(Tag, unique=["name"])
    tags.put(Tag(name="other"))
    with pytest.raises(errors.DuplicateValue):
        tags.put(Tag())


@pytest.mark.parametrize(("kind", "prefix"), [(pydantic.HttpUrl, "http://a.example/"), (IPv4Address, "192.0.2.")])
def test_an_address_beside_a_default_raises_no_type_error(memory, kind, prefix):
    host = pydantic.create_model("Host", address=(kind, ...), port=(int, 80))
    memory.collection("Hosts").put({"address": prefix + "1"})
    hosts = memory.collection(host, unique=[("address", "port")])
    hosts.put(host(address=prefix + "2"))
    with pytest.raises(errors.DuplicateValue):
        hosts.put(host(address=prefix + "1"))


def test_duplicates_gives_no_document_the_default_of_another_class(memory):
    @dataclass
    class Door:
        key: str = "a"

    @dataclass
    class Wall:
        height: int

    parts = memory.collection(Door | Wall, "Parts", unique=["key"])
    parts.put_many([Wall(1), Wall(2), Door()])
    assert parts.duplicates() == []
