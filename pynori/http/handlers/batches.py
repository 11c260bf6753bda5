"""Saves: the commands of one user transaction, all or nothing. `http/batch/commands.py` says what they do.

A save goes through five steps:

1. Read. The native reader takes the bodies that it knows. Any other is parsed, which also decides its `BatchKind`.
2. Prepare. The commands become a `Plan`. A cluster-wide batch leaves here, for a module of its own.
3. Submit. The plan goes to the database.
4. Wait for the commit, and for the replicas and indexes that the request names.
5. Respond.

A step moves to a thread when its own work is long. A save in which no step does, and which waits only for its commit,
is returned as a `Deferred`, so it costs no coroutine.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from contextlib import closing, suppress
from functools import partial
from typing import Any

from pynori_core.base import let_go
from pynori_core.bulk import Save

from pynori.cluster.model import strong
from pynori.documents.database import Batch, CommandResult, Database
from pynori.documents.guards import Guards
from pynori.documents.other_shards import ForeignDocument
from pynori.documents.patch import PatchResult
from pynori.documents.precedence import Entry
from pynori.documents.receipts import Receipt
from pynori.documents.uploads import Uploads
from pynori.documents.view import key
from pynori.documents.wire import IDS_ONLY_KEY, QUERY_KEY, STAGED_KEY
from pynori.errors import (
    BadRequest,
    Conflict,
    ConsistencyChanged,
    InvalidArgument,
    OperationFailed,
    PynoriError,
    UnclaimedValues,
)
from pynori.http.batch.attachment_commands import PutAttachment
from pynori.http.batch.batch_command import IDENTITY_SUFFIX
from pynori.http.batch.command_list import parse
from pynori.http.batch.commands import AnyCommand, Patching, Put
from pynori.http.batch.fast_path import PlainBatch, plain_batch, read_save
from pynori.http.batch.planning import (
    BatchKind,
    ParsedBatch,
    Plan,
    classify,
    plan_commands,
    plan_plain,
    plan_save,
    puts_with_identities,
    repeat_response,
    returns_document,
)
from pynori.http.batch.staging import stage_body
from pynori.http.core.barriers import after_barrier
from pynori.http.core.body import BodyBroken, BufferedBody
from pynori.http.core.intake import claim_of
from pynori.http.core.multipart import Parts
from pynori.http.core.request import Request
from pynori.http.core.resending import refuse_drained_stream
from pynori.http.core.response import Answer, Deferred, Reply, Response, json_response, settle
from pynori.http.handlers import cluster_batches, request_ids, strong_batches
from pynori.http.handlers.identities import write_identified
from pynori.http.handlers.save_waits import WAIT_FOR_INDEXES, WAIT_FOR_REPLICAS, Waits
from pynori.http.handlers.sharded_transactions import ShardedCommit
from pynori.http.handlers.transactions import ServerCommitter, outline_of, patience_of
from pynori.limits import GIL_STEP_ITEMS, LOOP_BODY_SIZE_BYTES_MAX
from pynori.runtime.scheduling import gil
from pynori.runtime.scheduling.fair_pool import work_for

Recover = Callable[[BaseException], Coroutine[Any, Any, Response]]


def post(request: Request) -> Reply:
    """Run several commands as one transaction: all of them, or none."""
    if not request.body and STAGED_KEY in request.query:
        return _post_staged(request)
    return _save(request, None)


def stage(request: Request) -> Response:
    """Keep the body of a batch for a later request, and return its `Id`. An empty one means that it is not kept."""
    return json_response({"Id": stage_body(request) if request.body else ""})


async def _post_staged(request: Request) -> Answer:
    opened = request.open_database()
    staged = opened.staged_batches.get(request.text(STAGED_KEY))
    if staged is None:
        return Response(404)
    with closing(staged):
        plain = await staged.take(request.id_separator(opened.database))
        request.body = staged.body
        return await settle(_save(request, plain))


def _save(request: Request, plain: PlainBatch | None) -> Reply:
    database = request.open_database().database
    saving = _Saving(request, database, plain)
    if request.query_text and QUERY_KEY in request.query:
        return request_ids.once(request, database, saving.run, partial(repeat_response, database, request.body))
    return saving.run(None)


async def post_parts(request: Request) -> Answer:
    """A batch with attachments: the first part has the commands, and each further one the content of an attachment."""
    database = request.open_database().database
    assert request.stream is not None
    parts = Parts(request.stream, request.fields[b"content-type"])
    await _receive_commands(request, parts)
    saving = _Saving(request, database)
    batch = await gil.run(saving.is_long, saving.parse)
    with closing(Uploads(database.contents)) as uploads:
        await _receive_attachments(request, batch.commands, parts, uploads)
        write = partial(saving.write_parsed, batch)
        if QUERY_KEY in request.query:
            repeat = partial(repeat_response, database, request.body)
            return await settle(request_ids.once(request, database, write, repeat))
        return await settle(write(None))


class _Saving:
    """One request on its way through the steps. A `receipt` is stored with a batch that has a request id."""

    __slots__ = ("_database", "_entry", "_parsed", "_plain", "_request", "_separator", "is_long")

    def __init__(self, request: Request, database: Database, plain: PlainBatch | None = None) -> None:
        self._request = request
        self._database = database
        self._separator = request.id_separator(database)
        self._entry: Entry | None = None  # in the queue of precedence, if the batch has waited there already
        self._parsed: ParsedBatch | None = None
        self._plain = plain  # the commands of a staged body
        self.is_long = len(request.body) > LOOP_BODY_SIZE_BYTES_MAX

    # ---- read

    def run(self, receipt: Receipt | None) -> Reply:
        """Read the body, and take it through the other steps."""
        precedence = self._database.precedence
        if precedence.entries and patience_of(self._request) is not None and precedence.has_attempts():
            return self._run_after_attempts(receipt)
        return self._run(receipt)

    async def _run_after_attempts(self, receipt: Receipt | None) -> Answer:
        """Wait as long as the client allows for the transactions that this batch would outdate."""
        precedence = self._database.precedence
        batch = await gil.run(self.is_long, self.parse)
        entry = None
        if batch.guards is None and batch.kind is BatchKind.ORDINARY:  # A commit gets an entry of its own.
            entry = precedence.enter_if_blocked(await gil.run(self.is_long, partial(outline_of, batch.commands)))
        if entry is None:
            return await settle(self._run(receipt))
        self._entry = entry
        try:
            await precedence.wait(entry, patience_of(self._request))
            return await settle(self.write_parsed(batch, receipt))
        finally:
            precedence.leave(entry)

    def _run(self, receipt: Receipt | None) -> Reply:
        request = self._request
        if self.is_long:
            return self._run_long(receipt)
        ids_only = bool(request.query_text) and IDS_ONLY_KEY in request.query and request.flag(IDS_ONLY_KEY)
        save = None if ids_only else read_save(request.body, self._separator)
        if save is None:
            needs_checks = not ids_only  # `read_save` would have taken a plain batch without checks.
            plain = None if _names_waits(request) else plain_batch(request.body, self._separator, needs_checks)
            if plain is None:
                return self.write_parsed(self.parse(), receipt)
            return self._submit(plan_plain(plain, receipt, ids_only))
        if save.has_patches and self._database.cold_reads.are_likely:
            return self._write_when_fetched(save, receipt)
        return self._write_native(save, receipt)

    async def _run_long(self, receipt: Receipt | None) -> Answer:
        """Do the same for a long body, which is read in a thread when its database has a turn."""
        request = self._request
        database = self._database
        async with request.server.turns.turn(database.id) as end_turn:
            waits = Waits.of(request)
            plain = self._plain
            if plain is None:
                async with database.parsing:
                    plain = await asyncio.to_thread(plain_batch, request.body, self._separator)
            if database.precedence.entries:  # The batch may wait for a transaction, which may need the turn.
                end_turn()
            if plain is not None:
                return await _finish(self._submit(plan_plain(plain, receipt, request.flag(IDS_ONLY_KEY))), waits)
            async with database.parsing:
                batch = await asyncio.to_thread(self.parse)
            response = await settle(self.write_parsed(batch, receipt))
            await asyncio.to_thread(let_go, batch.commands)
            return response

    def parse(self) -> ParsedBatch:
        """Return the commands of the body. Only the first call parses it."""
        if self._parsed is None:
            self._parsed = classify(parse(self._request.body))
        return self._parsed

    # ---- prepare what was read natively

    def _write_native(self, save: Save, receipt: Receipt | None) -> Reply:
        recover = None
        if save.has_patches:
            if not self._database.admission.admits_native_patches(save.batch):
                return self.write_parsed(self.parse(), receipt)
            recover = partial(self._write_declined, receipt)
        waits = Waits.of(self._request) if self._request.query_text and _names_waits(self._request) else None
        submitted = self._submit(plan_save(save, receipt), recover)
        return submitted if waits is None else _finish(submitted, waits)

    async def _write_when_fetched(self, save: Save, receipt: Receipt | None) -> Answer:
        """Fetch the patched documents first. The writer would read them one by one, while all other writes wait."""
        ids = [command.id for command in self.parse().commands if command.id and isinstance(command, Patching)]
        if fetch := self._database.cold_reads.fetch(ids, []):
            await fetch
        return await settle(self._write_native(save, receipt))

    async def _write_declined(self, receipt: Receipt | None, error: BaseException) -> Response:
        """Retry a natively read batch with patches on the general path.

        This is needed when the writer has declined a patch, or has failed with an error that does not account for
        patches, or when a patch takes a unique value in a shard.
        """
        # After these, surely nothing was written.
        if not isinstance(error, BadRequest | Conflict | OperationFailed | UnclaimedValues):
            raise error
        waits = Waits.of(self._request)
        return await _finish(self._submit(self._plan(self.parse(), receipt)), waits)

    # ---- prepare what was parsed

    def write_parsed(self, batch: ParsedBatch, receipt: Receipt | None) -> Reply:
        """Take a parsed batch through the remaining steps, as its kind demands."""
        if receipt is not None and not batch.is_repeatable:
            raise InvalidArgument("a batch with 'requestId' cannot be cluster-wide or delete by prefix")
        request = self._request
        instance = request.open_database().strong if request.listener.strong_groups else None
        if instance is not None and (self.is_long or batch.reads_before_writer):
            return after_barrier(request, instance, partial(self._write_by_kind, batch, receipt))
        return self._write_by_kind(batch, receipt)

    def _write_by_kind(self, batch: ParsedBatch, receipt: Receipt | None) -> Reply:
        match batch.kind:
            case BatchKind.ORDINARY:
                return self._write_ordinary(batch, receipt)
            case BatchKind.IDENTITIES:
                return self._write_with_identities(batch, receipt)
            case BatchKind.CLUSTER_WIDE:
                return self._write_cluster_wide(batch)

    async def _write_cluster_wide(self, batch: ParsedBatch) -> Answer:
        """Commit a cluster-wide batch, and start again if a conversion of the database's consistency refuses it."""
        request = self._request
        opened = request.open_database()
        if opened.mode.is_switching:
            return await self._write_after_conversion()
        record = request.server.state.records.shared(opened.name)
        try:
            if (opened.is_strong or request.listener.strong_groups) and strong_batches.is_for_sequence(request, batch):
                return await strong_batches.post(request, batch)
            if strong.checks_only_guards(record):
                return await cluster_batches.post(request, batch.commands)
            return await strong_batches.post_without_log(request, batch)
        except ConsistencyChanged:
            await request.server.state.driver.read_barrier()
            if opened.record["Etag"] == record["Etag"]:
                raise
        return await self._write_after_conversion()

    async def _write_after_conversion(self) -> Answer:
        await self._request.open_database().mode.wait_for_switch()
        self._parsed = None  # An attempt changes its commands.
        return await settle(self.write_parsed(await gil.run(self.is_long, self.parse), None))

    def _write_ordinary(self, batch: ParsedBatch, receipt: Receipt | None) -> Reply:
        request = self._request
        if self._is_large(batch):
            return self._write_large(batch, receipt, Waits.of(request))
        # Returned documents may be large, or have extensions on another shard, and only `_finish` sees to that.
        if _names_waits(request) or any(map(returns_document, batch.commands)):
            waits = Waits.of(request)
            return _finish(self._submit(self._plan(batch, receipt)), waits)
        return self._submit(self._plan(batch, receipt))

    async def _write_large(self, batch: ParsedBatch, receipt: Receipt | None, waits: Waits) -> Response:
        plan = await asyncio.to_thread(self._plan, batch, receipt)
        return await _finish(self._submit(plan), waits)

    async def _write_with_identities(self, batch: ParsedBatch, receipt: Receipt | None) -> Response:
        """Take numbers from the cluster and write, again with other numbers while an id turns out to be in use."""
        waits = Waits.of(self._request)
        is_large = self._is_large(batch)
        puts, names, other_keys = await gil.run(is_large, partial(_survey_identities, batch.commands))

        def plan_with(ids: Sequence[str]) -> Plan:
            for put, id in zip(puts, ids, strict=True):
                put.id = id
                put.change_vector = put.change_vector or ""
            return self._plan(batch, receipt)

        async def write(ids: Sequence[str]) -> Deferred:
            submitted = self._submit(await gil.run(is_large, partial(plan_with, ids)))
            await submitted.future
            return submitted

        return await _finish(await write_identified(self._request, self._database, names, write, other_keys), waits)

    def _is_large(self, batch: ParsedBatch) -> bool:
        """Return whether preparing the batch takes too long for the event loop."""
        return self.is_long or batch.deletes_prefix

    def _plan(self, batch: ParsedBatch, receipt: Receipt | None) -> Plan:
        return plan_commands(self._database, batch.commands, self._separator, receipt)

    # ---- submit

    def _submit(self, plan: Plan, recover: Recover | None = None) -> Deferred:
        """Hand a plan to the database. If the write fails, `recover` gets the error and gives the response."""
        if self._entry is not None:
            return Deferred(self._submit_after_wait(plan, self._entry), plan.respond, recover)
        if isinstance(plan.writes, list):
            return Deferred(self._database.prepare(plan.writes, self._separator), plan.respond, recover)
        if self._parsed is not None and self._parsed.guards is not None:
            return Deferred(asyncio.ensure_future(self._commit(self._parsed.guards, plan.writes)), plan.respond)
        return Deferred(self._database.submit(plan.writes), plan.respond, recover)

    def _submit_after_wait(self, plan: Plan, entry: Entry) -> asyncio.Future[Any]:
        """Submit without a second wait, and let later writes of its documents follow once it is written."""
        database = self._database
        written: asyncio.Future[Any]
        if isinstance(plan.writes, list):
            if not database.precedence.is_replicated:  # Its group would now wait for this very entry.
                database.precedence.leave(entry)
            written = database.prepare(plan.writes, self._separator)
        else:
            written = database.admission.submit_with_precedence(plan.writes)
        written.add_done_callback(lambda _: database.precedence.leave(entry))
        return written

    async def _commit(self, guards: Guards, batch: Batch) -> list[CommandResult]:
        work_for(self._request.database_name)
        if (shard := self._request.open_database().shard.instance) is not None:
            return await ShardedCommit(self._request, shard, guards).run(batch, partial(shard.submit_confirmed, batch))
        submit = self._database.admission.submit_guarded
        return await ServerCommitter(self._request).commit(guards, batch, lambda add_guards: submit(add_guards(batch)))


