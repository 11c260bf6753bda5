"""Splits a batch into one part for each shard, and joins the results of the parts.

A *part* is the commands of a batch that belong to one shard. The engine's `command_buckets` gives the bucket of each
command, and the shard map gives the shard that owns the bucket. `Split` records which positions of the batch go to
which shard. `Part` holds those commands in the form in which they are sent to another node.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec
from pynori_core.documents import (
    Batch,
    CommandResult,
    bodies_size,
    command_buckets,
    export_commands,
    extension_payloads,
    import_commands,
    key_of,
    place_results,
    positions_by_shard,
    select_commands,
)
from pynori_core.writer import copy_batch

from pynori import limits
from pynori.cluster.model.sharding import BUCKET_COUNT, Shard, ShardMap
from pynori.documents import attachments
from pynori.documents.contents import Content
from pynori.documents.kinds import Kind
from pynori.documents.series import commands as series_commands
from pynori.errors import DuplicateValue, PartLocked, ShardMoved, UnclaimedValues, with_our_errors
from pynori.runtime.system.rand import Rand

# What `command_buckets` gives for a command without a bucket. A LOCAL command stays on this instance, ANY_SHARD is a
# new document whose id has yet to be generated, and ALL_SHARDS is a command such as a deletion by prefix.
LOCAL, ANY_SHARD, ALL_SHARDS = -1, -2, -3
# Up to this many new documents without an id go to the shard of another document of their batch, which may save a
# two-phase commit. More of them go to a random shard, or a bulk insert would put all of its documents into one.
JOINING_IDS_MAX: Final = 64
_NO_SHARD: Final = -2  # stands for the number of an instance that serves no buckets


class Part(msgspec.Struct, array_like=True, frozen=True):
    """The commands of a batch for one shard. PROTOCOL.md has their form."""

    commands: list[Any]
    grows: bool  # Whether the commands need disk space, and are therefore refused while the disk is full.

    @classmethod
    @with_our_errors
    def of(cls, batch: Batch, positions: list[int]) -> Part:
        selected = select_commands(batch, positions)
        return cls(export_commands(selected), selected.grows)

    @classmethod
    def of_documents(cls, batch: Batch) -> Part:
        """Return the commands of a batch without those that stay on their instance, such as positions and receipts."""
        return cls.of(batch, [position for position, bucket in enumerate(command_buckets(batch)) if bucket != LOCAL])

    @with_our_errors
    def batch(self, may_be_refused: bool = True) -> Batch:
        """Return a new batch of these commands.

        If `may_be_refused` is false, the batch is written even if the disk is full or a size limit is reached.
        """
        return import_commands(self.commands, self.grows and may_be_refused)

    @property
    def is_large(self) -> bool:
        """Whether work on its commands belongs in a thread."""
        return len(self.commands) > limits.GIL_STEP_ITEMS or self.size_bytes > limits.LOOP_BODY_SIZE_BYTES_MAX

    @property
    def size_bytes(self) -> int:
        """The size of its commands' bodies."""
        return bodies_size(self.commands)

    def contents(self) -> list[Content]:
        """Return the contents of attachments that have to be stored before the commands run."""
        contents = map(attachments.stored_content, self._payloads(Kind.ATTACHMENT))
        return [content for content in contents if content is not None]

    def source_keys(self) -> list[bytes]:
        """Return the keys of the documents from which the commands copy attachments or time series."""
        ids = [id for payload in self._payloads(Kind.ATTACHMENT) for id in attachments.source_ids(payload)]
        ids += [id for payload in self._payloads(Kind.SERIES) for id in series_commands.source_ids(payload)]
        return [key_of(id) for id in ids]

    def _payloads(self, kind: Kind) -> list[bytes]:
        return extension_payloads(self.commands, kind)


class Split:
    """The positions of a batch's commands: those that this instance executes, and those of each other shard."""

    __slots__ = ("count", "foreign", "has_own_documents", "own")

    def __init__(self, batch: Batch, shard_map: ShardMap, own_group_id: str, rand: Rand, is_own: bool = False) -> None:
        """Assign each command to its shard. Raises ShardUnavailable if one belongs to a shard that is lost.

        `is_own` says that the batch has been routed to this instance already, together with its new ids.
        """
        buckets = command_buckets(batch)
        self.count = len(buckets)
        new_ids_bucket = _bucket_for_new_ids(buckets, rand) if ANY_SHARD in buckets and not is_own else 0
        shards = {shard.number: shard for shard in shard_map.shards}
        own_number = next((shard.number for shard in shard_map.shards if shard.group_id == own_group_id), _NO_SHARD)
        starts = [0] if is_own else shard_map.starts
        owners: list[int | None] = [own_number] if is_own else shard_map.owner_numbers
        positions = positions_by_shard(buckets, starts, owners, own_number, new_ids_bucket)
        if None in positions:
            raise shard_map.loss_error()
        self.own = positions.pop(own_number, [])
        self.has_own_documents = len(self.own) > buckets.count(LOCAL)
        # The other shards with their positions, by their numbers.
        self.foreign: dict[int, tuple[Shard, list[int]]] = {
            number: (shards[number], positions[number]) for number in positions
        }

    def joined(self, own: Sequence[CommandResult], foreign: Mapping[int, Sequence[bytes]]) -> list[CommandResult]:
        """Return the results in the order of the batch. `foreign` has the records of each shard's results."""
        results: list[Any] = [None] * self.count
        place_results(results, self.own, own[: len(self.own)])
        for number, (_, positions) in self.foreign.items():
            place_results(results, positions, foreign[number])
        return results


def has_many_new_ids(batch: Batch) -> bool:
    return len(batch) > JOINING_IDS_MAX and command_buckets(batch).count(ANY_SHARD) > JOINING_IDS_MAX


def _bucket_for_new_ids(buckets: list[int], rand: Rand) -> int:
    """Return the bucket for the documents whose ids have yet to be generated. See JOINING_IDS_MAX."""
    first_bucket = next((bucket for bucket in buckets if bucket >= 0), None)
    if first_bucket is None or buckets.count(ANY_SHARD) > JOINING_IDS_MAX:
        return random_bucket(rand)
    return first_bucket


def random_bucket(rand: Rand) -> int:
    return int.from_bytes(rand.random_bytes(4), "little") % BUCKET_COUNT


def records_of(results: Sequence[CommandResult]) -> list[bytes]:
    """Return results as they go to another node."""
    return [result.record_bytes for result in results]


@with_our_errors
def split_batch(batch: Batch, split: Split) -> tuple[Batch, dict[int, Part]]:
    """Return the batch of this instance's commands, and the parts of the other shards by their numbers."""
    parts = {number: Part.of(batch, positions) for number, (_, positions) in split.foreign.items()}
    if not parts:  # A receipt would keep the results of the coordinator's notes too. That of a part keeps none.
        batch = copy_batch(batch)
        batch.check("left out", "")
    return select_commands(batch, split.own), parts


def raise_first(errors: Sequence[BaseException]) -> None:
    """Raise the first error, preferring one that a second attempt would meet again."""
    if errors:
        raise min(errors, key=_rank_of)


def _rank_of(error: BaseException) -> tuple[bool, ...]:
    """As in a single writer, unique values count after other conditions."""
    later_kinds = (PartLocked | ShardMoved, UnclaimedValues, DuplicateValue)
    return tuple(isinstance(error, kind) for kind in later_kinds)
