"""The part of `pynori copy` that carries the items over, parcel by parcel.

A target ignores the versions that its change vector counts. It therefore gets the source's vector last, and only on
instances that have received all parcels. If other instances take over in a sharded target, the copy begins again.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Final, TypeVar

import msgspec

from pynori.api.backend import Backend
from pynori.client.backend import ServerBackend
from pynori.documents.contents import CONTENT_NAME, HASH_SIZE_BYTES
from pynori.documents.transfer import CHUNK_NAME, Parcel, chunk_names, contents_of, read_parcel
from pynori.errors import Conflict, OperationFailed, OutcomeNotKnown, ShardUnavailable, Unavailable, UnknownOutcome
from pynori.runtime.scheduling import threads
from pynori.runtime.time.clock import SystemClock

Result = TypeVar("Result")

PASSES_MAX: Final = 100  # Each resharding or failover of the target costs one.
OUTAGE_MS_MAX: Final = 60_000  # for which a shard is waited for
PAUSE_MS: Final = 250


def copy_items(source: Backend, target: Backend) -> None:
    """Store all items of the source in the target, which is empty."""
    if read_parcel(target.parcel_after(0)).instances:
        _copy_to_shards(source, target)
        return
    target_id = target.database_id()
    for parcel in _read_parcels(source):
        target.put_parcel(msgspec.msgpack.encode(parcel))
        if target.database_id() != target_id:
            raise OperationFailed(f"the node of {target.location} has changed during the copy")


def _copy_to_shards(source: Backend, target: Backend) -> None:
    for _ in range(PASSES_MAX):
        instances = read_parcel(_call_shards(partial(target.parcel_after, 0))).instances
        try:
            for parcel in _read_parcels(source, announces=True):
                parcel.instances = instances
                _call_shards(partial(target.put_parcel, msgspec.msgpack.encode(parcel)))
        except Conflict:
            threads.sleep(PAUSE_MS)
        else:
            return
    raise OperationFailed(f"the shards of {target.location} have changed {PASSES_MAX} times during the copy")


def _read_parcels(source: Backend, announces: bool = False) -> Iterator[Parcel]:
    """Yield the items, the chunks that they need, and at last the vector and the numbers.

    Items come before their chunks. With `announces`, they are only announced then, and come after them.
    """
    parcel = read_parcel(source.parcel_after(0))
    source_id = parcel.source
    is_sharded = bool(parcel.position)

    def fetch(read: Callable[[], bytes]) -> Parcel:
        fetched = read_parcel(_call_shards(read) if is_sharded else read())
        if fetched.source != source_id:
            raise OperationFailed(f"the node of {source.location} has changed during the copy")
        return fetched

    while True:
        is_whole = parcel.is_last
        for part in parcel.parts if is_sharded else [parcel]:
            is_announced = announces and bool(part.contents)
            yield Parcel(part.source, part.frame, contents=part.contents, is_announcement=is_announced)
            deleted: set[bytes] = set()  # the digests of the attachments that were just deleted
            for names in chunk_names(part):
                contents = fetch(partial(source.parcel_of_chunks, b"".join(names)))
                received = {chunk[: CHUNK_NAME.size] for chunk in contents.chunks}
                deleted.update(name[:HASH_SIZE_BYTES] for name in names if name not in received)
                yield contents
            is_whole &= not deleted  # Those deletions have to come too.
            if is_announced:
                sent = (CONTENT_NAME.pack(*content) for content in contents_of(part) if content.digest not in deleted)
                yield Parcel(part.source, part.frame, contents=b"".join(sent))
        if is_whole:
            yield Parcel(source_id, is_last=True, vector=parcel.vector, numbers=parcel.numbers)
            return
        if is_sharded:
            assert isinstance(source, ServerBackend)
            parcel = fetch(partial(source.parcel_of_shards, parcel.position))
        else:
            parcel = fetch(partial(source.parcel_after, parcel.last_etag))


def _call_shards(call: Callable[[], Result]) -> Result:
    """Make a request that may be repeated, and again while a shard fails over or restarts."""
    clock = SystemClock()
    deadline_ms = clock.monotonic_ms() + OUTAGE_MS_MAX
    while True:
        try:
            return call()
        except (Unavailable, ShardUnavailable, UnknownOutcome, OutcomeNotKnown):
            if clock.monotonic_ms() > deadline_ms:
                raise
        threads.sleep(PAUSE_MS)
