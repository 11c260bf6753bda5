"""A rule stores how its class reads each field, so the writer enforces that for clients without the class."""

from dataclasses import field, make_dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import IntEnum
from typing import Annotated
from uuid import UUID, uuid4

import attrs
import msgspec
import pydantic
import pytest

import pynori
from pynori import Formerly, Migration, Rename
from pynori.documents.catalog import change_adding
from pynori.documents.unique_rules import FieldReading, UniqueRule
from pynori.errors import DuplicateValue, InvalidArgument
from tests.api.value_worlds import check, value_indexes

KEY = "6ba7b810-9dad-11d1-80b4-00c04fd430c8"
Level = IntEnum("Level", "LOW HIGH")
# For each type, groups of JSON values that are equal within a group, and only there.
GROUPS = {
    int: ['5 5.0 "5" "+5" "0.5e1"', '1 true "yes"', '0 "-0" "Off"', '-10 "-1_0"', '"5x"', f'{10**30} "{10**30}"'],
    float: ['0.1 0.10000000000000001 "0.1"', f'1e30 {10**30} "1e30"', "0.2"],
    Decimal: ['1.5 1.50 "1.500" "15e-1"', "0.1", '0.10000000000000001 "0.10000000000000001"', f"1e30 {10**30}"],
    UUID: [f'"{KEY}" "{KEY.upper()}" "{UUID(KEY).hex}" "urn:uuid:{KEY}" "{{{KEY}}}"', f'"{KEY}0"', "5"],
    date: ['"2026-03-01" "2026-03-01T00:00:00"', '"2026-03-02"', '"never"'],
    datetime: ['"2026-03-01T10:00:00" "2026-03-01T10:00:00.000"', '"2026-03-01T10:00:00Z" "2026-03-01T12:00+02:00"'],
    time: ['"10:00:00" "10:00" "10:00:00.0000000"', '"10:00:00Z" "11:30:00+0130" "09:00-01:00" 36000', '"10:00:00.5"'],
    timedelta: ['"PT3600S" "PT1H" "pt60m" "1:00:00" 3600', '"-P1DT0.5S" "-1d,00:00:00.5"', '"P1M" "P30D"', '"PT1M"'],
    bytes: ['"YQ==" "YR==" "YQ"', '"+/8=" "-_8="', '"yQ=="', '"YWI="', '""', "5"],
    Level: ["1 1.0", "2"],
    str | int: ["1 1.0", "true", '"1"', str(10**30), f"1e30 {int(1e30)}"],
}


def row_class(*fields):
    return make_dataclass("Row", fields)


def owner_after_put(db, id, json):
    """Store a row without any class, and return the id of the document that has its value afterwards."""
    try:
        return db.put(id, f'{{"v":{json},"@metadata":{{"@collection":"{id.split("/")[0]}"}}}}'.encode()).id
    except DuplicateValue as error:
        return error.document_id


def test_values_are_equal_if_the_type_reads_them_alike(tmp_path):
    with pynori.open(tmp_path) as db:
        for position, (kind, groups) in enumerate(GROUPS.items()):
            rows = db.collection(row_class(("v", kind)), f"Rows{position}", unique=["v"])
            for number, group in enumerate(groups):
                id = f"{rows.name}/{number}-"
                owners = {owner_after_put(db, f"{id}{n}", json) for n, json in enumerate(group.split())}
                assert owners == {f"{id}0"}, (kind, group)
    assert check(tmp_path) == []


def test_a_default_and_a_former_name_bind_a_client_without_the_class(url):
    with pynori.open(url) as db, pynori.open(url) as other:
        db.collection(row_class(("v", Annotated[int, Formerly("old")], 7)), unique=["v"])
        rows = other.collection("Rows")
        seven, eight, *_ = rows.put_many([{}, {"old": 8}, {"v": None, "old": 8}, {"v": 9, "old": 8}])
        for duplicate, owner in [({}, seven), ({"v": 7}, seven), ({"old": "7"}, seven), ({"v": 8}, eight)]:
            with pytest.raises(DuplicateValue) as refusal:
                rows.put(duplicate)
            assert refusal.value.document_id == owner
        assert rows.upsert({"v": 8, "n": 1}, on="v") == eight


def test_a_nested_default_needs_its_object(memory):
    maker = make_dataclass("Maker", [("code", str, "a")])
    memory.collection(row_class(("maker", maker | None)), unique=["maker.code"])
    rows = memory.collection("Rows")
    rows.put_many([{}, {}, {"maker": None}, {"maker": None}, {"maker": {}}])
    with pytest.raises(DuplicateValue):
        rows.put({"maker": {"code": "a"}})


