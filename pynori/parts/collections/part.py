"""Takes the orders to rename or drop a collection, gives them to the task runner, and reports their progress."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from pynori import errors, limits
from pynori.documents.classes import FieldRename
from pynori.documents.collection_operations import (
    FIELD,
    WAIT_MS_MAX,
    Failure,
    Operation,
    Order,
    Progress,
    Stage,
    operations_in,
    unfinished_orders,
    with_operation,
)
from pynori.documents.database import Database
from pynori.parts.collections.contents import Contents, Shard
from pynori.parts.collections.dependants import list_index_dependants, refuse_dependants
from pynori.parts.collections.fields import list_schemas, refuse_missed_rename
from pynori.parts.collections.site import Site
from pynori.parts.collections.work import Overtaken, StageWork, horizon_of, refuse_conflicts
from pynori.parts.part import Part, Record
from pynori.parts.runner import Task, TaskRunner
from pynori.runtime.reporting import log
from pynori.runtime.scheduling.tasks import Tasks
from pynori.text.filters import lower

# After these errors the stage is tried again. Any other one ends the operation.
_PASSING: Final = (
    errors.ConcurrencyError,
    errors.DocumentConflict,
    errors.PartLocked,
    errors.RaftConcurrency,
    errors.RequestTimeout,
    errors.ShardUnavailable,
    errors.StorageFailed,
    errors.Unavailable,
)


class _Taken(Exception):
    """The record has this order already, or an unfinished one for one of its names."""

    def __init__(self, operation: Operation) -> None:
        self.operation = operation


class CollectionOperations(Part):
    """The renames and drops of an open database. It has to follow the record after the parts that enforce rules."""

    def __init__(self, database: Database, runner: TaskRunner, site: Site) -> None:
        self.contents = Contents(database, site, self._follow_latest)
        self._database = database
        self._runner = runner
        self._site = site
        self._followed: Any = None  # the field of the record
        self._operations: list[Operation] = []  # in that field
        self._changed = asyncio.Event()  # is replaced whenever it is set
        self._failures: dict[str, Failure] = {}  # of the operations that have failed on this node, by their ids
        self._tasks = Tasks()

    def follow(self, record: Record) -> None:
        if record.get(FIELD) != self._followed:
            self._take_operations(operations_in(record))
            self._followed = record.get(FIELD)
            self._changed.set()
            self._changed = asyncio.Event()
        unfinished = [operation for operation in self._operations if not operation.has_ended]
        runs_here = bool(unfinished) and self._site.runs_operations()
        self._runner.assign(self, [_Run(self, operation) for operation in unfinished if runs_here])

    def _take_operations(self, operations: list[Operation]) -> None:
        unfinished_ids = {operation.order.id for operation in self._operations if not operation.has_ended}
        self._operations = operations
        ids = {operation.order.id for operation in operations}
        self._failures = {id: failure for id, failure in self._failures.items() if id in ids}
        for operation in operations:
            order = operation.order
            has_just_ended = operation.has_ended and order.id in unfinished_ids
            if has_just_ended and operation.count and _key_of(order) not in self._own_keys():
                self._tasks.start(order.title, self._drop_value_indexes(order.collection))

    def _own_keys(self) -> set[str]:
        return {task.key for task in self._runner.tasks()}

    async def _drop_value_indexes(self, collection: str) -> None:
        """Do what the instance that has run an operation did at its end, since each has value indexes of its own."""
        with suppress(errors.PynoriError):  # They also go when they have long been unused.
            await self._database.value_indexes.drop_automatic(collection)

    def is_busy(self) -> bool:
        return not all(operation.has_ended for operation in self._operations)

    async def close(self) -> None:
        await self._tasks.cancel()

    # ---- for callers

    def check_field_rename(self, rename: FieldRename) -> None:
        """Raise MissedRename if an index, a subscription, a task or a schema uses the old name."""
        indexes = list_index_dependants(self._site.indexes.all(), rename.collection)
        refuse_missed_rename(rename, [*indexes, *self._site.dependants(), *list_schemas(self._site.record())])

    async def begin(self, order: Order, is_by_admin: bool) -> Progress:
        """Store an order, unless it is stored already or has to wait for another one. Return the progress of either."""
        order.validate()
        if len(set(map(lower, order.names))) < len(order.names):
            raise errors.InvalidArgument(
                f"the new name must differ from '{order.collection}' by more than case, got '{order.new_name}'"
            )
        operation = Operation(order, Stage.CHECKING, self._database.node_tag, is_by_admin)

        def add(record: Mapping[str, Any]) -> Mapping[str, Any]:
            return with_operation(_require_free(record, order), operation)

        try:
            _require_free(self._site.record(), order)
            if order.new_name is None:
                operation = await self._checked_drop(operation)
            await self._site.change_record(add)
        except _Taken as taken:
            operation = taken.operation
        return self._progress_of(operation)

    async def _checked_drop(self, operation: Operation) -> Operation:
        refuse_dependants(operation.order, self._site.indexes.all(), self._site.dependants())
        surveys = [await shard.survey() for shard in self._shards()]
        refuse_conflicts(operation.order, surveys)
        return replace(operation, stage=Stage.WRITING, horizon=horizon_of(surveys))

    async def progress(self, id: str) -> Progress:
        """Wait a moment for the end of an operation, and return its progress. Raises OperationFailed if unknown."""
        if self._find(id) is None:
            await self._runner.host.confirm_majority()
        with suppress(TimeoutError):
            async with asyncio.timeout(WAIT_MS_MAX / 1_000):
                while (operation := self._find(id)) is not None and not operation.has_ended:
                    await self._changed.wait()
        if (operation := self._find(id)) is None:
            raise errors.OperationFailed("the rename or drop is not running, and its result is no longer known")
        return self._progress_of(operation)

    async def unfinished(self) -> list[Order]:
        """Return the orders that have not ended, among all that were stored before this call."""
        await self._runner.host.confirm_majority()
        return unfinished_orders(self._site.record())

    def _find(self, id: str) -> Operation | None:
        return next((operation for operation in operations_in(self._site.record()) if operation.order.id == id), None)

    def _progress_of(self, operation: Operation) -> Progress:
        order = operation.order
        if not operation.has_ended:
            _, obstacle = self._runner.status_of(_key_of(order)) or ("", None)
            return Progress(order, obstacle=obstacle or "")
        failure = None
        if operation.error_code:
            message = f"{order.title} has failed with '{operation.error_code}'. Repeat the call to learn why."
            failure = self._failures.get(order.id) or Failure(operation.error_code, message)
        return Progress(order, has_ended=True, count=operation.count, failure=failure)

    # ---- the work

    def _shards(self) -> list[Shard]:
        return [Shard(call) for call in self._site.shard_calls() or [self.contents.serve]]

    async def _follow_latest(self) -> None:
        await self._runner.host.confirm_majority()
        while self._followed != self._site.record().get(FIELD):
            await self._changed.wait()
        await self._site.publish_record()

    async def carry_out(self, id: str) -> None:
        """Run the remaining stages of an operation."""
        while (operation := self._find(id)) is not None and not operation.has_ended:
            work = StageWork(self._database, self._site, self._runner.host, self._shards(), operation)
            try:
                await work.run()
            except Overtaken:
                continue
            except Exception as error:
                if isinstance(error, _PASSING) or operation.stage is Stage.ENDING:
                    raise
                with suppress(Overtaken):
                    await self._fail(work, operation.order, error)

    async def _fail(self, work: StageWork, order: Order, error: Exception) -> None:
        """End an operation with an error that would recur, so that it does not block its names for ever."""
        if not isinstance(error, errors.PynoriError):
            log.error("collections", f"{order.title} failed: {error}", error=error, db=self._database.name)
            error = errors.InternalError(f"{order.title} failed: {error}")
        is_half_done = await work.fail(error.code)
        if is_half_done:
            error.add_note(
                f"Each document is in '{order.collection}' or in '{order.new_name}'. Remove the cause, and call "
                "rename() again."
            )
        self._failures[order.id] = Failure(error.code, error.message, msgspec.to_builtins(vars(error), enc_hook=str))


class _Run(Task):
    """The task of one operation."""

    retry_ms_max = 2 * limits.TASK_RETRY_MS_MIN  # A caller may be waiting.

    def __init__(self, part: CollectionOperations, operation: Operation) -> None:
        self.key = _key_of(operation.order)
        self.title = operation.order.title
        self.preferred_node = operation.node
        self._part = part
        self._id = operation.order.id

    async def run(self) -> None:
        await self._part.carry_out(self._id)


def _key_of(order: Order) -> str:
    return f"collections/{order.id}"


def _require_free(record: Mapping[str, Any], order: Order) -> list[Operation]:
    """Return the operations of a record. Raises _Taken if the order cannot be added to them."""
    operations = operations_in(record)
    names = set(map(lower, order.names))
    for operation in operations:
        if operation.order.id == order.id:
            raise _Taken(operation)
    for operation in operations:
        if not operation.has_ended and not names.isdisjoint(map(lower, operation.order.names)):
            raise _Taken(operation)
    return operations
