"""A table that is mapped whole stays whole when its columns change, and `verify` names what it leaves out."""

import itertools
import json
import urllib.request

import pytest
from click.testing import CliRunner

from pynori.cdc.capture import Capture
from pynori.cdc.streaming import Stream
from pynori.cli.etl import command
from tests.cdc.sinks import child, root

BANK = """create table accounts (id int primary key, owner text);
    create table transfers (id int primary key, account int references accounts);
    insert into accounts values (1, 'Ann'), (2, 'Bob'); insert into transfers values (7, 1)"""


def etl(target, subcommand, *words):
    return CliRunner().invoke(command, [subcommand, f"{target.url}/{target.name}", "legacy", *words])


def capture(target, *options):
    return etl(target, "capture", "--from", target.source.url, "--table", "accounts", "--embed", "transfers", *options)


def definition(target):
    return target.ask("GET", "~/task?taskName=legacy&type=CdcSink")["Configuration"]


@pytest.fixture
def bank(target):
    target.sql(BANK)
    assert capture(target).exit_code == 0
    target.task_id = definition(target)["TaskId"]
    target.becomes(lambda: target.statistics().get("Phase"), "streaming")
    return target


def patch(target, id, script):
    target.ask("PATCH", f"~/docs?id={id}", {"Patch": {"Script": script}})


def test_added_columns_reach_all_documents(bank):
    bank.sql("alter table accounts add iban text; update accounts set iban = 'DE1' where id = 1")
    bank.sql("""alter table transfers add tags jsonb default '["new"]', add scan bytea default 'pdf'""")
    transfer = {"id": 7, "account": 1, "tags": ["new"]}
    ann = {"id": 1, "owner": "Ann", "iban": "DE1", "transfers": [transfer]}
    bank.holds("accounts/", {"1": ann, "2": {"id": 2, "owner": "Bob", "iban": None, "transfers": []}})
    assert bank.attachments("accounts/1") == {"transfers/7/scan": b"pdf"}


def test_verify_waits_for_a_new_column_and_is_not_equal_without_it(bank):
    with bank.disabled():
        bank.sql("alter table accounts add iban text default 'DE1'")
        assert etl(bank, "verify").exit_code == 8
    result = etl(bank, "verify")
    assert result.exit_code == 0 and "not compared" not in result.output, result.output
    assert bank.documents("accounts/")["2"]["iban"] == "DE1"


@pytest.mark.parametrize("is_reset", [False, True])
def test_renamed_and_dropped_columns_leave_nothing_behind(bank, is_reset):
    bank.sql("alter table accounts add photo bytea default 'jpg', add age int default 3")
    bank.becomes(lambda: bank.attachments("accounts/2"), {"photo": b"jpg"})
    with bank.disabled():
        patch(bank, "accounts/2", "this.own = true")
        bank.sql("alter table accounts rename owner to holder; alter table accounts drop photo, drop age")
        bank.sql("alter table transfers add n int default 1")
        if is_reset:
            assert etl(bank, "reset").exit_code == 0
    ann = {"id": 1, "holder": "Ann", "transfers": [{"id": 7, "account": 1, "n": 1}]}
    bob = {"id": 2, "holder": "Bob", "own": True, "transfers": []}
    bank.holds("accounts/", {"1": ann, "2": bob})
    assert bank.attachments("accounts/2") == {}

    patch(bank, "accounts/2", "this.age = 40")  # The name is free for the application again.
    bank.sql("alter table transfers rename n to m")
    ann["transfers"] = [{"id": 7, "account": 1, "m": 1}]
    bank.holds("accounts/", {"1": ann, "2": bob | {"age": 40}})


def test_a_column_whose_name_is_taken_stops_the_task_and_verify(bank):
    bank.sql("alter table accounts add transfers int")
    words = "the column 'transfers' of 'public.accounts' cannot be mapped"
    bank.becomes(lambda: words in bank.problems(), True)
    result = etl(bank, "verify")
    assert result.exit_code != 0 and words in result.output


def test_a_task_that_must_not_reload_warns_of_a_new_column(target):
    target.sql(BANK)
    transfers = child("transfers", "id", "account", Patch="this.seen = true")
    target.define(root("accounts", "id", OtherColumns="PascalCase", EmbeddedTables=[transfers]))
    with target.disabled():
        patch(target, "Accounts/2", "this.own = true")
        target.sql("alter table accounts add bank_code int default 5")
    target.becomes(lambda: "may be stale" in target.problems(), True)
    result = etl(target, "verify")
    assert result.exit_code == 7 and "BankCode" in result.output
    target.sql("update accounts set owner = 'Bo' where id = 2")
    bob = {"id": 2, "Owner": "Bo", "BankCode": 5, "own": True, "transfers": []}
    target.becomes(lambda: target.documents("Accounts/")["2"], bob)