# ---- wait and respond


def _names_waits(request: Request) -> bool:
    """Return whether a request asks to wait for indexes or replicas."""
    return bool(request.query_text) and (WAIT_FOR_INDEXES in request.query or WAIT_FOR_REPLICAS in request.query)


async def _finish(submitted: Deferred, waits: Waits) -> Response:
    """Wait for the commit and for what the request names, and return the response."""
    try:
        results = await submitted.future
    except PynoriError as error:
        if submitted.recover is None:
            raise
        recovered: Response = await submitted.recover(error)
        return recovered
    await waits.run(results)
    if waits.opened.shard.instance is not None:
        await _fetch_patched_elsewhere(waits.opened.database, results)
    return await _respond(submitted.render, results)


async def _respond(render: Callable[[Any], Response], results: list[Any]) -> Response:
    if len(results) <= GIL_STEP_ITEMS and sum(map(_patched_size_bytes, results)) <= LOOP_BODY_SIZE_BYTES_MAX:
        return render(results)
    response = await asyncio.to_thread(render, results)
    await asyncio.to_thread(let_go, results)
    return response


def _patched_size_bytes(result: object) -> int:
    return len(result.document or b"") if isinstance(result, PatchResult) else 0


async def _fetch_patched_elsewhere(database: Database, results: Sequence[object]) -> None:
    """Fetch the documents of other shards whose extensions a patch may have changed, for `modified_document`."""
    if PatchResult not in map(type, results):
        return
    patches = (result for result in results if isinstance(result, PatchResult) and result.may_have_new_lists)
    foreign = [patch for patch in patches if not database.holds(patch.id)]
    if not foreign or database.neighbours is None:
        return
    ids = [patch.id for patch in foreign]
    with suppress(PynoriError):  # the batch is stored, so the lists from before it must do
        fetched = zip(ids, await database.neighbours.fetch(ids), strict=True)
        documents = {id: document for id, document in fetched if isinstance(document, ForeignDocument)}
        for patch in foreign:
            patch.read = documents.get


