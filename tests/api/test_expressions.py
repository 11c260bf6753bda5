"""Field expressions agree with Python for classes of every kind, and leave the work to the index."""

from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import datetime, time, timedelta
from typing import Any, Literal

import msgspec
import numpy
import pyarrow
import pydantic
import pytest

import pynori
from pynori import errors
from pynori.api.querying import matching
from tests.api import differential


@pytest.mark.parametrize(("place", "cases"), [("memory", 1_500), ("server", 200)])
def test_generated_conditions_agree_with_python(place: str, cases: int, request: pytest.FixtureRequest) -> None:
    with pynori.open("mem://" if place == "memory" else request.getfixturevalue("url")) as db:
        assert differential.run(db, cases, seed=cases) == cases


def test_untyped_values_compare_as_in_python(memory: pynori.Database) -> None:
    rows = memory.collection("Rows")
    values = [1000, "1e3", True, "True", [], [1000], None, "2026-01-01", "2026-01-01T00:00:00Z", "x" * 1_000 + ".pdf"]
    ids, P = rows.put_many({"v": value} for value in values), rows.fields
    for value in (value for value in values if not isinstance(value, list)):
        assert rows.where(P.v == value).all() == [{"v": value}] and rows.where(P.v != value).count() == 9
    assert rows.where(P.v.endswith(".pdf")).all().ids == ids[-1:] == rows.where(P.id == ids[-1]).all().ids
    rows.put_many([{"v": "2026-03-01T10:00:00+02:00"}, {"v": "00:00:00"}])
    assert rows.where(P.v == 0).count() == rows.where(P.v == "0").count() == 0
    assert [rows.where(P.v.endswith(suffix)).count() for suffix in ("Z", "+02:00")] == [1, 1]


def test_classes_with_other_spellings(memory: pynori.Database) -> None:
    class Event(pydantic.BaseModel):
        model_config = pydantic.ConfigDict(ser_json_temporal="milliseconds")
        at: pydantic.AwareDatetime
        active: bool = pydantic.Field(True, validation_alias=pydantic.AliasChoices("active", "enabled"))
        rank: int = 5

    events, noon = memory.collection(Event), datetime.fromisoformat("2026-03-01T12:00:00Z")
    events.put_many(Event(at=noon + timedelta(hours=hours), rank=rank) for hours, rank in ((-1, 1), (8, 9)))
    memory.put("events/old", {"at": "2026-03-01 12:00:00Z", "enabled": False})
    P = events.fields
    assert [events.where(test).count() for test in (P.at < noon, P.at == noon, P.active == True)] == [1, 1, 2]  # noqa: E712
    assert [event.rank for event in events.where().order_by(P.rank).limit(3)] == [1, 5, 9]


def test_the_documents_of_another_class_are_left_alone(memory: pynori.Database) -> None:
    @dataclass
    class Cat:
        name: str

    @dataclass
    class Dog:
        name: str
        trained: bool = False

    @dataclass
    class Name:
        name: str

    class Fish(pydantic.BaseModel):
        kind: Literal["fish"] = "fish"
        fed: bool = False

    class Bird(pydantic.BaseModel):
        kind: Literal["bird"] = "bird"

    cat, _ = memory.collection(Cat | Dog, "Pets").put_many([Cat("Tom"), Dog("Rex")])
    dogs = memory.collection(Dog, "Pets")
    assert dogs.where().count() == 1 == dogs.where(dogs.fields.trained == False).delete()  # noqa: E712
    assert dogs.where().delete() == 0 and list(memory.collection(Name, "Pets")) == [Name("Tom")]
    with pytest.raises(errors.DocumentDoesNotFit, match="Cat"):
        dogs.get(cat)
    memory.collection(Fish | Bird, "Zoo").put(Fish())
    memory.collection(Bird, "Zoo").put(Bird())
    fishes = memory.collection(Fish, "Zoo")
    assert fishes.where(fishes.fields.fed == False).delete() == 1  # noqa: E712
    assert list(memory.collection(Fish | Bird, "Zoo")) == [Bird()]


class Job(pydantic.BaseModel):
    number: int
    name: str
    due: datetime
    state: str = "done"


