"""Follows a replication slot: collects the changes of whole transactions, commits them, and confirms them.

To *confirm* a position tells PostgreSQL that the slot need not keep the changes before it. A position is confirmed only
when the state document that records it has reached every member of the database. So whichever member takes over finds
all that it lacks still in the slot, and a slot that is ahead of the state proves that changes are missing.
"""

from __future__ import annotations

import bisect
from collections import deque
from collections.abc import Iterable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, field
from datetime import datetime
from queue import SimpleQueue
from typing import NoReturn

from pynori import limits
from pynori.cdc import pgoutput, validity
from pynori.cdc.catalog import SourceChanged, read_tables
from pynori.cdc.duplicates import Duplicates
from pynori.cdc.fingerprints import observe
from pynori.cdc.history import History
from pynori.cdc.loading import Loader
from pynori.cdc.mapping import Change, Key, Keys, MappedTable, Values
from pynori.cdc.postponed import write_postponed
from pynori.cdc.setup import plan_setup
from pynori.cdc.slots import Names, Slot, format_lsn, parse_lsn, read_slot
from pynori.cdc.stored import refresh_conflicts, truncate
from pynori.cdc.undo import undo_harmful
from pynori.cdc.visibility import Visibility
from pynori.cdc.writer import Writer
from pynori.errors import OperationFailed, SqlFailed
from pynori.sql.connections import SILENCE_SECONDS
from pynori.sql.postgresql import Session

# A position in the stream: the LSN at which the last whole transaction ends, the commit LSN of the next transaction,
# and how many changes of that one come before the position.
Position = tuple[int, int, int]
# The time between two ticks, which is shorter while changes are being written.
_BUSY_TICK_MS = 200
_IDLE_TICK_MS = 2_000


@dataclass(slots=True)
class Activity:
    """The state of a run as the server shows it. Only the run's thread writes here, except to `repairs`."""

    phase: str = "connecting"  # then "loading", "streaming"
    heard_at: datetime | None = None
    slot: Slot | None = None
    lag_seconds: float = 0.0
    restricted_tables: tuple[str, ...] = ()  # those that row-level security keeps the task from reading
    staleness_warnings: tuple[str, ...] = ()
    duplicate_warnings: tuple[str, ...] = ()
    # Others add to this: the collections and keys of documents to repair, and a future for the end of that.
    repairs: SimpleQueue[tuple[list[tuple[str, Key]], Future[None]]] = field(default_factory=SimpleQueue)


