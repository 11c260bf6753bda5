"""Batches: commands of one user transaction, all or nothing. `pynori/http/commands.py` says what the commands do."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import Any

import msgspec

from pynori.documents.database import Database
from pynori.documents.patch import DeleteCommand
from pynori.documents.view import key
from pynori.errors import BadRequest, InvalidArgument, InvalidJson, LimitExceeded, TimeoutExpired, Unavailable
from pynori.http.commands import AnyCommand, CheckReads, Delete, Named, Put, Step, check_kinds
from pynori.http.handlers import cluster_batches
from pynori.http.handlers.identities import IDENTITY_SUFFIX, write_identified
from pynori.http.request import Request
from pynori.http.response import Deferred, Reply, Response, encode_json
from pynori.limits import BATCH_COMMANDS_MAX, LOOP_BODY_SIZE_BYTES_MAX
from pynori.queries.timespan import timespan_ms
from pynori.server.open_database import OpenDatabase
from pynori.text.filters import lower


class CommandList(msgspec.Struct, rename="pascal"):
    """The body of a batch."""

    commands: list[AnyCommand]
    transaction_mode: str | None = None


class NameList(msgspec.Struct, rename="pascal"):
    """The names of a batch's commands."""

    commands: list[Named]


WAIT_FOR_INDEXES = "waitforindexestimeout"
WAIT_FOR_REPLICAS = "waitforreplicastimeout"
MAJORITY = "majority"
BYTES_LITERAL = re.compile(r"b(['\"])(.*)\1")
decode_batch = msgspec.json.Decoder(CommandList).decode
decode_names = msgspec.json.Decoder(NameList).decode


def post(request: Request) -> Reply:
    """Run several commands as one transaction: all of them, or none."""
    database = request.open_database().database
    batch = parse(request.body)
    commands = batch.commands
    if batch.transaction_mode == "ClusterWide":
        return cluster_batches.post(request, commands)
    if any(isinstance(command, Put) and command.needs_identity for command in commands):
        return post_identities(request, database, commands)
    if len(request.body) > LOOP_BODY_SIZE_BYTES_MAX or any(map(deletes_prefix, commands)):
        return post_large(Waits.of(request), database, commands)
    if WAIT_FOR_INDEXES in request.query or WAIT_FOR_REPLICAS in request.query:
        waits = Waits.of(request)
        return post_waiting(waits, execute(database, commands))
    return execute(database, commands)


async def post_large(waits: Waits, database: Database, commands: list[AnyCommand]) -> Response:
    """A batch whose commands and answer are made in a thread."""
    submit = await asyncio.to_thread(plan, database, commands)
    deferred = submit()
    results = await deferred.future
    await waits.run(results)
    return await asyncio.to_thread(deferred.render, results)


async def post_identities(request: Request, database: Database, commands: list[AnyCommand]) -> Response:
    """A batch that needs numbers from the cluster before it can be written."""
    puts = [command for command in commands if isinstance(command, Put) and command.needs_identity]
    names = [str(put.id) for put in puts]
    waits = Waits.of(request)
    beside = {key(command.id) for command in commands if command.id and not command.id.endswith(IDENTITY_SUFFIX)}

    async def write(ids: Sequence[str]) -> Deferred:
        for put, id in zip(puts, ids, strict=True):
            put.id, put.change_vector = id, put.change_vector or ""
        deferred = execute(database, commands)
        await deferred.future
        return deferred

    return await post_waiting(waits, await write_identified(request, database, names, write, beside))


async def post_waiting(waits: Waits, deferred: Deferred) -> Response:
    """Write the batch, then wait for the replicas and indexes that the request names."""
    results = await deferred.future
    await waits.run(results)
    return deferred.render(results)


@dataclass(frozen=True, slots=True)
class Waits:
    """What a save waits for after it is stored, as the query keys of its request say."""

    opened: OpenDatabase
    replicas_ms: float | None  # None: it does not wait for replicas
    replica_count: int | None  # None: a majority
    needs_replicas: bool  # without them in time the answer is an error
    indexes_ms: float | None
    index_names: list[str]
    needs_indexes: bool

    @classmethod
    def of(cls, request: Request) -> Waits:
        """Raises: InvalidArgument, so that nothing is written under a request that cannot be read."""
        is_majority = request.text("numberofreplicastowaitfor") == MAJORITY
        return cls(
            opened=request.open_database(),
            replicas_ms=timespan_ms(request.text(WAIT_FOR_REPLICAS)) if WAIT_FOR_REPLICAS in request.query else None,
            replica_count=None if is_majority else request.number("numberofreplicastowaitfor", 1, 1, 1_000),
            needs_replicas=request.flag("throwontimeoutinwaitforreplicas", True),
            indexes_ms=timespan_ms(request.text(WAIT_FOR_INDEXES)) if WAIT_FOR_INDEXES in request.query else None,
            index_names=[index_name(each) for each in request.texts("waitforspecificindex")],
            needs_indexes=request.flag("waitforindexthrow", True),
        )

    async def run(self, results: Sequence[Any]) -> None:
        """Wait for what was stored with these results. Raises: TimeoutExpired."""
        try:
            await self._run(results, self.opened.database.last_etag)
        except Unavailable as error:
            # After these errors clients send the save once more, to another node.
            raise TimeoutExpired(f"The save is stored, but nothing tells more about it: {error}") from error

    async def _run(self, results: Sequence[Any], etag: int) -> None:
        if self.replicas_ms is not None:
            await self.opened.replication.wait_for_replicas(
                etag, self.replica_count, self.replicas_ms, throw=self.needs_replicas
            )
        # What a patch has written says no collection: then every index is concerned.
        known = {lower(getattr(result, "collection", "")) for result in results}
        await self.for_indexes(etag, None if "" in known else known)

    async def for_indexes(self, etag: int, collections: set[str] | None) -> None:
        """Wait for indexes alone. collections: that were written; None: any. Raises: TimeoutExpired."""
        if self.indexes_ms is not None:
            try:
                await self.opened.indexes.wait_for_save(etag, collections, self.index_names, self.indexes_ms / 1_000)
            except TimeoutExpired:
                if self.needs_indexes:
                    raise


