"""Replaces the files of a strong instance by a copy of another one, when its sequence cannot bring them up to date.

The copy is built beside the folder under a new id, and takes its place when it is complete. Files that are a prefix of
the copy are deleted. Any others may have writes that the database lacks, and are put aside.
"""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import AsyncIterator, Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any, Final

import msgspec
from pynori_core.base import EngineError
from pynori_core.documents import DocumentStore

from pynori import limits
from pynori.backup.cancellable_work import Check, in_own_thread
from pynori.cluster.model import strong, topology
from pynori.cluster.state import ClusterState
from pynori.documents.database import Database
from pynori.errors import DiskFull, Forbidden, PynoriError, Unavailable
from pynori.letters import to_lower
from pynori.runtime.files.folders import sync_directory
from pynori.runtime.files.replacement import replace_files
from pynori.runtime.net.calls import Items, Peer, Streamed
from pynori.runtime.net.channel import Channel, connect
from pynori.runtime.net.sockets import only_nodes
from pynori.runtime.reporting import log
from pynori.runtime.reporting.problems import Problem, Severity
from pynori.runtime.scheduling.tasks import Tasks
from pynori.runtime.system.rand import Rand
from pynori.runtime.time.backoff import Backoff
from pynori.runtime.time.clock import Clock
from pynori.server.base.service import Service
from pynori.server.databases.databases import Databases
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.parts.strong.standing import is_of_sequence
from pynori.server.strong.images import Piece, SpooledImage, read_image

OPERATION: Final = "strong copy"
_COPIES_AT_ONCE: Final = 2
_RETRY_MS_MIN: Final = 100
_RETRY_MS_MAX: Final = 5_000
_SPOOL_MEMORY_BYTES: Final = 8 * limits.MIB


