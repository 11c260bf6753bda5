"""`pynori compact DIR`: rewrite the files of a closed database, without free space and dead rows."""

from __future__ import annotations

import shutil
from contextlib import ExitStack, closing
from pathlib import Path
from typing import TYPE_CHECKING

import click

from pynori import limits
from pynori.cli.caution import DRY_RUN, show_dry_run
from pynori.cli.files import DIRECTORY, environments, using
from pynori.cli.keys import key_of, with_keys
from pynori.cli.terminal import say
from pynori.errors import DatabaseInUse
from pynori.runtime.files import filesystem
from pynori.runtime.files.folder_names import resolve
from pynori.runtime.net.local_sockets import FileLock
from pynori.runtime.system.host import disk_usage

if TYPE_CHECKING:
    from pynori.security.keys import Key


@click.command
@DIRECTORY
@click.option(
    "--keep-tombstones/--purge-tombstones",
    default=True,
    help="Keep the record of deletions, which a watch with a stored position needs.  [default: keep]",
)
@DRY_RUN
@with_keys
def command(directory: Path, keep_tombstones: bool, dry_run: bool) -> None:
    """Rewrite the files of a closed database without free space.

    \b
    pynori compact ./pynori-data                      all databases
    pynori compact ./pynori-data/Databases/shop       one database

    The new files need disk space next to the old ones, and replace them at the end, so an interruption leaves one set
    intact. To compact a database of a running server, use `POST /admin/compact`.

    With --purge-tombstones, a folder of `pynori.open` also loses its expired documents, and the tombstones that no
    index or subscription needs, except for the newest 1,000. A watch that has yet to read those must start again.
    """
    found = environments(resolve(directory))
    for database in found:
        if database.parent.name == "Indexes" and database.parent.parent in found:
            continue
        if database.name == "System" and filesystem.exists(database.parent / "PYNORI"):
            continue
        given = directory.absolute() / database.relative_to(resolve(directory))
        if dry_run:
            _preview(given, keep_tombstones)
            continue
        with using(database):
            before, after, purged_count = compact_and_purge(given, keep_tombstones)
        say(f"{database}: {before:,} bytes before, {after:,} now")
        if purged_count:
            say(f"Purged {purged_count:,} tombstones.")


def _may_purge(directory: Path) -> bool:
    """Open a database, and return whether it is a folder of `pynori.open`. Its path may have symbolic links."""
    from pynori_core.documents import DocumentStore

    from pynori.embed.purging import belongs_to_server

    resolved = resolve(directory)
    with closing(DocumentStore.open(str(resolved), "A", key=key_of(resolved), upgrade=False)) as store:
        return not belongs_to_server(store, (directory, resolved))


def _preview(given: Path, keep_tombstones: bool) -> None:
    """Open a database as its compaction would, and say what that needs."""
    from pynori.server.databases.compaction import size_bytes

    directory = resolve(given)
    with using(directory):
        purges = _may_purge(given) and not keep_tombstones
        size, free = size_bytes(directory), disk_usage(directory).free
    purge = f", and purge unneeded tombstones but the newest {limits.COMPACT_TOMBSTONES_KEPT:,}" if purges else ""
    show_dry_run(f"rewrite {directory}, which has {size:,} bytes{purge}. Its disk has {free:,} bytes free")


def compact_closed(directory: Path, keep_tombstones: bool = False) -> tuple[int, int]:
    """Compact a database that no process has open, and return its bytes on disk before and after."""
    return compact_and_purge(directory, keep_tombstones)[:2]


def compact_and_purge(given: Path, keep_tombstones: bool = False) -> tuple[int, int, int]:
    """Compact a closed database. Return its bytes before and after, and the number of purged tombstones.

    A purge cannot be undone, so it is made in a first copy, which is then copied again without the freed space.
    """
    from pynori.embed.upkeep import prepare_purge, purge_copy
    from pynori.runtime.files.replacement import finish_replacement, replace_files
    from pynori.server.databases.compaction import size_bytes

    directory = resolve(given)
    finish_replacement(directory)
    key = key_of(directory)
    with ExitStack() as cleanup:
        # The folder's lock makes programs wait. If one has it, the engine's refusal names that program.
        if (lock := FileLock.take(directory)) is not None:
            cleanup.callback(lock.close)
        purges = _may_purge(given) and not keep_tombstones
        if lock is None:
            raise DatabaseInUse("another program is opening the database")
        first_copy = directory.with_name(f".purging-{directory.name}")
        target = directory.with_name(f".compacting-{directory.name}")
        for temporary in (first_copy, target):
            if filesystem.exists(temporary):
                shutil.rmtree(temporary)
            cleanup.callback(shutil.rmtree, temporary, ignore_errors=True)
        before = size_bytes(directory)
        purged_count = 0
        if purges and (etag := prepare_purge(directory, key)):
            _copy(directory, first_copy, key)
            purged_count = purge_copy(first_copy, key, etag)
            _copy(first_copy, target, key)
        else:
            _copy(directory, target, key)
        # The directory has other files too, and handles that are idle may be bound to it.
        replace_files(directory, target, in_place=True)
    return before, size_bytes(directory), purged_count


def _copy(source: Path, target: Path, key: Key | None) -> None:
    from pynori_core.documents import DocumentStore
    from pynori_core.tools import Compaction

    with (
        closing(DocumentStore.open(str(source), "A", key=key)) as store,
        closing(Compaction(store, str(target), "A")) as compaction,
    ):
        compaction.copy()
        compaction.finish()
