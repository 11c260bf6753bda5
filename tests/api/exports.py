"""Lets tests get columnar responses from few documents."""

import msgspec
import pytest

import pynori
from pynori.api.column_rows import ColumnRows
from pynori.api.document import Document
from pynori.api.results import Results, read_answer
from pynori.queries import export_batches, exports, scan_threads
from pynori.queries.pipeline import native

ITEM_COUNT = 20
NAME = "sesame-41c07e"
EXPORT = "from Items select n, name"
REPORT = "from Items group by name select name, count(), max(n) as most"


@pytest.fixture(autouse=True)
def small_exports(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(exports, "DOCUMENTS_MIN", 10)
    monkeypatch.setattr(export_batches, "BATCH_SIZE_BYTES_MAX", 8_000)
    monkeypatch.setattr(export_batches, "_FIRST_RANGE_ETAGS", 4)
    monkeypatch.setattr(scan_threads, "SINGLE_THREAD_DOCUMENTS_MAX", 0)
    monkeypatch.setattr(scan_threads, "processors", lambda: 3)
    monkeypatch.setattr(native, "QUERY_NATIVE_SIZE_BYTES_MAX", 1_000)


def is_columnar(results: Results) -> bool:
    return isinstance(results._answer.results, ColumnRows)


def in_json(db: pynori.Database, text: str) -> Results:
    """Run a query as a client that does not offer to read columns."""
    results = Results(read_answer(db.backend.ask_json(msgspec.json.encode({"Query": text}))), Document.of)
    assert not is_columnar(results)
    return results


def fill(db: pynori.Database) -> None:
    db.collection("Items").put_many({"n": number, "name": NAME} for number in range(ITEM_COUNT))


def check_report_and_export(db: pynori.Database) -> None:
    assert db.query(REPORT) == [{"name": NAME, "Count": ITEM_COUNT, "most": ITEM_COUNT - 1}]
    results = db.query(EXPORT)
    assert is_columnar(results)
    assert sorted(results.to_arrow()["n"].to_pylist()) == list(range(ITEM_COUNT))
    assert sorted(results.texts()) == sorted(in_json(db, EXPORT).texts())
