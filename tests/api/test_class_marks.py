"""The class of an object is never guessed, and its mark never lost, in silence."""

import json
from collections import deque
from dataclasses import dataclass, make_dataclass
from datetime import date
from pathlib import Path
from typing import Annotated, Any, Generic, NamedTuple, TypeVar

import msgspec
import pydantic
import pytest

from pynori import Length, Migration, Year, errors, marked


@marked("credit")
@dataclass
class Credit:
    cents: int


@marked("debit")
@dataclass
class Debit:
    cents: int


def model(name, fields):
    return pydantic.create_model(name, **{field: (kind, ...) for field, kind in fields})


def double(row):
    row["n"] *= 2


@pytest.mark.parametrize("make", [make_dataclass, model])
def test_a_field_is_widened(memory, make):
    first, second = (marked(name)(make(name, [("n", int)])) for name in "AB")
    memory.collection(second, "Alone").put_many([second(n=1)] * 40)
    assert list(memory.collection(first | second, "Alone")) == [second(n=1)] * 40
    narrow = make("Narrow", [("entry", second)])
    rows = memory.collection(narrow, "Rows")
    rows.put(narrow(entry=second(n=1)), id="rows/1")
    memory.put("rows/2", {"entry": {"n": 1}})
    assert rows.where(rows.fields.entry == second(n=1)).count() == 2
    wide = memory.collection(make("Wide", [("entry", first | second)]), "Rows")
    assert wide[1].entry == second(n=1)
    with pytest.raises(errors.DocumentDoesNotFit, match="fits A and B"):
        wide.get(2)
    first, second = (make(name, [("n", int)]) for name in "CD")
    with pytest.raises(errors.DocumentDoesNotFit, match="fits C and D"):
        memory.collection(make("Plain", [("entry", first | second)]), "Rows").get(2)


@pytest.mark.parametrize(
    ("new", "mark"),
    [({"cents": 2}, {"@class": "debit"}), (Credit(2), {"@class": "credit"}), ({"cents": 2, "@class": None}, {})],
)
def test_a_rebuilt_object_keeps_its_mark_unless_it_sets_one(memory, new, mark):
    memory.collection(Debit).put(Debit(1), id="debits/1")
    memory.put("rows/1", {"entry": {"@class": "debit", "cents": 1}})
    nested = Migration(
        "nested", "Rows", lambda row, step: row.update(entry={**row["entry"], **new} if isinstance(new, dict) else new)
    )
    memory.migrate([Migration("whole", "Debits", lambda row: new), nested])
    assert memory.get("debits/1") == memory.get("rows/1")["entry"] == {"cents": 2, **mark}


def test_list_items_do_not_lose_marks_in_silence(memory):
    def rebuild(row):
        row["entries"] = [{"cents": entry["cents"]} for entry in row["entries"]]

    for id in ("rows/1", "others/1"):
        memory.put(id, {"entries": [{"@class": "debit", "cents": 1}]})
    with pytest.warns(RuntimeWarning, match="@class"):
        memory.collection("Others").migrate(rebuild)
    migrations = [Migration("change", "Rows", rebuild)]
    assert "@class" in memory.migrate(migrations, dry_run=True)[0].errors["rows/1"]
    with pytest.raises(errors.InvalidArgument, match="@class"):
        memory.migrate(migrations)
    memory.migrate([Migration("change", "Rows", lambda row: {"entries": [{"@class": None, "cents": 2}]})])
    assert memory.get("rows/1") == {"entries": [{"cents": 2}]}


def test_a_failed_visit_of_a_dry_run_leaves_no_state(memory):
    def collect(row, step):
        step.state.setdefault("all", []).append(row["n"])
        assert row["n"] % 2
        row["all"] = list(step.state["all"])

    for number in range(4):
        memory.put(f"rows/{number}", {"n": number})
    (report,) = memory.migrate([Migration("collect", "Rows", collect)], dry_run=True)
    assert report.examples[-1].after["all"] == [1, 3]


def test_a_stored_exact_fingerprint_is_recognized(memory):
    record = json.loads((Path(__file__).parent / "testdata/migration_exact_record.json").read_text())
    memory.put("@migrations/Rows/former", record, collection="@migrations")
    memory.put("rows/1", {"n": 1})
    with pytest.warns(UserWarning, match="has the code of 'former'"):
        assert memory.collection("Rows").migrate(double) == 0


