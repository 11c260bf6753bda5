"""Implements `Collection.put_many`, which stores many objects or the rows of a table.

The rows are taken in chunks, and each chunk is written in one or more transactions. A chunk of simple objects takes a
fast path, `_plan`, each of whose steps handles the whole chunk. All others go through `_store_each`.

Only one transaction is committed at a time, so the stored rows are always the first ones. While a server commits it,
the next one is encoded and *staged*: the server receives and parses it, but does not write it yet. An iterator is not
read ahead, since it may block or depend on the earlier writes. It may also change an object that it has yielded, so
each of its values is *captured* at once: encoded, with its key. Its chunks also end at a size in bytes.

A key may also name a *bare id* (`keys.py`), which is nearly always free. Each transaction checks that it still is.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from copy import deepcopy
from dataclasses import dataclass
from functools import cached_property, lru_cache, partial
from itertools import accumulate, islice, repeat
from operator import add, attrgetter
from typing import TYPE_CHECKING, Any, NamedTuple
from uuid import UUID

import msgspec

from pynori import limits
from pynori.api.backend import BulkTransaction, Command, Transaction, idle_work
from pynori.api.document import ID_COLUMNS, METADATA, Members, bodies_of, members_of
from pynori.api.documents import Documents
from pynori.api.keys import Key, number_of
from pynori.api.long_writes import current_long_write, next_transaction
from pynori.api.names import NAMES_CACHED, folded
from pynori.api.unanswered import is_refusal
from pynori.api.values import to_json
from pynori.errors import (
    ConcurrencyError,
    InvalidArgument,
    InvalidJson,
    KeyCollision,
    LimitExceeded,
    PynoriError,
    TimeoutExpired,
)

if TYPE_CHECKING:
    from pynori.api.round_trip import RoundTrip

# Reading these neither waits nor runs code of the program.
CONTAINERS: tuple[type, ...] = (list, tuple, deque, type({}.values()))
# After these errors of the fast path, the general path retries, or finds the row.
_REFUSALS = (ConcurrencyError, InvalidArgument, InvalidJson, LimitExceeded)


@dataclass(slots=True)
class Captured:
    """A value of an iterator, as it was when it was yielded."""

    receiver: Any  # the object that gets the document's id, or None
    members: Members | bytes
    key: Key | None

    @property
    def size_bytes(self) -> int:
        return len(self.members if isinstance(self.members, bytes) else to_json(self.members))


class _Encoded(NamedTuple):
    """A chunk for the fast path. `keys` is None if the documents get new ids."""

    bodies: list[bytes]
    keys: list[Any] | None
    lacks_ids: bool = False  # The objects and their bodies have a field for the new id.


class _Planned(NamedTuple):
    transaction: BulkTransaction
    unnamed: Sequence[Any]  # its objects, if they have yet to get their ids


@dataclass(slots=True)
class Chunk:
    values: list[Any]
    error: Exception | None = None  # It was raised in place of the next value.
    planned: deque[_Planned] | None = None  # the unwritten transactions of the fast path, once they are known


@lru_cache(NAMES_CACHED)
def _key_decoder(column: str) -> Callable[[bytes], Any]:
    """Return a function that parses a document into an object whose attribute `key` has this column."""
    return msgspec.json.Decoder(msgspec.defstruct("Keyed", [("key", str | int)], rename={"key": column})).decode


def is_table(values: Any) -> bool:
    """Return whether a value is a table of another library. Pynori's own results count as their objects."""
    is_own = type(values).__module__.startswith("pynori.")
    return not is_own and (hasattr(values, "__arrow_c_stream__") or type(values).__name__ == "LazyFrame")


def _with_member(body: bytes, name: str, value: Key | None) -> bytes:
    members = members_of(body)
    members[name] = value
    return to_json(members)


def key_in(column: str, value: Any, members: Members | None) -> Key:
    """Return the key in a row's id column. Raises InvalidArgument if it is empty."""
    cell = value.get(column) if members is None else members.get(column)
    if cell is None and isinstance(value, Mapping):
        cell = value.get(column)  # a column that the class lacks
    key: Key | None = msgspec.json.decode(cell) if isinstance(cell, msgspec.Raw) else cell
    if key is None or key == "":
        raise InvalidArgument(f"each row must have an id in the column '{column}', got an empty value")
    return key


