"""A `type` alias may contain itself if it describes plain JSON."""

import dataclasses
import sys
import types
from decimal import Decimal

import msgspec
import pydantic
import pytest

import pynori
from pynori.errors import DocumentDoesNotFit, InvalidArgument

MODELS = {
    "dataclass": lambda kind: dataclasses.make_dataclass("Event", [("payload", kind)]),
    "msgspec": lambda kind: msgspec.defstruct("Event", [("payload", kind)]),
    "pydantic": lambda kind: pydantic.create_model("Event", payload=(kind, ...)),
}


def alias_of(definition):
    names = {"Decimal": Decimal}
    exec(f"type Tree = {definition}\ntype Branches = list[Tree]", names)
    return names["Tree"]


@pytest.mark.parametrize("library", MODELS)
def test_json_is_stored_and_queried(library):
    model = MODELS[library](alias_of("int | str | None | Branches | dict[str, Tree]"))
    event = model(payload={"size": 3, "parts": [1, {"name": None}, ["a"]]})
    with pynori.open("mem://") as db:
        events = db.collection(model)
        assert events.get(events.put(event)) == event
        assert list(events.where(events.fields.payload["size"] == 3)) == [event]
        event.payload = [[Decimal("0.1")]]
        with pytest.raises(DocumentDoesNotFit):
            events.put(event)


def test_another_type_in_the_alias_is_named():
    with pynori.open("mem://") as db, pytest.raises(InvalidArgument, match=r"Tree contains itself.*Decimal"):
        db.collection(MODELS["dataclass"](alias_of("Decimal | list[Tree]")))


def test_an_alias_beside_a_class_does_not_concern_it(monkeypatch):
    module = types.ModuleType("beside_an_alias")
    monkeypatch.setitem(sys.modules, module.__name__, module)
    source = "import msgspec\ntype Blobs = bytes | list[Blobs]\nclass Note(msgspec.Struct): text: str"
    exec(source, vars(module))
    with pynori.open("mem://") as db:
        notes = db.collection(module.Note)
        assert notes.get(notes.put(module.Note("kept"))).text == "kept"
