"""The writes of a holder with unique fields. Most find their values free without waiting for an index.

Once an index has been current, every value is in it or was written since. The holder remembers those later values for
as long as each etag belongs to a write that it has noted. Whatever is in doubt is left to `unique.check`.
"""

from __future__ import annotations

import threading
from collections.abc import Mapping
from contextlib import closing
from typing import TYPE_CHECKING

import msgspec
from pynori_core.base import EngineError
from pynori_core.documents import CommandResult, DocumentStore

from pynori.api import unique
from pynori.api.backend import Backend, Rules, Transaction
from pynori.api.names import folded
from pynori.api.values import moment_of
from pynori.errors import PynoriError

if TYPE_CHECKING:
    from pynori_core.index import IndexStore

    from pynori.api.unique import Claim, Value
    from pynori.embed.operations import OpenFiles
    from pynori.indexes.indexes import Indexes

VALUES_KEPT = 8_192  # for one index; with more, a write waits for it


class UniqueWriter:
    """Any thread may write."""

    def __init__(self, backend: Backend, held: OpenFiles, store: DocumentStore, timeout_ms: int) -> None:
        self._backend = backend
        self._store = store
        self._held = held
        self._timeout_ms = timeout_ms
        self._claiming = threading.Lock()  # from the check of values to their write; guards the last two attributes
        self._lock = threading.Lock()  # guards _etag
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
                is_whole = claim.id and not claim.id.isdecimal() and not claim.id.endswith(("/", "|"))
                self._later[rules[value.collection][value.fields]][value] = folded(claim.id) if is_whole else None
            return self._noted(results)

    def _are_free(
        self, indexes: Indexes, rules: Rules, transaction: Transaction, claims: Mapping[Value, Claim]
    ) -> bool:
        """Whether surely no document outside the transaction has one of the values."""
        with self._lock:
            etag, noted = self._store.last_etag, self._etag
            self._etag = etag
        if etag != noted:
            self._later.clear()
        rewritten = {folded(command.id) for command in transaction.commands}
        for value, claim in claims.items():
            name = rules[value.collection][value.fields]
            later, index = self._later.get(name), indexes.get(name)
            store = None if index is None else index.store
            if self._stores.get(name) is not store:
                self._stores[name] = store
                self._later.pop(name, None)
                return False
            if later is None or len(later) + len(claims) > VALUES_KEPT:
                return False
            if index is None or store is None or index.state != "Normal":
                return False
            owners = _owners(store, claim)
            if owners is None or not rewritten.issuperset(owners) or (value in later and later[value] not in rewritten):
                return False
        return True

    def _noted(self, results: list[CommandResult]) -> list[CommandResult]:
        """Note a write that has no new values but those in `_later`."""
        with self._lock:
            for result in results:
                if result.etag == self._etag + 1:
                    self._etag += 1
        return results


def _owners(store: IndexStore, claim: Claim) -> list[str] | None:
    """The lower-case ids that an index has under a value. None: it cannot tell."""
    try:
        with closing(store.read()) as snapshot:
            matches = None
            for place, text in enumerate(claim.texts):
                value, field = msgspec.json.decode(text), snapshot.field(f"v{place}")
                if field is None or not _has_one_spelling(value):
                    return None
                matches = snapshot.equal(field.number, value, within=matches)
            return [folded(id) for id in snapshot.documents(matches)] if matches else []
    except (EngineError, PynoriError, msgspec.ValidationError):
        return None


def _has_one_spelling(value: object) -> bool:
    """Whether two spellings of a time are one value depends on declarations, which may come at any moment."""
    if type(value) is str:
        return value[4:5] != "-" or moment_of(value) is None
    return type(value) is int and abs(value) < 2**53