def capture(documents: Documents[Any], column: str | None, value: Any) -> Captured:
    """Return what to store for a value, which later changes of the value do not affect."""
    if type(value) is Captured:  # It comes from an async iterator.
        return value
    model = documents.model
    members = model.usual_text(value) or model.members(value)
    if not isinstance(members, bytes) and isinstance(members.get(METADATA), dict):
        members[METADATA] = deepcopy(members[METADATA])
    if column is None:
        key = documents.own_key(value)
    else:
        key = key_in(column, value, members_of(members) if isinstance(members, bytes) else members)
    return Captured(value if model.id_attribute or model.numbers_ids else None, members, key)


def _take_chunk(rows: Iterator[Any]) -> Iterator[Any]:
    """Yield the next rows of an iterator. Captured ones end with the row that reaches the size of a transaction."""
    size_bytes = 0
    for row in islice(rows, limits.PUT_MANY_DOCUMENTS):
        yield row
        if type(row) is Captured:
            size_bytes += row.size_bytes
            if size_bytes >= limits.PUT_MANY_SIZE_BYTES:
                return


def _receivers(values: list[Any]) -> list[Any]:
    """Return the object that gets the id of each row, or None.

    An object that an iterator uses for several rows gets no id, or its later rows would replace that document.
    """
    if type(values[0]) is not Captured:
        return values
    uses = Counter(id(row.receiver) for row in values)
    for row in values:
        if uses[id(row.receiver)] > 1:
            row.receiver = None
    return [row.receiver for row in values]


