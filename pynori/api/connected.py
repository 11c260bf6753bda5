"""`Connected` wraps the backend of an open database, and has the logic that is the same for all backends.

That is declaring unique fields, tracking what the function of `Database.transaction` reads (`Running`), and
reconnecting after a fork or in another process.
"""

from __future__ import annotations

import atexit
import os
import weakref
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Protocol

import msgspec

from pynori.api.backend import Backend, Command, Transaction
from pynori.api.classes import Classes, Searches
from pynori.api.former_names import FormerNames
from pynori.api.names import folded, is_possible_id
from pynori.api.options import Options
from pynori.api.records import Stored, Written, metadata_of
from pynori.api.snapshot import ChangeScans
from pynori.api.unpickling import reconnect
from pynori.api.write_order import stop_if_cancelled
from pynori.documents.unique_rules import UnfitRule, UniqueRule
from pynori.errors import (
    DuplicateValue,
    Forbidden,
    InvalidArgument,
    OperationFailed,
    PynoriError,
)
from pynori.runtime.scheduling.threads import run_aside
from pynori.runtime.threadsafe.locking import Locked
from pynori.runtime.threadsafe.weak_set import SharedWeakSet

if TYPE_CHECKING:
    from pynori.api.models import Model
    from pynori.api.precedence import Precedence
    from pynori.api.query_guards import QueryGuards
    from pynori.documents.catalog import Declaration

type Declared = Declaration | FormerNames

CANDIDATES_COUNTED_AT_CLOSE_MAX = 100_000  # about a second
NO_SINGLE_VERSION = "missing, then present"  # in place of a change vector; no document has it

# The calls of `Database.transaction` whose functions this thread or task is inside, innermost last.
running_transactions: ContextVar[tuple[Running, ...]] = ContextVar("running_transactions", default=())


def note_version(reads: dict[str, str], key: str, change_vector: str) -> None:
    """Record the first version of a document that a transaction has read.

    A version never returns, but a document can be missing again. So a read that finds it after all dooms the commit.
    """
    if not reads.setdefault(key, change_vector) and change_vector:
        reads[key] = NO_SINGLE_VERSION


class Running:
    """The state of a `Database.transaction` while its function runs.

    `reads` maps the lower-case id of each document that the function has read to its change vector, or to "" if there
    was no such document. An *outside read* is one that the function made without its session, for example with
    `db.get`.
    """

    write_refusal = (
        "a write in the function of a transaction must go through its session. Change the objects that "
        "the session returns, or use its put(), delete() and where(). Do not call save()."
    )

    def __init__(
        self, database: Connected, reads: dict[str, str], queries: QueryGuards, precedence: Precedence
    ) -> None:
        self.database: Connected | None = database  # None once the function has ended, which its tasks may outlive
        self.reads = reads
        self.queries = queries
        self._precedence = precedence
        self.independent_ids: list[str] = []  # what the function has written outside the transaction
        # The id of a document that the function has read, and then overwritten outside the transaction.
        self.overwritten_id = ""

    def note_outside(self, id: str, change_vector: str) -> None:
        """Record an outside read, so that the commit checks it."""
        if (key := folded(id)) in self.reads:
            note_version(self.reads, key, change_vector)
            return
        if change_vector or is_possible_id(key):
            self.reads[key] = change_vector

    def note_independent_write(self, ids: Sequence[str]) -> None:
        """Record that the function is about to write outside the transaction."""
        self._precedence.renounce()
        self.independent_ids += ids
        for id in ids:
            if folded(id) in self.reads:
                self.overwritten_id = id


class Closable(Protocol):
    def close(self) -> None: ...


class PendingCount(Protocol):
    def settle(self, candidates_max: int) -> int: ...


def _close_all(links: SharedWeakSet[Closable]) -> None:
    for link in links.members():
        link.close()


@contextmanager
def declaring_early(has_rules: bool) -> Iterator[None]:
    """Around a declaration that no write needs yet, ignore the errors that can wait for one."""
    try:
        yield
    except DuplicateValue, UnfitRule:
        raise
    except Forbidden, OperationFailed, InvalidArgument:
        pass  # The rule cannot be stored here, but a program may still read. Its first write gets the error.
    except PynoriError:
        if has_rules:  # Other clients would go on unbound, as when the cluster has no majority.
            raise


