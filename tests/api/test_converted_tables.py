"""A table that was flattened, or converted by another library or format, is written back without a silent loss."""

import io
import itertools
import math
from dataclasses import dataclass, field, make_dataclass
from datetime import datetime
from typing import Annotated, Any

import duckdb
import pandas as pd
import polars as pl
import pytest

import pynori
from pynori import errors

pytestmark = pytest.mark.filterwarnings("error", "ignore:the column .* has JSON text, since")
TIME = "2020-01-01T00:30:00+02:00"


@pytest.fixture(params=["results", "frame", "columns", "replace"])
def write(request):
    def write(rows, results, table):
        options = {
            "results": {"original": results},
            "frame": {"original": results.to_pandas()},
            "columns": {"columns": [name for name in table.columns if name != "id"]},
            "replace": {"overwrite": True},
        }
        rows.put_many(table, id="id", **options[request.param])

    return write


def store(db, documents, kind=None):
    ids = db.collection("Rows").put_many(documents)
    rows = db.collection("Rows") if kind is None else db.collection(kind, "Rows")
    return rows, rows.query(), ids


@pytest.mark.parametrize("kind", [None, make_dataclass("Timed", [("at", datetime), ("n", int)])])
def test_a_csv_round_trip_with_an_original_keeps_offsets(memory, kind):
    rows, results, [id] = store(memory, [{"at": TIME, "n": 1}], kind)
    frame = results.to_pandas()
    rows.put_many(pd.read_csv(io.StringIO(frame.assign(n=2).to_csv(index=False))), id="id", original=frame)
    results = rows.query()
    rows.put_many(pl.read_csv(io.StringIO(pl.DataFrame(results).write_csv())), id="id", original=results)
    assert memory.get(id) == {"at": TIME, "n": 2}


def test_an_edit_of_a_timestamp_string_is_not_dropped(memory, write):
    stored = ["2026-01-05 10:00", "2026-01-05T00:00:00", TIME, "2026-01-05T10:00:00Z", "n/a"]
    edited = ["2026-01-05T10:00:00", "2026-01-05", "2019-12-31T22:30:00Z", "2026-01-05T10:00:00", "none"]
    rows, results, ids = store(memory, [{"at": time} for time in stored])
    write(rows, results, pd.DataFrame({"id": ids, "at": edited}))
    assert [row["at"] for row in rows.get_many(ids)] == edited


def test_a_string_with_another_type_or_zone_than_the_timestamp_that_was_read_is_an_edit(memory, write):
    stored = {"a": "2026-01-05T00:00:00", "b": "2026-01-05", "c": TIME, "d": TIME}
    edited = {"a": stored["b"], "b": stored["a"], "c": "2019-12-31T22:30:00", "d": "2019-12-31T23:30:00+01:00"}
    rows, results, [id] = store(memory, [stored])
    write(rows, results, results.to_pandas().assign(**edited))
    assert memory.get(id) == edited


def test_nanoseconds_that_duckdb_cuts_off_are_not_an_edit(memory, write):
    time = "2020-01-01T00:30:00.1234567+02:00"
    rows, results, [id] = store(memory, [{"at": time, "times": [time], "s": {"at": time, "n": 1}}])
    frame = duckdb.from_arrow(results.to_arrow()).df()
    write(rows, results, frame.assign(s=[frame.s[0] | {"n": 2}]))
    assert memory.get(id) == {"at": time, "times": [time], "s": {"at": time, "n": 2}}


def test_nanoseconds_beside_a_nested_default_are_not_an_edit(memory, write):
    time = "2020-01-01T00:30:00.1234567+02:00"
    visit = make_dataclass("Visit", [("at", datetime), ("n", int), ("rank", int, 3)])
    rows, results, [id] = store(memory, [{"s": {"at": time, "n": 1}}], make_dataclass("Visited", [("s", visit)]))
    frame = duckdb.from_arrow(results.to_arrow()).df()
    write(rows, results, frame.assign(s=[frame.s[0] | {"n": 2}]))
    assert memory.get(id)["s"] == {"at": time, "n": 2}


def test_a_declared_string_is_compared_by_its_spelling(memory, write):
    rows, results, [id] = store(memory, [{"at": TIME}], make_dataclass("Spelled", [("at", str)]))
    write(rows, results, results.to_pandas().assign(at="2019-12-31T22:30:00Z"))
    assert memory.get(id) == {"at": "2019-12-31T22:30:00Z"}


@dataclass
class Address:
    city: str
    zip: int | str = 0


@dataclass
class Customer:
    address: Address | None = None


