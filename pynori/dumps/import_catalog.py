"""Imports the catalog of a dump: its record, indexes, identities, compare-exchange values and subscriptions.

The record and the indexes are held in memory until the end of the dump. Otherwise a rule of the record could expire,
trim, resolve or roll up data that has only half arrived. It also means that each index is built once, over all
documents.

The other items are stored as they come, in groups of concurrent calls.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any

from pynori import limits
from pynori.documents.catalog import FIELD as CATALOG
from pynori.documents.catalog import Catalog
from pynori.documents.export.lookups import count_documents
from pynori.documents.export.migrations import with_recorded
from pynori.dumps import legacy
from pynori.dumps.catalog import BOOKKEEPING, CatalogTarget, is_set, option_of, with_chosen_rules
from pynori.dumps.elements import ExchangeValue, Identity, decoded
from pynori.dumps.import_rules import broken_rules_error, put_checked_catalog
from pynori.dumps.indexes import definition_of, without_analyzers
from pynori.dumps.writes import Writes
from pynori.errors import InvalidArgument, LimitExceeded
from pynori.indexes.auto import AutoIndexDefinition
from pynori.indexes.definition import REPLACEMENT_PREFIX
from pynori.parts.catalog import catalog_of
from pynori.upgrade.parts import rules_in_indexes, with_rules_of_indexes


class CatalogImport:
    """Imports the catalog of one dump. Call `flush` at the end of each section, and `finish` at the end of the
    import.
    """

    def __init__(self, writes: Writes, target: CatalogTarget) -> None:
        self._writes = writes
        self._options, self._result = writes.options, writes.result
        self._target = target
        self._record: dict[str, Any] = {}
        self._migrations = Catalog()  # those that the dump's record names
        self._static: dict[str, dict[str, Any]] = {}  # by name
        self._automatic: list[AutoIndexDefinition] = []
        self._held_bytes = 0
        self._calls: list[tuple[str, str, Callable[[], Awaitable[None]]]] = []  # kind, what, work
        self._calls_bytes = 0
        self._restarted: list[str] = []  # the subscriptions of the running calls that had a position in the dump
        self._checks_rules = self._may_break_rules()

    def _may_break_rules(self) -> bool:
        """Return whether the dump's unique rules may meet other documents than those that they had in its source.

        Otherwise the database becomes a copy, and each rule stays as checked or unchecked as it was. Unless the dump
        may replace, `clashes.py` has refused a new rule for the database's own documents.
        """
        options = self._options
        if options.is_restore or not options.is_admin:
            return False
        if options.script:
            return True
        stored = catalog_of(self._writes.on_loop(self._target.stored_record))
        # A field may have one name in the rules of one side, and another in the documents of the other.
        may_meet_other_names = any(entry.rules or entry.classes.former_names for entry in stored.collections.values())
        has_documents = self._writes.on_loop(partial(count_documents, self._writes.database)) > 0
        return has_documents and (options.replaces or may_meet_other_names)

    def _hold(self, kind: str, text: bytes) -> None:
        """Count an element that stays in memory until `finish`. Raises LimitExceeded if those take too much."""
        self._result.count(kind, 1, len(text))
        if self._held_bytes + len(text) > limits.DUMP_WAITING_SIZE_BYTES_MAX:
            limit = f"DUMP_WAITING_SIZE_BYTES_MAX ({limits.DUMP_WAITING_SIZE_BYTES_MAX})"
            raise LimitExceeded(f"the record and the index definitions are larger than {limit}")
        self._held_bytes += len(text)

    def add_record(self, text: bytes) -> None:
        self._hold("DatabaseRecord", text)
        self._record |= decoded(text, dict[str, Any])
        self.note_migrations(text)

    def note_migrations(self, text: bytes) -> None:
        """Keep the past migrations in a record. Documents need them even if the rest is not wanted, or is refused."""
        with suppress(InvalidArgument):  # `finish` reports a malformed record that is wanted.
            named = Catalog.of(decoded(text, dict[str, Any]).get(CATALOG)).only_migrations()
            self._migrations = self._migrations.merged(named)

    def _put_migrations(self) -> None:
        """Store the names of the migrations of the imported collections, unless their records were imported."""
        if self._options.is_restore or "Documents" not in self._options.types:
            return
        entries = with_recorded(self._migrations, self._writes.skipped_migrations.to_catalog())
        if (past := entries.only_migrations(self._options.has_collection)).collections:
            with self._writes.item(
                "DatabaseRecord", "the names of the migrations that the documents have been through"
            ):
                self._writes.on_loop(partial(self._target.put_record_part, CATALOG, past.to_json()))

    def add_index(self, text: bytes, is_legacy: bool) -> None:
        """Keep an index definition for `finish`. A pending replacement of an index takes the place of the original."""
        self._hold("Indexes", text)
        definition = legacy.index_of(text) if is_legacy and b'"IndexDefinition"' not in text else definition_of(text)
        if definition is None:
            self._result.skip("Indexes")
        elif isinstance(definition, AutoIndexDefinition):
            self._automatic.append(definition)
        else:
            name = str(definition.get("Name") or "").removeprefix(REPLACEMENT_PREFIX)
            if name not in self._static or name != definition.get("Name"):
                self._static[name] = definition | {"Name": name}

    def add_identity(self, text: bytes, is_legacy: bool) -> None:
        identity = decoded(text, Identity)
        if not (is_legacy and identity.key in legacy.SERVER_IDENTITIES):
            name = identity.key.removesuffix("/") if is_legacy else identity.key
            put = partial(self._target.put_identity, name, identity.value)
            self._call("Identities", f"identity '{name}'", text, put)

    def add_subscription(self, text: bytes) -> None:
        state = decoded(text, dict[str, Any])
        what = f"subscription '{str(state.get('SubscriptionName'))[:200]}'"
        self._call("Subscriptions", what, text, partial(self._put_subscription, state, what))

    async def _put_subscription(self, state: dict[str, Any], what: str) -> None:
        is_new = await self._target.subscription_query(str(state.get("SubscriptionName"))) is None
        await self._target.put_subscription(state)
        if is_new and state.get("ChangeVectorForNextBatchStartingPoint"):
            self._restarted.append(what)

    def add_value(self, kind: str, text: bytes) -> None:
        value = decoded(text, ExchangeValue)
        if kind == "CompareExchange" and value.value is None:
            raise InvalidArgument("it has no 'Value'")
        put = partial(self._target.put_value, value.key, value.value if kind == "CompareExchange" else None)
        self._call(kind, f"compare-exchange value '{value.key}'", text, put)

    def _call(self, kind: str, what: str, text: bytes, work: Callable[[], Awaitable[None]]) -> None:
        """Queue a call that stores one item. `kind` and `what` describe the item in the result if it is refused."""
        self._result.count(kind, 1, len(text))
        self._calls.append((kind, what, work))
        self._calls_bytes += len(text)
        if len(self._calls) >= limits.DUMP_PROPOSALS_AT_ONCE or self._calls_bytes >= limits.DUMP_PIECE_SIZE_BYTES:
            self.flush()

    def flush(self) -> None:
        """Run the queued calls concurrently, so that the cluster can commit them together."""
        calls, self._calls, self._calls_bytes = self._calls, [], 0
        errors = self._writes.on_loop(lambda: asyncio.gather(*(work() for _, _, work in calls), return_exceptions=True))
        for (kind, what, _), error in zip(calls, errors, strict=True):
            if error is not None:
                with self._writes.item(kind, what):
                    raise error
        for what in self._restarted:
            self._result.leave_out("Subscriptions", f"the position of {what}", "it delivers all its documents again")
        self._restarted.clear()

    def finish(self) -> None:
        """Store the record, and then the indexes. Raises Conflict at the end if the documents break a unique rule."""
        options, on_loop, indexes = self._options, self._writes.on_loop, self._target.indexes
        self._put_migrations()
        old_rules = rules_in_indexes(self._static)
        failures: list[str] = []
        for name, value in with_chosen_rules(with_rules_of_indexes(self._record, self._static), options).items():
            if name not in BOOKKEEPING and options.has_record_part(option_of(name)) and is_set(name, value):
                with self._writes.item("DatabaseRecord", f"'{name}' of the record"):
                    if name == CATALOG and self._checks_rules and isinstance(value, dict):
                        failures = on_loop(partial(put_checked_catalog, self._target, value))
                    else:
                        on_loop(partial(self._target.put_record_part, name, value))
        for name, definition in self._static.items():
            if name in old_rules:
                continue
            self._writes.database.admission.check_size()
            with self._writes.item("Indexes", f"index '{name}'"):
                wanted = without_analyzers(definition) if options.remove_analyzers else definition
                on_loop(partial(indexes.put, wanted, scripts_only=not options.is_admin, source="import"))
        for automatic in self._automatic:
            with self._writes.item("Indexes", f"index '{automatic.name}'"):
                on_loop(partial(indexes.for_need, automatic))
        if failures:
            raise broken_rules_error(failures)
