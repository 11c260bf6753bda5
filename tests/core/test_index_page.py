"""The documents of a page of entries are written in one native call."""

from __future__ import annotations

import json

import pytest
from pynori_core.base import Closed
from pynori_core.documents import Batch, DocumentSnapshot, DocumentStore
from pynori_core.index import IndexStore, Ordered, write_documents
from pynori_core.writer import DocumentWriter


def test_documents_of_entries() -> None:
    """Each document between the two texts, in the order of the entries, some at a time; those that are gone counted."""
    documents = DocumentStore.create("", bytes(range(16)), "A", in_memory=True)
    writer = DocumentWriter(documents)
    batch = Batch()
    for number in range(200):
        if number % 7:
            batch.put(f"Goods/{number}", json.dumps({"Number": number, "@metadata": {"@collection": "Goods"}}).encode())
    writer.execute(batch)
    with IndexStore.create(None) as store:
        with store.write() as made:
            for number in range(200):
                made.put(f"Goods/{number}", [{}])
        with store.read() as index:
            snapshot = DocumentSnapshot(documents)
            ids = Ordered.of(list(reversed(list(index.all()))))
            text, start, missing, steps = b"", 0, 0, 0
            while start < len(ids):
                part, start, gone = write_documents(index, snapshot, ids, start, 1_000, b"<", b">")
                text, missing, steps = text + part, missing + gone, steps + 1
            found = [json.loads(each) for each in text.decode()[1:-1].split("><")]
            wanted = [number for number in reversed(range(200)) if number % 7]
            assert [each["Number"] for each in found] == wanted and missing == 200 - len(wanted) and steps > 10
            assert found[0]["@metadata"]["@id"] == "Goods/199"
            whole = write_documents(index, snapshot, ids, 0, 2**30, b"<", b">")
            assert whole == (text, 200, missing)
            assert write_documents(index, snapshot, ids, 200, 1_000, b"<", b">") == (b"", 200, 0)
            with pytest.raises(IndexError):
                write_documents(index, snapshot, Ordered.of([10_000]), 0, 1_000, b"", b"")
            snapshot.close()
            with pytest.raises(Closed):
                write_documents(index, snapshot, ids, 0, 1_000, b"", b"")
    writer.close()
    documents.close()
