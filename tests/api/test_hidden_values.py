"""A class or a copy hides no stored value in silence."""

from dataclasses import dataclass
from typing import Annotated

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


@pytest.mark.parametrize("stored", ["TEA", 2])
def test_a_read_warns_of_a_value_that_the_id_hides(db, stored):
    db.put("spares/12", {"id": stored})
    with pytest.warns(RuntimeWarning, match="that is not its id"):
        assert db.collection(Spare)[12] == Spare("spares/12")


@pytest.mark.filterwarnings("error::RuntimeWarning")
@pytest.mark.parametrize("stored", [None, "", 12, "12", "Spares/12", "spares/original"])
def test_a_stored_key_or_the_id_of_an_original_gives_no_warning(memory, stored):
    memory.put("spares/12", {"id": stored})
    assert memory.collection(Spare)[12] == Spare("spares/12")


def test_a_read_warns_of_a_value_that_the_padding_of_a_frame_hides(db):
    @dataclass
    class Caller:
        phone: Annotated[str | None, Formerly("tel")] = None

    rows = db.collection("Rows")
    rows.put_many([{"tel": "1"}, {"phone": "2"}])
    db.collection("Callers").put_many(rows.where().all().to_pandas())
    with pytest.warns(RuntimeWarning, match="hides a value under the former name 'tel'"):
        assert list(db.collection(Caller)) == [Caller(None), Caller("2")]


def test_an_archived_copy_does_not_expire_with_its_original(db):
    def archive(cart, step):
        step.put("archives/1", cart)
        step.put("carts/2", cart)

    db.collection("Carts").put({"total": 1}, id=1, ttl=3_600)
    db.migrate([Migration("archive", "Carts", archive)])
    assert ["@expires" in db.get(id).metadata for id in ("carts/1", "carts/2", "archives/1")] == [True, True, False]
