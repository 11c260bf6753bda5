"""Prepares one request: turns its commands, including patches, into the *simple* commands that the writer can run.

A patch runs its script against a view of the database (`view.py`), and becomes a put, together with whatever else the
script writes. The documents that the request has read must be unchanged when it is written. So each put or delete
expects the change vector that was read, and a document that was only read gets a check command. `prepare.py` schedules
the requests, and repeats those whose expectations fail.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial

import msgspec
from pynori_core.base import EngineError, bytes_of
from pynori_core.documents import Batch, CommandResult, guid

from pynori.documents.json_patch import JsonPatch
from pynori.documents.kinds import ExtensionCommand
from pynori.documents.patch import (
    CREATED,
    DOCUMENT_DOES_NOT_EXIST,
    EMPTY_DOCUMENT,
    NOT_MODIFIED,
    PATCHED,
    SKIPPED,
    CheckCommand,
    DeleteCommand,
    DeletePrefixCommand,
    PatchCommand,
    PatchResult,
    PatchScript,
    PutCommand,
    is_modified,
    is_outside,
    patch_realm,
)
from pynori.documents.receipts import Receipt
from pynori.documents.script_extensions import ordered
from pynori.documents.script_reads import ReadCheck, ScriptReads, counter_guards
from pynori.documents.view import PreparedDatabase, PreparedView, ViewedDocument, can_be_stored, is_large_document, key
from pynori.errors import ConcurrencyError, JavaScriptError, JavaScriptParseError, LimitExceeded, from_engine
from pynori.js.bridge import Input, Load, NewIds, ScriptOutcome, document_input
from pynori.js.scripts import Scripts
from pynori.limits import (
    GIL_STEP_ITEMS,
    IDENTITY_TRIES_MAX,
    LOOP_BODY_SIZE_BYTES_MAX,
    SCRIPT_FETCHES_MAX,
    SCRIPT_SHORT_INPUT_SIZE_MAX,
)
from pynori.runtime.scheduling import gil
from pynori.runtime.scheduling.jobs import Job

SimpleCommand = PutCommand | DeleteCommand | DeletePrefixCommand | CheckCommand | ExtensionCommand | Receipt
Command = SimpleCommand | PatchCommand
Results = list[CommandResult | PatchResult]
SIMPLE_COMMAND_SIZE_BYTES = 100  # counted for a command beside its document


@dataclass(slots=True)
class PatchRequest:
    """The commands of one transaction, and the future of their results.

    Preparing turns `commands` into `simple` ones, which the engine's writer can run.
    """

    commands: Sequence[Command]
    future: asyncio.Future[Results]
    simple: list[SimpleCommand] = field(default_factory=list)
    read_checks: Sequence[ReadCheck] = ()  # They precede the simple commands in the batch.
    # The result of each command, as far as it is known. An int is the position of the simple command that gives it.
    results: list[PatchResult | int] = field(default_factory=list)
    # Each patch that writes, with the position of the simple command that completes its result.
    written: list[tuple[PatchResult, int]] = field(default_factory=list)
    # The id and the change vector of each document that was read, by the key of the id.
    rested_on: dict[bytes, tuple[str, str]] = field(default_factory=dict)
    job: Job | None = None  # ends the scripts when it is cancelled
    tries_left: int = 1  # How often it may still be prepared again after losing a race.
    separator: str = "/"  # like a slash, it asks for a number at the end of the id of a put command
    loss_count: int = 0  # how often something that it had read has changed

    def clear(self) -> None:
        self.simple, self.results, self.written, self.rested_on = [], [], [], {}
        self.read_checks = ()

    @property
    def batch_length(self) -> int:
        """How many commands it adds to a batch."""
        return len(self.read_checks) + len(self.simple)

    def size_bytes(self) -> int:
        bodies = sum(len(command.body) for command in self.simple if isinstance(command, PutCommand))
        bodies += sum(len(command.payload) for command in self.simple if isinstance(command, ExtensionCommand))
        return bodies + len(self.simple) * SIMPLE_COMMAND_SIZE_BYTES

    @property
    def is_large(self) -> bool:
        """Whether work on all its simple commands belongs in a thread."""
        return len(self.simple) > GIL_STEP_ITEMS or self.size_bytes() > LOOP_BODY_SIZE_BYTES_MAX

    def settle(self, results: Sequence[CommandResult], database: PreparedDatabase | None = None) -> None:
        """Resolve the future with the results of the simple commands, which `database` has written."""
        self.resolve(self.completed(results, database))

    def completed(self, results: Sequence[CommandResult], database: PreparedDatabase | None) -> Results:
        """Return the result of each command, given those of the simple commands. Any thread may call this."""
        for patch, position in self.written:
            patch.complete(results[position], None if database is None else database.get)
        return [results[result] if isinstance(result, int) else result for result in self.results]

    def resolve(self, results: Results) -> None:
        if not self.future.done():
            self.future.set_result(results)

    def fail(self, error: BaseException) -> None:
        if not self.future.done():
            self.future.set_exception(error)


class Patcher:
    """Runs the patches of one database. long: the number of scripts that ran in a child process."""

    def __init__(self, database: PreparedDatabase, scripts: Scripts, value_of: Load) -> None:
        self._database = database
        self._value_of = value_of
        self._scripts = scripts
        self._last_number = 0  # the last number that a script gave to an id such as `users/`
        self.long = 0

    async def run(self, request: PatchRequest, view: PreparedView, command: PatchCommand) -> PatchResult:
        """Run one patch and add what it writes to the request. Raises PynoriError."""
        current = await gil.run(is_large_document(self._database, command.id), partial(view.find, command.id))
        if command.expected_change_vector is not None:
            actual = "" if current is None else current.change_vector
            if actual != command.expected_change_vector:
                # An earlier, unwritten request may turn out to leave the vector as it is. Raising the error, instead of
                # skipping, makes this request run again after that one.
                if command.skip_on_mismatch and not (actual is None and view.saw_unwritten):
                    return PatchResult(command.id, SKIPPED)
                raise mismatch(command.id, command.expected_change_vector, actual)
        if current is not None and _has_left(view, command, current):
            return PatchResult(command.id, DOCUMENT_DOES_NOT_EXIST)
        if current is None and command.create is not None:
            return written(request, view, command, PatchResult(command.id, CREATED, document=command.create))
        script = command.if_missing if current is None else command.patch
        if script is None:
            return PatchResult(command.id, DOCUMENT_DOES_NOT_EXIST)
        before = EMPTY_DOCUMENT if current is None else current.json
        if current is not None and current.lacks_metadata and isinstance(script, PatchScript):
            before = await gil.run(len(before) > LOOP_BODY_SIZE_BYTES_MAX, partial(view.json_for_script, current))
        result = PatchResult(command.id if current is None else current.id, CREATED if current is None else PATCHED)
        result.original = None if current is None else before
        is_large = len(before) > LOOP_BODY_SIZE_BYTES_MAX
        is_unwritten = current is not None and view.has_unwritten_version(command.id)
        # The fast path: a simple script on a stored document runs natively, without the script engine.
        if (
            isinstance(script, PatchScript)
            and current
            and not is_unwritten
            and current.id == command.id
            and (stepped := run_steps(script, current))
        ):
            result.document = stepped
        elif isinstance(script, PatchScript):
            reads = ScriptReads(view)
            document = reads.marked(command.id, before) if is_unwritten else before
            with _naming(command):
                outcome = await self._call(script, document, command.id, view, reads.load, request.job)
            is_large = is_large or len(outcome.document) > LOOP_BODY_SIZE_BYTES_MAX
            result.document = await gil.run(is_large, partial(bytes_of, outcome.document))
            result.output = outcome.output
            result.writes = outcome.writes
            result.loads = [id for id, _ in outcome.references]
        else:
            view.missed_unwritten |= is_unwritten and isinstance(script, JsonPatch) and script.reads_metadata
            is_long = is_large or (isinstance(script, JsonPatch) and script.is_long)
            result.document = await gil.run(is_long, partial(script.apply, before))
        result.keeps_lists = current is not None and not result.writes and not view.changes(command.id)
        is_large = is_large or len(result.document) > LOOP_BODY_SIZE_BYTES_MAX
        if current is not None and not await gil.run(is_large, partial(is_modified, before, result.document)):
            result.status = NOT_MODIFIED
            result.change_vector = current.change_vector or ""
            result.last_modified, result.collection = current.last_modified, current.collection
        return result if command.is_test else write_patched(request, view, command, result)

    async def _call(
        self, script: PatchScript, document: bytes, id: str, view: PreparedView, load: Load, job: Job | None
    ) -> ScriptOutcome:
        """Run the script, and again with higher numbers while an id that it generates is taken.

        Raises JavaScriptError.
        """
        step = 1
        for _ in range(IDENTITY_TRIES_MAX):
            number = max(self._database.last_etag, self._last_number) + step
            new_ids = NewIds(number, self._database.node_tag, guid(), self._database.id_separator)
            script_input = document_input(document, id, script.arguments, paths=script.paths, new_ids=new_ids)
            outcome = await self._run_with_fetches(script, script_input, view, load, job)
            if not outcome.made:
                return outcome
            self._last_number = number + len(outcome.made) - 1
            if all(view.find(new_id) is None for new_id in outcome.made):
                return outcome
            step *= 2
        raise ConcurrencyError(f"{outcome.made[0]} and later ids of the script are taken (IDENTITY_TRIES_MAX)")

    async def _run_with_fetches(
        self, script: PatchScript, input: Input, view: PreparedView, load: Load, job: Job | None
    ) -> ScriptOutcome:
        """Run the script, and again for as long as it has read something of another shard that was not fetched."""
        foreign = view.foreign
        if foreign is None:
            return await self._run(script, input, load, job)
        for _ in range(SCRIPT_FETCHES_MAX):
            try:
                outcome = await self._run(script, input, load, job)
            except JavaScriptError:
                if not foreign.is_lacking:
                    raise
            else:
                if not foreign.is_lacking:
                    extended = [write.id for write in outcome.writes if write.kind not in ("put", "del")]
                    await foreign.fetch([*outcome.made, *extended])
                    return outcome
            await foreign.fetch_lacking()
        raise LimitExceeded(
            f"the script reads a chain of over SCRIPT_FETCHES_MAX ({SCRIPT_FETCHES_MAX}) documents of other shards"
        )

    async def _run(self, script: PatchScript, input: Input, load: Load, job: Job | None) -> ScriptOutcome:
        """Run the script once; in a child process when it takes long. Raises JavaScriptError."""
        if job is not None:
            job.check()
        program = script.program(patch_realm(self._database.id))
        outcome = self._scripts.call_short(program, input, load, self._value_of)
        if outcome is not None:
            return outcome
        self.long += 1
        return await self._scripts.call_in_child(program, input, load, self._value_of, job)


@contextmanager
def _naming(command: PatchCommand) -> Iterator[None]:
    """Add the id of the patched document to the error of a script, since one request may patch many."""
    try:
        yield
    except JavaScriptError as error:
        if not command.is_test and not isinstance(error, JavaScriptParseError):
            error.args = (f"{error}, in the document '{command.id}'",)
        raise


def _has_left(view: PreparedView, command: PatchCommand, current: ViewedDocument) -> bool:
    """Return whether a document is outside the command's collection. Only a stored version can tell that."""
    if command.collection is None:
        return False
    view.missed_unwritten |= view.has_unwritten_version(command.id)
    return current.change_vector is not None and is_outside(command.collection, current.collection)


