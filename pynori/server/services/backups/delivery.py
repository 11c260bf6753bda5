"""Writes one backup to one destination. All of this blocks, and runs in a thread as part of a job.

A *chain* is a folder with a full backup and the incremental backups that follow it. A delivery either continues a chain
after its last file, or starts a new one. A backup task puts an empty file, its *mark*, into each of its chains, by
which its retention later recognizes them.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from datetime import datetime
from itertools import filterfalse

from pynori.backup import names
from pynori.backup.chains import newest_summary, read_summary
from pynori.backup.destinations import Destination
from pynori.backup.destinations_base import Archived
from pynori.backup.files import Summary
from pynori.backup.retention import yield_to_original
from pynori.backup.source import Source
from pynori.backup.writing import Backup
from pynori.errors import Corrupt, InvalidArgument, PynoriError
from pynori.runtime.scheduling import jobs
from pynori.runtime.time.clock import Clock
from pynori.server.tasks.backups.definition import Configuration
from pynori.server.tasks.backups.status import Made


class Delivery:
    """One backup to one destination. `mark` is the name of the task's mark, or "" for a one-time backup."""

    def __init__(self, source: Source, configuration: Configuration, mark: str, clock: Clock) -> None:
        self.backup: Backup | None = None  # The backup being written. The run reads its progress.
        self._source = source
        self._configuration = configuration
        self._mark = mark
        self._clock = clock

    def make(self, destination: Destination, is_full: bool, last: Made | None, may_be_behind: bool) -> Made | None:
        """Write the backup, and return its description. For a task, return None if nothing has changed.

        `last` is the task's last backup at this destination. `may_be_behind` says that this instance may lack changes,
        which is recorded in the name of the mark.
        """
        source = self._source
        configuration = self._configuration
        clock = self._clock
        check_key(configuration, source.key is not None)
        began_at = clock.now()
        began_ms = clock.monotonic_ms()
        if self._mark and configuration.restored:
            yield_to_original(destination, source.name, self._mark, configuration.restored, began_at)
        previous, earlier_size_bytes = (None, 0) if is_full else self._end_of_chain(destination, last)
        is_snapshot = configuration.backup_type == "Snapshot"
        self.backup = backup = self._begin(destination, began_at, previous)
        if self._mark and not backup.is_needed():
            return None
        if self._mark:
            destination.delete_unfinished(backup.folder)
        with self._mark_while_writing(destination, backup, may_be_behind), destination.write(backup.path) as file:
            summary = backup.write_here(file.write, jobs.check)
        return Made(
            began_at=began_at,
            duration_ms=round(clock.monotonic_ms() - began_ms),
            node=source.node_tag,
            directory=destination.address_of(backup.folder),
            folder=backup.folder,
            name=backup.name,
            is_full=backup.is_full,
            is_snapshot=is_snapshot,
            is_encrypted=summary.is_encrypted,
            size_bytes=backup.size_bytes,
            chain_size_bytes=backup.size_bytes + (0 if backup.is_full else earlier_size_bytes),
            documents=summary.documents,
            instance=summary.database_id,
            last_etag=summary.last_etag,
            change_vector=summary.change_vector,
            raft_index=summary.raft_index,
        )

    def _begin(self, destination: Destination, began_at: datetime, previous: Summary | None) -> Backup:
        configuration = self._configuration
        return Backup(
            self._source,
            began_at,
            previous=previous,
            snapshot=configuration.has_indexes,
            key=configuration.key,
            in_the_clear=configuration.encryption == "None",
        )

    def _end_of_chain(self, destination: Destination, last: Made | None) -> tuple[Summary | None, int]:
        """Return the summary of the file to continue and the size of its chain, or (None, 0) to start a new chain.

        The files are listed at the destination, because the task's status may lag behind them.
        """
        if not self._mark:
            newest = newest_summary(destination, self._source.database_id)
            return newest, sum(_sizes(destination, newest.folder).values()) if newest else 0
        if last is not None and last.instance == self._source.database_id:
            sizes = _sizes(destination, last.folder)
            last_path = f"{last.folder}/{last.name}"
            # If the sizes do not add up, a file of the chain is missing or has changed.
            is_whole = sum(size for path, size in sizes.items() if path <= last_path) == last.chain_size_bytes
            if is_whole:
                with contextlib.suppress(Corrupt, Archived):
                    return read_summary(destination, max(filterfalse(names.is_part, sizes))), sum(sizes.values())
        return None, 0

    @contextlib.contextmanager
    def _mark_while_writing(self, destination: Destination, backup: Backup, may_be_behind: bool) -> Iterator[None]:
        """Write the task's mark before a full backup, and delete it again if the backup fails.

        The mark comes first, so that the task can find what a killed process leaves behind.
        """
        if not (self._mark and backup.is_full):
            yield
            return
        path = f"{backup.folder}/{self._mark}{names.BEHIND if may_be_behind else ''}"
        with destination.write(path):
            pass
        try:
            yield
        except Exception:
            with contextlib.suppress(PynoriError):
                destination.delete(path)
            raise


def check_key(configuration: Configuration, is_encrypted: bool) -> None:
    """Raise InvalidArgument if a backup is to use the database's key, and the database is not encrypted."""
    if configuration.encryption == "UseDatabaseKey" and not is_encrypted:
        raise InvalidArgument(
            "the mode UseDatabaseKey requires an encrypted database. Use UseProvidedKey with a 'Key'."
        )


def _sizes(destination: Destination, folder: str) -> dict[str, int]:
    """Return the size of each backup file in a folder by its path, including the parts of sharded backups."""
    sizes = destination.files(folder, 0)
    paths = [file.path for chain in names.chains(sizes) for file in chain.files]
    return {path: sizes[path] for path in (*paths, *filter(names.is_part, sizes))}
