"""Replaces the files of an environment with new ones, so that a crash leaves either the old files or the new.

Where the file system can do that, the two folders exchange their names in one atomic step. CephFS and older ZFS cannot,
and no container can with a folder of its image. There the new folder is moved into the old one as `.replacing`. That
rename is the commit point, after which the files are moved into place one by one.

Code that opens the environment must call `finish_replacement` first. Otherwise it may find a mixture of the files of
two environments, which the engine refuses.

A replacement names the files that it was made for. If someone has put others into the folder since, it is discarded.
"""

from __future__ import annotations

import errno
import fcntl
import hashlib
import os
import posix
import re
import shutil
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import msgspec

from pynori.runtime.files import filesystem
from pynori.runtime.files.folders import (
    DATA_FILE,
    ENVIRONMENT_FILE,
    JOURNALS,
    own_journals,
    read_headers,
    sync_directory,
)
from pynori.runtime.system.host import sync_file

REPLACING: Final = ".replacing"
_OBSOLETE: Final = "obsolete"  # in that folder: the names of the old files that no new one overwrites
_MADE_FOR: Final = "made-for.1"  # in that folder: the digests of the old and of the new files
# What an exchange takes away with the old files: the runs of their stores, and the marks that describe them.
_COMPANION: Final = re.compile(r"run\.[0-9a-f]{16}|origin\.(json|seal\.\d+)|owner\.[0-9a-f]+|detached|overwritten")
_CANNOT_EXCHANGE: Final = frozenset((errno.EINVAL, errno.ENOSYS, errno.EOPNOTSUPP, errno.EXDEV, errno.EPERM))


def exchange(first: str, second: str) -> None:
    """Swap the names of two folders atomically.

    `tools` is imported here because it loads most of the engine, which merely opening a database does not need.
    """
    from pynori_core import tools

    tools.exchange(first, second)


def replace_files(folder: Path, new: Path, in_place: bool = False) -> None:
    """Give a closed environment the files of `new`, a folder beside it. Blocks. Raises: OSError.

    Afterwards `new` either is gone or holds all that `folder` held; the caller removes it. Journals that are on
    another disk are replaced there. With `in_place`, the directory stays the same, and keeps its other files. So does
    one with a file that is not the environment's, such as a backup that a user has put there. If `folder` is a
    symbolic link, `new` takes the place of the link, and its target stays as it is.
    """
    if (journals := own_journals(folder)) is not None:
        from pynori.runtime.files.journal_folders import move_journals

        move_journals(new, journals.parent, folder)
    (_replace_in_place if in_place else _replace)(folder, new)
    if journals is not None:
        shutil.rmtree(journals, ignore_errors=True)


def _replace(folder: Path, new: Path) -> None:
    others = {name for name in os.listdir(folder) if not ENVIRONMENT_FILE.fullmatch(name)} - {"lock", JOURNALS}
    companions = set(filter(_COMPANION.fullmatch, others))
    # The exchange of a link leaves its target as it is. That may be on another disk, where no rename can take `new`.
    may_exchange = others == companions or filesystem.is_symlink(folder)
    if not may_exchange or not _try_exchange(folder, new):
        _replace_in_place(folder, new, companions)
    elif filesystem.is_symlink(new):
        new.unlink()  # The caller removes only a folder, and the next replacement needs the name.


def _try_exchange(folder: Path, new: Path) -> bool:
    try:
        exchange(str(folder), str(new))
    except OSError as error:
        if error.errno not in _CANNOT_EXCHANGE or error.filename2 is None:
            raise  # An error without a second file name comes from the sync after the exchange.
        return False
    return True


def _replace_in_place(folder: Path, new: Path, companions: Iterable[str] = ()) -> None:
    old = _digest_files(folder)
    _write_synced(new / _MADE_FOR, msgspec.json.encode([old, _digest_files(new)]))
    obsolete = [name for name in (*old, *companions) if not filesystem.exists(new / name)]
    _write_synced(new / _OBSOLETE, "".join(f"{name}\n" for name in obsolete).encode())
    sync_directory(new)
    new.rename(folder / REPLACING)
    sync_directory(new.parent)
    finish_replacement(folder)


def _write_synced(path: Path, content: bytes) -> None:
    with path.open("wb") as file:
        file.write(content)
        file.flush()
        sync_file(file.fileno())


def _digest_files(folder: Path) -> dict[str, str]:
    """Return a digest of each file of an environment, by name. The headers of the data file stand for its pages."""
    digests = {}
    for name in filter(ENVIRONMENT_FILE.fullmatch, os.listdir(folder)):
        path = folder / name
        with path.open("rb") as file:
            if path.name == DATA_FILE:
                digests[path.name] = hashlib.sha256(b"".join(read_headers(file.fileno()))).hexdigest()
            else:
                digests[path.name] = hashlib.file_digest(file, "sha256").hexdigest()
    return digests


def is_being_replaced(folder: Path) -> bool:
    """Return whether a folder has an unfinished replacement, and its files are as that has left them."""
    staged = folder / REPLACING
    if not filesystem.exists(staged / _OBSOLETE):
        return False
    if not filesystem.exists(staged / _MADE_FOR):  # Without digests, it counts for whichever files are there.
        return True
    try:
        old, new = msgspec.json.decode((staged / _MADE_FOR).read_bytes(), type=tuple[dict[str, str], dict[str, str]])
    except msgspec.DecodeError as error:
        raise OSError(errno.EBADMSG, f"{REPLACING}/{_MADE_FOR} is damaged") from error
    present = _digest_files(folder)
    for name in old.keys() | new.keys():
        was_moved = name in new and not filesystem.exists(staged / name)
        expected = [new[name]] if was_moved else [old.get(name), new.get(name)]
        if present.get(name) not in expected:
            return False
    return True


def finish_replacement(folder: Path) -> None:
    """Complete a `replace_files` that was interrupted, if there is one. Blocks. Raises: OSError."""
    staged = folder / REPLACING
    try:
        lock = os.open(staged, os.O_RDONLY | os.O_DIRECTORY)
    except FileNotFoundError, NotADirectoryError:
        return
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)  # two processes may open the folder at once
        if is_being_replaced(folder):
            _move_files(staged, folder)
        # Later journals may have obsolete names, so the list must be gone for good before the environment is opened.
        (staged / _OBSOLETE).unlink(missing_ok=True)
        sync_file(lock)
        shutil.rmtree(staged, ignore_errors=True)
    finally:
        posix.close(lock)  # gevent's `os.close` would keep the lock until the program next waits.


def _move_files(staged: Path, folder: Path) -> None:
    """Delete the obsolete files of `folder`, and move the staged files into it, the data file last."""
    sync_directory(folder)
    for name in (staged / _OBSOLETE).read_text().splitlines():
        (folder / Path(name).name).unlink(missing_ok=True)
    for each in sorted(staged.iterdir(), key=lambda each: each.name == DATA_FILE):
        if each.name not in (_OBSOLETE, _MADE_FOR):
            each.rename(folder / each.name)
    sync_directory(folder)
