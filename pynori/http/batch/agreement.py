"""Commits a cluster-wide transaction whose validity depends on the documents that the instances have stored.

The cluster's state does not contain the documents, so an instance of each affected shard checks them first. It reports
a `Basis`: the ids, and the raft index as of which it has checked them. The cluster refuses the transaction if a later
transaction has written one of those documents, and the instances then check again.

A *hold* is an instance's lock on the checked documents, which lasts until the transaction is applied or given up. A
*share* is the part of the commands that belongs to one shard. `server/parts/holds.py` states the invariant.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

import msgspec
from pynori_core.documents import select_commands

from pynori import limits
from pynori.cluster.model.compare_exchange import Basis
from pynori.cluster.model.sharding import Shard
from pynori.documents.database import Batch
from pynori.errors import ConcurrencyError, OutcomeNotKnown, PynoriError, RaftConcurrency
from pynori.http.batch.proposal import Proposal
from pynori.http.batch.session_checks import SessionShare, check_session
from pynori.runtime.scheduling import gil
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.parts.checked_versions import Writes
from pynori.server.parts.holds import Check
from pynori.server.server import Server
from pynori.server.sharding.calls import Needs
from pynori.sharding.parts import Part
from pynori.sharding.shards import Instance, together

HOLD_CALL: Final = "hold"
END_HOLD_CALL: Final = "end hold"
SESSION_CALL: Final = "check session"

Propose = Callable[[Sequence[Basis]], Awaitable[int]]  # gives the raft index of the transaction
MakeTrial = Callable[[Sequence[int]], "Trial"]  # builds the trial of the commands at the given positions


@dataclass(frozen=True, slots=True)
class Trial:
    """The commands that one instance checks."""

    batch: Batch
    writes: Writes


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

    async def commit_checked(self, ids: Sequence[str], make_trial: MakeTrial, propose: Propose) -> int:
        """Commit a transaction that the writer of each instance accepts, and return its raft index.

        `ids` has the id of each command. The caller applies the transaction, and then calls `end_holds`.
        """
        return await self._propose_until_current(partial(self._hold, ids, make_trial), propose)

    async def _propose_until_current(self, hold: Callable[[], Awaitable[list[Basis]]], propose: Propose) -> int:
        """Hold the documents and propose the transaction, again while the cluster finds a basis outdated."""
        for _ in range(limits.UPDATE_TRIES_MAX):
            bases = await hold()
            try:
                return await propose(bases)
            except OutcomeNotKnown:
                raise  # the instances end their holds by themselves
            except PynoriError as error:
                await self.end_holds(0)
                if not isinstance(error, RaftConcurrency):
                    raise
        raise ConcurrencyError(f"other cluster-wide writes came first in each of {limits.UPDATE_TRIES_MAX} attempts")

    async def _hold(self, ids: Sequence[str], make_trial: MakeTrial) -> list[Basis]:
        """Have the instances check and lock the documents, in the order of the shards to avoid deadlocks."""
        self._renew_hold_id()
        bases = []
        try:
            for share in await gil.run(self._is_long, partial(self._divide, ids)):
                trial = await gil.run(self._is_long, partial(make_trial, share.positions))
                holder, check = await self._hold_share(share.shard, trial)
                self._holders.append(holder)
                bases.append(self._basis(holder, check, [ids[position] for position in share.positions]))
        except PynoriError:
            await self.end_holds(0)
            raise
        return bases

    def _renew_hold_id(self) -> None:
        """Give an attempt its own id, so that a late call of an earlier attempt cannot end its holds."""
        self._hold_id = self._server.rand.random_bytes(16).hex()

    async def _hold_share(self, shard: Shard | None, trial: Trial) -> tuple[Instance | None, Check]:
        index = self._server.state.raft_index
        if shard is None:
            return None, await self._hold_here(index, trial)
        part = await gil.run(self._is_long, partial(Part.of_documents, trial.batch))
        holder, check = await self._call(shard, HOLD_CALL, self._hold_id, index, part, trial.writes)
        return holder, msgspec.convert(check, Check)

    async def _hold_here(self, index: int, trial: Trial) -> Check:
        """Hold all documents for a transaction with a new unique value, since any of them could take that meanwhile."""
        holds = self._opened.holds
        unique = self._opened.unique
        if not (unique.has_one_writer and unique.apply_to(trial.batch)):
            return await holds.take(self._hold_id, index, trial.batch, trial.writes)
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

    @property
    def is_replicated(self) -> bool:
        """Whether the database, or one of its shards, has several instances."""
        shards = [None] if self._shards is None else self._shards.map.shards
        return any(map(self._has_copies, shards))

    def _has_copies(self, shard: Shard | None) -> bool:
        name = self._opened.name if shard is None else shard.name
        return len(self._server.state.records.instances(name)) > 1

    async def commit_session(self, proposal: Proposal, is_guarded: bool, has_rules: bool, propose: Propose) -> int:
        """Commit the transaction of a cluster-wide session, and return its raft index. `end_holds` must follow.

        If its documents are subject to unique rules (`has_rules`), the writers first try it under full holds.

        Raises: ClusterTransactionConcurrency if another transaction has written a document since the session's load.
        """

        def make_trial(positions: Sequence[int]) -> Trial:
            return Trial(select_commands(proposal.trial, list(positions)), {})

        async def check_and_propose(holds: Sequence[Basis]) -> int:
            bases = [msgspec.structs.replace(basis, versions=None) for basis in holds]
            for shard, share in await gil.run(self._is_long, partial(self._divide_session, proposal, is_guarded)):
                bases.append(await self._check_session(shard, share, takes_hold=not has_rules))
            return await propose(bases)

        if has_rules:
            ids = [write["id"] for write in proposal.documents]
            return await self.commit_checked(ids, make_trial, check_and_propose)
        return await self._propose_until_current(self._begin_without_trial, check_and_propose)

    async def _begin_without_trial(self) -> list[Basis]:
        self._renew_hold_id()
        return []

    def _divide_session(self, proposal: Proposal, is_guarded: bool) -> list[tuple[Shard | None, SessionShare]]:
        """Return what each group has to check for a session. A group that has nothing to check is left out."""
        documents = proposal.documents
        loaded = proposal.unguarded if is_guarded else {}
        session_shares = []
        for share in self._divide([document["id"] for document in documents]):
            own_documents = [documents[position] for position in share.positions]
            unguarded = {id: loaded[id] for document in own_documents if (id := document["id"]) in loaded}
            writes = _writes_of(own_documents) if self._has_copies(share.shard) else {}
            if unguarded or writes:
                session_shares.append((share.shard, SessionShare(writes, unguarded, is_guarded)))
        return session_shares

    async def _check_session(self, shard: Shard | None, share: SessionShare, takes_hold: bool) -> Basis:
        hold_id = self._hold_id if takes_hold and share.writes else ""
        if shard is None:
            holder = None
            check = await check_session(self._opened, hold_id, share)
        else:
            holder, sent_check = await self._call(shard, SESSION_CALL, hold_id, share)
            check = msgspec.convert(sent_check, Check)
        if hold_id:
            self._holders.append(holder)
        return self._basis(holder, check, list(share.unguarded), has_precedence=True)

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

    def _basis(self, instance: Instance | None, check: Check, ids: list[str], has_precedence: bool = False) -> Basis:
        findings = (check.since, ids, check.versions, has_precedence)
        if instance is None:
            return Basis(self._opened.name, self._opened.group_id, self._server.state.node_tag, *findings)
        return Basis(instance.name, instance.group_id, instance.node, *findings)


def _writes_of(documents: Sequence[dict[str, Any]]) -> Writes:
    writes: Writes = {}
    for document in documents:
        deletes = writes.setdefault(document["id"], [])
        if document["document"] is None:
            deletes.append(None)
    return writes


def register_calls(server: Server) -> None:
    """Let the node that proposes a transaction have it checked by the other shards."""

    async def hold(opened: OpenDatabase, id: str, index: int, sent_part: Any, writes: Writes) -> Check:
        part = msgspec.convert(sent_part, Part)
        return await opened.holds.take(id, index, await gil.run(part.is_large, part.batch), writes)

    async def check_share(opened: OpenDatabase, hold_id: str, sent_share: Any) -> Check:
        return await check_session(opened, hold_id, msgspec.convert(sent_share, SessionShare))

    calls = server.sharding.calls
    calls.register(HOLD_CALL, hold)
    calls.register(END_HOLD_CALL, lambda opened, id, index: opened.holds.end(id, index), Needs.OPEN)
    calls.register(SESSION_CALL, check_share)
