"""The calls with which an import into a sharded database reads rows from other shards, and stores versions in them.

An ordinary batch cannot carry revisions or versions in conflict to another shard, because in a batch they look like
replicated data. They are sent as encoded items instead (`export/frames.py`).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final, Protocol

import msgspec
from pynori_core.documents import DocumentSnapshot

from pynori.documents.contents import Content
from pynori.errors import InvalidArgument

READS: Final = ("newest", "extension", "extensions", "revision")  # the methods of a snapshot that a shard runs
OVERWRITTEN_OWNER: Final = "overwritten owner"  # the read that is `export.differences.overwritten_owner`
OTHER_ENTRIES: Final = "other entries"  # the read that is `export.differences.owner_of_other_entries`


class ForeignRow(msgspec.Struct, array_like=True, frozen=True):
    """A row of another shard, with those attributes of a `StreamItem` that imports use."""

    kind: str
    id: str
    change_vector: str
    collection: str
    etag: int
    item_flags: int
    name: bytes
    body: bytes
    deleted: bool


class ShardImports(Protocol):
    """The calls that an import makes on the shards. Belongs to the event loop."""

    async def read_rows(
        self, id: str | None, read: str, arguments: Sequence[Any], options: Mapping[str, Any]
    ) -> list[ForeignRow]:
        """Run one of READS on the shard that holds an id or, for None, on all shards."""

    async def store_items(self, items: Sequence[bytes], contents: Sequence[Content]) -> None:
        """Store each item in its shard. `contents` are those that the items name, and this instance has them."""

    async def copy_contents(self, contents: Sequence[Content]) -> None:
        """Copy those of some contents to this instance that another shard has."""

    async def count_documents(self) -> int:
        """Return the number of documents in all shards."""


def read_rows(
    snapshot: DocumentSnapshot, read: str, arguments: Sequence[Any], options: Mapping[str, Any]
) -> list[ForeignRow]:
    """Return what `ShardImports.read_rows` gives another shard."""
    from pynori.documents.export import differences  # It uses modules that use this one.

    if read == OVERWRITTEN_OWNER:
        result = differences.overwritten_owner(snapshot, *arguments)
    elif read == OTHER_ENTRIES:
        result = differences.owner_of_other_entries(snapshot, *arguments)
    elif read in READS:
        result = getattr(snapshot, read)(*arguments, **options)
    else:
        raise InvalidArgument(f"a read of rows must be one of {', '.join(READS)}, got '{read[:40]}'")
    items = result if isinstance(result, list) else [result]
    return [
        ForeignRow(*(getattr(item, name) for name in ForeignRow.__struct_fields__))
        for item in items
        if item is not None
    ]
