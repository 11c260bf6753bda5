"""Which queries get columns, and what happens around them. `contract/test_exports.py` compares their values."""

import asyncio
import re
from contextvars import Context
from typing import Any

import msgspec
import pytest

import pynori
from pynori.api.results import read_answer
from pynori.documents.column_batches import PART_MARK, start_of_shards
from pynori.documents.wire import OFFERS_COLUMNS
from pynori.errors import InvalidQuery, OperationFailed, PynoriError
from pynori.queries import export_batches, exports
from tests.api.exports import EXPORT, ITEM_COUNT, fill, in_json, is_columnar, small_exports  # noqa: F401
from tests.embed.compile import ROOT


def test_other_queries_get_json(db: pynori.Database) -> None:
    fill(db)
    db.collection("Few").put({"n": 1})
    selects = ["n limit 15", "n offset 1", "distinct n", "n where n > 1", "n order by n", "n filter n > 1"]
    selects += ["i", "n, 1", "{ n: i.n }", "name.Length", "n[]", "n include name", "i.'@metadata' as m"]
    for text in ("from Few select n", *(f"from Items as i select {select}" for select in selects)):
        results = db.query(text)
        assert not is_columnar(results), text
        assert results == in_json(db, text) != []
    with pytest.raises(InvalidQuery, match="Duplicate alias"):
        db.query("from Items select n, n")


def test_no_beginning_of_a_response_passes_for_the_whole(memory: pynori.Database, monkeypatch) -> None:
    monkeypatch.setattr(export_batches, "BATCH_SIZE_BYTES_MAX", 500)
    fill(memory)
    part = memory.backend.ask_json(msgspec.json.encode({"Query": EXPORT})[:-1] + OFFERS_COLUMNS)
    for part_count, body in ((1, part), (2, start_of_shards(2) + part + part)):
        assert len(read_answer(body).results) == part_count * ITEM_COUNT
        for size in range(len(PART_MARK), len(body), 4):
            with pytest.raises(OperationFailed, match="incomplete"):
                read_answer(body[:size])


def test_a_failure_after_the_last_batch_reaches_the_caller(db: pynori.Database, monkeypatch) -> None:
    frame_of = exports.frame_of

    def fail_at_end(buffers: list[bytes]) -> bytes:
        if not buffers:
            raise OperationFailed("too hot")
        return frame_of(buffers)

    db.collection("Items").put_many({"name": "x" * 30_000} for _ in range(ITEM_COUNT))
    monkeypatch.setattr(exports, "frame_of", fail_at_end)
    with pytest.raises(PynoriError, match=r"too hot|did not respond"):
        db.query(EXPORT)


def test_a_transaction_guards_an_export(db: pynori.Database) -> None:
    """The first write changes the results. The second only makes the commit compare them with those in JSON."""
    fill(db)
    counts = []

    def add_up(session: pynori.Session) -> None:
        results = db.query(EXPORT)
        assert is_columnar(results)
        counts.append(len(results))
        id = Context().run(db.collection("Items").put, {"n": 0})
        if len(counts) > 1:
            Context().run(db.delete, id)
        session.put({"count": len(results)}, id="totals/1")

    db.transaction(add_up)
    assert counts == [ITEM_COUNT, ITEM_COUNT + 1]


def test_asyncio(url: str, tmp_path) -> None:
    async def export(address: Any) -> pynori.Results:
        async with pynori.aopen(address) as db:
            return await db.query(EXPORT)

    for address in (url, tmp_path):
        with pynori.open(address) as db:
            fill(db)
        results = asyncio.run(export(address))
        assert is_columnar(results)
        assert results.to_pandas()["n"].tolist() == list(range(ITEM_COUNT))


def test_the_examples_of_the_manual() -> None:
    names: dict[str, Any] = {}
    for block in re.findall(r"```python\n(.*?)```", (ROOT / "docs/reports.md").read_text(), re.DOTALL):
        exec(block, names)
    names["db"].close()
