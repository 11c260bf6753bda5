"""An index recovers from a journal whose records skip transaction numbers."""

import tarfile
from pathlib import Path

from pynori_core.index import IndexStore
from pynori_core.tools import check

from tests.compat.make_catch_up import BLOB, GOLDEN


def test_catch_up_records_are_replayed(tmp_path: Path) -> None:
    with tarfile.open(GOLDEN) as archive:
        if hasattr(tarfile, "data_filter"):  # Debian 12's Python is older
            archive.extraction_filter = tarfile.data_filter
        archive.extractall(tmp_path)
    assert check(tmp_path / "index") == []
    with IndexStore.open(tmp_path / "index") as store, store.read() as snapshot:
        assert snapshot.txn_id == 7
        assert snapshot.documents(snapshot.all()) == [f"goods/{number}" for number in range(2, 8)]
        assert snapshot.meta("blob") == BLOB[7:]
