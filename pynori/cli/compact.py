"""`pynori compact DIR`: rewrite the files of a closed database, without free space and dead rows."""

from __future__ import annotations

import shutil
from contextlib import closing
from pathlib import Path

import click

from pynori.cli.caution import DRY_RUN, show_dry_run
from pynori.cli.files import DIRECTORY, environments, using, whole_file
from pynori.cli.keys import key_of, with_keys
from pynori.cli.terminal import say


@click.command
@DIRECTORY
@DRY_RUN
@with_keys
def command(directory: Path, dry_run: bool) -> None:
    """Rewrite the files of a closed database without free space.

    \b
    pynori compact ./pynori-data                      all databases
    pynori compact ./pynori-data/Databases/shop       one database

    The new files need disk space next to the old ones, and replace them at the end, so an interruption leaves one set
    intact. To compact a database of a running server, use `POST /admin/compact`.
    """
    found = environments(directory.resolve())
    for database in found:
        if database.parent.name == "Indexes" and database.parent.parent in found:
            continue
        if database.name == "System" and (database.parent / "PYNORI").exists():
            continue
        if dry_run:
            _preview(database)
            continue
        with using(database):
            before, after = compact_closed(database)
        say(f"{database}: {before:,} bytes before, {after:,} now")


def _preview(directory: Path) -> None:
    """Open a database as its compaction would, and say what that needs."""
    from pynori_core.documents import DocumentStore

    from pynori.server.databases.compaction import size_bytes

    with using(directory):
        DocumentStore.open(str(directory), "A", key=key_of(directory)).close()
        size, free = size_bytes(directory), shutil.disk_usage(directory).free
    show_dry_run(f"rewrite {directory}, which has {size:,} bytes. Its disk has {free:,} bytes free")


def compact_closed(directory: Path) -> tuple[int, int]:
    """Compact a database that no process has open. Returns its bytes on disk before and after."""
    from pynori_core.documents import DocumentStore
    from pynori_core.tools import Compaction

    from pynori.embed.store import CONFIGURATION, DEFINITIONS, INDEXES
    from pynori.runtime.files.folders import sync_directory
    from pynori.runtime.files.replacement import finish_replacement, replace_files
    from pynori.server.databases.compaction import size_bytes

    finish_replacement(directory)
    target = directory.with_name(f".compacting-{directory.name}")
    if target.exists():
        shutil.rmtree(target)
    before = size_bytes(directory)
    with (
        closing(DocumentStore.open(str(directory), "A", key=key_of(directory))) as store,
        closing(Compaction(store, str(target), "A")) as compaction,
    ):
        compaction.copy()
        compaction.finish()
    # A folder of `pynori.open` keeps its definitions at any moment. Indexes that an interruption loses are built anew.
    for name in (DEFINITIONS, CONFIGURATION):
        if (directory / name).exists():
            with whole_file(target / name) as file:
                file.write((directory / name).read_bytes())
        sync_directory(target)
    replace_files(directory, target)
    if (target / INDEXES).is_dir():
        shutil.move(target / INDEXES, directory / INDEXES)
    if target.exists():
        shutil.rmtree(target)
    return before, size_bytes(directory)
