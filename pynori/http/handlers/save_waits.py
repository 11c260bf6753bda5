"""Waits, after a save is stored, until replicas or indexes have it, if the request has asked for that.

In a sharded database, the other shards that hold documents of the save wait too. A wait that fails raises
TimeoutExpired, which tells the client that the save is stored and must not be repeated.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, fields
from functools import partial
from typing import Any

from pynori.documents.database import Database
from pynori.documents.patch import PatchResult
from pynori.documents.receipts import RequestId
from pynori.documents.wire import counts_of
from pynori.errors import ShardUnavailable, TimeoutExpired, Unavailable
from pynori.http.core.request import Request, RequestListener
from pynori.http.core.stopping import StoredWaits
from pynori.limits import GIL_STEP_ITEMS
from pynori.runtime.scheduling import gil
from pynori.runtime.time.durations import timespan_ms
from pynori.server.databases.open_database import OpenDatabase
from pynori.sharding.shards import together
from pynori.text.filters import lower

WAIT_FOR_INDEXES = "waitforindexestimeout"
WAIT_FOR_REPLICAS = "waitforreplicastimeout"
MAJORITY = "majority"
WAIT_CALL = "wait for save"
BYTES_LITERAL = re.compile(r"b(['\"])(.*)\1")
WRITES_NO_ROW = ("CHECK", "RECEIPT")  # kinds of results
WRITES_ONE_ROW = ("PUT", "DELETE")


@dataclass(frozen=True, slots=True)
class Waits:
    """What a save waits for after it is stored, as the query keys of its request say."""

    opened: OpenDatabase
    stored_waits: StoredWaits
    replicas_ms: float | None  # None: it does not wait for replicas
    replica_count: int | None  # None: a majority
    needs_replicas: bool  # whether a timeout of that wait is an error
    indexes_ms: float | None
    index_names: list[str]
    needs_indexes: bool

    @classmethod
    def of(cls, request: Request) -> Waits:
        """Read the waits from the query string. Call it before writing, since it may raise InvalidArgument."""
        is_majority = request.text("numberofreplicastowaitfor") == MAJORITY
        opened = request.open_database()
        awaits_replicas = WAIT_FOR_REPLICAS in request.query
        return cls(
            opened=opened,
            stored_waits=request.listener.stored_waits,
            replicas_ms=timespan_ms(request.text(WAIT_FOR_REPLICAS)) if awaits_replicas else None,
            replica_count=None if is_majority else request.number("numberofreplicastowaitfor", 1, 1, 1_000),
            needs_replicas=request.flag("throwontimeoutinwaitforreplicas", True),
            indexes_ms=timespan_ms(request.text(WAIT_FOR_INDEXES)) if WAIT_FOR_INDEXES in request.query else None,
            index_names=[index_name(text) for text in request.texts("waitforspecificindex")],
            needs_indexes=request.flag("waitforindexthrow", True),
        )

    async def run(self, results: Sequence[Any]) -> None:
        """Wait for what was stored with these results. Raises: TimeoutExpired."""
        await self._run_stored(results, partial(self._run, results, results))

    async def run_again(self, results: Sequence[Any], id: RequestId) -> None:
        """Wait as the first request did, for a save that is repeated here or on a replica. Raises: TimeoutExpired."""
        database = self.opened.database
        is_replica = not id.is_for(database.id)
        if is_replica and not self.opened.is_strong and self.replicas_ms is not None and self.needs_replicas:
            check = partial(has_arrived_whole, database, results, id)
            if not await gil.run(len(results) > GIL_STEP_ITEMS, check):
                raise TimeoutExpired(f"the save is stored on node {id.node_tag}, but this node may lack a part of it")
        # A receipt does not name all rows of its save.
        await self._run_stored(results, partial(self._run, results, (), id.node_tag if is_replica else ""))

    async def _run_stored(self, results: Sequence[Any], wait_here: Callable[[], Awaitable[None]]) -> None:
        try:
            await self._run_on_shards(results, wait_here)
        except (Unavailable, ShardUnavailable) as error:
            # After these errors clients send the save once more, to another node.
            raise TimeoutExpired(f"the save is stored, but the wait after it failed: {error}") from error

    async def _run_on_shards(self, results: Sequence[Any], wait_here: Callable[[], Awaitable[None]]) -> None:
        """Wait here and, in a sharded database, on the other shards that hold some of the documents."""
        instance = self.opened.shard.instance
        if instance is None or self.indexes_ms is None:
            await wait_here()
            return
        shards = instance.shards
        ids = {result.id for result in results}
        # All fields but the first two, from which the other shard builds its own `Waits` (`register_calls`).
        options = [getattr(self, field.name) for field in fields(self)[2:]]

        async def wait() -> None:
            shard_map = shards.map
            # A result without an id is that of a deletion by prefix, and a script may have written anywhere.
            # A batch without commands waits for all earlier writes.
            is_anywhere = (
                not ids or "" in ids or any(isinstance(result, PatchResult) and result.writes for result in results)
            )
            concerned = {
                shard.number: shard for shard in (shard_map.shards if is_anywhere else map(shard_map.shard_of, ids))
            }
            own_shard = concerned.pop(instance.shard.number, None)
            waits = [] if own_shard is None else [wait_here()]
            await together([*waits, *(shards.call(shard, WAIT_CALL, *options) for shard in concerned.values())])

        await shards.retrying(wait)

    async def _run(self, results: Sequence[Any], rows: Sequence[Any] = (), origin: str = "") -> None:
        """Wait on this instance. `rows` are results that name all that the save has written, if that is known."""
        database = self.opened.database
        etag = database.last_etag
        if self.replicas_ms is not None and not self.opened.is_strong:  # A strong save has a majority.
            wait = self.opened.replication.wait_for_replicas(
                etag,
                self.replica_count,
                self.replicas_ms,
                throw=self.needs_replicas,
                is_unreplaced=partial(is_unreplaced, database, rows),
                origin=origin,
            )
            await self.stored_waits.run(wait, "the replicas", self.needs_replicas)
        if self.indexes_ms is None:
            return
        # The result of a patch names no collection, so after a patch the wait covers every index.
        collections = await gil.run(
            len(results) > GIL_STEP_ITEMS, lambda: {lower(getattr(result, "collection", "")) for result in results}
        )
        await self.for_indexes(etag, None if "" in collections else collections)

    async def for_all_writes(self) -> None:
        """Wait for all that this instance has stored so far, whatever its collections."""
        await self._run([None])

    async def for_indexes(self, etag: int, collections: set[str] | None) -> None:
        """Wait until the indexes of some collections, or of all for None, reach `etag`. Raises: TimeoutExpired."""
        if self.indexes_ms is not None:
            try:
                wait = self.opened.indexes.wait_for_save(etag, collections, self.index_names, self.indexes_ms / 1_000)
                await self.stored_waits.run(wait, "the indexes", self.needs_indexes)
            except TimeoutExpired:
                if self.needs_indexes:
                    raise


def register_calls(listener: RequestListener) -> None:
    """Let the shard that has taken a batch wait for the replicas and indexes of the others."""

    async def wait(opened: OpenDatabase, *options: Any) -> None:
        await Waits(opened, listener.stored_waits, *options).for_all_writes()

    listener.server.sharding.calls.register(WAIT_CALL, wait)


def index_name(text: str) -> str:
    """The name of an index. One client sends it as the text of a bytes literal, `b'name'`."""
    literal = BYTES_LITERAL.fullmatch(text)
    return text if literal is None else literal.group(2)


def is_unreplaced(database: Database, results: Sequence[Any]) -> bool:
    """Return whether the results name all rows of a save, and none of those has been replaced since."""
    if not results or len(results) > GIL_STEP_ITEMS:
        return False
    for result in results:
        if isinstance(result, PatchResult):
            result = None if result.writes else result.written
        if result is not None and result.kind in WRITES_NO_ROW:
            continue
        if result is None or result.kind not in WRITES_ONE_ROW or not result.etag:
            return False
        rows = database.heads_since(result.etag - 1, 1)
        if not rows or (rows[0].etag, rows[0].id) != (result.etag, result.id):
            return False
    return True


def has_arrived_whole(database: Database, results: Sequence[Any], id: RequestId) -> bool:
    """Return whether this replica has all of a save that was made on the instance that the request id names.

    The receipt alone does not prove that, because it may arrive before a row that has been replaced. The database's
    change vector advances only when all rows have arrived.
    """
    writes = (result.written if isinstance(result, PatchResult) else result for result in results)
    last_etag = max((written.etag for written in writes if written is not None), default=0)
    counts = counts_of(database.change_vector)
    return any(id.is_for(instance) and etag >= last_etag > 0 for instance, etag in counts.items())
