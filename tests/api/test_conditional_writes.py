"""Expressions mean the same wherever they are used, and writes by condition reach exactly their matches."""

import enum
import pickle
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import UTC, date, datetime
from typing import Any
from uuid import UUID

import msgspec
import pydantic
import pytest
from pydantic.alias_generators import to_camel

import pynori
from pynori import errors, limits
from pynori.api.querying.matching import Matching
from pynori.client.cache import Cache
from tests.api.rivals import interrupt_edits


def test_an_order_is_refused_outside_order_by(memory: pynori.Database) -> None:
    users = memory.collection("Users")
    key, P = users.put({"name": "Admin", "n": 5}), users.fields
    for field in (-P.name, P.name.ignoring_case()):
        for use in (
            lambda field: field != "admin",
            lambda field: field > "a",
            lambda field: field.is_in(["a"]),
            lambda field: field.startswith("a"),
            lambda field: field.contains("a"),
            lambda field: field.first,
            users.where().sum,
            users.where().group_by,
            users.where().select,
        ):
            with pytest.raises(errors.InvalidArgument, match="order_by"):
                use(field)
    assert users.update(key, n=-P.n)["n"] == -5 and users.where().order_by((-P.name).ignoring_case()).first()


class State(enum.Enum):
    NEW = "new"
    DONE = "done"


class Ticket(pydantic.BaseModel, use_enum_values=True):
    state: State = State.NEW
    past: list[State] = []


@pytest.mark.parametrize("new", [State.NEW, "new"])
def test_a_model_that_holds_the_values_of_an_enumeration(memory: pynori.Database, new: Any) -> None:
    memory.collection("Tickets").put_many([{"state": "new", "past": ["new", "done"]}, {"state": "done"}, {}])
    tickets = memory.collection(Ticket)
    P = tickets.fields
    selection = tickets.where(P.state == new)
    assert selection.count() == len(selection.all()) == 2 and tickets.where(P.state < new).count() == 1
    assert tickets.where(P.past.contains(new)).claim(past=P.past.removing(new)).past == ["done"]
    assert tickets.where(P.state != new).delete() == 1
    with pytest.raises(errors.InvalidArgument):
        tickets.where(P.state == "old")


@dataclass
class Grid:
    names: list[str]
    cells: list[tuple[int, int]]


def test_removing_undoes_appending(memory: pynori.Database) -> None:
    rooms, grids = memory.collection("Rooms"), memory.collection(Grid)
    key, P, G = rooms.put({"free": ["x"]}), rooms.fields, grids.fields
    for item in (date(2026, 1, 1), datetime(2026, 1, 1, 12, tzinfo=UTC), (1, 2), UUID(int=1), State.NEW):
        assert len(rooms.update(key, free=P.free.appending(item))["free"]) == 2
        assert rooms.update(key, free=P.free.removing(item))["free"] == ["x"]
    assert grids.update(grids.put(Grid([], [(1, 2), (3, 4)])), cells=G.cells.removing([1, 2])).cells == [(3, 4)]
    with pytest.raises(errors.InvalidArgument, match="separate arguments"):
        G.names.removing(["a", "b"])


class Camel(pydantic.BaseModel, alias_generator=to_camel, populate_by_name=True):
    pass


class Line(Camel):
    part_name: str


class Order(Camel):
    in_stock: int
    tenant: UUID
    order_lines: list[Line]
    link: pydantic.HttpUrl = pydantic.HttpUrl("https://example.org/a")


def test_the_fields_of_dicts_are_translated_for_a_class(memory: pynori.Database) -> None:
    orders, D = memory.collection(Order), memory.collection("Orders").fields
    key = orders.put(Order(in_stock=50, tenant=UUID(int=1), order_lines=[Line(part_name="a")]))
    assert orders.where(D.inStock > 0).update(in_stock=D.inStock - 1) == 1 and orders[key].in_stock == 49
    assert orders.where(~D.orderLines.any(lambda line: line.partName == "a")).delete() == 0
    assert orders.where((D.tenant != UUID(int=1)) | (D.orderLines.partName != "a")).delete() == 0
    assert orders.where(orders.fields.link != pydantic.AnyUrl("https://example.org/a")).delete() == 0
    with pytest.raises(errors.UnknownField):
        orders.update(key, in_stock=D.quantity - 1)


