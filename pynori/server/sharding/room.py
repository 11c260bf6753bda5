"""Decides whether new instances of shards fit on the nodes' disks, and where.

Each node says how many bytes copies may still take there (`DiskSpace.spare_bytes`). That leaves the databases room for
their own writes. Every resharding and every automatic move is planned against these numbers. A plan rests on
estimates, so the instance that receives a copy checks the same number for each batch (`sharding/copy_guard.py`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

import msgspec

from pynori.cluster.model import sharding
from pynori.cluster.model.sharding import Buckets, Shard
from pynori.errors import OperationFailed, PynoriError
from pynori.limits import MIB
from pynori.runtime.reporting.sizes import format_size
from pynori.server.databases.databases import Databases
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.parts.tenants.size import pages_bytes
from pynori.sharding.bucket_sizes import measure_buckets
from pynori.sharding.shards import Instance, Network, together

CALL: Final = "has room"
SIZE_CALL: Final = "shard size"
RESPONSE_S_MAX: Final = 2.0
SIZE_RESPONSE_S_MAX: Final = 30.0  # the sample reads documents that may not be in memory
EMPTY_INSTANCE_SIZE_BYTES: Final = 8 * MIB  # of its first journal and the first growth of its files
JOURNALS_SIZE_BYTES: Final = 64 * MIB  # the journals grow with the copy, until this much begins a checkpoint

# Chooses the nodes of the new group at a position. It gets the nodes that have room, the roomiest first, and the
# members of the groups that are placed already.
Choose = Callable[[int, Sequence[str], Sequence[Sequence[str]]], list[str]]


@dataclass(frozen=True, slots=True)
class NewShard:
    """A group that is to be placed."""

    size_bytes: int  # The expected size of each instance, or 0 if the group stays empty.
    copy_count: int
    nodes: Sequence[str] = ()  # The nodes that it must be on, if any.


@dataclass(frozen=True, slots=True)
class Room:
    """The space for copies on some nodes."""

    # By tag. None if the node gives no number, because it is silent or keeps its data in memory.
    spare_bytes: Mapping[str, int | None]
    silent: Collection[str] = ()

    @property
    def unfit(self) -> list[str]:
        """The nodes that are the last choice even for an empty shard."""
        return [tag for tag, spare in self.spare_bytes.items() if spare == 0 or tag in self.silent]

    def place(self, shards: Sequence[NewShard], choose: Choose) -> list[list[str]]:
        """Return the nodes of each new shard. Raise OperationFailed with the numbers if they do not fit.

        The first attempt leaves the choice among the nodes with room to `choose`, which evens out the numbers of
        shards. The second packs tightly: it puts the largest shard first, on the nodes with the most room.
        """
        placed = self._try_to_place(shards, choose, is_tight=False) or self._try_to_place(shards, choose, is_tight=True)
        if placed is None:
            raise OperationFailed(self._describe_shortage(shards))
        return placed

    def fits(self, tag: str, size_bytes: int) -> bool:
        """Return whether a node responds, and has room for an instance."""
        return tag not in self.unfit and tag in self._with_room(size_bytes, {})

    def _try_to_place(self, shards: Sequence[NewShard], choose: Choose, is_tight: bool) -> list[list[str]] | None:
        """Make one of the two attempts of `place`. Return None if a shard does not fit."""
        positions = list(range(len(shards)))
        if is_tight:
            positions.sort(key=lambda position: -shards[position].size_bytes)
        taken_bytes = dict.fromkeys(self.spare_bytes, 0)
        placed: dict[int, list[str]] = {}
        for position in positions:
            shard = shards[position]
            roomy = self._with_room(shard.size_bytes, taken_bytes)
            has_full_named_node = any(tag in taken_bytes and tag not in roomy for tag in shard.nodes)
            if len(roomy) < shard.copy_count or has_full_named_node:
                return None
            candidates = roomy[: shard.copy_count] if is_tight and not shard.nodes else roomy
            placed[position] = choose(position, candidates, list(placed.values()))
            for tag in placed[position]:
                taken_bytes[tag] += shard.size_bytes
        return [placed[position] for position in range(len(shards))]

    def _with_room(self, size_bytes: int, taken_bytes: Mapping[str, int]) -> list[str]:
        """Return the nodes with room for an instance, the roomiest first, and then those that do not tell."""
        reported = {tag: spare for tag, spare in self.spare_bytes.items() if spare is not None}
        free_bytes = {tag: spare - taken_bytes.get(tag, 0) for tag, spare in reported.items()}
        roomy = sorted((tag for tag in free_bytes if free_bytes[tag] >= size_bytes), key=lambda tag: -free_bytes[tag])
        return roomy + [tag for tag in self.spare_bytes if tag not in reported]

    def _describe_shortage(self, shards: Sequence[NewShard]) -> str:
        total_bytes = sum(shard.size_bytes * shard.copy_count for shard in shards)
        largest_bytes = max(shard.size_bytes for shard in shards)
        nodes = ", ".join(
            f"node {tag} for {format_size(spare)}" for tag, spare in self.spare_bytes.items() if spare is not None
        )
        return (
            f"the new shards do not fit. Their {sum(shard.copy_count for shard in shards)} instances need about "
            f"{format_size(total_bytes)}, and the largest {format_size(largest_bytes)}. There is room on {nodes}. "
            "Add a node, free disk space, or choose other nodes or smaller shards."
        )


# ---------------------------------------------------------------- the space of the nodes


async def serve_room(databases: Databases, name: str, group_id: str, input: Any) -> int | None:
    """Handle the call: return how many bytes copies may take on this node, or None if there is no limit."""
    return await databases.measure_spare_bytes()


async def survey(network: Network, nodes: Collection[str]) -> Room:
    """Ask some nodes for their space."""
    spare_bytes: dict[str, int | None] = dict.fromkeys(sorted(nodes))
    silent = set(nodes)

    async def ask(node: str) -> None:
        with suppress(TimeoutError, PynoriError):
            async with asyncio.timeout(RESPONSE_S_MAX):
                response = await network.send(Instance(node, "", ""), CALL, ())
            spare_bytes[node] = None if response is None else int(response)
            silent.remove(node)

    await together(ask(node) for node in sorted(nodes) if network.is_reachable(node))
    return Room(spare_bytes, silent)


# ---------------------------------------------------------------- the sizes of copies


class _Measured(msgspec.Struct, array_like=True, frozen=True):
    """What an instance says about its size."""

    size_bytes: int  # of its documents, extensions and indexes
    rows: list[tuple[int, int]]  # this and the next are the fields of `BucketSizes`
    contents: list[tuple[list[int], int]]

    def size_within(self, own: Buckets, buckets: Buckets) -> int:
        """Estimate the bytes that `buckets` take, in an instance that holds the buckets `own`.

        Attachments count with their own sizes. The rest, which includes the indexes, is divided in proportion to the
        rows.
        """
        if not sharding.difference(own, buckets):
            return self.size_bytes
        is_within = partial(sharding.contains, buckets)
        content_bytes = sum(size for holders, size in self.contents if any(map(is_within, holders)))
        all_row_bytes = sum(size for _, size in self.rows)
        if not all_row_bytes:
            return self.size_bytes * sharding.count(sharding.intersection(own, buckets)) // sharding.count(own)
        row_bytes = sum(size for bucket, size in self.rows if is_within(bucket))
        rest_bytes = max(all_row_bytes, self.size_bytes - sum(size for _, size in self.contents))
        return min(self.size_bytes, content_bytes + rest_bytes * row_bytes // all_row_bytes)


async def serve_size(databases: Databases, name: str, group_id: str, input: Any) -> _Measured:
    """Measure this node's instance of a shard, or of a database that is to be converted."""
    async with databases.loading.borrowed(name) as opened:
        return await asyncio.to_thread(_measure, opened)


