"""A class or a copy hides no stored value in silence."""

from dataclasses import dataclass, make_dataclass
from typing import Annotated

import pydantic
import pytest

from pynori import Formerly, Migration
from pynori.errors import InvalidArgument


@dataclass
class Spare:
    id: str


def test_a_field_cannot_be_renamed_to_the_id(memory):
    @dataclass
    class Renamed:
        id: Annotated[str, Formerly("sku")]

    @dataclass
    class Kit:
        id: Annotated[str, Formerly("Id")]
        part: Renamed

    with pytest.raises(InvalidArgument, match="cannot read the former field 'sku'"):
        memory.collection(Renamed)
    memory.put("kits/1", {"Id": "kits/1", "part": {"sku": "TEA"}})
    assert memory.collection(Kit)[1] == Kit("kits/1", Renamed("TEA"))


@pytest.mark.parametrize("stored", ["TEA", 2, "INV/2024/7"])
def test_a_read_warns_of_a_value_that_the_id_hides(db, stored):
    db.put("spares/12", {"id": stored})
    with pytest.warns(RuntimeWarning, match="that is not its id"):
        assert db.collection(Spare)[12] == Spare("spares/12")


@pytest.mark.filterwarnings("error::RuntimeWarning")
@pytest.mark.parametrize("stored", [None, "", 12, "12", "Spares/12", "spares/original"])
def test_a_stored_key_or_the_id_of_an_original_gives_no_warning(memory, stored):
    memory.put("spares/12", {"id": stored})
    assert memory.collection(Spare)[12] == Spare(stored if stored in ("12", "Spares/12") else "spares/12")


@dataclass
class Caller:
    phone: Annotated[str | None, Formerly("tel")] = None
    calls: Annotated[int, Formerly("rings")] = 0


def test_a_read_warns_of_a_value_that_the_padding_of_a_frame_hides(db):
    rows = db.collection("Rows")
    rows.put_many([{"tel": "1"}, {"phone": "2"}])
    db.collection("Callers").put_many(rows.where().all().to_pandas())
    with pytest.warns(RuntimeWarning, match="hides a different value under the former name 'tel'"):
        assert list(db.collection(Caller)) == [Caller(None), Caller("2")]


@pytest.mark.parametrize(
    "read",
    [
        lambda callers: callers[1],
        list,
        lambda callers: list(callers.query()),
        lambda callers: callers.where().all().to_arrow(),
        lambda callers: list(callers.where().select(callers.fields.calls)),
        lambda callers: callers.where().sum(callers.fields.calls),
        lambda callers: callers.where(callers.fields.calls > 5).count(),
        lambda callers: callers.increment(1, calls=1),
        lambda callers: callers.where().update(calls=3),
    ],
)
def test_a_value_that_hides_another_is_reported(memory, read):
    memory.put("callers/1", {"calls": 0, "rings": 10})
    with pytest.warns(RuntimeWarning, match=r"Caller\.calls .* Rename\('rings', 'calls', keep="):
        read(memory.collection(Caller))


def test_a_select_reads_no_whole_documents_unless_they_have_former_names(db, monkeypatch):
    db.put("callers/1", {"calls": 1, "phone": "one"})
    callers = db.collection(Caller)
    selection = callers.where().limit(5)
    with monkeypatch.context() as patch:
        patch.delattr("pynori.api.querying.selection.project")
        assert list(selection.select(callers.fields.calls, callers.fields.phone)) == [{"calls": 1, "phone": "one"}]
    db.put("callers/1", {"calls": 1, "rings": 2})
    with pytest.warns(RuntimeWarning, match="hides"):
        assert list(selection.select(callers.fields.calls)) == [{"calls": 1}]


def test_an_update_of_another_field_keeps_a_hidden_value(memory):
    memory.put("callers/1", {"calls": 0, "rings": 10})
    with pytest.warns(RuntimeWarning, match="hides"):
        memory.collection(Caller).update(1, phone="one")
    assert memory.get("callers/1") == {"calls": 0, "rings": 10, "phone": "one"}


def test_an_archived_copy_does_not_expire_with_its_original(db):
    def archive(cart, step):
        step.put("archives/1", cart)
        step.put("carts/2", cart)
        cart.metadata["@expires"] = "2999-01-01T00:00:00Z"
        step.put("archives/2", cart)

    db.collection("Carts").put({"total": 1}, id=1, ttl=3_600)
    db.migrate([Migration("archive", "Carts", archive)])
    assert ["@expires" in db.get(id).metadata for id in ("carts/1", "carts/2", "archives/1")] == [True, False, False]
    assert db.get("archives/2").metadata["@expires"].startswith("2999")


