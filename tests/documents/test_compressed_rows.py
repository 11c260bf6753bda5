"""Compressed rows in the files: when they are written, that they read like plain ones, and what damage does."""

from __future__ import annotations

import json
import random
import resource
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import pytest
from pynori_core.base import ConcurrencyError, CorruptError
from pynori_core.documents import Batch, DocumentReader, DocumentSnapshot, DocumentStore, conflict_versions, outgoing
from pynori_core.storage import Env
from pynori_core.tools import Compaction, Salvage, backup_records, backup_rows
from pynori_core.writer import DocumentWriter

from pynori.cli.check import check_of_database
from pynori.cli.compact import compact_closed
from pynori.documents.kinds import Kind
from pynori.documents.revisions import RevisionRule, RevisionRules
from pynori.parts.compression import encode_rule
from tests.compat.make_tables import Side
from tests.core.carrying import batch_with

ALL = encode_rule({"CompressAllCollections": True})
COUNT = 500
HEADER_SIZE = 40
DOCUMENT_KIND = 1


def order(number: int) -> dict[str, Any]:
    return {"number": number, "lines": [f"a line of order {number}"] * 20}


def put(batch: Batch, id: str, document: dict[str, Any]) -> None:
    batch.put(id, json.dumps(document).encode())


def orders(numbers: range, collection: str = "Orders") -> Batch:
    batch = Batch()
    for number in numbers:
        put(batch, f"{collection.lower()}/{number}", order(number) | {"@metadata": {"@collection": collection}})
    return batch


@contextmanager
def opened(folder: Path, rule: bytes | None = None) -> Iterator[tuple[DocumentStore, DocumentWriter]]:
    exists = folder.exists()
    store = DocumentStore.open(str(folder), "A") if exists else DocumentStore.create(str(folder), bytes(16), "A")
    with closing(store), closing(DocumentWriter(store)) as writer:
        if rule is not None:
            writer.compress_by(rule)
        yield store, writer


def content(store: DocumentStore, id: str) -> dict[str, Any]:
    document = DocumentReader(store).get(id)
    assert document is not None
    return {name: value for name, value in json.loads(document.json).items() if name != "@metadata"}


def entries(folder: Path, tree: bytes) -> dict[Any, bytes]:
    with Env.open(folder) as env, env.read() as txn:
        return dict(txn.tree(tree).items())


def codings(folder: Path, kind: int = DOCUMENT_KIND) -> list[int]:
    return [row[1] for row in entries(folder, b"items").values() if row[0] == kind]


def dictionary_keys(folder: Path) -> list[bytes]:
    return [key for key in entries(folder, b"database") if key.startswith(b"dictionary/")]


def overwrite(folder: Path, tree: bytes, values: dict[Any, bytes]) -> None:
    """Store values in pages with valid checksums, so that only the readers of those values can notice damage."""
    with Env.open(folder) as env, env.write() as txn:
        for key, value in values.items():
            txn.tree(tree).put(key, value)
        txn.commit()


def assert_intact(folder: Path, count: int = COUNT) -> None:
    with opened(folder) as (store, _):
        assert [content(store, f"orders/{number}") for number in range(count)] == list(map(order, range(count)))
    assert check_of_database(folder) == []


def salvaged_count(folder: Path) -> int:
    with Salvage(folder) as salvage:
        salvage.survey()
        documents = [json.loads(text) for _, _, text, _ in salvage.documents()]
    assert all(document["lines"] == order(document["number"])["lines"] for document in documents)
    return len(documents)


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    with opened(tmp_path / "db", ALL) as (_, writer):
        writer.execute(orders(range(COUNT)))
    return tmp_path / "db"


def test_a_dictionary_makes_later_rows_smaller(folder: Path) -> None:
    rows = entries(folder, b"items")
    assert len(rows[COUNT]) < len(rows[50]) * 0.7
    assert codings(folder) == [1] * COUNT
    assert_intact(folder)


def test_the_default_setting_leaves_no_trace(tmp_path: Path) -> None:
    folder = tmp_path / "db"
    with opened(folder, encode_rule({"Collections": [], "CompressRevisions": True})) as (_, writer):
        writer.execute(orders(range(COUNT)))
    assert codings(folder) == [0] * COUNT
    assert list(entries(folder, b"database")) == [b"state"]


