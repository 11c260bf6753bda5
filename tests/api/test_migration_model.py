"""A migration's step behaves like a plain dict of documents and a plain dict of state, or raises."""

import itertools
import random
from collections import Counter, OrderedDict, defaultdict, deque
from copy import deepcopy
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from fractions import Fraction
from functools import cache, partial
from http import HTTPStatus
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest
from freezegun import freeze_time

from pynori import Document, Migration, Rename, limits
from pynori.api.migrations.state_values import StateCodec
from pynori.errors import AlreadyExists, InvalidArgument

FACTOR = 2
KEYS = [1, 1.0, True, "1", None, (1, "a"), date(2020, 1, 1), "2020-01-01", Decimal("0.10"), 0.1, UUID(int=1), b"1"]
AUTUMN = datetime(2020, 10, 25, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin"))
SCALARS = [*KEYS, 2**80, float("inf"), "\ud800", Fraction(1, 3), time(1, tzinfo=UTC), timedelta(-1, 2, 3), AUTUMN]


@dataclass
class Basket:
    rows: list


class PlainStep(dict):
    def __init__(self, documents):
        super().__init__(deepcopy(documents))
        self.state = {}

    put = dict.__setitem__

    def delete(self, id):
        self.pop(id, None)


def generate_value(rand, depth=2):
    if not depth or rand.random() < 0.3:
        return rand.choice([*SCALARS, {rand.choice(KEYS)}, frozenset([2])])
    parts = {rand.choice(KEYS): generate_value(rand, depth - 1) for _ in range(rand.randrange(3))}
    if rand.random() < 0.5:
        return rand.choice([list, tuple, partial(deque, maxlen=3)])(parts.values())
    return rand.choice([dict, OrderedDict, partial(defaultdict, list)])(parts)


def act(seed, row, step):
    """Do some generated operations, and log what they see in the document."""
    rand = random.Random(f"{seed}/{row['n']}")
    state = step.state
    for _ in range(12):
        key = rand.choice(KEYS)
        id = f"baskets/{rand.randrange(3)}"
        match rand.randrange(8):
            case 0 | 1:
                row["log"].append(ascii(state.get(key)))
                state[key] = generate_value(rand)
            case 2:
                row["log"].append(ascii(state.pop(key, None)))
            case 3:
                if (counts := state.get("counts")) is None:
                    counts = state["counts"] = Counter()
                counts[key] += 1
                row["log"].append(ascii(counts))
            case 4:
                row["log"].append(key in state.setdefault("seen", set()))
                state["seen"].add(key)
            case 5 | 6:
                if (basket := step.get(id)) is None:
                    basket = {"rows": []}
                    step.put(id, basket)
                basket["rows"].append(row["n"])
                row["log"].append(len(basket["rows"]))
            case 7:
                step.delete(id)


def read_all(db):
    return {document.id: dict(document) for document in db.scan() if not document.id.startswith("@")}


@pytest.mark.parametrize("seed", range(40))
def test_generated_functions_agree_with_plain_dicts(memory, monkeypatch, seed):
    rand = random.Random(seed)
    rows = {f"rows/{number}": {"n": number, "log": []} for number in range(10, 25)}
    model = PlainStep(rows)
    for id, row in rows.items():
        memory.put(id, row)
        act(seed, model[id], model)

    def change(failing_id, row, step):
        act(seed, row, step)
        assert row == model[row.id]
        if row.id == failing_id:
            raise ZeroDivisionError

    complete = [Migration("act", "Rows", partial(change, None))]
    for failing_id in sorted(rand.sample(list(rows), 2)):
        monkeypatch.setattr(limits, "MIGRATION_STEP_DOCUMENTS", rand.choice([1, 2, 5, 99]))
        assert memory.migrate(complete, dry_run=True)[0].errors == {}
        with pytest.raises(ZeroDivisionError):
            memory.migrate([Migration("act", "Rows", partial(change, failing_id))])
    memory.migrate(complete)
    assert read_all(memory) == model


def run(db, function, count=3):
    for number in range(count):
        db.put(f"rows/{number}", {"tags": []})
    db.migrate([Migration("run", "Rows", function)])
    return read_all(db)


def test_templates_and_archives_are_copied_and_objects_are_live(memory):
    def change(row, step):
        step.put("archives/1", row)
        row["tags"].append(1)
        template = {}
        for number in range(2):
            template["n"] = number
            step.put(f"parts/{number}", template)
        basket = Basket([])
        step.put("baskets/1", basket)
        basket.rows.append(1)

    assert run(memory, change, 1) == {
        "archives/1": {"tags": []},
        "rows/0": {"tags": [1]},
        "parts/0": {"n": 0},
        "parts/1": {"n": 1},
        "baskets/1": {"rows": [1]},
    }


def change_a_shallow_archive(row, step):
    step.put("archives/", dict(row))
    row["tags"].append(1)


def change_a_template_at_the_end(row, step):
    template = {"n": 0}
    for _ in range(2):
        step.put("parts/", template)
        template["n"] += 1


def change_both_objects(row, step):
    part = {}
    step.get(step.put("parts/", part))["a"] = 1
    part["b"] = 2


def change_an_earlier_document(row, step):
    step.state.setdefault("tags", row["tags"]).append(1)


def change_a_list_that_a_document_has(row, step):
    row["ids"] = step.state.setdefault("ids", [])
    row["ids"].append(row.id)


def change_an_earlier_put(row, step):
    if "total" not in step.state:
        step.put("totals/1", step.state.setdefault("total", {"n": 0}))
    step.state["total"]["n"] += 1


def share_a_list(row, step):
    step.state["a"] = step.state["b"] = []


@pytest.mark.parametrize("step_size", [1, 9])
@pytest.mark.parametrize(
    "function",
    [
        change_a_shallow_archive,
        change_a_template_at_the_end,
        change_both_objects,
        change_an_earlier_document,
        change_a_list_that_a_document_has,
        change_an_earlier_put,
        share_a_list,
    ],
)
def test_a_change_with_two_meanings_is_refused(memory, monkeypatch, function, step_size):
    monkeypatch.setattr(limits, "MIGRATION_STEP_DOCUMENTS", step_size)
    with pytest.raises(InvalidArgument, match="a copy"):
        run(memory, function)


@pytest.mark.parametrize("value", [Basket([]), Document(), HTTPStatus.OK, defaultdict(lambda: 1)])
def test_other_types_are_refused(memory, value):
    def change(row, step):
        with pytest.raises(InvalidArgument):
            step.state["a"] = [value]
        step.state.setdefault("b", []).append(value)

    with pytest.raises(InvalidArgument, match=r"step\.state"):
        run(memory, change)


def test_a_value_is_encoded_once_in_a_step_and_is_bounded(memory, monkeypatch):
    sizes = []
    encode = StateCodec.encode
    monkeypatch.setattr(StateCodec, "encode", lambda codec, value: sizes.append(len(value)) or encode(codec, value))
    monkeypatch.setattr(limits, "MIGRATION_STEP_DOCUMENTS", 10)
    monkeypatch.setattr(limits, "MIGRATION_LEASE_MS", 10**9)
    monkeypatch.setattr(limits, "MIGRATION_STATE_VALUE_SIZE_BYTES_MAX", 250)
    with pytest.raises(InvalidArgument, match="a key of its own"):
        run(memory, lambda row, step: step.state.setdefault("ids", set()).add(row.id), 40)
    assert sizes == [10, 20, 30]


def functions_that_change_cached_values():
    bucket = cache(lambda key: set())
    counter = cache(lambda key: itertools.count(100))
    total = cache(lambda key: {"n": 0})
    groups = {}
    counts = defaultdict(int)

    def add_up(row):
        entry = total(row.collection)
        entry["n"] += 1
        row.update(entry)

    def group(row):
        members = groups.get(row.collection)
        if members is None:
            members = groups[row.collection] = [row.collection]
        members.append(row.id)
        row["n"] = len(members)

    def count(row):
        counts[1] += 1
        row["n"] = counts[1]

    def number(row):
        row["n"] = next(counter(1))

    return {
        "bucket": lambda row: set.add(bucket(1), 1),
        "counter": number,
        "total": add_up,
        "groups": group,
        "counts": count,
    }


@pytest.mark.parametrize("name", functions_that_change_cached_values())
def test_a_cache_is_no_place_to_remember(memory, name):
    with pytest.raises(InvalidArgument, match=f"'{name}'"):
        run(memory, functions_that_change_cached_values()[name])


def test_lookups_with_defaults_and_caches_are_allowed(memory):
    labels = defaultdict(lambda: "other", {"rows/0": "first"})
    settings = cache(lambda: {"a": 1})
    uppers = {}
    titles = {}

    def change(row):
        upper = uppers.get(row.id)
        if upper is None:
            upper = uppers[row.id] = row.id.upper()
        try:
            title = titles[row.id]
        except KeyError:
            title = row.id.title()
            titles[row.id] = title
        own = dict(settings())
        own["a"] += 1
        row["tags"] = [labels[row.id], upper, title, own]

    assert run(memory, change)["rows/1"]["tags"] == ["other", "ROWS/1", "Rows/1", {"a": 2}]


def test_a_document_that_is_put_back_is_still_visited(memory):
    def change(row, step):
        row["tags"].append("visited")
        other = step.get("rows/1")
        step.put(other.id, other, replace=True)

    assert run(memory, change, 2)["rows/1"] == {"tags": ["visited"]}


def test_the_state_takes_frozen_dates(memory, monkeypatch):
    def change(row, step):
        row["year"] = step.state.setdefault(date.today(), datetime.now(UTC)).year

    monkeypatch.setattr(limits, "MIGRATION_STEP_DOCUMENTS", 1)
    with freeze_time("2020-01-01"):
        assert run(memory, change)["rows/2"]["year"] == 2020


def test_a_renamed_function_runs_again_only_with_a_name(memory):
    def cents(row):
        row["price"] *= 100

    def to_cents(row):
        row["price"] *= 100

    rows = memory.collection("Rows")
    rows.put({"price": 1})
    rows.migrate(cents)
    with pytest.warns(UserWarning, match="code of 'cents'"):
        assert rows.migrate(to_cents) == 0
    assert rows.migrate(to_cents, name="again") == 1


@pytest.mark.filterwarnings("error::UserWarning")
def test_a_rename_with_wrong_paths_is_noticed(memory, monkeypatch):
    monkeypatch.setattr(limits, "MIGRATION_STEP_DOCUMENTS", 1)
    rows = memory.collection("Rows")
    rows.put_many([{"a": 1}, {"a": 1, "b": 2}])
    with pytest.raises(AlreadyExists):
        rows.migrate(Rename("a", "b"), name="move")
    with pytest.raises(InvalidArgument, match="half done"):
        rows.migrate(Rename("a", "c"), name="move")
    assert rows.migrate(Rename("a", "b", keep="new"), name="move") == 1
    assert rows.migrate(Rename("a", "b"), name="again") == 0
    with pytest.warns(UserWarning, match="neither field"):
        memory.migrate([Migration("typo", "Rows", Rename("x", "y"))])


def scale(number):
    return number * FACTOR


def test_a_function_that_differs_in_punctuation_or_a_global_is_not_skipped(memory, monkeypatch):
    def dashes(row):
        row["phone"] = row["phone"].replace("-", "")

    def spaces(row):
        row["phone"] = row["phone"].replace(" ", "")

    def double(row):
        row["n"] = scale(row["n"])

    def triple(row):
        row["n"] = scale(row["n"])

    rows = memory.collection("Rows")
    id = rows.put({"phone": "1-2 3", "n": 1})
    rows.migrate(dashes)
    rows.migrate(double)
    with pytest.warns(UserWarning, match="is skipped"):
        rows.migrate(triple)
    monkeypatch.setitem(globals(), "FACTOR", 3)
    for function in (spaces, triple):
        with pytest.warns(UserWarning, match="runs as a new one") as caught:
            rows.migrate(function)
        assert caught[0].filename == __file__
    assert rows[id] == {"phone": "123", "n": 6}
