"""A value index is only a faster way to the result of a scan, whatever is written and however far it is built."""

import json
import multiprocessing
import os
import random
import signal
import subprocess
import sys
import threading
from contextlib import closing
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum
from uuid import UUID

import pydantic
import pytest
from pynori_core.values import Run, define_batch, hour_now, touch_batch

import pynori
from pynori import limits
from pynori.documents import value_indexes as upkeep
from pynori.documents.value_indexes import IndexState
from pynori.errors import InvalidQuery
from tests.api.value_worlds import (
    RUNS_UNTIL_INDEXED,
    built_count,
    check,
    compare_question,
    new_question,
    value_indexes,
    write_some,
)
from tests.waiting import wait_until


@pytest.mark.parametrize("seed", range(4))
def test_finds_equal_plain_python_and_indexes_equal_their_rows(tmp_path, many_indexes, seed):
    rand = random.Random(seed)
    stored = {}
    for round in range(3):
        with pynori.open(tmp_path) as db:
            if round == 1:
                db.set_compression(["Things"])
            things = db.collection("Things")
            write_some(rand, things, stored, 200)
            for number in range(20):
                compare_question(rand, things, stored, f"seed {seed}, round {round}, question {number}")
            assert built_count(db) > 5
        assert check(tmp_path) == []


def write_and_ask_for_ever(path, seed):
    limits.VALUE_INDEXES_MAX = 1_000
    rand = random.Random(seed)
    with pynori.open(path, scan_first=False) as db:
        things = db.collection("Things")
        db.collection("Others", unique=[f"code{seed}"])
        while True:
            write_some(rand, things, {}, 5)
            things.where(new_question(rand, things.fields).condition).order_by(things.fields.rank).first()
            (path.parent / "running").touch()


def test_indexes_equal_their_rows_after_kills(tmp_path):
    for seed in range(3):
        child = multiprocessing.get_context("spawn").Process(
            target=write_and_ask_for_ever, args=(tmp_path / "db", seed)
        )
        child.start()
        for _ in range(seed + 1):
            wait_until((tmp_path / "running").exists)
            (tmp_path / "running").unlink()
        os.kill(child.pid, signal.SIGKILL)
        child.join()
        (tmp_path / "running").unlink(missing_ok=True)
        assert check(tmp_path / "db") == []


class Colour(Enum):
    RED = "red"
    BLUE = "blue"


@dataclass
class Plain:
    at: datetime
    day: date
    price: Decimal
    colour: Colour
    token: UUID
    weight: float
    level: int = 2
    note: str | None = "none"
    tags: list[str] = field(default_factory=list)
    id: str | None = None


class Checked(pydantic.BaseModel):
    at: datetime
    day: date
    price: Decimal
    colour: Colour
    token: UUID
    weight: float
    level: int = pydantic.Field(2, ge=0)
    note: str | None = "none"
    tags: list[str] = []
    title: str = pydantic.Field("", max_length=20)
    id: str | None = None

    @pydantic.field_validator("title")
    @classmethod
    def stripped(cls, title):
        return title.strip()


def typed_documents(rand, is_lax):
    for _ in range(80):
        zone = timezone(timedelta(hours=rand.randrange(-3, 4)))
        document = {
            "at": (datetime(2026, 1, 1, tzinfo=UTC) + timedelta(hours=rand.randrange(9))).astimezone(zone),
            "day": date(2026, 1, 1 + rand.randrange(5)),
            "price": rand.choice([Decimal(rand.randrange(500)) / 100, Decimal("1.0000000000000000001"), Decimal(1)]),
            "colour": rand.choice(list(Colour)).value,
            "token": str(UUID(int=rand.randrange(16) << 124)),
            "weight": rand.choice([1, 1.5, 2**53 + 1, 2.0**53]),
            "level": rand.choice([1, 2, 3, "3"] if is_lax else [1, 2, 3]),
            "note": rand.choice(["a", "none", "Z", None]),
            "tags": rand.sample(["a", "b", "c"], rand.randrange(3)),
        }
        yield {
            name: value
            for name, value in document.items()
            if name not in ("level", "note", "tags") or rand.random() < 0.7
        }