@pytest.mark.parametrize(
    "change",
    [
        lambda row: row.update(entry={"cents": 2}),
        lambda row: row.update(renamed={"cents": row.pop("entry")["cents"]}),
        lambda row: row.update(entry=dict(row["plain"])),
    ],
)
def test_a_nested_object_neither_inherits_a_mark_nor_loses_one_in_silence(memory, change):
    row = {"entry": {"@class": "debit", "cents": 1}, "plain": {"cents": 3}}
    memory.put("rows/1", row)
    with pytest.raises(errors.InvalidArgument, match="@class"):
        memory.migrate([Migration("change", "Rows", change)])
    memory.migrate([Migration("change", "Rows", lambda row: row.update(entry={"main": row["entry"]}))])
    assert memory.get("rows/1") == {**row, "entry": {"main": row["entry"]}}


Cat = make_dataclass("Cat", [("name", str)])
Dog = make_dataclass("Dog", [("name", str)])
Owner = make_dataclass("Owner", [("pet", Cat | Dog)])
Pair = msgspec.defstruct("Pair", [("n", int)], array_like=True)
Tagged = msgspec.defstruct("Tagged", [("n", int)], tag=True)
Kennel = make_dataclass("Kennel", [("sizes", dict)])
Unresolved = make_dataclass("Unresolved", [("n", "Missing")])
Outer = make_dataclass("Outer", [("inner", Unresolved)])
Home = make_dataclass("Home", [("pet", Dog)])
BYTES = {"@class": "bytes", "base64": "/w=="}
DOG = {"@class": "Dog", "name": "Rex"}


@pytest.mark.parametrize("has_step", [False, True])
@pytest.mark.parametrize(
    ("before", "change", "after"),
    [
        ({"a": {"pet": DOG}}, lambda row: row.update(a=Owner(Dog("Rex"))), {"a": {"@class": "Owner", "pet": DOG}}),
        ({"a": 1}, lambda row: row.update(a=Owner(Dog("Rex"))), {"a": {"@class": "Owner", "pet": DOG}}),
        ({"pet": DOG, "a": 1}, lambda row: Owner(Dog("Rex")), {"pet": DOG}),
        ({"a": 1}, lambda row: row.update(a=Debit(1)), {"a": {"@class": "debit", "cents": 1}}),
        ({"a": 1}, lambda row: row.update(a={"@class": None, "n": 1}), {"a": {"n": 1}}),
        ({"a": {"@class": None}}, lambda row: row.update(n=1), {"a": {"@class": None}, "n": 1}),
        ({"a": [DOG]}, lambda row: row["a"].append(Dog("Rex")), {"a": [DOG, DOG]}),
        (DOG, lambda row: row.update(a=Pair(1)), {**DOG, "a": [1]}),
        (DOG, lambda row: row.update(a=pydantic.RootModel[list[int]]([1])), {**DOG, "a": [1]}),
        ({"a": [DOG]}, lambda row: row.update(a=deque([Dog("Rex")])), {"a": [DOG]}),
        ({"a": DOG}, lambda row: row.update(a=Kennel({"n": 1})), {"a": {"@class": "Kennel", "sizes": {"n": 1}}}),
        ({"a": DOG}, lambda row: row.update(a={"b": Cat("Rex")}), {"a": {"b": {**DOG, "@class": "Cat"}}}),
        ({"a": 1}, lambda row: row.update(a=Unresolved(1)), {"a": {"n": 1}}),
        ({"a": 1}, lambda row: row.update(a=Outer(Unresolved(1))), {"a": {"@class": "Outer", "inner": {"n": 1}}}),
        ({"pet": DOG}, lambda row: Home(Dog("Rex")), {"pet": {"name": "Rex"}}),
        (DOG, lambda row: {"pet": dict(row)}, {"pet": DOG}),
        ({"a": 1}, lambda row: model("Blob", [("b", bytes)])(b=b"\xff"), {"b": BYTES}),
        ({"a": 1}, lambda row: {"a": model("Blob", [("b", bytes)])(b=b"\xff")}, {"a": {"@class": "Blob", "b": BYTES}}),
        ({"a": [DOG, {"name": "Tom"}]}, lambda row: {"a": list(map(dict, row["a"]))}, {"a": [DOG, {"name": "Tom"}]}),
        (DOG, lambda row: Tagged(1), {"type": "Tagged", "n": 1}),
    ],
)
def test_a_migration_writes_an_instance_as_its_class_does(memory, before, change, after, has_step):
    memory.put("rows/1", before)
    memory.migrate([Migration("change", "Rows", (lambda row, step: change(row)) if has_step else change)])
    assert memory.get("rows/1") == after


