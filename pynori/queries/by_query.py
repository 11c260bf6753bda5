"""Deletes or patches the documents that a query finds, as a long operation.

The query runs once. Its ids are worked off in batches, and each batch is a transaction of its own, so other writes pass
in between. A document that is gone by then stands in the details; one that cannot be written ends the operation.
Memory holds some ids, one batch, and the details if the client asked for them.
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
from pynori.documents.patch import PatchCommand, PatchResult, PatchScript
from pynori.errors import Conflict, InvalidQuery, JavaScriptParseError, LimitExceeded, OperationFailed, QuerySyntaxError
from pynori.limits import BY_QUERY_AHEAD_SIZE_BYTES, BY_QUERY_BATCH, BY_QUERY_DETAILS_MAX
from pynori.queries.json_text import decode, encode
from pynori.queries.service import Prepared
from pynori.queries.threads import QueryThreads
from pynori.rql.ast import FunctionDeclaration, Path, Query
from pynori.runtime import jobs

if TYPE_CHECKING:
    from pynori.documents.database import Database
    from pynori.queries.results.execution import Execution
    from pynori.runtime.clock import Clock

# The .NET client makes an object of this class of each entry of `Details`.
DETAILS_CLASS = "Raven.Client.Documents.Operations.BulkOperationResult+{}Details, Raven.Client"


@dataclass(frozen=True, slots=True)
class ByQueryOptions:
    """Options of the operation. operations_max: documents a second; 0: no limit."""

    allow_stale: bool = False
    details: bool = False
    operations_max: int = 0


class WatchedOperation(Protocol):
    """The operation that a client watches."""

    progress: dict[str, Any] | None

    def check_killed(self) -> None: ...


# Works off one batch of ids; returns one entry of `Details` for each. It is called in a step of the query's job.
Work = Callable[[list[str]], Awaitable[list[dict[str, Any]]]]


async def run(
    prepared: Prepared, threads: QueryThreads, work: Work, options: ByQueryOptions, operation: WatchedOperation,
    clock: Clock,
) -> dict[str, Any]:  # fmt: skip
    """Work off everything that the query finds; returns the operation's result.

    Raises OperationCanceled, OperationFailed.
    """
    if prepared.finds_groups:
        raise OperationFailed(
            "Cannot execute bulk operation on Map-Reduce indexes, nor on those over counters or time series: "
            "their results are no documents"
        )
    execution = await threads.run(prepared.begin, prepared.job)
    details: list[dict[str, Any]] = []
    done = 0
    try:
        if execution.facts.is_stale and not options.allow_stale:
            raise OperationFailed(
                f"Cannot perform bulk operation. Index '{execution.facts.index_name}' is stale; "
                "allow stale results, or wait for the index"
            )
        operation.progress = {"Processed": 0, "Total": execution.facts.total}
        size = min(BY_QUERY_BATCH, options.operations_max or BY_QUERY_BATCH)
        async for batch in batches_of(execution, size, threads, prepared.job):
            operation.check_killed()
            began_ms = clock.monotonic_ms()
            results = await prepared.job.step(partial(work, batch))
            done += len(batch)
            if options.details:
                details += results[: BY_QUERY_DETAILS_MAX - len(details)]
            operation.progress = {"Processed": done, "Total": execution.facts.total}
            await keep_pace(len(batch), options.operations_max, clock.monotonic_ms() - began_ms)
    finally:
        execution.close()
    return {"Total": done, "Query": prepared.request.text, "Details": details if options.details else []}


async def batches_of(execution: Execution, size: int, threads: QueryThreads, job: jobs.Job) -> AsyncIterator[list[str]]:
    """The ids of the results. They are read ahead: while the query is open, no written page can leave memory."""
    ids = execution.ids()
    has_more = True
    while has_more:
        ahead: list[bytes] = []  # JSON, which is a fifth of the strings
        size_bytes = 0
        while has_more and size_bytes < BY_QUERY_AHEAD_SIZE_BYTES:
            found = await threads.run(lambda: take(ids, BY_QUERY_BATCH), job)
            has_more = len(found) == BY_QUERY_BATCH
            ahead.append(encode(found))
            size_bytes += len(ahead[-1])
        if not has_more:
            job.brake_with(None)
            execution.close()
        waiting = chain.from_iterable(map(decode, ahead))
        while batch := take(waiting, size):
            yield batch


def take(ids: Iterator[str], count: int = BY_QUERY_BATCH) -> list[str]:
    return list(islice(ids, count))


async def keep_pace(count: int, operations_max: int, passed_ms: float) -> None:
    """Wait until the batch has taken as long as the wished rate allows."""
    if operations_max:
        await asyncio.sleep(max(0.0, count / operations_max - passed_ms / 1_000))


def deletion(database: Database) -> Work:
    """Delete documents."""
    kind = DETAILS_CLASS.format("Delete")

    async def work(ids: list[str]) -> list[dict[str, Any]]:
        batch = database.batch()
        for id in ids:
            batch.delete(id)
        results = await database.submit(batch)
        return [
            {
                "$type": kind,
                "Id": result.id,
                "Etag": result.etag,
                "Status": "Deleted" if result.deleted else "DocumentDoesNotExist",
            }
            for result in results
        ]

    return work


def patching(
    database: Database, query: Query, parameters: Mapping[str, Any], threads: QueryThreads | None = None,
    details: bool = True,
) -> Work:  # fmt: skip
    """Run the query's `update` script over documents. Raises InvalidQuery when it has none.

    threads: in which many documents are patched at once. details: the work returns its entries.
    """
    if query.update is None:
        raise QuerySyntaxError("a patch by query needs an update clause: from ... update { script }")
    functions = tuple(each.script for each in query.declarations if isinstance(each, FunctionDeclaration))
    alias = query.source.alias
    starts = [load.path for load in query.loads if isinstance(load.path, Path) and load.path.parts[0] == alias]
    if len(starts) < len(query.loads):
        raise InvalidQuery("load before update takes paths that start at the alias behind from")
    names = (alias, *(load.alias for load in query.loads)) if alias else ()
    paths = tuple(path.without(alias).text for path in starts)
    kind = DETAILS_CLASS.format("Patch")
    script = PatchScript(query.update.text, encode(parameters), functions, names, paths)
    mass = MassPatch(database, script)

    async def write(part: PatchedPart, job: jobs.Job | None) -> Sequence[object]:
        if part.batch is not None:
            with suppress(Conflict):  # another write came between
                written = await database.submit(part.batch)
                return part.results(written) if details else ()
        try:
            return await database.patches.submit([PatchCommand(id, script) for id in part.ids], job)
        except LimitExceeded:
            if not (half := len(part.ids) // 2):
                raise
        return [*await write(PatchedPart(part.ids[:half]), job), *await write(PatchedPart(part.ids[half:]), job)]

    async def work(ids: list[str], job: jobs.Job | None) -> list[dict[str, Any]]:
        results: list[object] = []
        try:
            while ids:
                # A step of its own lifts a query's time limit: each call of the script has one.
                prepare = partial((job or jobs.Job()).step, partial(mass.prepare, ids))
                part = await threads.run(prepare, job) if threads else PatchedPart(ids)
                results += await write(part, job)
                ids = ids[len(part.ids) :]
        except JavaScriptParseError as error:
            raise InvalidQuery(f"the update clause contains an invalid script: {error}") from error
        return [
            {"$type": kind, "Id": result.id, "ChangeVector": result.change_vector or None, "Status": result.status}
            for result in results
            if isinstance(result, PatchResult)
        ]

    return lambda ids: work(ids, jobs.current())
