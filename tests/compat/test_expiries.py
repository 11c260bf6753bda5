"""Stored documents go on expiring, whether their folder has a schedule or is from before that."""

from contextlib import closing
from pathlib import Path

import pytest
from pynori_core.documents import DocumentStore
from pynori_core.storage import Env

import pynori
from pynori.documents.kinds import Kind, note_command
from pynori.documents.time_rules import EXPIRATION, Sweeper
from pynori.runtime.time.clock import SystemClock
from tests.compat.make_expiries import ARCHIVE
from tests.compat.make_schemas import unpack_folder

CONFIGURATION = '{"Format": 1, "Record": {"Expiration": {"Disabled": false, "DeleteFrequencyInSec": 3600}}}'


def ids_in(folder: Path, read_only: bool) -> list[str]:
    with pynori.open(folder, read_only=read_only) as db:
        return [document.id for document in db.scan(prefix="rows/")]


def test_the_golden_schedule_is_followed(tmp_path: Path) -> None:
    unpack_folder(tmp_path, ARCHIVE)
    assert ids_in(tmp_path, read_only=True) == ids_in(tmp_path, read_only=False) == ["rows/dated", "rows/lasting"]


def test_the_backup_of_a_reader_has_none_of_its_own_deletions(tmp_path: Path) -> None:
    unpack_folder(tmp_path / "db", ARCHIVE)
    with pynori.open(tmp_path / "db", read_only=True) as db:
        assert len(db) == 2
        db.backup(tmp_path / "backups")
    pynori.restore(tmp_path / "backups", tmp_path / "restored")
    with closing(DocumentStore.open(str(tmp_path / "restored"), "A", read_only=True)) as store:
        assert store.counts()[0] == 3
    assert ids_in(tmp_path / "restored", read_only=False) == ["rows/dated", "rows/lasting"]


@pytest.mark.parametrize("read_only", [True, False])
def test_documents_from_before_the_schedule_expire(tmp_path: Path, read_only: bool) -> None:
    unpack_folder(tmp_path, ARCHIVE)
    with Env.open(tmp_path) as environment, environment.write() as txn:
        tree = txn.tree(b"expiries.1")
        for key in [key for key, _ in tree.items()]:
            tree.delete(key)
        txn.commit()
    assert len(ids_in(tmp_path, read_only=True)) == 3
    (tmp_path / "configuration.json").write_text(CONFIGURATION)
    assert "rows/dated" not in ids_in(tmp_path, read_only)


def test_a_sweep_drops_the_notes_that_preceded_the_schedule() -> None:
    with pynori.open("mem://") as db:
        parts = db.backend.parts()
        parts.on_loop(lambda: parts.database.extend(note_command("due/expiration", b"time and key", b"rows/1")))
        parts.on_loop(lambda: Sweeper(parts.database, EXPIRATION).sweep(SystemClock().now(), 1))
        assert parts.database.extension_count(Kind.NOTE) == 0