def run_steps(script: PatchScript, found: ViewedDocument) -> bytes:
    """Apply a simple script natively to a small, stored document. Return b"" if that needs the script engine."""
    if len(found.json) + len(script.arguments) > SCRIPT_SHORT_INPUT_SIZE_MAX or not found.last_modified:
        return b""  # A document that is not stored yet lacks its id in the metadata.
    steps = script.steps()
    return b"" if steps is None else steps.run(found.json, script.arguments)


def write_patched(request: PatchRequest, view: PreparedView, command: PatchCommand, result: PatchResult) -> PatchResult:
    """Add to a request the script's writes and extension commands, and then the put of the patched document."""
    own_key = key(command.id)
    last_extension_position = None  # the position of the last command on an extension of the patched document
    for change in result.writes:
        is_own = bool(change.id) and key(change.id) == own_key
        if change.kind == "put":
            write(
                request,
                view,
                PutCommand(change.id, _unarchived(change.id, bytes(change.body)), change.expected_change_vector),
            )
        elif change.kind == "del":
            write(request, view, DeleteCommand(change.id, change.expected_change_vector))
            if is_own:  # The script has deleted the document, which overrides its other changes.
                result.document = None
        else:
            if is_own and result.document is not None and view.find(change.id) is None:
                write(request, view, PutCommand(result.id, result.document))  # An extension needs a document.
            position = write(request, view, ordered(change), is_from_script=True)
            last_extension_position = position if is_own else last_extension_position
    if result.document is None:
        return result
    if result.status != NOT_MODIFIED:
        return written(request, view, command, result)
    if last_extension_position is not None:
        request.written.append((result, last_extension_position))
    return result


