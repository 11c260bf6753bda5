"""Names and opens the folder that holds all key-value shards of this node. The functions block.

The folder is named by the node's raft id and the number of shards. A node that leaves its cluster gets a new id, so it
keeps those files and never takes them for another cluster's.
"""

from __future__ import annotations

from pathlib import Path

from pynori import limits
from pynori.config import Settings
from pynori.keyvalue.disk import LsmDisk
from pynori.runtime.files import filesystem
from pynori.runtime.files.folders import sync_directory
from pynori.security.keys import Key


def folder_of(directory: Path, node_id: int, shard_count: int) -> Path:
    """Return the folder of a node's shards within its directory `Shards`."""
    return directory / f"{node_id:014x}-{shard_count}"


def has_former_files(directory: Path, node_id: int) -> bool:
    """Return whether a node has shards from the time before it got this raft id."""
    return any(
        filesystem.is_dir(path) and not path.name.startswith((".", f"{node_id:014x}-"))
        for path in filesystem.glob(directory, "*")
    )


def open_disk(folder: Path | None, key: Key | None, settings: Settings) -> LsmDisk:
    """Open the files in a folder, which is created if it is missing. With None, the shards are kept in memory."""
    if folder is not None:
        folder.parent.mkdir(exist_ok=True)
        sync_directory(folder.parent.parent)
    return LsmDisk.open(
        folder,
        key,
        memory_bytes=(settings.lsm_memory_megabytes or 0) * limits.MIB,
        flush_bytes=(settings.lsm_flush_megabytes or 0) * limits.MIB,
        runs_throttle=settings.lsm_runs_throttle,
        runs_stall=settings.lsm_runs_stall,
        compaction_threads=settings.lsm_compaction_threads,
        compaction_bytes_per_s=settings.lsm_compaction_megabytes_per_second * limits.MIB,
        garbage_percent=settings.lsm_garbage_percent,
    )
