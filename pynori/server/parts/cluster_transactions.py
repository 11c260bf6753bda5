"""Applies cluster-wide transactions to a database: in the order of their raft indexes, once each, and atomically.

A cluster-wide transaction is first committed to the Raft log. The cluster's state then keeps it until all instances of
the database have applied it. An instance stores the raft index of the last applied transaction in the same commit as
the documents, so no transaction is applied twice, even after a restart. Small waiting transactions that have no
document in common share one commit.

Instances that replace the same version give a document the same change vector and timestamp. They then need not
replicate it to each other.

The puts and deletes of all transactions, called *document commands*, are numbered consecutively. The number is stored
in the `RAFT:` entry of the change vector.

A transaction carries the *checked* versions that it may replace (`holds.py`), and the writer treats any other version
as concurrent. That of a session then has precedence over an earlier ordinary write (`writer/versions.pyx`).

A transaction without checked versions *overwrites* whatever it finds. A session proposes one for a single instance.
If replication has already brought a version with the same or a higher number, its command is skipped, and the result is
a `Seen`.

A *guard* is a compare-exchange value that belongs to a document, and that a transaction checks to detect concurrent
changes.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial, reduce
from typing import Any

import msgspec
from pynori_core.documents import merge_vectors

from pynori import limits
from pynori.cluster.model.compare_exchange import GUARD_PREFIX, POSITION, CheckedVersions, Transaction, guard_index
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.model.records import Record
from pynori.cluster.state import ClusterState
from pynori.documents.database import Batch, CommandResult, Database
from pynori.documents.kinds import Flag
from pynori.documents.revisions import history
from pynori.documents.view import key
from pynori.errors import (
    BadRequest,
    CompareExchangeKeyTooBig,
    ConcurrencyError,
    Conflict,
    DocumentConflict,
    OperationFailed,
    PynoriError,
    with_our_errors,
)
from pynori.parts.part import Part
from pynori.runtime.reporting import log
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.scheduling import gil
from pynori.runtime.scheduling.shielding import shield
from pynori.runtime.scheduling.tasks import Tasks
from pynori.upgrade.server.transactions import add_without_precedence

Outcome = tuple[int, list["CommandResult | Seen"]]  # the raft index of a transaction, and the results of its commands


class ClusterTransactions(Part):
    """Applies the cluster-wide transactions of one database."""

    def __init__(
        self, database: Database, record: Record, state: ClusterState, on_conflicts: Callable[[Sequence[str]], None]
    ) -> None:
        """`on_conflicts` gets the ids of documents that a transaction may have brought into conflict."""
        self._on_conflicts = on_conflicts
        self._database = database
        self._record = record
        self._topology = Topology.of_record(record)
        self._name: str = record["DatabaseName"]
        self._state = state
        self._turn = asyncio.Lock()
        self._applied = database.position(POSITION)
        self._reported = self._applied
        self._waiting = 0  # callers of `run`
        # The tasks of those callers. They are kept here because the event loop holds tasks only weakly.
        self._runs: dict[asyncio.Future[Outcome], asyncio.Task[None]] = {}
        # Exists while a caller applies transactions, and is set when it has finished.
        self._caught_up: asyncio.Event | None = None
        self._results: dict[int, list[CommandResult | Seen]] = {}  # by raft index, while there are callers of `run`
        self._failure = ""  # Why transactions cannot be applied, or "". While it is set, a retry is pending.
        self._is_due = self._is_closed = False
        self._is_reporting = False
        self._tasks = Tasks()

    async def run(self, proposal: Awaitable[int]) -> Outcome:
        """Wait for a proposed transaction, apply it, and return its raft index and the results of its commands.

        `proposal` yields the raft index once the cluster has committed the transaction. The work continues even if the
        caller is cancelled. Otherwise the next caller would apply this transaction over whatever was written meanwhile.
        """
        loop = asyncio.get_running_loop()
        outcome: asyncio.Future[Outcome] = loop.create_future()
        # The task resolves the future itself. `shield` would cost three more callbacks of the event loop.
        # Only the end of the event loop cancels the task, and that cancels the caller too.
        self._runs[outcome] = loop.create_task(self._run(proposal, outcome))
        return await outcome

    async def _run(self, proposal: Awaitable[int], outcome: asyncio.Future[Outcome]) -> None:
        self._waiting += 1
        try:
            index = await proposal
            await self._wait_until_applied(index)
            results = self._results.pop(index, [])
            if not outcome.cancelled():
                outcome.set_result((index, results))
        except Exception as error:
            if not outcome.cancelled():
                outcome.set_exception(error)
        except BaseException:
            outcome.cancel()
            raise
        finally:
            del self._runs[outcome]
            self._waiting -= 1
            if not self._waiting:
                self._results.clear()

    async def _wait_until_applied(self, index: int) -> None:
        """Apply the transactions up to a raft index, or wait for another caller that is applying them.

        Those who wait go on together. If they passed the lock one by one, each would need its own pass of the event
        loop, and the next proposals of their clients would arrive too far apart to share a sync.
        """
        while self._caught_up is not None and self._applied < index:
            await self._caught_up.wait()
        if self._failure:  # each caller tries again, and gets its own error
            await self.catch_up(index)
        elif self._applied < index:
            caught_up = self._caught_up = asyncio.Event()
            try:
                await self.catch_up(index)
            finally:
                self._caught_up = None
                caught_up.set()
        else:
            self._report_if_due()

    def seen(self, index: int, documents: list[dict[str, Any]]) -> list[CommandResult | Seen]:
        """Return results for the transaction at a raft index, made from the documents' current versions."""
        vectors = self._present([each["id"] for each in documents])
        return [self._seen(index, document["id"], document["document"] is None, vectors) for document in documents]

    def _seen(self, index: int, id: str, is_delete: bool, vectors: dict[str, str]) -> Seen:
        """Describe a stored document, but never with a vector that lets a session overwrite what it has not read.

        One in conflict gets no vector. If another transaction has written or deleted it since the one at raft index
        `index`, it gets only the guard that the latter had set, which the cluster no longer accepts.
        """
        if self._database.conflict_count and self._database.conflicts(id):
            return Seen(id, is_delete, "")
        vector = vectors[id]
        is_gone = not vector and not is_delete
        if is_gone or guard_index(vector, self.id) > index:
            vector = f"TRXN:{index}-{self.id}"
        return Seen(id, is_delete, vector)

    def orphaned_guards(self, ids: Sequence[str]) -> dict[str, Any]:
        """Return the guards that ordinary deletions of these documents have left, as clients include them by key.

        A session needs such a guard's index to create the document again. The guard of a transaction that is not yet
        applied here is left out: its document only seems to be missing. Any thread may call this.
        """
        applied = self._applied  # This must be read before the documents are.
        values, guards = self._state.compare_exchange, {}
        for id in ids:
            with contextlib.suppress(CompareExchangeKeyTooBig, DocumentConflict, UnicodeEncodeError):
                guard = values.get(self._name, GUARD_PREFIX + id)
                if guard is None or (guard.index > applied and not values.restored_guard(self._name, id)):
                    continue
                if self._database.head(id) is None:
                    guards[GUARD_PREFIX + id] = {
                        "Key": GUARD_PREFIX + id,
                        "Index": guard.index,
                        "Value": msgspec.Raw(guard.value),
                        "ChangeVector": f"TRXN:{guard.index}-{self._topology.transactions_id}",
                    }
        return guards

    def has_guard(self, id: str) -> bool:
        """Return whether a document has a guard, as far as this node knows. Any thread may call this."""
        with contextlib.suppress(CompareExchangeKeyTooBig):
            return self._state.compare_exchange.get(self._name, GUARD_PREFIX + id) is not None
        return False

    def catch_up_soon(self) -> None:
        """Start a background task that applies the committed transactions. A failure is retried."""
        if not self._is_due:
            self._is_due = True
            self._tasks.start(f"cluster-wide transactions of {self._name}", self._catch_up_later())

    async def _catch_up_later(self) -> None:
        self._is_due = False
        await self.catch_up_at_start()

    async def catch_up_at_start(self) -> None:
        """Apply all pending transactions, such as those left from before a restart.

        A failure is not raised, but retried in the background.
        """
        with contextlib.suppress(PynoriError):
            await self.catch_up()

    async def settle_tombstones(self) -> int:
        """Apply all committed transactions, and return the etag up to which tombstones may then be purged.

        That is the last etag from before this call, or 0 if the transactions cannot be applied now.

        A tombstone from another instance may arrive before the transaction that put its document, even before this node
        has heard of that transaction. If the tombstone were purged, the transaction would bring the document back.
        """
        etag = self._database.last_etag
        try:
            await self._state.driver.read_barrier()
            if self._is_closed or self._state.records.group_id(self._name) != self._topology.group_id:
                return 0
        except PynoriError as error:
            log.info("tombstones", f"tombstones are kept until the next purge: {error}", db=self._name)
            return 0
        await shield(self.catch_up_at_start())  # a transaction that is cancelled midway would be applied again
        return 0 if self._failure else etag

    def _failed(self, error: PynoriError) -> None:
        if not self._failure and not self._is_closed:
            log.error("cluster", f"cluster-wide transactions of {self._name} cannot be applied: {error}", db=self._name)
            self._tasks.start(f"cluster-wide transactions of {self._name}", self._retry())
        self._failure = f"cluster-wide transactions cannot be applied: {error}"

    async def _retry(self) -> None:
        while self._failure:
            await asyncio.sleep(limits.TASK_RETRY_MS_MIN / 1_000)
            await self.catch_up_at_start()

    def problems(self) -> list[Problem]:
        return [Problem("cluster-transactions", self._failure)] if self._failure else []

    @property
    def id(self) -> str:
        """The id in the `TRXN` entries of the database's change vectors."""
        return self._topology.transactions_id

    @property
    def last_applied(self) -> int:
        """The raft index of the last transaction that this instance has applied."""
        return self._applied

    @property
    def own(self) -> str:
        """The change vector for replication's *Own* message, which tells a sender what it need not send.

        The vector names the first document command that this instance has yet to apply. It will get that command and
        all later ones from the cluster's state, which keeps each transaction until this instance has applied it.
        """
        return self.own_from(self.first_command) if self._state.records.has(self._name) else ""

    @property
    def first_command(self) -> int:
        """The number of the first document command that this instance has yet to apply."""
        left = self._state.transactions.oldest(self._name, 1, self._applied)
        return left[0].first if left else self._state.transactions.command_count(self._name) + 1

    @property
    def applied_index(self) -> int:
        """A raft index up to which this instance has applied all transactions."""
        left = self._state.transactions.oldest(self._name, 1, self._applied)
        return left[0].index - 1 if left else self._state.raft_index

    @property
    def applied_vector(self) -> str:
        """A change vector that covers those of all applied transactions. The database's own vector leaves them out."""
        return f"{self.applied_commands}, TRXN:{self.applied_index}-{self._topology.transactions_id}"

    @property
    def applied_commands(self) -> str:
        """The `RAFT` entry of `applied_vector`."""
        return f"RAFT:{self.first_command - 1}-{self._topology.group_id}"

    def own_from(self, first: int) -> str:
        """Return the vector for an *Own* message that covers the document commands from number `first` on."""
        return f"RAFT:{first}-{self._topology.group_id}, TRXN:1-{self._topology.transactions_id}"

    def follow(self, record: Record) -> None:
        """Apply the next transactions with the ids and instances of this record."""
        self._record = record
        self._topology = Topology.of_record(record)

    def remember(self) -> int:
        return self._reported

    def recall(self, remembered: int) -> None:
        self._reported = remembered

    def is_busy(self) -> bool:
        return bool(self._waiting) or self._turn.locked() or self._is_reporting or bool(self._failure)

    async def close(self) -> None:
        self._is_closed = True
        await self._tasks.cancel()

    async def catch_up(self, needed: float = math.inf) -> None:
        """Apply the transactions that the cluster has committed so far.

        It may stop early, once the transaction at raft index `needed` has been applied.
        """
        async with self._turn:
            try:
                await self._apply_until(math.inf, math.inf if self._failure else needed)
            except PynoriError as error:
                self._failed(error)
                raise
            self._failure = ""
        self._report_if_due()

    def _report_if_due(self) -> None:
        # The cluster's state drops a transaction when all instances have reported it as applied. A report costs a Raft
        # command, so it is sent for many transactions at once, and in the background.
        if not self._is_reporting and self._applied >= self._reported + limits.CLUSTER_TRANSACTIONS_REPORTED:
            self._is_reporting = True
            self._tasks.start(f"report of what {self._name} has applied", self._report(self._applied))

    @contextlib.asynccontextmanager
    async def standing_still(self) -> AsyncIterator[Callable[[int], Awaitable[None]]]:
        """Stop the automatic application of transactions for the duration of the `async with` block.

        Yields a function with which the caller can apply transactions up to a raft index of its choice.
        """
        async with self._turn:
            await self._apply_until(self._state.raft_index)
            yield self._apply_until

    async def _apply_until(self, index: float, needed: float = math.inf) -> None:
        while self._applied < needed:
            found = self._state.transactions.oldest(self._name, limits.CLUSTER_TRANSACTIONS_STEP, self._applied)
            if not (found := [each for each in found if each.index <= index]):
                return
            for group in groups_of(found):
                if len(group) == 1 or not await self._apply_together(group):
                    for transaction in group:
                        await self._apply(transaction)

    async def _report(self, applied: int) -> None:
        try:
            await self._state.transactions.applied(self._name, applied)
            self._reported = applied
        except PynoriError as error:
            log.info("cluster", f"the next report will name what {self._name} has applied: {error}", db=self._name)
        finally:
            self._is_reporting = False

    async def _apply_together(self, group: list[Transaction]) -> bool:
        """Apply several transactions in one commit, and return whether that succeeded.

        If not, nothing was written. The caller then applies them one by one, so that each gets its own error.
        """
        try:
            results = await self._submit(group)
        except BadRequest, Conflict, OperationFailed:
            return False
        for transaction, own in zip(group, results, strict=True):
            self._note(transaction, own)
        return True

    async def _apply(self, transaction: Transaction) -> None:
        for tries_left in reversed(range(limits.CLUSTER_TRANSACTION_TRIES_MAX)):
            try:
                (results,) = await self._submit([transaction])
                break
            except ConcurrencyError, DocumentConflict:
                # Another instance or a client has written the document since its version was read.
                if not tries_left:
                    raise
        self._note(transaction, results)

    def _note(self, transaction: Transaction, results: list[CommandResult | Seen]) -> None:
        """Record that a transaction has been applied, and keep its results if somebody may ask for them."""
        self._applied = transaction.index
        if transaction.checked and self._database.conflict_count:
            self._on_conflicts([command.id for command in transaction.commands])
        if self._waiting:
            if len(self._results) >= limits.STATE_COMMANDS_WAITING_MAX:
                # Drop the oldest entry. It belongs to another node's transaction, because this node never has that many
                # proposals in progress.
                del self._results[next(iter(self._results))]
            self._results[transaction.index] = results

    async def _submit(self, group: list[Transaction]) -> list[list[CommandResult | Seen]]:
        """Write some transactions in one commit, and return the list of results for each."""
        batch, needs_thread = self._database.batch(), is_long(group)
        batch.set_position(POSITION, group[-1].index)
        first = len(batch)
        left_out = await gil.run(needs_thread, lambda: [self._add(batch, each) for each in group])
        written = iter((await self._database.submit_accepted(batch))[first:])

        def results(transaction: Transaction, seen: dict[int, Seen]) -> list[CommandResult | Seen]:
            return [seen.get(place) or next(written) for place in range(len(transaction.commands))]

        return await gil.run(needs_thread, lambda: list(map(results, group, left_out)))

    def _present(self, ids: list[str]) -> dict[str, str]:
        """Return the current change vectors of documents by id, with "" for a missing document.

        A document in conflict has the merge of the vectors of its versions.
        """
        vectors = {}
        for id in ids:
            try:
                document = self._database.head(id)
                vectors[id] = "" if document is None else document.change_vector
            except DocumentConflict:
                versions = self._database.conflicts(id)
                vectors[id] = reduce(merge_vectors, (version.change_vector for version in versions), "")
        return vectors

    @with_our_errors
    def _add(self, batch: Batch, transaction: Transaction) -> dict[int, Seen]:
        """Add the commands of a transaction to a batch, except those that have nothing to do.

        Returns the results of the skipped commands, keyed by their position in the transaction. Any thread may call
        this.
        """
        batch.is_checked = bool(transaction.checked)
        if not transaction.checked:
            return self._add_overwriting(batch, transaction)
        if transaction.has_precedence:
            self._add_with_precedence(batch, transaction, transaction.checked)
            return {}
        vector_of = partial(self._vector_of, transaction)
        skipped = add_without_precedence(batch, transaction, transaction.checked, vector_of)
        return {position: Seen(transaction.commands[position].id, True, "", has_deleted=False) for position in skipped}

    def _vector_of(self, transaction: Transaction, number: int) -> str:
        """Return the entries that the cluster gives to the document command with this number."""
        vector = f"RAFT:{number}-{self._topology.group_id}"
        if transaction.guarded:
            vector += f", TRXN:{transaction.index}-{self._topology.transactions_id}"
        return vector

    def _add_with_precedence(self, batch: Batch, transaction: Transaction, versions: CheckedVersions) -> None:
        """Add the commands of a session. A deletion leaves a tombstone even if no document was found for it."""
        batch.flags = Flag.FROM_CLUSTER
        exists: dict[bytes, bool] = {}  # by key, after the transaction's commands so far
        for number, command in enumerate(transaction.commands, transaction.first):
            id_key = key(command.id)
            collection = versions.deleted_collections.get(command.id)
            own_entries = self._vector_of(transaction, number)
            if command.document is None and collection is None and id_key not in exists:
                # The next document of this id inherits the vector. It has no guard, so it should not inherit `TRXN`.
                own_entries = f"RAFT:{number}-{self._topology.group_id}"
            was_missing = not exists.get(id_key, collection is not None)
            exists[id_key] = command.document is not None
            vector = merge_vectors(versions.vector_of(command.id), own_entries)
            agreed: dict[str, Any] = {"source_change_vector": vector, "exact": True, "ticks": transaction.ticks}
            if command.document is None:
                collection = collection or self._last_collection(command.id)
                batch.delete(command.id, collection=collection, was_missing=was_missing, **agreed)
            else:
                batch.put(command.id, command.document.encode(), **agreed)

    def _add_overwriting(self, batch: Batch, transaction: Transaction) -> dict[int, Seen]:
        batch.flags = Flag.FROM_CLUSTER
        group, seen = self._topology.group_id, dict[int, Seen]()
        has_others = len(self._topology.instances) > 1
        vectors = self._present([command.id for command in transaction.commands]) if has_others else {}
        # A document may appear in a transaction more than once. Only its first command checks the change vector.
        expected = {key(id): vector for id, vector in vectors.items()}
        for number, command in enumerate(transaction.commands, transaction.first):
            if counted(vectors.get(command.id, ""), group) >= number:
                is_delete = command.document is None
                seen[number - transaction.first] = self._seen(transaction.index, command.id, is_delete, vectors)
                continue
            vector = self._vector_of(transaction, number)
            agreed: dict[str, Any] = {"source_change_vector": vector, "exact": True, "ticks": transaction.ticks}
            before = expected.pop(key(command.id), None)
            if command.document is not None:
                batch.put(command.id, command.document.encode(), before, **agreed)
                continue
            if has_others and not before:
                # There may be nothing to delete. But the next document of this id must inherit the command's number, or
                # an instance that lags would apply the command to it. It has no guard, so it should not inherit `TRXN`.
                agreed["collection"] = self._last_collection(command.id)
                if before == "":
                    agreed["source_change_vector"] = f"RAFT:{number}-{group}"
            batch.delete(command.id, before, **agreed)
        return seen

    def _last_collection(self, id: str) -> str:
        """Return the collection that a missing document was in. Its rules for revisions apply to a new tombstone."""
        with contextlib.closing(self._database.snapshot()) as snapshot:
            last = snapshot.newest(id) or next(history(snapshot, id), None)
            return "@empty" if last is None else last.collection


