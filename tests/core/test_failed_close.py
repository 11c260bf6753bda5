"""A store whose last checkpoint fails is closed all the same, and does not touch the memory that it has freed."""

import shutil

import pytest
from pynori_core.base import EngineError
from pynori_core.documents import Batch, DocumentStore
from pynori_core.storage import Environment
from pynori_core.writer import DocumentWriter


def test_a_second_close_leaves_later_environments_alone(tmp_path):
    store = DocumentStore.create(str(tmp_path / "vanishing"), bytes(16), "A")
    writer = DocumentWriter(store)
    batch = Batch()
    batch.put("notes/1", b"{}", None)
    writer.execute(batch)
    writer.close()
    shutil.rmtree(tmp_path / "vanishing")
    with pytest.raises(EngineError):
        store.close()

    with Environment.create(str(tmp_path / "later")) as later:  # it probably gets the freed memory
        store.close()
        with later.write() as txn:
            txn.tree(b"tree", create=True)
        with later.read() as txn:
            assert list(txn.tree(b"tree").items()) == []
