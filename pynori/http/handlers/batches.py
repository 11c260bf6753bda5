"""Batches: commands of one user transaction, all or nothing. `http/batch/commands.py` says what they do."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Iterable, Sequence
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial
from itertools import islice
from typing import Any

from pynori_core.base import let_go
from pynori_core.bulk import Save

from pynori.documents.database import Batch, Database
from pynori.documents.neighbours import ForeignDocument
from pynori.documents.patch import PatchResult
from pynori.documents.receipts import Receipt
from pynori.documents.uploads import Uploads
from pynori.documents.view import key
from pynori.documents.wire import CHECKED_MODE, QUERY_KEY, UNIQUE_KEY, UNIQUE_PREFIX, unique_mark
from pynori.errors import (
    BadRequest,
    Conflict,
    InvalidArgument,
    LimitExceeded,
    OperationFailed,
    PreconditionFailed,
    PynoriError,
    with_our_errors,
)
from pynori.http.batch.attachment_commands import MoveAttachment, PutAttachment, with_final_vectors
from pynori.http.batch.batch_command import IDENTITY_SUFFIX
from pynori.http.batch.command_list import CommandList, parse
from pynori.http.batch.commands import AnyCommand, CheckReads, Delete, Patching, Put, Step
from pynori.http.batch.fast_path import plain_answer, plain_batch, read_save
from pynori.http.batch.prefixes import NamedIds, prefix_deletion
from pynori.http.core.body import BodyBroken, BufferedBody
from pynori.http.core.intake import claim_of
from pynori.http.core.multipart import Parts
from pynori.http.core.request import Request
from pynori.http.core.response import Answer, Deferred, Reply, Response, settle
from pynori.http.handlers import checked_batches, cluster_batches, request_ids
from pynori.http.handlers.identities import write_identified
from pynori.http.handlers.save_waits import WAIT_FOR_INDEXES, WAIT_FOR_REPLICAS, Waits
from pynori.limits import BATCH_COMMANDS_MAX, GIL_STEP_ITEMS, LOOP_BODY_SIZE_BYTES_MAX
from pynori.runtime.scheduling import gil


def post(request: Request) -> Reply:
    """Run several commands as one transaction: all of them, or none."""
    database = request.open_database().database
    if request.query_text and QUERY_KEY in request.query:
        write = partial(post_body, request, database)
        return request_ids.once(request, database, write, partial(repeated, database, request.body))
    return post_body(request, database, None)


def post_body(request: Request, database: Database, receipt: Receipt | None) -> Reply:
    if request.query_text and UNIQUE_KEY in request.query:
        check_unique_fields(request, database)
    if len(request.body) > LOOP_BODY_SIZE_BYTES_MAX:
        return post_in_turn(request, database, receipt)
    if (save := read_save(request.body, request.id_separator(database))) is not None:
        if save.has_patches and database.cold_reads.are_likely:
            return post_cold(request, database, save, receipt)
        return post_save(request, database, save, receipt)
    return run(request, database, parse(request.body), receipt)


async def post_cold(request: Request, database: Database, save: Save, receipt: Receipt | None) -> Answer:
    """The writer would read the documents from the disk one by one, while all other writes wait."""
    ids = [each.id for each in parse(request.body).commands if each.id and isinstance(each, Patching)]
    if fetch := database.cold_reads.fetch(ids, []):
        await fetch
    return await settle(post_save(request, database, save, receipt))


def post_save(request: Request, database: Database, save: Save, receipt: Receipt | None) -> Reply:
    """A batch that was read natively."""

    def submit() -> Deferred:
        recover = partial(post_declined, request, database, receipt) if save.has_patches else None
        if receipt is not None:
            receipt.add(save.batch)
        return Deferred(database.submit(save.batch), lambda results: Response(201, save.answer(results)), recover)

    if save.has_patches:
        if database.growth_refused or database.size_refused:  # a patch that changes nothing still passes
            return run(request, database, parse(request.body), receipt)
        if database.patches_under_schema(save.batch):  # saves the round trip to the writer, which would decline it
            return run(request, database, parse(request.body), receipt)
    return post_planned(request, submit)


async def post_declined(
    request: Request, database: Database, receipt: Receipt | None, error: BaseException
) -> Response:
    """The writer has declined a patch, or has refused the batch in words that are not about patches."""
    if not isinstance(error, BadRequest | Conflict | OperationFailed):  # after these, surely nothing was written
        raise error
    return await post_waiting(Waits.of(request), execute(request, database, parse(request.body).commands, receipt))


def check_unique_fields(request: Request, database: Database) -> None:
    """The Python client keeps values unique itself. This refusal tells it about a field that another has declared."""
    for name in request.server.state.definitions.index_tables(database.name)[0]:
        if name.startswith(UNIQUE_PREFIX) and unique_mark(name) not in request.text(UNIQUE_KEY).split("-"):
            raise PreconditionFailed(f"the batch was not checked against the index '{name}'. Retry the write.")


def submit_plain(database: Database, batch: Batch, receipt: Receipt | None) -> Deferred:
    if receipt is None:
        return Deferred(database.submit(batch), plain_answer)
    receipt.add(batch)
    return Deferred(database.submit(batch), lambda results: plain_answer(results[:-1]))


async def post_parts(request: Request) -> Answer:
    """A batch with attachments: the first part has the commands, and each further one the content of an attachment."""
    database = request.open_database().database
    assert request.stream is not None
    parts = Parts(request.stream, request.fields[b"content-type"])
    body = BufferedBody(request.route.body_size_bytes_max)
    if await parts.next():
        async for piece in parts.pieces():
            body.push(piece)
            await claim_of(request).hold(body.size)
    request.body = await gil.run(body.size > LOOP_BODY_SIZE_BYTES_MAX, body.take)
    await request.make_strict()  # the parts cannot be read a second time
    batch = await gil.run(body.size > LOOP_BODY_SIZE_BYTES_MAX, lambda: parse(request.body))
    with closing(Uploads(database.contents)) as uploads:
        for put in (command for command in batch.commands if isinstance(command, PutAttachment)):
            put.check()
            try:
                if not await parts.next():
                    raise BodyBroken("the body has no part for it")
                put.take(await uploads.take(parts.pieces()))
            except BodyBroken as error:
                raise BodyBroken(f"attachment '{put.name}' of document '{put.id}' did not arrive: {error}") from None
        if await parts.next():
            raise BadRequest("the body has more parts than its AttachmentPUT commands need")
        await uploads.store()
        if QUERY_KEY not in request.query:
            return await settle(run(request, database, batch, None))
        write = partial(run, request, database, batch)
        return await request_ids.once(request, database, write, partial(repeated, database, request.body))


def run(request: Request, database: Database, batch: CommandList, receipt: Receipt | None) -> Reply:
    commands = batch.commands
    check_repeatable(batch, receipt)
    if batch.is_cluster_wide:
        return post_cluster_wide(request, batch)
    if identified(commands):
        return post_identities(request, database, commands, receipt)
    if len(request.body) > LOOP_BODY_SIZE_BYTES_MAX or any(map(deletes_prefix, commands)):
        return post_large(request, Waits.of(request), database, commands, receipt)
    if any(map(returns_document, commands)):
        return post_waiting(Waits.of(request), execute(request, database, commands, receipt))
    return post_planned(request, lambda: execute(request, database, commands, receipt))


def post_cluster_wide(request: Request, batch: CommandList) -> Coroutine[Any, Any, Response]:
    post = checked_batches.post if batch.transaction_mode == CHECKED_MODE else cluster_batches.post
    return post(request, batch.commands)


def check_repeatable(batch: CommandList, receipt: Receipt | None) -> None:
    """Raises: InvalidArgument for a batch with a request id whose response could not be repeated."""
    if receipt is not None and (batch.is_cluster_wide or any(map(deletes_prefix, batch.commands))):
        raise InvalidArgument("a batch with 'requestId' cannot be cluster-wide or delete by prefix")


def repeated(database: Database, body: bytes, results: Sequence[Any]) -> Response:
    """The response to a batch that was written before, with these results."""
    batch = parse(body)
    is_by_writer = not any(isinstance(each, PatchResult) for each in results)
    if is_by_writer and any(isinstance(each, Patching) for each in batch.commands) and (save := read_save(body)):
        return Response(201, save.answer(list(results)))
    if not any(map(needs_preparing, batch.commands)):
        return single_answers(batch.commands, results)
    return prepared_answers(batch.commands, all_steps(database, batch.commands), results)


def post_planned(request: Request, submit: Callable[[], Deferred]) -> Reply:
    if request.query_text and (WAIT_FOR_INDEXES in request.query or WAIT_FOR_REPLICAS in request.query):
        return post_waiting(Waits.of(request), submit())
    return submit()


async def post_in_turn(request: Request, database: Database, receipt: Receipt | None) -> Response:
    async with request.server.turns.turn(database.id):
        return await post_long_body(request, database, receipt)


async def post_long_body(request: Request, database: Database, receipt: Receipt | None) -> Response:
    """A batch that is read in a thread."""
    waits = Waits.of(request)
    async with database.parsing:
        plain = await asyncio.to_thread(plain_batch, request.body, request.id_separator(database))
    if plain is not None:
        return await post_waiting(waits, submit_plain(database, plain, receipt))
    async with database.parsing:
        batch = await asyncio.to_thread(parse, request.body)
    check_repeatable(batch, receipt)
    if batch.is_cluster_wide:
        response = await post_cluster_wide(request, batch)
    elif await asyncio.to_thread(identified, batch.commands):
        response = await post_identities(request, database, batch.commands, receipt)
    else:
        response = await post_large(request, waits, database, batch.commands, receipt)
    await asyncio.to_thread(let_go, batch.commands)
    return response


async def post_large(
    request: Request, waits: Waits, database: Database, commands: list[AnyCommand], receipt: Receipt | None
) -> Response:
    """A batch whose commands are made in a thread."""
    submit = await asyncio.to_thread(plan, request, database, commands, receipt)
    return await post_waiting(waits, submit())


def identified(commands: Sequence[AnyCommand]) -> list[Put]:
    """The puts whose ids need a number."""
    return [command for command in commands if isinstance(command, Put) and command.needs_identity]


async def post_identities(
    request: Request, database: Database, commands: list[AnyCommand], receipt: Receipt | None
) -> Response:
    """A batch that needs numbers from the cluster before it can be written."""
    waits = Waits.of(request)
    is_long = len(request.body) > LOOP_BODY_SIZE_BYTES_MAX or any(map(deletes_prefix, commands))

    def survey() -> tuple[list[Put], list[str], set[bytes]]:
        puts = identified(commands)
        beside = {key(each.id) for each in commands if each.id and not each.id.endswith(IDENTITY_SUFFIX)}
        return puts, [str(put.id) for put in puts], beside

    def plan_with(ids: Sequence[str]) -> Callable[[], Deferred]:
        for put, id in zip(puts, ids, strict=True):
            put.id, put.change_vector = id, put.change_vector or ""
        return plan(request, database, commands, receipt)

    async def write(ids: Sequence[str]) -> Deferred:
        submit = await gil.run(is_long, lambda: plan_with(ids))
        deferred = submit()
        await deferred.future
        return deferred

    puts, names, beside = await gil.run(is_long, survey)
    return await post_waiting(waits, await write_identified(request, database, names, write, beside))


async def post_waiting(waits: Waits, deferred: Deferred) -> Response:
    """Write the batch, then wait for the replicas and indexes that the request names."""
    try:
        results = await deferred.future
    except PynoriError as error:
        if deferred.recover is None:
            raise
        recovered: Response = await deferred.recover(error)
        return recovered
    await waits.run(results)
    if waits.opened.shard.instance is not None:
        await fetch_patched_elsewhere(waits.opened.database, results)
    render: Callable[[Any], Response] = deferred.render
    if len(results) <= GIL_STEP_ITEMS and sum(map(patched_size_bytes, results)) <= LOOP_BODY_SIZE_BYTES_MAX:
        return render(results)
    response = await asyncio.to_thread(render, results)
    await asyncio.to_thread(let_go, results)
    return response


async def fetch_patched_elsewhere(database: Database, results: Sequence[object]) -> None:
    """Fetch the documents of other shards whose extensions a patch may have changed, for `modified_document`."""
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


def patched_size_bytes(result: object) -> int:
    return len(result.document or b"") if isinstance(result, PatchResult) else 0


def execute(request: Request, database: Database, commands: Sequence[AnyCommand], receipt: Receipt | None) -> Deferred:
    """Write the commands; those with patches, checks or deletions by prefix among them are prepared first."""
    return plan(request, database, commands, receipt)()


def plan(
    request: Request, database: Database, commands: Sequence[AnyCommand], receipt: Receipt | None
) -> Callable[[], Deferred]:
    """The part of `execute` that any thread may run. Returns the rest, which belongs on the event loop."""
    separator = request.id_separator(database)
    checks = commands[0] if commands and isinstance(commands[0], CheckReads) else None
    writes = commands if checks is None else commands[1:]
    if not any(map(needs_preparing, writes)):
        batch, checked = database.client_batch(separator), () if checks is None else checks.steps()
        for check in checked:
            batch.check(check.id, check.change_vector)
        for command in writes:
            command.add(batch)
        if receipt is not None:
            receipt.add(batch)
        if checks is None:
            return lambda: Deferred(database.submit(batch), partial(single_answers, commands))
        own = [checked, *(each.steps() for each in writes)]
        return lambda: Deferred(database.submit(batch), partial(prepared_answers, commands, own))
    steps = all_steps(database, commands)
    flat = [step for own in steps for step in own]
    if receipt is not None:
        flat.append(replace(receipt, keeps_documents=any(map(returns_document, commands))))
    return lambda: Deferred(database.prepare(flat, separator), partial(prepared_answers, commands, steps))


@with_our_errors
def all_steps(database: Database, commands: Sequence[AnyCommand]) -> list[list[Step]]:
    """The steps of each command. Raises: BadRequest."""
    steps: list[list[Step]] = []
    named = NamedIds(commands)
    count = 0
    for place, command in enumerate(commands):
        if deletes_prefix(command):
            deletion = prefix_deletion(database, command.needed_id(), named, place)
            steps.append([deletion])
            count += len(deletion.known_ids) or 1
        else:
            steps.append([*command.steps()])
            count += len(steps[-1])
        if count > BATCH_COMMANDS_MAX:
            raise LimitExceeded(f"the batch has more commands than BATCH_COMMANDS_MAX ({BATCH_COMMANDS_MAX})")
    return steps


def prepared_answers(
    commands: Sequence[AnyCommand], steps: Sequence[Sequence[Step]], results: Sequence[Any]
) -> Response:
    rest = iter(results)
    shapes: list[dict[str, Any]] = []
    for command, own in zip(commands, steps, strict=True):
        found = list(islice(rest, len(own)))
        if isinstance(command, Delete) and command.id_prefixed:
            shapes.append(command.answer_prefix(found[0]))
        elif isinstance(command, CheckReads | MoveAttachment):
            shapes.append(command.answer(found))
        elif isinstance(command, Put):
            shapes.append(command.answer(found[-1]))
        else:
            shapes += map(command.answer, found)
    return batch_answer(with_final_vectors(shapes, results))


def needs_preparing(command: AnyCommand) -> bool:
    """Whether what a command writes depends on what is stored."""
    return command.forces_revision if isinstance(command, Put) else command.is_prepared or deletes_prefix(command)


def returns_document(command: AnyCommand) -> bool:
    return isinstance(command, Patching) and bool(command.return_document)


def deletes_prefix(command: AnyCommand) -> bool:
    return isinstance(command, Delete) and bool(command.id_prefixed)


def single_answers(commands: Sequence[AnyCommand], results: Sequence[Any]) -> Response:
    """results: one for each of the commands, and perhaps that of a receipt."""
    shapes = (command.answer(result) for command, result in zip(commands, results[: len(commands)], strict=True))
    return batch_answer(with_final_vectors(shapes, results))


def batch_answer(shapes: Iterable[dict[str, Any]]) -> Response:
    return Response(201, b"".join((b'{"Results":', gil.encoded(shapes), b"}")))
