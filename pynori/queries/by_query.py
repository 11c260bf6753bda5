"""Deletes or patches the documents that a query finds, as a long-running operation.

The query runs once. Its ids are processed in batches, and each batch is a transaction of its own, so other writes can
run between them. A document that is gone by then is listed as such; one that cannot be written ends the operation.
Memory holds some ids, two batches, and the details if the client asked for them.

A document that has left the query's collection, as in a rename, counts as gone.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import chain, islice
from typing import TYPE_CHECKING, Any, Protocol

from pynori.documents.mass_patch import MassPatch, PatchedPart
from pynori.documents.patch import DOCUMENT_DOES_NOT_EXIST, PATCHED, PatchCommand, PatchResult, PatchScript
from pynori.errors import (
    ConcurrencyError,
    Conflict,
    InvalidQuery,
    JavaScriptParseError,
    LimitExceeded,
    OperationFailed,
    PynoriError,
    QuerySyntaxError,
)
from pynori.limits import BY_QUERY_AHEAD_SIZE_BYTES, BY_QUERY_BATCH, BY_QUERY_DETAILS_MAX
from pynori.queries.json_text import decode, encode
from pynori.queries.pipeline.planned import PlannedQuery
from pynori.queries.plan.parsing import parsed
from pynori.queries.threads import QueryThreads
from pynori.rql.ast import FunctionDeclaration, Path, Query, SourceKind
from pynori.runtime.scheduling import jobs

if TYPE_CHECKING:
    from pynori.documents.database import Database
    from pynori.queries.facts import Facts
    from pynori.queries.request import QueryRequest
    from pynori.queries.results.execution import Execution
    from pynori.runtime.time.clock import Clock

# A transaction that loses a race shrinks by this factor. Other patches wait during each attempt, so there must be few.
SHRINKING_AFTER_RACE = 8
# The .NET client makes an object of this class of each entry of `Details`.
DETAILS_CLASS = "Raven.Client.Documents.Operations.BulkOperationResult+{}Details, Raven.Client"
_DELETE_DETAILS = DETAILS_CLASS.format("Delete")


@dataclass(frozen=True, slots=True)
class ByQueryOptions:
    """The options of the operation. `operations_max` limits the documents per second; 0 means no limit."""

    allow_stale: bool = False
    details: bool = False
    operations_max: int = 0


class WatchedOperation(Protocol):
    """The operation that a client watches."""

    progress: dict[str, Any] | None

    def check_killed(self) -> None: ...


# Processes one batch of ids; returns one entry of `Details` for each. It is called in a step of the query's job.
Work = Callable[[list[str]], Awaitable[list[dict[str, Any]]]]


async def run(
    planned: PlannedQuery, threads: QueryThreads, work: Work, options: ByQueryOptions, operation: WatchedOperation,
    clock: Clock,
) -> dict[str, Any]:  # fmt: skip
    """Apply `work` to everything that the query finds, and return the operation's result.

    Raises OperationCanceled, OperationFailed.
    """
    refuse_groups(planned.finds_groups)
    execution = await threads.run(planned.begin, planned.job)
    details: list[dict[str, Any]] = []
    processed_count = 0
    skipped_count = 0
    try:
        refuse_groups(planned.finds_groups)  # its index may have been replaced meanwhile
        refuse_stale(execution.facts, options)
        operation.progress = {"Processed": 0, "Total": execution.facts.total}
        size = min(BY_QUERY_BATCH, options.operations_max or BY_QUERY_BATCH)
        batches = batches_of(execution, size, threads, planned.job)
        following: list[str] = await anext(batches, [])
        while batch := following:
            following = await anext(batches, [])
            if isinstance(work, _Patching) and not options.operations_max:
                work.following = following
            operation.check_killed()
            began_ms = clock.monotonic_ms()
            results = await planned.job.step(partial(work, batch))
            processed_count += len(batch)
            skipped_count += len(skipped_deletes(results))
            if options.details:
                details += results[: BY_QUERY_DETAILS_MAX - len(details)]
            operation.progress = {"Processed": processed_count, "Total": execution.facts.total}
            await keep_pace(len(batch), options.operations_max, clock.monotonic_ms() - began_ms)
    finally:
        execution.close()
        if (
            isinstance(work, _Patching) and work.processed > processed_count
        ):  # a large batch has failed after its first part
            operation.progress = {"Processed": work.processed, "Total": execution.facts.total}
    return result_of(planned.request, processed_count, skipped_count, changed_count(work), details)


def result_of(
    request: QueryRequest, total: int, skipped_count: int, changed: int, details: list[dict[str, Any]]
) -> dict[str, Any]:
    """Return the result of an operation. Its `Total` includes the skipped deletes, and patches that changed nothing."""
    result = {"Total": total, "Query": request.text, "Details": details}
    if request.patches:
        return result | {"Changed": changed}
    return result | {"Skipped": skipped_count} if skipped_count else result


def refuse_stale(facts: Facts, options: ByQueryOptions) -> None:
    """Raise OperationFailed if the index is stale and the client has not allowed that."""
    if facts.is_stale and not options.allow_stale:
        raise OperationFailed(
            f"Cannot perform bulk operation. Index '{facts.index_name}' is stale; "
            "allow stale results, or wait for the index"
        )


def refuse_groups(finds_groups: bool) -> None:
    """Raise OperationFailed if the query's results are not documents, and so cannot be changed."""
    if finds_groups:
        raise OperationFailed(
            "Cannot execute bulk operation on Map-Reduce indexes, nor on those over counters or time series: "
            "their results are not documents"
        )