@dataclass(frozen=True, slots=True)
class Seen:
    """The result of a skipped command, whose document was replicated here first. It describes the stored version."""

    id: str
    is_delete: bool
    change_vector: str
    has_deleted: bool = True  # For a delete: whether the document existed, as far as that is known.


def groups_of(transactions: Sequence[Transaction]) -> list[list[Transaction]]:
    """Split transactions into consecutive groups, each of which can be applied in one commit.

    The transactions of a group have no document in common, because the expected change vectors are all read before
    anything is written. A long transaction forms a group by itself.
    """
    groups: list[list[Transaction]] = []
    written: set[bytes] | None = None  # The ids that the last group writes, or None if it can take no more.
    are_all_short = not is_long(transactions)
    for transaction in transactions:
        is_short = are_all_short or not is_long([transaction])
        keys = {key(command.id) for command in transaction.commands} if is_short else None
        if written is not None and keys is not None and written.isdisjoint(keys):
            groups[-1].append(transaction)
            written |= keys
        else:
            groups.append([transaction])
            written = keys
    return groups


def is_long(group: Sequence[Transaction]) -> bool:
    """Return whether these transactions are too large to be processed on the event loop."""
    count = 0
    size = 0
    for transaction in group:
        count += len(transaction.commands)
        if count > limits.GIL_STEP_ITEMS:
            return True
        for command in transaction.commands:
            size += len(command.document or "")
    return size > limits.LOOP_BODY_SIZE_BYTES_MAX


def counted(change_vector: str, group: str) -> int:
    """Return the number in a change vector's `RAFT:` entry for this group, or 0 if there is none.

    That is the number of the last document command that the version includes.
    """
    for entry in change_vector.split(", "):
        if entry.startswith("RAFT:") and entry.endswith(f"-{group}"):
            return int(entry[5 : -len(group) - 1])
    return 0
