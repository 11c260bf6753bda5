"""Schemas that are derived from classes, and schemas in folders, imports, copies and backups."""

import enum
import json
import subprocess
import sys
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Literal, NotRequired, TypedDict
from uuid import UUID

import attrs
import msgspec
import pydantic
import pytest

import pynori
from pynori.cli import exit_codes
from pynori.errors import InvalidArgument, SchemaViolation
from tests.api.test_verbs import run

NAMED = {"properties": {"name": {"type": "string"}}, "required": ["name"]}


class Colour(enum.Enum):
    RED = "red"


@dataclass
class Animal:
    kind: Literal["animal"]


@dataclass
class Dog(Animal):
    kind: Literal["dog"]
    tricks: int


@dataclass
class Node:
    weight: float
    next: Node | None = None


@dataclass
class Everything:
    id: str
    colour: Colour
    price: Decimal
    times: tuple[datetime, date, timedelta]
    key: UUID
    data: bytes
    pet: Animal
    chain: Node
    counts: dict[int, set[int]]
    either: int | str | None
    anything: Any = None
    tags: list[str] = field(default_factory=list)


class Renamed(msgspec.Struct, rename="camel", omit_defaults=True, tag=True):
    first_name: Annotated[str, msgspec.Meta(min_length=1, pattern="^[A-Z]")]
    age: Annotated[int, msgspec.Meta(ge=0)] | None = None
    note: str | msgspec.UnsetType = msgspec.UNSET


class Aliased(pydantic.BaseModel):
    amount: Decimal = pydantic.Field(alias="Amount", gt=0)
    count: int | None = pydantic.Field(None, le=5)
    word: str = pydantic.Field("é", pattern=r"^\w+$")
    data: bytes = b"\xff"
    hidden: int = pydantic.Field(0, exclude=True)
    day: date = date(2020, 1, 1)

    @pydantic.field_serializer("day")
    def _as_object(self, day: date) -> int:
        return int(datetime(day.year, day.month, day.day, tzinfo=UTC).timestamp())


@attrs.define
class Attributed:
    size: int


class Partial(TypedDict):
    name: str
    age: NotRequired[int]


EVERYTHING = Everything(
    "",
    Colour.RED,
    Decimal("1.10"),
    (datetime(2020, 1, 1, tzinfo=UTC), date(2020, 1, 1), timedelta(1)),
    UUID(int=1),
    b"\xff",
    Dog("dog", 2),
    Node(1, Node(2.5)),
    {1: {2}},
    None,
)


@pytest.mark.parametrize(
    ("kind", "value", "misfits"),
    [
        (
            Everything,
            EVERYTHING,
            {
                "colour": {"colour": "blue"},
                "price": {"price": True},
                "times": {"times": []},
                "pet.kind": {"pet": {"kind": "cat"}},
                "chain.next.weight": {"chain": {"weight": 1, "next": {"weight": "x"}}},
                "counts.1[0]": {"counts": {"1": ["x"]}},
                "either": {"either": []},
            },
        ),
        (Renamed, Renamed("Ada"), {"firstName": {"firstName": "ada"}, "age": {"age": -1}, "note": {"note": None}}),
        (Aliased, Aliased(Amount=Decimal("0.1")), {"Amount": {"Amount": 0}, "count": {"count": 6}}),
        (Attributed, Attributed(1), {"size": {"size": 1.5}}),
        (Partial, {"name": "Ada"}, {"age": {"age": "x"}}),
        (Attributed | Node, Node(1), {"": {"weight": "x"}}),
    ],
)
def test_a_derived_schema_takes_what_the_class_stores(memory, kind, value, misfits) -> None:
    typed = memory.collection(kind)
    typed.set_schema()
    plain = memory.collection(typed.name)
    stored = plain[typed.put(value)]
    for path, changes in misfits.items():
        with pytest.raises(SchemaViolation) as refusal:
            plain.put({**stored, **changes})
        assert refusal.value.path == path
    with pytest.raises(SchemaViolation):
        plain.put({})


def test_a_collection_of_dicts_needs_a_schema(memory) -> None:
    with pytest.raises(InvalidArgument, match="has no class"):
        memory.collection("Users").set_schema()


def test_the_validator_is_imported_only_for_a_schema() -> None:
    program = (
        "import sys, pynori; users = pynori.open('mem://').collection('Users'); users.keep_revisions(); users.put({});"
        "assert 'jsonschema_rs' not in sys.modules; users.set_schema({}); assert 'jsonschema_rs' in sys.modules"
    )
    subprocess.run([sys.executable, "-c", program], check=True)


@pytest.fixture(params=["folder", "server"])
def place(request: pytest.FixtureRequest, tmp_path: Path) -> str:
    """A database with the schema NAMED, and with a document from before it."""
    address = str(tmp_path / "db") if request.param == "folder" else request.getfixturevalue("url")
    with pynori.open(address) as db:
        db.collection("Users").put({"age": 1}, id="users/old")
        db.collection("Users").set_schema(NAMED)
    return address


def target_options(address: str) -> list[str]:
    server, _, name = address.rpartition("/")
    return ["--url", server, "--database", name] if "://" in address else ["--folder", address]


def ids_at(address: object) -> set[str]:
    with pynori.open(str(address)) as db:
        return {user.id for user in db.collection("Users")}


