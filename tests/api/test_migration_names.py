"""A changed name of a migration, a collection or a field neither repeats nor loses anything in silence."""

import asyncio
import json
from dataclasses import dataclass
from pathlib import Path
from types import FunctionType
from typing import Annotated

import pytest

import pynori
from pynori import Formerly, Migration, Rename, limits
from pynori.api.migrations import calls
from pynori.errors import InvalidArgument

pytestmark = pytest.mark.filterwarnings("error::UserWarning")
FORWARDING = json.loads((Path(__file__).parent / "testdata/migration_forwarding.json").read_text())


def double(row):
    row["n"] *= 2


def tag(row):
    row["tag"] = 1


def fill(db, *numbers):
    rows = db.collection("Rows")
    rows.put_many({"n": number} for number in numbers)
    return rows


def numbers_in(db, name):
    return sorted(row["n"] for row in db.collection(name))


@pytest.fixture
def half_done(memory, monkeypatch):
    """The rows after `double` has changed the first and failed at the second, which is correct now."""
    monkeypatch.setattr(limits, "MIGRATION_STEP_DOCUMENTS", 1)
    rows = memory.collection("Rows")
    _, id = rows.put_many([{"n": 1}, {}])
    with pytest.raises(KeyError):
        rows.migrate(double)
    rows.update(id, n=5)
    return rows


def test_a_migration_that_moves_into_a_list_under_a_new_name_does_not_run_twice(memory):
    rows = fill(memory, 1)
    rows.migrate(double)
    with pytest.raises(InvalidArgument, match="restore the name 'double'"):
        memory.migrate([Migration("twice", rows, double)])
    assert memory.migrate([Migration("double", rows, double)]) == []
    memory.migrate([Migration("double", rows, double), Migration("twice", rows, double)])
    assert numbers_in(memory, "Rows") == [4]


class Rate:
    factor = 2


def multiply(row):
    row["n"] *= Rate.factor


def test_a_function_that_cannot_be_compared_exactly_does_not_run_twice(memory):
    rows = fill(memory, 3)
    rows.migrate(multiply)
    with pytest.raises(InvalidArgument, match="restore the name 'multiply'"):
        memory.migrate([Migration("0001 multiply", rows, multiply)])
    assert numbers_in(memory, "Rows") == [6]


def test_the_last_migration_does_not_run_twice_when_it_is_renamed_and_the_older_ones_are_dropped(memory):
    rows = fill(memory, 1)
    memory.migrate([Migration("tag", rows, tag), Migration("double", rows, double)])
    with pytest.raises(InvalidArgument, match="restore the name 'double'"):
        memory.migrate([Migration("twice", rows, double)])


def test_the_only_migration_is_not_edited_and_renamed_in_silence(memory):
    rows = fill(memory, 1)
    memory.migrate([Migration("double", rows, double)])
    with pytest.raises(UserWarning, match="none of the recorded migrations, such as 'double'"):
        memory.migrate([Migration("twice", rows, lambda row: double(row))])
    assert numbers_in(memory, "Rows") == [2]


def test_a_half_done_migration_does_not_begin_again_under_a_new_name(memory, half_done):
    renamed = FunctionType(double.__code__, globals(), "retry")
    renamed.__qualname__ = "retry"
    with pytest.raises(InvalidArgument, match="name='double'"):
        half_done.migrate(renamed)
    for function in (double, tag):
        with pytest.raises(InvalidArgument, match="has begun"):
            memory.migrate([Migration("retry", half_done, function)])
    with pytest.warns(UserWarning, match="'double' is half done"):
        assert half_done.migrate(tag) == 2
    half_done.migrate(double)
    assert numbers_in(memory, "Rows") == [2, 10]


def test_a_chosen_name_begins_again_beside_a_half_done_migration_with_a_warning(memory, half_done):
    with pytest.warns(UserWarning, match="'double' is half done"):
        assert half_done.migrate(double, name="again") == 2


def test_a_migration_of_a_renamed_collection_is_not_skipped(db):
    rows = fill(db, 1)
    db.migrate([Migration("double", rows, double)])
    rows.rename("Lines", full_ids=True)
    db.collection("Lines").rename("Items", full_ids=True)
    assert db.migrate([Migration("double", rows, double)]) == []
    for dry_run in (True, False):
        with pytest.raises(InvalidArgument, match="from 'Rows' to 'Items'"):
            db.migrate([Migration("double", rows, double), Migration("again", rows, double)], dry_run=dry_run)
    with pytest.raises(InvalidArgument, match="from 'Rows' to 'Items'"):
        rows.migrate(tag)
    db.migrate([Migration("double", "Items", double), Migration("again", "Items", double)])
    db.collection("Items").rename("Rows", full_ids=True)
    assert rows.migrate(tag) == 1
    assert numbers_in(db, "Rows") == [4]


def test_the_name_of_a_renamed_collection_can_be_used_again(memory):
    fill(memory, 1).rename("Archive", full_ids=True)
    rows = fill(memory, 5)
    with pytest.warns(UserWarning, match="'@migrations/@renamed/Rows/@to'"):
        assert rows.migrate(double) == 1
    assert memory.get("@migrations/@renamed/Rows/@to") == FORWARDING
    memory.delete("@migrations/@renamed/Rows/@to")
    assert rows.migrate(tag) == 1


