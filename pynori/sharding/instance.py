"""Connects one instance of a shard to the other shards: it sends each write where it belongs, and reads from them.

Any instance can thus serve a request for the whole database. `Database.submit` hands `ShardInstance` the batches that
cannot go straight to the writer, so batches, bulk inserts, imports and patches need no code of their own for shards. A
batch for one other shard is forwarded. A batch for several is split into *parts*, one for each shard, and written by a
two-phase commit, which `strong/` adds. The `serve_` methods respond to the calls of other shards.

`ShardInstance` also decides whether the instance may serve at all (`admit`). One reason why it may not is a *fence*:
just before a resharding replaces a shard, the shard holds requests back, so that its successors can get its last
writes. A write that meets a fence waits, and then goes to the shards that have replaced this one.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractAsyncContextManager, closing, suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, Protocol, TypeVar

import msgspec
from pynori_core.documents import Applied, Batch, CommandResult, DocumentSnapshot, id_bucket, stays_within

from pynori import limits
from pynori.cluster.model.sharding import Buckets, Shard, ShardMap, State, bitmap
from pynori.documents.contents import Content, read_chunk
from pynori.documents.database import Database
from pynori.documents.locks import Lock
from pynori.documents.number_search import OneShard
from pynori.documents.numbers import has_prefix, last_taken
from pynori.documents.other_shards import Fetched, Holds, read_for_neighbour
from pynori.documents.script_extensions import SHARD_ANSWERS, answer
from pynori.errors import DatabaseClosed, DatabaseNotRelevant, PynoriError, ShardMoved, UnknownOutcome, with_our_errors
from pynori.letters import to_lower
from pynori.runtime.net.calls import Streamed
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.scheduling import gil
from pynori.runtime.system.rand import Rand
from pynori.sharding import departures, inherited_receipts
from pynori.sharding.contents import copy_contents
from pynori.sharding.copy_guard import CopyGuard
from pynori.sharding.cuts import Pause
from pynori.sharding.imports import Imports
from pynori.sharding.parts import Part, Split, has_many_new_ids, records_of
from pynori.sharding.shards import Instance, Shards, together
from pynori.sharding.surveys import Confirm, PendingBatch

Result = TypeVar("Result")

# The result of a fetch ends once it exceeds this size, and the caller then asks for the rest.
FETCH_SIZE_BYTES: Final = 8 * limits.MIB
FETCH_IDS_MAX: Final = 1_024
READERS_MAX: Final = 4
CLOSE_S_MAX: Final = 5.0  # for which the running batches may finish when the database closes
LOOK_S: Final = 0.25  # between two looks at the batches that a failure has interrupted
COORDINATE_CALL: Final = "coordinate"
FETCH_MOMENT_CALL: Final = "fetch from moment"
ASK_MOMENT_CALL: Final = "question at moment"


class Replaced(Exception):
    """A batch has commands for this very instance, such as a receipt, which can no longer be written with the rest."""


class ShardInstance(ABC):
    """The `Neighbours` of a shard's database, and what the other shards call on it. Belongs to its event loop."""

    def __init__(self, database: Database, shard: Shard, shards: Shards, rand: Rand, copy_guard: CopyGuard) -> None:
        self.shards = shards
        self.shard = shard
        self.is_leaving = False  # the instance is being removed from its group, and takes no new batches
        self._database = database
        self._rand = rand
        self._copy_guard = copy_guard
        self._loop = asyncio.get_running_loop()
        self._own = Instance.of(shard, shards.network.node_tag)
        # The threads of the shared pool may all be waiting for fetches, so these cannot run there.
        self._readers = ThreadPoolExecutor(READERS_MAX, "pynori-shard-fetch")
        self._locks = database.locks
        self._departures = departures.Departures(database, shards)
        self._receipts = inherited_receipts.InheritedReceipts(database, shards)
        self.imports = Imports(database, self._own, shards, lambda batch: self._write_here(batch, False))
        self._buckets = bitmap(shard.buckets) if shard.buckets else None  # of the ids that are read and written here
        self._is_fenced = False
        self.unfinished_upgrade = ""  # why it may lack a part of a stored batch, and so must not serve
        self._work: set[asyncio.Task[Any]] = set()
        self._served_write_count = 0  # of the parts that other shards have sent, and that are not written yet
        self._awaits_log = shard.awaits_log
        self._is_sharded = True
        self._is_closed = False

    # ---- the state of the group

    def follow(self, shard: Shard, since: int) -> None:
        """Adopt the shard's present state. `since` is the raft index of that state."""
        self.shard = shard
        self._awaits_log = shard.awaits_log
        self._copy_guard.follow(shard)
        if shard.state in (State.FENCED, State.RETIRED):  # No write may wait beyond the switch.
            self._database.precedence.end_transactions()
        if shard.state is State.RETIRED:
            self._buckets = None

    def end_sharding(self) -> None:
        """Stop routing writes, because the conversion of this database to shards was cancelled.

        The writes that wait at the fence are then written here.
        """
        self._is_sharded = False
        self._is_fenced = False

    @property
    @abstractmethod
    def intent_count(self) -> int:
        """The number of parts that are prepared and not yet applied."""

    @property
    def is_writing(self) -> bool:
        """Whether this instance has taken a batch, or a part of one, that it has yet to write."""
        return bool(self._work or self._served_write_count)

    @property
    def is_settled(self) -> bool:
        """Whether no batch over several shards needs this instance."""
        return not self._work

    def admit(self) -> None:
        """Raise ShardMoved unless this instance serves its buckets now."""
        if self._is_fenced:
            raise ShardMoved(f"{self.shard.title} is being replaced by other shards")
        if not self.shard.is_current:
            raise ShardMoved(f"{self.shard.title} is {to_lower(self.shard.state)}, and serves no requests")
        if self.is_leaving:
            raise ShardMoved(f"{self.shard.title} is moving to another node")
        if self._awaits_log or self.unfinished_upgrade:
            reason = self.unfinished_upgrade or "it needs all of its nodes to compare their copies"
            raise ShardMoved(f"{self.shard.title} is being made strong: {reason}. See /health.")

    @abstractmethod
    def pause_batches(self) -> AbstractAsyncContextManager[Pause]:
        """Return a context in which the shard takes no new part of a batch over several shards."""

    @abstractmethod
    async def run(self, on_look: Callable[[], None]) -> None:
        """Finish the batches that failures interrupt, until cancelled. `on_look` is called a few times per second."""

    def problems(self) -> list[Problem]:
        return self._copy_guard.problems()

    async def close(self) -> None:
        self._is_closed = True
        if self._work:
            _, running = await asyncio.wait(self._work, timeout=CLOSE_S_MAX)
            for task in running:
                task.cancel()
            await asyncio.gather(*running, return_exceptions=True)
        self._readers.shutdown(wait=False)

    def _run_uninterrupted(self, work: Coroutine[Any, Any, Result]) -> asyncio.Future[Result]:
        """Run `work` as a task that goes on to its end, even if the caller is cancelled."""
        if self._is_closed:
            work.close()
            raise DatabaseClosed(f"the database '{self._database.name}' is closed")
        outcome: asyncio.Future[Result] = self._loop.create_future()
        task = self._loop.create_task(work)
        self._work.add(task)
        task.add_done_callback(partial(self._report_end, outcome))
        return outcome

    def _report_end(self, outcome: asyncio.Future[Result], task: asyncio.Task[Result]) -> None:
        """Pass on the end of some work. Its caller gets UnknownOutcome if `close` has cancelled it."""
        self._work.discard(task)
        if task.cancelled():
            reason = f"{self.shard.title} was closed on node {self._own.node} during a write"
            error: BaseException | None = UnknownOutcome(f"{reason}. The write may or may not be stored.")
        else:
            error = task.exception()
        if outcome.cancelled():
            return
        if error is None:
            outcome.set_result(task.result())
        else:
            outcome.set_exception(error)

    # ---- writes

    @abstractmethod
    def lets_pass(self, batch: Batch, is_accepted: bool) -> bool:
        """Return whether a batch may go straight to the writer."""

    def _can_go_to_writer(self, batch: Batch, is_accepted: bool) -> bool:
        """Return whether a batch needs no routing, and meets no lock in this instance's memory."""
        is_held = self._is_fenced or self.is_leaving or self._awaits_log or self.unfinished_upgrade
        if not stays_within(batch, None if is_held else self._buckets) or has_many_new_ids(batch):
            return False
        return not self._locks or self._locks.blocker_of(Lock(batch), is_accepted) is None

    def submit(self, batch: Batch, is_accepted: bool, skips_validation: bool) -> asyncio.Future[list[CommandResult]]:
        return self._run_uninterrupted(self._write(batch, is_accepted, skips_validation))

    async def _write(self, batch: Batch, is_accepted: bool, skips_validation: bool) -> list[CommandResult]:
        if not skips_validation:
            await self._database.admission.validate(batch)
        return await self._retrying(partial(self._route, batch, is_accepted))

    def submit_confirmed(self, batch: Batch, confirm: Confirm | None) -> asyncio.Future[list[CommandResult]]:
        """Write the commit of a transaction, if `confirm` returns while its documents are locked."""
        if confirm is None:
            return self.submit(batch, is_accepted=False, skips_validation=False)
        return self._run_uninterrupted(self._write_confirmed(batch, confirm))

    async def _write_confirmed(self, batch: Batch, confirm: Confirm) -> list[CommandResult]:
        if stays_within(batch, None):  # It has no document to lock.
            await confirm(b"")
            return await self._write(batch, False, skips_validation=True) if len(batch) else []
        await self._database.admission.validate(batch)
        return await self._retrying(partial(self._route_confirmed, batch, confirm))

    @abstractmethod
    async def _route_confirmed(self, batch: Batch, confirm: Confirm) -> list[CommandResult]:
        """Write a batch by a two-phase commit of this instance, even if it has only one part."""

    async def finish_writes(self, wait_s: float) -> None:
        """Wait a while for the writes that this instance has taken so far."""
        if self._work:
            await asyncio.wait(self._work, timeout=wait_s)
        if not self.shard.has_log:  # Most of its writes go straight to the writer.
            await self._database.finish_writes()

    async def _retrying(self, write: Callable[[], Awaitable[Result]]) -> Result:
        """Repeat a write while shards move. Raises ShardMoved if its whole request has to start again elsewhere."""
        try:
            return await self.shards.retrying(write)
        except Replaced:
            raise ShardMoved(f"{self.shard.title} has been replaced, or is moving to another node") from None

    @abstractmethod
    async def _route(self, batch: Batch, is_accepted: bool) -> list[CommandResult]:
        """Write a batch here, on one other shard, or on several, depending on the shards that own its ids."""

    @abstractmethod
    async def _write_here(self, batch: Batch, is_accepted: bool) -> list[CommandResult]:
        """Write a batch of this shard's documents as soon as nothing locks them. Raises ShardMoved."""

    async def _write_elsewhere(self, batch: Batch, split: Split) -> list[CommandResult]:
        """Forward a batch whose commands all belong to one other shard."""
        ((shard, positions),) = split.foreign.values()
        part = await gil.run(batch.size_bytes > limits.LOOP_BODY_SIZE_BYTES_MAX, partial(Part.of, batch, positions))
        records = await self.shards.call(shard, "write", self._own, part, writes=True)
        return split.joined((), {shard.number: records})

    async def _hand_on(self, batch: Batch, split: Split) -> list[CommandResult]:
        """Have one of a batch's shards coordinate it, because this instance cannot."""
        if split.own:
            raise Replaced
        shard, _ = split.foreign[min(split.foreign)]
        part = await gil.run(batch.size_bytes > limits.LOOP_BODY_SIZE_BYTES_MAX, partial(Part.of_documents, batch))
        records = await self.shards.call(shard, COORDINATE_CALL, self._own, part, writes=True)
        return list(map(CommandResult, records))

    async def write_frame(self, batch: Batch, submit: Callable[[Batch], Awaitable[Applied]]) -> Applied:
        await self.wait_for_locks(batch, is_accepted=True)
        return await submit(batch)

    async def wait_for_locks(self, batch: Batch, is_accepted: bool) -> None:
        if self._locks:
            await self._locks.wait_until_free(Lock(batch), self._lock_deadline(), is_accepted)

    @abstractmethod
    async def wait_for_parts(self, timestamp: int, id: str | None = None) -> None:
        """Return when the batches have ended that lock a document, or any, and may be dated up to `timestamp`."""

    def claim_room(self, size_bytes: int) -> AbstractAsyncContextManager[bool]:
        return self._copy_guard.claim_room(size_bytes)

    def _lock_deadline(self) -> float:
        return self._loop.time() + limits.SHARD_LOCK_WAIT_MS_MAX / 1_000

    def _refuse_if_leaving(self) -> None:
        if self.is_leaving:
            raise DatabaseNotRelevant(f"Database '{self._own.name}' is being removed from node {self._own.node}")

    # ---- reads

    @abstractmethod
    def pending_batches(self) -> list[PendingBatch]:
        """Return the batches that have locks in this shard now."""

    @abstractmethod
    async def wait_for_batches(self, ids: Iterable[str]) -> None:
        """Return when the batches over several shards have ended that now lock one of some documents."""

    @property
    def holds(self) -> Holds:
        """A function that tells whether this instance has the document with a given id."""
        return partial(_is_in_bitmap, self._buckets)

    async def fetch(self, ids: Sequence[str], has_json: bool = True, moment_id: str = "") -> list[Fetched]:
        source = MomentSource(self.shards, self.shards.map, moment_id) if moment_id else None
        return [document async for document in fetched_in_order(self.shards, ids, has_json, source)]

    async def ask(self, id: str, question: str, moment_id: str = "") -> bytes:
        call = (ASK_MOMENT_CALL, moment_id, question) if moment_id else ("question", question)
        result: bytes = await self.shards.retrying(lambda: self.shards.call(self.shards.map.shard_of(id), *call))
        return result

    async def last_taken_in_each(self, prefix: str, suffix: str, low: int, high: int) -> list[int | None] | None:
        with suppress(PynoriError):  # The single lookups wait for moves.
            shards = self.shards.map.all_shards()
            return await self.shards.call_each(shards, "last taken", prefix, suffix, low, high)
        return None

    async def has_prefix(self, prefix: str) -> bool:
        shards = self.shards
        return any(await shards.retrying(lambda: shards.call_each(shards.map.all_shards(), "has prefix", prefix)))

    # ---- the calls of other shards, which PROTOCOL.md lists

    def serve_write(self, sender: Sequence[str], sent_part: Any) -> Awaitable[list[bytes]]:
        """Write a batch that another shard has forwarded, and return the records of its results."""
        return self._write_sent(sender, sent_part, lambda batch: self._write_here(batch, False))

    def serve_coordinate(self, sender: Sequence[str], sent_part: Any) -> Awaitable[list[bytes]]:
        """Do the same for a batch that may also have documents of other shards."""
        return self._write_sent(sender, sent_part, lambda batch: self.submit(batch, False, skips_validation=True))

    async def _write_sent(
        self, sender: Sequence[str], sent_part: Any, write: Callable[[Batch], Awaitable[list[CommandResult]]]
    ) -> list[bytes]:
        part = msgspec.convert(sent_part, Part)
        self._served_write_count += 1
        try:
            batch = await gil.run(part.is_large, part.batch)
            contents = part.contents()
            with self._database.contents.held(contents):
                await copy_contents(self._database, self.shards, Instance(*sender), contents)
                return records_of(await write(batch))
        finally:
            self._served_write_count -= 1

    @with_our_errors
    def serve_chunk(self, digest: bytes, size_bytes: int, number: int) -> bytes:
        with closing(self._database.snapshot()) as snapshot:
            return read_chunk(snapshot, Content(digest, size_bytes), number)

    def serve_fetch(self, ids: list[str], has_json: bool) -> list[Fetched] | Awaitable[list[Fetched]]:
        if len(ids) > limits.LOOP_ITEMS_MAX or self._database.cold_reads.are_likely:
            return self.read_in_thread(self._read, ids, has_json)
        return self._read(ids, has_json)

    def read_in_thread(self, read: Callable[..., Result], *arguments: Any) -> Awaitable[Result]:
        """Run a read for which a thread of another shard may be waiting."""
        return self._loop.run_in_executor(self._readers, read, *arguments)

    @with_our_errors
    def _read(self, ids: list[str], has_json: bool) -> list[Fetched]:
        with closing(self._database.snapshot()) as snapshot:
            return read_documents(snapshot, ids, has_json)

    def serve_departures(self, buckets: Buckets, adopted: dict[str, int]) -> Streamed:
        return departures.serve(self._database, buckets, adopted)

    async def serve_adopt_departures(self, sources: Sequence[Sequence[str]]) -> None:
        for source in sources:
            await self._departures.adopt(Instance(*source), self.shard.buckets)
            await self._receipts.adopt(Instance(*source))

    def serve_receipts(self, known_etags: dict[str, int]) -> Awaitable[tuple[str, int, bytes]]:
        return inherited_receipts.serve(self._database, known_etags)

    def serve_find_receipt(self, name: bytes) -> bytes | None:
        return inherited_receipts.find_here(self._database, name)

    def serve_copy_pause(self) -> str | None:
        return self._copy_guard.pause

    def serve_question(self, question: str) -> bytes:
        with closing(self._database.snapshot()) as snapshot:
            return answer(snapshot, question, SHARD_ANSWERS)

    def serve_has_prefix(self, prefix: str) -> bool:
        has_conflicts = bool(self._database.conflict_count)  # A listing omits them.
        return has_conflicts or has_prefix(self._database, prefix)

    def serve_last_taken(self, prefix: str, suffix: str, low: int, high: int) -> Awaitable[int | None]:
        return self.read_in_thread(last_taken, OneShard(self._database, self.holds), prefix, suffix, low, high)


