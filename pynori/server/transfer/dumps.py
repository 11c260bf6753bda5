"""Runs the import and export of dumps in a server.

`pynori.dumps` reads and writes the format. This module runs that blocking code in threads, reports its progress through
an operation, and connects it to the data that a server keeps in the cluster's state: the record, identities,
compare-exchange values and subscriptions.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable, Iterator, Mapping
from contextlib import aclosing, closing
from functools import partial
from typing import IO, Any

from pynori import limits
from pynori.cluster.model.compare_exchange import GUARD_PREFIX
from pynori.cluster.model.sharding import plain_name
from pynori.cluster.state import ClusterState
from pynori.documents.catalog import FIELD as CATALOG
from pynori.documents.catalog import CatalogChange
from pynori.documents.export.lookups import count_documents
from pynori.documents.export.rules import RulesOrder
from pynori.documents.unique_rules import UniqueRule
from pynori.dumps.catalog import Catalog, CatalogTarget
from pynori.dumps.clashes import is_same_value
from pynori.dumps.exporting import export_pieces, file_pieces
from pynori.dumps.import_rules import import_carried_rules
from pynori.dumps.importing import run_import
from pynori.dumps.options import DumpOptions
from pynori.dumps.result import DumpResult
from pynori.dumps.writes import Writes
from pynori.errors import ConcurrencyError
from pynori.indexes.tables import with_stated_rule
from pynori.runtime.scheduling.jobs import Job
from pynori.server.base.bodies import value_of
from pynori.server.base.operations import Operation
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.parts.catalog import apply_change
from pynori.server.parts.unique_rules import refuse_new_rules
from pynori.server.server import Server
from pynori.server.services.imports import LoopCalls
from pynori.server.sharding.unique_rules import wait_for_shards
from pynori.server.transfer.dump_record import RecordImport, dumped_record
from pynori.server.transfer.sharding.dumps import JoinedSections, scan_shards

_WRITTEN_MEANWHILE = "another client has written it during the import. Use --replace to let the dump win."


async def import_dump(
    server: Server, opened: OpenDatabase, operation: Operation, file: IO[bytes], options: DumpOptions,
    result: DumpResult,
) -> None:  # fmt: skip
    """Import a dump, reading the file in a thread. Raises PynoriError. The caller ends the operation."""
    target = _ClusterTarget(server, opened, options, result, await count_documents(opened.database) == 0)
    await run_writes(server, opened, operation, options, result, partial(run_import, file, target))


async def import_rules(server: Server, opened: OpenDatabase, order: RulesOrder, is_admin: bool) -> list[UniqueRule]:
    """Do what `import_carried_rules` does."""
    options = DumpOptions(replaces=order.replaces, is_admin=is_admin, is_operator=False)
    target = _ClusterTarget(server, opened, options, DumpResult(server.clock), is_empty=False)
    new_rules = await import_carried_rules(target, order, is_admin=is_admin)
    await opened.rules_file.finish()
    return new_rules


async def run_writes(
    server: Server, opened: OpenDatabase, operation: Operation, options: DumpOptions, result: DumpResult,
    work: Callable[[Writes, Callable[[], None]], None],
) -> None:  # fmt: skip
    """Call `work` in a thread, with the `Writes` of the database and a function that reports the progress."""
    loop = asyncio.get_running_loop()
    database = opened.database
    writes = Writes(database, LoopCalls(operation), options, result)

    def report() -> None:
        operation.check_killed()
        loop.call_soon_threadsafe(setattr, operation, "progress", result.progress())

    async with database.contents.unswept():
        await server.imports.run(operation, lambda _: Job(database.id).step(partial(work, writes, report)))


class _ClusterTarget(CatalogTarget):
    """Stores the parts of a dump that belong in the cluster's state."""

    def __init__(
        self, server: Server, opened: OpenDatabase, options: DumpOptions, result: DumpResult, is_empty: bool
    ) -> None:
        super().__init__(opened.indexes, opened.database)
        self._server = server
        self._opened = opened
        self._state = server.state
        self._name = opened.name
        self._replaces = options.replaces
        self._subscriptions = opened.subscriptions
        self._record = RecordImport(server, opened.name, options, result, is_empty)

    async def stored_record(self) -> Mapping[str, Any]:
        return self._state.records.shared(self._name)

    async def replaced_rules(self, name: str, value: Any) -> list[str]:
        return await self._record.replaced_rules(name, value)

    async def subscription_query(self, name: str) -> str | None:
        entry = self._subscriptions.store.get(name)
        return None if entry is None else str(entry["Query"])

    async def stored_value(self, key: str) -> bytes | None:
        stored = None if key.lower().startswith(GUARD_PREFIX) else self._state.compare_exchange.get(self._name, key)
        return None if stored is None else stored.value

    async def put_record_part(self, name: str, value: Any) -> None:
        await self._record.put(name, value)

    async def refuse_rules(self, new_rules: list[UniqueRule]) -> None:
        refuse_new_rules(self._state.records.shared(self._name), new_rules)

    async def change_catalog(self, change: CatalogChange) -> None:
        await apply_change(self._state.records, self._name, change)

    async def wait_for_rule(self, rule: UniqueRule) -> None:
        if (instance := self._opened.shard.instance) is not None:
            await wait_for_shards(self._server.databases, self._opened, instance.shards, rule.name)
            return
        await self._server.databases.catch_up(self._name)
        await self._opened.unique.suspected_duplicates(rule.name)  # Its probe follows all earlier writes.

    async def scan[Result](self, collection: str, read: Callable[[Iterator[tuple[str, bytes]]], Result]) -> Result:
        if self._opened.shard.instance is None:
            return await super().scan(collection, read)
        return await scan_shards(self._server, self._name, collection, read)

    async def put_subscription(self, state: Mapping[str, Any]) -> None:
        await self._subscriptions.put_imported(state)

    async def put_identity(self, name: str, last: int) -> None:
        await self._state.identities.seed(self._name, name, last)

    async def put_value(self, key: str, json: str | None) -> None:
        """Store a compare-exchange value, or delete it if `json` is None. Only `replaces` lets it change one."""
        if key.lower().startswith(GUARD_PREFIX):
            return  # it belongs to a change vector of the other cluster
        values = self._state.compare_exchange
        present = values.get(self._name, key)
        if present is not None and not self._replaces and not is_same_value(present.value, json):
            raise ConcurrencyError(_WRITTEN_MEANWHILE)
        index = present.index if present else 0
        for _ in range(limits.RECORD_UPDATE_TRIES_MAX):
            if json is None:
                outcome = await values.delete(self._name, key, index)
            else:
                self.database.admission.check_size()
                outcome = await values.put(self._name, key, index, *value_of(json.encode()))
            if outcome.successful:
                return
            if not self._replaces:
                raise ConcurrencyError(_WRITTEN_MEANWHILE)
            index = outcome.index
        raise ConcurrencyError("it keeps being changed concurrently")