def test_a_write_takes_an_item_in_the_place_of_a_list_as_a_read_does(memory: pynori.Database) -> None:
    notes = memory.collection("Notes")
    notes.put_many([{"tags": "keep", "lines": [{"tag": "keep"}]}, {"tags": ["old"]}])
    P = notes.fields
    for field in (P.tags, P.lines.tag):
        assert notes.where(~field.contains("keep")).count() == notes.where(~field.contains("keep")).update(n=1) == 2
    assert notes.where(~P.tags.contains("keep"), P.tags != "keep").delete() == 1
    assert notes.where(~P.tags.contains("keep") | (P.tags == "keep")).delete() == 1


def test_a_sentence_with_a_dot_is_a_key(memory: pynori.Database) -> None:
    rows = memory.collection("Rows")
    changed = rows.update(rows.put({}), {"No. of items": 3, "v1.": 1, rows.fields["a.b"]: 2})
    assert changed == {"No. of items": 3, "v1.": 1, "a.b": 2}


def test_large_documents_are_written_in_several_transactions(memory: pynori.Database) -> None:
    rows, text = memory.collection("Rows"), "x" * 2_000_000
    rows.put_many({"k": 1} for _ in range(40))
    assert rows.where(rows.fields.k == 1).update(text=text) == 40
    assert rows.migrate(lambda row: row.update(k=2), name="two") == 40


def test_a_write_takes_no_candidates_from_the_cache(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Cache, "_watch", lambda self: True)  # the news of a change is late
    with pynori.open(url, cache="aggressive") as first, pynori.open(url) as second:
        rows = first.collection("Rows")
        matches = rows.where(rows.fields.k == 1)
        for write in (lambda: matches.update(k=2), matches.delete, lambda: matches.claim(k=2)):
            assert not write()
            second.collection("Rows").put({"k": 1})
            assert write()


def test_a_projection_is_of_a_version_that_matches(memory: pynori.Database, monkeypatch: pytest.MonkeyPatch) -> None:
    files = memory.collection("Files")
    renamed, touched = files.put_many([{"name": "a.pdf"}, {"name": "b.pdf"}])
    changes, ask = [(renamed, "a.txt"), (touched, "c.pdf")], Matching.ask

    def ask_after_changes(self: Any, lookup: Any) -> Any:
        while "select name" in lookup.results and changes:
            key, name = changes.pop()
            files.update(key, name=name)
        return ask(self, lookup)

    monkeypatch.setattr(Matching, "ask", ask_after_changes)
    assert files.where(files.fields.name.endswith(".pdf")).select(files.fields.name) == [{"name": "c.pdf"}]