@pytest.mark.parametrize("kind", [Plain, Checked])
def test_an_index_knows_the_types_and_defaults_of_a_class(memory, many_indexes, kind):
    memory.collection("Things").put_many(typed_documents(random.Random(1), is_lax=kind is Checked))
    things = memory.collection(kind, "Things")
    P = things.fields
    objects = sorted(things, key=lambda thing: (len(thing.id), thing.id))
    noon = datetime(2026, 1, 1, 5, tzinfo=timezone(timedelta(hours=1)))
    questions = [
        (P.at >= noon, lambda thing: thing.at >= noon),
        (P.day == date(2026, 1, 2), lambda thing: thing.day == date(2026, 1, 2)),
        (P.price > Decimal(1), lambda thing: thing.price > 1),
        (P.colour != Colour.RED, lambda thing: thing.colour != Colour.RED),
        (P.token < UUID(int=10 << 124), lambda thing: thing.token < UUID(int=10 << 124)),
        (P.weight == 2**53, lambda thing: thing.weight == 2**53),
        (P.level.is_in([2, 3]), lambda thing: thing.level in (2, 3)),
        (P.note == "none", lambda thing: thing.note == "none"),
        (P.note == None, lambda thing: thing.note is None),  # noqa: E711
        (P.tags.contains("a") & (P.level > 1), lambda thing: "a" in thing.tags and thing.level > 1),
        (P.id > objects[40].id, lambda thing: thing.id > objects[40].id),
    ]
    for condition, holds in questions:
        for name in ("at", "price", "token", "weight", "level", "id"):
            expected = sorted(filter(holds, objects), key=lambda thing, name=name: getattr(thing, name), reverse=True)
            selection = things.where(condition).order_by(-P[name])
            for _ in range(RUNS_UNTIL_INDEXED):
                page = selection.limit(7).all()
                assert (list(page), page.total) == (expected[:7], len(expected)), selection
    assert not memory.indexes()
    assert built_count(memory) > 10


def test_the_third_run_builds_an_index_and_no_other_kind(memory):
    rows = memory.collection("Rows")
    rows.put_many({"n": n} for n in range(50))
    counts = []
    for n in range(RUNS_UNTIL_INDEXED):
        rows.put({"n": 100 + n})
        assert rows.where(rows.fields.n == 100 + n).first() == {"n": 100 + n}
        counts.append(built_count(memory))
    assert counts == [0, 0, 1, 1]
    assert not memory.indexes()


def test_a_unique_rule_serves_the_finds_of_its_field(memory):
    users = memory.collection("Users", unique=["email"])
    users.put_many({"email": f"{n}@example.com", "age": n} for n in range(50))
    for _ in range(RUNS_UNTIL_INDEXED):
        assert users.where(users.fields.email == "7@example.com", users.fields.age > 1).one()["age"] == 7
    assert [bool(index.rule_id) for index in value_indexes(memory).stored()] == [True]


def wanted_columns(db, selection, monkeypatch):
    wishes = []
    with monkeypatch.context() as patch:
        patch.setattr(upkeep.ValueIndexes, "_wish", lambda self, key, columns, scans_first: wishes.append(columns))
        selection.count()
    return wishes[0]


def test_writes_between_the_steps_of_a_build_are_in_the_index(tmp_path, monkeypatch):
    with pynori.open(tmp_path) as db:
        rows = db.collection("Rows")
        ids = rows.put_many({"n": n % 10} for n in range(20_000))
        sevens = rows.where(rows.fields.n == 7)
        database = db.backend.parts().database
        database.execute(define_batch(b"rows", wanted_columns(db, sevens, monkeypatch)))
        run = Run(b"rows", database.value_indexes.stored()[0].number)
        with closing(database.snapshot()) as snapshot:
            while run.extend(snapshot):
                pass
        batch_count = 0
        while (batch := run.next_batch()) is not None:
            for start, change in ((7, {"n": 8}), (9, {"n": 7}), (17, {"other": 1})):
                rows.update(ids[start + 100 * batch_count], **change)
            rows.delete(ids[27 + 100 * batch_count])
            database.execute(batch)
            batch_count += 1
        assert batch_count == 3
        assert built_count(db) == 1
        assert sevens.count() == 2_000 - batch_count
    assert check(tmp_path) == []


SORTED_VALUES = {
    "random": lambda dice: f"user{dice.getrandbits(40)}",
    "few": lambda dice: dice.choice(("", "a", "b")),
    "prefixes of each other": lambda dice: "a" * dice.randrange(700),
    "zeros at the end": lambda dice: "a" + "\0" * dice.randrange(40),
    "a long beginning and an outlier": lambda dice: "b" if dice.random() < 0.01 else "a" * 900 + str(dice.random()),
}


