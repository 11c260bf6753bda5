"""How an instance in doubt learns whether a batch over several shards was committed.

The coordinator knows. Without it, the evidence is a *receipt*: each shard stores one in the commit that writes its
part, and replication carries the two together. Nobody writes a part before the decision, so one receipt proves a
commit. If the coordinator is lost and no instance has a receipt, nothing of the batch is left, and it is aborted.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Iterable
from contextlib import closing
from enum import StrEnum
from typing import Final

import msgspec
from pynori_core.documents import Batch

from pynori.cluster.model import database_topology
from pynori.cluster.model.sharding import Shard
from pynori.documents import receipts
from pynori.documents.database import Database
from pynori.errors import PynoriError, ShardUnavailable
from pynori.orchestrator.shards import Instance, Shards

FORMAT_VERSION: Final = 1  # of the notes
# The name of a receipt begins with an etag. With this one, the writer never refuses it as too old.
_LAST_ETAG: Final = b"\xff" * 8


class Outcome(StrEnum):
    """What an instance knows about a transaction."""

    COMMITTED = "committed"
    ABORTED = "aborted"
    PENDING = "pending"
    APPLIED = "applied"  # it has the receipt that it was asked for
    UNKNOWN = "unknown"


class Transaction(msgspec.Struct, array_like=True, frozen=True):
    """A batch over several shards, as each of them knows it."""

    id: bytes
    coordinator: Instance
    coordinator_id: str  # of that instance, which gets a new one if it loses files
    groups: list[str]  # the lower-case names of all shards that take part, including the coordinator's


def _receipt_name(id: bytes, group_name: str) -> bytes:
    """Each group has its own name for a receipt, because a resharding brings those of several groups together."""
    return _LAST_ETAG + hashlib.blake2b(id + group_name.lower().encode(), digest_size=16).digest()


def add_receipt(batch: Batch, id: bytes, group_name: str) -> None:
    """Append the command that stores the receipt of a group's part."""
    receipts.Receipt(_receipt_name(id, group_name), 0).add_without_results(batch)


def has_receipt(database: Database, id: bytes, group_name: str) -> bool:
    """Return whether an instance has the receipt of a group's part, and therefore the part."""
    with closing(database.snapshot()) as snapshot:
        return receipts.find(snapshot, _receipt_name(id, group_name)) is not None


async def find_decision(shards: Shards, transaction: Transaction) -> Outcome:
    """Return COMMITTED, ABORTED or PENDING. Raises the error of an instance without which that is not known."""
    coordinator = shards.present(transaction.coordinator)
    failure = None
    try:
        outcome = await shards.network.send(coordinator, "decision", (transaction.id, transaction.coordinator_id))
        if outcome != Outcome.UNKNOWN:
            return Outcome(outcome)
    except PynoriError as error:
        if not await shards.is_gone(coordinator):
            failure = error
    groups = [group for group in shards.map.groups if group.name.lower() in transaction.groups]
    asked = [(instance, group.name) for group in groups for instance in instances_of(group)]
    outcomes = await _ask_all(shards, transaction.id, [pair for pair in asked if pair[0] != coordinator])
    if Outcome.APPLIED in outcomes or Outcome.COMMITTED in outcomes:
        return Outcome.COMMITTED
    if failure is not None:
        raise failure
    _raise_failure(outcomes)
    return Outcome.ABORTED


async def is_applied_by_any(shards: Shards, id: bytes, group_name: str, instances: Iterable[Instance]) -> bool:
    """Return whether one of some instances has a group's part. Raises the error of one that may have it."""
    outcomes = await _ask_all(shards, id, [(instance, group_name) for instance in instances])
    if Outcome.APPLIED in outcomes:
        return True
    _raise_failure(outcomes)
    return False


def instances_of(group: Shard) -> list[Instance]:
    return [Instance.of(group, node) for node in database_topology.instances(group.topology)]


async def _ask_all(shards: Shards, id: bytes, asked: list[tuple[Instance, str]]) -> list[Outcome | PynoriError]:
    """Ask each instance for the receipt of the group whose name is given with it."""

    async def ask(instance: Instance, group_name: str) -> Outcome | PynoriError:
        try:
            return Outcome(await shards.network.send(instance, "receipt", (id, group_name)))
        except PynoriError as error:
            return ShardUnavailable(f"node {instance.node} may have a part of it ({error})")

    return await asyncio.gather(*(ask(instance, group_name) for instance, group_name in asked))


def _raise_failure(outcomes: list[Outcome | PynoriError]) -> None:
    for outcome in outcomes:
        if isinstance(outcome, PynoriError):
            raise outcome
