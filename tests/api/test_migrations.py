"""The meaning of migrations. `contract/test_migrations.py` runs them in every kind of database."""

import asyncio
import copy
import json
import random
import re
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from decimal import Decimal
from pathlib import Path

import pydantic
import pytest

import pynori
from pynori import Migration, Rename, errors, limits
from pynori.api import edits
from pynori.api.migrations.definitions import identify
from pynori.embed import held

HERE = Path(__file__).parent
RECORDS = json.loads((HERE / "testdata/migration_records.json").read_text())


def fill(db, count=4):
    for number in range(count):
        db.put(f"rows/{number}", {"n": number})
    return db.collection("Rows")


def run(db, change, **options):
    return db.migrate([Migration("change", "Rows", change)], **options)[0]


def double(row, factor=2):
    row["n"] *= factor


class Price(pydantic.BaseModel):
    amount: Decimal


@pytest.mark.parametrize("text", ["1234567890123456.78", "19.90", "19.99", "1.000000000000000001", "1e+16", "9" * 30])
def test_a_moved_number_keeps_its_text(memory, text):
    memory.put("rows/1", f'{{"total":{text},"@metadata":{{"@collection":"Rows"}}}}')

    def spread(row, step):
        assert pynori.decimal_of(row["total"]) == Decimal(text)
        step.put("prices/1", Price(amount=row["total"]))
        step.put("copies/1", row)
        return {"all": [row.copy(), copy.deepcopy(row), dict(row), row | {}], "half": row["total"] * 0.5}

    assert memory.collection("Rows").migrate(lambda row: None, name="nothing") == 0
    run(memory, spread)
    assert memory.get_json("rows/1").count(f'{{"total":{text}}}'.encode()) == 4
    assert f'"total":{text},'.encode() in memory.get_json("copies/1")
    assert memory.collection(Price)[1].amount == Decimal(text)


def test_the_engine_renames_as_python_does(memory, monkeypatch):
    rand = random.Random(1)
    results = []
    send = edits.send

    def noted(*arguments, **keywords):
        results.append(send(*arguments, **keywords))
        return results[-1]

    def generate(depth):
        choices = [1, None, "é\n", [{"a": 2}]]
        names = rand.sample("abc", rand.randint(1, 3))
        return {name: generate(depth - 1) if depth and rand.random() < 0.7 else rand.choice(choices) for name in names}

    monkeypatch.setattr(edits, "send", noted)
    for number in range(300):
        old, new = (".".join(rand.choices(names, k=rand.randint(1, 3))) for names in ("abc", "abcd"))
        if old.startswith(new) or new.startswith(old):
            continue
        rows = memory.collection(f"Rows{number}")
        id = rows.put(generate(2), ttl=3_600)
        expected = rows[id]
        try:
            Rename(old, new)(expected)
        except errors.PynoriError as error:
            with pytest.raises(type(error)):
                rows.migrate(Rename(old, new), name="rename")
        else:
            rows.migrate(Rename(old, new), name="rename")
            assert (json.dumps(rows[id]), rows[id].metadata) == (json.dumps(expected), expected.metadata)
    assert sum(result.match_count for result in results if result) > 30


@pytest.mark.parametrize(("keep", "value"), [("old", 1), ("new", 2)])
def test_a_rename_destroys_a_value_only_on_request(memory, keep, value):
    memory.put("rows/1", {"lines": [{"a": 1, "b": 2}, {"a": 3, "b": 3}, {"a": 4}]})
    with pytest.raises(errors.AlreadyExists, match="rows/1"):
        run(memory, Rename("lines.a", "lines.b"))
    run(memory, Rename("lines.a", "lines.b", keep=keep))
    assert memory.get("rows/1") == {"lines": [{"b": value}, {"b": 3}, {"b": 4}]}


def test_a_suspended_rename_writes_nothing_after_it_was_overtaken(db, monkeypatch):
    monkeypatch.setattr(limits, "MIGRATION_LEASE_MS", 1)
    db.put("rows/1", {"a": 1})
    migrations = [Migration("there", "Rows", Rename("a", "b")), Migration("back", "Rows", Rename("b", "a"))]
    send = edits.send

    def send_late(*arguments, **keywords):
        monkeypatch.setattr(edits, "send", send)
        db.migrate(migrations)
        return send(*arguments, **keywords)

    monkeypatch.setattr(edits, "send", send_late)
    db.migrate(migrations)
    assert edits.send is send
    assert db.get("rows/1") == {"a": 1}


