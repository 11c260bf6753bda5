"""Kinds of items: all parts of the engine know those of the table, and name any other as damage."""

from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest
from pynori_core.base import CorruptError
from pynori_core.documents import DocumentReader, DocumentSnapshot, DocumentStream, item_kinds, key_of
from pynori_core.index import FieldPaths, IndexStore
from pynori_core.storage import Env
from pynori_core.tools import Salvage, check_documents, dump_document, space

from tests.core.carrying import one_of_each
from tests.core.instance import Instance

ROOT = Path(__file__).resolve().parents[2]
KIND_IN_COVER = 28  # bytes from the start of an index entry
UNKNOWN = len(item_kinds()) + 1


@pytest.fixture
def database() -> Iterator[Instance]:
    """A document, a tombstone, and an id in conflict."""
    with_all, other = Instance("A"), Instance("B")
    for number in range(3):
        with_all.put(f"users/{number}", "Users", n=number)
    with_all.delete("users/0")
    with_all.put("both", "Users", n=1)
    other.put("both", "Users", n=2)
    with_all.pull(other)
    other.close()
    yield with_all
    with_all.writer.close()
    with_all.store.close()


def change_kind(database: Instance, id: str, *, row: bool) -> None:
    """An id's row, or else its index entry, is of a kind that the table does not have."""
    database.writer.close()
    database.store.close()
    with Env.open(database.disk) as env, env.write() as txn:
        entry = bytearray(txn.tree(b"items.id").get(key_of(id)))
        if row:
            etag = int.from_bytes(entry[:8], "little")
            stored = txn.tree(b"items", integer=True).get(etag)
            txn.tree(b"items", integer=True).put(etag, bytes([UNKNOWN]) + stored[1:])
        else:
            entry[KIND_IN_COVER] = UNKNOWN
            txn.tree(b"items.id").put(key_of(id), bytes(entry))
    database.reopen()


def feed(database: Instance) -> None:
    with IndexStore.create(None) as index, index.write() as writer:
        snapshot = DocumentSnapshot(database.store)
        try:
            writer.feed(snapshot, None, 0, FieldPaths([(0, "n")]))
        finally:
            snapshot.close()


def test_every_kind_is_told_of(database: Instance) -> None:
    """Streams, the use of space and the description of the tables know each kind by its name; the check finds nothing.

    Who adds a kind adds a row of it to the database of this test.
    """
    kinds = item_kinds()
    database.run(*one_of_each("users/2"))
    with closing(DocumentSnapshot(database.store)) as snapshot:
        streamed = {item.kind for item in snapshot.heads_since(0, 100, extensions=True)}
    assert streamed == {kind["stream_name"].decode() for kind in kinds.values()}
    collections = space(database.store, collections=True)["collections"]
    description = (ROOT / "pynori/documents/TABLES.md").read_text()
    for number, kind in kinds.items():
        name = kind["name"].decode()
        assert any(each[f"{name}s"] and each[f"{name}_bytes"] for each in collections)
        assert f"| {number} | {name} |" in description
    assert not database.findings()
    database.reopen()


@pytest.mark.parametrize(
    "read",
    [
        feed,
        lambda database: database.outgoing(0, ""),
        lambda database: list(DocumentStream.items_since(database.store, 0)),
        lambda database: space(database.store, collections=True),
        lambda database: DocumentReader(database.store).get("users/1"),
        lambda database: database.put("users/1", "Users", expected="A:2-" + "A" * 22),
    ],
    ids=["feed", "frame", "stream", "space", "get", "put"],
)
def test_a_row_of_an_unknown_kind_is_refused(database: Instance, read: Callable[[Instance], object]) -> None:
    """Whoever reads such a row says where it is and which kind it claims, and takes it for nothing else."""
    change_kind(database, "users/1", row=True)
    with pytest.raises(CorruptError, match=f"row 2 of 'items'.* unknown item kind {UNKNOWN}"):
        read(database)


@pytest.mark.parametrize(
    "use",
    [
        lambda database: DocumentReader(database.store).get("users/1"),
        lambda database: DocumentReader(database.store).list_by_prefix("users/"),
        lambda database: database.put("users/1", "Users"),
        lambda database: database.delete("users/1"),
    ],
    ids=["get", "prefix", "put", "delete"],
)
def test_an_index_entry_of_an_unknown_kind_is_refused(database: Instance, use: Callable[[Instance], object]) -> None:
    """Reads and writes that need no more than the index entry do not take it for one of a tombstone."""
    change_kind(database, "users/1", row=False)
    with pytest.raises(CorruptError, match=f"calls row 2 an item of kind {UNKNOWN}"):
        use(database)


def test_tools_name_a_row_of_an_unknown_kind(database: Instance, tmp_path: Path) -> None:
    """Check, dump and salvage say which kind it claims; salvage brings out the others."""
    change_kind(database, "users/1", row=True)
    named = f"unknown item kind {UNKNOWN}"
    database.writer.close()
    database.store.close()
    for name in database.disk.names():
        (tmp_path / name).write_bytes(database.disk.read(name, 0, database.disk.size(name)))
    with Env.open(str(tmp_path)) as env, env.read() as txn:
        assert any(each.startswith("D2: etag 2: ") and named in each for each in check_documents(txn))
    with pytest.raises(CorruptError, match=named):
        list(dump_document(tmp_path, "users/1"))
    with Salvage(tmp_path) as salvage:
        salvage.survey()
        assert [id for _, id, _, _ in salvage.documents()] == ["users/2", "both"]
        assert any("etag 2" in line and named in line for line in salvage.losses())
    database.reopen()
