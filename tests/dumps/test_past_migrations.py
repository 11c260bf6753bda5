"""A migration does not run again, unasked, on a collection that was imported without the records of migrations."""

import json
import re

import pytest

from pynori import Migration
from pynori.client.http import HttpClient
from pynori.documents.catalog import Catalog, PastMigrations
from pynori.documents.export.migrations import between, migrations_of
from pynori.errors import InvalidArgument
from tests.dumps.places import Place, move
from tests.dumps.places import new_place as new_place

# The options of an export and those of its import, for each way to move only the tariffs.
WAYS = [
    ("one.jsonl --collection tariffs", ""),
    ("one.jsonl --collection tariffs", "--no-rules"),
    ("one.jsonl --collection tariffs --no-rules", ""),
    ("one.jsonl --collection tariffs --documents-only", "--collection TARIFFS"),
    ("one.ravendbdump --collection tariffs", ""),
    ("one.ravendbdump --collection tariffs", "--only Documents"),
    ("one.ravendbdump --collection tariffs --documents-only", ""),
    ("all.ravendbdump", "--collection tariffs"),
]


def to_cents(tariff):
    tariff["price"] *= 100


def greet(user):
    user["name"] += "!"


MIGRATIONS = [Migration("greet", "Users", greet), Migration("To/Cents", "Tariffs", to_cents)]


@pytest.fixture
def source(new_place) -> Place:
    place = new_place()
    with place.open() as db:
        for number in (1, 2):
            db.collection("Tariffs").put({"price": number}, id=number)
        db.collection("Users").put({"name": "ada"}, id=1)
        db.migrate(MIGRATIONS)
    return place


def prices(db, collection="Tariffs"):
    return sorted(tariff["price"] for tariff in db.collection(collection))


def choices(db, migrations=MIGRATIONS):
    """Return the calls that a refusal names: to record the migration as done, and to run it anyway."""
    with pytest.raises(InvalidArgument, match="would change them twice") as refusal:
        db.migrate(migrations)
    return re.findall(r"db\.put\(.*?\)", str(refusal.value))


@pytest.mark.parametrize(("exported", "imported"), WAYS)
def test_a_finished_migration_does_not_run_again_after_an_import(source, new_place, exported, imported):
    target = move(source, new_place(), exported, imported)
    target.run(f"import {exported.split()[0]} {imported}")
    with target.open() as db:
        db.collection("Users").put({"name": "bob"}, id=2)
        as_done, _ = choices(db)
        assert (db.migrations(), db.get("users/2")) == ([], {"name": "bob"})
        eval(as_done)
        db.migrate(MIGRATIONS)
        assert (prices(db), db.get("users/2")) == ([100, 200], {"name": "bob!"})


def test_each_kind_of_run_is_refused_until_it_is_chosen(source, new_place):
    with move(source, new_place()).open() as db:
        with pytest.raises(InvalidArgument, match="twice"):
            db.migrate(MIGRATIONS, dry_run=True)
        with pytest.raises(InvalidArgument, match="twice"):
            db.collection("Tariffs").migrate(to_cents, name="to/cents")
        _, anyway = choices(db)
        eval(anyway)
        for _ in range(2):
            db.migrate(MIGRATIONS)
        assert prices(db) == [10_000, 20_000]


@pytest.mark.parametrize("file", ["all.jsonl", "all.ravendbdump"])
def test_an_import_in_stages_needs_no_choice(source, new_place, file):
    with move(source, move(source, new_place()), file).open() as db:
        assert (db.migrate(MIGRATIONS), prices(db)) == ([], [100, 200])


@pytest.mark.parametrize("exported", ["next.jsonl", "next.ravendbdump", "next.ravendbdump --documents-only"])
def test_the_names_travel_on_with_the_next_export(source, new_place, exported):
    with move(move(source, new_place()), new_place(), exported).open() as db:
        assert choices(db)


@pytest.mark.parametrize("exported", ["one.jsonl --collection tariffs", "all.jsonl"])
def test_the_names_follow_the_rows_into_another_collection(source, new_place, exported):
    with move(source, new_place(), exported, "--collection Prices --full-ids").open() as db:
        assert choices(db, [Migration("to/cents", "Prices", to_cents)])
        db.migrate([Migration("to/cents", "Tariffs", to_cents)])


@pytest.mark.parametrize("file", ["one.jsonl", "one.ravendbdump"])
def test_the_refusal_says_that_a_migration_was_half_done(source, new_place, file):
    with source.open() as db:
        db.put("@migrations/Tariffs/fee", {"Last": "tariffs/1"}, collection="@migrations")
    target = move(source, new_place(), f"{file} --collection tariffs")
    with target.open() as db, pytest.raises(InvalidArgument, match=r"'fee' was half done.*too: 'To/Cents'"):
        db.migrate([Migration("fee", "Tariffs", greet), *MIGRATIONS])


@pytest.mark.parametrize("merge", [False, True])
def test_the_names_follow_a_rename(source, new_place, merge):
    with move(source, new_place()).open() as db:
        if merge:
            db.put("prices/9", {"price": 900})
        db.collection("Tariffs").rename("Prices", merge=merge, full_ids=True)
        assert choices(db, [Migration("to/cents", "Prices", to_cents)])
        assert list(db.backend.catalog().collections) == ["prices"]


def test_an_emptied_collection_is_still_exported(source):
    with source.open() as db:
        db.collection("Tariffs").drop()
    assert source.run("export --collection tariffs").stdout == ""


@pytest.mark.parametrize("new_place", ["server", "shards"], indirect=True)
def test_the_route_of_an_export_names_the_migrations(source):
    url, name = source.address.rsplit("/", 1)
    with HttpClient(url) as client:
        first_line = client.request("GET", f"/databases/{name}/export?collection=Tariffs").splitlines()[0]
    entries = json.loads(first_line)["@metadata"]["@rules"]["Catalog"]["Collections"]
    assert entries == {"tariffs": {"Migrations": {"Names": ["to/cents"]}}}


def test_a_migration_that_has_finished_during_an_export_counts_as_half_done():
    def recorded(**states) -> Catalog:
        records = {name: json.dumps({"Last": "a/1", "Finished": state}).encode() for name, state in states.items()}
        return migrations_of((f"@migrations/A/{name}", record) for name, record in records.items())

    catalog = between(recorded(old="1", slow=None), recorded(old="1", slow="2", new="3"))
    assert catalog.entry("A").migrations == PastMigrations(("new", "old", "slow"), ("new", "slow"))