def shuffle_documents(seed, interrupted_ids):
    def change(row, step):
        if row.id in interrupted_ids:
            interrupted_ids.discard(row.id)
            raise KeyboardInterrupt
        rand = random.Random(f"{seed} {row.id}")
        row["visits"] = row.get("visits", 0) + 1
        for _ in range(3):
            id, other_id = (f"rows/{rand.randrange(24)}" for _ in range(2))
            with suppress(errors.AlreadyExists, errors.DocumentDoesNotExist):
                match rand.randrange(5):
                    case 0:
                        step.put(id, row, replace=rand.random() < 0.5)
                    case 1:
                        step.delete(id)
                    case 2:
                        step.move(id, other_id)
                    case 3:
                        step.move(id, collection=rand.choice(["Rows", "Others", "Thirds"]), full_ids=True)
                    case _ if (other := step.get(id.upper())) is not None:
                        other["seen"] = (row["n"], repr(other.get("seen")))

    return change


@pytest.mark.parametrize("seed", range(25))
def test_results_depend_neither_on_the_step_size_nor_on_interruptions(monkeypatch, seed):
    outcomes = []
    for size, interrupted_ids in ((1, set()), (100, set()), (3, {f"rows/{number}" for number in range(24)})):
        monkeypatch.setattr(limits, "MIGRATION_STEP_DOCUMENTS", size)
        with pynori.open("mem://") as db:
            fill(db, 16)
            rehearsed = run(db, shuffle_documents(seed, set()), dry_run=True)
            while not any(state.finished for state in db.migrations()):
                with suppress(KeyboardInterrupt):
                    run(db, shuffle_documents(seed, interrupted_ids))
            assert db.migrations()[0].changed_count == rehearsed.changed_count
            assert db.collections()["@migrations"] == 2
            outcomes.append([(row.id.lower(), row.collection, row) for row in db.scan(prefix="rows/")])
    assert outcomes[0] == outcomes[1] == outcomes[2]


def test_another_process_takes_over_after_a_kill(tmp_path):
    program = """
import os, sys, pynori, pynori.limits
pynori.limits.MIGRATION_STEP_DOCUMENTS = 2
pynori.limits.MIGRATION_LEASE_MS = 100
def double(row):
    if row["n"] == 3:
        os.kill(os.getpid(), 9)
    row["n"] *= 2
pynori.open(sys.argv[1]).migrate([pynori.Migration("change", "Rows", double)])
"""
    with pynori.open(tmp_path / "db") as db:
        rows = fill(db)
        assert subprocess.run([sys.executable, "-c", program, tmp_path / "db"]).returncode == -signal.SIGKILL
        with pytest.raises(errors.InvalidArgument, match="is running"):
            rows.rename("Others", full_ids=True)
        run(db, double)
        assert sorted(row["n"] for row in rows) == [0, 2, 4, 6]


def test_a_list_must_not_contradict_the_recorded_order(memory):
    def migrate(names):
        return [report.name for report in memory.migrate(Migration(name, "Rows", double) for name in names)]

    assert migrate("abc") == ["a", "b", "c"]
    assert migrate("ab") == migrate("bc") == []
    for names in ("acb", "axbc", "xabc", "abx", "abcc"):
        with pytest.raises(errors.InvalidArgument):
            migrate(names)
    with pytest.raises(errors.InvalidArgument, match="which the list lacks"):
        migrate("x")
    assert memory.migrate([Migration("x", "Rows", lambda row: double(row))])[0].name == "x"
    assert migrate("cd") + migrate("abcde") == ["d", "e"]


@pytest.mark.parametrize("version", RECORDS)
def test_a_stored_record_is_resumed(memory, version):
    rows = fill(memory)
    memory.put("@migrations/Rows/double", RECORDS[version], collection="@migrations")
    assert memory.migrations() == [pynori.MigrationState("double", "Rows", 2, None)]
    memory.migrate([Migration("double", "Rows", double)])
    assert rows.migrate(double) == 0
    assert sorted(row["n"] for row in rows) == [0, 1, 4, 6]


def test_a_half_done_migration_has_the_documented_record_and_blocks_others(memory, monkeypatch):
    monkeypatch.setattr(limits, "MIGRATION_STEP_DOCUMENTS", 1)
    fill(memory)
    migration = Migration("double", "Rows", lambda row: row.update(m=1 / (row["n"] - 2)))
    with pytest.raises(ZeroDivisionError):
        memory.migrate([migration])
    assert memory.get("@migrations/Rows/double") == RECORDS["2"] | {"Function": [identify(migration.change)] * 2}
    with pytest.raises(errors.InvalidArgument, match="has begun"):
        run(memory, double)