def test_an_edited_and_renamed_migration_keeps_its_place_in_a_renamed_collection(memory):
    rows = fill(memory, 1)
    memory.migrate([Migration("tag", rows, tag), Migration("double", rows, double)])
    rows.rename("Items", full_ids=True)
    with pytest.raises(InvalidArgument, match="which the list lacks"):
        memory.migrate([Migration("tag", "Items", tag), Migration("twice", "Items", lambda row: double(row))])


def test_a_migration_takes_an_async_collection_but_no_other_object_with_a_name(tmp_path):
    async def name_collection():
        async with pynori.aopen("mem://") as db:
            return Migration("tag", db.collection("Rows"), tag).collection

    assert asyncio.run(name_collection()) == "Rows"
    with pytest.raises(InvalidArgument, match="must be a collection"):
        Migration("tag", tmp_path, tag)


def to_login(user):
    user["login"] = user.pop("email").lower()


def test_a_unique_rule_does_not_lapse_in_silence(db):
    users = db.collection("Users", unique=["mail"])
    users.put_many([{"mail": "A"}, {"mail": "B"}])
    migrations = [Migration("email", users, Rename("mail", "email")), Migration("login", users, to_login)]
    for dry_run in (True, False):
        with pytest.raises(pynori.errors.InvalidArgument, match=r"rule on \['email'\], and adds \['login'\]"):
            db.migrate(migrations, dry_run=dry_run)
    assert list(users) == [{"email": "A"}, {"email": "B"}]


@pytest.mark.parametrize("function", [to_login, lambda user: user.update(email=None, is_closed=True)])
def test_a_unique_value_may_be_cleared_or_move_to_a_unique_field(memory, function):
    memory.collection("Users", unique=["email"]).put({"email": "A"})
    migrations = [Migration("change", memory.collection("Users", unique=["email", "login"]), function)]
    for dry_run in (True, False):
        assert memory.migrate(migrations, dry_run=dry_run)[0].changed_count == 1


def test_a_misspelled_rename_warns_although_a_document_has_the_new_name(memory):
    pages = memory.collection("Pages")
    pages.put_many([{"hits": 1}, {"pageVisits": 7}])
    with pytest.warns(UserWarning, match="neither field"):
        memory.migrate([Migration("hits", pages, Rename("page_visits", "hits"))])


@dataclass
class Event:
    user: str = ""


@dataclass
class SignedUp(Event):
    plan: Annotated[str, Formerly("tier")] = ""


@dataclass
class Paid(Event):
    tier: str = "basic"


@dataclass
class Log:
    entries: list[SignedUp]


def test_a_rename_does_not_take_the_field_of_a_related_class(memory):
    events = memory.collection(Event, subclasses=[Paid])
    key = events.put(Paid(tier="gold"))
    with pytest.raises(InvalidArgument, match=r"would hide the value of Paid\.tier.*tests '@class'"):
        memory.migrate([Migration("plan", events, Rename("tier", "plan"))])
    with pytest.raises(InvalidArgument, match="would hide the value"):
        events.migrate(Rename("tier", "plan"), name="plan")
    assert events[key] == Paid(tier="gold")


def test_a_new_database_replays_a_rename_beside_later_classes(memory):
    memory.migrate([Migration("plan", Event, Rename("tier", "plan"))])
    assert [state.name for state in memory.migrations() if state.finished] == ["plan"]


def test_a_rename_may_leave_a_value_to_a_later_function(memory):
    def finish(document):
        document["plan"] = document.pop("old").upper()

    key = memory.collection("SignedUps").put({"tier": "gold"})
    memory.migrate([Migration("aside", SignedUp, Rename("tier", "old")), Migration("finish", SignedUp, finish)])
    assert memory.get(key) == {"plan": "GOLD"}


def test_a_rename_must_end_at_a_name_that_the_class_reads(memory):
    logs = memory.collection(Log)
    key = memory.collection("Logs").put({"entries": [{"tier": "gold"}]})
    first = Migration("level", logs, Rename("entries.tier", "entries.level"))
    with pytest.raises(InvalidArgument, match=r"does not read 'level'\. Rename it to 'plan'"):
        memory.migrate([first], dry_run=True)
    memory.migrate([first, Migration("plan", logs, Rename("entries.level", "entries.plan"))])
    assert memory.get(key) == {"entries": [{"plan": "gold"}]}


def test_a_rename_is_checked_against_the_results_of_earlier_migrations(memory):
    key = memory.collection("Logs").put({"lines": [{"tier": "gold"}]})
    parent = Migration("entries", Log, Rename("lines", "entries"))
    with pytest.raises(InvalidArgument, match="does not read 'level'"):
        memory.migrate([parent, Migration("level", Log, Rename("entries.tier", "entries.level"))])
    assert memory.get(key) == {"entries": [{"tier": "gold"}]}


def test_a_rename_that_another_worker_has_finished_is_not_refused(memory, monkeypatch):
    key = memory.collection("Logs").put({"lines": [{"tier": "gold"}]})
    migrations = [
        Migration("level", Log, Rename("entries.tier", "entries.level")),
        Migration("entries", Log, Rename("lines", "entries")),
    ]

    def check_after_another_worker(*arguments):
        monkeypatch.undo()
        with pytest.warns(UserWarning, match="has changed nothing"):
            memory.migrate(migrations)
        calls.check_rename(*arguments)

    monkeypatch.setattr(calls, "check_rename", check_after_another_worker)
    assert memory.migrate(migrations) == []
    assert memory.get(key) == {"entries": [{"tier": "gold"}]}