def _unarchived(id: str, body: bytes) -> bytes:
    """Remove `@archived` from a script's copy of an archived document under another id, which is not archived."""
    if b'"@archived"' not in body:
        return body
    document = msgspec.json.decode(body, type=dict[str, msgspec.Raw])
    metadata = bytes(document.get("@metadata", b""))
    fields = msgspec.json.decode(metadata, type=dict[str, msgspec.Raw]) if metadata.startswith(b"{") else {}
    source = msgspec.json.decode(fields.get("@id", b"null"))
    if b"Archived" not in bytes(fields.get("@flags", b"")) or (isinstance(source, str) and key(source) == key(id)):
        return body
    fields.pop("@archived", None)
    return msgspec.json.encode({**document, "@metadata": fields})


def write(
    request: PatchRequest,
    view: PreparedView,
    command: PutCommand | DeleteCommand | ExtensionCommand,
    *,
    is_from_script: bool = False,
) -> int:
    """Add a simple command to a request, with the checks for what was read before it. Return its position."""
    if not isinstance(command, PutCommand):
        for guard in counter_guards(view, command, is_from_script):
            _add(request, view, guard)
    return _add(request, view, command)


def _add(request: PatchRequest, view: PreparedView, command: PutCommand | DeleteCommand | ExtensionCommand) -> int:
    """Append a command to the request's simple ones, and apply it to the view. Return its position."""
    if isinstance(command, ExtensionCommand):
        check = view.extend(command)
        request.simple += [command] if check is None else [check, command]
        return len(request.simple) - 1
    expected = command.expected_change_vector
    id = command.id
    if isinstance(command, DeleteCommand):
        check_deletion(id, expected)
    elif command.separator and id.endswith(command.separator) and not expected:
        request.simple.append(command)
        return len(request.simple) - 1
    is_named = can_be_stored(id)
    if is_named and expected is None:
        expected = view.expected(id)
    if isinstance(command, PutCommand):
        request.simple.append(PutCommand(id, command.body, expected))
        body: bytes | None = command.body
    else:
        request.simple.append(DeleteCommand(id, expected))
        body = None
    if is_named:
        view.change(id, body)
    return len(request.simple) - 1


