"""Commits a cluster-wide transaction whose validity depends on the documents that the instances have stored.

The cluster's state does not contain the documents, so an instance of each affected shard checks them first. It reports
a `Basis`: the ids, and the raft index as of which it has checked them. The cluster refuses the transaction if a later
transaction has written one of those documents, and the instances then check again.

A *hold* is an instance's lock on the checked documents, which lasts until the transaction is applied or given up. A
*share* is the part of the commands that belongs to one shard. `server/parts/holds.py` states the invariant.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

import msgspec
from pynori_core.documents import select_commands

from pynori import limits
from pynori.cluster.commands.levels import Feature
from pynori.cluster.model.compare_exchange import Basis
from pynori.cluster.model.sharding import Shard
from pynori.cluster.state import ClusterState
from pynori.documents.database import Batch
from pynori.errors import (
    ClusterTransactionConcurrency,
    ConcurrencyError,
    OutcomeNotKnown,
    PynoriError,
    RaftConcurrency,
)
from pynori.runtime.scheduling import gil
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.parts.checked_versions import Writes
from pynori.server.parts.holds import Check
from pynori.server.parts.loaded_versions import find_outdated
from pynori.server.parts.tombstone_vectors import find_tombstone_vector
from pynori.server.server import Server
from pynori.server.sharding.calls import Needs
from pynori.sharding.parts import Part
from pynori.sharding.shards import Instance, together
from pynori.sharding.surveys import Confirm

HOLD_CALL: Final = "hold"
END_HOLD_CALL: Final = "end hold"
DELETED_CALL: Final = "deleted cluster-wide"

Propose = Callable[[Sequence[Basis]], Awaitable[int]]  # gives the raft index of the transaction
MakeTrial = Callable[[Sequence[int]], "Trial"]  # builds the trial of the commands at the given positions


async def is_supported(state: ClusterState) -> bool:
    """Return whether all nodes support transactions with bases.

    A node that is down counts with the feature level that it last reported.
    """
    return state.were_all_upgraded(Feature.CHECKED_TRANSACTIONS) or await state.supports(Feature.CHECKED_TRANSACTIONS)


@dataclass(frozen=True, slots=True)
class Trial:
    """The commands that one instance checks."""

    batch: Batch
    writes: Writes
    locks_all: bool = False  # They guard queries, which a write of any document may outdate. Never on a shard.


@dataclass(frozen=True, slots=True)
class _Share:
    """The commands of a transaction for one group, by their positions. `shard` is None without sharding."""

    shard: Shard | None
    positions: list[int]


class Agreement:
    """The steps of one transaction, at the instance that has received it."""

    def __init__(self, server: Server, opened: OpenDatabase, is_long: bool) -> None:
        """Set `is_long` for a large transaction, so that work on all of its commands runs in a thread."""
        self._server = server
        self._opened = opened
        self._is_long = is_long
        self._shards = None if opened.shard.instance is None else opened.shard.instance.shards
        self._hold_id = ""
        self._holders: list[Instance | None] = []  # None is this instance of an unsharded database

    async def commit_checked(
        self, ids: Sequence[str], make_trial: MakeTrial, confirm: Confirm | None, propose: Propose
    ) -> int:
        """Commit a transaction that the writer of each instance accepts, and return its raft index.

        `ids` has the id of each command. The caller applies the transaction, and then calls `end_holds`.
        """
        for _ in range(limits.UPDATE_TRIES_MAX):
            bases = await self.hold(ids, make_trial, confirm)
            try:
                return await propose(bases)
            except OutcomeNotKnown:
                raise  # the instances end their holds by themselves
            except PynoriError as error:
                await self.end_holds(0)
                if not isinstance(error, RaftConcurrency):
                    raise
        raise _outdated_too_often()

    async def hold(self, ids: Sequence[str], make_trial: MakeTrial, confirm: Confirm | None) -> list[Basis]:
        """Have the instances check and lock the documents, in the order of the shards to avoid deadlocks."""
        self._hold_id = self._server.rand.random_bytes(16).hex()
        bases = []
        try:
            for share in await gil.run(self._is_long, partial(self._divide, ids)):
                trial = await gil.run(self._is_long, partial(make_trial, share.positions))
                holder, check = await self._hold_share(share.shard, trial)
                self._holders.append(holder)
                bases.append(self._basis(holder, check, [ids[position] for position in share.positions]))
            if confirm is not None:
                await confirm(self._hold_id.encode())
        except PynoriError:
            await self.end_holds(0)
            raise
        return bases

    async def _hold_share(self, shard: Shard | None, trial: Trial) -> tuple[Instance | None, Check]:
        index = self._server.state.raft_index
        if shard is None:
            return None, await self._hold_here(index, trial)
        part = await gil.run(self._is_long, partial(Part.of_documents, trial.batch))
        holder, check = await self._call(shard, HOLD_CALL, self._hold_id, index, part, trial.writes)
        return holder, msgspec.convert(check, Check)

    async def _hold_here(self, index: int, trial: Trial) -> Check:
        """Hold all documents for a transaction with a new unique value, since any of them could take that meanwhile.

        With several writers that would not be enough, and clients reserve the value instead.
        """
        holds = self._opened.holds
        unique = self._opened.unique
        if trial.locks_all or not (unique.has_one_writer and unique.apply_to(trial.batch)):
            return await holds.take(self._hold_id, index, trial.batch, trial.writes, trial.locks_all)
        copy = await gil.run(self._is_long, partial(select_commands, trial.batch, list(range(len(trial.batch)))))
        check = await holds.take(self._hold_id, index, copy, trial.writes)
        if not holds.takes_unique_value(self._hold_id):
            return check
        holds.release(self._hold_id)
        return await holds.take(self._hold_id, index, trial.batch, trial.writes, locks_all=True)

    async def end_holds(self, index: int) -> None:
        """Release the holds. `index` is the transaction's raft index, or 0 if it was not committed.

        Failures are ignored, because a hold also ends by itself.
        """

        async def end_at(holder: Instance | None) -> None:
            with suppress(PynoriError):
                if holder is None:
                    await self._opened.holds.end(self._hold_id, index)
                else:
                    await self._server.sharding.network.send(holder, END_HOLD_CALL, (self._hold_id, index))

        holders = self._holders
        self._holders = []
        await together(map(end_at, holders))

    async def commit(self, propose: Propose) -> int:
        """As `commit_checked`, without holds. `propose` finds its own bases."""
        for _ in range(limits.UPDATE_TRIES_MAX):
            with suppress(RaftConcurrency):
                return await propose(())
        raise _outdated_too_often()

    async def check_session(self, unguarded: Mapping[str, str], deletions: Mapping[str, str]) -> list[Basis]:
        """Return the bases of the documents without a guard that a session has read, and of those that it deletes.

        Both arguments have the change vectors with which the client has read the documents, by id.

        Raises: ClusterTransactionConcurrency if another transaction has written one of `unguarded` since.
        """
        ids = list({**unguarded, **deletions})
        bases = []
        shares = await gil.run(self._is_long, partial(self._divide, ids)) if ids else []
        for share in shares:
            own_ids = [ids[position] for position in share.positions]
            own_unguarded = {id: unguarded[id] for id in own_ids if id in unguarded}
            deleted_vectors = [deletions[id] for id in own_ids if id in deletions]
            if share.shard is None:
                holder = None
                check = await _check_share(self._server.state, self._opened, own_unguarded, deleted_vectors)
            else:
                holder, sent_check = await self._call(share.shard, DELETED_CALL, own_unguarded, deleted_vectors)
                check = msgspec.convert(sent_check, Check)
            bases.append(self._basis(holder, check, list(own_unguarded)))
        return bases

    def _divide(self, ids: Sequence[str]) -> list[_Share]:
        """Return the share of each group, in the order of the shards' numbers."""
        if self._shards is None:
            return [_Share(None, list(range(len(ids))))]
        shard_map = self._shards.map
        shares: dict[int, _Share] = {}
        for position, shard in enumerate(map(shard_map.shard_of, ids)):
            shares.setdefault(shard.number, _Share(shard, [])).positions.append(position)
        return [shares[number] for number in sorted(shares)]

    async def _call(self, shard: Shard, name: str, *arguments: Any) -> tuple[Instance, Any]:
        assert self._shards is not None
        send = partial(self._shards.network.send, name=name, arguments=arguments)
        return await self._shards.reach(shard, send, writes=False)

    def _basis(self, instance: Instance | None, check: Check, ids: list[str]) -> Basis:
        findings = (check.since, ids, check.versions, check.tombstone_vector)
        if instance is None:
            return Basis(self._opened.name, self._opened.group_id, self._server.state.node_tag, *findings)
        return Basis(instance.name, instance.group_id, instance.node, *findings)