def test_the_command_line(place: str, tmp_path: Path) -> None:
    assert run("schema", "list", place).stdout == "Users: enforced\n"
    assert json.loads(run("schema", "show", place, "users").stdout) == NAMED
    assert run("schema", "check", place, "Users", code=exit_codes.PROBLEMS_FOUND).stdout.startswith("users/old: ")
    (file := tmp_path / "schema.json").write_text('{"required": ["age"]}')
    assert json.loads(run("schema", "check", place, "Users", file, "--json").stdout)["checked_count"] == 1
    run("schema", "set", place, "Users", file)
    run("schema", "check", place, "Users")
    run("schema", "remove", place, "Users")
    run("schema", "show", place, "Users", code=exit_codes.NOT_FOUND)


@pytest.mark.parametrize("place", ["server"], indirect=True)
def test_an_import_of_a_file_rejects_the_rows_that_do_not_fit(place: str, tmp_path: Path) -> None:
    (rows := tmp_path / "users.jsonl").write_text('{"id": 1, "name": "Ada"}\n{"id": 2, "name": 2}\n')
    options = *target_options(place), "--collection", "Users", "--id-field", "id"
    assert "does not fit" in run("import", rows, *options, code=exit_codes.PARTLY_DONE).output
    assert ids_at(place) == {"users/old", "users/1"}


def test_an_import_of_a_dump_leaves_out_what_does_not_fit(place: str, tmp_path: Path) -> None:
    with pynori.open(tmp_path / "other") as db:
        db.collection("Users").put({"name": "Bo"}, id="users/3")
        db.collection("Users").put({"name": 4}, id="users/4")
    dump = tmp_path / "other.ravendbdump"
    run("export", *target_options(str(tmp_path / "other")), "--output", dump)
    assert "users/4" in run("import", dump, *target_options(place), code=exit_codes.PARTLY_DONE).output
    assert ids_at(place) == {"users/old", "users/3"}


def test_a_schema_is_not_set_while_validation_is_off(place: str) -> None:
    with pynori.open(place) as db:
        db.backend.operations.configure("SchemaValidation", {"Disabled": True, "ValidatorsPerCollection": {}})
        with pytest.raises(InvalidArgument, match="turned off"):
            db.collection("Orders").set_schema({})


def test_an_import_of_a_dump_keeps_the_schemas_of_other_collections(place: str, tmp_path: Path) -> None:
    with pynori.open(tmp_path / "other") as db:
        db.collection("Orders").set_schema({"required": ["total"]})
    dump = tmp_path / "other.ravendbdump"
    run("export", *target_options(str(tmp_path / "other")), "--output", dump)
    run("import", dump, *target_options(place))
    with pynori.open(place) as db:
        for collection in ("Users", "Orders"):
            with pytest.raises(SchemaViolation):
                db.collection(collection).put({})


def test_dumps_copies_and_backups_carry_the_schema_and_older_documents(place: str, tmp_path: Path, server) -> None:
    dump = tmp_path / "db.ravendbdump"
    run("export", *target_options(place), "--output", dump)
    with pynori.open(place) as db:
        db.backup(tmp_path / "backups")
    pynori.restore(tmp_path / "backups", tmp_path / "restored")
    run("copy", place, tmp_path / "copied")
    with server.database() as name:
        imports = [str(tmp_path / "imported"), f"{server.url}/{name}"]
        for address in imports:
            run("import", dump, *target_options(address), "--create")
        for address in (*imports, tmp_path / "restored", tmp_path / "copied"):
            assert ids_at(address) == {"users/old"}
            with pynori.open(address) as db, pytest.raises(SchemaViolation):
                db.collection("Users").put({})


@pytest.mark.parametrize(
    ("pattern", "text"),
    [
        (r"^\d+$", "\u0663"),
        (r"^\s$", "\x1c"),
        (r"^\S$", "\ufeff"),
        (r"^\w\b", "é"),
        ("^a+$", "a\n"),
        ("^.[.$]$", "\r$"),
    ],
)
def test_a_derived_pattern_takes_what_python_matches(memory, pattern: str, text: str) -> None:
    kind = msgspec.defstruct("Word", [("text", Annotated[str, msgspec.Meta(pattern=pattern)])])
    words = memory.collection(kind)
    words.set_schema()
    assert words[words.put(kind(text))].text == text
    if "\\" not in pattern:
        with pytest.raises(SchemaViolation):
            memory.collection(words.name).put({"text": "b"})


@pytest.mark.parametrize(("place", "name"), [("folder", "a.ravendbdump"), ("server", "a.jsonl")], indirect=["place"])
def test_an_import_leaves_out_the_extensions_of_a_refused_document(place: str, name: str, tmp_path: Path) -> None:
    with pynori.open(tmp_path / "other") as db:
        users = db.collection("Users")
        users.keep_revisions()
        for id, user in (("users/old", {}), ("users/sound", {"name": "Bo"})):
            users.put(user, id=id)
            users.counters(id).increment("likes", 5)
            users.attachments(id).put("photo", b"theirs")
    run("export", *target_options(str(tmp_path / "other")), "--output", tmp_path / name)
    with pynori.open(place) as db:
        db.collection("Users").counters("users/old").increment("likes", 100)
        db.collection("Users").attachments("users/old").put("photo", b"ours")
    run("import", tmp_path / name, *target_options(place), "--replace", code=exit_codes.PARTLY_DONE)
    with pynori.open(place) as db:
        users = db.collection("Users")
        for id, likes, photo in (("users/old", 100, b"ours"), ("users/sound", 5, b"theirs")):
            assert users.counters(id).all() == {"likes": likes}
            with users.attachments(id).open("photo") as file:
                assert file.read() == photo
            assert bool(list(users.revisions(id))) == (id == "users/sound")