@pytest.mark.parametrize("kind", SORTED_VALUES)
def test_many_keys_are_sorted_as_in_python_by_a_scan_and_by_a_build(tmp_path, kind):
    dice = random.Random(kind)
    values = [SORTED_VALUES[kind](dice) for _ in range(9_000)]
    expected = sorted(range(len(values)), key=values.__getitem__)
    with pynori.open(tmp_path) as db:
        rows = db.collection("Rows")
        rows.put_many({"value": value, "number": number} for number, value in enumerate(values))
        for _ in range(RUNS_UNTIL_INDEXED + 1):
            page = rows.where().order_by(rows.fields.value).limit(3_000)
            assert [row["number"] for row in page] == expected[:3_000]
        assert built_count(db) == 1
    assert check(tmp_path) == []


@pytest.mark.parametrize("gap", [0, 20_000], ids=["dense", "sparse"])
def test_a_build_leaves_out_replaced_rows_however_far_apart_they_are(tmp_path, monkeypatch, gap):
    with pynori.open(tmp_path) as db:
        rows = db.collection("Rows")
        db.collection("Others").put_many({} for _ in range(700))
        ids = rows.put_many([{"n": 7}] * 2)
        db.collection("Others").put_many({} for _ in range(gap))
        ids += rows.put_many([{"n": 7}] * 2)
        sevens = rows.where(rows.fields.n == 7)
        database = db.backend.parts().database
        database.execute(define_batch(b"rows", wanted_columns(db, sevens, monkeypatch)))
        run = Run(b"rows", database.value_indexes.stored()[0].number)
        with closing(database.snapshot()) as snapshot:
            assert not run.extend(snapshot)
        rows.update(ids[0], n=8)
        rows.delete(ids[3])
        database.execute(run.next_batch())
        assert built_count(db) == 1
        assert sevens.count() == 2
    assert check(tmp_path) == []


def test_finds_stay_right_while_threads_write_and_build(tmp_path, many_indexes):
    """Each write moves a unit between two documents, so every snapshot has the same number of matches."""
    with pynori.open(tmp_path, scan_first=False) as db:
        rows = db.collection("Rows")
        ids = rows.put_many({f"f{k}": n % 2 for k in range(12)} for n in range(4_000))
        done = threading.Event()

        def swap():
            rand = random.Random(1)
            while not done.is_set():
                first, second = rand.sample(ids, 2)
                values = [dict(rows[first]), dict(rows[second])]
                with db.batch() as batch:
                    rows.put(values[1], id=first, batch=batch)
                    rows.put(values[0], id=second, batch=batch)

        writer = threading.Thread(target=swap)
        writer.start()
        try:
            counts = {rows.where(rows.fields[f"f{k}"] == 1).count() for k in range(12) for _ in range(3)}
        finally:
            done.set()
            writer.join()
        assert (counts, built_count(db)) == ({2_000}, 12)
    assert check(tmp_path) == []


def test_a_collection_keeps_its_indexes_while_they_are_used_and_loses_unused_ones(tmp_path):
    with pynori.open(tmp_path, scan_first=False) as db:
        rows = db.collection("Rows")
        rows.put_many({f"f{k}": n for k in range(12)} for n in range(9_000))

        def ask(k):
            assert rows.where(rows.fields[f"f{k}"] == 5).count() == 1

        def numbers():
            return [index.number for index in value_indexes(db).stored()]

        def age(number, hours):
            db.backend.parts().database.execute(touch_batch(b"rows", number, hour_now() - hours))

        for k in range(limits.VALUE_INDEXES_MAX + 1):
            ask(k)
        assert numbers() == [1, 2, 3, 4, 5, 6, 7, 8]
        age(3, 5)
        ask(8)
        assert numbers() == [1, 2, 4, 5, 6, 7, 8, 9]
        age(1, limits.VALUE_INDEX_UNUSED_HOURS + 1)
        age(2, limits.VALUE_INDEX_UNUSED_HOURS + 1)
        ask(0)
        assert numbers() == [1, 4, 5, 6, 7, 8, 9]
        age(4, limits.VALUE_INDEX_UNUSED_HOURS + 1)
        value_indexes(db).drop_unused()
        assert numbers() == [1, 5, 6, 7, 8, 9]
    assert check(tmp_path) == []


