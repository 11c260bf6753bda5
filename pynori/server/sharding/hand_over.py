"""What an instance does when a shard's documents are handed over to other instances.

Most functions here handle calls from other nodes. They serve two procedures:

- In a resharding, the leader polls `report` on the old groups (the *sources*) and the new ones (the *targets*). Before
  the switch, `adopt_vector` and `take_over` prepare the targets to serve.
- After the switch, the sources are *retired*. `release_if_done` has such an instance deleted once the shards that
  replaced it, its *successors*, have all of its writes.

A *fence* is the state just before the switch, in which a source holds new requests back.
"""

from __future__ import annotations

import asyncio
from contextlib import closing, suppress
from functools import partial
from itertools import starmap

from pynori_core.documents import EMPTY_FRAME, add_frame

from pynori.cluster.model.sharding import ORIGINAL, ShardMap, State
from pynori.cluster.state import ClusterState
from pynori.documents.export.numbers import numbers_in
from pynori.errors import OperationFailed, PynoriError, WrongShard, with_our_errors
from pynori.indexes.shard_loads import RULE
from pynori.runtime.system.host import disk_usage
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.parts.sharding.feeds import feeds
from pynori.server.parts.tenants.size import pages_bytes
from pynori.server.sharding.isolation import instance_of
from pynori.sharding.resharding import Report

HEADS_PER_STEP = 2_000
LOOK_S = 0.005


async def report(opened: OpenDatabase) -> Report:
    """Return the state of an instance, by which the leader decides the next step of a resharding.

    If the instance is to be fenced, that is done first, so that the report includes its last writes.
    """
    database = opened.database
    is_ready = opened.shard.instance is not None and not (opened.shard.has_old_batches or opened.mode.is_switching)
    fence = await instance_of(opened).agree_on_fence(partial(_prepare_fence, opened)) if is_ready else None
    links = [link for link in opened.replication.outgoing if link.destination.successor]
    failures = {link.destination.name: link.failure or link.lasting_failure for link in links}
    vector = database.change_vector  # before the etag, so that it counts nothing beyond that
    return Report(
        instance_id=database.id,
        fence=fence,
        vector=vector,
        last_etag=database.last_etag,
        fed={link.destination.name: link.accepted for link in links if link.confirmed_at is not None},
        is_throttled=any(link.is_throttled and link.accepted < database.last_etag for link in links),
        feed_failures={name: failure for name, failure in failures.items() if failure},
        index_failures={index.name: why for index in opened.indexes.all() if (why := index.failure)},
        document_count=database.document_count(),
        size_bytes=database.size_bytes(),
        used_bytes=pages_bytes(database.store.environment()),
        free_bytes=None if database.directory is None else disk_usage(database.directory).free,
        has_all_documents=opened.holds.has_all_documents,
    )


async def _prepare_fence(opened: OpenDatabase, raft_index: int) -> None:
    if opened.strong is None:  # An unsharded database may have accepted cluster-wide transactions before its division.
        await opened.transactions.catch_up()
    else:  # A member that passes a barrier then knows that it must not serve.
        await opened.strong.member.publish_record(raft_index)


async def store_commits(opened: OpenDatabase) -> None:
    """Return when the files of a shard have all that was agreed before the call."""
    await instance_of(opened).notes.catch_up()


async def finish_requests(opened: OpenDatabase) -> None:
    """Return when an instance that gets no new requests has finished those that it has."""
    shard = opened.shard
    while shard.request_count or (shard.instance is not None and shard.instance.is_writing):
        await asyncio.sleep(LOOK_S)
    with suppress(PynoriError):  # it takes no writes then
        await opened.database.finish_writes()  # a plain save is not counted as a request


async def index_output(opened: OpenDatabase) -> list[str]:
    """Return the collections with documents that an index has written. Those are never replicated."""
    database = opened.database
    last_etag = database.last_etag
    collections: set[str] = set()
    etag = 0
    while etag < last_etag and (heads := await asyncio.to_thread(database.heads_since, etag, HEADS_PER_STEP)):
        collections.update(head.collection for head in heads if "FromIndex" in head.flags and not head.deleted)
        etag = heads[-1].etag
    return sorted(collections)


async def publish_numbers(opened: OpenDatabase) -> None:
    """Write HiLo documents for the numbers that a folder has generated. No replication link carries its positions."""
    with closing(opened.database.snapshot()) as snapshot:
        numbers = numbers_in(snapshot, "")
    await asyncio.gather(*starmap(opened.database.skip_hilo, numbers.items()))


async def adopt_vector(opened: OpenDatabase, vector: str) -> None:
    """Merge `vector` into the change vector of a target's instance, as if it had received all that it covers."""
    database = opened.database
    instance = opened.shard.instance
    if instance is None or instance.shard.state is not State.FILLING:
        raise OperationFailed(f"'{opened.name}' is not being filled")
    if database.read_barrier is not None:
        await database.read_barrier()
    opened.shard.filled_etag = database.last_etag
    if vector:
        batch = database.batch()
        with_our_errors(add_frame)(batch, EMPTY_FRAME, vector)
        await database.apply_batch(batch)


async def take_over(opened: OpenDatabase, vector: str, wait_s: float) -> None:
    """Adopt a change vector in the first instance of a target, and wait for its indexes. Raises TimeoutExpired."""
    await adopt_vector(opened, vector)
    await opened.indexes.reconcile()
    await opened.indexes.wait_for_save(opened.database.last_etag, None, (), wait_s)
    instance = instance_of(opened)
    if vector and any(source.number == ORIGINAL for source in instance.shards.map.sources):
        _refuse_loads_across_buckets(opened)


def _refuse_loads_across_buckets(opened: OpenDatabase) -> None:
    """Raise WrongShard if documents that were written during a conversion would drop out of an index."""
    for index in opened.indexes.all():
        for error in index.errors:
            if RULE in error.error:
                raise WrongShard(f"the index '{index.name}' would lose a document: {error.error}")


async def release_if_done(opened: OpenDatabase, shard_map: ShardMap, state: ClusterState) -> None:
    """Have the cluster delete a retired instance, if nobody uses it and its successors have all of its writes.

    Otherwise do nothing. The service calls this repeatedly.
    """
    await opened.transactions.catch_up()
    database = opened.database
    vector = database.change_vector
    is_in_use = opened.shard.request_count or opened.operations.running() or database.statistics().readers
    if is_in_use or not opened.shard.is_settled or database.queue_count():
        return
    accepted_etags = {link.destination: link.accepted for link in opened.replication.outgoing if link.confirmed_at}
    destinations = feeds(shard_map, opened.name, state.node_tag, state.node_urls(state.url))
    if shard_map.lost or any(accepted_etags.get(destination, -1) < database.last_etag for destination in destinations):
        return
    fields = {"name": opened.name, "group": opened.group_id, "node": state.node_tag, "instance_id": database.id}
    # A strong follower may still apply commits, but the successors have had all of those since the switch.
    await state.sharded.propose("release", **fields, covered=vector if opened.strong is None else None)