@pytest.mark.parametrize("has_revisions", [False, True])
def test_the_stored_rule_selects_collections_and_revisions(tmp_path: Path, has_revisions: bool) -> None:
    folder = tmp_path / "db"
    rule = encode_rule({"Collections": ["Missing", "ORDERS"], "CompressRevisions": has_revisions})
    with opened(folder, rule) as (_, writer):
        writer.execute(batch_with(RevisionRules(RevisionRule()).command()))
    with opened(folder) as (_, writer):
        writer.execute(orders(range(1)))
        writer.execute(orders(range(1), "Others"))
    assert codings(folder) == [1, 0]
    assert codings(folder, Kind.REVISION) == [has_revisions, 0]


def test_large_and_incompressible_documents_stay_plain(tmp_path: Path) -> None:
    folder = tmp_path / "db"
    with opened(folder, ALL) as (store, writer):
        for number, text in enumerate(("x" * 1_048_000, "x" * 1_049_000, "short")):
            batch = Batch()
            put(batch, str(number), {"text": text})
            writer.execute(batch)
            assert content(store, str(number)) == {"text": text}
    assert codings(folder) == [1, 0, 0]


def test_a_dictionary_that_was_rolled_back_is_not_used(tmp_path: Path) -> None:
    with opened(tmp_path / "db", ALL) as (_, writer):
        refused = orders(range(1_000, 1_200))
        refused.put("orders/1000", b"{}", "")
        with pytest.raises(ConcurrencyError):
            writer.execute(refused)
        writer.execute(orders(range(COUNT)))
    assert_intact(tmp_path / "db")


def test_threads_read_more_collections_than_they_cache_dictionaries(tmp_path: Path) -> None:
    names = [f"c{number}" for number in range(270)]
    with opened(tmp_path / "db", ALL) as (store, writer), ThreadPoolExecutor(3) as pool:
        for name in names:
            writer.execute(orders(range(120), name))
        assert list(pool.map(lambda name: content(store, f"{name}/119"), names * 3)) == [order(119)] * 810
    assert len(dictionary_keys(tmp_path / "db")) == len(names)


def test_a_scan_does_not_keep_the_bodies_that_it_has_passed(tmp_path: Path) -> None:
    def resident_bytes() -> int:
        return int(Path("/proc/self/statm").read_text().split()[1]) * resource.getpagesize()

    with opened(tmp_path / "db", ALL) as (store, writer):
        batch = Batch()
        for number in range(10):
            put(batch, str(number), {"text": "x" * 1_000_000})
        writer.execute(batch)
        before = resident_bytes()
        with DocumentSnapshot(store) as snapshot:
            read_bytes = 0
            for _ in range(50):
                scan = snapshot.recent()
                read_bytes += sum(scan.next_head().size_bytes for _ in range(10))
            assert resident_bytes() - before < read_bytes / 5


def test_rows_leave_the_files_as_if_they_were_plain(folder: Path) -> None:
    def exported() -> tuple[Any, ...]:
        rows = bytearray(1 << 20)
        with opened(folder) as (store, _), DocumentSnapshot(store) as snapshot:
            assert backup_rows(snapshot, 0, rows)[1] == COUNT
            records = [backup_records(snapshot, of_collections, b"\0", 99) for of_collections in (False, True)]
            return rows, records, outgoing(store, 0, "", 10_000, 1 << 24).frame

    with opened(folder, b"") as (_, writer):
        writer.execute(orders(range(1)))
    compressed = exported()
    compact_closed(folder)
    assert set(codings(folder)) == {0}
    assert dictionary_keys(folder) == []
    assert exported() == compressed
    assert_intact(folder)


def test_a_compaction_compresses_old_rows_and_those_written_meanwhile(tmp_path: Path) -> None:
    target = tmp_path / "new"
    with opened(tmp_path / "db") as (store, writer):
        batch = orders(range(COUNT))
        put(batch, "large", {"text": "x" * 50_000})  # It loses its own pages.
        writer.execute(batch)
        writer.compress_by(ALL)
        writer.execute(orders(range(1)))
        with closing(Compaction(store, str(target), "A")) as compaction:
            compaction.copy()
            writer.execute(orders(range(COUNT - 9, 2 * COUNT)))
            compaction.catch_up()
            compaction.finish()
    assert set(codings(target)) == {1}
    assert dictionary_keys(target)
    assert_intact(target, 2 * COUNT)


