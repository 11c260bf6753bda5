"""A write without the class does not hide the value that a document has under a former name of a field."""

from dataclasses import dataclass, field
from typing import Annotated

import pytest

import pynori
from pynori import Formerly
from pynori.errors import DuplicateValue, InvalidArgument


@dataclass
class Section:
    words: Annotated[int, Formerly("length")] = 0


@dataclass
class Page:
    hits: Annotated[int, Formerly("visits")] = 0
    sections: list[Section] = field(default_factory=list)
    notes: dict[str, Section] = field(default_factory=dict)


OLD = {"visits": 10, "sections": [{"length": 3}], "notes": {"a": {"length": 4}}}


def set_default(page):
    page.setdefault("hits", 0)


def in_session(db, pages):
    with db.session() as session:
        set_default(session.get("Pages", 1))
        session.save()


WRITES = {
    "increment": lambda db, pages: pages.increment(1, hits=1),
    "equal amount": lambda db, pages: pages.increment(1, hits=10),
    "function": lambda db, pages: pages.update(1, set_default),
    "by id": lambda db, pages: db.update("pages/1", set_default),
    "computed": lambda db, pages: pages.where().update(hits=pages.fields.visits + 1),
    "migration": lambda db, pages: pages.migrate(set_default, name="defaults"),
    "session": in_session,
    "item": lambda db, pages: pages.update(1, lambda page: page["sections"][0].update(words=0)),
    "mapping": lambda db, pages: pages.update(1, lambda page: page["notes"]["a"].update(words=0)),
}


@pytest.mark.parametrize("write", WRITES.values(), ids=WRITES)
def test_a_dict_does_not_hide_a_former_value(db, write):
    pages = db.collection("Pages")
    pages.put(OLD, id=1)
    typed = db.collection(Page)
    with pytest.raises(InvalidArgument, match="its former name"):
        write(db, pages)
    assert pages[1] == OLD
    assert typed.increment(1, hits=1).hits == 11
    assert pages.increment(1, hits=1)["hits"] == 12


def test_a_program_without_the_class_learns_the_former_names_from_the_catalog(url):
    with pynori.open(url) as typed, pynori.open(url) as untyped:
        pages = untyped.collection("Pages")
        pages.put(OLD, id=1)
        assert typed.collection(Page)[1].hits == 10
        with pytest.raises(InvalidArgument, match=r"Rename\('visits', 'hits'\)"):
            pages.increment(1, hits=1)
        pages.update(1, lambda page: page.update(hits=page.pop("visits") + 1))
        assert typed.collection(Page)[1].hits == 11


def test_a_new_rule_on_a_former_name_binds_a_program_that_is_running(url):
    with pynori.open(url) as typed, pynori.open(url) as untyped:
        pages = typed.collection(Page)
        pages.put(Page(1))
        untyped.collection("Pages", unique=["visits"]).put({"visits": 2})
        with pytest.raises(DuplicateValue):
            pages.put(Page(2))


def test_a_former_name_ends_when_the_class_no_longer_has_it(tmp_path):
    with pynori.open(tmp_path) as db:
        db.collection(Page).put(Page())

    @dataclass
    class Later:
        hits: int = 0
        visits: int = 0

    with pynori.open(tmp_path) as db:
        db.collection(Later, "Pages").put(Later())
        pages = db.collection("Pages")
        assert pages.increment(pages.put({"visits": 10}), hits=1) == {"visits": 10, "hits": 1}
