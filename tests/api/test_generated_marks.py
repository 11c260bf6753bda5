"""In any container and by any write, an object comes back as its class. Without its mark, the reader says so."""

import random
import re
import warnings
from collections import deque
from dataclasses import dataclass, make_dataclass
from typing import Generic, NamedTuple, TypeAliasType, TypeVar

import attrs
import msgspec
import pydantic
import pytest
from typing_extensions import TypedDict

from pynori import Migration, errors

T = TypeVar("T")


@dataclass
class Box(Generic[T]):
    item: T


def define(library, name, fields, *bases):
    if library == "pydantic":
        return pydantic.create_model(name, __base__=bases or None, **{key: (kind, ...) for key, kind in fields.items()})
    if library == "attrs":
        return attrs.make_class(name, {key: attrs.field(type=kind) for key, kind in fields.items()}, bases or (object,))
    if library == "msgspec":
        return msgspec.defstruct(name, list(fields.items()), bases=bases or None)
    return make_dataclass(name, list(fields.items()), bases=bases)


def instantiate(kind, value):
    return kind, kind(value)


CONTAINERS = {
    "optional": lambda kind, value: (kind | None, value),
    "list": lambda kind, value: (list[kind], [value]),
    "tuple": lambda kind, value: (tuple[int, kind], (1, value)),
    "deque": lambda kind, value: (deque[kind], deque([value])),
    "dict": lambda kind, value: (dict[str, kind], {"key": value}),
    "typed dict": lambda kind, value: (TypedDict("Entry", {"item": kind}), {"item": value}),
    "named tuple": lambda kind, value: instantiate(NamedTuple("Single", [("item", kind)]), value),
    "generic": lambda kind, value: (Box[kind], Box(value)),
    "alias": lambda kind, value: (TypeAliasType("Alias", kind), value),
    "generic alias": lambda kind, value: (TypeAliasType("Table", dict[str, T], type_params=(T,))[kind], {"key": value}),
    "root": lambda kind, value: instantiate(pydantic.RootModel[kind], value),
}


def write_in_each_way(db, row_class, value):
    """Store a row with the value as `rows/1`, and yield the name of the way each time."""

    def put(row, step):
        step.put(row.id, {"part": value}, replace=True)

    rows = db.collection(row_class)
    writes = {
        "put": lambda: rows.put(row_class(part=value), id=1),
        "put of a dict": lambda: rows.put({"part": value}, id=1),
        "update": lambda: rows.update(1, part=value),
    }
    for name, write in writes.items():
        db.put("rows/1", {"part": 0})
        write()
        yield name
    rows.update(1, lambda row: row_class(part=value))
    yield "update by a function"
    functions = {
        "edit": lambda row: row.update(part=value),
        "dict": lambda row: {"part": value},
        "instance": lambda row: row_class(part=value),
        "step": put,
    }
    migrations = []
    for name, function in functions.items():
        db.put("rows/1", {"part": 0})
        migrations.append(Migration(name, "Rows", function))
        db.migrate(migrations)
        yield name


@pytest.mark.parametrize("seed", range(2))
@pytest.mark.parametrize("library", ["dataclass", "attrs", "msgspec", "pydantic"])
@pytest.mark.parametrize("container", CONTAINERS)
def test_an_object_keeps_its_class_or_the_reader_reports_it(memory, container, library, seed):
    chance = random.Random(f"{container} {library} {seed}")
    containers = [*chance.sample(sorted(CONTAINERS.keys() - {container}), chance.randrange(2)), container]
    print(seed, containers)
    is_union = seed % 2 == 0
    has_pydantic = library == "pydantic" or "root" in containers
    pet_library = chance.choice(["dataclass", "pydantic"] if has_pydantic else [library, "pydantic"])
    cat = define(pet_library, "Cat", {"name": str})
    other = define(pet_library, "Dog", {"name": str}) if is_union else define(pet_library, "Kitten", {}, cat)
    kind = cat | other if is_union else cat
    value = other(name="Rex")
    for name in containers:
        kind, value = CONTAINERS[name](kind, value)
    row_class = define(library, "Row", {"part": kind})
    with warnings.catch_warnings():
        warnings.simplefilter("error", RuntimeWarning)
        for way in write_in_each_way(memory, row_class, value):
            assert memory.collection(row_class)[1].part == value, way
        if is_union:
            unmarked = re.sub(rb'"@class":"\w+",', b"", msgspec.json.encode(memory.get("rows/1")))
            memory.put("rows/1", msgspec.json.decode(unmarked))
            with pytest.raises((RuntimeWarning, errors.DocumentDoesNotFit), match="fits Cat and Dog"):
                memory.collection(row_class).get(1)
