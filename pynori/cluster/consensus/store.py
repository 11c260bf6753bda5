"""Stores a node's copy of the cluster's state, and its Raft log, in one environment of the engine. See TABLES.md.

The state is a number of tables with string keys. *Small* tables hold JSON, and are loaded into memory. *Large* tables
grow with the users' data, hold bytes, and are read from the disk on demand.

One `write` is one transaction and one sync. It stores new entries, term and vote, and the changes of the applied
entries together with the index of the last of them, so that a restart can neither skip nor repeat one.

The tables exist in two sets of trees, and the *generation* (0 or 1) says which is in use. A snapshot from another node
is *staged* in the other set, and `switch` then changes the generation.
"""

from __future__ import annotations

import contextlib
import itertools
import shutil
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import msgspec
from pynori_core.base import DiskError, DiskFull, NotFound, Poisoned, UnknownOutcome
from pynori_core.storage import Env

from pynori import limits
from pynori.cluster.consensus import wire
from pynori.cluster.consensus.entries import Mark, marks_of
from pynori.cluster.raft.types import Entry, HardState, Membership
from pynori.runtime.files import filesystem
from pynori.runtime.files.folders import sync_directory
from pynori.runtime.files.replacement import finish_replacement, replace_files
from pynori.security.key_ring import is_encrypted
from pynori.security.keys import Key
from pynori.upgrade.cluster.notes import convert_notes

# Changes of one transaction: (table, key) -> the new value, bytes in a table of LARGE_TABLES; None to remove.
Changes = Mapping[tuple[str, str], Any]
Changed = Set[tuple[str, str]]  # (table, key) of what has changed
Tables = dict[str, dict[str, Any]]

# TABLES.md describes each table.
SMALL_TABLES = (
    "cluster", "records", "identities", "creating", "deleting", "cluster_transactions", "compare_exchange_counts",
    "purging", "transactions_applied", "decisions", "task_statuses", "subscriptions",
)  # fmt: skip
LARGE_TABLES = ("compare_exchange", "compare_exchange_expiry", "transactions", "requests", "requests_order")

_STATE_TREE = b"state"
_LOG_TREE = b"raft.log"
_APPLIED_KEY = b"applied"
_APPLIED_TERM_KEY = b"applied_term"
_MEMBERSHIP_KEY = b"membership"
_HARD_STATE_KEY = b"hard_state"
_PROMISES_KEY = b"promises"
_BEFORE_KEY = b"before_log"  # index and term of the entry before the first one that is kept
_NODE_KEY = b"node"
_RECENT_KEY = b"recent"  # the marks (see `entries.py`) that came with the last snapshot
_RECENT_NEXT_KEY = b"recent.next"  # the marks of a snapshot that is being staged
_RECENT_PART = "@recent"  # of a dump
_GENERATION_KEY = b"generation"  # which of the two sets of trees holds the tables
_TABLE_PREFIXES = ("table.", "table2.")

# Pages that are not in the data file yet are held in memory. These bounds keep the memory that receiving a snapshot
# needs independent of the snapshot's size.
_SCRATCH_BYTES, _CHECKPOINT_BYTES = limits.STATE_SCRATCH_BYTES_MAX, limits.STATE_CHECKPOINT_BYTES

_encode_part = msgspec.msgpack.Encoder().encode
decode_part = msgspec.msgpack.Decoder(list[tuple[str, bytes, bytes]]).decode


@dataclass(slots=True)
class Loaded:
    """Everything that is read when a node starts."""

    applied: int = 0
    applied_term: int = 0
    membership: Membership = field(default_factory=Membership)
    hard_state: HardState = field(default_factory=HardState)
    promise_count: int = 0  # of the rounds that have stored entries, a term or a vote
    before: tuple[int, int] = (0, 0)  # index and term of the entry before the first of `entries`
    entries: list[Entry] = field(default_factory=list)
    recent: list[Mark] = field(default_factory=list)  # see `entries.py`
    node: dict[str, Any] | None = None  # what this node knows of itself; None: it is new
    tables: Tables = field(default_factory=dict)


@dataclass(slots=True)
class Round:
    """What one transaction writes. Its `entries` replace any that the log has from the first one's index on."""

    entries: Sequence[Entry] = ()
    last_index: int = 0  # of the log before this round; old entries after the new ones are deleted
    hard_state: HardState | None = None
    promise_count: int = 0  # 0: it stays
    applied: int = 0  # 0: nothing was applied
    applied_term: int = 0
    changes: Changes = field(default_factory=dict)
    membership: Membership | None = None
    before: tuple[int, int] | None = None  # entries up to this one are no longer needed
    first_index: int = 0  # of the log before this round
    node: Mapping[str, Any] | None = None  # what this node knows of itself from now on


