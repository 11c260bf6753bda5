"""Parquet files of other programs: each value is stored as it is meant, or refused."""

import io
import json
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

import duckdb
import pandas as pd
import pyarrow as pa
import pytest
from pyarrow import parquet

from pynori.importer.parquet import with_exact_columns
from pynori.importer.rows import BrokenFile
from tests.importer.reading import read


def saved(table: Any) -> bytes:
    parquet.write_table(table, file := io.BytesIO())
    return file.getvalue()


def from_duckdb(path: Path, values: str) -> bytes:
    duckdb.execute(f"copy (select {values}) to '{path}' (format parquet)")
    return path.read_bytes()


def test_types_become_json() -> None:
    columns = {
        "day": [date(2024, 3, 5)],
        "at": [datetime(2024, 3, 5, 10, tzinfo=UTC)],
        "fine": pa.array([1], pa.timestamp("ns")),
        "price": [Decimal("1.50")],
        "raw": [b"ab"],
        "missing": [float("nan")],
        "lines": [[{"n": 1.5}]],
    }
    assert read(saved(pa.table(columns))).documents == [
        {
            "day": "2024-03-05",
            "at": "2024-03-05T10:00:00Z",
            "fine": "1970-01-01T00:00:00.000000001",
            "price": 1.5,
            "raw": "YWI=",
            "missing": None,
            "lines": [{"n": 1.5}],
        }
    ]


def test_an_infinite_number_rejects_its_row() -> None:
    result = read(saved(pa.table({"v": [[1.0], [float("inf")]]})))
    assert result.documents == [{"v": [1.0]}] and "infinite" in result.rejected[2]


def test_the_index_of_pandas_is_kept() -> None:
    frame = pd.DataFrame({"total": [5, 6]}, index=pd.RangeIndex(1001, 1003, name="invoice"))
    assert read(frame.to_parquet(), id_field="invoice").ids == ["rows/1001", "rows/1002"]


def test_maps_and_json_of_duckdb_become_objects(tmp_path: Path) -> None:
    content = from_duckdb(tmp_path / "a", """map {'w1': 1} as words, '{"a":1}'::json as mixed""")
    assert read(content).documents == [{"words": {"w1": 1}, "mixed": {"a": 1}}]


def test_an_unknown_type_is_refused(tmp_path: Path) -> None:
    with pytest.raises(BrokenFile, match=r"(?i)variant.*Cast it"):
        read(from_duckdb(tmp_path / "a", "{'colour': 'red'}::variant as v"))
    with pytest.raises(BrokenFile, match=r"pandas\.period"):
        read(pd.DataFrame({"month": pd.period_range("2024-01", periods=1, freq="M")}).to_parquet())


def test_a_cut_file_is_named() -> None:
    with pytest.raises(BrokenFile, match="Parquet file is damaged"):
        read(saved(pa.table({"n": [1]}))[:-9])


def test_an_edited_cell_wins_over_its_exact_value() -> None:
    documents = [json.dumps(document).encode() for document in ({"n": 1}, {})]
    table = with_exact_columns(pa.table({"n": [1.0, None]}), documents)
    assert table["@exact"].to_pylist() == ['{"n":[4147539765,1]}', '{"n":[634125391]}']
    assert repr(read(saved(table)).documents) == "[{'n': 1}, {}]"
    assert read(saved(table.set_column(0, "n", [[2.5, 3.5]]))).documents == [{"n": 2.5}, {"n": 3.5}]