async def batches_of(execution: Execution, size: int, threads: QueryThreads, job: jobs.Job) -> AsyncIterator[list[str]]:
    """Yield the ids of the results in batches.

    They are read ahead so that the query can close early: while it is open, no written page can leave memory.
    """
    ids = execution.ids()
    has_more = True
    while has_more:
        encoded_batches: list[bytes] = []  # kept as JSON, which takes a fifth of the memory of Python strings
        size_bytes = 0
        while has_more and size_bytes < BY_QUERY_AHEAD_SIZE_BYTES:
            next_ids = await threads.run(lambda: take(ids, BY_QUERY_BATCH), job)
            has_more = len(next_ids) == BY_QUERY_BATCH
            encoded_batches.append(encode(next_ids))
            size_bytes += len(encoded_batches[-1])
        if not has_more:
            job.brake_with(None)
            execution.close()
        buffered_ids = chain.from_iterable(map(decode, encoded_batches))
        while batch := take(buffered_ids, size):
            yield batch


def take(ids: Iterator[str], count: int = BY_QUERY_BATCH) -> list[str]:
    return list(islice(ids, count))


async def keep_pace(count: int, operations_max: int, passed_ms: float) -> None:
    """Sleep until a batch of `count` documents has taken as long as `operations_max` per second requires."""
    if operations_max:
        await asyncio.sleep(max(0.0, count / operations_max - passed_ms / 1_000))


def work_for(database: Database, request: QueryRequest, threads: QueryThreads | None, details: bool) -> Work:
    """Return the Work of a request, confined to the collection that its query names. See `patching` for the rest."""
    query = parsed(request)
    collection = query.source.name if query.source.kind is SourceKind.COLLECTION else None
    if request.patches:
        return patching(database, query, request.exact_parameters, threads, details, collection)
    return deletion(database, collection)


def patched_so_far(work: Work) -> tuple[int, list[dict[str, Any]]] | None:
    """Return how many ids a patch has finished in its failed first batch, with their entries. A deletion has None."""
    return (work.processed, work.take_entries()) if isinstance(work, _Patching) else None


def changed_count(work: Work) -> int:
    """Return for how many documents a patch has written something so far. A deletion has 0."""
    return work.changed if isinstance(work, _Patching) else 0


def deletion(database: Database, collection: str | None = None) -> Work:
    """Return the Work that deletes a batch of documents from a collection, or for None from any."""

    async def work(ids: list[str]) -> list[dict[str, Any]]:
        batch = database.batch()
        for id in ids:
            batch.delete(id, collection=collection)
        try:
            results = await database.submit(batch)
        except LimitExceeded:  # With their revisions and extensions, they exceed a commit of a strong database.
            if len(ids) == 1:
                raise
            middle = len(ids) // 2
            return await work(ids[:middle]) + await work(ids[middle:])
        return [
            {
                "$type": _DELETE_DETAILS,
                "Id": result.id,
                "Etag": result.etag,
                "Status": "Deleted" if result.deleted else DOCUMENT_DOES_NOT_EXIST,
            }
            for result in results
        ]

    return work