def test_an_instance_does_not_hide_a_lost_mark(memory):
    memory.put("rows/1", {"a": {"pet": DOG}})
    with pytest.raises(errors.InvalidArgument, match="@class"):
        memory.migrate([Migration("change", "Rows", lambda row: row.update(a=Owner({"name": "Rex"})))])
    with pytest.raises(errors.InvalidArgument, match="@class"):
        memory.migrate([Migration("change", "Rows", lambda row: {"a": {"pet": {"name": "Rex"}}, "b": Dog("Max")})])


def test_a_put_of_a_step_keeps_a_stored_mark_of_null(memory):
    def copy(row, step):
        step.put("others/1", {**row, "b": {"@class": None, "n": 1}})

    memory.put("rows/1", {"a": {"@class": None}})
    memory.migrate([Migration("copy", "Rows", copy)])
    assert memory.get("others/1") == {"a": {"@class": None}, "b": {"n": 1}}


def test_the_migration_of_a_collection_adds_no_marks_to_plain_documents(memory):
    memory.put("rows/1", {"a": 1})
    memory.collection("Rows").migrate(lambda row: row.update(a=Home(Dog("Rex"))), name="change")
    assert memory.get("rows/1") == {"a": {"pet": {"name": "Rex"}}}


@pytest.mark.filterwarnings("error")
def test_a_function_decides_also_in_a_list_or_an_optional(memory):
    first, second = (Annotated[model(name, [("n", int)]), pydantic.Tag(name)] for name in "AB")
    chosen = Annotated[first | second, pydantic.Discriminator(lambda fields: "B")]
    memory.put("rows/1", {"many": [{"n": 1}], "maybe": {"n": 1}})
    row = memory.collection(model("Row", [("many", list[chosen]), ("maybe", chosen | None)]))[1]
    assert type(row.many[0]).__name__ == type(row.maybe).__name__ == "B"


def test_pydantic_does_not_ignore_an_unknown_mark_in_silence(memory):
    memory.put("rows/1", {"pet": {"@class": "Horse", "name": "Ed"}})
    with pytest.warns(RuntimeWarning, match="guessed"):
        memory.collection(model("Row", [("pet", Cat | Dog)])).get(1)


@pytest.mark.filterwarnings("error")
def test_a_union_that_the_model_resolves_is_read(memory):
    class Strict(pydantic.BaseModel):
        n: int

        @pydantic.model_validator(mode="before")
        @classmethod
        def pick(cls, fields):
            return {"n": fields["n"]}

    other = model("Other", [("n", int)])

    class Row(pydantic.BaseModel):
        converted: Strict | other
        chosen: Annotated[
            Annotated[Strict, pydantic.Tag("strict")] | Annotated[other, pydantic.Tag("other")],
            pydantic.Discriminator(lambda fields: "other"),
        ]

        @pydantic.field_validator("converted", mode="before")
        @classmethod
        def convert(cls, fields):
            return {"n": fields["old"]}

    memory.put("rows/1", {"converted": {"old": 1}, "chosen": {"n": 2}})
    row = memory.collection(Row)[1]
    assert (row.converted.n, row.chosen) == (1, other(n=2))


def test_a_guess_of_pydantic_is_refused(memory):
    first, second = (model(name, [("n", int)]) for name in "AB")
    memory.put("rows/1", {"entry": {"n": 1}})
    with pytest.raises(errors.DocumentDoesNotFit, match="fits A and B"):
        memory.collection(model("Row", [("entry", first | second)])).get(1)


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize(("kind", "value"), [(bytes, b"abcd"), (bytes, b"x"), (pydantic.HttpUrl, "http://a.example/")])
def test_a_root_model_keeps_the_values_that_only_pydantic_writes(memory, kind, value):
    row_class = model("Row", [("pair", pydantic.RootModel[tuple[Cat | Kennel, kind]])])
    row = row_class(pair=(Kennel({}), value))
    rows = memory.collection(row_class)
    assert rows[rows.put(row)] == row


T = TypeVar("T")


@dataclass
class Box(Generic[T]):
    item: T