class StrongCopies(Service):
    """Fetches the copies that this node's instances need, and serves those of other nodes."""

    def __init__(self, databases: Databases, state: ClusterState, clock: Clock, rand: Rand) -> None:
        self._databases = databases
        self._state = state
        self._clock = clock
        self._rand = rand
        self._waiting: dict[OpenDatabase, str] = {}  # for a copy, with the reason why the last attempt has failed
        self._slots = asyncio.Semaphore(_COPIES_AT_ONCE)
        self._callers: set[Peer] = set()
        self._tasks = Tasks()
        self._is_stopping = False

    def problems(self) -> list[Problem]:
        text = "this instance serves nothing until it has a copy of another one"
        advice = "Start a node that has one. If none is left, restore a backup or run: pynori database recover"
        return [
            Problem("strong-copy", f"{text}, which has failed: {failure}", advice, database=opened.name)
            if failure
            else Problem("strong-copy", text, database=opened.name, severity=Severity.HINT)
            for opened, failure in self._waiting.items()
        ]

    async def stop(self) -> None:
        self._is_stopping = True
        await self._tasks.cancel()
        await asyncio.gather(*(caller.close() for caller in self._callers))

    # ---- the source

    def accept(self, hello: dict[str, Any]) -> Channel:
        """Open the channel on which another node asks for an image. Raises Forbidden."""
        self._state.driver.transport.check(hello)
        if topology.is_removed(self._state.topology, hello.get("id")):
            raise Forbidden(f"node {hello.get('node')} was removed from the cluster")
        caller = Peer(self._serve, self._callers.discard)
        caller.channel = Channel(caller.receive, caller.lose, partial(self._callers.add, caller))
        return caller.channel

    async def _serve(self, call: str, arguments: list[Any], input: Items | None) -> Streamed:
        name, epoch = arguments
        opened = self._databases.find_for_siblings(name)
        if opened.strong is None or opened.strong.sequence.epoch != epoch:
            raise Unavailable(f"its instance of database '{name}' is of another epoch")
        await opened.strong.member.read_barrier()
        return Streamed(None, _stream_image(opened.database))

    # ---- the receiver

    def request(self, name: str) -> None:
        """Begin to fetch a copy for an open instance, unless that is under way."""
        opened, _ = self._databases.look_up(to_lower(name))
        if opened is not None and opened not in self._waiting and not self._is_stopping:
            self._waiting[opened] = ""
            self._tasks.start(f"copy of {name}", self._copy_until_done(opened))

    def _sequence_to_copy(self, opened: OpenDatabase) -> strong.Sequence | None:
        """Return the sequence of an instance if it is still open and still needs a copy."""
        records = self._state.records
        if self._databases.look_up(to_lower(opened.name))[0] is not opened or not records.has(opened.name):
            return None
        if opened.strong is None or opened.is_retired or not opened.strong.member.follower.needs_copy:
            return None
        sequence = opened.strong.sequence
        return sequence if sequence == strong.sequence_of(records.shared(opened.name)) else None

    async def _copy_until_done(self, opened: OpenDatabase) -> None:
        backoff = Backoff(_RETRY_MS_MIN, _RETRY_MS_MAX)
        try:
            while self._sequence_to_copy(opened):
                async with self._slots:
                    failure = await self._copy_from_any(opened)
                if failure and failure != self._waiting[opened]:
                    log.warn("replication", f"this instance cannot get a copy yet: {failure}", db=opened.name)
                self._waiting[opened] = failure
                if failure:
                    await asyncio.sleep(backoff.next_ms() / 1_000)
        finally:
            del self._waiting[opened]

    async def _copy_from_any(self, opened: OpenDatabase) -> str:
        """Try the other instances, the mentor first. Return why none has given a copy, or ""."""
        if (sequence := self._sequence_to_copy(opened)) is None:
            return ""
        state = self._state
        group = state.records.topology(opened.name)
        nodes = topology.nodes(state.topology)
        excluded = {state.node_tag, *state.away()}
        failures = []
        for tag in sorted(group.instances, key=lambda tag: tag != group.mentor(state.node_tag)):
            if tag in excluded:
                continue
            try:
                await self._copy_from(nodes[tag], opened, sequence)
                return ""
            except (PynoriError, EngineError, OSError) as error:
                failures.append(f"from node {tag}: {error}")
        return "; ".join(failures) or "no other instance responds"

    async def _copy_from(self, node: topology.Node, opened: OpenDatabase, sequence: strong.Sequence) -> None:
        with opened.database.temporary_file(_SPOOL_MEMORY_BYTES) as file:
            image = SpooledImage(file)
            await self._download(node, opened, sequence, image)
            copy = await self._build(opened.database, image)
        await self._databases.uninterrupted(f"switch of {opened.name}", self._install(opened, sequence, copy))

    async def _download(
        self, node: topology.Node, opened: OpenDatabase, sequence: strong.Sequence, image: SpooledImage
    ) -> None:
        hello = self._state.driver.transport.hello() | {"to": node["id"]}
        tls = only_nodes(self._state.tls)
        source = Peer(self._serve, lambda peer: None)
        source.channel = await connect(node["url"], OPERATION, hello, source.receive, source.lose, tls)
        try:
            _, pieces = await source.call("image", (opened.name, sequence.epoch))
            async for piece in pieces:
                if self._sequence_to_copy(opened) != sequence:
                    raise Unavailable("the instance was closed")
                await asyncio.to_thread(image.add, piece)
                await self._require_space(image.size_bytes)
        finally:
            await source.close()

    async def _require_space(self, size_bytes: int) -> None:
        """Raise DiskFull if building the copy would fill the disk for all databases."""
        spare_bytes = await self._databases.measure_spare_bytes()
        if spare_bytes is not None and spare_bytes < size_bytes:
            raise DiskFull("the disk of this node must have room for twice the size of the database")

    async def _build(self, old: Database, image: SpooledImage) -> Database:
        """Return a new database with the content of an image, in a hidden folder beside the old one."""

        async def fill(store: DocumentStore) -> None:
            await in_own_thread(partial(image.fill, store))

        folder = old.directory and old.directory.with_name(f".copying-{self._rand.random_bytes(8).hex()}")
        try:
            return await Database.create(folder, old.name, old.options, clock=self._clock, rand=self._rand, fill=fill)
        except BaseException:
            await _remove_staged(folder)
            raise

    async def _install(self, opened: OpenDatabase, sequence: strong.Sequence, copy: Database) -> None:
        """Serve a copy in place of an instance, or discard it if either has changed its epoch meanwhile."""
        databases = self._databases
        try:
            async with databases.turn(opened.name):
                if self._sequence_to_copy(opened) != sequence or not is_of_sequence(copy, sequence):
                    await copy.close()
                    return
                if copy.directory is None:
                    await databases.unload(opened)
                    await databases.serve(opened.name, opened.group_id, copy)
                else:
                    await copy.close()
                    await self._switch_files(opened, sequence, copy.directory)
            log.info("replication", f"this instance is a new copy, with the id {copy.id}", db=opened.name)
        finally:
            await _remove_staged(copy.directory)

    async def _switch_files(self, opened: OpenDatabase, sequence: strong.Sequence, staged: Path) -> None:
        files = self._databases.files
        name = opened.name
        folder = opened.database.directory
        assert folder is not None
        may_have_more = _may_have_more(opened, sequence)
        await self._databases.unload(opened)
        try:
            await files.remove_indexes(name)
            if may_have_more:
                aside = await files.put_aside(name)
                log.warn("databases", f"the earlier files of database {name} are kept as {aside}", db=name)
                await asyncio.to_thread(staged.rename, folder)
                await asyncio.to_thread(sync_directory, folder.parent)
            else:
                await asyncio.to_thread(replace_files, folder, staged)
            await files.copies.mark(name, opened.group_id, folder)
        finally:
            await self._databases.open(name)


def _may_have_more(opened: OpenDatabase, sequence: strong.Sequence) -> bool:
    """Return False only for files that are empty, or have followed the log until it has left them behind."""
    instance = opened.strong
    if instance is None or instance.member.follower.is_forked:
        return True
    if not opened.database.last_etag:
        return False
    if not is_of_sequence(opened.database, sequence) or (head := instance.head()) is None:
        return True
    # Files that lack what this instance has reported were put in its place, and may be of another history.
    return instance.member.position < head.positions.get(opened.database.node_tag, 0)


async def _remove_staged(folder: Path | None) -> None:
    if folder is not None:
        await asyncio.to_thread(shutil.rmtree, folder, ignore_errors=True)


async def _stream_image(database: Database) -> AsyncIterator[bytes]:
    with closing(read_image(database)) as pieces:
        # A cancellation waits for the thread, so the snapshot is never closed during a read.
        while piece := await in_own_thread(partial(_encode_next, pieces)):
            yield piece


def _encode_next(pieces: Iterator[Piece], check: Check) -> bytes:
    piece = next(pieces, None)
    return b"" if piece is None else msgspec.msgpack.encode(piece)