@pytest.fixture
def reads(monkeypatch: pytest.MonkeyPatch) -> list[Any]:
    """The documents that selections have received."""
    rows: list[Any] = []
    create = matching.Row
    monkeypatch.setattr(matching, "Row", lambda *arguments: (rows.append(row := create(*arguments)), row)[1])
    return rows


def test_common_conditions_read_little_more_than_their_result(memory: pynori.Database, reads: list[Any]) -> None:
    start, count = datetime(2026, 1, 1), 2_000
    memory.collection(Job).put_many(
        Job(number=n, name=f"{'aB'[n % 2]}{n:04}", due=start + timedelta(days=n), state="done" if n else "new")
        for n in range(count)
    )
    for jobs in (memory.collection(Job), memory.collection("Jobs")):
        P, everything = jobs.fields, jobs.where()
        for selection, call, expected in (
            (jobs.where(P.state != "done"), pynori.Selection.count, 1),
            (jobs.where(P.number >= 10), pynori.Selection.count, count - 10),
            (jobs.where(P.due < start + timedelta(days=2), P.name.startswith("B")), pynori.Selection.count, 1),
            (everything.order_by(P.name).limit(2), lambda page: page.all().total, count),
            (everything.order_by(-P.due).limit(2), lambda page: len(list(page)), 2),
            (everything.order_by(P.name).offset(1_500).limit(2), lambda page: len(list(page)), 2),
            (jobs.where(P.name > "a1000").order_by(P.name), lambda rest: bool(rest.first()), True),
        ):
            reads.clear()
            assert call(selection) == expected and len(reads) < 80, selection
    jobs = memory.collection(Job)
    reads.clear()
    assert jobs.where().sum(jobs.fields.number) == sum(range(count)) and jobs.where().max(jobs.fields.name) == "a1998"
    assert len(reads) < 10


