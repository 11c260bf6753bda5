"""Rows may swap or hand over values that a unique rule of their collection covers."""

import contextlib

import pytest

import pynori
from pynori import limits
from pynori.cdc.state import State
from tests.cdc.sinks import child, root

SEATS = root("seats", "id a")


@pytest.fixture(autouse=True)
def seats(target, monkeypatch):
    """Twenty rows, which take several commits and several refreshes."""
    monkeypatch.setattr(limits, "CDC_BATCH_ROWS_MAX", 4)
    monkeypatch.setattr(limits, "CDC_REFRESH_DOCUMENTS_MAX", 4)
    target.sql("create table seats (id int primary key, a int)")
    target.sql("insert into seats select n, n from generate_series(1, 20) n")
    with pynori.open(f"{target.url}/{target.name}") as db:
        yield db.collection("Seats", unique=["a"])


def wait_for_rows(target):
    rows = {str(id): int(a) for id, a in target.sql("select id, a from seats")}
    target.becomes(lambda: {id: seat["a"] for id, seat in target.documents("Seats/").items()}, rows)
    target.becomes(lambda: (target.failures(), target.state()["Refreshing"]), ({}, []))


@pytest.mark.parametrize("value", ["3 - a where id < 3", "21 - a", "a + 1", "mod(a, 20) + 1"])
def test_swaps_in_one_transaction_do_not_stop_the_task(target, value):
    target.define(SEATS, MaxFailedDocuments=1)
    wait_for_rows(target)
    target.sql(f"update seats set a = {value}")
    wait_for_rows(target)


def test_a_backlog_of_swaps_does_not_stop_the_task(target):
    target.define(SEATS, MaxFailedDocuments=1)
    with target.disabled():
        for value in ("21 - a", "a + 1", "a + 1"):
            target.sql(f"update seats set a = {value}")
        target.sql("delete from seats where id = 7")
    wait_for_rows(target)


def test_a_load_over_swapped_documents_does_not_stop_the_task(target, seats):
    with pynori.open(f"{target.url}/{target.name}") as db:
        for id in range(1, 21):
            db.put(f"Seats/{id}", {"a": 21 - id}, collection=seats.name)
    target.sql("create table notes (id int primary key, seat int); insert into notes values (5, 1)")
    target.define(SEATS | {"EmbeddedTables": [child("notes", "id", "seat")]}, MaxFailedDocuments=1, replace=True)
    wait_for_rows(target)
    assert target.documents("Seats/")["1"]["notes"] == [{"id": 5}]


def test_a_swap_does_not_lose_items_that_spell_their_key_differently(target):
    target.sql("alter table seats alter id type numeric")
    target.sql("create table notes (id int primary key, seat numeric); insert into notes values (5, 1.0)")
    target.define(SEATS | {"EmbeddedTables": [child("notes", "id", "seat")]})
    wait_for_rows(target)
    target.sql("update seats set a = 21 - a")
    wait_for_rows(target)
    assert target.documents("Seats/")["1"]["notes"] == [{"id": 5}]


def test_a_reload_does_not_sweep_postponed_documents(target, seats):
    target.define(SEATS, MaxFailedDocuments=1)
    with target.disabled():
        seats.update("Seats/1", added=True)
        target.sql("alter table seats add b int; update seats set a = 21 - a; delete from seats where id = 20")
        target.define(root("seats", "id a b"), MaxFailedDocuments=1)
    wait_for_rows(target)
    assert seats["Seats/1"]["added"]


@pytest.mark.parametrize("release", ["update seats set a = 1", "update seats set a = 50", "delete from seats"])
def test_a_duplicate_does_not_stay_failed_after_its_value_is_released(target, release):
    target.define(SEATS)
    wait_for_rows(target)
    target.sql("update seats set a = 2 where id = 1")
    target.becomes(lambda: list(target.failures()), ["Seats/1"])
    target.sql(f"{release} where id = 2")
    wait_for_rows(target)


def test_a_real_duplicate_does_not_fail_the_swap_around_it(target):
    target.define(SEATS)
    wait_for_rows(target)
    target.sql("update seats set a = case id when 2 then 9 else 4 - a end where id < 4")
    target.becomes(lambda: list(target.failures()), ["Seats/2"])
    target.becomes(lambda: [target.documents("Seats/")[id]["a"] for id in "123"], [3, 2, 1])
    assert "must be unique" in target.failures()["Seats/2"]