FLATTENERS = [
    lambda results: pd.json_normalize(results.to_arrow().to_pylist()),
    lambda results: pl.DataFrame(results).unnest("address", separator=".").to_pandas(),
]


@pytest.mark.parametrize("kind", [None, Customer])
@pytest.mark.parametrize("flatten", FLATTENERS)
def test_flattened_columns_do_not_become_keys_with_dots(memory, write, kind, flatten):
    addresses = [{"city": "Ulm", "zip": 1, "at": TIME}, {"city": "Rome", "zip": "b"}, None]
    rows, results, ids = store(memory, [{"address": address} for address in addresses], kind)
    frame = flatten(results).drop(columns="address.at")
    frame.loc[0, "address.city"] = "Bonn"
    write(rows, results, frame)
    addresses[0]["city"] = "Bonn"
    assert [memory.get(id) for id in ids] == [{"address": address} for address in addresses]


@pytest.mark.parametrize("kind", [None, make_dataclass("Labelled", [("labels", dict[str, Any])])])
def test_a_key_with_a_dot_is_not_split(memory, write, kind):
    labels = [{"a.com": "x", "b.org": {"n": 1}}, {"env": "p"}, {"a": {"com": "y"}}]
    rows, results, ids = store(memory, [{"labels": value} for value in labels], kind)
    frame = pd.json_normalize([{"id": id, **memory.get(id)} for id in ids])
    frame.loc[1, "labels.a.com"] = labels[1]["a.com"] = "z"
    write(rows, results, frame)
    assert [memory.get(id)["labels"] for id in ids] == labels


def test_a_key_with_a_dot_in_a_new_row_is_kept_or_announced(memory):
    site = {"owners": {"a.com": {"city": "Ulm", "zip": 1}}, "counts": {"a": {"b": 1}}}
    sites = make_dataclass("Site", [("owners", dict[str, Address]), ("counts", dict[str, dict[str, int]])])
    [id] = memory.collection(sites).put_many(pd.json_normalize([site]))
    assert memory.get(id) == site
    frame = pd.json_normalize([{"hits": {"a.com": 1}}])
    [id] = memory.collection(make_dataclass("Hit", [("hits", dict[str, int])])).put_many(frame)
    assert memory.get(id) == {"hits": {"a.com": 1}}
    with pytest.warns(UserWarning, match="'a.com' may be one key"):
        memory.collection(make_dataclass("Loose", [("hits", dict[str, Any])])).put_many(frame)


def test_nesting_does_not_depend_on_the_order_of_rows_in_silence(memory, monkeypatch):
    rows, _, [id] = store(memory, [{"a": {"c": "x"}}])
    monkeypatch.setattr(pynori.limits, "PUT_MANY_DOCUMENTS", 1)
    with pytest.warns(UserWarning, match="earlier rows"):
        rows.put_many(pd.DataFrame({"id": ["rows/new", id], "a.c": "y"}), id="id", overwrite=True)
    assert memory.get(id) == {"a": {"c": "y"}}


def test_a_write_into_one_database_does_not_count_for_another(memory):
    rows, results, [id] = store(memory, [{"n": 1}])
    frame = results.to_pandas().assign(n=2)
    with pynori.open("mem://") as other:
        other.collection("Rows").put({"n": 1}, id=id)
        for collection in (rows, other.collection("Rows")):
            collection.put_many(frame, id="id", original=results)
            assert collection[id] == {"n": 2}


def test_a_repeated_write_does_not_succeed_after_it_was_undone(memory):
    rows, results, [id] = store(memory, [{"n": 1}])
    frame = results.to_pandas().assign(n=2)
    rows.put_many(frame, id="id", original=results)
    rows.update(id, n=1)
    with pytest.raises(errors.ConcurrencyError, match="'n'"):
        rows.put_many(frame, id="id", original=results)


@pytest.mark.parametrize("make", [pd.DataFrame, pl.DataFrame])
def test_an_infinite_cell_that_is_not_written_gives_no_warning(memory, make):
    rows, _, ids = store(memory, [{"n": 1}])
    rows.put_many(make({"id": ids, "n": [2], "ratio": [math.inf]}), id="id", columns=["n"])
    assert rows.get_many(ids) == [{"n": 2}]


def test_untouched_flattened_columns_do_not_conflict(memory):
    rows, results, ids = store(memory, [{"a": {"n": 1, "zip": zip, "at": TIME}} for zip in (1, "b")])
    frame = pd.json_normalize([{"id": row.id, **row} for row in results])
    rows.update(ids[0], a={"n": 1, "zip": 2, "at": None})
    rows.put_many(frame.assign(**{"a.n": 5}), id="id", original=results)
    assert [row["a"] for row in rows.query()] == [{"n": 5, "zip": 2, "at": None}, {"n": 5, "zip": "b", "at": TIME}]


