"""Copies the files of indexes into a backup of the kind *snapshot*, and back out of it.

A snapshot is a full backup that also has an *image* of each index, which is a copy of its files, so that a restore need
not rebuild the index. An index without a usable image is rebuilt after the restore.

The files of an index are first copied to a hidden folder beside them, and go to the destination from there. The index
is thus paused only for the local copy, however slow the destination is.
"""

from __future__ import annotations

import re
import shutil
import tempfile
from collections.abc import Generator, Iterator
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path
from typing import Final

from pynori_core.base import EngineError
from pynori_core.storage import Env

from pynori import limits
from pynori.backup.source import Source
from pynori.errors import Corrupt
from pynori.indexes.folders import BESIDE, IndexFolders
from pynori.runtime.files import filesystem
from pynori.runtime.files.folders import sync_directory
from pynori.runtime.reporting import log
from pynori.runtime.system.host import sync_file
from pynori.security.keys import Key

_LAST_TXN: Final = 2**63  # Later than any transaction, so `accept_loss_after` accepts no loss.
_PATH: Final = re.compile(rb"([\w-][\w.-]*/\w[\w.]*)\0")  # The path `folder/file` with which a piece begins.


def image_pieces(source: Source) -> Generator[bytes]:
    """Yield the images of all indexes as pieces of the type INDEX. Raises OSError."""
    for index in list(IndexFolders(source.index_directory, source.database_id).entries()):
        with _temporary_folder_in(index.parent) as copy:
            if not _copied(source, index, copy):
                continue
            for path in sorted(filesystem.glob(copy, "*/*")):
                with path.open("rb") as file:
                    while data := file.read(limits.BACKUP_PIECE_SIZE_BYTES):
                        yield bytes(path.relative_to(copy)) + b"\0" + data


@contextmanager
def _temporary_folder_in(parent: Path) -> Iterator[Path]:
    # tempfile returns a path without "..", which is another place if that has followed a link.
    folder = parent / Path(tempfile.mkdtemp(prefix=".snapshot-", dir=parent)).name
    try:
        yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def _copied(source: Source, index: Path, target: Path) -> bool:
    """Copy the files of an index into `target`, and return whether the copy is usable as an image."""
    try:
        if not source.while_still(index, partial(_copy, index, target)):
            return False
        for each in target.iterdir():  # drops the used journals, which can be larger than the index
            Env.open(str(each), accept_loss_after=_LAST_TXN, key=source.key).close()
        store, owner = IndexFolders(target, source.database_id, source.key).open(target / index.name)
        store.close()
    except (EngineError, OSError) as error:
        log.warn("backup", f"the snapshot leaves out the files of index {index.name}: {error}", db=source.name)
        return False
    # An index that writes documents gets no image. Those documents enter the backup later than its files, and would not
    # match them.
    return owner.database_id == source.database_id and not owner.definition.get("OutputReduceToCollection")


def _copy(index: Path, target: Path) -> None:
    for folder in (index, *(index.with_name(index.name + suffix) for suffix in BESIDE)):
        if filesystem.exists(folder):
            shutil.copytree(folder, target / folder.name, ignore=shutil.ignore_patterns("lock", ".*"))


def write_piece(directory: Path, piece: bytes) -> None:
    """Append a piece to its file. Raises: Corrupt, OSError."""
    found = _PATH.match(piece)
    if found is None:
        raise Corrupt("the snapshot contains an invalid index file name")
    path = directory / found[1].decode()
    path.parent.mkdir(0o700, parents=True, exist_ok=True)
    with path.open("ab") as file:
        file.write(piece[found.end() :])


def adopt_images(directory: Path, database_id: str, key: Key | None) -> None:
    """Sync the restored files of the indexes, and mark them as belonging to the new database."""
    for path in filesystem.glob(directory, "*/*"):
        with path.open("rb") as file:
            sync_file(file.fileno())
        sync_directory(path.parent)
    folders = IndexFolders(directory, database_id, key)
    for path in folders.entries():
        store, owner = folders.open(path)
        with closing(store):
            folders.adopt(store, owner)
