"""Finds the backups at a destination, and the files that are needed to restore one of them. All functions block.

A *chain* is a full backup and the incremental backups that continue it, all in one folder. Each file is a *restore
point*, which needs all files back to the full backup. Each file ends with a *summary*, which names its predecessor and
can be read without the key (`files.py`).

A backup is *in doubt* if it may not hold the database's latest state, for example because its node was cut off from the
cluster. Such a backup is restored only if the user names its file.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from datetime import timedelta
from typing import Final

import msgspec

from pynori import limits
from pynori.backup import names
from pynori.backup.destinations import Destination
from pynori.backup.destinations_base import Archived
from pynori.backup.files import FileReader, Summary
from pynori.backup.lineages import name_lineages
from pynori.backup.names import BackupFile, Chain
from pynori.documents.restore_points import BY_RESTORED_COPY, RestorePoint, choose_point
from pynori.errors import BackupDoesNotExist, Corrupt, InvalidArgument, StorageFailed
from pynori.runtime.time.clock import SystemClock

WITHOUT_MAJORITY: Final = "its node was cut off from the majority of the cluster, and may have missed changes"


def read_summary(destination: Destination, path: str) -> Summary:
    """Read the summary of a file, and set its folder and name to those that the file has now.

    Raises Corrupt or StorageFailed.
    """
    folder, _, name = path.rpartition("/")
    with destination.read(path) as file:
        summary = FileReader(file, destination.address_of(path)).summary
    return msgspec.structs.replace(summary, folder=folder, name=name)


def newest_summary(destination: Destination, database_id: str) -> Summary | None:
    """Return the summary of the newest backup that the instance with this id has made.

    Return None if there is none, or if a file of its chain is missing or unreadable.
    """
    for chain in reversed(names.chains(destination.files())):
        links = _Links(destination, chain)
        with contextlib.suppress(Corrupt, Archived):
            if links.summary(chain.files[-1]).database_id == database_id:
                return links.summary(chain.files[-1]) if links.point(chain.files[-1]).error is None else None
    return None


def restore_points(destination: Destination) -> list[RestorePoint]:
    """Return all backups in a destination and its subfolders, newest first. Raises BackupDoesNotExist if there
    is none.
    """
    listed: list[tuple[RestorePoint, Summary | None]] = []
    for chain in _chains_at(destination):
        links = _Links(destination, chain)
        listed += ((links.point(file), links.summaries.get(file)) for file in chain.files)
    lineages = name_lineages(summary for _, summary in listed if summary)
    points = [
        msgspec.structs.replace(point, lineage=lineages[summary.id]) if summary else point for point, summary in listed
    ]
    return sorted(points, key=lambda each: (each.date_time, each.file_name), reverse=True)


def files_to_restore(destination: Destination, last: str = "") -> list[BackupFile]:
    """Return the files of a chain in order, from its full backup to the file named `last`.

    If `last` is "", the destination must have only one chain, and the list ends with its newest file, which must not be
    in doubt. Raises BackupDoesNotExist, InvalidArgument or Corrupt.
    """
    name = last.replace("\\", "/").rpartition("/")[2]
    if names.is_part(name):
        raise only_one_shard(name)
    found = _chains_at(destination)
    ends = [(chain, file) for chain in found for file in chain.files if file.name == (name or chain.files[-1].name)]
    ends = [end for end in ends if not end[0].folder] or ends
    if not ends:
        raise BackupDoesNotExist(f"{destination} contains no backup file '{name}'")
    if len(ends) > 1:
        sound = (chain for chain, file in reversed(ends) if not _Links(destination, chain).point(file).doubt)
        newest = destination.address_of(next(sound, ends[-1][0]).folder)
        raise InvalidArgument(f"{destination} contains {len(ends)} backup chains. Name one, such as {newest}")
    chain, end = ends[0]
    links = _Links(destination, chain)
    if not name:
        choose_point([links.point(file) for file in reversed(chain.files)], str(destination))
    return list(links.back_from(end))[::-1]


def only_one_shard(name: str) -> InvalidArgument:
    """Return the error for an attempt to restore the file of a single shard as a database."""
    return InvalidArgument(
        f"{name} has only one shard of a sharded database. Restore the backup file beside it, which lists all shards."
    )


def _chains_at(destination: Destination) -> list[Chain]:
    paths = destination.files(depth=limits.BACKUP_SEARCH_DEPTH)
    found = names.chains(paths, foreign=True)
    if not found and (part := next(filter(names.is_part, paths), None)):
        raise only_one_shard(destination.address_of(part))
    if not found:
        raise BackupDoesNotExist(f"there are no backup files in {destination}")
    return found


class _Links:
    """Works out which file of a chain continues which, and caches the summaries that it reads for that."""

    def __init__(self, destination: Destination, chain: Chain) -> None:
        self._destination = destination
        self._chain = chain
        self._by_name = {file.name: file for file in chain.files}
        self.summaries: dict[BackupFile, Summary] = {}  # those that have been read
        self._points: dict[BackupFile, RestorePoint] = {}

    def summary(self, file: BackupFile) -> Summary:
        if file not in self.summaries:
            self.summaries[file] = read_summary(self._destination, file.path)
        return self.summaries[file]

    def back_from(self, last: BackupFile) -> Iterator[BackupFile]:
        """Yield `last` and then its predecessors, back to the full backup."""
        file: BackupFile | None = last
        while file is not None:
            yield file
            file = self._before(file)

    def _before(self, file: BackupFile) -> BackupFile | None:
        """Return the file that this one continues, or None for a full backup. Raises Corrupt if the chain is broken."""
        address = self._destination.address_of(file.path)
        if file.is_ravendb:  # RavenDB's files do not name their predecessors, so go by time.
            if file.kind != "incremental":
                return None
            before = max((each for each in self._chain.files if each.is_ravendb and each < file), default=None)
            if before is None:
                raise Corrupt(f"the backup chain is incomplete: no full backup comes before {address}")
            return before
        summary = self.summary(file)
        if summary.is_full:
            return None
        before = self._by_name.get(summary.previous_name)
        if before is None:
            raise Corrupt(
                f"the backup chain is incomplete: {summary.previous_name} is missing, which {address} continues"
            )
        found = self.summary(before)
        if before >= file or (found.id, found.key_mark) != (summary.previous_id, summary.key_mark):
            raise Corrupt(f"the backup chain is broken: {before.name} is not the backup that {address} continues")
        return before

    def point(self, file: BackupFile) -> RestorePoint:
        if not self._points:
            for each in self._chain.files:
                self._points[each] = self._point(each)
        return self._points[file]

    def _check_shards(self, summary: Summary) -> None:
        """Raise Corrupt for a manifest without one of its parts, and for a part that is named like a backup."""
        if summary.shard is not None:
            raise Corrupt(only_one_shard(summary.name).message)
        for part in summary.parts:
            if part.name not in self._chain.parts:
                raise Corrupt(f"the backup {summary.name} lacks shard {part.shard}: {part.name} is missing")

    def _doubt(self, summary: Summary) -> str | None:
        """Return why one of Pynori's backups is in doubt, or None if it is not.

        RavenDB's files are never in doubt, not even for a future date: their names are in the local time of an unknown
        zone.
        """
        if names.COPY_MARK in self._chain.marks:
            return BY_RESTORED_COPY
        if summary.made_at > SystemClock().now() + timedelta(milliseconds=limits.RESTORE_FUTURE_MS_MAX):
            return "it is dated in the future"
        if summary.doubt is None and any(mark.endswith(names.BEHIND) for mark in self._chain.marks):
            return WITHOUT_MAJORITY
        return summary.doubt or None

    def _point(self, file: BackupFile) -> RestorePoint:
        """Build the restore point of a file. Those of its predecessors must already be in `_points`."""
        address = self._destination.address_of(file.path)
        location = address.rpartition("/")[0]
        point = RestorePoint(
            file.time, location, address, file.kind == "snapshot", file.is_encrypted, file.kind == "incremental", 1,
            *names.owner_of(location),
        )  # fmt: skip
        try:
            if not file.is_ravendb:
                summary = self.summary(file)
                point = msgspec.structs.replace(
                    point, date_time=summary.made_at, database_name=summary.database, node_tag=summary.node_tag,
                    documents=summary.documents, doubt=self._doubt(summary),
                )  # fmt: skip
                self._check_shards(summary)
            before = self._before(file)
        except StorageFailed as error:
            return msgspec.structs.replace(point, error=error.message)
        if before is None:
            return point
        earlier = self._points[before]
        return msgspec.structs.replace(
            point, is_snapshot_restore=earlier.is_snapshot_restore, files_to_restore=earlier.files_to_restore + 1,
            error=earlier.error,
        )  # fmt: skip