def _measure(opened: OpenDatabase) -> _Measured:
    index_bytes = sum(index.disk_size_bytes() for index in opened.indexes.all())
    size_bytes = pages_bytes(opened.database.store.environment()) + index_bytes
    return _Measured(size_bytes, *measure_buckets(opened.database))


async def estimate_sizes(network: Network, sources: Sequence[Shard], parts: Sequence[Buckets]) -> list[int]:
    """Return the bytes that an instance with each set of buckets will take, once it has them from the sources.

    A source counts as empty if none of its members tells its size.
    """

    async def measure(source: Shard) -> _Measured:
        for node in filter(network.is_reachable, source.members):
            with suppress(TimeoutError, PynoriError):
                async with asyncio.timeout(SIZE_RESPONSE_S_MAX):
                    return msgspec.convert(await network.send(Instance.of(source, node), SIZE_CALL, ()), _Measured)
        return _Measured(0, [], [])

    def add_up(measurements: Sequence[_Measured]) -> list[int]:
        sizes = [0] * len(parts)
        for source, measured in zip(sources, measurements, strict=True):
            for position, buckets in enumerate(parts):
                if sharding.intersection(source.buckets, buckets):
                    sizes[position] += measured.size_within(source.buckets, buckets)
        return [EMPTY_INSTANCE_SIZE_BYTES + size + min(size, JOURNALS_SIZE_BYTES) for size in sizes]

    return await asyncio.to_thread(add_up, await together(map(measure, sources)))