class Store:
    """The files of the cluster's state. Calls block on the disk, so the event loop may make only single reads."""

    __slots__ = ("_directory", "_env", "_generation", "_key", "_tables")

    def __init__(self, env: Env, directory: Path | None = None, key: Key | None = None) -> None:
        self._env = env
        self._directory = directory
        self._key = key
        self._generation = 0  # of the trees that hold the tables
        self._tables: tuple[str, ...] = ()  # all of them, once loaded

    @classmethod
    def open(cls, directory: Path | None, key: Key | None = None) -> Store:
        """Open the state in `directory`, creating it when there is none; None: in memory."""
        if directory is None:
            return cls(Env.create(None))
        return cls(_environment(directory, key), directory, key)

    def reopen(self) -> None:
        """Close the files and recover them, after a failed write."""
        if self._directory is not None:
            with contextlib.suppress(DiskError, DiskFull, Poisoned, UnknownOutcome):  # the journal has every commit
                self._env.close()
            self._env = _environment(self._directory, self._key)

    def keep_copy(self) -> None:
        """Copy the state into the folder `System.removed`, in place of an earlier copy."""
        if self._directory is None:
            return
        finished, unfinished = _folders_of_copy(self._directory)
        shutil.rmtree(unfinished, ignore_errors=True)
        try:
            _copy_trees(self._env, unfinished, self._key)
            shutil.rmtree(finished, ignore_errors=True)
            unfinished.rename(finished)
        finally:
            shutil.rmtree(unfinished, ignore_errors=True)
        sync_directory(finished.parent)

    def load(self, tables: tuple[str, ...]) -> Loaded:
        """Read everything that a node needs to start. `tables` names the small tables."""
        self._tables = (*tables, *LARGE_TABLES)
        with self._env.write() as txn:
            # A table that is new in this version gets its tree here: nothing below has to ask whether it is there.
            self._generation = _number(txn.tree(_STATE_TREE, create=True).get(_GENERATION_KEY))
            for table in self._tables:
                txn.tree(self._tree(table), create=True)
            txn.tree(_LOG_TREE, create=True, integer=True)
        loaded = Loaded(tables={table: {} for table in tables})
        with self._env.read() as txn:
            state = txn.tree(_STATE_TREE)
            node = state.get(_NODE_KEY)
            loaded.node = None if node is None else msgspec.json.decode(bytes(node))
            loaded.applied = _number(state.get(_APPLIED_KEY))
            loaded.applied_term = _number(state.get(_APPLIED_TERM_KEY))
            membership = state.get(_MEMBERSHIP_KEY)
            if membership is not None:
                loaded.membership = wire.decode_membership(bytes(membership))
            loaded.hard_state = _hard_state(txn)
            loaded.promise_count = _number(state.get(_PROMISES_KEY))
            before = state.get(_BEFORE_KEY)
            if before is not None:
                loaded.before = msgspec.json.decode(bytes(before), type=tuple[int, int])
            loaded.recent = _recent(txn, loaded.applied)
            loaded.entries = [wire.decode_entry(bytes(value)) for _, value in txn.tree(_LOG_TREE, integer=True).items()]
            for table in tables:
                for key, value in txn.tree(self._tree(table)).items():
                    loaded.tables[table][bytes(key).decode("utf-8")] = msgspec.json.decode(bytes(value))
        convert_notes(loaded.tables)
        return loaded

    def begin(self, node: Mapping[str, Any], membership: Membership, index: int) -> None:
        """Reset the store to empty tables and an empty log, as if everything up to `index` had been applied."""
        with self._env.write() as txn:
            self._clear(txn)
            self._put_start(txn, index, 1 if index else 0, membership)
            txn.tree(_STATE_TREE).put(_NODE_KEY, msgspec.json.encode(node))

    def adopt(self, node: Mapping[str, Any], membership: Membership) -> None:
        """Give the stored tables a node and an empty log. Unlike `begin`, this keeps them."""
        with self._env.write() as txn:
            index = _number(txn.tree(_STATE_TREE).get(_APPLIED_KEY))
            self._put_start(txn, index, 1, membership)
            txn.tree(_STATE_TREE).put(_NODE_KEY, msgspec.json.encode(node))

    def write(self, work: Round, *, clears_log: bool = False) -> None:
        """Make a round durable in one transaction, or raise and leave everything as it was."""
        with self._env.write() as txn:
            if clears_log:
                self._clear_log(txn)
            state, log = txn.tree(_STATE_TREE), txn.tree(_LOG_TREE, integer=True)
            if work.entries:
                first = work.entries[0].index
                for index in range(first + len(work.entries), work.last_index + 1):
                    log.delete(index)
                for entry in work.entries:
                    log.put(entry.index, wire.encode_entry(entry))
            if work.hard_state is not None:
                state.put(_HARD_STATE_KEY, _hard_state_bytes(work.hard_state))
            if work.promise_count:
                state.put(_PROMISES_KEY, _number_bytes(work.promise_count))
            if work.applied:
                state.put(_APPLIED_KEY, _number_bytes(work.applied))
                state.put(_APPLIED_TERM_KEY, _number_bytes(work.applied_term))
            if work.membership is not None:
                state.put(_MEMBERSHIP_KEY, wire.encode_membership(work.membership))
            if work.node is not None:
                state.put(_NODE_KEY, msgspec.json.encode(work.node))
            if work.before is not None:
                for index in range(work.first_index, work.before[0] + 1):
                    log.delete(index)
                state.put(_BEFORE_KEY, msgspec.json.encode(work.before))
            changed_tables = {table for table, _ in work.changes}
            trees = {table: txn.tree(self._tree(table)) for table in changed_tables}
            for (table, key), value in work.changes.items():
                tree = trees[table]
                if value is None:
                    tree.delete(key.encode("utf-8"))
                else:
                    tree.put(key.encode("utf-8"), value if table in LARGE_TABLES else msgspec.json.encode(value))

    # ---- large tables, read from the disk

    def get(self, table: str, key: str) -> bytes | None:
        """A durable value of a large table."""
        with self._env.read() as txn:
            value = txn.tree(self._tree(table)).get(key.encode("utf-8"))
            return None if value is None else bytes(value)

    def scan(
        self, table: str, prefix: str, skip: int = 0, limit: int | None = None, start: str = ""
    ) -> Iterator[tuple[str, bytes]]:
        """Yield key and value for the keys of a large table that begin with `prefix`, from `start` on, in order."""
        begin = prefix.encode("utf-8")
        end = begin + b"\xff"  # UTF-8 never has this byte.
        with self._env.read() as txn:
            items = txn.tree(self._tree(table)).items(max(begin, start.encode("utf-8")), end)
            for key, value in itertools.islice(itertools.islice(items, skip, None), limit):
                yield key.decode("utf-8"), value

    def page(self, table: str, prefix: str, skip: int, limit: int, start: str = "") -> list[bytes]:
        """Return the values that `scan` would yield. Skipped entries and keys are not copied."""
        begin = prefix.encode("utf-8")
        first = max(begin, start.encode("utf-8"))
        with self._env.read() as txn:
            values: list[bytes] = txn.tree(self._tree(table)).values(first, begin + b"\xff", skip, limit)
        return values

    # ---- the whole state, for a node that has fallen too far behind

    def position(self) -> tuple[int, int, Membership]:
        """Return the applied index, its term, and the membership."""
        with self._env.read() as txn:
            return _position(txn)

    def dump(self) -> Dump:
        """Open a reader of the whole state as it is now. The caller must close it."""
        return Dump(self._env.read(), self._tables, self._generation)

    def clear_next(self) -> bool:
        """Delete some keys of the unused set of trees, and return whether it is empty now.

        That set may hold a state that was replaced, or a snapshot that arrived incomplete.
        """
        deletions_left = limits.STATE_CLEAR_STEP
        with self._env.write() as txn:
            txn.tree(_STATE_TREE).delete(_RECENT_NEXT_KEY)
            for table in self._tables:
                tree = txn.tree(_tree_name(table, 1 - self._generation), create=True)
                keys = [bytes(key) for key in itertools.islice(tree, deletions_left)]
                for key in keys:
                    tree.delete(key)
                deletions_left -= len(keys)
        return deletions_left > 0

    def stage(self, part: bytes) -> None:
        """Write a part of a snapshot to the unused set of trees. `clear_next` must empty it before the first part."""
        with self._env.write() as txn:
            for table, key, value in decode_part(part):
                if table == _RECENT_PART:
                    txn.tree(_STATE_TREE).put(_RECENT_NEXT_KEY, value)
                elif table in self._tables:
                    txn.tree(_tree_name(table, 1 - self._generation), create=True).put(key, value)

    def switch(self, index: int, term: int, membership: Membership, hard_state: HardState | None) -> None:
        """Make the completely staged snapshot the current state, with an empty log, in one transaction.

        If `hard_state` is None, the stored term and vote are kept, because a vote that was cast stays binding.
        """
        generation = 1 - self._generation
        with self._env.write() as txn:
            chosen = _hard_state(txn) if hard_state is None else hard_state
            self._clear_log(txn)
            self._put_start(txn, index, term, membership)
            state = txn.tree(_STATE_TREE)
            state.put(_HARD_STATE_KEY, _hard_state_bytes(replace(chosen, commit=max(chosen.commit, index))))
            marks = state.get(_RECENT_NEXT_KEY)
            state.put(_RECENT_KEY, b"[]" if marks is None else bytes(marks))
            state.delete(_RECENT_NEXT_KEY)
            for table in self._tables:
                txn.tree(_tree_name(table, generation), create=True)
            state.put(_GENERATION_KEY, _number_bytes(generation))
        self._generation = generation

    def _clear_log(self, txn: Any) -> None:
        log = txn.tree(_LOG_TREE, integer=True)
        for index in list(log):
            log.delete(index)

    def _clear(self, txn: Any) -> None:
        self._clear_log(txn)
        for table in self._tables:
            tree = txn.tree(self._tree(table))
            for key in [bytes(key) for key in tree]:
                tree.delete(key)

    def _put_start(self, txn: Any, index: int, term: int, membership: Membership) -> None:
        """Record that everything up to `index` is committed and applied, and that the log begins after it."""
        state = txn.tree(_STATE_TREE)
        state.put(_APPLIED_KEY, _number_bytes(index))
        state.put(_APPLIED_TERM_KEY, _number_bytes(term))
        state.put(_MEMBERSHIP_KEY, wire.encode_membership(membership))
        state.put(_BEFORE_KEY, msgspec.json.encode((index, term)))
        state.put(_HARD_STATE_KEY, _hard_state_bytes(HardState(term, 0, index)))

    def _tree(self, table: str) -> bytes:
        return _tree_name(table, self._generation)

    def close(self) -> None:
        self._env.close()