class Stream:
    """Reads the messages of a replication connection, and writes their changes in batches.

    Changes wait in `_changes` until they are flushed. Between messages, a tick confirms the slot and checks the source.
    """

    def __init__(
        self,
        session: Session,
        replication: Session,
        names: Names,
        roots: Sequence[MappedTable],
        writer: Writer,
        loader: Loader,
        activity: Activity,
        sparing: validity.Sparing,
    ) -> None:
        self._session = session
        self._replication = replication
        self._names = names
        self._roots = roots
        self._writer = writer
        self._loader = loader
        self._activity = activity
        self._sparing = sparing
        self._duplicates = Duplicates(session, writer, roots)
        activity.staleness_warnings = sparing.warnings(writer.state)
        self._now_ms = writer.clock.monotonic_ms
        self._visibility = Visibility(session, writer.interrupt)
        self._tables: dict[int, list[MappedTable]] = {}  # by the oid under which their changes are sent
        for table in (table for root in roots for table in root.walk()):
            for member in table.source.published_members:
                self._tables.setdefault(member.oid, []).append(table)
        # For each root table, the LSN of its load. Earlier transactions are in the loaded rows already.
        self._since = {root: parse_lsn(writer.state.collections[root.collection].since_lsn) for root in roots}
        self._columns: dict[int, list[str]] = {}  # by oid, of the rows that follow
        self._incomplete: dict[int, set[MappedTable]] = {}  # by oid, the tables that need more than those columns
        self._described = (0, 0, 0)  # the oid of the last relation, and the commit and count at which it came
        # The partitions that were just described. They are checked if a row follows, but not for a TRUNCATE.
        self._partitions: list[tuple[MappedTable, pgoutput.Relation]] = []
        self._mark = ""  # identifies the transaction that is arriving
        assert isinstance(writer.state.history, History)
        self._history = writer.state.history
        # The commit LSN and the `_mark` of the last applied transaction, and of the whole ones that wait.
        self._transactions = [(parse_lsn(self._history.commit_lsn), self._history.transaction)]
        # The commit LSN of a transaction that an earlier run applied in part, and how many of its changes to skip.
        partial_lsn, self._skipped_count = writer.state.partial
        self._skipped_lsn = parse_lsn(partial_lsn)
        self._end_lsn = parse_lsn(writer.state.last_lsn)  # of the last whole transaction
        # The commit LSN of the transaction that is arriving, or 0 if none is, and how many of its changes have come.
        self._commit_lsn = self._count = 0
        self._committed_at = 0.0
        self._changes: list[Change] = []
        # `_whole_count` is how many of the waiting changes, from the first on, belong to whole transactions.
        self._whole_count = self._size_bytes = 0
        # The etag and the LSN of each commit that the slot has not been told of, oldest first.
        self._unconfirmed: deque[tuple[int, int]] = deque()
        # Another instance of the database may have applied the changes before `_repeat_lsn` already.
        self._confirmed_lsn = self._repeat_lsn = 0
        self._heard_ms = self._sent_ms = self._written_ms = self._checked_ms = self._now_ms()
        self._tick_ms = self._now_ms() + _BUSY_TICK_MS  # When the next tick is due.
        self._conflict_count = 0
        self._postponed_lsn = 0  # The postponed documents wait until the stream is here. 0: it has yet to be chosen.

    def run(self) -> None:
        """Follow the stream until an error. Raises: SourceChanged, and what the writer and the sessions raise."""
        writer = self._writer
        self._duplicates.search_all()
        self._activity.duplicate_warnings = self._duplicates.warnings()
        self._read_slot_status()
        if self._activity.slot is not None:
            self._confirmed_lsn = self._activity.slot.confirmed_lsn
            if writer.call(writer.surroundings.replicated_etag()) is not None:
                self._repeat_lsn = self._activity.slot.end_lsn
        pgoutput.start(self._replication, self._names, self._end_lsn)
        self._activity.phase = "streaming"
        writer.after_commit = self._after_commit
        writer.keep_alive = self._keep_alive
        writer.fetch = self._fetch
        writer.warn_of_unrecognized = self._warn_of_unrecognized
        self._unconfirmed.append((writer.database.last_etag, self._end_lsn))
        while True:
            # Do not block while whole transactions wait. They are written as soon as no further message is ready.
            wait_ms = 0 if self._whole_count else max(0, self._tick_ms - self._now_ms())
            if (message := self._replication.receive(wait_ms / 1_000)) is not None:
                self._heard_ms = self._now_ms()
                self._take(message)
                if len(self._changes) >= limits.CDC_BATCH_ROWS_MAX or self._size_bytes >= limits.CDC_BATCH_SIZE_BYTES:
                    self._flush(self._whole_count or len(self._changes))
            elif self._whole_count:
                self._flush(self._whole_count)
            if self._now_ms() >= self._tick_ms:
                self._tick(is_idle=message is None)

    # ---- messages

    def _take(self, message: bytes) -> None:
        """Handle one message of the stream: a keepalive, the begin or end of a transaction, a relation, or a change."""
        if message[0] == pgoutput.KEEPALIVE:
            lsn, wants_reply = pgoutput.keepalive(message)
            if not self._commit_lsn:
                self._end_lsn = max(self._end_lsn, lsn)
            if wants_reply:  # a server that shuts down waits until everything is confirmed
                self._keep_up()
                self._confirm(always=True)
            return
        kind = message[pgoutput.KIND]
        if kind == pgoutput.BEGIN:
            self._commit_lsn, self._committed_at = pgoutput.begin(message)
            self._count = 0
            self._mark = pgoutput.transaction_mark(message)
            self._visibility.note(pgoutput.transaction_id(message))
        elif kind == pgoutput.COMMIT:
            if self._count:
                self._note_transaction()
            self._end_lsn = pgoutput.commit(message)
            self._commit_lsn = 0
            self._whole_count = len(self._changes)
        elif kind == pgoutput.RELATION:
            self._take_relation(pgoutput.relation(message))
        elif kind in (pgoutput.INSERT, pgoutput.UPDATE, pgoutput.DELETE, pgoutput.TRUNCATE):
            while self._partitions:
                table, relation = self._partitions.pop()
                if kind != pgoutput.TRUNCATE:
                    self._check_partition(table, relation)
            is_applied_already = self._commit_lsn == self._skipped_lsn and self._count < self._skipped_count
            if not is_applied_already:
                (self._take_truncate if kind == pgoutput.TRUNCATE else self._take_row)(message)
            self._count += 1

    def _take_relation(self, relation: pgoutput.Relation) -> None:
        """Note the columns of the rows that follow, and check them against the mapping.

        The catalog shows only the present, while these messages also show a change that has been reverted since.
        """
        oid = relation.oid
        names = [name for name, _ in relation.columns]
        previous_oid, previous_lsn, previous_count = self._described
        self._described = (oid, self._commit_lsn, self._count)
        tables = self._tables.get(oid, [])
        self._columns[oid] = names
        self._incomplete[oid] = {table for table in tables if not set(table.read_columns) <= set(names)}
        for table in self._current(tables):
            if oid == table.source.oid:
                self._check_columns(table, relation)
            if not table.source.is_partitioned:
                self._check_identity(table, relation)
        # A partition is described right after its table, with no change in between.
        if not tables and (previous_lsn, previous_count) == (self._commit_lsn, self._count):
            for table in self._current(self._tables.get(previous_oid, ())):
                if table.source.is_partitioned:
                    self._partitions.append((table, relation))

    def _take_row(self, message: bytes) -> None:
        """Queue the changes that an INSERT, UPDATE or DELETE makes in each table that maps its relation.

        An update of the columns that decide a row's place becomes a deletion and a new row.
        """
        oid = pgoutput.table_oid(message)
        tables = [table for table in self._tables.get(oid, ()) if self._commit_lsn >= self._since[table.root]]
        if not tables:
            return
        columns = self._columns[oid]
        position = self._position()
        old, new = pgoutput.row(message, columns)
        self._size_bytes += len(message)
        for table in tables:
            is_incomplete = table in self._incomplete[oid]
            if is_incomplete and not set(table.place_columns) <= set(columns):
                raise OperationFailed(f"earlier changes of '{table.source.title}' lack a key column. Reset the task.")
            is_move = bool(old and new and any(old.get(column) != new.get(column) for column in table.place_columns))
            if old is not None and (new is None or is_move):
                self._changes.append(Change(table, old, is_delete=True, is_move=is_move, position=position))
            if new is not None:
                is_new = is_move or message[pgoutput.KIND] == pgoutput.INSERT
                self._changes.append(
                    Change(table, new, is_move=is_move, is_new=is_new, is_incomplete=is_incomplete, position=position)
                )

    def _take_truncate(self, message: bytes) -> None:
        """Write the waiting changes, and then delete the rows of the truncated tables from the documents."""
        self._flush(len(self._changes))
        oids = pgoutput.truncated(message)
        for table in self._current(table for oid in oids for table in self._tables.get(oid, ())):
            if not oids.issuperset(member.oid for member in table.source.published_members):
                self._reload(table, "only some of the tables that have its rows were truncated")
        for root in self._roots:
            tables = self._current(table for table in root.walk() if table.source.oid in oids)
            if tables and self._writer.is_shared(root):
                self._warn(tables[0], f"the truncated rows have been kept, since {validity.SHARED}")
            elif tables and (kept_id := truncate(self._writer, root, oids, self._loader.has_row)):
                self._warn(root, f"TRUNCATE has kept documents that the task has not written, such as '{kept_id}'")

    def _current(self, tables: Iterable[MappedTable]) -> list[MappedTable]:
        """Return those of the tables whose load has not seen the transaction that is arriving."""
        return [table for table in tables if self._commit_lsn >= self._since[table.root]]

    def _note_transaction(self) -> None:
        """Add the transaction that has just ended to those that the state may name as the last applied one.

        Of several transactions after the last waiting change, only the latest can be the last applied one.
        """
        last_change_lsn = self._changes[-1].position[1] if self._changes else 0
        if self._transactions[-1][0] > last_change_lsn:
            self._transactions.pop()
        self._transactions.append((self._commit_lsn, self._mark))

    def _fetch(self, table: MappedTable, keys: Keys) -> Values | None:
        """Read a row from the source, or return None while queries do not see all streamed transactions yet.

        After None, the row's document is read again later.
        """
        return self._loader.fetch(table, keys) if self._visibility.is_complete() else None

    # ---- commits

    def _position(self) -> Position:
        """Return the position of the stream after the changes that have arrived so far."""
        if self._commit_lsn in (0, self._skipped_lsn):  # what an earlier run has applied stays applied
            return self._end_lsn, self._skipped_lsn, max(self._skipped_count, self._count if self._commit_lsn else 0)
        return self._end_lsn, self._commit_lsn, self._count

    def _advance(self, count: int) -> None:
        """Note in the state that so many of the waiting changes are done."""
        end_lsn, commit_lsn, done = self._changes[count].position if count < len(self._changes) else self._position()
        state = self._writer.state
        state.last_lsn = format_lsn(end_lsn)
        state.partial = (format_lsn(commit_lsn), done) if done and commit_lsn >= end_lsn else ("0/0", 0)
        # Name the last transaction that committed before `end_lsn`. The first of the list was applied earlier.
        applied_count = bisect.bisect_left(self._transactions, (end_lsn, ""), lo=1)
        applied_lsn, self._history.transaction = self._transactions[applied_count - 1]
        self._history.commit_lsn = format_lsn(applied_lsn)

    def _flush(self, count: int) -> None:
        """Write the first `count` waiting changes."""
        if count:
            writer = self._writer
            writer.is_repeat = self._changes[0].position[0] < self._repeat_lsn
            writer.write(self._changes[:count], self._advance)
            del self._changes[:count]
            del self._transactions[:-1]
            self._whole_count = 0
            self._size_bytes = sum(len(value or "") for change in self._changes for value in change.values.values())
            self._activity.lag_seconds = max(0.0, writer.clock.now().timestamp() - self._committed_at)
            self._tick_ms = min(self._tick_ms, self._now_ms() + _BUSY_TICK_MS)

    def _keep_up(self) -> None:
        """Write the whole transactions that wait, and move the state past WAL that has nothing for this task."""
        self._flush(self._whole_count)
        if not self._changes and not self._commit_lsn and self._end_lsn > parse_lsn(self._writer.state.last_lsn):
            self._advance(0)
            self._writer.commit()

    def _after_commit(self) -> None:
        """Note, after each commit of the writer, the LSN that can be confirmed once all members have that commit."""
        self._written_ms = self._now_ms()
        lsn = parse_lsn(self._writer.state.last_lsn)
        if lsn > (self._unconfirmed[-1][1] if self._unconfirmed else self._confirmed_lsn):
            if len(self._unconfirmed) >= limits.CDC_BATCH_ROWS_MAX:
                self._unconfirmed.pop()
            self._unconfirmed.append((self._writer.etag, lsn))
        self._keep_alive()

    def _keep_alive(self) -> None:
        """Send a status now and then during long work, or the server gives up on this client."""
        if self._now_ms() - self._sent_ms >= _IDLE_TICK_MS:
            self._confirm(always=True)

    def _confirm(self, *, always: bool) -> None:
        """Confirm the slot up to what all members have. always: send a status even if that has not advanced."""
        previously_confirmed = self._confirmed_lsn
        if self._unconfirmed:
            etag = self._writer.call(self._writer.surroundings.replicated_etag())
            while self._unconfirmed and (etag is None or self._unconfirmed[0][0] <= etag):
                self._confirmed_lsn = max(self._confirmed_lsn, self._unconfirmed.popleft()[1])
        if always or self._confirmed_lsn != previously_confirmed:
            self._sent_ms = self._now_ms()
            is_quiet = self._sent_ms - self._heard_ms >= limits.CDC_CHECK_PERIOD_MS
            self._replication.send(pgoutput.status(self._end_lsn, self._confirmed_lsn, wants_reply=is_quiet))

    # ---- now and then

    def _tick(self, *, is_idle: bool) -> None:
        """Do the periodic work: refresh and repair documents, confirm the slot, report, and check the source.

        is_idle: the last wait for a message has brought none.
        """
        writer, activity = self._writer, self._activity
        now_ms = self._now_ms()
        if is_idle and self._sent_ms - self._heard_ms > 2 * SILENCE_SECONDS * 1_000:
            raise SqlFailed(f"{self._replication.address} has sent nothing for {2 * SILENCE_SECONDS} seconds")
        if self._heard_ms >= self._tick_ms - _IDLE_TICK_MS:
            activity.heard_at = writer.clock.now()
        if is_idle and not self._changes:
            writer.surroundings.is_working = True
            activity.lag_seconds = 0.0
        if now_ms - self._written_ms >= limits.CDC_IDLE_CONFIRM_PERIOD_MS:
            self._keep_up()
        is_check_due = now_ms - self._checked_ms >= limits.CDC_CHECK_PERIOD_MS
        previous_conflict_count = self._conflict_count
        self._conflict_count = writer.holdings.conflict_count()
        if self._conflict_count and (is_check_due or self._conflict_count != previous_conflict_count):
            refresh_conflicts(writer, self._roots, self._loader.has_row)
        while writer.state.refreshing and self._visibility.is_complete():
            self._loader.refresh()
        self._write_postponed()
        self._repair()
        self._confirm(always=now_ms - self._sent_ms >= limits.CDC_CHECK_PERIOD_MS)
        writer.report()
        if is_check_due:
            self._check_source()
            if (writer.contested_keys or writer.reduced_tables) and self._visibility.is_complete():
                self._duplicates.search_changed()
                activity.duplicate_warnings = self._duplicates.warnings()
        is_busy = now_ms - self._written_ms < _IDLE_TICK_MS
        if is_busy or is_check_due:
            self._read_slot_status()
        self._tick_ms = self._now_ms() + (_BUSY_TICK_MS if is_busy else _IDLE_TICK_MS)

    def _write_postponed(self) -> None:
        """Try the postponed documents once the stream has brought the changes that may free their values."""
        if not self._writer.postponed:
            self._postponed_lsn = 0
            return
        if not self._postponed_lsn:
            self._read_slot_status()
            self._postponed_lsn = 0 if self._activity.slot is None else self._activity.slot.end_lsn
        if self._end_lsn >= self._postponed_lsn and self._visibility.is_complete():
            self._postponed_lsn = 0
            self._flush(self._whole_count)
            write_postponed(self._writer, self._loader, self._roots)

    def _repair(self) -> None:
        """Read the documents that a verification names from the source again."""
        repairs, state = self._activity.repairs, self._writer.state
        while not repairs.empty() and not state.refreshing and self._visibility.is_complete():
            documents, done = repairs.get()
            if done.set_running_or_notify_cancel():
                state.refreshing = documents
                self._loader.refresh(is_confirmed=True)
                done.set_result(None)

    def _read_slot_status(self) -> None:
        self._activity.slot = read_slot(self._session, self._names.slot)

    # ---- what makes the documents stale

    def _check_source(self) -> None:
        """Raise SourceChanged if the tables or the publication have changed.

        Replication does not tell of migrations, nor of a table that is dropped or no longer published.
        """
        session, writer, publication = self._session, self._writer, self._names.publication
        undo_harmful(session, publication, writer.surroundings.alterations())
        bound_sources = {table.definition.source: table.source for tables in self._tables.values() for table in tables}
        if read_tables(session, bound_sources) != bound_sources or plan_setup(session, self._roots, publication).steps:
            raise SourceChanged
        observations = observe(session, self._roots, publication)
        if any(validity.why_stale(session, writer, root, observations) for root in self._roots):
            raise SourceChanged
        changed = [validity.take_fingerprints(writer, root, observations) for root in self._roots]
        if any(changed):
            writer.commit()
        self._checked_ms = self._now_ms()

    def _check_columns(self, table: MappedTable, relation: pgoutput.Relation) -> None:
        """Check the source, and reload if a mapped column has another name or type in the stream than now."""
        sent = {name for name, _ in relation.columns}
        expected = [column for column in table.source.columns if column.name in sent or not column.is_generated]
        columns = [(column.name, column.type_oid) for column in expected]
        if relation.columns != columns:
            self._flush(self._whole_count)
            self._check_source()
            used = sent.intersection(table.used_columns)
            in_stream = [(name, type_oid) for name, type_oid in relation.columns if name in used]
            in_catalog = [(name, type_oid) for name, type_oid in columns if name in used]
            if in_stream != in_catalog:
                self._reload(table, "rows were written while its columns had other names or types")

    def _check_identity(self, table: MappedTable, relation: pgoutput.Relation) -> None:
        """Reload if the replica identity, which decides what a change tells of the old row, lacks a key column."""
        if not relation.identity.issuperset(table.place_columns):
            self._reload(table, "rows were written while its replica identity lacked a key column")

    def _check_partition(self, table: MappedTable, relation: pgoutput.Relation) -> None:
        """Check a partition from which rows follow. If it no longer exists, reload the collection or warn."""
        if all(member.oid != relation.oid for member in table.source.members):
            self._flush(self._whole_count)
            self._visibility.is_complete()  # waits until queries see the transaction, which may have created it
            self._check_source()
            reason = "rows were written to a partition that is gone"
            if not self._sparing.applies_to(table.root):
                self._reload(table, reason)
            self._warn(table, reason)
        self._check_identity(table, relation)

    def _warn(self, table: MappedTable, reason: str) -> None:
        """Store the warning that a table's collection may be stale, and go on."""
        self._sparing.note(self._writer, table.root, f"table '{table.source.title}': {reason}")
        self._activity.staleness_warnings = self._sparing.warnings(self._writer.state)
        self._writer.commit()

    def _warn_of_unrecognized(self, table: MappedTable, document_id: str) -> None:
        """Warn that a document has an item whose key a client has changed. The next commit stores the warning.

        The document is not read again, since that would drop that item, with what others have added to it.
        """
        state = self._writer.state
        if not self._sparing.is_noted(state, table.root):
            reason = (
                f"a row of '{table.source.title}' was not found in '{document_id}', where an item has been saved "
                "without its key properties, or with other values in them"
            )
            self._sparing.note(self._writer, table.root, reason)
            self._activity.staleness_warnings = self._sparing.warnings(state)

    def _reload(self, table: MappedTable, reason: str) -> NoReturn:
        """End the run so that the next one reloads a table's collection, or fail if only a reset may do that."""
        self._flush(self._whole_count)
        reason = f"table '{table.source.title}': {reason}"
        if self._sparing.applies_to(table.root):
            raise OperationFailed(f"{reason}. Reset the task, which removes what is not in the source.")
        validity.invalidate(self._writer, table.root, reason)
        self._writer.commit()
        raise SourceChanged
