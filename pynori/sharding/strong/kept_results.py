"""Lets any member repeat the response to a batch over several shards, after the node that has run it has failed.

The client's receipt is stored with the decision, when the other parts have no results yet. So the home also stores a
*guide*, which is a receipt with its own results and the places of the others. Each of those shards keeps its own.
Their successors inherit all three kinds (`inherited_receipts.py`).
"""

from __future__ import annotations

from hashlib import sha256
from typing import Final

import msgspec
from pynori_core.documents import Batch
from pynori_core.writer import list_receipts

from pynori.cluster.model.sharding import State
from pynori.documents import receipts
from pynori.documents.database import Database
from pynori.errors import ShardUnavailable
from pynori.letters import to_lower
from pynori.sharding.inherited_receipts import find_anywhere, find_here
from pynori.sharding.parts import Split
from pynori.sharding.shards import Shards
from pynori.sharding.strong import calls

GUIDE_VERSION: Final = 1


class Guide(msgspec.Struct, array_like=True, frozen=True):
    """The outline of a guide. Its digest is the timestamp of the transaction."""

    version: int
    transaction_id: bytes
    end: int  # the position of the client's receipt in the whole batch, which may have several requests
    own: list[int]  # the positions of the home's commands
    foreign: dict[str, list[int]]  # the same by the name of each other shard
    first: bytes = b""  # If set, the guide of this name has the positions and the results instead.


def add_guides(deciding: Batch, own: Batch, split: Split, id: bytes, timestamp: int) -> None:
    """Add a guide for each receipt in the home's part. In `deciding`, that part follows one other command."""
    foreign = {shard.name: positions for shard, positions in split.foreign.values()}
    first = b""
    for own_position, name in list_receipts(own):
        end = split.own[own_position]
        if first:
            guide = Guide(GUIDE_VERSION, id, end, [], {}, first)
            count = 0
        else:
            guide = Guide(GUIDE_VERSION, id, end, split.own, foreign)
            count = len(deciding) - 1
        receipts.Receipt(_guide_name(name), timestamp, count=count, outline=msgspec.msgpack.encode(guide)).add(deciding)
        first = first or _guide_name(name)


async def complete_receipt(database: Database, shards: Shards, name: bytes, receipt: bytes) -> bytes:
    """Return a client's receipt with the results of all shards, or as it is if some are not available."""
    count, _, records = receipts.take_apart(receipt)
    stored_guide = find_here(database, _guide_name(name))
    if records or stored_guide is None:
        return receipt
    guide, own_records = _decode_guide(stored_guide)
    wanted = range(guide.end - count, guide.end)
    if guide.first and (stored_first := find_here(database, guide.first)) is not None:
        guide, own_records = _decode_guide(stored_first)
    if not own_records or guide.version != GUIDE_VERSION:
        return receipt
    by_position = dict(zip(guide.own, own_records, strict=False))
    for group_name, positions in guide.foreign.items():
        part_records = await _ask_for_results(
            shards, group_name, guide.transaction_id, receipts.digest_in(stored_guide)
        )
        if part_records is None:
            return receipt
        by_position.update(zip(positions, part_records, strict=True))
    return receipt if wanted.start < 0 else receipt + b"".join(by_position[position] for position in wanted)


def _decode_guide(stored: bytes) -> tuple[Guide, list[bytes]]:
    _, outline, own_records = receipts.take_apart(stored)
    return msgspec.msgpack.decode(outline, type=Guide), own_records


async def _ask_for_results(shards: Shards, group_name: str, id: bytes, timestamp: int) -> list[bytes] | None:
    if (group := shards.map.group(group_name)) is None or group.state is State.RETIRED:
        return part_results_in(await find_anywhere(shards, part_receipt_name(group_name, id)))
    try:
        records: list[bytes] | None = await calls.call_any_member(shards, group, calls.APPLY, id, timestamp)
    except ShardUnavailable:
        return None
    return records


def part_receipt_name(group_name: str, id: bytes) -> bytes:
    """Return the name for the results of a part. A merge may bring those of one transaction together."""
    return receipts.NEVER_EXPIRED + b"p" + sha256(id + to_lower(group_name).encode()).digest()[:15]


def part_results_in(receipt: bytes | None) -> list[bytes] | None:
    """Return the records of a part's results, without those of the notes around it."""
    if receipt is None:
        return None
    _, _, records = receipts.take_apart(receipt)
    return records[1:-1] or None


def _guide_name(receipt_name: bytes) -> bytes:
    return receipts.NEVER_EXPIRED + b"g" + sha256(receipt_name).digest()[:15]
