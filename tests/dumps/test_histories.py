"""An import does not join documents that have been through different migrations."""

import json
import re
from pathlib import Path

import pytest

from pynori import Migration
from pynori.documents.catalog import PastMigrations
from pynori.documents.export.arrivals import Arrival
from tests.dumps.places import move
from tests.dumps.places import new_place as new_place

WHOLE = ["all.jsonl", "all.ravendbdump"]
EXPORTS = [*WHOLE, "one.jsonl --collection orders", "one.ravendbdump --collection orders"]


def to_cents(order):
    order["total"] *= 100


MIGRATIONS = [Migration("cents", "Orders", to_cents)]


def fill(place, *totals, is_migrated=False):
    with place.open() as db:
        for total in totals:
            db.collection("Orders").put({"total": total}, id=total)
        if is_migrated:
            db.migrate(MIGRATIONS)
    return place


def migrated_totals(place):
    with place.open() as db:
        db.migrate(MIGRATIONS)
        return sorted(order["total"] for order in db.collection("Orders"))


def refusal_of(source, target, exported, imported=""):
    """Return the message of a refused import, which must have changed nothing."""
    before = target.run("export").stdout
    source.run(f"export -o {exported}")
    result = target.run(f"import {exported.split()[0]} {imported}", 1 if ".jsonl" in exported else 6)
    assert target.run("export").stdout == before
    return " ".join(result.output.split())


@pytest.mark.parametrize("exported", EXPORTS)
def test_migrated_documents_do_not_join_unmigrated_ones(new_place, exported):
    source = fill(new_place(), 1, is_migrated=True)
    target = fill(new_place(), 2)
    assert "Run it here" in refusal_of(source, target, exported, "--replace")
    move(source, fill(target, is_migrated=True), exported, "--replace")
    assert migrated_totals(target) == [100, 200]


@pytest.mark.parametrize("exported", EXPORTS)
def test_unmigrated_documents_do_not_join_migrated_ones(new_place, exported):
    target = fill(new_place(), 2, is_migrated=True)
    assert "Run it in the source" in refusal_of(fill(new_place(), 1), target, exported)


@pytest.mark.parametrize("file", WHOLE)
def test_a_record_does_not_arrive_beside_unmigrated_documents(new_place, file):
    assert "has not run in this" in refusal_of(fill(new_place(), is_migrated=True), fill(new_place(), 2), file)


@pytest.mark.parametrize("file", WHOLE)
def test_an_older_export_replaces_all_documents_only_without_the_record(new_place, file):
    source = fill(new_place(), 1)
    target = fill(new_place(), 1, is_migrated=True)
    [id] = re.findall(r"db\.delete\('(.*?)'\)", refusal_of(source, target, file, "--replace"))
    with target.open() as db:
        db.delete(id)
    assert migrated_totals(move(source, target, file, "--replace")) == [100]


@pytest.mark.parametrize("file", WHOLE)
def test_an_interrupted_or_finished_import_can_be_repeated(new_place, file):
    source = fill(new_place(), 1, is_migrated=True)
    target = move(source, new_place(), file)
    with target.open() as db:
        db.delete("@migrations/Orders/cents")  # as if the import had ended before it
    target.run(f"import {file}")
    fill(target, 200).run(f"import {file}")
    assert migrated_totals(target) == [100, 200]


@pytest.mark.parametrize("file", WHOLE)
def test_an_import_that_would_change_no_document_is_not_refused(new_place, file):
    target = fill(move(fill(new_place(), 0), new_place(), file), 2, is_migrated=True)
    target.run(f"import {file}")
    assert migrated_totals(target) == [0, 200]


@pytest.mark.parametrize("options", ["", "--collection orders"])
def test_concatenated_exports_need_the_same_history(new_place, options):
    parts = [fill(new_place(), total, is_migrated=total < 3).run(f"export {options}").stdout for total in (1, 3)]
    target = new_place()
    for first, second in (parts[0], parts[1]), (parts[1], parts[0]):
        Path("both.jsonl").write_text(first + second)
        assert "different migrations" in " ".join(target.run("import both.jsonl", 1).output.split())
    Path("both.jsonl").write_text(parts[0])
    target.run("import both.jsonl")


def test_files_that_say_nothing_of_migrations_are_imported(new_place):
    target = fill(new_place(), is_migrated=True)
    first, second = ({"total": n, "@metadata": {"@id": f"orders/{n}", "@collection": "Orders"}} for n in (1, 2))
    Path("other.jsonl").write_text(json.dumps(first))
    Path("other.ravendbdump").write_text(json.dumps({"BuildVersion": 72000, "Docs": [second]}))
    target.run("import other.jsonl")
    target.run("import other.ravendbdump")
    assert migrated_totals(target) == [1, 2]


def test_a_migration_that_is_half_done_on_both_sides_fits_only_the_same_documents():
    half_done = PastMigrations(("cents",), ("cents",))
    assert Arrival(half_done, ("cents",), writes=True).against_documents(half_done) == ["cents"]
    assert Arrival(half_done, ("cents",), writes=True).against_records(half_done) == []
    assert Arrival(half_done, ("cents",), writes=False).against_documents(half_done) == []