# ---- helpers of the first two steps


async def _receive_commands(request: Request, parts: Parts) -> None:
    """Make the first part the body of the request."""
    body = BufferedBody(request.route.body_size_bytes_max)
    if await parts.next():
        async for piece in parts.pieces():
            body.push(piece)
            await claim_of(request).hold(body.size)
    request.body = await gil.run(body.size > LOOP_BODY_SIZE_BYTES_MAX, body.take)
    await request.make_strict()  # the parts cannot be read a second time


async def _receive_attachments(
    request: Request, commands: Sequence[AnyCommand], parts: Parts, uploads: Uploads
) -> None:
    """Store each further part as the content of the next AttachmentPUT command."""
    for put in (command for command in commands if isinstance(command, PutAttachment)):
        put.check()
        try:
            if not await parts.next():
                raise BodyBroken("the body has no part for it")
            upload = await uploads.take(parts.pieces())
        except BodyBroken as error:
            raise BodyBroken(f"attachment '{put.name}' of document '{put.id}' did not arrive: {error}") from None
        refuse_drained_stream(request, put.name, put.content_type, upload.content.size_bytes)
        put.take(upload)
    if await parts.next():
        raise BadRequest("the body has more parts than its AttachmentPUT commands need")
    await uploads.store()


def _survey_identities(commands: Sequence[AnyCommand]) -> tuple[list[Put], list[str], set[bytes]]:
    """Return the puts that need a number, the names of their identities, and the keys of all complete ids."""
    puts = puts_with_identities(commands)
    keys = {key(command.id) for command in commands if command.id and not command.id.endswith(IDENTITY_SUFFIX)}
    return puts, [str(put.id) for put in puts], keys