def write_prefix_deletion(request: PatchRequest, view: PreparedView, command: DeletePrefixCommand) -> int:
    """Add a deletion by prefix to a request, after checks of what the request has read. Return its position."""
    request.simple += view.take_checks()
    for id in command.known_ids:
        for guard in counter_guards(view, DeleteCommand(id), is_from_script=False):
            _add(request, view, guard)
        view.change(id, None)
    view.delete_prefix(command.prefix)
    request.simple.append(command)
    return len(request.simple) - 1


def check_deletion(id: str, expected: str | None) -> None:
    """Refuse a deletion that expects the change vector "", which means that there is no document."""
    if expected == "":
        raise ConcurrencyError(
            f"Delete was called for document {id} with change vector '', which no document has. "
            "Optimistic concurrency violation, transaction will be aborted."
        )


def written(request: PatchRequest, view: PreparedView, command: PatchCommand, result: PatchResult) -> PatchResult:
    """Add the put of a patched document to a request."""
    assert result.document is not None
    if command.is_test:
        return result
    position = write(request, view, PutCommand(result.id, result.document))
    if result.status == PATCHED and isinstance(command.patch, PatchScript):
        view.change(result.id, result.document, has_metadata=True)
    request.written.append((result, position))
    return result


def append(batch: Batch, request: PatchRequest) -> None:
    """Put the simple commands of a request into a batch. Raises PynoriError, perhaps with some of them in it."""
    try:
        for check in request.read_checks:
            check.add(batch)
        for command in request.simple:
            if isinstance(command, PutCommand):
                batch.separator = command.separator
                batch.put(command.id, command.body, command.expected_change_vector)
            elif isinstance(command, ExtensionCommand | Receipt):
                command.add(batch)
            elif isinstance(command, CheckCommand):
                batch.check(command.id, command.change_vector)
            elif isinstance(command, DeletePrefixCommand):
                batch.delete_prefix(command.prefix)
            else:
                batch.delete(command.id, command.expected_change_vector)
    except EngineError as error:
        raise from_engine(error) from error


def batch_of(requests: Sequence[PatchRequest]) -> Batch:
    """The simple commands of several requests, in their order. Raises PynoriError."""
    batch = Batch()
    for request in requests:
        append(batch, request)
    return batch


def mismatch(id: str, expected: str, actual: str | None) -> ConcurrencyError:
    """The error of a patch that expects another change vector than the document has."""
    if not actual:
        actual_state = "does not exist" if actual == "" else "was changed by the same batch"
    else:
        actual_state = f"has change vector {actual}"
    expectation = f"change vector {expected}" if expected else "expecting new document"
    return ConcurrencyError(
        f"Document {id} {actual_state}, but Patch was called with {expectation}. "
        "Optimistic concurrency violation, transaction will be aborted.",
        document_id=id, expected=expected, actual=actual or "",
    )  # fmt: skip
