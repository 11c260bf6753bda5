"""Writes documents to an embedded database that has unique fields, usually without waiting for an index.

Each unique field, or group of fields, has an index. The safe way to check a value is `unique.check`, which waits until
that index has caught up and then queries it. Doing so for each put would cost a commit of the index every time.

But once the index has been up to date, every value is either in the index or was written since. `UniqueWriter`
remembers those *later values* in memory. A value is free if neither the index, however stale, nor the later values have
it for another document.

This holds only while every write passes through here. The writer therefore *notes* the etags of its writes. A gap shows
that some other write has happened, and the later values are then dropped. Whenever there is any doubt, `unique.check`
decides.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import msgspec
from pynori_core.base import EngineError
from pynori_core.documents import Batch, CommandResult, DocumentStore
from pynori_core.writer import DocumentWriter

from pynori.api import unique
from pynori.api.backend import Backend, Command, Rules, Transaction
from pynori.api.document import METADATA
from pynori.api.names import folded
from pynori.api.records import Metadata
from pynori.api.values import moment_of
from pynori.errors import PynoriError

if TYPE_CHECKING:
    from pynori_core.index import IndexStore

    from pynori.api.unique import Claim, Value
    from pynori.embed.operations import OpenFiles
    from pynori.indexes.indexes import Indexes

VALUES_KEPT = 8_192  # The later values that are kept for one index. With more, a write waits for the index.


class _ValueReader:
    """Decodes the collection of a document and the values of all unique fields in one pass.

    `read` returns a struct with an attribute for each field. `rules` maps each lower-case collection to its unique
    rules, each as (its fields, their attributes in that struct, the name of its index).
    """

    def __init__(self, source: Rules) -> None:
        self.source = source
        names = {name for rules in source.values() for fields in rules for name in fields} - {METADATA}
        attributes = {name: f"field{number}" for number, name in enumerate(names)} | {METADATA: "metadata"}
        struct_fields: list[Any] = [
            ("metadata", Metadata),
            *((attributes[name], str | int | None, None) for name in names),
        ]
        renamed = {attribute: name for name, attribute in attributes.items()}
        self.read: Callable[[bytes], Any] | None = None
        with suppress(ValueError):  # a struct takes no name with a quote or a backslash
            self.read = msgspec.json.Decoder(
                msgspec.defstruct("Values", struct_fields, rename=renamed, gc=False)
            ).decode
        self.rules = {
            collection: [(fields, [attributes[name] for name in fields], index) for fields, index in rules.items()]
            for collection, rules in source.items()
        }


class UniqueWriter:
    """Checks the unique values of writes, and executes them. Any thread may write."""

    def __init__(
        self, backend: Backend, held: OpenFiles, store: DocumentStore, writer: DocumentWriter, timeout_ms: int
    ) -> None:
        self._backend = backend
        self._store = store
        self._held = held
        self._writer = writer
        self._reader = _ValueReader({})
        self._timeout_ms = timeout_ms
        # Held from the check of values until their write. It also guards _stores and _later.
        self._claiming = threading.Lock()
        self._lock = threading.Lock()  # guards _etag, and the replacement of _reader
        self._etag = -1  # all writes up to it are noted
        # By the name of an index: its files when it was up to date. A reset of the index replaces them.
        self._stores: dict[str, object] = {}
        # By the name of an index: the later values, each with the lower-case id of its document, or None if that is
        # unknown.
        self._later: dict[str, dict[Value, str | None]] = {}

    def write(self, rules: Rules, transaction: Transaction) -> list[CommandResult]:
        """Write a transaction if its unique values are free.

        Raises DuplicateValue, and the errors of `unique.check` and of the engine.
        """
        held = self._held
        if not (claims := unique.claims_of(self._backend, rules, transaction)):
            return self._note_etags(held.execute(transaction.native))
        queries = held.loaded_queries()
        with self._claiming:
            if not self._are_free(queries.indexes, rules, transaction, claims):
                unique.check(
                    lambda query: queries.answer(query.body),
                    self._backend,
                    rules,
                    transaction,
                    claims,
                    self._timeout_ms,
                )
                # These indexes are now up to date, so their later values start empty.
                for collection, fields in {value[:2] for value in claims}:
                    self._later[rules[collection][fields]] = {}
            results = held.execute(transaction.native)
            for value, claim in claims.items():
                later = self._later[rules[value.collection][value.fields]]
                later[value] = folded(claim.id) if _is_whole(claim.id) else None
            return self._note_etags(results)

    def put_if_free(self, rules: Rules, command: Command, batch: Batch) -> CommandResult | None:
        """Try the fast path of `write`, for one put whose unique values are strings or integers and are certainly free.

        `batch` has the put. Return None if nothing was written, so that `write` has to decide. Raises EngineError.
        """
        reader = self._reader
        if reader.source is not rules:
            reader = _ValueReader(rules)
            with self._lock:
                self._reader = reader
        if reader.read is None:
            return None
        try:
            document = reader.read(command.body or b"")
        except (msgspec.DecodeError, UnicodeError, RecursionError):
            return None
        collection, id = folded(document.metadata.collection or ""), folded(command.id)
        if collection not in reader.rules:
            return self._note_etags(self._writer.execute(batch))[0]
        if not _is_whole(id):
            return None
        indexes = self._held.loaded_queries().indexes
        claims = []
        with self._claiming:
            self._forget_unless_noted()
            for fields, attributes, name in reader.rules[collection]:
                values = [getattr(document, attribute) for attribute in attributes]
                if None in values:
                    continue
                store = self._usable_store(indexes, name, 1)
                # The value must belong to no document or to this one, both in the index and among the later values.
                if store is None or _owners(store, values) not in ([], [id]):
                    return None
                later, value = self._later[name], unique.simple_value(collection, fields, values)
                if later.get(value, id) != id:
                    return None
                claims.append((later, value))
            results = self._writer.execute(batch)
            for later, value in claims:
                later[value] = id
            return self._note_etags(results)[0]

    def _are_free(
        self, indexes: Indexes, rules: Rules, transaction: Transaction, claims: Mapping[Value, Claim]
    ) -> bool:
        """Return whether it is certain that no document outside the transaction has one of the claimed values."""
        self._forget_unless_noted()
        rewritten = {folded(command.id) for command in transaction.commands}
        for value, claim in claims.items():
            name = rules[value.collection][value.fields]
            if (store := self._usable_store(indexes, name, len(claims))) is None:
                return False
            try:
                owners = _owners(store, list(map(msgspec.json.decode, claim.texts)))
                later = self._later[name]
            except msgspec.ValidationError:
                return False
            if owners is None or not rewritten.issuperset(owners) or (value in later and later[value] not in rewritten):
                return False
        return True

    def _forget_unless_noted(self) -> None:
        """Drop the later values if the database has had a write that was not noted here."""
        with self._lock:
            etag, noted = self._store.last_etag, self._etag
            self._etag = etag
        if etag != noted:
            self._later.clear()

    def _usable_store(self, indexes: Indexes, name: str, claim_count: int) -> IndexStore | None:
        """Return the files of an index if they and `_later` together have all its values, and otherwise None.

        The result is also None if `_later` has no room for `claim_count` more.
        """
        later, index = self._later.get(name), indexes.get(name)
        store = None if index is None else index.store
        if self._stores.get(name) is not store:
            self._stores[name] = store
            self._later.pop(name, None)
            return None
        if later is None or len(later) + claim_count > VALUES_KEPT or index is None or index.state != "Normal":
            return None
        return store

    def _note_etags(self, results: list[CommandResult]) -> list[CommandResult]:
        """Note the etags of a write whose unique values are all in `_later`, and return its results unchanged."""
        with self._lock:
            for result in results:
                if result.etag == self._etag + 1:
                    self._etag += 1
        return results


def _is_whole(id: str) -> bool:
    """Return whether this is the id that the document will have, and not one that the engine has to complete.

    A number does not count, because a claim uses the position of a command in place of a missing id.
    """
    return id != "" and id[-1] not in "/|" and not id.isdecimal()


def _owners(store: IndexStore, values: list[Any]) -> list[str] | None:
    """Return the lower-case ids of the documents that have these values in an index, or None if it cannot tell."""
    try:
        with store.read() as snapshot:
            matches = None
            for position, value in enumerate(values):
                field = snapshot.field(f"v{position}")
                if field is None or not _has_one_spelling(value):
                    return None
                matches = snapshot.equal(field.number, value, within=matches)
            return [folded(id) for id in snapshot.documents(matches)] if matches else []
    except (EngineError, PynoriError):
        return None


def _has_one_spelling(value: object) -> bool:
    """Return whether no other JSON value could count as equal to this one.

    That is so for integers that a float holds exactly, and for strings that are not times. Whether two spellings of a
    time are the same value depends on declarations, which may be made at any moment.
    """
    if type(value) is str:
        return value[4:5] != "-" or moment_of(value) is None
    return type(value) is int and abs(value) < 2**53
