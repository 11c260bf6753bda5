"""Opens the host of the strong databases' Raft groups with its files and links, and tells it about the other nodes.

It is a second `Host` beside that of the key-value service, with a folder and channels of its own.

Before a host votes, a *note* beside the cluster's state says that its folder exists. So a folder that is missing is a
loss if there is a note, and has never held a vote if there is none and the cluster's state is current.
"""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

from pynori import limits
from pynori.cluster.membership.swim_types import Liveness
from pynori.cluster.model import strong, topology
from pynori.cluster.recovery.folder_marks import mark_as_rebooted
from pynori.config import Settings
from pynori.keyvalue.disk import LsmDisk
from pynori.keyvalue.host import Host
from pynori.keyvalue.links import Links
from pynori.keyvalue.types import HostOptions
from pynori.runtime.files import filesystem, lost_files
from pynori.runtime.files.folders import sync_directory
from pynori.runtime.scheduling.tasks import Tasks
from pynori.server.keyvalue.files import folder_of, open_disk
from pynori.server.keyvalue.recovery import ShardRecovery, open_and_assess
from pynori.server.process.data_directory import SYSTEM
from pynori.server.strong.surroundings import OPERATION, Surroundings
from pynori.server.strong.voter_reports import VoterReports

_LOGS_SIZE_BYTES: Final = 64 * limits.MIB  # The state machine keeps what an instance lacks, so logs can be short.
_STEADY_DOUBLINGS_MAX: Final = 6  # Each change of the leader pauses all writes to a database.
# Journals and garbage take about ten times the size of a memory table, so a small disk gets small tables.
_FLUSH_SPACE_SHARE: Final = 64
_FLUSH_MEGABYTES: Final = range(4, 64)  # The end is the default.


def _settings_for(settings: Settings, spare_bytes: int | None) -> Settings:
    if spare_bytes is None or settings.lsm_flush_megabytes or settings.lsm_memory_megabytes:
        return settings
    megabytes = max(_FLUSH_MEGABYTES.start, spare_bytes // _FLUSH_SPACE_SHARE // limits.MIB)
    return replace(settings, lsm_flush_megabytes=megabytes) if megabytes in _FLUSH_MEGABYTES else settings


async def _create_as_rebooted(folder: Path, open_files: Callable[[Path], LsmDisk], earlier_boot: str) -> None:
    """Create empty logs in place of those that a snapshot may lack. They appear together with the mark that says so."""
    staged = folder.with_name(f".{folder.name}.rebooted")
    await asyncio.to_thread(shutil.rmtree, staged, ignore_errors=True)
    disk = await asyncio.to_thread(open_files, staged)
    await disk.close()
    await asyncio.to_thread(mark_as_rebooted, staged, earlier_boot)
    await asyncio.to_thread(staged.rename, folder)
    await asyncio.to_thread(sync_directory, folder.parent)


class Hosting:
    """One open host. Create it with `open`."""

    def __init__(self, around: Surroundings, node_id: int, folder: Path | None, disk: LsmDisk) -> None:
        state = around.state
        self.node_id = node_id
        self.folder = folder
        self.links = Links(state.driver.transport.hello, state.tls, OPERATION)
        self.host = Host(
            node_id,
            around.table.placement(),
            disk,
            self.links,
            asyncio.get_running_loop(),
            around.sequences.rand,
            wall_ms=lambda: 0,  # Nothing in a sequence expires.
            options=HostOptions(
                election_ms=around.settings.election_timeout_ms,
                log_size_bytes=_LOGS_SIZE_BYTES,
                steady_doublings_max=_STEADY_DOUBLINGS_MAX,
                replaces_lost_shards=True,
            ),
            machine=around.sequences.machine,
            earlier_shards=dict.fromkeys(around.earlier_groups, 1),
        )
        self.host.name_nodes(lambda node_id: topology.tag_of(state.topology, node_id))
        self.links.attach(self.host)
        self.recovery = ShardRecovery(self.host, folder, state, around.clock)
        self._state = state
        self._disk = disk
        self._peers: dict[int, str] = {}
        self._failed: set[int] = set()
        self._table = around.table
        self._dropped: set[int] = set()
        self._voter_reports = VoterReports(self.host, around.table, state)
        self._tasks = Tasks()
        self._stop_lost_groups()

    @classmethod
    async def open(cls, around: Surroundings, may_be_snapshot: bool, spare_bytes: int | None) -> Hosting:
        """Open the logs, and start the host. Raises PynoriError, EngineError or OSError.

        `may_be_snapshot` says that the machine has rebooted, perhaps from an image that is older than the folder.
        `spare_bytes` is the free space above the level at which writes are refused, if that is known.
        """
        driver = around.state.driver
        node_id = driver.node_id
        folder = None if around.directory is None else folder_of(around.directory, node_id, strong.GROUPS_MAX)
        note = None if folder is None else folder.parent.with_name(SYSTEM) / f"strong-logs-{node_id:014x}"
        open_files = partial(open_disk, key=around.key, settings=_settings_for(around.settings, spare_bytes))
        was_used = any(path is not None and filesystem.exists(path) for path in (note, folder))
        if folder is not None and may_be_snapshot and not was_used:
            await _create_as_rebooted(folder, open_files, around.state.recovery.earlier_boot)
            was_used = True
        open_folder = partial(open_files, folder)
        disk, age = await asyncio.to_thread(open_and_assess, folder, open_folder, was_used, driver.is_alone)
        try:
            if note is not None:
                await asyncio.to_thread(note.touch)
                await asyncio.to_thread(sync_directory, note.parent)
            hosting = cls(around, node_id, folder, disk)
        except BaseException:
            await disk.close()
            raise
        hosting.recovery.start(age)
        hosting.follow_nodes()
        hosting._tasks.start("voters of the strong databases", hosting._voter_reports.run())
        return hosting

    async def close(self) -> None:
        self.host.close()
        await self._tasks.cancel()
        await self.links.close()
        await self._disk.close()
        await self.recovery.close()

    def follow_groups(self) -> None:
        self.host.place(self._table.placement())
        self._voter_reports.check(self._table.entries)
        self._stop_lost_groups()

    def _stop_lost_groups(self) -> None:
        for number in self._table.survivors:
            self.host.freeze(number)
        for number in sorted(self._table.abandoned() - self._dropped):
            self.host.drop(number)
            self._dropped.add(number)

    def has_lost_files(self) -> bool:
        """Return whether the open files were deleted, truncated or moved away. Blocks."""
        return self.folder is not None and lost_files.has_lost_files(self.folder)

    def follow_nodes(self) -> None:
        """Tell the host where the other nodes are, which of them have failed, and whether this node's files are old."""
        state = self._state
        others = [node for node in topology.nodes(state.topology).values() if node["id"] != self.node_id]
        peers = {node["id"]: state.driver.transport.url(node["id"]) or node["url"] for node in others}
        if state.url and peers != self._peers:
            self._peers = peers
            self.links.set_peers(peers)
        sights = {node_id: state.gossip.sight(node_id) for node_id in peers}
        failed = {node_id for node_id, sight in sights.items() if sight is not None and sight.state is Liveness.FAILED}
        for node_id in sorted(failed ^ self._failed):
            self.host.set_alive(node_id, node_id in peers and node_id not in failed)
        self._failed = failed
        self.recovery.follow_cluster_state()
