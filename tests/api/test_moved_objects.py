"""An undeclared property stays with the object that it was read into."""

import asyncio
import dataclasses
import random
from functools import partial
from typing import Annotated

import attrs
import msgspec
import pydantic
import pytest

import pynori

LIBRARIES = {
    "dataclass": (dataclasses.make_dataclass, dataclasses.replace),
    "msgspec": (msgspec.defstruct, msgspec.structs.replace),
    "attrs": (
        lambda name, fields: attrs.make_class(name, {field: attrs.field(type=kind) for field, kind in fields}),
        attrs.evolve,
    ),
    "pydantic": (
        lambda name, fields: pydantic.create_model(name, **{field: (kind, ...) for field, kind in fields}),
        lambda value, **fields: value.model_copy(update=fields),
    ),
}


def define(library):
    make_class, _ = LIBRARIES[library]
    line = make_class("Line", [("sku", str), ("count", int)])
    return line, make_class("Basket", [("open", list[line]), ("done", list[line]), ("named", dict[str, line])])


def edit(seed, make_line, basket):
    """Move, change, add and remove lines, in the same way for objects and for dicts."""
    rng = random.Random(seed)
    get, assign = (dict.get, dict.__setitem__) if isinstance(basket, dict) else (getattr, setattr)
    named = get(basket, "named")
    for step in range(6):
        lines, others = (get(basket, name) for name in rng.sample(["open", "done"], 2))
        rng.shuffle(lines)
        match rng.randrange(5) if lines else 0:
            case 0:
                lines.append(make_line(sku=f"new {seed} {step}", count=100 + 10 * seed + step))
            case 1:
                others.append(lines.pop())
            case 2:
                key = rng.choice("xy")
                named[key], lines[0] = lines[0], named[key]
            case 3:
                lines.pop()
            case 4 if get(lines[0], "count") < 100:
                assign(lines[0], "count", rng.randrange(2))
                assign(lines[0], "sku", rng.choice("ab"))
    get(basket, "done").append(make_line(sku=f"last {seed}", count=109 + 10 * seed))


@pytest.mark.parametrize("path", ["update", "session", "transaction"])
@pytest.mark.parametrize("library", LIBRARIES)
def test_objects_keep_their_properties_as_dicts_do(memory, library, path):
    line, kind = define(library)
    baskets = memory.collection(kind)
    for seed in range(40):
        rng = random.Random(seed)
        lines = [{"sku": rng.choice("ab"), "count": rng.randrange(2), "note": note} for note in range(8)]
        model = {"open": lines[:3], "done": lines[3:6], "named": {"x": lines[6], "y": lines[7]}}
        id = memory.collection("Baskets").put(model)
        with memory.session() as session:
            for step in range(3 * seed, 3 * seed + 3):
                change = partial(edit, step, line)
                if path == "update":
                    baskets.update(id, change)
                elif path == "session":
                    change(session.get(baskets, id))
                    session.save()
                else:
                    memory.transaction(lambda inner, change=change, id=id: change(inner.get(baskets, id)))
                edit(step, dict, model)
                assert memory.get(id) == model, seed


@pytest.mark.parametrize("library", LIBRARIES)
def test_changed_copies_keep_their_properties_when_they_move(memory, library):
    _, kind = define(library)
    _, replace = LIBRARIES[library]
    rng = random.Random(1)

    def change(basket):
        kept = rng.sample(basket.open, rng.randint(1, 5))
        values = [replace(line, count=line.count + 1) for line in basket.named.values()]
        named = dict(zip(rng.sample("vwxyz", 5), values, strict=True))
        return replace(basket, open=[replace(line, count=line.count + 1) for line in kept], named=named)

    for _ in range(40):
        lines = [{"sku": sku, "count": rng.randrange(4), "note": sku} for sku in "abcde"]
        id = memory.collection("Baskets").put(
            {"open": lines, "done": [], "named": dict(zip("vwxyz", lines, strict=True))}
        )
        memory.collection(kind).update(id, change)
        stored = memory.get(id)
        assert all(line["note"] == line["sku"] for line in (*stored["open"], *stored["named"].values())), stored


def test_a_default_does_not_make_a_new_item_a_copy(memory):
    line = dataclasses.make_dataclass("Line", [("sku", str), ("count", int, 1)])
    kind = dataclasses.make_dataclass("Basket", [("lines", list[line])])
    id = memory.collection("Baskets").put({"lines": [{"sku": "rice", "count": 1, "discount": 5}]})
    memory.collection(kind).update(id, lambda basket: basket.lines.__setitem__(0, line("laptop")))
    assert memory.get(id)["lines"] == [{"sku": "laptop", "count": 1}]


