"""A table that was flattened, or converted by another library or format, is written back without a silent loss."""

import io
import math
from dataclasses import dataclass, make_dataclass
from datetime import datetime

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
def test_a_csv_round_trip_keeps_offsets(memory, write, kind):
    rows, results, [id] = store(memory, [{"at": TIME, "n": 1}], kind)
    write(rows, results, pd.read_csv(io.StringIO(results.to_pandas().assign(n=2).to_csv(index=False))))
    write(rows, rows.query(), pl.read_csv(io.StringIO(pl.DataFrame(rows).write_csv())))
    assert memory.get(id) == {"at": TIME, "n": 2}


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
