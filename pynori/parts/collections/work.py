"""Carries out one rename or drop, stage by stage.

Any stage can be begun again, by any node, and two nodes may even run it at once. These rules make that safe:

- A change of the record requires the operation to be as its stage has found it.
- A batch expects the version of each document and of the mark. Unless the mark is already this operation's, the stage
  is confirmed after those were read, so a node that was frozen writes nothing once the operation has ended.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from hashlib import blake2b
from typing import Any, Final

from msgspec.structs import replace
from pynori_core.documents import Batch

from pynori import limits
from pynori.documents.collection_operations import Horizon, Operation, Order, Stage, operations_in, with_operation
from pynori.documents.conflict_check import incomplete_for_conflict
from pynori.documents.database import Database
from pynori.documents.numbers import id_prefix
from pynori.documents.wire import counts_of, greatest_counts
from pynori.errors import (
    AlreadyExists,
    ConcurrencyError,
    DiskFull,
    DuplicateValue,
    Forbidden,
    LimitExceeded,
    OperationFailed,
    Unavailable,
    with_our_errors,
)
from pynori.parts.catalog import catalog_of
from pynori.parts.collections import checks, migrations, settings
from pynori.parts.collections.contents import Cursor, Row, Shard, Survey, batch_of_moves
from pynori.parts.collections.dependants import is_caused_by, refuse_dependants
from pynori.parts.collections.marks import Mark, batch_of_stops, marks_naming, refuse_other_rename
from pynori.parts.collections.site import Site
from pynori.parts.runner import Host
from pynori.text.filters import lower

_GUARD_ENTRY: Final = re.compile(r"TRXN:[^,]*")  # of a document's change vector, which that of its database lacks
# Returns the operation in its next stage, and the other fields of the record that change with it.
_Step = Callable[[Mapping[str, Any]], tuple[Operation, Mapping[str, Any]]]


class Overtaken(Exception):
    """Another node has finished the stage."""


def horizon_of(surveys: Sequence[Survey]) -> Horizon:
    etags = {survey.database_id: survey.last_etag for survey in surveys}
    return Horizon(etags, greatest_counts(survey.change_vector for survey in surveys))


def refuse_conflicts(order: Order, surveys: Sequence[Survey]) -> None:
    """Raise IncompleteResult if documents in conflict would stay behind, and the caller has not allowed that."""
    for survey in surveys:
        for collection, id in survey.conflicts.items():
            if lower(collection) == lower(order.collection) and not order.allows_partial:
                raise incomplete_for_conflict(collection, id)


def _is_before(horizon: Horizon, row: Row, database_id: str) -> bool:
    if database_id in horizon.etags:
        return row.etag <= horizon.etags[database_id]
    counts = counts_of(_GUARD_ENTRY.sub("", row.change_vector))
    return all(count <= horizon.counts.get(id, 0) for id, count in counts.items())


@with_our_errors
def _batch_of_deletes(rows: Sequence[Row]) -> Batch:
    batch = Batch()
    for row in rows:
        batch.delete(row.id, row.change_vector)
    return batch


class StageWork:
    """One attempt at the present stage of an operation. Belongs to the database's event loop."""

    def __init__(self, database: Database, site: Site, host: Host, shards: list[Shard], operation: Operation) -> None:
        self._database = database
        self._site = site
        self._host = host
        self._shards = shards
        self._operation = operation
        self._order = operation.order
        self._old_name = operation.order.collection
        self._new_name = operation.order.new_name or ""  # "" in a drop
        self._unmarked_count = 0  # deletions for whose mark there was no room

    async def run(self) -> None:
        """Do the work of the stage, and store the next one. Raises Overtaken."""
        stage = self._operation.stage
        if self._new_name and stage is not Stage.CHECKING:
            for shard in self._shards:
                await shard.follow_record()
        if stage is Stage.CHECKING:
            await self._check()
        elif stage is Stage.TRYING:
            await self._try()
        elif stage is Stage.WRITING:
            await self._write()
        else:
            await self._end()

    async def fail(self, error_code: str) -> bool:
        """End the operation with an error, and return whether it leaves documents under both names."""
        mark = await self._final_mark()
        operation = self._operation

        def step(record: Mapping[str, Any]) -> tuple[Operation, Mapping[str, Any]]:
            changed = settings.remove_declarations(record, self._old_name, operation.lent_to_old)
            if self._new_name and not mark.change_vector:
                changed |= settings.remove_declarations({**record, **changed}, self._new_name, operation.lent_to_new)
            return replace(operation, stage=Stage.ENDING, count=mark.count, error_code=error_code), changed

        await self._advance(step)
        return bool(self._new_name and mark.change_vector)

    async def _advance(self, step: _Step) -> None:
        def change(record: Mapping[str, Any]) -> Mapping[str, Any]:
            operations = operations_in(record)
            if self._operation not in operations:
                raise Overtaken
            advanced, changed = step(record)
            return {**changed, **with_operation(operations, advanced)}

        await self._site.change_record(change)

    async def _confirm(self) -> None:
        """Raise Overtaken unless the operation is still in this stage."""
        await self._host.confirm_majority()
        if self._operation not in operations_in(self._site.record()):
            raise Overtaken

    # ---- before a rename's first move

    async def _check(self) -> None:
        """Refuse what can be told without the writer, and then give each name the unique rules of both."""
        old_name, new_name = self._old_name, self._new_name
        surveys = [await shard.survey() for shard in self._shards]
        collections = {lower(name) for survey in surveys for name in survey.collections}
        has_documents = lower(old_name) in collections
        is_merge = lower(new_name) in collections
        has_begun = bool((await Mark.read(self._database, self._order)).change_vector)
        refuse_conflicts(self._order, surveys)
        if not has_begun:
            await refuse_other_rename(self._shards, self._order)
        if is_merge and not (has_begun or self._order.merges):
            if has_documents:
                raise AlreadyExists(f"collection '{new_name}' already has documents. Drop it, or pass merge=True.")
            await self._advance(lambda _: (replace(self._operation, stage=Stage.ENDED), {}))
            return
        if not has_begun:
            self._site.check_renames()
        settings.refuse_other_schema(self._site.record(), old_name, new_name)
        refuse_dependants(self._order, self._site.indexes.all(), self._site.dependants())
        old_records = await migrations.read_records(self._shards, old_name, collections)
        migrations.refuse_running(old_records)
        if is_merge and has_documents:
            new_records = await migrations.read_records(self._shards, new_name, collections)
            migrations.refuse_running(new_records)
            migrations.refuse_other_progress(old_name, old_records, new_name, new_records)
        elif has_documents and not has_begun:
            new_records = await migrations.read_records(self._shards, new_name, collections)
            migrations.refuse_unknown_state(old_name, old_records, new_name, new_records)
        if has_documents:
            await checks.check_keys(self._shards, self._order, new_name)
            settings.refuse_other_settings(self._site.record(), old_name, new_name, is_merge)
        await asyncio.to_thread(self._check_copies, self._site.record(), is_merge)  # It compiles the schema.
        await self._advance(partial(self._share_rules, is_merge))

    def _copies(self, record: Mapping[str, Any], is_merge: bool) -> dict[str, Any]:
        changed = settings.copy_rules(record, self._old_name, self._new_name)
        return changed if is_merge else changed | settings.copy_settings(record, self._old_name, self._new_name)

    def _copies_with_classes(self, record: Mapping[str, Any], is_merge: bool) -> dict[str, Any]:
        """Unlike the other copies, those of the classes and of the past migrations need no admin."""
        changed = self._copies(record, is_merge)
        changed |= settings.copy_past_migrations({**record, **changed}, self._old_name, self._new_name)
        return changed | settings.copy_classes({**record, **changed}, self._old_name, self._new_name, is_merge)

    def _check_copies(self, record: Mapping[str, Any], is_merge: bool) -> None:
        """Raise now what copying the rules and settings would raise later."""
        settings.copy_classes(record, self._old_name, self._new_name, is_merge)
        needs_admin = bool(self._copies(record, is_merge)) or settings.has_rules(record, self._old_name)
        if needs_admin and not self._operation.is_by_admin:
            raise Forbidden(f"{self._order.title} moves rules or settings, which needs an admin of the database")

    def _share_rules(self, is_merge: bool, record: Mapping[str, Any]) -> tuple[Operation, Mapping[str, Any]]:
        changed = settings.share_unique_rules(record, self._old_name, self._new_name)
        advanced = replace(
            self._operation,
            stage=Stage.TRYING,
            is_merge=is_merge,
            lent_to_old=settings.added_rules(record, changed, self._old_name),
            lent_to_new=settings.added_rules(record, changed, self._new_name),
        )
        return advanced, changed

    async def _try(self) -> None:
        """Let the writer find what it would refuse. Then give the new name all else that belongs to the old one."""
        operation = self._operation
        record = self._site.record()
        validates = settings.has_own_schema(record, self._old_name, self._new_name)
        meets_values = operation.is_merge and settings.has_rules(record, self._new_name)
        for shard in self._shards:
            await shard.check_rules(self._order.names)
        if len(self._shards) > 1:
            for rule in catalog_of(record).entry(self._new_name).rules:
                if rule.name in operation.lent_to_new:
                    await checks.refuse_duplicates(self._shards, rule)
        if validates or meets_values or operation.lent_to_old:
            try:
                await self._try_moves(validates)
            except DuplicateValue as error:
                error.args = (f"the collections cannot be merged: {error.message}",)
                raise
        if not operation.is_merge:
            await self._copy_migrations()
        advanced = replace(operation, stage=Stage.WRITING)
        await self._advance(lambda record: (advanced, self._copies_with_classes(record, operation.is_merge)))

    async def _try_moves(self, validates: bool) -> None:
        """A shard's writer sees only its own documents, so the values that it would take go to the others too."""
        takers: dict[bytes, Shard] = {}  # by the digests of their claims
        for shard in self._shards:
            async for claims in shard.try_moves(self._old_name, self._new_name, validates):
                digests = (blake2b(claim, digest_size=16).digest() for claim in claims)
                if any(takers.setdefault(digest, shard) is not shard for digest in digests):
                    raise DuplicateValue(
                        f"documents of '{self._old_name}' share a value that is unique in '{self._new_name}'. "
                        "List them with Collection.duplicates(on=...)."
                    )
                for other in self._shards:
                    if claims and other is not shard:
                        await other.try_claims(claims)

    async def _copy_migrations(self) -> None:
        collections = {lower(name) for shard in self._shards for name in (await shard.survey()).collections}
        old_records = await migrations.read_records(self._shards, self._old_name, collections)
        new_records = await migrations.read_records(self._shards, self._new_name, collections)
        has_documents = lower(self._old_name) in collections
        batch = migrations.batch_of_copies(old_records, self._new_name, new_records, replaces=has_documents)
        if len(batch):
            await self._confirm()
            await self._database.submit(batch)

    # ---- the documents

    async def _write(self) -> None:
        last_number = await self._pass_numbers_on(0)
        for shard in self._shards:
            await self._write_all(shard)
        await self._pass_numbers_on(last_number)
        count = (await self._final_mark()).count + self._unmarked_count
        advanced = replace(self._operation, stage=Stage.ENDING, count=count)
        if self._new_name:
            names = (self._old_name, self._new_name)
            lent_names = self._operation.lent_to_old
            await self._advance(lambda record: (advanced, settings.move_rules(record, *names, lent_names)))
        else:
            await self._advance(lambda _: (advanced, {}))

    async def _pass_numbers_on(self, skipped_number: int) -> int:
        """Have the new name skip the numbers that the old one has given out, and return the highest of them.

        Otherwise the former key of a moved document would find a new one. `skipped_number` is an earlier result.
        """
        if not self._new_name:
            return 0
        old_tag = id_prefix(self._old_name)[:-1]
        new_tag = id_prefix(self._new_name)[:-1]
        last_number = max([await shard.last_number(lower(old_tag)) for shard in self._shards])
        if last_number <= skipped_number:
            return skipped_number
        for shard in self._shards:
            if await shard.skip_numbers(new_tag, last_number):
                return last_number
        raise Unavailable(f"no shard gives out the numbers of '{self._new_name}' at present")

    async def _write_all(self, shard: Shard) -> None:
        """Move or delete the documents of one shard. The batches get smaller after a refusal, and larger otherwise."""
        horizon = self._operation.horizon
        cursor = Cursor()
        step_count = limits.BY_QUERY_BATCH
        failure_count = 0
        while True:
            page = await shard.page(self._old_name, cursor, step_count, has_json=bool(self._new_name))
            rows = [row for row in page.rows if horizon is None or _is_before(horizon, row, page.end.database_id)]
            if not (rows or page.is_full):
                return
            try:
                if rows:
                    await self._write_rows(rows)
            except (ConcurrencyError, LimitExceeded) as error:
                failure_count += 1
                if failure_count == limits.UPDATE_TRIES_MAX or (isinstance(error, LimitExceeded) and len(rows) == 1):
                    raise
                step_count = max(1, len(rows) // 2)
            else:
                cursor = page.end
                failure_count = 0
                step_count = min(2 * step_count, limits.BY_QUERY_BATCH)

    async def _write_rows(self, rows: Sequence[Row]) -> None:
        mark = await Mark.read(self._database, self._order)
        if not mark.is_own:
            await self._confirm()
        if self._new_name:
            checks.refuse_lost_keys(self._order, rows)  # They may be newer than the check.
            batch = await asyncio.to_thread(batch_of_moves, rows, self._new_name)
            mark.advance(batch, len(rows))
            validates = settings.has_own_schema(self._site.record(), self._old_name, self._new_name)
            await self._database.submit(batch, skips_validation=not validates)
            return
        batch = _batch_of_deletes(rows)
        mark.advance(batch, len(rows) + self._unmarked_count)
        try:
            await self._database.submit(batch)
            self._unmarked_count = 0
        except DiskFull:  # A drop is a way to make room, so it does without its mark.
            await self._database.submit(_batch_of_deletes(rows))
            self._unmarked_count += len(rows)

    async def _final_mark(self) -> Mark:
        """Return the mark, once the writer has confirmed that no batch has changed it since it was read."""
        mark = await Mark.read(self._database, self._order)
        batch = Batch()
        mark.expect(batch)
        await self._database.submit(batch)
        return mark

    # ---- after the result is stored

    async def _end(self) -> None:
        has_failed = bool(self._operation.error_code)
        marks = await marks_naming(self._shards, self._old_name)
        if marks and not has_failed:
            await self._confirm()
            await self._database.submit(_batch_of_deletes(marks))
        elif marks:
            await self._confirm()
            with suppress(DiskFull):  # The operation has to end, or it would block the drop that makes room.
                await self._database.submit(batch_of_stops(marks))
        if not has_failed:
            await self._delete_indexes()
        advanced = Operation(self._order, Stage.ENDED, count=self._operation.count)
        await self._advance(lambda _: (replace(advanced, error_code=self._operation.error_code), {}))

    async def _delete_indexes(self) -> None:
        """Delete the indexes that queries of the old name have created."""
        for index in self._site.indexes.all():
            if is_caused_by(index, self._old_name):
                with suppress(OperationFailed):  # It is locked, or belongs to a stopped server.
                    await self._site.indexes.delete(index.definition.name)
        await self._database.value_indexes.drop_automatic(self._old_name)