def test_a_full_disk_and_a_read_only_folder_scan(tmp_path):
    with pynori.open(tmp_path, scan_first=False) as db:
        rows = db.collection("Rows")
        rows.put_many({"n": n} for n in range(50))
        admission = db.backend.parts().database.admission
        admission.growth_refused = "the disk is full"
        assert rows.where(rows.fields.n < 5).count() == 5
        assert value_indexes(db).stored() == []
    with pynori.open(tmp_path, read_only=True, scan_first=False) as db:
        rows = db.collection("Rows")
        assert rows.where(rows.fields.n < 5).count() == 5
    with pynori.open(tmp_path) as db:
        assert value_indexes(db).stored() == []


def test_check_finds_an_index_that_lacks_entries(tmp_path, monkeypatch):
    with pynori.open(tmp_path) as db:
        rows = db.collection("Rows")
        rows.put_many({"n": n} for n in range(9_000))
        database = db.backend.parts().database
        database.execute(define_batch(b"rows", wanted_columns(db, rows.where(rows.fields.n == 7), monkeypatch)))
        run = Run(b"rows", 1)
        with closing(database.snapshot()) as snapshot:
            while run.extend(snapshot):
                pass
        run.next_batch()  # is lost
        database.execute(run.next_batch())
        assert database.value_indexes.stored()[0].state == IndexState.BUILT
    (finding,) = check(tmp_path)
    assert "value index 1 of 'rows' lacks 8192 entries" in finding


def test_a_costly_total_is_counted_when_it_is_used(url, requests_of):
    with pynori.open(url, scan_first=False) as db:
        rows = db.collection("Rows")
        rows.put_many({"n": n, "is_new": n >= 2_500} for n in range(3_000))
        P = rows.fields
        requests = requests_of(db)
        few, many = (rows.where(P.is_new == is_new).order_by(-P.n).limit(2).all() for is_new in (True, False))
        assert (few.total, len(requests)) == (500, 2)
        assert (many.total, len(requests)) == (2_500, 3)


@pytest.mark.parametrize(
    "plan",
    [
        "",
        "[]",
        "{}",
        '{"Branches": [1]}',
        '{"Branches": [[[[["n"], 99, false, false], "in", [1], 0]]]}',
        '{"Branches": [[[[[1], 0, false, false], "in", [1], 0]]]}',
        '{"Branches": [[[[["n"], 0, false, false], "in", [[]], 0]]]}',
        '{"Branches": [[[[["n"], 0, false, false], "starts", [1], 0]]]}',
        '{"Branches": [[[[["n"], 0, false, false], "range", [], 0]]]}',
        '{"Branches": [[[[["n"], 6, false, false], "starts", ["a"], 0]]]}',
        '{"Branches": [[]], "Order": [[["n"], 0, true, false]]}',
        '{"Branches": [[]], "Mode": 7}',
    ],
)
def test_a_malformed_plan_is_refused(db, plan):
    db.collection("Rows").put({"n": 1})
    with pytest.raises(InvalidQuery, match="plan of a find"):
        db.query("from Rows where pynori.find($plan)", plan=plan)


@dataclass
class Numbered:
    n: int
    id: str | None = None


@pytest.mark.parametrize("count", [4, 1_500])
def test_an_edit_takes_the_archived_documents_that_a_read_returns(tmp_path, count):
    rows = [
        {"n": n, "@metadata": {"@id": f"rows/{n}", "@collection": "Rows", "@archived": True, "@flags": "Archived"}}
        for n in range(2)
    ]
    source = tmp_path / "rows.jsonl"
    source.write_text("".join(json.dumps(row) + "\n" for row in rows))
    command = [sys.executable, "-m", "pynori", "import", source, "--folder", tmp_path / "data", "--create"]
    subprocess.run(command, check=True, capture_output=True)
    with pynori.open(tmp_path / "data") as db:
        rows = db.collection("Rows")
        rows.put_many({"n": n} for n in range(2, count))
        R = rows.fields
        for selection, expected in [
            (rows.where(R.n >= 0), count - 2),
            (rows.where(R.n + 1 > 0), count),
            (rows.where(), count),
        ]:
            assert (selection.count(), selection.update(seen=True)) == (expected, expected)
            assert selection.sum(R.n) == sum(row["n"] for row in selection)
        typed = db.collection(Numbered, name="Rows")
        N = typed.fields
        for condition, expected in [(N.id == "rows/1", 1), (N.id.startswith("rows/0"), 0)]:
            selection = typed.where(condition)
            assert (selection.count(), selection.sum(N.n), selection.update(n=5)) == (expected,) * 3
        assert (rows.where().delete(), len(rows)) == (count, 0)