def test_extensions_follow_a_move_or_refuse_it(db):
    fill(db, 1).attachments("rows/0").put("file", b"content")
    with pytest.raises(errors.InvalidArgument, match="would be lost"):
        run(db, lambda row, step: step.move(row.id, "rows/new") and None)
    run(db, lambda row, step: step.move(row.id, collection="Others", full_ids=True) and None)
    assert db.get("rows/0").collection == "Others"
    assert db.get("rows/0").metadata["@attachments"][0]["Name"] == "file"


def test_a_write_past_the_step_is_refused_except_in_the_form_without_steps(memory):
    rows = fill(memory)

    def count(row):
        rows.counters(row.id).increment("visits")

    def nest(row):
        memory.transaction(lambda session: session.put({}, collection="Logs"))

    for function in (count, nest):
        etag = memory.last_etag
        assert run(memory, function, dry_run=True).error_count == 4
        assert memory.last_etag == etag
        with pytest.raises(errors.InvalidArgument, match="through its step"):
            run(memory, function)
    rows.migrate(count)
    assert rows.counters(0).all() == {"visits": 1}


@pytest.mark.parametrize("read", [lambda tags: tags.get("tags/1"), lambda tags: tags.where().first(), len])
def test_a_read_past_the_step_sees_the_earlier_documents_changes(db, read):
    fill(db)

    def create_once(row, step):
        if not read(db.collection("Tags")):
            step.put("tags/1", {"n": 1})

    assert run(db, create_once).created_count == 1


def test_a_dry_run_reports_schema_violations(db):
    fill(db).set_schema({"properties": {"m": {"maximum": 2}}})
    report = run(db, Rename("n", "m"), dry_run=True)
    assert (report.changed_count, list(report.errors)) == (3, ["rows/3"])
    with pytest.raises(errors.SchemaViolation):
        run(db, Rename("n", "m"))


def test_a_document_that_is_written_during_every_attempt_does_not_starve_the_run(db):
    rows = fill(db, 8)
    increments = []
    with ThreadPoolExecutor(1) as pool:

        def touch(row):
            row["done"] = True
            if row.id == "rows/5":
                increment = pool.submit(rows.increment, 5, n=1)
                increments.append(increment)
                with suppress(TimeoutError):
                    increment.result(0.1)

        run(db, touch)
    assert rows[5] == {"n": 5 + len(increments), "done": True}


def test_accidental_results_are_refused(memory):
    async def wait(row):
        pass

    memory.put("rows/1", {"n": 1, "inner": {"a": 1}})
    for function in (wait, lambda row: row.pop("inner"), lambda row: row.pop("n"), lambda row: {}, lambda row: (yield)):
        with pytest.raises(errors.InvalidArgument):
            run(memory, function)
    assert memory.migrations() == []


def test_a_cancelled_call_stops_and_is_resumed(memory, monkeypatch):
    monkeypatch.setattr(limits, "MIGRATION_STEP_DOCUMENTS", 1)
    rows = fill(memory)
    has_begun, is_cancelled = threading.Event(), threading.Event()

    def pause(report):
        has_begun.set()
        assert is_cancelled.wait(60)

    async def main():
        db = pynori.AsyncDatabase(memory)
        migrations = [Migration("double", "Rows", double)]
        task = asyncio.create_task(db.migrate(migrations, progress=pause))
        assert await asyncio.to_thread(has_begun.wait, 60)
        task.cancel()
        await asyncio.wait([task])
        is_cancelled.set()
        assert (await db.migrate(migrations))[0].done_count == 3

    asyncio.run(main())
    assert sorted(row["n"] for row in rows) == [0, 2, 4, 6]


def test_a_long_migration_writes_its_pages_out(tmp_path, monkeypatch):
    monkeypatch.setattr(limits, "MIGRATION_STEP_DOCUMENTS", 1)
    monkeypatch.setattr(held, "TRIM_BYTES_MIN", 0)
    with pynori.open(tmp_path / "db") as db:
        fill(db, 130)
        before = db.backend.store.environment()["checkpoints"]
        run(db, double)
        assert db.backend.store.environment()["checkpoints"] > before


def test_the_page_of_rules(capsys):
    names = {"__name__": __name__}
    page = (HERE.parents[1] / "docs/migration-rules.md").read_text()
    for block in re.findall(r"```python\n(.*?)```", page, re.DOTALL):
        exec(block, names)
    assert "split addresses" in capsys.readouterr().err
