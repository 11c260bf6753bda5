"""Takes snapshots of one key-value shard or of all, and restores them, on any node that runs the service.

Each shard is read at one instant and replaced atomically, but the shards are handled one after the other. The event
loop talks to the host of the shards, while each snapshot or restore has its own thread for the file. Only one part of a
shard's data is in memory at a time.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

from pynori import limits
from pynori.backup.destinations import Destination, Folder
from pynori.backup.files import mark_of
from pynori.errors import (
    AlreadyExists,
    BackupDoesNotExist,
    InvalidArgument,
    OperationFailed,
    Overloaded,
    PynoriError,
    RequestTimeout,
    Unavailable,
)
from pynori.runtime.reporting import log
from pynori.runtime.system.extras import require_extra
from pynori.security.keys import Key
from pynori.server.keyvalue import snapshot_files
from pynori.server.keyvalue.hosting import Hosting, Surroundings
from pynori.server.keyvalue.reports import members_of
from pynori.server.keyvalue.snapshot_files import ALL, FORMAT, SUFFIX, Reader, Summary, Writer, scope_of
from pynori.server.keyvalue.transfers import check_shard
from pynori.server.keyvalue.waiting import Outcome
from pynori.server.tasks.backups.definition import LOCAL, Configuration, Places

T = TypeVar("T")
DEFAULT_FOLDER = "KeyValueSnapshots"  # in Backup.LocalRootPath, or else in the data directory
# Gets the number of finished shards and the total. It may raise to end the job.
Progress = Callable[[int, int], object]


@dataclass(frozen=True, slots=True)
class Made:
    """A snapshot file that was written or restored, with the number of its shards."""

    address: str
    shards: int
    size_bytes: int


class _Reached(NamedTuple):
    """The Raft term and the log position that a shard had reached when its export ended."""

    term: int
    position: int


class _Job:
    """The thread of one snapshot or restore. What it is given runs in order, also when a waiter was cancelled."""

    def __init__(self) -> None:
        self.executor = ThreadPoolExecutor(1, "pynori-snapshot")

    async def do(self, work: Callable[..., T], *arguments: Any) -> T:
        return await asyncio.get_running_loop().run_in_executor(self.executor, work, *arguments)


class Snapshots:
    def __init__(self, around: Surroundings, hosting: Callable[[], Hosting], master_key: Key | None) -> None:
        self._around = around
        self._hosting = hosting
        self._master_key = master_key
        self._places = Places(around.settings)
        self._running = 0

    @contextlib.contextmanager
    def _job(self) -> Iterator[_Job]:
        if self._running >= limits.SHARD_SNAPSHOTS_RUNNING_MAX:
            raise Overloaded(f"{self._running} snapshots and restores are running (SHARD_SNAPSHOTS_RUNNING_MAX)")
        job = _Job()
        self._running += 1
        try:
            yield job
        finally:
            self._running -= 1
            job.executor.shutdown(wait=False)

    # ------------------------------------------------------------ where, and with which key

    def key_for(self, configuration: Configuration) -> Key | None:
        """Return the key for a snapshot. By default that is the master key, if there is one."""
        return configuration.key or (None if configuration.encryption == "None" else self._master_key)

    def destination(self, configuration: Configuration, kind: str) -> Destination:
        return self._places.destination(configuration, kind)

    def folder(self, text: str) -> Destination:
        """A folder of this node; "" is the default one. Raises: InvalidArgument."""
        settings = self._around.settings
        root = settings.backup_root or (None if settings.run_in_memory else settings.data_dir)
        default = None if root is None else Folder(root / DEFAULT_FOLDER)
        if default is not None and (not text or Path(text) == default.path):
            return default
        if not text:
            raise InvalidArgument("a server without a data directory has no default folder for snapshots. Name one.")
        if "://" in text:
            raise InvalidArgument("this call takes only a folder of the server. For a bucket, use: pynori shard")
        return self.destination(Configuration("", {LOCAL: {"FolderPath": text}}, "", None, False, ()), LOCAL)

    def located(self, text: str) -> tuple[Destination, str]:
        """The folder and the name in the path of a snapshot; the name is "" if the path is that of a folder."""
        if not text.endswith(SUFFIX):
            return self.folder(text), ""
        folder, slash, name = text.rpartition("/")
        return self.folder(folder or slash), name

    # ------------------------------------------------------------ snapshots

    async def of_one_shard(self, shard: int, folder: str) -> str:
        """Returns the path of the file. The default folder keeps the last few snapshots of each shard."""
        destination = self.folder(folder)
        snapshot = await self.take(destination, shard, self._master_key)
        if not folder:
            await asyncio.to_thread(_delete_older, destination, shard)
        return snapshot.address

    async def take(
        self, destination: Destination, shard: int | None, key: Key | None, task_mark: str = "",
        progress: Progress = lambda done, total: None,
    ) -> Made:  # fmt: skip
        """Write a snapshot of one shard, or of all if `shard` is None."""
        around = self._around
        self._check_files(shard)
        if key is not None:
            require_extra("security", "An encrypted snapshot")
        began = around.clock.now()
        await around.state.driver.read_barrier()  # so that every shard that was ever written is known here
        shards = sorted(around.table.started) if shard is None else [shard]
        name = snapshot_files.file_name(began, shard, task_mark)
        writer = Writer(destination, name, key)
        tries: dict[int, int] = {}
        reached: dict[int, _Reached] = {}
        with self._job() as job:
            try:
                await job.do(writer.begin)
                for shard_number in shards:
                    tries[shard_number] = 0
                    if shard_number in around.table.started:
                        tries[shard_number], reached[shard_number] = await self._export(job, writer, shard_number)
                    progress(len(tries), len(shards))
                summary = Summary(
                    made_at=began, cluster=around.state.topology_id, shard_count=around.shard_count,
                    is_whole=shard is None, tries=tries, key_mark=mark_of(key), shards_format=FORMAT,
                    highest_term=max((reach.term for reach in reached.values()), default=0),
                    positions={number: reach.position for number, reach in reached.items()},
                )  # fmt: skip
                await job.do(writer.finish, summary)
            except BaseException as error:
                await job.do(writer.abandon, error)
                raise
        snapshot = Made(destination.address_of(name), len(shards), writer.size_bytes)
        log.info("snapshots", f"{snapshot.address} has {snapshot.shards} shards in {snapshot.size_bytes:,} bytes")
        return snapshot

    def _check_files(self, shard: int | None) -> None:
        """Raise an error unless the shard, or with None every shard, exists and does not wait for lost files here."""
        lost = self._hosting().host.summary().lost
        if shard is not None:
            check_shard(self._around, shard)
        if waiting := [number for number in lost if shard in (None, number)]:
            raise Unavailable(
                f"most replicas of shard {waiting[0]} have lost their files. First restore the folders Shards "
                "as /health says, or run `pynori cluster resume-voting`."
            )

    async def _export(self, job: _Job, writer: Writer, shard: int) -> tuple[int, _Reached]:
        """Write one shard into the file, trying again if that is interrupted.

        Returns the number of the complete try, and the shard's term and log position after it.
        """
        attempt = 0
        while True:
            attempt += 1
            try:
                async with contextlib.aclosing(self._parts_of(shard)) as parts:
                    async for part in parts:
                        await job.do(writer.add, shard, attempt, part)
                members = await members_of(self._hosting().host, shard)
                return attempt, _Reached(members.term, await self._position(shard))
            except (Unavailable, RequestTimeout) as error:
                if attempt == limits.SHARD_EXPORT_TRIES_MAX:
                    raise Unavailable(f"shard {shard} cannot be read: {error.message}") from error
                await asyncio.sleep(attempt * limits.SHARD_REPORT_MS / 1_000)

    async def _position(self, shard: int) -> int:
        outcome = Outcome[int]()
        self._hosting().host.position(shard, outcome)
        return await outcome.next()

    async def _parts_of(self, shard: int) -> AsyncGenerator[bytes]:
        outcome: Outcome[bytes | None] = Outcome()
        export = self._hosting().host.keys.export(shard, outcome)
        try:
            while True:
                export.next()
                if (part := await outcome.next()) is None:
                    return
                yield part
        finally:
            export.cancel()

    # ------------------------------------------------------------ restores

    async def restore_one_shard(self, shard: int, source: str) -> str:
        return (await self.restore(*self.located(source), shard, None, may_replace=True)).address

    async def restore(
        self, source: Destination, name: str, shard: int | None, key: Key | None, may_replace: bool,
        progress: Progress = lambda done, total: None,
    ) -> Made:  # fmt: skip
        """Replace one shard from a snapshot or, if `shard` is None, all that the snapshot has.

        If `name` is "", the newest snapshot at the source is used. Unless `may_replace` is set, the shards must be
        empty.
        """
        around = self._around
        self._check_files(shard)
        if key is not None:
            require_extra("security", "An encrypted snapshot")
        with self._job() as job:
            reader = Reader(source, await job.do(_choose_file, source, name, shard))
            try:
                await job.do(
                    reader.begin, [candidate for candidate in (key, self._master_key) if candidate is not None]
                )
                await around.state.driver.read_barrier()
                shards = self._shards_to_restore(reader, shard)
                if not may_replace:
                    await self._require_empty(shards)
                pieces = reader.pieces()
                size_bytes = 0
                # Verify the whole file first, so that a damaged one changes nothing.
                while sizes := await job.do(_read_piece_sizes, pieces):
                    size_bytes += sum(sizes)
                    progress(0, len(shards))
                await self._prepare(reader.summary, shards, is_whole=shard is None and reader.summary.is_whole)
                parts = _Parts(job, reader)
                for done_count, shard_number in enumerate(shards):
                    await self._replace(shard_number, parts, done_count)
                    progress(done_count + 1, len(shards))
            finally:
                await job.do(reader.close)
        log.warn("snapshots", f"{len(shards)} shards were replaced by those of {reader.address}")
        return Made(reader.address, len(shards), size_bytes)

    def _shards_to_restore(self, reader: Reader, shard: int | None) -> list[int]:
        """Return the shards that a restore replaces. A snapshot of all shards also empties those that it lacks."""
        summary = reader.summary
        count = self._around.shard_count
        if summary.shard_count != count:
            raise InvalidArgument(
                f"{reader.address} is of a cluster with {summary.shard_count} shards, and this one has {count}. "
                f"Restore it to a new cluster with KeyValue.TotalShards={summary.shard_count}."
            )
        if shard is not None and not summary.has(shard):
            raise InvalidArgument(f"{reader.address} does not hold shard {shard}")
        if shard is not None:
            return [shard]
        return sorted({*summary.tries, *(self._around.table.started if summary.is_whole else ())})

    async def _require_empty(self, shards: list[int]) -> None:
        for shard in filter(self._around.table.started.__contains__, shards):
            async with contextlib.aclosing(self._parts_of(shard)) as parts:
                if await anext(parts, None):
                    raise AlreadyExists(f"shard {shard} has keys. To overwrite them, use --replace or 'Replace'.")

    async def _prepare(self, summary: Summary, shards: list[int], is_whole: bool) -> None:
        """Move the shards past the terms of a snapshot that comes from another cluster, or is ahead of them."""
        if summary.cluster != self._around.state.topology_id or await self._is_behind(summary, shards):
            await self._leave_foreign_terms(shards, summary, is_whole)

    async def _is_behind(self, summary: Summary, shards: list[int]) -> bool:
        """Return whether the cluster has forgotten some of its own snapshot, as after a start from old files."""
        for shard in filter(summary.positions.__contains__, shards):
            if shard not in self._around.table.started or await self._position(shard) < summary.positions[shard]:
                return True
        return False

    async def _leave_foreign_terms(self, shards: list[int], summary: Summary, is_whole: bool) -> None:
        """Raise the shards' terms above all that the snapshot's cluster may have used.

        Otherwise a client's version from that cluster could equal a new one here, and wrongly satisfy a condition. That
        cluster may have continued after the snapshot, and may itself have been restored. In either case the Unix time
        in seconds is above its terms, unless repeated jumps have put them ahead of the clock. The new terms then keep
        the same lead. That cluster may also have started further shards, so with `is_whole` all shards begin at the new
        term.
        """
        host = self._hosting().host
        lead = max(0, summary.highest_term + 1 - int(summary.made_at.timestamp()))
        least_term = int(max(self._around.clock.now(), summary.made_at).timestamp()) + lead
        if is_whole:
            await self._around.state.driver.propose("shards.raise_terms", {"least_term": least_term})
        outcomes = [Outcome[None]() for _ in shards]
        for shard, outcome in zip(shards, outcomes, strict=True):
            host.raise_term(shard, least_term, outcome, limits.KV_TIMEOUT_MS_MAX)
        for outcome in outcomes:
            await outcome.next()

    async def _replace(self, shard: int, parts: _Parts, done_count: int) -> None:
        """Replace the keys of one shard with its parts. The host asks for them one at a time."""
        requests: Outcome[Callable[[bytes | None], None] | None] = Outcome()  # None: it is done
        self._hosting().host.keys.restore(shard, requests, requests)
        try:
            while send_part := await requests.next():
                send_part(await parts.next_of(shard))
        except PynoriError as error:
            raise OperationFailed(
                f"the restore has stopped at shard {shard}, after {done_count} others: {error.message}. Run it again."
            ) from error


class _Parts:
    """The parts of a file, asked for shard by shard in rising order."""

    def __init__(self, job: _Job, reader: Reader) -> None:
        self._job = job
        self._parts = reader.parts()
        # The shard and bytes of the part that was read ahead. The shard is -1 if there is none, and None is the end.
        self._next_part: tuple[int, bytes] | None = (-1, b"")

    async def next_of(self, shard: int) -> bytes | None:
        """Return the next part of a shard, or None if it has no more. Parts of lower shards are skipped."""
        while self._next_part is not None and self._next_part[0] < shard:
            self._next_part = await self._job.do(next, self._parts, None)
        if self._next_part is None or self._next_part[0] != shard:
            return None
        _, part = self._next_part
        self._next_part = (-1, b"")
        return part


def _read_piece_sizes(pieces: Iterator[bytes]) -> list[int]:
    """Read and verify the next few pieces, and return their sizes. The list is empty at the end."""
    return [len(piece) for piece in islice(pieces, 16)]


def _choose_file(source: Destination, name: str, shard: int | None) -> str:
    """Return `name` if that file exists or, without a name, the newest snapshot that has the shard."""
    if name:
        file_names = [entry.name for entry in source.list() if entry.name == name]
    else:
        file_names = snapshot_files.listed(source, {ALL, scope_of(shard)})
    if not file_names:
        what = name or f"snapshot of {'all shards' if shard is None else f'shard {shard}'}"
        raise BackupDoesNotExist(f"there is no {what} in {source}")
    return file_names[-1]


def _delete_older(destination: Destination, shard: int) -> None:
    for name in snapshot_files.listed(destination, {scope_of(shard)}, "")[: -limits.SHARD_SNAPSHOTS_KEPT]:
        destination.delete(name)