def test_a_selected_path_of_mixed_types_does_not_conflict(memory):
    rows, _, ids = store(memory, [{"a": {"zip": 1}}, {"a": {"zip": "b"}}])
    frame = memory.query("from Rows select a.zip").to_pandas()
    rows.put_many(frame.assign(**{"a.zip": ["5", '"c"']}), id="id", original=frame)
    assert rows.get_many(ids) == [{"a": {"zip": 5}}, {"a": {"zip": "c"}}]


def test_new_rows_are_nested_only_where_a_class_has_an_object(memory):
    frame = pd.DataFrame({"address.city": ["Ulm", None]})
    customers = memory.collection(Customer)
    assert customers.get_many(customers.put_many(frame)) == [Customer(Address("Ulm")), Customer()]
    rows = memory.collection("Rows")
    assert rows.get_many(rows.put_many(frame[:1])) == [{"address.city": "Ulm"}]


@pytest.mark.parametrize("count", [1, 501])
def test_a_table_has_the_present_mark(memory, count):
    base = make_dataclass("Event", [("n", int)])
    child = pynori.marked("new", formerly=["old"])(make_dataclass("Child", [], bases=(base,)))
    rows, results, ids = store(memory, [{"@class": "old", "n": 1}] * count, base)
    frame = results.to_pandas()
    assert set(frame["@class"]) == {"new"}
    rows.put_many(frame[:1], id="id")
    assert memory.get(ids[0])["@class"] == "old"
    id = rows.put(base(2))
    rows.put_many(pd.DataFrame({"id": [id], "@class": "old"}), id="id", columns=["@class"])
    assert (memory.get(id)["@class"], rows[id]) == ("new", child(2))


@pytest.mark.parametrize("make", [pd.DataFrame, pl.DataFrame])
@pytest.mark.parametrize("cell", [math.inf, [1.0, -math.inf], {"x": math.inf}])
def test_an_infinite_cell_does_not_become_null_in_silence(memory, make, cell):
    with pytest.warns(UserWarning, match="'v' has infinite numbers"):
        memory.collection("Rows").put_many(make({"v": [cell]}))


def test_integers_that_became_floats_fit_their_field(memory, write):
    rows, results, ids = store(memory, [{"n": 1}, {"n": None}], make_dataclass("Counted", [("n", int | None)]))
    write(rows, results, pl.DataFrame(results).to_pandas().fillna({"n": 4}))
    assert repr(rows[ids[1]].n) == "4"
    with pytest.raises(errors.DocumentDoesNotFit):
        write(rows, rows.query(), results.to_pandas().assign(n=1.5))


def test_a_large_integer_is_not_rounded_in_silence(memory):
    rows, results, _ = store(memory, [{"n": 2**53 + 1}, {"n": None}])
    frame = pl.DataFrame(results).to_pandas()
    rows.put_many(frame, id="id", original=results)
    with pytest.warns(UserWarning, match="may be rounded"):
        rows.put_many(frame.assign(n=frame.n + 2), id="id", original=results)


def test_a_dotted_key_of_one_document_does_not_misplace_the_cell_of_another(memory):
    rows, _, ids = store(memory, [{"l": {"a.b": 1}}, {"l": {"a": {"c": 2}}}])
    rows.put_many(pd.DataFrame({"id": ids, "l.a.b": [7, 7]}), id="id", columns=["l.a.b"])
    assert [rows[id]["l"] for id in ids] == [{"a.b": 7}, {"a": {"c": 2, "b": 7}}]


def test_the_value_of_a_default_factory_is_no_edit(memory):
    kind = make_dataclass("Row", [("n", int), ("token", int, field(default_factory=itertools.count().__next__))])
    rows, results, (id,) = store(memory, [{"n": 1}], kind)
    rows.put_many(results.to_pandas().assign(n=2), id="id", original=results)
    assert memory.get(id) == {"n": 2}


def test_two_values_under_the_names_of_one_field_are_refused(memory):
    _, results, _ = store(memory, [{"visits": 3}, {"hits": 7}])
    pages = memory.collection(make_dataclass("Row", [("hits", Annotated[int, pynori.Formerly("visits")], 0)]))
    pages.put_many(results.to_pandas(), id="id", original=results)
    with pytest.raises(errors.InvalidArgument, match="different values in 'visits' and 'hits'"):
        pages.put_many(results.to_pandas().fillna(0), id="id", original=results)
