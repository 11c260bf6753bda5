"""Results as tables of pyarrow, pandas, Polars and DuckDB, tables as documents, and both in a notebook."""

from dataclasses import dataclass
from datetime import UTC, date, datetime

import duckdb
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest

import pynori
from pynori import errors
from tests.api.shop import Order

ROWS = [
    {"n": 1, "at": datetime(2026, 1, 2, tzinfo=UTC), "to": {"city": "Ulm"}, "lines": [{"day": date(2026, 1, 2)}]},
    {"n": 2, "at": None, "to": None, "lines": []},
]


def test_libraries_take_results_as_they_are(memory: pynori.Database) -> None:
    ids = memory.collection("Rows").put_many(ROWS)
    results = memory.query("from Rows")
    expected = [{"id": id, **row} for id, row in zip(ids, ROWS, strict=True)]
    assert pa.table(results).to_pylist() == pl.DataFrame(results).to_dicts() == expected
    assert pl.DataFrame(memory.collection("Rows")).to_dicts() == expected
    assert list(results.to_pandas()["id"]) == ids and list(pd.DataFrame(results)["n"]) == [1, 2]
    assert duckdb.sql('select n, "to".city from results').fetchall() == [(1, "Ulm"), (2, None)]
    assert pa.table(memory.collection(Order)).column_names == ["id", "product", "count"]


@pytest.mark.parametrize(("values", "column"), [
    ([1, 2.5], [1.0, 2.5]), ([1.5, True], ["1.5", "true"]), ([1, "1"], ["1", '"1"']), ([2**64], [str(2**64)]),
    ([2**53 + 1, 0.5], [str(2**53 + 1), "0.5"]), ([{}, None], ["{}", None]), ([[None], None], [[None], None]),
    (["2026-01-02", "soon"], ["2026-01-02", "soon"]), ([{"a": 1}, {"a": [1]}], [{"a": "1"}, {"a": "[1]"}]),
    (["2026-01-02T00:00:00Z", "2026-01-02T00:00:00"], ["2026-01-02T00:00:00Z", "2026-01-02T00:00:00"]),
    (["2026-01-02T01:00:00.0000000+01:00"], [datetime(2026, 1, 2, tzinfo=UTC)]),
])  # fmt: skip
def test_no_value_is_lost_to_a_type(memory: pynori.Database, values: list[object], column: list[object]) -> None:
    memory.collection("Rows").put_many({"v": each} for each in values)
    assert memory.query("from Rows").to_arrow()["v"].to_pylist() == column


@pytest.mark.parametrize("odd", [{}, {"n": 0.5}, {"x": [2**53 + 1]}, {"x": [True]}, {"at": "2026-01-02"}, {"id": 1}])
def test_a_sample_decides_nothing(memory: pynori.Database, odd: dict, monkeypatch: pytest.MonkeyPatch) -> None:
    """A large table equals that of the small way, also with an odd document outside the sample."""
    rows = [row | {"x": [None, 0.5], "none": None} for row in ROWS * 10]
    rows[13] |= odd
    memory.collection("Rows").put_many(rows)
    results = memory.query("from Rows")
    expected = results.to_arrow()
    monkeypatch.setattr("pynori.api.arrow.SAMPLE_ROWS", 2)
    if not odd:
        monkeypatch.delattr("pynori.api.arrow.columns_of")
    assert results.to_arrow() == expected


def test_late_and_odd_properties_get_columns(memory: pynori.Database) -> None:
    memory.collection("Rows").put_many([*({"id": n} for n in range(100)), {'a "b"': 1}])
    assert memory.query("from Rows").to_arrow().column_names == ["@id", "id", 'a "b"']


def test_tables_become_documents(memory: pynori.Database) -> None:
    """From each library, with missing values, and with the ids of a column."""
    table = pa.Table.from_pylist(ROWS)
    memory.collection("Expected").put_many(ROWS)
    frames = table, table.to_reader(), pl.DataFrame(table), table.to_pandas().set_axis([7, 3])
    for frame in frames:
        assert memory.collection("Rows").put_many(frame, id="n") == ["rows/1", "rows/2"]
        assert memory.query("from Rows") == memory.query("from Expected")
    rows = memory.collection("Rows")
    rows.put_many(pl.DataFrame(rows).select("id", n=pl.col("n") * 10), id="id", overwrite=True)
    rows.put_many(duckdb.sql("select 3.50::decimal(4, 2) as n"))
    rows.put_many(pd.DataFrame({"n": [pd.NaT, pd.Timestamp("2026-01-02")]}).to_dict("records"))
    assert rows.query() == [{"n": n} for n in (10, 20, 3.5, None, "2026-01-02T00:00:00")]
    with pytest.raises(errors.InvalidArgument, match="column 'key'"):
        rows.put_many(table, id="key")


def test_a_notebook_shows_text_as_text(memory: pynori.Database) -> None:
    rows = memory.collection("<i>")
    rows.put_many({"<i>": "<i>"} for _ in range(25))
    for shown, ending in ((memory, "1 collection"), (rows, "20 of 25 results"), (rows.query(), "20 of 25 results")):
        html = shown._repr_html_()
        assert "<i>" not in html and "<td>&lt;i&gt;</td>" in html and ending in html
    assert repr(rows.query()).endswith("... 5 more]")


@dataclass
class Picture:
    number: int
    embedding: pynori.Vector[2]


def test_vectors_get_free_ids_and_a_bad_row_is_named(db: pynori.Database) -> None:
    pictures = db.collection(Picture, unique=["number"])
    db.put("pictures/300-A", {"number": -1, "embedding": [0, 1]})
    ids = pictures.put_many(Picture(number, [number, 1]) for number in range(600))
    assert len(pictures) == 601 and [picture.number for picture in pictures.get_many(ids)] == list(range(600))
    with pytest.raises(pynori.errors.DuplicateValue):
        pictures.put_many([Picture(600, [1, 1]), Picture(5, [1, 1])])
    with pytest.raises(pynori.errors.InvalidArgument) as refusal:
        pictures.put_many(Picture(1000 + number, [1] * (2 + (number == 299))) for number in range(400))
    assert "row 300," in refusal.value.__notes__[-1]
