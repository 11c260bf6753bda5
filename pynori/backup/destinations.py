"""The destinations of backups: a local folder (`Folder`), or a folder in an S3 bucket (`destinations_s3.py`).

`destination_at` chooses one from an address that a user has typed. `Folder` writes each file under a temporary name,
syncs it and then renames it, so a file with its final name is always complete.
"""

from __future__ import annotations

import contextlib
import errno
import os
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO, cast

from pynori.backup.destinations_base import UNFINISHED_SUFFIX, Destination, Entry, Sink, checked_name
from pynori.backup.destinations_s3 import BUCKET_PREFIX, Bucket, settings_at
from pynori.errors import DiskFull, InvalidArgument, StorageFailed
from pynori.runtime.files import filesystem
from pynori.runtime.files.folder_names import stored_spelling
from pynori.runtime.files.folders import sync_directory
from pynori.runtime.system.host import sync_file

__all__ = ["BUCKET_PREFIX", "Bucket", "Destination", "Entry", "Folder", "destination_at"]


def destination_at(address: str | Path) -> Destination:
    """Return the destination for the path of a folder, or for `s3://BUCKET/FOLDER`. Raises InvalidArgument.

    A bucket takes its credentials from the environment. A server must therefore never call this with an address from a
    request, or the caller would act with the server's credentials.
    """
    text = str(address)
    if text.lower().startswith(BUCKET_PREFIX):
        return Bucket(settings_at(text, os.environ))
    if "://" in text:
        scheme = text.partition("://")[0][:20]
        raise InvalidArgument(f"a backup destination must be a folder or {BUCKET_PREFIX}BUCKET/FOLDER, got {scheme}://")
    return Folder(Path(text).expanduser())


class Folder(Destination):
    """A folder on this machine. It is created by the first write."""

    def __init__(self, path: str | Path) -> None:
        self.path = Path(path).absolute()

    def __str__(self) -> str:
        return str(self.path)

    def list(self, folder: str = "") -> list[Entry]:
        path, entries = self.path / checked_name(folder), []
        with _failures("list", path):
            for each in path.iterdir() if filesystem.exists(path) else ():
                with contextlib.suppress(FileNotFoundError):  # somebody has just deleted it
                    if filesystem.is_dir(each):
                        entries.append(Entry(each.name, True))
                    elif filesystem.is_file(each) and not each.name.endswith(UNFINISHED_SUFFIX):
                        entries.append(Entry(each.name, False, each.stat().st_size))
        return sorted(entries)

    def read(self, name: str) -> BinaryIO:
        path = self.path / checked_name(name)
        with _failures("read", path):
            return path.open("rb")

    @contextlib.contextmanager
    def write(self, name: str) -> Iterator[BinaryIO]:
        path = self.path / checked_name(name)
        unfinished = self.path / self._unfinished_name(name)
        with _failures("write", path):
            _make_folder(path.parent)
            unfinished.unlink(missing_ok=True)
            file = os.fdopen(os.open(unfinished, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb")
        try:
            yield cast(BinaryIO, Sink(_failures("write", path)(file.write)))
            with _failures("write", path):
                file.flush()
                sync_file(file.fileno())
                file.close()
                unfinished.replace(path)
                sync_directory(path.parent)
        except BaseException:
            with contextlib.suppress(OSError):
                file.close()
            with contextlib.suppress(StorageFailed):
                self.delete(self._unfinished_name(name))
            raise

    def delete(self, name: str) -> None:
        path = self.path / checked_name(name)
        with _failures("delete", path):
            path.unlink(missing_ok=True)
        if path.parent != self.path:
            with contextlib.suppress(OSError):  # The folder still has other files.
                path.parent.rmdir()

    def delete_unfinished(self, folder: str) -> None:
        for each in filesystem.glob(self.path / checked_name(folder), f"*{UNFINISHED_SUFFIX}"):
            self.delete(str(each.relative_to(self.path)))

    def claim_folder(self, name: str) -> bool:
        """Create a folder if it is missing. Return False if its name leads into one that is spelled otherwise."""
        path = self.path / checked_name(name)
        with _failures("write", path):
            _make_folder(path)
            return stored_spelling(path.parent, path.name) == path.name

    def _unfinished_name(self, name: str) -> str:
        """Return the name that a file has while it is written."""
        return name + UNFINISHED_SUFFIX


def _make_folder(path: Path) -> None:
    if not filesystem.is_dir(path):
        _make_folder(path.parent)
        path.mkdir(0o700, exist_ok=True)
        sync_directory(path.parent)


@contextlib.contextmanager
def _failures(verb: str, path: Path) -> Iterator[None]:
    """Turn an OSError into StorageFailed or DiskFull, with a message that names the action and the path."""
    try:
        yield
    except FileExistsError as error:
        raise StorageFailed(f"cannot {verb} {path}: the file {error.filename} is in the way") from error
    except OSError as error:
        kind = DiskFull if error.errno in (errno.ENOSPC, errno.EDQUOT) else StorageFailed
        raise kind(f"cannot {verb} {path}: {error.strerror}") from error
