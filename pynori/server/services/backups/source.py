"""Presents an open database as the source of a backup.

A backup runs in a thread, and asks its source for a `Moment`: a snapshot of the documents, together with the record,
identities and compare-exchange values of the same time. The moment is taken on the event loop. It reads only what this
node has, so it needs no majority. Only a strong database does, since its backup has all acknowledged writes.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Collection, Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from pynori import limits
from pynori.backup.cancellable_work import Check, go_on, wait_on_loop
from pynori.backup.chains import WITHOUT_MAJORITY
from pynori.backup.source import Moment, Origin, Source
from pynori.cluster.commands.subscriptions import TABLE, key_of
from pynori.cluster.consensus.store import Dump
from pynori.cluster.model.compare_exchange import VALUES
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.model.records import values_id
from pynori.cluster.state import ClusterState
from pynori.cluster.state.backed_up_records import backed_up, with_subscriptions, without_task_secrets
from pynori.errors import Overloaded
from pynori.runtime.time.clock import Clock, SystemClock
from pynori.server.databases.open_database import OpenDatabase
from pynori.strong.member import Member
from pynori.strong.turns import BACKUP

_STRONG_MOMENT_TRIES = 20


def source_of(opened: OpenDatabase, state: ClusterState, clock: Clock | None = None) -> ServedSource:
    """Return the backup source for an open database. Call this on the event loop."""
    return ServedSource(opened, state, clock or SystemClock())


def doubt_about(opened: OpenDatabase, state: ClusterState) -> str:
    """Return why a backup made here and now might not hold the database's latest state, or "" if it would."""
    if state.driver.is_cut_off:
        return WITHOUT_MAJORITY
    if state.node_tag not in Topology.of_record(opened.record).members:
        return "its node was still catching up with the other members"
    if state.gossip.clock_watch.is_ahead_by(limits.RESTORE_FUTURE_MS_MAX):
        return "the clock of its node was ahead, so backups with earlier dates may be newer"
    return ""


class ServedSource(Source):
    """An instance on this node as the source of a backup. It must be created on the event loop."""

    def __init__(self, opened: OpenDatabase, state: ClusterState, clock: Clock) -> None:
        database = opened.database
        super().__init__(
            opened.name, database.id, state.node_tag, database.options.key, database.snapshot, opened.indexes.directory
        )
        self.check: Check = go_on  # Called while `moment` waits. It raises to cancel the wait.
        self.omitted_fields: Collection[str] = ()  # of the record
        self.omits_secrets = False
        self._opened = opened
        self._state = state
        self._clock = clock
        self._loop = asyncio.get_running_loop()

    @contextmanager
    def moment(self) -> Iterator[Moment]:
        with ExitStack() as stack:
            yield wait_on_loop(self._moment(stack), self._loop, self.check)

    async def _moment(self, stack: ExitStack) -> Moment:
        opened = self._opened
        state = self._state
        if opened.strong is not None:
            return await self._strong_moment(stack, opened.strong.member)
        async with opened.transactions.standing_still() as apply_until:
            # A cluster-wide transaction is in the backup with its values and its documents, or with neither.
            cluster_dump = stack.enter_context(closing(state.store.dump()))
            await apply_until(cluster_dump.index)
            if opened.shard.instance is not None:
                opened.shard.instance.admit()  # a conversion may have given the documents to shards by now
            return self._moment_at(stack, cluster_dump)

    async def _strong_moment(self, stack: ExitStack, member: Member) -> Moment:
        """Return a moment with all that was acknowledged, and with the documents and values of the same time.

        That holds if either of them do not change while it is taken. If both do, the members pause their commits.
        """
        database = self._opened.database
        attempt = stack.enter_context(ExitStack())
        for try_number in range(1, _STRONG_MOMENT_TRIES + 1):
            began_s = self._loop.time()
            position = member.position
            await self._state.driver.read_barrier()
            value_changes = database.value_changes
            cluster_dump = attempt.enter_context(closing(self._state.store.dump()))
            await member.read_barrier()
            moment = self._moment_at(attempt, cluster_dump)
            if member.position == position:
                return moment
            await self._state.driver.read_barrier()
            if database.value_changes == value_changes:
                return moment
            attempt.close()
            await member.claim_pause(BACKUP, (self._loop.time() - began_s) * 2 * try_number)
            await member.read_barrier()
        raise Overloaded(f"the documents and compare-exchange values of database '{self.name}' change without pause")

    def _moment_at(self, stack: ExitStack, cluster_dump: Dump) -> Moment:
        """Return a moment with this state of the cluster, and with a snapshot that `stack` closes."""
        opened = self._opened
        state = self._state
        record = opened.record
        urls = state.node_urls(state.url)
        topology = Topology.of_record(record)
        tags = dict.fromkeys((state.node_tag, *topology.members))
        own_urls = tuple(filter(None, map(urls.get, tags)))
        kept = {field: value for field, value in backed_up(record).items() if field not in self.omitted_fields}
        if self.omits_secrets:
            kept = without_task_secrets(kept)
        return Moment(
            stack.enter_context(closing(self.snapshot())),
            self._clock.now(),
            with_subscriptions(kept, cluster_dump.scan(TABLE, key_of(self.name, ""))),
            state.identities.last(opened.name),
            cluster_dump.scan(VALUES, f"{values_id(record)}/"),
            cluster_dump.index,
            state.transactions.command_count(opened.name),
            Origin(socket.gethostname(), own_urls, values_id(record), topology.replication_factor),
            doubt_about(opened, state),
        )

    def while_still(self, index: Path, call: Callable[[], object]) -> bool:
        return asyncio.run_coroutine_threadsafe(self._opened.indexes.while_still(index, call), self._loop).result()

    @contextmanager
    def keeping_deletions(self) -> Iterator[None]:
        tombstones, owner = self._opened.database.tombstones, f"snapshot {id(self)}"
        self._loop.call_soon_threadsafe(tombstones.hold, owner, 0)
        try:
            yield
        finally:
            self._loop.call_soon_threadsafe(tombstones.release, owner)