class Lowered(pydantic.RootModel[list[Cat | Kennel]]):
    @pydantic.model_validator(mode="before")
    @classmethod
    def lower_keys(cls, items):
        return [{key.lower(): value for key, value in item.items()} for item in items]


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Lowered, [{"NAME": "Tom"}]),
        (pydantic.RootModel[list[pydantic.RootModel[dict[str, str]]]], [{"@class": "com.example.Cat"}]),
        (pydantic.RootModel[list[Cat | Kennel | str | date]], [Cat("Tom"), "2020-01-01"]),
        (pydantic.RootModel[dict[str, Cat | Kennel | float | int]], {"a": Cat("Tom"), "b": 2**53 + 1}),
        (Box[int] | Box[str], Box("a")),
    ],
)
def test_marks_do_not_spoil_a_value_that_needs_none(memory, kind, value):
    row_class = model("Row", [("part", kind)])
    row = row_class(part=value)
    rows = memory.collection(row_class)
    assert rows[rows.put(row)] == row


def test_a_migration_lets_pydantic_write_the_values_beside_an_instance(memory):
    url = pydantic.HttpUrl("http://a.example/")
    row = model("Row", [("parts", Any)])(parts={"a": [Dog("Rex"), b"ab", url, Box(url)]})
    memory.put("rows/1", {"a": 1})
    memory.migrate([Migration("change", "Rows", lambda _: row)])
    assert memory.get("rows/1") == {"parts": {"a": [DOG, "ab", str(url), {"@class": "Box", "item": str(url)}]}}


@pytest.mark.filterwarnings("error")
def test_the_validator_of_a_field_may_expect_the_plain_data_of_a_root_model(memory):
    copy_items = pydantic.BeforeValidator(lambda items: [{**item} for item in items])
    row_class = model("Row", [("pets", Annotated[pydantic.RootModel[list[Cat | Dog]], copy_items])])
    row = row_class(pets=[{"name": "Tom"}])
    rows = memory.collection(row_class)
    assert rows[rows.put(row)] == row
    memory.put("rows/1", {"pets": [DOG]})
    with pytest.raises(RuntimeWarning, match="guessed"):
        rows.get(1)


class Basket(NamedTuple):
    pet: Cat | Kennel


Pets = pydantic.RootModel[list[Cat | Kennel]]


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (model("Home", [("pets", Pets)]), {"pets": [{"name": "Tom"}]}),
        (list[Pets], [[{"name": "Tom"}]]),
        (Basket, [{"name": "Tom"}]),
        (Box[Cat | Kennel], {"item": {"name": "Tom"}}),
    ],
)
def test_a_validator_may_expect_plain_data_around_any_wrapper(memory, kind, value):
    copy_data = pydantic.BeforeValidator(lambda data: json.loads(json.dumps(data)))
    row_class = model("Row", [("part", Annotated[kind, copy_data])])
    row = row_class(part=value)
    rows = memory.collection(row_class)
    assert rows[rows.put(row)] == row


def test_an_object_of_another_class_may_have_a_field_named_like_the_mark(memory):
    request = model("Request", [("name", str), ("kind", Annotated[str, pydantic.Field(serialization_alias="@class")])])
    cats = memory.collection(Cat)
    with pytest.warns(RuntimeWarning, match="com.example"):
        assert cats[cats.put(request(name="Tom", kind="com.example"))] == Cat("Tom")


def test_a_function_of_a_root_model_takes_its_value(memory):
    row_class = model("Row", [("tags", pydantic.RootModel[list[str]]), ("day", pydantic.RootModel[date])])
    rows = memory.collection(row_class)
    rows.put(row_class(tags=["a"], day=date(2020, 1, 1)))
    for condition in (Length(rows.fields.tags) == 1, Year(rows.fields.day) == 2020):
        assert rows.where(condition).count() == 1
        assert rows.where(~condition).delete() == 0


def test_a_read_dict_replaces_its_document_through_a_class_only_with_its_id(memory):
    notes = memory.collection(make_dataclass("Note", [("n", int)]))
    memory.put("notes/1", {"n": 1})
    document = memory.collection("Notes")[1]
    document["n"] = 2
    assert notes.put(document) != document.id
    assert notes[1].n == 1
    notes.put(document, id=document.id)
    assert notes[1].n == 2


def test_a_marked_instance_that_is_written_without_a_class_matches_itself(memory):
    rows = memory.collection("Rows")
    key = rows.put({"entry": Debit(1), "entries": [Debit(1)]})
    assert rows.where(rows.fields.entry != Debit(1)).delete() == 0
    assert rows.update(key, entries=rows.fields.entries.removing(Debit(1)))["entries"] == []
