"""The writes of a holder with unique fields. Most find their values free without waiting for an index.

Once an index has been current, every value is in it or was written since. The holder remembers those later values for
as long as each etag belongs to a write that it has noted. Whatever is in doubt is left to `unique.check`.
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

VALUES_KEPT = 8_192  # for one index; with more, a write waits for it


class _ValueReader:
    """Reads the collection of a document and all unique fields in one pass.

    rules: by lower-case collection, the fields of each rule, their attributes in what `read` returns, and its index.
    """

    def __init__(self, source: Rules) -> None:
        self.source = source
        names = {name for rules in source.values() for fields in rules for name in fields} - {METADATA}
        attributes = {name: f"field{place}" for place, name in enumerate(names)} | {METADATA: "metadata"}
        kinds: list[Any] = [("metadata", Metadata), *((attributes[name], str | int | None, None) for name in names)]
        renamed = {attribute: name for name, attribute in attributes.items()}
        self.read: Callable[[bytes], Any] | None = None
        with suppress(ValueError):  # a struct takes no name with a quote or a backslash
            self.read = msgspec.json.Decoder(msgspec.defstruct("Values", kinds, rename=renamed, gc=False)).decode
        self.rules = {
            collection: [(fields, [attributes[name] for name in fields], index) for fields, index in rules.items()]
            for collection, rules in source.items()
        }


class UniqueWriter:
    """Any thread may write."""

    def __init__(
        self, backend: Backend, held: OpenFiles, store: DocumentStore, writer: DocumentWriter, timeout_ms: int
    ) -> None:
        self._backend = backend
        self._store = store
        self._held = held
        self._writer = writer
        self._reader = _ValueReader({})
        self._timeout_ms = timeout_ms
        self._claiming = threading.Lock()  # from the check of values to their write; guards the last two attributes
        self._lock = threading.Lock()  # guards _etag, and the replacement of _reader
        self._etag = -1  # all writes up to it are noted
        self._stores: dict[str, object] = {}  # by index: the files that were current, which a reset replaces
        self._later: dict[str, dict[Value, str | None]] = {}  # by index: values, and the lower-case ids that wrote them

    def write(self, rules: Rules, transaction: Transaction) -> list[CommandResult]:
        """Raises: DuplicateValue, and what `unique.check` and the engine raise."""
        held = self._held
        if not (claims := unique.claims_of(self._backend, rules, transaction)):
            return self._noted(held.execute(transaction.native))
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
                for collection, fields in {value[:2] for value in claims}:
                    self._later[rules[collection][fields]] = {}
            results = held.execute(transaction.native)
            for value, claim in claims.items():
                later = self._later[rules[value.collection][value.fields]]
                later[value] = folded(claim.id) if _is_whole(claim.id) else None
            return self._noted(results)

    def put_if_free(self, rules: Rules, command: Command, batch: Batch) -> CommandResult | None:
        """The fast path of `write`, for one put of strings and integers that no other document has.

        None: nothing is written, and `write` has to decide. Raises: EngineError.
        """
        if (reader := self._reader).source is not rules:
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
            return self._noted(self._writer.execute(batch))[0]
        if not _is_whole(id):
            return None
        indexes, claims = self._held.loaded_queries().indexes, []
        with self._claiming:
            self._forget_unless_noted()
            for fields, attributes, name in reader.rules[collection]:
                values = [getattr(document, attribute) for attribute in attributes]
                if None in values:
                    continue
                store = self._usable_store(indexes, name, 1)
                if store is None or _owners(store, values) not in ([], [id]):
                    return None
                later, value = self._later[name], unique.simple_value(collection, fields, values)
                if later.get(value, id) != id:
                    return None
                claims.append((later, value))
            results = self._writer.execute(batch)
            for later, value in claims:
                later[value] = id
            return self._noted(results)[0]

    def _are_free(
        self, indexes: Indexes, rules: Rules, transaction: Transaction, claims: Mapping[Value, Claim]
    ) -> bool:
        """Whether surely no document outside the transaction has one of the values."""
        self._forget_unless_noted()
        rewritten = {folded(command.id) for command in transaction.commands}
        for value, claim in claims.items():
            name = rules[value.collection][value.fields]
            if (store := self._usable_store(indexes, name, len(claims))) is None:
                return False
            try:
                owners, later = _owners(store, list(map(msgspec.json.decode, claim.texts))), self._later[name]
            except msgspec.ValidationError:
                return False
            if owners is None or not rewritten.issuperset(owners) or (value in later and later[value] not in rewritten):
                return False
        return True

    def _forget_unless_noted(self) -> None:
        """Drop the later values if a write has passed by."""
        with self._lock:
            etag, noted = self._store.last_etag, self._etag
            self._etag = etag
        if etag != noted:
            self._later.clear()

    def _usable_store(self, indexes: Indexes, name: str, claim_count: int) -> IndexStore | None:
        """The files of an index, if they and `_later` have all values, and `_later` has room for more."""
        later, index = self._later.get(name), indexes.get(name)
        store = None if index is None else index.store
        if self._stores.get(name) is not store:
            self._stores[name] = store
            self._later.pop(name, None)
            return None
        if later is None or len(later) + claim_count > VALUES_KEPT or index is None or index.state != "Normal":
            return None
        return store

    def _noted(self, results: list[CommandResult]) -> list[CommandResult]:
        """Note a write that has no new values but those in `_later`."""
        with self._lock:
            for result in results:
                if result.etag == self._etag + 1:
                    self._etag += 1
        return results


def _is_whole(id: str) -> bool:
    """Whether it is the id that the document will have. A number may be the place of a command without an id."""
    return id != "" and id[-1] not in "/|" and not id.isdecimal()


def _owners(store: IndexStore, values: list[Any]) -> list[str] | None:
    """The lower-case ids that an index has under a value. None: it cannot tell."""
    try:
        with store.read() as snapshot:
            matches = None
            for place, value in enumerate(values):
                field = snapshot.field(f"v{place}")
                if field is None or not _has_one_spelling(value):
                    return None
                matches = snapshot.equal(field.number, value, within=matches)
            return [folded(id) for id in snapshot.documents(matches)] if matches else []
    except (EngineError, PynoriError):
        return None


def _has_one_spelling(value: object) -> bool:
    """Whether two spellings of a time are one value depends on declarations, which may come at any moment."""
    if type(value) is str:
        return value[4:5] != "-" or moment_of(value) is None
    return type(value) is int and abs(value) < 2**53