@pytest.mark.parametrize("other", [("v", int, 2), ("v", str)])
def test_a_class_that_disagrees_is_refused_until_the_rule_is_removed(memory, other):
    memory.collection(row_class(("v", int, 1)), unique=["v"])
    before = memory.backend.catalog()
    with pytest.raises(InvalidArgument, match=r"delete_index\('Unique/Rows/v'\)"):
        memory.collection(row_class(other), unique=["v"])
    assert memory.backend.catalog() == before
    memory.delete_index("Unique/Rows/v")
    memory.collection(row_class(other), unique=["v"])
    assert memory.backend.catalog().rules[0].readings != before.rules[0].readings


def test_a_rule_keeps_its_meaning_if_documents_break_the_wider_one(memory):
    rows = memory.collection("Rows", unique=["v"])
    ids = rows.put_many([{"v": KEY}, {"v": KEY.upper()}])
    row = row_class(("v", UUID))
    with pytest.raises(DuplicateValue, match="cannot be declared"):
        memory.collection(row, unique=["v"])
    assert rows.duplicates() == []
    assert memory.collection(row).duplicates(on="v") == [("Unique/Rows/v", ids)]


def test_a_factory_gives_a_rule_no_default(memory):
    memory.collection("Rows").put_many([{}, {}])
    row = row_class(("v", UUID, field(default_factory=uuid4)))
    assert memory.collection(row, unique=["v"]).put(row())
    with pytest.raises(InvalidArgument, match="computes another value"):
        memory.collection(row_class(("day", date, field(default_factory=date.today))), "Rows", unique=["day"])


def test_a_stored_value_that_a_validator_changes_is_refused_unless_the_rule_covers_that(memory):
    user = pydantic.create_model("User", name=(Annotated[str, pydantic.AfterValidator(str.lower)], ...))
    memory.collection("Users").put({"name": "ADA"})
    with pytest.raises(DuplicateValue):
        memory.collection(user, unique=[pynori.Unique("name", ignore_case=True)]).put(user(name="ada"))
    tag = pydantic.create_model("Tag", name=(Annotated[str, pydantic.AfterValidator(str.strip)], ...))
    key = memory.collection("Tags").put({"name": "ada "})
    with pytest.raises(InvalidArgument, match=f"computes another value than document '{key}'"):
        memory.collection(tag, unique=["name"])


def lower_name(user):
    user.name = user.name.lower()


class Validated(pydantic.BaseModel):
    name: str
    age: int

    @pydantic.field_validator("name")
    @classmethod
    def normalize(cls, name):
        return name.strip().lower()


@pytest.mark.parametrize(
    ("kind", "path"),
    [
        (Validated, "name"),
        (row_class(("user", Validated | None)), "user.name"),
        (pydantic.create_model("User", name=(pydantic.constr(to_upper=True), ...)), "name"),
        (attrs.make_class("User", {"name": attrs.field(type=str, converter=str.lower)}), "name"),
        (make_dataclass("User", [("name", str)], namespace={"__post_init__": lower_name}), "name"),
        (msgspec.defstruct("User", [("name", str)], namespace={"__post_init__": lower_name}), "name"),
    ],
)
def test_the_rule_of_a_class_that_changes_case_binds_other_clients_in_any_case(memory, kind, path):
    memory.collection(kind, "Rows", unique=[path])
    lower, upper = ({"name": name} if path == "name" else {"user": {"name": name}} for name in ("ada", "ADA"))
    memory.collection("Rows").put(lower)
    with pytest.raises(DuplicateValue):
        memory.collection("Rows").put(upper)


def test_a_rule_is_refused_if_the_class_changes_the_case_of_only_some_of_its_fields(memory):
    kind = make_dataclass("User", [("name", str), ("team", str)], namespace={"__post_init__": lower_name})
    with pytest.raises(InvalidArgument, match="ignore_case=True"):
        memory.collection(kind, unique=[("name", "team")])
    assert memory.catalog() == {}
    memory.collection(kind, unique=[pynori.Unique("name", "team", ignore_case=True)])


def test_a_validator_that_lowers_only_some_values_leaves_the_rule_case_sensitive(memory):
    lower_addresses = pydantic.AfterValidator(lambda text: text.lower() if "@" in text else text)
    login = pydantic.create_model("Login", v=(Annotated[str, lower_addresses], ...))
    assert len(memory.collection(login, unique=["v"]).put_many([login(v="aB"), login(v="Ab")])) == 2


def test_a_validator_that_keeps_the_case_allows_a_case_sensitive_rule(memory):
    code = pydantic.create_model("Code", v=(Annotated[str, pydantic.AfterValidator(str.strip)], ...))
    assert len(memory.collection(code, unique=["v"]).put_many([code(v="a"), code(v="A")])) == 2


