"""No query chooses between the different values that a document has under two names of a field."""

from dataclasses import dataclass, field
from typing import Annotated

import pydantic
import pytest

from pynori import Count, Formerly
from pynori.errors import DocumentDoesNotFit


@dataclass
class Part:
    hits: Annotated[int, Formerly("visits")] = 0


@dataclass
class Page:
    title: str = ""
    hits: Annotated[int, Formerly("visits")] = 0
    main: Part = field(default_factory=Part)


class Aliased(pydantic.BaseModel):
    title: str = ""
    hits: int = pydantic.Field(0, validation_alias=pydantic.AliasChoices("hits", "visits"))


HIDING = {"visits": 10, "hits": 1}
PLACES = {
    "former name": (Page, lambda values: values, lambda fields: fields.hits),
    "alias": (Aliased, lambda values: values, lambda fields: fields.hits),
    "nested": (Page, lambda values: {"main": values}, lambda fields: fields.main.hits),
}
CALLS = {
    "count by the hidden value": lambda pages, hits: pages.where(hits > 5).count(),
    "count by the visible value": lambda pages, hits: pages.where(hits == 1).count(),
    "negation": lambda pages, hits: pages.where(hits != 1).count(),
    "page": lambda pages, hits: pages.where(hits > 5).limit(5).all(),
    "order": lambda pages, hits: pages.where().order_by(-hits).first(),
    "select": lambda pages, hits: list(pages.where().select(hits)),
    "sum": lambda pages, hits: pages.where().sum(hits),
    "max": lambda pages, hits: pages.where().max(hits),
    "distinct": lambda pages, hits: pages.where().distinct(hits),
    "group": lambda pages, hits: pages.where().group_by(hits, n=Count()),
    "update": lambda pages, hits: pages.where(hits == 1).update({hits: 2}),
    "delete": lambda pages, hits: pages.where(hits > 8).delete(),
}


@pytest.fixture(params=PLACES)
def hiding(db, request):
    kind, place, field_of = PLACES[request.param]
    stored = db.collection("Pages")
    stored.put({"title": "hiding", **place(HIDING)}, id=1)
    stored.put({"title": "plain", **place({"hits": 7})}, id=2)
    pages = db.collection(kind, "Pages")
    return pages, field_of(pages.fields)


@pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)
def test_a_query_does_not_read_past_a_hidden_value(db, hiding, call):
    before = db.get("pages/1")
    with pytest.raises(DocumentDoesNotFit, match="different values"):
        call(*hiding)
    assert db.get("pages/1") == before


def test_a_hidden_value_does_not_stop_a_query_that_needs_neither_value(hiding):
    pages, hits = hiding
    assert pages.where(hits == 7).count() == 1
    assert pages.where(hits > 5).skip_invalid().count() == 1
    assert pages.where().skip_invalid().sum(hits) == 7
    assert pages.where().distinct(pages.fields.title) == ["hiding", "plain"]
