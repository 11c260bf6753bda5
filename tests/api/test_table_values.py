"""The values that Arrow or Python cannot hold are stored all the same, or a message names their column."""

import uuid
from dataclasses import dataclass
from datetime import datetime

import duckdb
import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest

from pynori import errors

KEY = uuid.UUID(int=7)
TIME = "1969-12-31T23:59:59.999999999"


def column(values, kind):
    return pa.table({"v": pa.array(values, kind)})


@pytest.mark.parametrize(
    ("table", "expected"),
    [
        (pl.DataFrame({"n": [1], "v": [KEY]}), str(KEY)),
        (pl.DataFrame({"v": pl.Series([{"a": [KEY]}], dtype=pl.Object)}).lazy(), {"a": [str(KEY)]}),
        (pd.DataFrame({"v": [pd.Timestamp(TIME + "+02:00")]}), TIME + "+02:00"),
        (column([-1], pa.timestamp("ns", "UTC")), TIME + "Z"),
        (column([[1, 1_000, None]], pa.list_(pa.time64("ns"))), ["00:00:00.000000001", "00:00:00.000001", None]),
        (column([{"a": -1}], pa.struct({"a": pa.duration("ns")})), {"a": "-PT0.000000001S"}),
        (column([[("a", -1)]], pa.map_(pa.string(), pa.timestamp("ns"))), [["a", TIME]]),
        ([{"v": [pd.Timestamp(TIME), pd.Timedelta(days=1, nanoseconds=1)]}], [TIME, "P1DT0.000000001S"]),
        ([{"v": np.array([TIME, "NaT"], "M8[ns]")}], [TIME, None]),
        ([{"v": [np.timedelta64(14, "M"), np.timedelta64(1, "ns")]}], ["P14M", "PT0.000000001S"]),
        ("'12:00:00+02'::timetz", "12:00:00+02:00"),
        ("{'a': ['12:00:00+05:30'::timetz]}", {"a": ["12:00:00+05:30"]}),
        ("[interval '14 months -2 days 10 seconds', interval '1 day']", ["P14M-2DT10S", "P1D"]),
    ],
)
def test_the_value_is_stored(memory, table, expected):
    rows = memory.collection("Rows")
    [id] = rows.put_many(duckdb.sql(f"select {table} as v") if isinstance(table, str) else table)
    assert rows[id]["v"] == expected


def test_a_refusal_names_the_column(memory):
    opaque = pa.opaque(pa.binary(), "time_tz", "DuckDB").wrap_array(pa.array([b"1"]))
    for table in (pl.DataFrame({"v": [object()]}), pa.table({"v": opaque}), [{"v": np.timedelta64(1, "ps")}]):
        with pytest.raises(errors.InvalidArgument, match=r"['`]v['`]"):
            memory.collection("Rows").put_many(table)


def test_a_class_warns_of_the_nanoseconds_that_it_cannot_hold(memory):
    @dataclass
    class Event:
        at: datetime

    events = memory.collection(Event)
    rows = [{"key": 1, "at": pd.Timestamp(TIME)}]
    for values in (rows, pd.DataFrame(rows)):
        with pytest.warns(RuntimeWarning, match="nanoseconds of 'at'"):
            events.put_many(values, id="key", overwrite=True)
        assert events[1].at == datetime.fromisoformat(TIME)


def test_a_timestamp_with_nanoseconds_finds_its_document(memory):
    rows = memory.collection("Rows")
    at = pd.Timestamp("2026-01-02T03:04:05.123456789Z")
    rows.put({"at": at})
    assert rows.count("at = $at", at=at) == 1
    assert rows.where(rows.fields.at == at).count() == 1