def test_asyncio_follows_renamed_objects_between_fields():
    address = dataclasses.make_dataclass("Address", [("city", Annotated[str, pynori.Formerly("town")])], frozen=True)
    kind = dataclasses.make_dataclass("Order", [("ship", address), ("past", list[address])])

    def relocate(order):
        order.past.append(order.ship)
        order.ship = address("Bonn")

    async def run():
        async with pynori.aopen("mem://") as db:
            await db.put("orders/1", {"ship": {"town": "Ulm", "code": 1}, "past": []})
            await db.collection(kind).update(1, relocate)
            return await db.get("orders/1")

    assert asyncio.run(run()) == {"ship": {"city": "Bonn"}, "past": [{"city": "Ulm", "code": 1}]}


def put_basket(db, library, skus=("rice", "tea")):
    line, kind = define(library)
    lines = [{"sku": sku, "count": 1, "note": note} for note, sku in enumerate(skus)]
    db.put("baskets/1", {"open": lines, "done": [], "named": {"x": lines[0]}})
    return line, db.collection(kind)


def read_notes(db, id="baskets/1"):
    return [line.get("note") for line in db.get(id)["open"]]


@pytest.mark.filterwarnings("error::UserWarning")
@pytest.mark.parametrize("library", LIBRARIES)
def test_only_clear_copies_are_paired_without_a_warning(memory, library):
    _, replace = LIBRARIES[library]
    line, baskets = put_basket(memory, library)

    def renumber(basket):
        basket.open = [replace(item, count=count) for count, item in enumerate(basket.open[::-1])]

    for notes in ([1, 0], [0, 1]):
        baskets.update(1, renumber)
        assert read_notes(memory) == notes
    with pytest.warns(UserWarning, match="'note'.* given to"):
        baskets.update(1, lambda basket: basket.open.__setitem__(0, line(sku="rice", count=7)))
    assert read_notes(memory) == [0, 1]
    with pytest.warns(UserWarning, match="'note'.* dropped"):
        baskets.update(1, lambda basket: basket.open.__setitem__(0, line(sku="salt", count=8)))
    assert read_notes(memory) == [None, 1]


@pytest.mark.filterwarnings("error::UserWarning")
@pytest.mark.parametrize("path", ["update", "where", "session"])
@pytest.mark.parametrize("library", LIBRARIES)
def test_assigned_items_keep_the_properties_of_equal_ones(memory, library, path):
    line, baskets = put_basket(memory, library)
    memory.put("baskets/2", {"open": [], "done": [], "named": {}})
    fields = {"open": [line(sku="salt", count=1), *baskets[1].open], "named": baskets[1].named}
    if path == "update":
        baskets.update(1, **fields)
    elif path == "where":
        baskets.where().update(**fields)
        assert read_notes(memory, "baskets/2") == [None] * 3
    else:
        memory.transaction(lambda session: session.update(baskets, 1, **fields))
    assert read_notes(memory) == [None, 0, 1]
    assert memory.get("baskets/1")["named"]["x"]["note"] == 0


def test_assigning_one_of_two_equal_items_warns(memory):
    _, baskets = put_basket(memory, "dataclass", ["tea", "tea"])
    with pytest.warns(UserWarning, match="'note'"):
        baskets.update(1, open=baskets[1].open[1:])


@pytest.mark.filterwarnings("error::UserWarning")
def test_edited_items_of_a_frame_keep_their_properties_without_a_warning(memory):
    _, baskets = put_basket(memory, "dataclass")
    results = baskets.where().all()
    frame = results.to_pandas()
    frame["open"] = frame["open"].map(lambda lines: [line | {"count": 5} for line in lines])
    baskets.put_many(frame, id="id", original=results)
    assert read_notes(memory) == [0, 1]


@pytest.mark.parametrize("library", LIBRARIES)
def test_a_copy_that_changes_its_only_string_keeps_its_properties(memory, library):
    _, replace = LIBRARIES[library]
    _, baskets = put_basket(memory, library)
    with pytest.warns(UserWarning, match="'note'.* given to"):
        baskets.update(1, lambda basket: replace(basket, open=[replace(x, sku=x.sku.upper()) for x in basket.open]))
    assert read_notes(memory) == [0, 1]


def test_a_frozen_copy_that_shares_only_defaults_keeps_its_properties(memory):
    line = dataclasses.make_dataclass("Line", [("sku", str), ("count", int, 1)], frozen=True)
    put_basket(memory, "dataclass", ["rice"])
    kind = dataclasses.make_dataclass("Basket", [("open", list[line])])
    with pytest.warns(UserWarning, match="'note'.* given to"):
        memory.collection(kind).update(1, lambda basket: kind([dataclasses.replace(basket.open[0], sku="RICE")]))
    assert read_notes(memory) == [0]


def test_an_assigned_dict_does_not_pass_properties_to_another_key(memory):
    line, baskets = put_basket(memory, "dataclass")
    with pytest.warns(UserWarning, match="'note'.* dropped"):
        baskets.update(1, named={"y": line("rice", 1)})
    assert memory.get("baskets/1")["named"] == {"y": {"sku": "rice", "count": 1}}


def test_equal_items_that_change_places_take_their_properties_along(memory):
    _, baskets = put_basket(memory, "dataclass", ["tea", "tea"])
    baskets.update(1, lambda basket: basket.open.reverse())
    assert read_notes(memory) == [1, 0]
