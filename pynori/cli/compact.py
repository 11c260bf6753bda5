"""`pynori compact DIR`: rewrite the files of a closed database, without free space and dead rows."""

from __future__ import annotations

import shutil
from contextlib import closing, nullcontext
from pathlib import Path

import click

from pynori import limits
from pynori.cli.caution import DRY_RUN, show_dry_run
from pynori.cli.files import DIRECTORY, environments, using
from pynori.cli.keys import key_of, with_keys
from pynori.cli.terminal import say
from pynori.errors import DatabaseInUse
from pynori.runtime.net.local_sockets import FileLock


@click.command
@DIRECTORY
@click.option("--keep-tombstones", is_flag=True, help="Keep the record of deletions, for stored positions of watches.")
@DRY_RUN
@with_keys
def command(directory: Path, keep_tombstones: bool, dry_run: bool) -> None:
    """Rewrite the files of a closed database without free space.

    \b
    pynori compact ./pynori-data                      all databases
    pynori compact ./pynori-data/Databases/shop       one database

    The new files need disk space next to the old ones, and replace them at the end, so an interruption leaves one set
    intact. To compact a database of a running server, use `POST /admin/compact`.

    A folder of `pynori.open` also loses its expired documents, and the tombstones that no index or subscription needs,
    except for the newest 1,000.
    """
    from pynori.embed.store import data_directory_of

    keep_tombstones |= data_directory_of(directory.absolute()) is not None
    found = environments(directory.resolve())
    for database in found:
        if database.parent.name == "Indexes" and database.parent.parent in found:
            continue
        if database.name == "System" and (database.parent / "PYNORI").exists():
            continue
        if dry_run:
            _preview(database, purges=not keep_tombstones and data_directory_of(database) is None)
            continue
        with using(database):
            before, after, purged_count = compact_closed(database, keep_tombstones)
        say(f"{database}: {before:,} bytes before, {after:,} now")
        if purged_count:
            say(f"Purged {purged_count:,} tombstones. A watch that has yet to read them must start again.")


def _preview(directory: Path, purges: bool) -> None:
    """Open a database as its compaction would, and say what that needs."""
    from pynori_core.documents import DocumentStore

    from pynori.server.databases.compaction import size_bytes

    with using(directory):
        DocumentStore.open(str(directory), "A", key=key_of(directory)).close()
        size, free = size_bytes(directory), shutil.disk_usage(directory).free
    purge = f", and purge unneeded tombstones but the newest {limits.COMPACT_TOMBSTONES_KEPT:,}" if purges else ""
    show_dry_run(f"rewrite {directory}, which has {size:,} bytes{purge}. Its disk has {free:,} bytes free")


def compact_closed(directory: Path, keep_tombstones: bool = False) -> tuple[int, int, int]:
    """Compact a database that no process has open. Return its bytes before and after, and the tombstones purged."""
    from pynori_core.documents import DocumentStore
    from pynori_core.tools import Compaction

    from pynori.embed.store import data_directory_of
    from pynori.embed.upkeep import purge_closed
    from pynori.runtime.files.replacement import finish_replacement, replace_files
    from pynori.server.databases.compaction import size_bytes

    finish_replacement(directory)
    key = key_of(directory)
    is_embedded = data_directory_of(directory) is None
    # The folder's lock makes programs wait. If one has it, the engine's refusal names that program.
    lock = FileLock.take(directory)
    with nullcontext() if lock is None else closing(lock):
        DocumentStore.open(str(directory), "A", key=key).close()
        if lock is None:
            raise DatabaseInUse("another program is opening the database")
        target = directory.with_name(f".compacting-{directory.name}")
        if target.exists():
            shutil.rmtree(target)
        before = size_bytes(directory)
        purged_count = purge_closed(directory, key) if is_embedded and not keep_tombstones else 0
        with (
            closing(DocumentStore.open(str(directory), "A", key=key)) as store,
            closing(Compaction(store, str(target), "A")) as compaction,
        ):
            compaction.copy()
            compaction.finish()
        # The directory has other files too, and handles that are idle may be bound to it.
        replace_files(directory, target, in_place=True)
    return before, size_bytes(directory), purged_count