def test_postponed_documents_are_not_lost_in_a_restart(target, monkeypatch):
    target.define(SEATS, MaxFailedDocuments=1)
    wait_for_rows(target)
    with monkeypatch.context() as patch:
        patch.setattr("pynori.cdc.streaming.write_postponed", lambda *_: None)
        target.sql("update seats set a = 21 - a")
        target.becomes(lambda: ["Seats", ["20"]] in target.state()["Refreshing"], True)
        target.switch(False)
    target.switch(True)
    wait_for_rows(target)


def test_too_many_real_duplicates_stop_the_task_until_they_are_repaired(target):
    target.define(SEATS, MaxFailedDocuments=1)
    wait_for_rows(target)
    target.sql("update seats set a = 1")
    target.becomes(lambda: len(target.failures()), 2)
    target.sql("update seats set a = 21 - id")
    target.ask("POST", "~/admin/etl/retry?configurationName=legacy")
    wait_for_rows(target)


@pytest.mark.parametrize("value", ["201 - a", "case mod(id, 2) when 0 then 202 - a else -a end"])
def test_the_state_does_not_grow_with_the_size_of_a_swap(target, monkeypatch, value):
    """The second value makes refused and accepted rows alternate."""
    monkeypatch.setattr(limits, "CDC_POSTPONED_SIZE_BYTES_MAX", 200)
    monkeypatch.setattr(limits, "CDC_BATCH_ROWS_MAX", 64)
    target.sql("insert into seats select n, n from generate_series(21, 200) n")
    target.define(SEATS, MaxFailedDocuments=50)
    wait_for_rows(target)
    key_counts = []
    encode = State.json

    def count_keys(state):
        key_counts.append(len(state.refreshing))
        return encode(state)

    with monkeypatch.context() as patch:
        patch.setattr(State, "json", count_keys)
        target.sql(f"update seats set a = {value}")
        target.becomes(lambda: len(target.failures()), 51)
    assert 0 < max(key_counts) <= 200 // len('["Seats",["1"]],')
    assert len(key_counts) < 250
    with pynori.open(f"{target.url}/{target.name}") as db:
        db.delete_index("Unique/Seats/a")
    target.ask("POST", "~/admin/etl/retry?configurationName=legacy")
    wait_for_rows(target)


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("change", ["insert into seats values (30, 1)", "update seats set a = 1 where id = 2"])
def test_a_postponed_row_does_not_vanish_when_deletes_are_ignored(target, monkeypatch, change, restarts):
    target.define(SEATS | {"OnDelete": {"IgnoreDeletes": True}})
    wait_for_rows(target)
    with monkeypatch.context() as patch:
        patch.setattr("pynori.cdc.streaming.write_postponed", lambda *_: None)
        target.sql(f"{change}; delete from seats where id > 1")
        target.becomes(lambda: len(target.state()["Refreshing"]), 1)
        if restarts:
            target.switch(False)
    if restarts:
        target.switch(True)
    id = "Seats/30" if "insert" in change else "Seats/2"
    target.becomes(lambda: (list(target.failures()), target.state()["Refreshing"]), ([id], []))
    assert "deleted at the source" in target.failures()[id]
    with target.disabled():
        target.sql("insert into seats values (40, 40)")
    target.becomes(lambda: "40" in target.documents("Seats/"), True)
    target.becomes(lambda: (list(target.failures()), target.state()["Refreshing"]), ([id], []))
    target.ask("POST", "~/admin/etl/retry?configurationName=legacy&discard=true")
    target.becomes(target.failures, {})


@pytest.mark.parametrize("restarts", [False, True])
def test_a_failed_row_without_a_unique_key_does_not_vanish_when_deletes_are_ignored(target, restarts):
    target.sql("alter table seats drop constraint seats_pkey, replica identity full")
    target.define(SEATS | {"OnDelete": {"IgnoreDeletes": True}})
    wait_for_rows(target)
    target.sql("insert into seats values (30, 1)")
    target.becomes(lambda: list(target.failures()), ["Seats/30"])
    with target.disabled() if restarts else contextlib.nullcontext():
        target.sql("delete from seats where id > 1")
    target.becomes(lambda: {id: "deleted" in error for id, error in target.failures().items()}, {"Seats/30": True})


def test_without_a_rule_deleting_a_bad_row_clears_its_failure(target):
    target.sql("create table rooms (id int primary key, a int)")
    target.define(root("rooms", "id a") | {"OnDelete": {"IgnoreDeletes": True}, "Patch": "if (this.a < 0) throw 'bad'"})
    target.sql("insert into rooms values (1, -1)")
    target.becomes(lambda: len(target.failures()), 1)
    target.sql("delete from rooms")
    target.becomes(target.failures, {})
