"""An open database as the source of a backup. It reads what this node has, so it needs no majority."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from pynori import limits
from pynori.backup.chains import WITHOUT_MAJORITY
from pynori.backup.source import Moment, Origin, Source
from pynori.cluster.commands.subscriptions import TABLE, key_of
from pynori.cluster.model.compare_exchange import VALUES
from pynori.cluster.state import ClusterState
from pynori.cluster.state.backed_up_records import backed_up, with_subscriptions
from pynori.runtime.clock import Clock, SystemClock
from pynori.server.databases.open_database import OpenDatabase


def source_of(opened: OpenDatabase, state: ClusterState, clock: Clock | None = None) -> Source:
    """Called on the event loop."""
    return _ServedSource(opened, state, clock or SystemClock())


def doubt_about(opened: OpenDatabase, state: ClusterState) -> str:
    """Why a backup made here and now may not be the database's latest state; "": there is no reason."""
    if state.driver.is_cut_off:
        return WITHOUT_MAJORITY
    if state.node_tag not in opened.record["Topology"]["Members"]:
        return "its node was still catching up with the other members"
    if state.gossip.clock_watch.is_ahead_by(limits.RESTORE_FUTURE_MS_MAX):
        return "the clock of its node was ahead, so backups with earlier dates may be newer"
    return ""


class _ServedSource(Source):
    def __init__(self, opened: OpenDatabase, state: ClusterState, clock: Clock) -> None:
        database = opened.database
        super().__init__(
            opened.name, database.id, state.node_tag, database.options.key, database.snapshot, opened.indexes.directory
        )
        self._opened = opened
        self._state = state
        self._clock = clock
        self._loop = asyncio.get_running_loop()

    @contextmanager
    def moment(self) -> Iterator[Moment]:
        with ExitStack() as stack:
            yield asyncio.run_coroutine_threadsafe(self._moment(stack), self._loop).result()

    async def _moment(self, stack: ExitStack) -> Moment:
        opened, state = self._opened, self._state
        async with opened.transactions.standing_still() as apply_until:
            # A cluster-wide transaction is in the backup with its values and its documents, or with neither.
            agreed = stack.enter_context(closing(state.store.dump()))
            await apply_until(agreed.index)
            urls = state.node_urls(state.url)
            tags = dict.fromkeys((state.node_tag, *opened.record["Topology"]["Members"]))
            origin = Origin(socket.gethostname(), tuple(filter(None, map(urls.get, tags))), opened.group_id)
            record = with_subscriptions(backed_up(opened.record), agreed.scan(TABLE, key_of(self.name, "")))
            return Moment(
                stack.enter_context(closing(self.snapshot())), self._clock.now(), record,
                state.identities.last(self.name), agreed.scan(VALUES, f"{opened.group_id}/"), agreed.index,
                state.transactions.command_count(self.name), origin, doubt_about(opened, state),
            )  # fmt: skip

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