def read_tables(env: Env) -> tuple[str, Tables]:
    """Return the node's tag, or "" if it has none, and the small tables of a state that may be open read-only."""
    tables: Tables = {table: {} for table in SMALL_TABLES}
    node = None
    generation = 0
    with env.read() as txn:
        with contextlib.suppress(NotFound):  # `Store.load` has yet to create the tree.
            state = txn.tree(_STATE_TREE)
            node = state.get(_NODE_KEY)
            generation = _number(state.get(_GENERATION_KEY))
        for table, values in tables.items():
            with contextlib.suppress(NotFound):
                for key, value in txn.tree(_tree_name(table, generation)).items():
                    values[bytes(key).decode("utf-8")] = msgspec.json.decode(bytes(value))
        return "" if node is None else msgspec.json.decode(bytes(node))["tag"], tables


def _environment(directory: Path, key: Key | None) -> Env:
    opener = Env.open if filesystem.exists(directory) else Env.create
    return opener(str(directory), scratch_bytes_max=_SCRATCH_BYTES, checkpoint_bytes=_CHECKPOINT_BYTES, key=key)


def encrypt_store(directory: Path, key: Key, make_copy: Callable[[Path, Path, Key], None] | None = None) -> None:
    """Replace a closed store with an encrypted copy. A call after a crash finishes the work.

    `make_copy` takes the place of `copy_store`. It gets the folder, the new folder and the key.
    """
    directory = directory.resolve()
    finish_replacement(directory)
    copy = directory.with_name(f".encrypting-{directory.name}")
    if filesystem.exists(copy):
        shutil.rmtree(copy)
    if is_encrypted(directory):
        return
    try:
        (make_copy or copy_store)(directory, copy, key)
    except BaseException:
        shutil.rmtree(copy, ignore_errors=True)  # it may have filled the disk
        raise
    replace_files(directory, copy)
    if filesystem.exists(copy):
        shutil.rmtree(copy)


