"""Finds the change vector that lets the deletions of a cluster-wide session replace versions that have yet to arrive.

**Invariant:** on every instance, the tombstone of such a deletion covers the database vector of the checking instance.
An instance that lags then ignores the versions that this vector counts. It would otherwise take them for concurrent
writes, and keep a conflict. One vector serves all documents of a transaction. It counts only writes from before the
transaction, which takes precedence over them wherever it finds them.

The proposer asks for a vector only if a deleted document has no guard. The deletion of one with a guard wins by rule
R11 of replication, on each instance that has some version of it. If the instances made that choice by what they have
stored, their tombstones would differ.

If the session has loaded a version that the vector lacks, the vectors of other instances are merged into it. The
client's own change vector never is, because nothing proves it.

A version that is left uncovered may cause a conflict, and is not lost. That happens if no instance that counts it
responds, if it has an entry that no database vector has, or if the tombstone has no room for the vector.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import closing
from functools import partial
from typing import Final

from pynori_core.base import EngineError
from pynori_core.documents import merge_vectors

from pynori import limits
from pynori.cluster.model.compare_exchange import without_transactions
from pynori.cluster.state import ClusterState
from pynori.documents.database import Database
from pynori.documents.wire import counts_of, covers, greatest_counts
from pynori.errors import PynoriError
from pynori.replication.outgoing import Destination, ask_position
from pynori.runtime.scheduling import gil

_ROW_VECTOR_ENTRIES_MAX: Final = 254


async def find_tombstone_vector(database: Database, state: ClusterState, loaded_vectors: Sequence[str]) -> str:
    """Return the vector that a session's tombstones must cover, or "" if they need none.

    `loaded_vectors` has the change vector with which the client has read each document that it deletes.
    """
    topology = state.records.topology(database.name)
    other_tags = set(topology.instances) - {state.node_tag}
    if not loaded_vectors or not other_tags:
        return ""
    is_long = sum(map(len, loaded_vectors)) > limits.STATE_LOOP_SIZE_BYTES_MAX
    loaded = await gil.run(is_long, partial(greatest_counts, map(without_transactions, loaded_vectors)))
    vector = database.change_vector
    if covers(counts_of(vector), loaded):
        return vector
    ask = partial(_ask_vector, database, state, topology.group_id)
    questions = [asyncio.create_task(ask(tag)) for tag in sorted(other_tags - set(state.away()))]
    try:
        for response in asyncio.as_completed(questions):
            vector = merge_vectors(vector, await response)
            if covers(counts_of(vector), loaded):
                break
    finally:
        for question in questions:
            question.cancel()
    return vector


async def _ask_vector(database: Database, state: ClusterState, group_id: str, tag: str) -> str:
    """Return the change vector of the instance on another node, or "" if it does not respond."""
    destination = Destination(tag, database.name, (state.node_urls("").get(tag, ""),))
    hello = {"node": state.node_tag, "group": group_id, "source": database.id}
    try:
        async with asyncio.timeout(limits.POSITION_ASK_MS / 1_000):
            return (await ask_position(database, destination, hello, state.tls)).vector
    except (PynoriError, EngineError, TimeoutError):
        return ""


def fits_in_tombstone(database: Database, id: str, vectors: Sequence[str]) -> bool:
    """Return whether the tombstone of an id has room for these vectors and the stored ones. Any thread may ask."""
    with closing(database.snapshot()) as snapshot:
        newest = snapshot.newest(id)
    stored_vectors = [] if newest is None else [newest.change_vector]
    if database.conflict_count:
        stored_vectors += [version.change_vector for version in database.conflicts(id)]
    return len(greatest_counts([*vectors, *stored_vectors])) <= _ROW_VECTOR_ENTRIES_MAX
