"""Restores the backup of a sharded database into one store, for a folder.

Each shard numbers its rows by itself, so they cannot keep their etags. A shard is restored into a store of its own, and
its items then go to the target as replication would send them, with their change vectors and times.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import closing
from functools import reduce
from pathlib import Path

from pynori_core.documents import (
    EMPTY_FRAME,
    Batch,
    DocumentSnapshot,
    DocumentStore,
    add_frame,
    merge_vectors,
    outgoing,
)
from pynori_core.writer import DocumentWriter

from pynori import limits
from pynori.backup.files import Summary
from pynori.backup.order import RestoreOrder
from pynori.backup.parts import files_of_part
from pynori.backup.restoring import Restoration
from pynori.documents.contents import CHUNK_NUMBER, CONTENT_NAME, Content, read_chunk
from pynori.documents.horizons import positions_under
from pynori.documents.kinds import Kind
from pynori.documents.numbers import POSITION_PREFIX
from pynori.embed.store import make_store


def merge_shards(order: RestoreOrder, manifest: Summary, target: DocumentStore, scratch: Path) -> None:
    """Store the items of all parts of a manifest in `target`. `scratch` is a free path for one shard at a time."""
    vectors: list[str] = []
    numbers: dict[str, int] = {}  # the highest of each HiLo tag
    with closing(DocumentWriter(target)) as writer:
        for part in manifest.parts:
            restoration = Restoration(order, files_of_part(order.backups, manifest, part), is_part=True)
            with closing(make_store(scratch, restoration.key)) as shard:
                restoration.fill(shard, None)
                for batch in _batches_of(shard):
                    writer.execute_frame(batch)
                vectors.append(shard.change_vector)
                with DocumentSnapshot(shard) as snapshot:
                    for tag, number in positions_under(snapshot, POSITION_PREFIX):
                        numbers[tag] = max(number, numbers.get(tag, 0))
            shutil.rmtree(scratch)
        # The vector comes last, because a store ignores the versions that its vector counts.
        batch = Batch()
        for tag, number in numbers.items():
            batch.set_position(POSITION_PREFIX + tag, number)
        add_frame(batch, EMPTY_FRAME, reduce(merge_vectors, vectors))
        writer.execute_frame(batch)


def _batches_of(shard: DocumentStore) -> Iterator[Batch]:
    """Yield the items of a store. The contents of attachments come after the items that keep them alive."""
    etag = 0
    while True:
        found = outgoing(shard, etag, "", limits.REPLICATION_BATCH_ITEMS_MAX, limits.REPLICATION_BATCH_SIZE_BYTES_MAX)
        batch = Batch()
        add_frame(batch, found.frame or EMPTY_FRAME, "")
        yield batch
        yield from _contents_of(shard, found.contents)
        if found.ended:
            return
        etag = found.last_etag


def _contents_of(shard: DocumentStore, names: bytes) -> Iterator[Batch]:
    batch = Batch()
    with DocumentSnapshot(shard) as snapshot:
        for content in map(Content._make, dict.fromkeys(CONTENT_NAME.iter_unpack(names))):
            for number in range(content.chunk_count):
                chunk = content.digest + CHUNK_NUMBER.pack(number) + read_chunk(snapshot, content, number)
                batch.extend(Kind.CONTENT, content.digest.hex(), chunk)
                if batch.size_bytes >= limits.UPLOAD_STEP_SIZE_BYTES:
                    yield batch
                    batch = Batch()
    if len(batch):
        yield batch
