"""Classes that declare no history keep their results and their fast paths."""

from dataclasses import dataclass, field
from decimal import Decimal

import pydantic
import pytest

from pynori.api.models import model_of
from pynori.api.written_form import WrittenForms
from pynori.errors import DocumentDoesNotFit


@dataclass
class Line:
    sku: str
    price: Decimal = Decimal("1.50")


@dataclass
class Order:
    size: int
    lines: list[Line] = field(default_factory=list)
    note: str | None = "none"


@dataclass
class Rush(Order):
    hours: int = 2


class Aliased(pydantic.BaseModel, populate_by_name=True):
    hits: int = pydantic.Field(alias="Hits")


def test_an_update_repairs_a_document_unless_it_rests_on_a_missing_field(db):
    orders = db.collection(Order)
    F = orders.fields
    key = db.collection("Orders").put({"lines": [{}]})
    for condition in (F.size != 1, "size != 1", ~(F.size * 2 > 1), F.lines.sku != "a", "lines[].sku != 'a'"):
        with pytest.raises(DocumentDoesNotFit, match=key):
            orders.where(condition).update(size=1, lines=[])
    for values in ({"size": 1}, {"size": F.size + 1, "lines": []}):
        with pytest.raises(DocumentDoesNotFit):
            orders.where().update(values)
    assert orders.where(F.note == "none", "note != $note", note="x").update(size=1, lines=[]) == 1
    assert orders[key] == Order(1)


def test_select_and_aggregates_need_only_their_own_fields(db):
    db.collection("Orders").put_many([{"size": 1, "lines": 7}, {"size": 2, "note": None}])
    orders = db.collection(Order)
    F = orders.fields
    for selection in (orders.where().order_by(F.size), orders.where().order_by(F.size).limit(5)):
        assert selection.select(F.size) == [{"size": 1}, {"size": 2}]
        assert selection.select(F.note) == [{"note": "none"}, {"note": None}]
        assert selection.skip_invalid().select(F.size) == [{"size": 2}]
        assert selection.sum(F.size) == 3


def test_a_row_of_a_subclass_gets_nested_defaults_without_an_object():
    forms = WrittenForms(model_of(Order))
    assert forms.of(b'{"@class":"Rush","size":1,"lines":[{"sku":"a"}]}') == (
        b'{"@class":"Rush","size":1,"lines":[{"sku":"a","price":1.50}],"note":"none","hours":2}'
    )
    for text in (b'{"size":"1"}', b'{"size":1,"lines":[{}]}', b'{"size":1,"more":1}', b'{"@class":"No","size":1}'):
        assert forms.of(text) is None


def test_populate_by_name_is_no_rename(memory):
    rows = memory.collection(Aliased, "Rows", unique=["hits"])
    rows.put(Aliased(hits=1))
    memory.collection("Rows").put({"hits": 2})
    assert len(rows.query("order by hits")) == 2
