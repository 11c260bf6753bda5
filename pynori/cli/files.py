"""Helpers for subcommands that work on files directly.

They provide the argument DIRECTORY, and find the environments in it. An *environment* is a folder that the storage
engine opens: a database, one of its indexes, or the cluster's state.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

import click

from pynori.cli import exit_codes
from pynori.cli.terminal import end
from pynori.errors import PynoriError
from pynori.runtime.files import filesystem
from pynori.runtime.files.folders import PUT_ASIDE

_WRITE_SIZE_BYTES = 65_536  # of the lines that are written at once
DIRECTORY = click.argument("directory", type=click.Path(exists=True, file_okay=False, path_type=Path))


def environments(directory: Path) -> list[Path]:
    """All environments of a data directory. Of another folder: itself, and those of indexes below it."""
    if not filesystem.exists(directory / "PYNORI"):
        return [directory, *environments_within(directory)]
    databases = directory / "Databases"
    found = [directory / "System"] if filesystem.is_dir(directory / "System") else []
    for path in sorted(databases.iterdir()) if filesystem.is_dir(databases) else []:
        if filesystem.is_dir(path) and not path.name.startswith(".") and not PUT_ASIDE.fullmatch(path.name):
            found += [path, *environments_within(path)]
    return found


def environments_within(directory: Path) -> list[Path]:
    """The environments below a folder. A name with a dot in front marks one that is half made or half deleted."""
    found = (path.parent for path in filesystem.glob(directory, "*/**/data.pynori"))
    return sorted(path for path in found if not any(part.startswith(".") for part in path.relative_to(directory).parts))


def require_owner(folder: Path) -> None:
    """End the program if root is about to open another user's database or data directory.

    Opening one may create files, which its owner could not open afterwards. On a read-only mount it cannot.
    """
    if os.geteuid() != 0:
        return
    for marker in (folder / "data.pynori", folder / "PYNORI"):
        with suppress(OSError):
            if (owner := marker.stat().st_uid) and not os.statvfs(marker).f_flag & os.ST_RDONLY:
                why = "because that user could not open the files that root writes"
                end(exit_codes.FAILED, f"run this as the user who owns {folder}, {why}: sudo -u '#{owner}' pynori ...")


@contextmanager
def using(path: Path) -> Iterator[None]:
    """Use the engine on files. An error of it, or of the disk, ends the program with a line that begins with `path`.

    A replacement of the folder's files that a crash has interrupted is finished first.
    """
    from pynori_core.base import EngineError

    from pynori.runtime import codecs  # noqa: F401  (hands the engine its LZ4)

    require_owner(path)
    try:
        if filesystem.is_dir(path):
            from pynori.runtime.files.replacement import finish_replacement

            finish_replacement(path)
        yield
    except BrokenPipeError:
        raise  # the reader of the output has enough; click ends the program without a word
    except (EngineError, PynoriError, OSError) as error:
        end(exit_codes.FAILED, f"{path}: {error}")


def write_lines(file: BinaryIO, lines: Iterable[bytes]) -> int:
    """Write JSON lines, and return their number.

    Until the last line, the output always ends with the opening brace of the next one. An output that was interrupted
    is therefore not valid JSON, and no reader takes it for a whole one.
    """
    count = 0
    pending = bytearray()
    for line in lines:
        pending += line[:1]
        if not count or len(pending) >= _WRITE_SIZE_BYTES:
            file.write(pending)
            file.flush()
            pending.clear()
        pending += line[1:] + b"\n"
        count += 1
    file.write(pending)
    file.flush()
    return count