def encrypt_kept_copy(directory: Path, key: Key) -> None:
    """Encrypt what `Store.keep_copy` has left beside a closed store, if anything."""
    finished, unfinished = _folders_of_copy(directory)
    shutil.rmtree(unfinished, ignore_errors=True)
    if filesystem.exists(finished):
        encrypt_store(finished, key)


def _folders_of_copy(directory: Path) -> tuple[Path, Path]:
    """Return the folder of a removed node's last state, and the one in which that is built."""
    return directory.with_name(f"{directory.name}.removed"), directory.with_name(f".{directory.name}.removed")


def copy_store(directory: Path, copy: Path, key: Key) -> None:
    with _environment(directory, None) as source:
        _copy_trees(source, copy, key)


def _copy_trees(source: Env, copy: Path, key: Key | None) -> None:
    tables = [_tree_name(table, generation) for table in (*SMALL_TABLES, *LARGE_TABLES) for generation in (0, 1)]
    with _environment(copy, key) as target, source.read() as txn:
        for name in (_STATE_TREE, _LOG_TREE, *tables):
            try:
                items = txn.tree(name).items()
            except NotFound:
                continue
            while _copy_part(items, target, name):
                pass


def _copy_part(items: Iterator[tuple[Any, bytes]], target: Env, name: bytes) -> bool:
    """Copy some items of a tree in one transaction, and return whether more may follow."""
    with target.write() as txn:
        tree = txn.tree(name, create=True, integer=name == _LOG_TREE)
        size_bytes = 0
        for count, (key, value) in enumerate(items):
            tree.put(key, value)
            size_bytes += len(value)
            if size_bytes >= limits.STATE_PART_SIZE_BYTES or count >= limits.STATE_CLEAR_STEP:
                return True
    return False


