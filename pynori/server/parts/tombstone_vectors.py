"""Finds the change vector that lets the deletions of a cluster-wide session replace versions that have yet to arrive.

**Invariant:** on every instance, the tombstone of such a deletion covers what the checking instance had of the
document, and the version that the session has loaded. An instance that lags then ignores them when they arrive. It
would otherwise take them for concurrent writes, and keep a conflict.

The vector is that of whole databases, so one serves all documents of a transaction. It counts only writes from before
the transaction, which takes precedence over them wherever it finds them.

A client's change vector never goes into a tombstone, because nothing proves it. It only shows that the other instances
must be asked for theirs. If none that has the loaded version responds, that version may still cause a conflict.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import partial, reduce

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


async def find_tombstone_vector(database: Database, state: ClusterState, loaded_vectors: Sequence[str]) -> str:
    """Return the vector that a session's tombstones must cover, or "" if they need none.

    `loaded_vectors` has the change vector with which the client has read each document that it deletes.
    """
    topology = state.records.topology(database.name)
    other_tags = set(topology.instances) - {state.node_tag}
    if not loaded_vectors or not other_tags:
        return ""
    is_long = len(loaded_vectors) > limits.GIL_STEP_ITEMS
    loaded = await gil.run(is_long, partial(greatest_counts, map(without_transactions, loaded_vectors)))
    vector = database.change_vector
    if covers(counts_of(vector), loaded):
        return vector
    ask = partial(_ask_vector, database, state, topology.group_id)
    other_vectors = await asyncio.gather(*map(ask, sorted(other_tags - set(state.away()))))
    return reduce(merge_vectors, other_vectors, vector)


async def _ask_vector(database: Database, state: ClusterState, group_id: str, tag: str) -> str:
    """Return the change vector of the instance on another node, or "" if it does not respond."""
    destination = Destination(tag, database.name, (state.node_urls("").get(tag, ""),))
    hello = {"node": state.node_tag, "group": group_id, "source": database.id}
    try:
        async with asyncio.timeout(limits.NODE_QUESTION_MS / 1_000):
            return (await ask_position(database, destination, hello, state.tls)).vector
    except (PynoriError, EngineError, TimeoutError):
        return ""
