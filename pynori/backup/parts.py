"""Finds the files of each shard in the backup of a sharded database. All functions block.

Such a backup is a *manifest*, which is named and chained like any backup, and beside it one *part* for each shard. The
manifest has the database record, the identities, the compare-exchange values, and the list of shards with their
buckets. A part has the rows of its shard, and may be an incremental backup that continues an earlier part.
"""

from __future__ import annotations

from pynori.backup import names
from pynori.backup.chains import read_summary
from pynori.backup.destinations import Destination
from pynori.backup.destinations_base import Archived
from pynori.backup.files import Part, Summary
from pynori.backup.names import BackupFile
from pynori.errors import Corrupt, StorageFailed


def read_part(destination: Destination, manifest: Summary, name: str, id: str, shard: int) -> Summary:
    """Return the summary of a part beside a manifest. Raises Corrupt, which names the shard, unless it has this id."""
    path = f"{manifest.folder}/{name}".removeprefix("/")
    try:
        summary = read_summary(destination, path)
    except Archived:
        raise
    except StorageFailed as error:
        raise Corrupt(f"the backup {manifest.name} lacks shard {shard}: {error}") from error
    if (summary.id, summary.shard) != (id, shard):
        raise Corrupt(f"the backup {manifest.name} lacks shard {shard}: {name} belongs to another backup")
    return summary


def files_of_part(destination: Destination, manifest: Summary, part: Part) -> list[BackupFile]:
    """Return the chain that ends with a part of a manifest, oldest first. Raises Corrupt."""
    summary = read_part(destination, manifest, part.name, part.id, part.shard)
    summaries = [summary]
    while not summary.is_full:
        if summary.previous_name >= summary.name:
            raise Corrupt(f"the backup chain is broken: {summary.name} continues a later file")
        summary = read_part(destination, manifest, summary.previous_name, summary.previous_id, part.shard)
        summaries.append(summary)
    return [
        BackupFile(names.time_of(summary.name), summary.path, summary.kind, summary.is_encrypted, is_ravendb=False)
        for summary in reversed(summaries)
    ]
