"""A database whose journals are in another folder opens with what only they hold, and never without them."""

import shutil
import tarfile
from contextlib import closing
from pathlib import Path

import pytest
from pynori_core.base import EngineError
from pynori_core.documents import DocumentReader, DocumentStore
from pynori_core.tools import check

from pynori.runtime.files.journal_folders import journal_folder, move_journals
from tests.compat.make_journals import GOLDEN


@pytest.fixture
def golden(tmp_path: Path) -> Path:
    with tarfile.open(GOLDEN) as archive:
        if hasattr(tarfile, "data_filter"):  # Debian 12's Python is older
            archive.extraction_filter = tarfile.data_filter
        archive.extractall(tmp_path)
    return tmp_path / "Shop"


@pytest.mark.parametrize("moves_back", [False, True])
def test_the_last_write_is_recovered(golden: Path, moves_back: bool) -> None:
    if moves_back:
        move_journals(golden, None)
    with closing(DocumentStore.open(str(golden), "A")) as store:
        assert DocumentReader(store).get("last") is not None
    assert check(golden) == [] and (journal_folder(golden) == golden) == moves_back


def test_a_disk_that_is_not_mounted_is_noticed(golden: Path) -> None:
    shutil.rmtree(golden.with_name("disk"))
    with pytest.raises(EngineError, match="journals"):
        DocumentStore.open(str(golden), "A")
