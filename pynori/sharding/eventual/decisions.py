"""How an instance learns whether a batch over several shards was committed, when nobody has told it.

Such an instance holds a *part* of the batch, which is the commands for its shard, and is *in doubt* (`held_parts.py`).
It first asks the batch's coordinator, which has made the decision (`commit.py`).

If the coordinator cannot tell, the instance looks for a *receipt*. Each shard stores one in the commit that writes its
part, and replication carries the two together. Nobody writes a part before the decision, so a receipt on any instance
proves that the batch was committed. A receipt also has the batch's timestamp, so whoever learns of the commit can write
its own part with that timestamp. Receipts expire after ten minutes, so a standby that has to wait longer records the
commit in its own note.

If the coordinator is lost for good and no instance has a receipt, the batch is *given up*. This differs from an abort
in one way: the lost node may have sent a part to the target of a resharding, which gets no receipts.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from contextlib import closing
from enum import StrEnum
from typing import Final, NamedTuple

import msgspec
from pynori_core.documents import Batch

from pynori.cluster.model.sharding import Shard
from pynori.documents import receipts
from pynori.documents.database import Database
from pynori.errors import PynoriError, ShardUnavailable
from pynori.letters import to_lower
from pynori.sharding.shards import Instance, Shards

FORMAT_VERSION: Final = 1  # of the notes


class Outcome(StrEnum):
    """What an instance knows about a transaction."""

    COMMITTED = "committed"
    ABORTED = "aborted"
    GIVEN_UP = "given up"  # The coordinator is lost, and nobody has a receipt. It is never sent.
    PENDING = "pending"
    APPLIED = "applied"  # The instance has the receipt of its shard's part.
    UNKNOWN = "unknown"


PROOFS: Final = (Outcome.COMMITTED, Outcome.APPLIED)


class PartState(msgspec.Struct, array_like=True, frozen=True):
    """What an instance knows about its shard's part of a transaction."""

    # PENDING: the instance has yet to write the part or drop it. COMMITTED: its copy of the part records the commit.
    outcome: Outcome
    instance_id: str
    vector: str
    timestamp: int = 0  # of the batch, if it knows that the batch is committed


class Verdict(NamedTuple):
    """What has become of a transaction."""

    outcome: Outcome
    timestamp: int = 0  # of a committed batch, in ticks. 0 if its stored decision has none.


class Transaction(msgspec.Struct, array_like=True, frozen=True):
    """A batch over several shards, as each of them knows it."""

    id: bytes
    coordinator: Instance
    coordinator_id: str  # The coordinator's instance id, which changes if it loses its files.
    groups: list[str]  # the lower-case names of all shards that take part, including the coordinator's
    wants_timestamp: bool = False  # A field of the stored format. Participants propose a timestamp in any case.


def add_receipt(batch: Batch, id: bytes, timestamp: int) -> None:
    """Append the command that stores the receipt of a part. All shards use one name, as receipts stay in a group."""
    receipts.Receipt(receipts.NEVER_EXPIRED + id, digest=timestamp).add_without_results(batch)


def has_receipt(database: Database, id: bytes) -> bool:
    """Return whether an instance has the receipt of its shard's part, and therefore the part."""
    return receipt_timestamp(database, id) is not None


def receipt_timestamp(database: Database, id: bytes) -> int | None:
    """Return the timestamp in the receipt of an instance's part, or None if it has no receipt."""
    with closing(database.snapshot()) as snapshot:
        receipt = receipts.find(snapshot, receipts.NEVER_EXPIRED + id)
    return None if receipt is None else receipts.digest_in(receipt)


async def find_decision(shards: Shards, transaction: Transaction) -> Verdict:
    """Find out what has become of a transaction: COMMITTED, ABORTED, GIVEN_UP or PENDING.

    The coordinator is asked first, and then all instances of the shards that take part. If nothing proves a commit and
    an instance that might know does not respond, its error is raised.
    """
    coordinator = shards.present(transaction.coordinator)
    failure = None
    try:
        outcome = await shards.network.send(coordinator, "decision", (transaction.id, transaction.coordinator_id))
        if outcome == Outcome.COMMITTED:
            state = await ask_part_state(shards, transaction.id, coordinator)
            return Verdict(Outcome.COMMITTED, state.timestamp)
        if outcome != Outcome.UNKNOWN:
            return Verdict(Outcome(outcome))
    except PynoriError as error:
        if not await shards.is_gone(coordinator):
            failure = error
    groups = [group for group in shards.map.groups if to_lower(group.name) in transaction.groups]
    instances = [instance for group in groups for instance in instances_of(group) if instance != coordinator]
    states = await ask_part_states(shards, transaction.id, instances)
    if proofs := [state for state in states if isinstance(state, PartState) and state.outcome in PROOFS]:
        return Verdict(Outcome.COMMITTED, max(proof.timestamp for proof in proofs))
    raise_failure([failure, *states])
    return Verdict(Outcome.GIVEN_UP)


def raise_failure(results: Iterable[object]) -> None:
    """Raise the first of some results that is an error."""
    for result in results:
        if isinstance(result, PynoriError):
            raise result


def instances_of(group: Shard) -> list[Instance]:
    return [Instance.of(group, node) for node in group.topology.instances]


async def ask_part_state(shards: Shards, id: bytes, instance: Instance) -> PartState:
    """Ask an instance about its shard's part of a transaction."""
    return msgspec.convert(await shards.network.send(instance, "part state", (id,)), PartState)


async def ask_part_states(shards: Shards, id: bytes, instances: Iterable[Instance]) -> list[PartState | PynoriError]:
    """Ask some instances at once. The result has an error for each that does not respond."""

    async def ask(instance: Instance) -> PartState | PynoriError:
        try:
            return await ask_part_state(shards, id, instance)
        except PynoriError as error:
            return ShardUnavailable(f"node {instance.node} may have a part of it ({error})")

    return await asyncio.gather(*map(ask, instances))
