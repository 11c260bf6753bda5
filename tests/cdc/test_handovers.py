"""Rows may swap or hand over values that a unique rule of their collection covers."""

import pytest

import pynori
from pynori import limits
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
    for id in range(1, 21):
        seats.put({"a": 21 - id}, id=f"Seats/{id}")
    target.sql("create table notes (id int primary key, seat int); insert into notes values (5, 1)")
    target.define(SEATS | {"EmbeddedTables": [child("notes", "id", "seat")]}, MaxFailedDocuments=1)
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