class Dump:
    """The whole state as of one transaction, which stays open until `close`; read in parts of bounded size.

    Calls block on the disk, and may come from several threads.
    """

    __slots__ = ("_generation", "_items", "_lock", "_tables", "_txn", "index", "membership", "term")

    def __init__(self, txn: Any, tables: Sequence[str], generation: int) -> None:
        self._txn = txn
        self._tables = tables
        self._generation = generation
        self._lock = threading.Lock()  # `close` may be called while another thread still reads a part.
        self.index, self.term, self.membership = _position(txn)
        self._items: Iterator[tuple[str, bytes, bytes]] = self._read()

    def next_part(self) -> bytes | None:
        """Return the next [table, key, value] items as MessagePack, or None at the end.

        A part has at most STATE_PART_SIZE_BYTES, plus one item.
        """
        with self._lock:
            items: list[tuple[str, bytes, bytes]] = []
            size_bytes = 0
            for item in self._items:
                items.append(item)
                size_bytes += len(item[1]) + len(item[2])
                if size_bytes >= limits.STATE_PART_SIZE_BYTES:
                    break
            return _encode_part(items) if items else None

    def scan(self, table: str, prefix: str) -> Iterator[tuple[bytes, bytes]]:
        """Yield the keys of a table that begin with `prefix`, without it, and their values. Not thread-safe."""
        begin = prefix.encode("utf-8")
        for key, value in self._txn.tree(_tree_name(table, self._generation)).items(begin):
            full_key = bytes(key)
            if not full_key.startswith(begin):
                return
            yield full_key[len(begin) :], bytes(value)

    def _read(self) -> Iterator[tuple[str, bytes, bytes]]:
        yield _RECENT_PART, b"", msgspec.json.encode(_recent(self._txn, self.index))
        for table in self._tables:
            for key, value in self._txn.tree(_tree_name(table, self._generation)).items():
                yield table, bytes(key), bytes(value)

    def close(self) -> None:
        with self._lock:
            self._items = iter(())
            self._txn.close()


def _position(txn: Any) -> tuple[int, int, Membership]:
    state = txn.tree(_STATE_TREE)
    membership = state.get(_MEMBERSHIP_KEY)
    return (
        _number(state.get(_APPLIED_KEY)),
        _number(state.get(_APPLIED_TERM_KEY)),
        Membership() if membership is None else wire.decode_membership(bytes(membership)),
    )


def _recent(txn: Any, applied: int) -> list[Mark]:
    """Return the marks of the last applied commands: those that came with a snapshot, and those in the log."""
    snapshot_marks = txn.tree(_STATE_TREE).get(_RECENT_KEY)
    marks = [] if snapshot_marks is None else msgspec.json.decode(bytes(snapshot_marks), type=list[Mark])
    entries = (wire.decode_entry(bytes(value)) for _, value in txn.tree(_LOG_TREE, integer=True).items())
    return marks + marks_of(entries, applied)


def _hard_state(txn: Any) -> HardState:
    stored = txn.tree(_STATE_TREE).get(_HARD_STATE_KEY)
    return HardState() if stored is None else HardState(*msgspec.json.decode(bytes(stored), type=tuple[int, int, int]))


def _hard_state_bytes(hard_state: HardState) -> bytes:
    return msgspec.json.encode((hard_state.term, hard_state.vote, hard_state.commit))


def _tree_name(table: str, generation: int) -> bytes:
    return (_TABLE_PREFIXES[generation] + table).encode("ascii")


def _number_bytes(number: int) -> bytes:
    return number.to_bytes(8, "big")


def _number(value: Any) -> int:
    return 0 if value is None else int.from_bytes(bytes(value), "big")
