"""Both versions of an index's progress record are read, and the present one is written as it always was."""

from contextlib import closing
from pathlib import Path

import pytest
from pynori_core.index import IndexStore

from pynori.indexes.progress import PROGRESS_KEY, PROGRESS_VERSION, IndexProgress

GOLDEN = Path(__file__).parent / "progress"


@pytest.mark.parametrize("version", [1, PROGRESS_VERSION])
def test_a_record_with_an_error_counts_as_incomplete(version: int) -> None:
    golden = (GOLDEN / f"{version}.json").read_bytes().strip()
    with closing(IndexStore.create(None)) as store, store.write() as writer:
        writer.set_meta(PROGRESS_KEY, golden)
        progress = IndexProgress.read(writer)
        assert (progress.version, progress.etag_of("Users"), progress.is_incomplete) == (version, 9, True)
        assert progress.has_unaccounted_errors == (version == 1)
        progress.write(writer)
        assert (writer.meta(PROGRESS_KEY) == golden) == (version == PROGRESS_VERSION)