def read_documents(snapshot: DocumentSnapshot, ids: list[str], has_json: bool) -> list[Fetched]:
    """Read the documents in order, and stop early once they exceed FETCH_SIZE_BYTES."""
    documents: list[Fetched] = []
    size_bytes = 0
    for id in ids:
        documents.append(document := read_for_neighbour(snapshot, id, has_json))
        size_bytes += getattr(document, "size_bytes", 0)
        if size_bytes > FETCH_SIZE_BYTES:
            break
    return documents


class DocumentSource(Protocol):
    """A way to fetch documents that is bound to one map, and raises ShardMoved when that is outdated."""

    map: ShardMap

    def fetch(self, shard: Shard, ids: list[str]) -> Awaitable[Any]:
        """Return the result of `read_documents` in a shard, as it arrives."""


@dataclass(slots=True)
class MomentSource:
    """The documents of the moments that the shards hold under one id."""

    shards: Shards
    map: ShardMap
    moment_id: str

    def fetch(self, shard: Shard, ids: list[str]) -> Awaitable[Any]:
        return self.shards.call(shard, FETCH_MOMENT_CALL, self.moment_id, ids)


async def fetched_in_order(
    shards: Shards, ids: Sequence[str], has_json: bool = True, source: DocumentSource | None = None
) -> AsyncGenerator[Fetched, None]:
    """Yield the document of each id from the shard that holds it. Raises ShardUnavailable.

    All shards are asked at once, for a bounded number of ids. If the documents are large, a shard returns only the
    first few, and is asked again for the rest.
    """
    for start in range(0, len(ids), FETCH_IDS_MAX):
        wanted = ids[start : start + FETCH_IDS_MAX]
        documents: dict[int, Fetched] = {}  # by position in `wanted`
        for position in range(len(wanted)):
            if position not in documents:
                fetch = partial(_fetch_from, shards, wanted, position, documents, has_json, source)
                await (shards.retrying(fetch) if source is None else fetch())
            yield documents.pop(position)