def _outdated_too_often() -> ConcurrencyError:
    return ConcurrencyError(f"other cluster-wide writes came first in each of {limits.UPDATE_TRIES_MAX} attempts")


async def _check_share(
    state: ClusterState, opened: OpenDatabase, unguarded: Mapping[str, str], deleted_vectors: Sequence[str]
) -> Check:
    """Do one instance's part of `Agreement.check_session`."""
    tombstone_vector = await find_tombstone_vector(opened.database, state, deleted_vectors)
    since = await _refuse_deleted(opened, unguarded) if unguarded else state.raft_index
    return Check(since, tombstone_vector=tombstone_vector)


async def _refuse_deleted(opened: OpenDatabase, seen: Mapping[str, str]) -> int:
    """Return a raft index as of which no transaction has deleted one of the documents."""
    since = await opened.holds.catch_up(0)
    transactions = opened.transactions
    applied_vector = transactions.applied_vector

    def find_deleted() -> list[str]:
        outdated = find_outdated(opened.database, seen, applied_vector, transactions.id)
        return [id for id in outdated if not transactions.has_guard(id)]  # The cluster refuses the others.

    deleted = await gil.run(len(seen) > limits.GIL_STEP_ITEMS, find_deleted)
    if deleted:
        raise ClusterTransactionConcurrency(
            "Failed to execute cluster transaction due to the following issues: "
            f"document '{deleted[0]}' was deleted after it had been loaded, or written without a guard",
            [{"Id": id, "Type": "Document", "Expected": 0, "Actual": 0} for id in deleted],
        )
    return since


def register_calls(server: Server) -> None:
    """Let the node that proposes a transaction have it checked by the other shards."""

    async def hold(opened: OpenDatabase, id: str, index: int, sent_part: Any, writes: Writes) -> Check:
        part = msgspec.convert(sent_part, Part)
        return await opened.holds.take(id, index, await gil.run(part.is_large, part.batch), writes)

    calls = server.sharding.calls
    calls.register(HOLD_CALL, hold)
    calls.register(END_HOLD_CALL, lambda opened, id, index: opened.holds.end(id, index), Needs.OPEN)
    calls.register(DELETED_CALL, partial(_check_share, server.state))