def test_verify_names_the_columns_that_a_fixed_mapping_leaves_out(target):
    target.sql(BANK)
    assert capture(target, "--fixed-columns").exit_code == 0
    target.sql("alter table accounts add iban text default 'DE1'; alter table transfers add a int, add b int")
    result = etl(target, "verify")
    assert result.exit_code == 0, result.output
    assert "public.accounts that are not mapped to accounts, and so are not compared: iban." in result.output
    assert "public.transfers that are not mapped to accounts.transfers, and so are not compared: a, b." in result.output
    assert target.documents("accounts/")["2"] == {"id": 2, "owner": "Bob", "transfers": []}


def test_an_update_by_a_client_of_ravendb_keeps_tables_whole(bank):
    task = definition(bank)
    del task["Tables"][0]["OtherColumns"], task["Tables"][0]["EmbeddedTables"][0]["OtherColumns"]
    url = f"{bank.url}/databases/{bank.name}/admin/cdc-sink?id={task['TaskId']}"
    headers = {"Raven-Client-Version": "7.2.0"}
    urllib.request.urlopen(urllib.request.Request(url, json.dumps(task).encode(), headers, method="PUT")).close()
    (accounts,) = definition(bank)["Tables"]
    assert accounts["OtherColumns"] == accounts["EmbeddedTables"][0]["OtherColumns"] == "SameName"


def test_capture_does_not_choose_between_two_foreign_keys(target):
    target.sql(f"{BANK}; alter table transfers add payee int references accounts default 2")
    refused = capture(target)
    assert refused.exit_code == 2
    assert "--join transfers:account=accounts or --join transfers:payee=accounts" in refused.output
    both = capture(target, "--join", "transfers:account=accounts", "--join", "transfers:payee=accounts")
    assert "must name each table once" in both.output
    assert capture(target, "--join", "transfers:payee=accounts").exit_code == 0
    target.becomes(lambda: target.documents("accounts/").get("2")["transfers"], [{"id": 7, "account": 1, "payee": 2}])


@pytest.mark.parametrize(("table", "owner"), [("accounts", "this"), ("transfers", "this.transfers[0]")])
def test_a_column_that_is_added_during_a_load_is_checked_before_it_is_written(bank, monkeypatch, table, owner):
    bind, check_source = Capture._bind, Stream._check_source
    binding_numbers = itertools.count(1)

    def migrate_before_second_binding(capture, session):
        if next(binding_numbers) == 2:  # the one that follows the loads
            bank.sql(f"alter table {table} add iban text, add note text; update {table} set iban = 'DE1'")
        return bind(capture, session)

    def check_source_after_writing(stream):
        if stream._writer.row_count:
            check_source(stream)

    with bank.disabled():
        patch(bank, "accounts/1", f"{owner}.note = 'mine'")
        before = bank.documents("accounts/")
        monkeypatch.setattr(Capture, "_bind", migrate_before_second_binding)
        monkeypatch.setattr(Stream, "_check_source", check_source_after_writing)
    bank.says(f"the new column 'note' of 'public.{table}' would overwrite 'note'")
    assert bank.documents("accounts/") == before

    patch(bank, "accounts/1", f"delete {owner}.note")
    bank.becomes(lambda: "DE1" in str(bank.documents("accounts/")["1"]), True)


@pytest.mark.parametrize("listed", [[], ["owner"]])
def test_a_column_that_is_left_out_later_leaves_nothing_behind(target, listed):
    target.sql(f"{BANK}; alter table accounts add pin int default 1234, add photo bytea default 'jpg'")
    target.define(root("accounts", "id", OtherColumns="SameName"))
    target.becomes(lambda: target.attachments("Accounts/2"), {"photo": b"jpg"})
    patch(target, "Accounts/2", "this.own = true")
    target.define(root("accounts", " ".join(["id", *listed]), OtherColumns="Ignore"))
    bob = {"id": 2, "own": True} | dict.fromkeys(listed, "Bob")
    target.becomes(lambda: target.documents("Accounts/")["2"], bob)
    assert target.attachments("Accounts/2") == {}

    with target.disabled():
        patch(target, "Accounts/2", "this.pin = 1")  # The name is free for the application again.
        target.sql("delete from transfers; delete from accounts where id = 1")
        assert etl(target, "reset").exit_code == 0
    target.holds("Accounts/", {"2": bob | {"pin": 1}})


def test_a_table_that_becomes_whole_does_not_overwrite_the_applications_property(target):
    target.sql("create table t (id int primary key, a int, note text); insert into t values (1, 1, 'theirs')")
    target.define(root("t", "id a"))
    target.holds("T/", {"1": {"id": 1, "a": 1}})
    patch(target, "T/1", "this.note = 'mine'")
    target.define(root("t", "id a", OtherColumns="SameName"))
    target.says("the new column 'note' of 'public.t' would overwrite 'note'")
    assert target.documents("T/")["1"]["note"] == "mine"
    patch(target, "T/1", "delete this.note")
    target.becomes(lambda: target.documents("T/")["1"].get("note"), "theirs")
