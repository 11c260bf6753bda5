"""A migration remembers things in its step, and never in the variables of its function."""

import itertools
import json
import logging
import uuid
from collections import Counter
from dataclasses import dataclass, field
from decimal import Decimal
from functools import cache, partial
from pathlib import Path

import pytest

from pynori import Migration, Rename, limits
from pynori.errors import InvalidArgument

SEEN = set()


@pytest.fixture
def rows(memory):
    rows = memory.collection("Rows")
    rows.put_many({"key": key} for key in "aab")
    return rows


def remove_duplicate(known, row, step):
    if row["key"] in known:
        step.delete(row.id)
    known.add(row["key"])


@dataclass(slots=True)
class Remover:
    keys: set = field(default_factory=set)
    last: int = 0

    def __call__(self, row, step):
        remove_duplicate(self.keys, row, step)

    def number(self, row):
        self.last += 1
        row["number"] = self.last


def remembering_functions():
    total = 0
    counter = itertools.count()
    generator = (number for number in range(9))
    ids = {}
    firsts = {}

    def add_up(row):
        nonlocal total
        total += 1
        row["number"] = total

    def share(row, step):
        if row["key"] not in ids:
            ids[row["key"]] = step.put("keys/", {"key": row["key"]})
        row["key"] = ids[row["key"]]

    def link(row):
        if row["key"] not in firsts:
            firsts[row["key"]] = row.id
        row["first"] = firsts[row["key"]]

    def lazy(row, step):
        if not hasattr(lazy, "late"):
            lazy.late = set()
        remove_duplicate(lazy.late, row, step)

    default_keys = set()
    return {
        "SEEN": lambda row, step: remove_duplicate(SEEN, row, step),
        "default": lambda row, step, default=default_keys: remove_duplicate(default, row, step),
        "known": partial(remove_duplicate, set()),
        "keys": Remover(),
        "last": Remover().number,
        "total": lambda row: add_up(row),
        "counter": lambda row: row.update(number=next(counter)),
        "generator": lambda row: row.update(number=next(generator)),
        "late": lazy,
        "ids": share,
        "firsts": link,
    }


@pytest.mark.parametrize("dry_runs", [(True, True, False), (False, False)])
@pytest.mark.parametrize("name", remembering_functions())
def test_a_function_that_remembers_in_a_variable_commits_nothing(memory, rows, name, dry_runs):
    SEEN.clear()
    function = remembering_functions()[name]
    for number, dry_run in enumerate(dry_runs):
        with pytest.raises(InvalidArgument, match=rf"'{name}'.*step\.state"):
            memory.migrate([Migration(f"try {number}", "Rows", function)], dry_run=dry_run)
    assert list(rows) == [{"key": key} for key in "aab"]


def test_examples_logs_counts_and_caches_are_allowed(memory, rows):
    examples = []
    counts = Counter()
    done = 0
    names = {}
    doubled = cache(lambda key: key * 2)

    def change(row):
        nonlocal done
        done += 1
        counts[row["key"]] += 1
        if done % 2 == 0:
            logging.getLogger(__name__).info("%d are done", done)
        if len(examples) < 2:
            examples.append(dict(row))
        if row["key"] not in names:
            names[row["key"]] = row["key"].upper()
        row.update(name=doubled(names[row["key"]]), token=uuid.uuid4())

    for dry_run in (True, False):
        assert memory.migrate([Migration("change", "Rows", change)], dry_run=dry_run)[0].changed_count == 3
    assert [row["name"] for row in rows] == ["AA", "AA", "BB"]
    assert (done, examples) == (6, [{"key": "a"}] * 2)


def test_a_function_of_a_collection_may_keep_variables(rows):
    assert rows.migrate(Remover().number) == 3


@pytest.mark.parametrize("step_size", [1, 9])
def test_values_of_the_state_are_changed_in_place_and_deleted(memory, rows, monkeypatch, step_size):
    monkeypatch.setattr(limits, "MIGRATION_STEP_DOCUMENTS", step_size)

    def change(row, step):
        step.state.setdefault("keys", []).append(row["key"])
        row["keys"] = list(step.state["keys"])
        if len(row["keys"]) == 2:
            del step.state["keys"]

    memory.migrate([Migration("change", "Rows", change)])
    assert [row["keys"] for row in rows] == [["a"], ["a", "a"], ["b"]]


def test_keys_are_compared_as_json_values(memory):
    memory.put("rows/1", {})
    distinct = [10, 1, "1", True, None, 0, 19.9, "a", "A", (1, 2), {"a": 1, "b": 2}, 2**60, 2**60 + 1]
    repeated = [10.0, -0.0, Decimal("19.90"), [1, 2], {"b": 2, "a": 1}]

    def check(row, step):
        assert all(map(step.is_first, distinct))
        assert not any(map(step.is_first, repeated))
        assert "a" not in step.state

    memory.migrate([Migration("check", "Rows", check)])


def test_a_stored_state_is_resumed(memory):
    for id, fields in json.loads((Path(__file__).parent / "testdata/migration_state.json").read_text()).items():
        memory.put(id, fields, collection="@migrations")
    memory.put("rows/2", {})

    def recall(row, step):
        assert step.state["last"] == {2024: (7, Decimal("1.10"))}
        return {"last": step.state["last"][2024][0], "is_first": step.is_first(["a", 19.9])}

    memory.migrate([Migration("recall", "Rows", recall)])
    assert memory.get("rows/2") == {"last": 7, "is_first": False}


@pytest.mark.parametrize("dry_run", [False, True])
def test_a_misspelt_collection_gives_a_warning(memory, rows, dry_run):
    migrations = [Migration("rename", name, Rename("key", "name")) for name in ("Row", "Invoices")]
    with pytest.warns(UserWarning, match="Did you mean 'Rows'") as warnings:
        memory.migrate(migrations, dry_run=dry_run)
    assert [warning.filename for warning in warnings] == [__file__]


@pytest.mark.parametrize("guess", ["Person", "Persons"])
def test_a_wrong_plural_gives_a_warning(memory, guess):
    memory.collection("People").put({"key": 1})
    with pytest.warns(UserWarning, match="Did you mean 'People'"):
        memory.migrate([Migration("rename", guess, Rename("key", "name"))])