def test_switching_off_during_a_compaction_reaches_the_new_files(folder: Path, tmp_path: Path) -> None:
    target = tmp_path / "new"
    with opened(folder) as (store, writer), closing(Compaction(store, str(target), "A")) as compaction:
        compaction.copy()
        writer.compress_by(b"")
        writer.execute(orders(range(1)))
        compaction.catch_up()
        compaction.finish()
    with opened(target) as (_, writer):
        writer.execute(orders(range(1)))
    assert codings(target)[-1] == 0
    assert_intact(target)


@pytest.mark.parametrize("find_copy", [bytearray.index, bytearray.rindex])
def test_a_compaction_repairs_a_damaged_page_of_a_dictionary(folder: Path, find_copy: Any) -> None:
    compact_closed(folder)
    stored = entries(folder, b"database")
    dictionary = max((stored[key] for key in dictionary_keys(folder)), key=len)
    pages = bytearray((folder / "data.pynori").read_bytes())
    pages[find_copy(pages, dictionary[:40]) + 300] ^= 0xFF
    (folder / "data.pynori").write_bytes(pages)
    assert check_of_database(folder)
    compact_closed(folder)
    assert_intact(folder)


def test_a_compaction_keeps_an_id_that_looks_like_the_key_of_a_dictionary(folder: Path) -> None:
    with opened(folder) as (_, writer):
        writer.execute(orders(range(1000, 1001), "Dictionary"))
    compact_closed(folder)
    with opened(folder) as (store, _):
        assert content(store, "dictionary/1000") == order(1000)


def test_a_compressed_document_keeps_its_content_in_a_conflict(tmp_path: Path) -> None:
    with closing(Side(tmp_path / "A", "A")) as here, closing(Side(tmp_path / "B", "B")) as there:
        here.writer.compress_by(ALL)
        here.put("both", "Orders", **order(1))
        there.put("both", "Orders", **order(2))
        here.pull(there.store, "B")
        lines = [json.loads(version.json or b"")["lines"] for version in conflict_versions(here.store, "both")]
        assert sorted(lines) == [order(1)["lines"], order(2)["lines"]]


def test_a_damaged_row_gives_an_error_or_its_true_content(folder: Path) -> None:
    rng = random.Random(1)
    damaged = {}
    for etag, row in entries(folder, b"items").items():
        body_offset = HEADER_SIZE + len(f"orders/{etag - 1}")
        offset = rng.choice([1, 12, 13, 14, 15, *range(body_offset, len(row))])  # the coding, the size or the frame
        changed = row[:offset] + bytes([row[offset] ^ rng.randint(1, 255)]) + row[offset + 1 :]
        damaged[etag] = rng.choice([changed, changed, row[:offset], row + rng.randbytes(9)])
    overwrite(folder, b"items", damaged)
    error_count = 0
    with opened(folder) as (store, _):
        for number in range(COUNT):
            try:
                assert content(store, f"orders/{number}") == order(number)
            except CorruptError:
                error_count += 1
    assert error_count > COUNT * 0.9
    assert check_of_database(folder)
    assert salvaged_count(folder) == COUNT - error_count


@pytest.mark.parametrize("trees", [[b"database"], [b"collections"], [b"database", b"collections"]])
def test_one_copy_of_a_dictionary_is_enough(folder: Path, trees: list[bytes]) -> None:
    for tree in trees:
        stored = entries(folder, tree)
        overwrite(folder, tree, {key: stored[key][:-4] + b"junk" for key in dictionary_keys(folder)})
    assert any("dictionary" in finding for finding in check_of_database(folder))
    with opened(folder) as (store, writer), ThreadPoolExecutor(1) as uncached:
        read = uncached.submit(content, store, f"orders/{COUNT - 1}")
        if len(trees) == 1:
            assert read.result() == order(COUNT - 1)
        else:
            assert isinstance(read.exception(), CorruptError)
        uncached.submit(writer.execute, orders(range(1))).result()
        assert uncached.submit(content, store, "orders/0").result() == order(0)
    assert (salvaged_count(folder) == COUNT) == (len(trees) == 1)