class BulkPut:
    """One call of `put_many`.

    `column` names the column that has the ids, if there is one. `table` is given if the rows come from a table with
    such a column. It merges each row into the stored document that the row replaces (`round_trip.py`).
    """

    def __init__(
        self,
        documents: Documents[Any],
        column: str | None,
        table: RoundTrip | None,
        values: Iterable[Any],
        reads_ahead: bool,
    ) -> None:
        self.ids: list[str] = []  # The ids of the rows that are stored so far.
        self._documents = documents
        self._column = column
        self._table = table
        self._reads_all = False  # The stored ids are read before a write, since one had another spelling.
        self._row = 0  # The number of the row that an error would be about, counted from 1.
        self._is_about_all = False  # An error may also be about any earlier row that is not stored yet.
        self._sent_count = 0  # The rows of the present write, unless it is known to have stored nothing.
        self._known_values = values if type(values) in CONTAINERS else ()
        self._rows = iter(values)
        self._reads_ahead = reads_ahead
        self._received_ids: set[str] = set()  # that were generated for the objects of an iterator, and given to them
        self._ahead: Chunk | None = None  # the next chunk, if it has been read
        self._staging_error: Exception | None = None  # It is raised after the write that was under way.

    def run(self) -> list[str]:
        long_write = current_long_write.get()
        if long_write is not None and long_write.describe_progress is None:
            long_write.describe_progress = self._describe_progress
        last_row = None
        try:
            while (chunk := self._next_chunk()).values:
                if type(last_row) is Captured:
                    self._take_id_back(last_row, chunk.values)
                    self._refuse_received_ids(chunk.values)
                self._store(chunk)
                last_row = chunk.values[-1]
                if type(last_row) is Captured:
                    self._note_received_ids(chunk.values)
        except Exception as error:
            error.add_note(f"This is {self._describe_row()}, counted from 1. {self._describe_stored(error)}")
            raise
        except BaseException as interrupt:
            interrupt.add_note(self._describe_progress())
            raise
        return self.ids

    def _describe_progress(self) -> str:
        return f"The first {len(self.ids):,} rows are stored, and those of one more write may be."

    def _take_id_back(self, last_row: Captured, rows: list[Captured]) -> None:
        """Extend the rule of `_receivers` to an object whose first use was the last row of the previous chunk."""
        receiver = last_row.receiver
        if receiver is None or last_row.key is not None:
            return
        for row in rows:
            if row.receiver is receiver and row.key is not None and self._documents.id_of(row.key) == self.ids[-1]:
                row.receiver = None
                row.key = None
                with next_transaction():
                    self._documents.model.forget_id(receiver)

    def _note_received_ids(self, rows: list[Captured]) -> None:
        pairs = zip(rows, self.ids[-len(rows) :], strict=True)
        self._received_ids.update(id for row, id in pairs if row.key is None and row.receiver is not None)

    def _refuse_received_ids(self, rows: list[Captured]) -> None:
        """Raise InvalidArgument if an iterator may have reused an object that has got an id in an earlier chunk.

        Only keeping all objects would tell such a row from one that is meant to replace that document.
        """
        if not self._received_ids:
            return
        for number, row in enumerate(rows, len(self.ids) + 1):
            if row.key is not None and (id := self._documents.id_of(row.key)) in self._received_ids:
                self._row = number
                raise InvalidArgument(
                    f"the row has the id '{id}', which this call has generated for an earlier row, and would replace "
                    "that document. Yield a new object for each row, or put the rows with their own ids first."
                )

    def _describe_row(self) -> str:
        first = len(self.ids) + 1
        if self._is_about_all and first < self._row:
            return f"one of rows {first:,} to {self._row:,}"
        return f"row {self._row:,}"

    @contextmanager
    def _about_next(self, count: int) -> Iterator[None]:
        """Attribute an error to the next `count` unstored rows together."""
        self._row = len(self.ids) + count
        self._is_about_all = True
        yield
        self._is_about_all = False

    def _describe_stored(self, error: Exception) -> str:
        """Say which rows are stored after an error. Some errors of a write do not mean that it has failed."""
        stored_count = len(self.ids)
        if isinstance(error, TimeoutExpired):
            stored_count += self._sent_count
        text = f"The first {stored_count:,} rows are stored."
        if self._sent_count and not isinstance(error, TimeoutExpired):
            text += f" The next {self._sent_count:,} may be stored too."
        return text

    def _commit(self, transaction: Transaction, receivers: Sequence[Any]) -> None:
        """Write a transaction, and give its ids to the objects in `receivers`, which may be None or missing.

        The objects change only within `next_transaction`, so a cancelled call leaves them alone once a later write has
        begun. One that is certainly not stored loses a new id again, which a later put would take for a given one.
        """
        model = self._documents.model
        pairs = zip(receivers, transaction.commands, strict=False)
        rows = [(receiver, command) for receiver, command in pairs if receiver is not None]
        stored_before = len(self.ids)
        with self._about_next(len(transaction.commands)), next_transaction():
            try:
                for receiver, command in rows:
                    self._documents.note_id(receiver, {}, command.id)
                self._send(transaction)
            finally:
                if len(self.ids) == stored_before and not self._sent_count:
                    for receiver, command in rows:
                        if command.is_generated:
                            model.forget_id(receiver)

    def _send(self, transaction: Transaction) -> None:
        """Write a transaction and note the ids of its rows. If an error leaves them stored, note their number."""
        database = self._documents.database
        try:
            self._sent_count = len(transaction.commands)
            self.ids += map(attrgetter("id"), database.write(transaction))
            self._sent_count = 0
        except PynoriError as error:
            if is_refusal(error):
                self._sent_count = 0
            raise

    def _read_chunk(self) -> Chunk:
        chunk = Chunk([])
        try:
            if self._known_values:  # They are in memory anyway.
                chunk.values.extend(islice(self._rows, limits.PUT_MANY_DOCUMENTS))
            else:
                chunk.values.extend(_take_chunk(self._rows))
        except Exception as error:
            chunk.error = error
        return chunk

    def _next_chunk(self) -> Chunk:
        chunk = self._ahead or self._read_chunk()
        self._ahead = None
        self._row = len(self.ids) + len(chunk.values) + 1
        if chunk.error is not None:
            raise chunk.error
        return chunk

    def _store(self, chunk: Chunk) -> None:
        """Write one chunk by the fast path if it applies, and whatever that leaves by the general path."""
        stored_before = len(self.ids)
        with suppress(*_REFUSALS):
            with self._about_next(len(chunk.values)):
                planned = self._plan(chunk.values) if chunk.planned is None else chunk.planned
            while planned:
                self._commit_first(planned)
        if rest := chunk.values[len(self.ids) - stored_before :]:
            if self._ahead is not None:
                self._ahead.planned = None  # Its new ids must follow those that the rest gets now.
            self._store_each(rest)

    def _commit_first(self, planned: deque[_Planned]) -> None:
        """Remove and write the first of a chunk's transactions, and stage the next one meanwhile."""
        transaction, unnamed = planned.popleft()
        outer_work = idle_work.get()
        try:
            idle_work.set(partial(self._stage_next, planned))
            self._commit(transaction, unnamed)
        finally:
            idle_work.set(outer_work)
        if self._staging_error is not None:
            with self._about_next(1 if self._ahead is None else len(self._ahead.values)):
                raise self._staging_error

    def _stage_next(self, planned: deque[_Planned]) -> None:
        idle_work.set(None)  # This runs once, and sends requests itself.
        try:
            if not planned and self._reads_ahead and self._ahead is None:
                self._ahead = chunk = self._read_chunk()
                if chunk.values and chunk.error is None:
                    chunk.planned = planned = self._plan(chunk.values)
            if planned:
                self._documents.database.backend.stage(planned[0].transaction)
        except PynoriError:  # It occurs again when that transaction has its turn.
            return
        except Exception as error:  # That of a signal handler would not.
            self._staging_error = error

    def _encode(self, values: Sequence[Any]) -> _Encoded | None:
        """Return a chunk in the form for the fast path, or None. This has no effects."""
        documents = self._documents
        if type(values[0]) is Captured:
            return self._encode_captured(values)
        if self._column is None and documents.model.shapes and documents.model.has_id:
            return self._encode_with_own_keys(values)
        if self._table is not None or not (bodies := documents.model.usual_bodies(values, documents.name)):
            return None
        if self._column is None:
            return _Encoded(bodies, None)
        try:
            return _Encoded(bodies, list(map(attrgetter("key"), map(_key_decoder(self._column), bodies))))
        except msgspec.DecodeError, TypeError, ValueError:
            return None

    def _encode_captured(self, rows: Sequence[Captured]) -> _Encoded | None:
        texts = [row.members for row in rows if isinstance(row.members, bytes)]
        if len(texts) < len(rows):
            return None
        bodies = bodies_of(texts, self._documents.name)
        keys: list[Any] = [row.key for row in rows]
        kinds = set(map(type, keys))
        model = self._documents.model
        has_id_field = model.id_attribute is not None or model.key_type is not None
        if kinds == {type(None)}:
            return _Encoded(bodies, None, has_id_field)
        if has_id_field:
            are_final = self._column is None and kinds <= {int, str}
        else:
            are_final = kinds <= ({int} if self._column is None else {int, str})
        return _Encoded(bodies, keys) if are_final else None

    def _encode_with_own_keys(self, values: Sequence[Any]) -> _Encoded | None:
        """As `_encode`, for objects whose field `id` has a key in all of them, or None in all."""
        documents = self._documents
        model = documents.model
        try:
            keys: list[Any] = list(map(model.key_of, values, repeat(documents.name)))
        except InvalidArgument:
            return None
        kinds = set(map(type, keys))
        are_final = kinds <= {int, str}
        if model.id_attribute is None:
            lacks_ids = kinds == {type(None)}
        else:
            lacks_ids = all(getattr(value, model.id_attribute, "") is None for value in values)
        if not (are_final or lacks_ids) or (texts := model.usual_texts(values)) is None:
            return None
        return _Encoded(bodies_of(texts, documents.name), None if lacks_ids else keys, lacks_ids)

    def _plan(self, values: list[Any]) -> deque[_Planned]:
        """Return the transactions for a chunk, or none if it needs the general path."""
        planned: deque[_Planned] = deque()
        if (encoded := self._encode(values)) is None:
            return planned
        bodies, keys, lacks_ids = encoded
        backend = self._documents.database.backend
        checks: dict[str, str] = {}
        if keys is None:
            ids = self._new_ids(len(bodies))
            checks = self._checks_of_new(ids)
            if lacks_ids:
                bodies = self._with_ids(bodies, ids)
            commands = list(map(Command, ids, bodies, repeat(""), repeat(False), repeat(True)))
        else:
            ids, checks = self._usual_places(keys)
            commands = list(map(Command, ids, bodies))
        offsets = list(accumulate(map(add, map(len, ids), map(len, bodies)), initial=0))
        unnamed = _receivers(values) if lacks_ids else []
        start = 0
        while start < len(commands):
            end = max(start + 1, bisect_right(offsets, offsets[start] + backend.batch_size_bytes) - 1)
            transaction = BulkTransaction(commands[start:end], checks, offsets[end] - offsets[start])
            planned.append(_Planned(transaction, unnamed[start:end]))
            start = end
        return planned

    def _with_ids(self, bodies: list[bytes], ids: list[str]) -> list[bytes]:
        """Return the JSON of objects with the ids that were generated for them, or with their numbers."""
        documents = self._documents
        text_name, number_name = documents.model.id_fields()
        values = ids if text_name else map(number_of, repeat(documents.prefix), ids)
        return list(map(_with_member, bodies, repeat(text_name or number_name), values))

    def _new_ids(self, count: int, given_ids: Sequence[str] = ()) -> list[str]:
        """Generate ids that no row has as its own, since that row would replace the new document."""
        documents = self._documents
        backend = documents.database.backend
        is_long = len(self.ids) + count >= limits.PUT_MANY_DOCUMENTS or self._ahead is not None
        generate = backend.new_bulk_ids if is_long else backend.new_ids
        chunk_ids = {folded(documents.id_of(id)) for id in given_ids} if count else set()
        ids: list[str] = []
        while len(ids) < count:
            candidates = generate(documents.prefix, count - len(ids), not documents.model.numbers_ids)
            if self._own_ids or chunk_ids:
                candidates = [
                    id for id in candidates if folded(id) not in self._own_ids and folded(id) not in chunk_ids
                ]
            ids += candidates
        return ids

    def _checks_of_new(self, ids: Sequence[str]) -> dict[str, str]:
        """Return the checks that no generated integer key has become a bare id since its range was reserved."""
        documents = self._documents
        if not documents.model.numbers_ids:
            return {}
        return dict.fromkeys((id.removeprefix(documents.prefix) for id in ids), "")

    @cached_property
    def _own_ids(self) -> set[str]:
        """The ids that the rows of a container ask for, in lower case. An invalid row ends the call when it is due."""
        documents = self._documents
        ids: set[str] = set()
        with suppress(InvalidArgument):
            keys = map(documents.model.key_of, self._known_values, repeat(documents.name))
            ids.update(folded(documents.id_of(key)) for key in filter(None, keys))
        return ids

    def _usual_places(self, keys: list[Any]) -> tuple[list[str], dict[str, str]]:
        """Return the ids for some keys, and the checks that their bare ids are free.

        There are no ids unless the keys are valid, in ASCII, and either all ids or all plain ends of ids.
        """
        prefix = self._documents.prefix
        names = list(map(str, keys))
        joined = "\n".join(names) + "\n"
        fits = len(prefix.encode(errors="replace")) + max(map(len, names)) <= limits.ID_SIZE_BYTES_MAX
        if not (fits and joined.isascii() and all(names)) or "/\n" in joined or "|\n" in joined:
            return [], {}
        ids = list(map(self._documents.id_of, names)) if "/" in joined else [prefix + name for name in names]
        if ids == names:
            if self._column in ID_COLUMNS:
                return [], {}
            return ids, dict.fromkeys(filter(None, map(self._documents.twin_of, ids)), "")
        are_plain = "/" not in joined or ids == [prefix + name for name in names]
        return (ids, dict.fromkeys(names, "")) if are_plain else ([], {})

    def _store_each(self, values: list[Any]) -> None:
        """Write a chunk by the general path: encode each value, find its key, and retry after conflicts."""
        documents = self._documents
        stored_before = len(self.ids)
        model = documents.model
        keys: list[Key | None] = []
        members: list[Members | bytes | None] = []
        self._is_about_all = False
        are_captured = type(values[0]) is Captured
        texts = model.usual_texts(values) if self._column is None and not are_captured else None
        for self._row, value in enumerate(values, stored_before + 1):
            if are_captured:
                needs_members = self._column is not None and isinstance(value.members, bytes)
                members.append(members_of(value.members) if needs_members else value.members)
                keys.append(value.key)
            elif self._column is None:
                members.append(texts[len(members)] if texts else model.usual_text(value) or model.members(value))
                keys.append(documents.own_key(value))
            else:
                row_members = None if self._table else model.members(value)
                members.append(row_members)
                keys.append(key_in(self._column, value, row_members))
            if (key := keys[-1]) is not None and type(key) is not int:
                documents.require_whole(key)  # This also refuses a key of a wrong type while its row is known.
        values = _receivers(values)
        for tries_left in reversed(range(limits.UPDATE_TRIES_MAX)):
            done = len(self.ids) - stored_before
            try:
                self._write(values[done:], members[done:], keys[done:])
                return
            except ConcurrencyError:  # a new id is taken, or a document has changed under its row
                if not tries_left:
                    raise
            except KeyCollision:  # That spelling may be one of a key's own.
                if self._reads_all or not tries_left or not any(isinstance(key, UUID) for key in keys):
                    raise
                self._reads_all = True

    def _write(self, values: list[Any], prepared: list[Members | bytes | None], keys: list[Key | None]) -> None:
        """Write rows in as many transactions as their size requires.

        `prepared` has the encoded form of each row, or None if it depends on the stored document. A key of None gets a
        new id.
        """
        documents = self._documents
        stored_before = len(self.ids)
        given_keys = [key for key in keys if key is not None]
        with self._about_next(len(values)):
            given_ids, checks = documents.places_of(given_keys, self._reads_all)
            keys_to_read = given_keys if self._table else []
            stored_by_key = dict(zip(keys_to_read, documents.find_many(keys_to_read, is_for_write=True), strict=True))
            generated_ids = self._new_ids(keys.count(None), given_ids)
            checks |= self._checks_of_new(generated_ids)
            new_ids = iter(generated_ids)
            chosen_ids = iter(given_ids)
        if self._table is not None:
            self._table.note_documents(stored_by_key)
            self._table.note_objects(values[0], stored_by_key.values())
        backend = documents.database.backend
        transaction = backend.transaction(checks)
        written = set()  # The ids that a row has replaced already, whose change vectors are therefore out of date.
        for self._row, (value, members, key) in enumerate(zip(values, prepared, keys, strict=True), stored_before + 1):
            stored = None if key is None else stored_by_key.get(key)
            id = next(new_ids if key is None else chosen_ids)
            id = id if stored is None else stored.id
            if self._table is not None and stored is not None:
                body = self._table.body_over(stored, value)
                command = Command(id, body, None if folded(id) in written else stored.change_vector)
                written.add(folded(id))
            else:
                if not isinstance(members, bytes):
                    row = value if self._table is None else self._table.new_rows.restore(value)
                    members = dict(documents.model.members(row) if members is None else members)
                    if self._column in ID_COLUMNS and key == id:
                        members.pop(self._column, None)
                is_new = key is None
                command = documents.command_for(None, members, id, "" if is_new else None, is_new)
            if transaction.commands and transaction.size_bytes + len(command.body or b"") > backend.batch_size_bytes:
                self._commit(transaction, values[len(self.ids) - stored_before :])
                self._row = len(self.ids) + 1
                transaction = backend.transaction(checks)
            transaction.add(command)
        self._commit(transaction, values[len(self.ids) - stored_before :])