async def _fetch_from(
    shards: Shards,
    ids: Sequence[str],
    first: int,
    documents: dict[int, Fetched],
    has_json: bool,
    source: DocumentSource | None,
) -> None:
    """Fetch documents for `ids[first:]`, and add them to `documents` under their positions.

    The shard of `ids[first]` is always asked. Another shard is asked only if `documents` has none of its results left,
    which bounds the memory.
    """
    shard_map = shards.map if source is None else source.map
    owners = {position: shard_map.shard_of(ids[position]) for position in range(first, len(ids))}
    shards_with_results = {owners[position].number for position in documents} - {owners[first].number}
    by_shard: dict[int, list[int]] = {}
    for position, owner in owners.items():
        if position not in documents and owner.number not in shards_with_results:
            by_shard.setdefault(owner.number, []).append(position)

    async def fetch(positions: list[int]) -> None:
        owner = owners[positions[0]]
        own_ids = [ids[position] for position in positions]
        if source is None:
            result = await shards.call(owner, "fetch", own_ids, has_json)
        else:
            result = await source.fetch(owner, own_ids)
        documents.update(zip(positions, msgspec.convert(result, list[Fetched]), strict=False))

    await together(map(fetch, by_shard.values()))


def _is_in_bitmap(buckets: bytes | None, id: str) -> bool:
    """Return whether the bit for the bucket of an id is set in `buckets`."""
    bucket = id_bucket(id)
    return buckets is not None and bool(buckets[bucket >> 3] & 1 << (bucket & 7))