@pytest.mark.parametrize("kind", [date, datetime])
@pytest.mark.parametrize(
    "spelling", [1767312000, 1767312000000, 1767312000.0, "1767312000", "2026-01-02t00:00:00z", "2026-01-02_00:00+0000"]
)
def test_every_spelling_that_pydantic_reads_as_the_same_time_is_a_duplicate(memory, kind, spelling):
    row = pydantic.create_model("Row", v=(kind, ...))
    rows = memory.collection(row, unique=["v"])
    key = memory.collection("Rows").put({"v": spelling})
    assert rows.where(rows.fields.v == rows[key].v).count() == 1
    with pytest.raises(DuplicateValue):
        rows.put(rows[key])
    assert rows.upsert(rows[key], on="v") == key


def test_one_time_of_day_in_two_zones_is_a_duplicate(memory):
    row = row_class(("v", time))
    rows = memory.collection(row, unique=["v"])
    rows.put(row(time(10, tzinfo=UTC)))
    with pytest.raises(DuplicateValue):
        rows.put(row(time(11, tzinfo=timezone(timedelta(hours=1)))))


def test_bytes_that_pydantic_stores_as_a_string_are_not_taken_for_base64(memory):
    row = pydantic.create_model("Row", v=(bytes, ...))
    assert len(memory.collection(row, unique=["v"]).put_many([row(v=b"YQ"), row(v=b"YR")])) == 2


def test_an_omitted_default_that_only_some_classes_have_is_refused(memory):
    door = msgspec.defstruct("Door", [("key", str, "a")], omit_defaults=True)
    with pytest.raises(InvalidArgument, match="Remove omit_defaults"):
        memory.collection(door | make_dataclass("Wall", ["height"]), "Parts", unique=["key"])


def test_a_key_with_a_dot_can_be_unique_and_be_renamed(memory):
    rows = memory.collection("Rows", unique=["customer.id"])
    key = rows.put({"customer.id": 7, "weight": 5})
    for duplicate in ({"customer.id": 7}, {"customer": {"id": 7}}):
        with pytest.raises(DuplicateValue):
            rows.put(duplicate)
    assert rows.upsert({"customer.id": 7, "weight": 6}, on="customer.id") == key
    kilograms = rows.fields["weight (kg.)"]
    memory.collection("Rows", unique=[rows.fields.weight])
    memory.migrate([Migration("kg", rows, Rename(rows.fields.weight, kilograms))])
    assert rows[key] == {"customer.id": 7, "weight (kg.)": 6}
    assert rows.upsert({"weight (kg.)": 6}, on=kilograms) == key and rows.duplicates(on=kilograms) == []
    with pytest.raises(DuplicateValue):
        rows.put({"weight": 6})


@pytest.mark.parametrize(("kind", "default", "stored"), [(int, 3, "4"), (UUID, UUID(int=3), KEY.upper())])
def test_the_index_of_a_rule_serves_the_finds_of_its_class(kind, default, stored):
    row = pydantic.create_model("Row", v=(kind, default))
    with pynori.open("mem://", scan_first=False) as db:
        rows = db.collection(row, unique=["v"])
        db.collection("Rows").put_many([{}, {"v": stored}])
        for value in [default, kind(stored)] * 3:
            assert rows.where(rows.fields.v == value).all() == [row(v=value)]
        assert rows.where(rows.fields.v.is_in([default, kind(stored)])).count() == 2
        assert [bool(index.rule_id) for index in value_indexes(db).stored()] == [True]


@pytest.mark.parametrize(
    "readings", [[FieldReading(default="[1]")], [FieldReading(other_paths=((),))], [FieldReading()] * 2]
)
def test_a_malformed_reading_is_refused(memory, readings):
    with pytest.raises(InvalidArgument):
        memory.backend.change_catalog(change_adding(UniqueRule("Rows", (("v",),), readings=tuple(readings))))


@pytest.mark.parametrize(
    ("kind", "default", "stored", "value"),
    [
        (UUID, None, {"old": KEY.upper()}, UUID(KEY)),
        (Decimal, None, {"v": "1.50"}, Decimal("1.5")),
        (date, None, {"old": "2026-03-01"}, date(2026, 3, 1)),
        (time, None, {"v": "10:00:00.000"}, time(10)),
        (timedelta, None, {"old": "PT1H"}, timedelta(hours=1)),
        (bytes, None, {"v": "YWJjZB=="}, b"abcd"),
        (bool, True, {}, True),
        (bool, True, {"old": 0}, False),
    ],
)
def test_an_upsert_that_the_writer_declines_finds_the_owner(memory, monkeypatch, kind, default, stored, value):
    row = row_class(("id", str), ("v", Annotated[kind | None, Formerly("old")], default))
    rows = memory.collection(row, unique=["v"])
    owner, other = memory.collection("Rows").put_many([stored, {"v": None}])
    monkeypatch.setattr(memory.backend, "upsert", lambda request: None)
    assert rows.upsert(row(other, value), on="v") == owner