@pytest.fixture(params=["writer", "client"])
def rival_write(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> list[Callable[[], object]]:
    """A write that is put into this list happens once, right after a write by condition has found its matches."""
    writes: list[Callable[[], object]] = []
    if request.param == "writer":
        interrupt_edits(monkeypatch, writes)
    else:
        monkeypatch.setattr("pynori.api.edits.are_possible", lambda database: False)
    load = Matching.load

    def load_before_rival(self: Any, ids: Any) -> Any:
        rows = load(self, ids)
        if writes:
            writes.pop()()
        return rows

    monkeypatch.setattr(Matching, "load", load_before_rival)
    return writes


def test_a_document_that_needed_no_update_gets_it_after_a_rival_write(db: pynori.Database, rival_write: Any) -> None:
    tasks = db.collection("Tasks")
    already_done, still_open = tasks.put_many([{"team": "a", "done": True}, {"team": "a", "done": False}])
    rival_write.append(lambda: tasks.update(already_done, done=False))

    assert tasks.where(tasks.fields.team == "a").update(done=True) == 2

    assert not rival_write
    assert (tasks[already_done]["done"], tasks[still_open]["done"]) == (True, True)


def test_a_claim_that_changes_nothing_does_not_return_a_deleted_document(db: pynori.Database, rival_write: Any) -> None:
    tasks = db.collection("Tasks")
    key = tasks.put({"team": "a", "owner": "me"})
    rival_write.append(lambda: tasks.delete(key))

    assert tasks.where(tasks.fields.team == "a").claim(owner="me") is None
    assert not rival_write


READS: list[Callable[[Any, Any], Any]] = [
    lambda db, rows: rows["rows/1"]["n"],
    lambda db, rows: rows.get_many([1])[0]["n"],
    lambda db, rows: rows.query("n >= 0")[0]["n"],
    lambda db, rows: rows.where().first()["n"],
    lambda db, rows: rows.where().all()[0]["n"],
    lambda db, rows: rows.where().select(rows.fields.n)[0]["n"],
    lambda db, rows: 10 * ("rows/2" in rows),
    lambda db, rows: db.get("rows/1")["n"],
    lambda db, rows: db.session().get("Rows", 1)["n"],
]


@pytest.mark.parametrize("read", READS)
def test_a_transaction_guards_reads_past_its_session(memory: pynori.Database, read: Any) -> None:
    rows, results = memory.collection("Rows"), []
    rows.put({"n": 0}, id=1)

    def change() -> None:
        rows.update(1, n=10)
        memory.put("rows/2", {"n": None})

    def copy(session: pynori.Session) -> None:
        results.append(read(memory, rows))
        if len(results) == 1:
            with ThreadPoolExecutor(1) as pool:
                pool.submit(change).result()
        session.put({"n": results[-1]}, id="copies/1")

    memory.transaction(copy)
    assert results == [0, 10]


@pytest.mark.parametrize("is_nested", [False, True])
def test_a_transaction_that_conflicts_with_itself_ends_early(url: str, is_nested: bool) -> None:
    with pynori.open(url) as db, pynori.open(url) as second:
        db.put("rows/1", {"n": 0})

        def add(session: pynori.Session) -> None:
            session.get("Rows", 1)["n"] += 1

        def read_and_add(session: pynori.Session) -> None:
            session.get("Rows", 1)
            if is_nested:
                db.transaction(add)
            else:
                second.collection("Rows").increment(1, n=1)

        with pytest.raises(errors.ConcurrencyError) as conflict:
            db.transaction(read_and_add)
        assert "past its session" in conflict.value.__notes__[0] and db.get("rows/1") == {"n": 10}


def test_no_worker_gets_past_the_condition_of_a_subscription(db: pynori.Database) -> None:
    rows = db.collection("Rows")
    rows.put_many([{"n": 1}, {"n": 9}])
    for _ in db.subscribe("large", rows, "n > 3", timeout=0):
        with pytest.raises(errors.SubscriptionInUse):
            db.subscribe("large", rows, rows.fields.n > 3)
    assert [row for batch in db.subscribe("small", rows, rows.fields.n < 3, timeout=0) for row in batch] == [{"n": 1}]
    with pytest.raises(errors.InvalidArgument, match="field expression"):
        db.subscribe("small")


@dataclass
class Person:
    name: str


@dataclass
class StoredPerson(Person):
    password: str


@dataclass
class ShownPerson(Person):
    pass


def test_results_are_converted_and_copied(memory: pynori.Database, monkeypatch: pytest.MonkeyPatch) -> None:
    people, rows = memory.collection(Person, subclasses=[StoredPerson]), memory.collection("People")
    people.put_many([StoredPerson("Ada", "secret")] * 3)
    assert people.where().limit(1).all().of(ShownPerson) == [ShownPerson("Ada")]
    monkeypatch.setattr(limits, "BY_QUERY_BATCH", 2)
    assert pickle.loads(pickle.dumps(rows.where(rows.fields.name.endswith("a")).limit(1).all())).total == 3


def test_a_missing_key_of_a_typed_mapping_is_none(memory: pynori.Database) -> None:
    @dataclass
    class Shelf:
        counts: dict[str, int]

    shelves = memory.collection(Shelf)
    shelves.put_many([Shelf({}), Shelf({"tea": 1}), Shelf({"rice": 1})])
    tea = shelves.fields.counts["tea"]
    assert [shelves.where(condition).count() for condition in (tea == None, tea != None)] == [2, 1]  # noqa: E711
    assert shelves.where(tea != None).claim({tea: -(tea + 1)}) == Shelf({"tea": -2})  # noqa: E711


class Label(pydantic.BaseModel, alias_generator=to_camel, populate_by_name=True):
    long_name: str


class Parcel(pydantic.BaseModel):
    label: Label


def test_aliases_of_a_model_within_a_model(memory: pynori.Database) -> None:
    mail = memory.collection(Parcel)
    mail.put_many(Parcel(label=Label(long_name=name)) for name in "bac")
    name = mail.fields.label.long_name
    assert [mail.where(condition).count() for condition in (name == "a", name != "a")] == [1, 2]
    assert mail.where().order_by(name).claim({name: name + "z"}) == Parcel(label=Label(long_name="az"))


def test_names_of_rql_keep_their_meaning_in_dicts(db: pynori.Database) -> None:
    carts = db.collection("Carts")
    P = carts.fields
    carts.put({"owner": {"name": "ada"}, "lines": [{"sku": "tea"}]}, id="carts/1")
    carts.put({"owner": {"name": "bob"}, "lines": []}, id="carts/2", ttl=1_000)
    carts.put({"owner.name": "ada", "lines": [{"Count": 1}, {"sku": "tea"}]}, id="carts/3")
    carts.put({"lines": [{"sku": "tea"}]}, id="carts/4")
    for condition, numbers in (
        (P["owner.name"] == "ada", "13"),
        (P["owner.name"] == None, "4"),  # noqa: E711
        (P["owner.name"] > "b", "2"),
        (P["lines[].sku"] == "tea", "134"),
        (P["lines[0].sku"] == "tea", "14"),
        (P["lines.sku"] == "tea", "134"),
        (P.lines.Count == 1, "134"),
        (P.lines.Length == 0, "2"),
        (P["id()"] == "carts/1", "1"),
        (P["@metadata"]["@expires"] == None, "134"),  # noqa: E711
        (P["@metadata"]["@last-modified"] > datetime(2020, 1, 1), "1234"),
    ):
        for selection, expected in (
            (carts.where(condition), {*numbers}),
            (carts.where(~condition), {*"1234"} - {*numbers}),
        ):
            assert {id[-1] for id in selection.all().ids} == expected, selection
            assert selection.count() == len(expected), selection
    assert [cart.id[-1] for cart in carts.where().order_by(-P["owner.name"]).limit(1)] == ["2"]
    assert carts.where(P["owner.name"] != "ada").delete() == 2


def test_a_comparison_with_unset_is_refused(memory: pynori.Database) -> None:
    class Note(msgspec.Struct):
        deleted_at: int | msgspec.UnsetType = msgspec.UNSET

    notes = memory.collection(Note)
    notes.put_many([Note(), Note(1)])
    with pytest.raises(errors.InvalidArgument, match="compares as None"):
        notes.where(notes.fields.deleted_at != msgspec.UNSET)
    assert notes.where(notes.fields.deleted_at != None).delete() == 1  # noqa: E711


def test_rql_cannot_judge_an_object_with_unsaved_changes(memory: pynori.Database) -> None:
    memory.collection("Jobs").put_many([{"worker": "none"}] * 2)
    with memory.session() as session:
        waiting = session.where("Jobs", "worker = 'none'")
        waiting.claim(worker="a")
        with pytest.raises(errors.InvalidArgument, match="unsaved changes"):
            waiting.claim(worker="b")
    assert sorted(job["worker"] for job in memory.collection("Jobs")) == ["a", "none"]


def test_a_string_has_the_properties_of_rql(db: pynori.Database) -> None:
    people = db.collection("People")
    P = people.fields
    for name, born, late in (("ada", "2020-05-01T00:00:00", "-1.00:00:00"), ("robert", "1999-01-01T00:00:00", None)):
        people.put({"name": name, "born": born, "late": late, "stays": [{"from": born[:10]}], "names": [name]})
    for condition in (
        P.born.Year == 2020,
        P["born.Year"] > 2000,
        P.born.Date.Year == 2020,
        P.name.Length == 3,
        P.names.any(lambda name: name.Length == 3),
        P.late.Days == -1,
        P.stays["from"].Month == 5,
        P.stays.any(lambda stay: stay["from"].Year == 2020),
    ):
        assert [person["name"] for person in people.where(condition)] == ["ada"], condition
        assert [person["name"] for person in people.where(~condition)] == ["robert"], condition
        assert people.where(~condition).update(seen=True) == 1
    assert people.where().group_by(P.born.Year, n=pynori.Count())[0] == {"born.Year": 1999, "n": 1}
    assert people.where().order_by(P.born.Year).claim(year=P.born.Year)["year"] == 1999
    assert people.where().order_by(P.name.Length).offset(1).delete() == 1
    assert [person["name"] for person in people] == ["ada"]


def test_a_write_takes_a_name_like_count_for_a_key(memory: pynori.Database) -> None:
    people = memory.collection("People")
    P = people.fields
    people.put({"name": "ada", "options": {"a": 1}, "marks": [5], "stock": {"value": 2}, "stays": [{"nights": 2}]})
    for condition in (P.options.count != 1, ~(P.options.Count > 0), P.marks.count != 1, P["name.length"] != 3):
        assert people.where(condition).count() == people.where(condition).update(seen=True) == 1
    assert people.where(P.options.count != 5).update(seen=True) == 1
    assert people.where(P.options.count == None).update({P.options.count: 0}) == 1  # noqa: E711
    with pytest.raises(errors.InvalidArgument, match="new key or a field"):
        people.where().update({P["stock.value"]: P["stock.value"] - 1})
    with pytest.raises(errors.InvalidArgument, match="each part"):
        people.where().group_by(P["stock.value"], marks=pynori.Sum(P.marks))
    sizes = people.where().group_by(P.marks.Count, marks=pynori.Sum(P.marks.Count))
    assert sizes == [{"marks.Count": 1, "marks": 1}]
    assert people.where().group_by(P.stays.Count, nights=pynori.Sum(P.stays.nights)) == [
        {"stays.Count": 1, "nights": 2}
    ]
    assert people.where(P.stock.value != 1, P.marks.Count != 2, P.options.date == None).delete() == 1  # noqa: E711


def test_a_delete_of_a_page_sorts_as_a_read_does(memory: pynori.Database) -> None:
    backups = memory.collection("Backups")
    P = backups.fields
    backups.put_many({"at": at, "files": {}} for at in ("2026-05-01T18:00:00+09:00", "2026-05-01T12:00:00Z"))
    assert [backup["at"] for backup in backups.where().order_by(-P.at).offset(1)] == ["2026-05-01T12:00:00Z"]
    assert backups.where().order_by(-P.at).offset(1).delete() == 1
    assert [backup["at"] for backup in backups] == ["2026-05-01T18:00:00+09:00"]


def test_the_offset_of_a_write_in_a_session_skips_only_what_is_left(memory: pynori.Database) -> None:
    scores = memory.collection("Scores")
    P = scores.fields
    scores.put_many({"n": n} for n in range(5))
    with memory.session() as session:
        assert session.where("Scores", P.n >= 3).delete() == 2
        assert session.where("Scores").order_by(-P.n).offset(2).delete() == 1
    assert sorted(score["n"] for score in scores) == [1, 2]


def test_a_computed_value_is_not_taken_for_a_plain_one(memory: pynori.Database) -> None:
    scores = memory.collection("Scores")
    id = scores.put({"n": 7})
    rest = scores.fields.n - 7
    with pytest.raises(TypeError, match="pass a function"):
        bool(rest)
    for condition in (rest == 0, rest != 0):
        with pytest.raises(TypeError, match="no truth value"):
            bool(condition)
        with pytest.raises(errors.InvalidArgument):
            scores.update(id, done=condition)
        with pytest.raises(errors.InvalidArgument):
            scores.where().update(n=rest, done=condition)
    assert scores[id] == {"n": 7}


def test_a_negated_path_with_brackets_does_not_delete_every_document(db: pynori.Database) -> None:
    carts = db.collection("Carts")
    sku = carts.fields["lines[].sku"]
    carts.put({"lines": [{"sku": "rice"}, {"sku": "tea"}]}, id=1)
    carts.put({"lines[].sku": "tea", "lines": [{"sku": "rice"}]}, id=2)
    carts.put({"lines[]": {"sku": "tea"}}, id=3)
    carts.put({"lines": [{"sku": "rice"}]}, id=4)
    assert [carts.where(sku == "tea").count() for _ in range(5)] == [3] * 5
    assert carts.where(~(sku == "tea")).delete() == 1
    assert sorted(cart.id for cart in carts) == ["carts/1", "carts/2", "carts/3"]