def test_a_read_warns_of_a_number_that_leads_to_another_document(db):
    @dataclass
    class Seat:
        id: int

    seats = db.collection(Seat)
    seats.put(Seat(1))
    db.put("seats/101", db.get("seats/1"))
    with pytest.warns(RuntimeWarning, match="would replace another document") as warnings:
        assert [seats[1], seats[101]] == [Seat(1), Seat(1)]
    assert len(warnings) == 1


@dataclass
class Location:
    town: Annotated[str | None, Formerly("city")] = None


@pytest.mark.parametrize(
    ("kind", "wrap", "path"),
    [
        (dict[str, Location], lambda item: {"home": item}, "at.home.town"),
        (dict[str, list[Location]], lambda item: {"home": [item]}, "at.home[].town"),
        (tuple[Location, Location], lambda item: [item, item], "at[].town"),
        (list[list[Location]], lambda item: [[item]], "at[].town"),
        (pydantic.RootModel[list[Location]], lambda item: [item], "at[].town"),
        (pydantic.RootModel[Location], lambda item: item, "at.town"),
        (Location | list[Location], lambda item: [item], "at[].town"),
    ],
)
def test_rql_follows_former_names_through_containers(memory, kind, wrap, path):
    locations = [{"city": "Ulm"}, {"town": "Ulm"}, {"city": "Rome"}]
    memory.collection("Rows").put_many({"at": wrap(location)} for location in locations)
    rows = memory.collection(make_dataclass("Row", [("at", kind)]))
    assert rows.count(f"{path} = 'Ulm'") == 2
    assert rows.where(f"{path} != 'Ulm'").delete() == 1


@pytest.mark.parametrize(("column", "towns"), [("town", ["ulm", "ROME"]), ("city", ["ULM", "rome"])])
def test_the_padding_of_a_named_column_erases_nothing(db, column, towns):
    rows = db.collection("Locations")
    keys = rows.put_many([{"city": "ulm"}, {"town": "rome"}])
    frame = rows.where().all().to_pandas()
    frame[column] = frame[column].str.upper()
    locations = db.collection(Location)
    with pytest.warns(RuntimeWarning, match="is not written"):
        locations.put_many(frame, id="id", columns=[column])
    assert [locations[key].town for key in keys] == towns


def test_a_migration_through_one_class_warns_when_it_changes_another(memory):
    coin, voucher = (make_dataclass(name, [("amount", int)]) for name in ("Coin", "Voucher"))
    memory.collection(coin | voucher, "Rows").put_many([coin(1), voucher(2)])
    with pytest.warns(RuntimeWarning, match="documents of other classes"):
        memory.collection(coin, "Rows").migrate(lambda row: row.update(amount=0), name="reset")


def test_a_dict_stores_the_defaults_that_an_instance_would(db):
    line = make_dataclass("Line", [("units", int, 1)], frozen=True)
    order = make_dataclass("Order", [("lines", list[line]), ("language", str, "en")])
    orders = db.collection(order)
    keys = [orders.put(order([line()])), orders.put({"lines": [{}]}), *orders.put_many([{"lines": [{}]}])]
    assert [db.get(key) for key in keys] == [{"lines": [{"units": 1}], "language": "en"}] * 3


@pytest.mark.parametrize(("kind", "default"), [(str, None), (float, float("inf")), (object, object())])
def test_a_default_that_cannot_be_stored_is_left_out(memory, kind, default):
    rows = memory.collection(make_dataclass("Row", [("number", int), ("other", kind, default)]))
    assert memory.get(rows.put({"number": 1})) == {"number": 1}


def test_a_misplaced_formerly_is_refused_instead_of_hiding_the_old_value(memory):
    @dataclass
    class AsDefault:
        hits: int = Formerly("visits")

    class AsModelDefault(pydantic.BaseModel):
        hits: int = Formerly("visits")

    @dataclass
    class WithoutName:
        hits: Annotated[int, Formerly] = 0

    for kind in (AsDefault, AsModelDefault, WithoutName):
        with pytest.raises(InvalidArgument, match=r"Annotated\[int, Formerly\(.visits.\)\]"):
            memory.collection(kind)