def index_name(text: str) -> str:
    """The name of an index. One client sends it as the text of a bytes literal, `b'name'`."""
    found = BYTES_LITERAL.fullmatch(text)
    return text if found is None else found.group(2)


def execute(database: Database, commands: Sequence[AnyCommand]) -> Deferred:
    """Write the commands; those with patches, checks or deletions by prefix among them are prepared first."""
    return plan(database, commands)()


def plan(database: Database, commands: Sequence[AnyCommand]) -> Callable[[], Deferred]:
    """The part of `execute` that any thread may run. Returns the rest, which belongs on the event loop."""
    if all(isinstance(command, Put) or not needs_preparing(command) for command in commands):
        batch = database.batch()
        for command in commands:
            command.add(batch)
        return lambda: Deferred(database.submit(batch), lambda results: single_answers(commands, results))
    steps: list[list[Step]] = []
    count = 0
    for place, command in enumerate(commands):
        steps.append(list(steps_of(database, command, islice(commands, place))))
        count += len(steps[-1])
        if count > BATCH_COMMANDS_MAX:
            raise LimitExceeded(f"the batch holds more commands than BATCH_COMMANDS_MAX ({BATCH_COMMANDS_MAX})")

    def render(results: Sequence[Any]) -> Response:
        rest = iter(results)
        shapes: list[dict[str, Any]] = []
        for command, own in zip(commands, steps, strict=True):
            found = list(islice(rest, len(own)))
            if isinstance(command, Delete) and command.id_prefixed:
                shapes.append(command.answer_prefix(found))
            elif isinstance(command, CheckReads):
                shapes.append(command.answer(found))
            else:
                shapes += map(command.answer, found)
        return batch_answer(shapes)

    return lambda: Deferred(database.prepare([step for own in steps for step in own]), render)


def needs_preparing(command: AnyCommand) -> bool:
    """Whether what a command writes depends on what is stored."""
    return command.is_prepared or deletes_prefix(command)


def deletes_prefix(command: AnyCommand) -> bool:
    return isinstance(command, Delete) and bool(command.id_prefixed)


def steps_of(database: Database, command: AnyCommand, before: Iterable[AnyCommand]) -> Iterable[Step]:
    """What the database prepares for a command; before: the commands in front of it in the batch."""
    if not (isinstance(command, Delete) and command.id_prefixed):
        return command.steps()
    prefix = command.needed_id()
    listed = database.list_by_prefix(prefix, page_size=BATCH_COMMANDS_MAX + 1, metadata_only=True)
    ids = [result["@metadata"]["@id"] for result in msgspec.json.decode(listed)["Results"]]
    ids += [other.id for other in before if other.id and key(other.id).startswith(key(prefix))]
    # Where there is none, the deletion of the prefix itself says so.
    return [DeleteCommand(id) for id in {key(id): id for id in ids}.values() or (prefix,)]


def single_answers(commands: Sequence[AnyCommand], results: Sequence[Any]) -> Response:
    """results: one for each of the commands."""
    return batch_answer([command.answer(result) for command, result in zip(commands, results, strict=True)])


def batch_answer(shapes: list[dict[str, Any]]) -> Response:
    return Response(201, encode_json({"Results": shapes}))


def parse(body: bytes) -> CommandList:
    """The batch in a body. Raises: InvalidJson, InvalidArgument, BadRequest, LimitExceeded."""
    try:
        try:
            batch = decode_batch(body)
        except msgspec.ValidationError:
            check_kinds(decode_names(body).commands)
            raise
    except msgspec.ValidationError as error:
        raise InvalidArgument(f"the batch is not of the form {{\"Commands\": [...]}}: {error}") from None
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise InvalidJson(f"the request body is not valid JSON: {error}") from None
    if len(batch.commands) > BATCH_COMMANDS_MAX:
        raise LimitExceeded(f"the batch holds more commands than BATCH_COMMANDS_MAX ({BATCH_COMMANDS_MAX})")
    if batch.transaction_mode not in (None, "SingleNode", "ClusterWide"):
        raise BadRequest(f"the server does not know the transaction mode '{batch.transaction_mode[:40]}'")
    return batch