async def export_dump(
    server: Server, opened: OpenDatabase, operation: Operation, options: DumpOptions, result: DumpResult
) -> AsyncGenerator[bytes]:
    """Yield the bytes of a dump, which threads produce. Raises PynoriError. The caller ends the operation."""
    next_report_ms = 0.0
    write = _pieces_of_one if opened.shard.instance is None else _pieces_of_shards
    async with aclosing(write(server, opened, options, result)) as pieces:
        async for piece in pieces:
            yield piece
            if result.elapsed_ms >= next_report_ms:
                operation.progress = result.progress()
                next_report_ms = result.elapsed_ms + limits.DUMP_PROGRESS_PERIOD_MS
            while not operation.killed.is_set() and (pause_ms := result.ahead_ms(options.items_per_s_max)):
                await asyncio.sleep(pause_ms / 1_000)
            operation.check_killed()


async def _pieces_of_one(
    server: Server, opened: OpenDatabase, options: DumpOptions, result: DumpResult
) -> AsyncGenerator[bytes]:
    job = Job(opened.database.id)
    with closing(opened.database.snapshot()) as snapshot:
        catalog = _catalog(server.state, opened, opened.database.conflict_count > 0, options, result)
        pieces = export_pieces(opened.database, snapshot, catalog, options, result)
        while (piece := await server.query_threads.run(lambda: next(pieces, None), job)) is not None:
            yield piece


async def _pieces_of_shards(
    server: Server, opened: OpenDatabase, options: DumpOptions, result: DumpResult
) -> AsyncGenerator[bytes]:
    async with aclosing(await JoinedSections.open(server, opened.name, options, result)) as joined:
        catalog = _catalog(server.state, opened, joined.has_conflicts, options, result)
        pieces = file_pieces(joined.sections(), joined.migrations, catalog, options, result)
        # This thread waits for the query threads of the shards, so it must not be one of them.
        while (piece := await asyncio.to_thread(next, pieces, None)) is not None:
            yield piece


def _catalog(
    state: ClusterState, opened: OpenDatabase, has_conflicts: bool, options: DumpOptions, result: DumpResult
) -> Catalog:
    """Collect what a dump holds besides documents: indexes, the record, identities, values and subscriptions."""
    record = {**opened.record, "DatabaseName": plain_name(opened.name)}
    return Catalog(
        {name: with_stated_rule(stored, record["Settings"]) for name, stored in record["Indexes"].items()},
        record["AutoIndexes"],
        dumped_record(record, has_conflicts, options, result) if "DatabaseRecord" in options.types else None,
        state.identities.last(opened.name),
        _values(state, opened.name),
        opened.subscriptions.store.all(),
        record.get(CATALOG),
    )


def _values(state: ClusterState, database: str) -> Iterator[tuple[str, bytes]]:
    after = ""
    while page := state.compare_exchange.scan(database, "", 0, limits.DUMP_VALUES_STEP, after):
        yield from ((entry.key, entry.value) for entry in page if not entry.key.lower().startswith(GUARD_PREFIX))
        after = page[-1].key