def test_a_server_without_case_sensitive_orders(memory: pynori.Database, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("pynori.rql.ast.Order.exact_path", None)
    rows = memory.collection("Older")
    rows.put_many({"name": name} for name in "aBc")
    with pytest.raises(errors.InvalidQuery):
        rows.query("order by exact(name)")
    first = rows.where().order_by(rows.fields.name).limit(2)
    assert first.all() == first.select(rows.fields.name) == [{"name": "B"}, {"name": "a"}]


def test_words_in_any_position_and_hooks(memory: pynori.Database) -> None:
    notes = memory.collection("Notes")
    ids = notes.put_many({"text": text, "tenant": n % 2} for n, text in enumerate(["red tea", "green tea", "red rice"]))
    P = notes.fields
    assert notes.where(~P.text.search("red") | (P.text == "red rice")).order_by(P.text).all().ids == ids[1:]
    memory.session_hooks.before_query.append(lambda event: event.where("tenant = $tenant", tenant=0))
    with memory.session() as session:
        assert (
            session.where(notes, P.text.search("tea")).delete() == 1
            and session.lazy_count(notes, P.tenant >= 0).value == 2
        )
    assert notes.where(P.text.search("tea")).update(tenant=P.tenant + 1) == 1 and notes[ids[1]]["tenant"] == 2


@dataclass
class Photo:
    text: str
    embedding: pynori.Vector[2]


def test_a_condition_only_filters_neighbours(memory: pynori.Database) -> None:
    photos = memory.collection(Photo)
    photos.put_many(
        [Photo("lock lock thread", [0, 1]), Photo("a lock and more words", [1, 0]), Photo("other", [1, 0.1])]
    )
    P = photos.fields
    for condition in (P.text.search("lock thread"), ~P.text.endswith("other")):
        assert [round(match.score, 2) for match in photos.nearest([1, 0], 2, where=condition)] == [1, 0]


class Clip(msgspec.Struct, frozen=True):
    text: str
    embedding: pynori.Vector[2]


class Song(pydantic.BaseModel):
    text: str
    embedding: pynori.Vector[2] | None


@pytest.mark.parametrize("kind", [Photo, Clip, Song])
def test_objects_with_vectors_can_be_compared(memory: pynori.Database, kind: Any) -> None:
    photos, photo = memory.collection(kind), kind(text="a", embedding=numpy.array([1, 2], numpy.float32))
    first, second = photos.put_many([photo, kind(text="a", embedding=[1, 3])])
    assert photos[first] == photos[first] == photo != photos[second] == kind(text="a", embedding=[1, 3])
    orjson = pytest.importorskip("orjson", reason="NOT CHECKED: orjson has no build for this Python")
    assert orjson.dumps(photos[first].embedding, option=orjson.OPT_SERIALIZE_NUMPY) == b"[1.0,2.0]"


@pytest.mark.parametrize("text", ["Kraftfahrzeughaftpflicht", "あいうえおかきくけこさしすせそた", "Donaudampfschiff"])
def test_a_long_word_is_not_taken_for_a_vector(text: str) -> None:
    with pynori.open("mem://", embed=lambda texts: [[len(text), 10] for text in texts]) as db:
        notes = db.collection("Notes")
        notes.put({"text": text})
        assert notes.nearest("tea", field=notes.fields.text)[0].value == {"text": text}


def test_pending_migrations_run_in_turn(memory: pynori.Database) -> None:
    @dataclass
    class Person:
        first: str
        age: int

    def split_name(person: pynori.Document) -> None:
        person["first"] = person.pop("name").split()[0]

    def add_age(person: pynori.Document) -> None:
        person.setdefault("age", 0)

    memory.collection("People").put_many([{"name": "Ada Lovelace"}, {"name": "Bob Kahn", "age": 9}])
    people = memory.collection(Person)
    assert [people.migrate(function) for function in (split_name, add_age, split_name)] == [2, 1, 0]
    assert sorted(person.age for person in people) == [0, 9]
    with pytest.warns(UserWarning, match="'add_age' has finished with other code"):
        assert people.migrate(split_name, name="add_age") == 0
    with pytest.raises(errors.DocumentDoesNotFit):
        people.migrate(lambda person: person.update(age="old"), name="break")


def test_a_unique_time_is_one_value_in_any_zone_unless_it_is_a_string(memory: pynori.Database) -> None:
    @dataclass
    class Slot:
        at: datetime

    spellings = ["2026-03-01T10:00:00+02:00", "2026-03-01T08:00:00Z"]
    assert len(memory.collection("Labels", unique=["at"]).put_many({"at": text} for text in spellings)) == 2
    with pytest.raises(errors.DuplicateValue):
        memory.collection(Slot, unique=["at"]).put_many({"at": text} for text in spellings)


def test_a_dotted_name_sets_a_nested_key_unless_it_is_a_column(memory: pynori.Database) -> None:
    rows = memory.collection("Rows")
    key = rows.put({"ship.city": "Ulm"})
    assert rows.update(key, {"a.b": 2, "ship.city": "Bern"}) == {"ship.city": "Bern", "a": {"b": 2}}
    with pytest.raises(errors.InvalidArgument, match=r"\$set"):
        rows.update(key, {"$set": {"a": 1}})


def test_repeated_queries_see_every_write(memory: pynori.Database) -> None:
    rows = memory.collection("Rows")
    for number in range(1, 6):
        rows.put({"kind": "a"})
        assert [len(rows.where(rows.fields.kind == "a").all()) for _ in range(4)] == [number] * 4


def test_unique_values_are_known_before_their_index_has_them(memory: pynori.Database) -> None:
    rows = memory.collection("Rows", unique=["code"])
    ids = [rows.put({"code": f"c{number}"}) for number in range(20)]
    memory.put("rows/", {"code": "numbered"})
    rows.update(ids[0], code="moved")
    rows.delete(ids[1])
    memory.backend.operations.change_matching(
        b'{"Query":"from Rows where id() = \'rows/3-A\' update { this.code = 7 }"}', True
    )
    for step in range(2):
        for code in (7, "c19", "moved", "numbered", "c5"):
            rows.put({"code": f"{code} {step}"})
            with pytest.raises(errors.DuplicateValue):
                memory.put("rows/", {"code": code})
        memory.delete_index("Unique/Rows/code")
        memory.collection("Rows", unique=["code"])
    assert all(rows.put({"code": code}) for code in ("c0", "c1", "c2"))


def test_many_vectors_are_stored_as_single_ones_are(memory: pynori.Database) -> None:
    photos, matrix = memory.collection(Photo), numpy.arange(6).reshape(3, 2) / 3
    column = pyarrow.FixedSizeListArray.from_arrays(matrix.ravel(), 2)
    single = [memory.get(photos.put(Photo("a", vector))) for vector in matrix]
    for rows in ([Photo("a", vector) for vector in matrix], pyarrow.table({"text": ["a"] * 3, "embedding": column})):
        assert list(map(memory.get, photos.put_many(rows))) == single
    for wrong in (Photo("a", [1, numpy.nan]), Photo("a", [1, 2, 3]), Photo(5, [1, 2]), Photo("a", ["1", "2"])):
        with pytest.raises(errors.InvalidArgument) as refusal:
            photos.put_many([Photo("a", [1, 2]), wrong])
        assert "row 2" in refusal.value.__notes__[0]


def test_a_key_named_count_is_not_a_size(memory: pynori.Database) -> None:
    rows = memory.collection("Rows")
    ids = rows.put_many(
        {"v": value} for value in ([{"count": 3}], [{"count": 0}] * 3, {"count": 4}, {"a": 1, "b": 2, "c": 3})
    )
    assert sorted(rows.where(rows.fields.v.count > 2).all().ids) == [ids[0], ids[2]]


def test_no_value_is_in_an_empty_list(memory: pynori.Database) -> None:
    @dataclass
    class Alarm:
        at: time | None

    alarms = memory.collection(Alarm)
    alarms.put_many([Alarm(None), Alarm(time(7))])
    nothing = alarms.fields.at.is_in([])
    assert alarms.where(nothing).count() == 0 and len(alarms.where(~nothing).all()) == 2


def test_a_selection_over_all_collections(memory: pynori.Database) -> None:
    ids = [memory.collection(name).put({"number": number}) for number, name in enumerate(("Cats", "Dogs", "Fish"))]
    everything = memory.collection("@all_docs")
    later = everything.where(everything.fields.number > 0)
    assert sorted(later.all().ids) == ids[1:] and later.update(seen=True) == 2
    assert memory.collection("Dogs")[ids[1]] == {"number": 1, "seen": True}


def test_a_session_with_a_hook_tests_its_unsaved_changes(memory: pynori.Database) -> None:
    jobs = memory.collection("Jobs")
    ids = jobs.put_many({"tenant": 1, "state": "new"} for _ in range(2))
    memory.session_hooks.before_query.append(lambda event: event.where("tenant = 1"))
    with memory.session() as session:
        queue = session.where(jobs, jobs.fields.state == "new")
        assert sorted(queue.claim(state="taken").id for _ in ids) == ids
        assert queue.delete() == 0


def test_mistakes_in_computed_values_are_refused(memory: pynori.Database) -> None:
    @dataclass
    class Line:
        sku: str

    @dataclass
    class Order:
        name: str
        lines: list[Line]

    orders = memory.collection(Order)
    P, key = orders.fields, orders.put(Order("a", [Line("tea"), Line("rice")]))
    with pytest.raises(TypeError, match="join its parts"):
        orders.update(key, name=f"{P.name}!")
    with pytest.raises(errors.InvalidArgument, match="Line"):
        orders.update(key, lines=P.lines.removing({"sku": "tea"}))
    assert orders.update(key, name=P.name + "!", lines=P.lines.removing(Line("tea"))) == Order("a!", [Line("rice")])


def test_a_unique_time_stays_taken_when_its_field_is_declared_again(memory: pynori.Database) -> None:
    @dataclass
    class Slot:
        at: datetime

    slots = memory.collection(Slot, unique=["at"])
    for hour in range(10, 14):
        slots.put({"at": f"2026-03-01T{hour}:00:00Z"})
    with pytest.raises(errors.DuplicateValue):
        memory.collection("Slots", unique=["at"]).put({"at": "2026-03-01T13:00:00Z"})


def test_every_update_stores_the_fields_that_the_class_derives(memory: pynori.Database) -> None:
    @dataclass
    class Box:
        side: int
        area: int = 0

        def __post_init__(self) -> None:
            self.area = self.side**2

    boxes = memory.collection(Box, unique=["area"])
    P, (key, _) = boxes.fields, boxes.put_many([Box(1), Box(9)])
    assert boxes.where(P.side == 1).update(side=P.side + 1) == 1 == boxes.where(P.area == 4).count()
    with memory.session() as session:
        box = session.get(Box, key)
        for box.side in (3, 2):
            session.save()
            assert memory.get(key)["area"] == box.side**2
    with pytest.raises(errors.DuplicateValue):
        boxes.update(key, side=P.side + 7)


def test_the_members_of_a_union_have_their_own_names_and_types(memory: pynori.Database, reads: list[Any]) -> None:
    class Cat(pydantic.BaseModel):
        kind: Literal["cat"] = "cat"
        name: str
        lives: int

    class Dog(pydantic.BaseModel):
        kind: Literal["dog"] = "dog"
        name: str = pydantic.Field(alias="Name")
        lives: str

    pets = memory.collection(Cat | Dog, "Pets")
    P, ids = pets.fields, pets.put_many([Cat(name="a", lives=9), Dog(Name="b", lives="one")])
    assert pets.where(P.kind == "dog").all().ids == ids[1:] and len(reads) == 1
    assert [pets.where(P.lives == lives).all().ids for lives in (9, "one")] == [ids[:1], ids[1:]]
    assert pets.where().update(name="z") == 2 and [pet.name for pet in pets] == ["z", "z"]


def test_a_struct_that_is_stored_as_an_array(memory: pynori.Database) -> None:
    class Point(msgspec.Struct, array_like=True):
        x: int

    class Pin(msgspec.Struct):
        at: Point

    pins = memory.collection(Pin)
    pins.put_many([Pin(Point(3)), Pin(Point(4))])
    assert pins.where(pins.fields.at.x == 3).all() == [Pin(Point(3))]


@pytest.mark.parametrize("read", ["count", "select", "bool"])
def test_a_transaction_guards_what_a_selection_has_not_returned(memory: pynori.Database, read: str) -> None:
    seats = memory.collection("Seats")
    P, key, results = seats.fields, seats.put({"is_free": True}), []

    def look(session: pynori.Session) -> None:
        free = session.where(seats, P.is_free.is_in([True]))
        results.append({"count": free.count, "select": lambda: len(free.select(P.id)), "bool": free.__bool__}[read]())
        if len(results) == 1:
            with ThreadPoolExecutor(1) as pool:
                pool.submit(seats.update, key, is_free=False).result()

    memory.transaction(look)
    assert results == [1, 0]


def test_groups_take_keys_and_values_from_the_same_item(memory: pynori.Database) -> None:
    orders = memory.collection("Orders")
    lines = [{"sku": "tea", "quantity": 1}, {"sku": "rice", "quantity": 10}, {"sku": "rice", "quantity": 100}]
    orders.put_many([{"total": 5, "lines": lines}, {"total": 7, "lines": lines[:1]}, {"total": 9, "lines": []}])
    P, everything = orders.fields, orders.where()
    sums = {"orders": pynori.Count(), "sold": pynori.Sum(P.lines.quantity), "revenue": pynori.Sum(P.total)}
    assert everything.group_by(P.lines.sku, **sums) == [
        {"lines.sku": "rice", "orders": 1, "sold": 110, "revenue": 5},
        {"lines.sku": "tea", "orders": 2, "sold": 2, "revenue": 12},
    ]
    pairs = [tuple(group.values()) for group in everything.group_by(P.lines.sku, P.lines.quantity)]
    assert pairs == [("rice", 10), ("rice", 100), ("tea", 1)]
    assert [group["sold"] for group in everything.group_by(P.total, **sums)] == [111, 1, 0]


def test_a_subclass_keeps_its_alias_in_an_increment(memory: pynori.Database) -> None:
    class Item(pydantic.BaseModel):
        stock: int = 0

    class Import(Item):
        stock: int = pydantic.Field(0, alias="Stock")

    items = memory.collection(Item)
    key = items.put(Import(Stock=2))
    assert items.increment(key, stock=5).stock == 7 == items[key].stock


def test_a_nested_field_may_be_named_any(memory: pynori.Database) -> None:
    rules = memory.collection("Rules")
    P, ids = rules.fields, rules.put_many([{"match": {"any": 1}}, {"match": [1]}])
    assert rules.where(P.match.any == 1).all().ids == ids[:1]
    assert rules.where(P.match.any(lambda item: item == 1)).all().ids == ids[1:]


def test_the_selected_id_of_a_dict_is_that_of_its_document_unless_it_has_one(memory):
    rows = memory.collection("Rows")
    for number, fields in enumerate([{}, {"id": 7}, {"id": None}]):
        rows.put({"n": number, **fields}, id=number)
    selected = rows.where().order_by(rows.fields.n).select(rows.fields.id)
    assert [row["id"] for row in selected] == ["rows/0", 7, None]