def skipped_deletes(details: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Return the entries of the deletes whose documents were gone."""
    return [
        entry for entry in details if entry["Status"] == DOCUMENT_DOES_NOT_EXIST and entry["$type"] == _DELETE_DETAILS
    ]


def patching(
    database: Database,
    query: Query,
    parameters: Mapping[str, Any],
    threads: QueryThreads | None = None,
    details: bool = True,
    collection: str | None = None,
) -> Work:
    """Return the Work that runs the query's `update` script on documents. Raises InvalidQuery if there is none.

    With `threads`, many documents are prepared at once in a thread (`mass_patch.py`). Without `details`, the Work need
    not return an entry for each document.
    """
    return _Patching(database, patch_script(query, parameters), threads, details, collection)


def patch_script(query: Query, parameters: Mapping[str, Any]) -> PatchScript:
    """Return the script that a patch by query runs on each document. Raise InvalidQuery if the query has none."""
    if query.update is None:
        raise QuerySyntaxError("a patch by query needs an update clause: from ... update { script }")
    functions = tuple(
        declaration.script for declaration in query.declarations if isinstance(declaration, FunctionDeclaration)
    )
    alias = query.source.alias
    load_paths = [load.path for load in query.loads if isinstance(load.path, Path) and load.path.parts[0] == alias]
    if len(load_paths) < len(query.loads):
        raise InvalidQuery(
            "load in a patch needs paths that start with the query's alias: from Orders as o load o.Company as c"
        )
    names = (alias, *(load.alias for load in query.loads)) if alias else ()
    paths = tuple(path.without(alias).text for path in load_paths)
    return PatchScript(query.update.text, encode(parameters), functions, names, paths)


def _has_written(result: object) -> bool:
    return isinstance(result, PatchResult) and (result.status == PATCHED or bool(result.writes))


class _Patching:
    """The Work that patches a batch of documents.

    `run` sets `following` to the ids of the next batch, so that they can be prepared while this one is written.
    """

    def __init__(
        self,
        database: Database,
        script: PatchScript,
        threads: QueryThreads | None,
        details: bool,
        collection: str | None,
    ) -> None:
        self._database = database
        self._script = script
        self._threads = threads
        self._details = details
        self._collection = collection
        self._mass = MassPatch(database, script, collection)
        self._ahead: PatchedPart | None = None  # the next part, if it was prepared during the last write
        self.following: list[str] = []
        self.processed = 0
        self.changed = 0  # the processed documents for which the script has written something
        self._results: list[object] = []  # of the committed transactions of the present batch
        self._transaction_size = BY_QUERY_BATCH  # How many patches `_one_by_one` puts into a transaction.

    def __call__(self, ids: list[str]) -> Awaitable[list[dict[str, Any]]]:
        return self._work(ids, jobs.current())

    async def _work(self, ids: list[str], job: jobs.Job | None) -> list[dict[str, Any]]:
        try:
            while ids:
                part = self._ahead or await self._prepare(ids, job)
                self._ahead = None
                ids = ids[len(part.ids) :]
                await self._write(part, ids or self.following, job)
        except JavaScriptParseError as error:
            raise InvalidQuery(f"the update clause contains an invalid script: {error}") from error
        return self.take_entries()

    def take_entries(self) -> list[dict[str, Any]]:
        results = self._results
        self._results = []
        kind = DETAILS_CLASS.format("Patch")
        return [
            {"$type": kind, "Id": result.id, "ChangeVector": result.change_vector or None, "Status": result.status}
            for result in results
            if isinstance(result, PatchResult)
        ]

    async def _prepare(self, ids: list[str], job: jobs.Job | None) -> PatchedPart:
        # Use a separate step, so that the query's timeout does not apply. Each call of the script has its own.
        prepare = partial((job or jobs.Job()).step, partial(self._mass.prepare, ids))
        return await self._threads.run(prepare, job) if self._threads else PatchedPart(ids)

    async def _write(self, part: PatchedPart, following: list[str], job: jobs.Job | None) -> None:
        """Write a prepared part, and meanwhile prepare the `following` ids.

        Fall back to single patches on a conflict.
        """
        if part.batch is not None:
            writing = self._database.submit(part.batch)
            try:
                if following and self._mass.is_independent:
                    # The error recurs on the next attempt, after this part has been counted.
                    with suppress(PynoriError):
                        self._ahead = await self._prepare(following, job)
            finally:
                # Wait even if cancelled, so that nothing is written after the operation has ended.
                await asyncio.gather(writing, return_exceptions=True)
            with suppress(Conflict, LimitExceeded):  # another write came between, or the commit is too large
                written = writing.result()
                self.processed += len(part.ids)
                self.changed += sum(result.kind == "PUT" for result in written)
                self._results += part.results(written) if self._details else ()
                return
        await self._one_by_one(part.ids, job)

    async def _one_by_one(self, ids: Sequence[str], job: jobs.Job | None) -> None:
        """Patch documents with one command each, in transactions that are as large as possible.

        A transaction shrinks if it exceeds a limit, or takes too long to get in between the writes of others.
        """
        start = 0
        while start < len(ids):
            part = ids[start : start + self._transaction_size]
            commands = [PatchCommand(id, self._script, collection=self._collection) for id in part]
            try:
                results = await self._database.patches.submit(commands, job, repeats=len(part) == 1)
            except (LimitExceeded, ConcurrencyError) as error:
                if len(part) == 1:
                    raise
                divisor = 2 if isinstance(error, LimitExceeded) else SHRINKING_AFTER_RACE
                self._transaction_size = max(1, len(part) // divisor)
            else:
                self._results += results
                self.changed += sum(map(_has_written, results))
                start += len(part)
                self.processed += len(part)
                self._transaction_size = min(2 * self._transaction_size, BY_QUERY_BATCH)