class Connected(Locked):
    """An open backend, with the state that all API objects of one database share.

    Every collection, session and scan that needs the backend refers to this object. When the last reference is dropped,
    the backend is closed.
    """

    def __init__(
        self,
        backend: Backend,
        options: Options,
        store_declaration: Callable[[Connected, Declared], None],
        searches: Searches,
    ) -> None:
        super().__init__()  # The lock guards the changes of the attributes from `declarations` to `_broken_rules`.
        self.options = options
        self._store_declaration = store_declaration
        # What this program has declared, and whether each declaration is stored yet.
        self.declarations: dict[Declared, bool] = {}
        self.declaring_models: dict[Declared, Model[Any]] = {}  # of the rules that are interpreted
        self._has_declared = True  # No declaration is pending.
        self._failed_rules: frozenset[Declared] = frozenset()  # Only their own collections try them again.
        self._reported_rules: set[Declared] = set()  # A call has raised their error since they were declared.
        # Why stored documents break a pending rule. Its check is too costly to repeat at every write.
        self._broken_rules: dict[Declared, str] = {}
        self.reopen: Callable[[], Backend] | None = None  # Returns a new backend for the child of a fork.
        # Objects whose attribute `read` comes from the backend, and is replaced with it after a fork.
        self.users: SharedWeakSet[Any] = SharedWeakSet()
        self.classes = Classes(self, searches)
        self.change_scans = ChangeScans()
        self.closers = ExitStack()
        # The connections of subscription workers, which are closed with the database.
        self.links: SharedWeakSet[Closable] = SharedWeakSet()
        # The totals that are not counted yet, of the results that the program still holds.
        self.late_counts: SharedWeakSet[PendingCount] = SharedWeakSet()
        self._use(backend)
        self.closers.callback(_close_all, self.links)
        self._finalizer = weakref.finalize(self, run_aside, self.closers.close)
        self._finalizer.atexit = False
        _in_use.add(self)

    def _use(self, backend: Backend) -> None:
        self.backend = backend
        self.read = backend.reader(None)
        self.closers.callback(backend.close)
        for each in self.users.members():
            each.read = backend.reader(self)

    def close(self) -> None:
        try:
            if self.is_open:
                self.backend.write_order.wait_before_close()
            self._settle_totals()
        finally:
            if self._finalizer.detach() is not None:
                _in_use.discard(self)
                self.closers.close()

    @property
    def is_open(self) -> bool:
        return self in _in_use

    def _settle_totals(self) -> None:
        """Count the outstanding totals before the database closes, within a budget, so that they remain readable."""
        candidates_left = CANDIDATES_COUNTED_AT_CLOSE_MAX
        for count in self.late_counts.members():
            self.late_counts.discard(count)
            candidates_left -= count.settle(candidates_left)

    def __reduce__(self) -> tuple[Any, ...]:
        if self.backend.location.startswith("mem:"):
            raise TypeError("an in-memory database cannot be passed to another process. Use a folder.")
        pending = [declared for declared in self.pending_declarations() if not isinstance(declared, FormerNames)]
        return reconnect, (self.backend.current_location(), self.options, pending, self.backend.identity())

    def running_transaction(self) -> Running | None:
        """Return the innermost transaction of this database whose function the caller is inside, or None."""
        for running in reversed(running_transactions.get()):
            if running.database is self:
                return running
        return None

    def query_guards(self) -> QueryGuards | None:
        """Return where the queries of the caller have to be recorded, or None outside a transaction's function."""
        running = self.running_transaction()
        return None if running is None else running.queries

    def guard_scan(self, collection: str | None, prefix: str = "") -> None:
        """Prepare for a read of a whole collection or, for None, of all. Inside a transaction's function, guard it."""
        if not self.options.allow_partial:
            self.backend.require_no_conflicts(collection, prefix)
        if (guards := self.query_guards()) is not None:
            guards.guard_scan(collection)

    def is_in_transaction(self) -> bool:
        return self.running_transaction() is not None

    def note_read(self, *versions: Stored) -> None:
        """If the caller is inside a transaction's function, make the commit check that these versions are unchanged."""
        if running_transactions.get() and (running := self.running_transaction()) is not None:
            for stored in versions:
                if stored.id and stored.change_vector:
                    running.note_outside(stored.id, stored.change_vector)

    def refuse_in_transaction(self, ids: Iterable[str] = ()) -> None:
        """Raise InvalidArgument if the caller is inside the function of a transaction of this database.

        Call it before any write that bypasses a session. Such a write would be repeated with each attempt, and never
        undone.
        """
        if not running_transactions.get():
            return
        if (running := self.running_transaction()) is not None:
            raise InvalidArgument(running.write_refusal)
        self.note_independent_write(ids)

    def note_independent_write(self, ids: Iterable[str]) -> None:
        """Record a write of these ids in each surrounding transaction of the same database that has read one of them.

        Such a transaction conflicts with its own function, so retrying it will not help.
        """
        surrounding = [running for running in running_transactions.get() if self.is_same(running.database)]
        written_ids = list(ids) if surrounding else []
        for running in surrounding:
            running.note_independent_write(written_ids)

    def is_same(self, other: Connected | None) -> bool:
        location = self.backend.location
        is_shared = other is not None and other.backend.location == location and not location.startswith("mem:")
        return other is self or is_shared

    def write(self, transaction: Transaction) -> Sequence[Written]:
        """Write a transaction, after storing any pending declarations."""
        stop_if_cancelled(begins_write=True)
        self.refuse_in_transaction(command.id for command in transaction.commands)
        if not self._has_declared:
            self.declare_for(transaction.commands)
        if transaction.keeps_expiry:
            from pynori.api.kept_expiry import write_keeping_expiry

            return write_keeping_expiry(self.backend, transaction)
        return self.backend.write(transaction)

    def put(self, command: Command, free_id: str = "") -> Written:
        """As `write`, for the arguments of `Backend.put`."""
        if command.keeps_expiry:
            return self.write(Transaction([command], {free_id: ""} if free_id else None))[0]
        stop_if_cancelled(begins_write=True)
        if running_transactions.get():
            self.refuse_in_transaction([command.id])
        if not self._has_declared:
            self.declare_for([command])
        return self.backend.put(command, free_id)

    def note_declaring_model(self, rules: Iterable[Declared], model: Model[Any]) -> None:
        with self._lock:
            self.declaring_models.update(dict.fromkeys(rules, model))

    def note_declarations(self, declarations: Iterable[Declared]) -> None:
        """Remember some declarations, which `declare` stores at the latest before the next write.

        A repeated one counts too. Only the database knows its catalog, since an administrator may have changed it.
        """
        with self._lock:
            for declaration in declarations:
                self.declarations[declaration] = False
                self._broken_rules.pop(declaration, None)
                self._reported_rules.discard(declaration)
            self._update_has_declared()

    def forget_declarations(self, declarations: Sequence[Declaration]) -> None:
        """Give up those of some declarations that are not stored."""
        with self._lock:
            for declaration in declarations:
                if not self.declarations.get(declaration, True):
                    del self.declarations[declaration]
            self._update_has_declared()

    def pending_declarations(self) -> list[Declared]:
        return [declaration for declaration, is_stored in self.declarations.copy().items() if not is_stored]

    def _update_has_declared(self) -> None:
        self._has_declared = all(self.declarations.values())

    @property
    def has_declared(self) -> bool:
        """Whether all declarations are stored."""
        return self._has_declared

    def declare(self, *collections: str, is_opening: bool = False) -> None:
        """Store the declarations that are not stored yet. Raise only the error of one for these collections.

        A rule that stored documents break raises DuplicateValue only if `is_opening`. From a write, that error would
        say that its own value is taken.
        """
        if self._has_declared:
            return
        for rule in self.pending_declarations():
            is_needed = folded(rule.collection) in map(folded, collections)
            if rule in self._failed_rules and not is_needed:
                continue
            if (reason := self._broken_rules.get(rule)) is not None and is_needed:
                self._reported_rules.add(rule)
                raise InvalidArgument(reason)
            try:
                self._store_declaration(self, rule)
            except PynoriError as error:
                with self._lock:
                    self._failed_rules |= {rule}
                    if isinstance(error, DuplicateValue):
                        self._broken_rules[rule] = f"{error.message} Then open the collection again."
                if not is_needed:
                    continue
                self._reported_rules.add(rule)
                if isinstance(error, DuplicateValue) and not is_opening:
                    raise InvalidArgument(self._broken_rules.get(rule, error.message)) from error
                raise
            with self._lock:
                self.declarations[rule] = True
                self._failed_rules -= {rule}
        with self._lock:
            self._update_has_declared()

    def declare_unreported(self) -> None:
        """Store the rules and indexes whose outcome the program has not learned. Raises the first error."""
        errors = []
        for rule in self.pending_declarations() if self.is_open else ():
            if isinstance(rule, FormerNames) or rule in self._reported_rules:
                continue
            try:
                with declaring_early(has_rules=isinstance(rule, UniqueRule)):
                    self._store_declaration(self, rule)
            except PynoriError as error:
                errors.append(error)
        if errors:
            raise errors[0]

    def declare_for(self, commands: Iterable[Command]) -> None:
        """Call `declare` with the collections into which some commands put documents."""
        collections = set()
        for body in filter(None, (command.body for command in commands)):
            with suppress(msgspec.DecodeError, UnicodeError, RecursionError):  # The write reports invalid JSON.
                collections.add(metadata_of(body).collection or "@empty")
        self.declare(*collections)

    def unique_rules(self, collection: str) -> list[UniqueRule]:
        """Return the unique rules of a collection, whichever program has declared them."""
        self.declare(collection)
        return list(self.backend.catalog(collection).entry(collection).rules)


_in_use: SharedWeakSet[Connected] = SharedWeakSet()


def leave_folders() -> None:
    """Let other processes hold the open folders. This one joins them, or holds them again, at its next call."""
    for database in _in_use.members():
        if database.reopen is not None:
            backend = database.backend
            database._use(database.reopen())
            backend.close()


def _rejoin_all() -> None:
    """In the child of a fork, give each open folder a new backend, which joins the process that has the files open."""
    for each in _in_use.members():
        if each.reopen is not None:
            each._use(each.reopen())


os.register_at_fork(after_in_child=_rejoin_all)


@atexit.register
def _release_all() -> None:
    for each in _in_use.members():
        each.backend.release()
