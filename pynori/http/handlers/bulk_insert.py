"""Bulk insert: one request streams any number of commands, which are committed in batches while they arrive.

The body is one JSON array. An `ArrayFramer` finds the complete commands in the bytes that have arrived. They are parsed
and added to a batch. While one batch is being written (it is *under way*), the next one is filled.

The closing bracket ends the insert, because some clients never end the body. The insert is registered as an operation,
from which a client learns of a failure by asking. A successful response has no body, because clients take any body for
a failure.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import closing, suppress
from functools import partial
from itertools import groupby
from typing import Any

import msgspec
from pynori_core.base import EngineError
from pynori_core.bulk import add_commands
from pynori_core.encoding import ArrayFramer, Document, blittable_bytes, strict_json

from pynori.documents.database import CommandResult, Database
from pynori.documents.other_shards import Fetched, ForeignDocument
from pynori.documents.uploads import Uploads, check_size
from pynori.documents.view import is_large_document, key
from pynori.errors import (
    BulkInsertAborted,
    BulkInsertProtocolViolation,
    DocumentConflict,
    LimitExceeded,
    OperationCanceled,
    PynoriError,
)
from pynori.http.batch.attachment_commands import PutAttachment
from pynori.http.batch.batch_command import Extending
from pynori.http.batch.bulk_body import BulkBody
from pynori.http.batch.commands import BulkCommand, Named, Put, check_kinds
from pynori.http.core.body import BodyBroken, BodyStream
from pynori.http.core.intake import claim_of
from pynori.http.core.request import Request
from pynori.http.core.response import Response
from pynori.http.core.shapes import as_pynori_error, error_response
from pynori.http.handlers.identities import resolve_identities
from pynori.limits import (
    BULK_INSERT_COMMIT_COMMANDS,
    BULK_INSERT_COMMIT_SIZE_BYTES,
    BULK_INSERT_END_WAIT_MS,
    BULK_INSERT_SHARED_COMMIT_BYTES,
    BULK_INSERT_SHARED_STEP_BYTES,
    BULK_INSERT_TURN_MS,
    DOCUMENT_SIZE_BYTES_MAX,
    LOOP_BODY_SIZE_BYTES_MAX,
)
from pynori.runtime.scheduling import gil
from pynori.runtime.scheduling.shielding import shield
from pynori.server.base.operations import Operation

COMMAND_OVERHEAD_BYTES = 4096  # of a command beside its document: id, type, change vector
FETCHED_COMMANDS_MAX = 128  # whose stored documents are fetched from other shards at once, for a comparison
EXTENDING = "commands"
SERIES_END = b"]]}}"  # of a TimeSeriesBulkInsert; the official Python client may leave out the comma behind it
TALLIES = ("AttachmentsProcessed", "CountersProcessed", "TimeSeriesProcessed")
SERVER_OWNED = ("@id", "@change-vector", "@last-modified", "@flags", "@attachments", "@counters", "@timeseries")
decode_commands = msgspec.json.Decoder(list[BulkCommand]).decode
decode_names = msgspec.json.Decoder(list[Named]).decode


async def post(request: Request) -> Response:
    """Write any number of documents. The server commits them in steps while they arrive."""
    opened = request.open_database()
    operations = opened.operations
    id = request.number("id", 0) or operations.next_id()
    operation = operations.start(id, "BulkInsert", "Bulk Insert", request.caller.id)
    stream = request.stream
    assert stream is not None
    watch = asyncio.ensure_future(end_when_killed(operation, stream))
    try:
        insert = Insert(request, opened.database, operation)
        await insert.run(stream)
        operation.complete(insert.progress(insert.committed))
    except asyncio.CancelledError:
        operation.fail(BulkInsertAborted("the bulk insert was interrupted: the connection was lost"))
        raise
    except Exception as error:
        failure = error
        if isinstance(error, BodyBroken):
            failure = BulkInsertAborted(f"the bulk insert was interrupted: {error}")
        operation.fail(as_pynori_error(failure, request.url))
        return error_response(failure, request.url, close=True)
    finally:
        watch.cancel()
    return Response(201)


async def end_when_killed(operation: Operation, stream: BodyStream) -> None:
    await operation.killed.wait()
    stream.fail(OperationCanceled(f"operation {operation.id} was canceled"))


async def outlast(commit: asyncio.Future[Any]) -> None:
    """Wait for the end of a commit, whatever its outcome. A cancellation is passed on only after that."""
    ending = asyncio.gather(commit, return_exceptions=True)
    try:
        await shield(ending)
    except asyncio.CancelledError:
        await ending
        raise


class Insert:
    """The state of one running bulk insert."""

    def __init__(self, request: Request, database: Database, operation: Operation) -> None:
        self.request = request
        self.database = database
        self.operation = operation
        self.turns = request.server.turns
        self.skip_unchanged = request.flag("skipoverwriteifunchanged")
        self.framer = ArrayFramer()
        self.pieces: list[bytes] = []  # of the command that is not complete yet
        self.pieces_size = 0
        self.ends_series = False  # the last command has ended with SERIES_END
        self.first = True  # no command has been read yet
        self.batch = database.client_batch(request.id_separator(database))
        # The keys of the ids in `batch` and in the batch under way. They are tracked only if `keeps_ids` is set, which
        # is needed to skip unchanged documents and to choose free ids.
        self.keeps_ids = self.skip_unchanged
        self.batch_ids: set[bytes] = set()
        self.under_way_ids: set[bytes] = set()
        self.fetched: dict[bytes, Fetched] = {}  # by key: stored documents of other shards, each for one comparison
        self.under_way: asyncio.Future[list[CommandResult]] | None = None
        self.under_way_count = 0
        self.under_way_bytes = 0
        self.batch_count = 0
        self.committed = 0
        self.skipped = 0
        self.turn_end_ms = 0.0
        self.follows_content = False  # the next command stands behind the bytes of an attachment
        self.body: BulkBody | None = None  # once it runs
        # Counts of attachments, counters and time series, by their names in TALLIES. The key EXTENDING counts the
        # commands that have made them.
        self.batch_tallies, self.under_way_tallies, self.tallies = Counter[str](), Counter[str](), Counter[str]()

    async def run(self, stream: BodyStream) -> None:
        """Write the commands of a body. Nothing is written after this has ended, also if it fails or is cancelled."""
        try:
            await self.read_and_write(stream)
        finally:
            if self.under_way is not None:
                await outlast(self.under_way)

    async def read_and_write(self, stream: BodyStream) -> None:
        self.body = BulkBody(stream)
        while not self.framer.ended:
            data = await self.body.text(self.framer.between)
            self.operation.check_killed()
            if not data:
                raise BulkInsertProtocolViolation("the body ended before the closing bracket of its array")
            step_bytes = BULK_INSERT_SHARED_STEP_BYTES if self.turns.is_shared else len(data)
            for offset in range(0, len(data), step_bytes):
                if not self.framer.ended:
                    await self.take(data[offset : offset + step_bytes])
            await self.keep_budget()
            # For a slow client, do not wait for a full batch. Commit what has arrived while no write is running.
            if len(self.batch) and self.body.is_idle and (self.under_way is None or self.under_way.done()):
                await self.commit()
        await self.commit()
        await self.confirm()
        await self.end_of(stream)

    async def take(self, data: bytes) -> None:
        """Parse the commands that this piece of the body completes, and add them to the batch."""
        if self.pieces_size > BULK_INSERT_COMMIT_SIZE_BYTES:
            await self.commit()  # so large a document needs a batch of its own
        is_large = self.pieces_size > LOOP_BODY_SIZE_BYTES_MAX  # the first command, which began in earlier pieces
        text = await gil.run(is_large, lambda: self.cut_text(data))
        self.batch.separator = self.request.id_separator(self.database)  # it may have changed while the client paused
        if not self.keeps_ids:
            # The fast path adds commands natively for as long as it can. Python parses the rest.
            added_size = await gil.run(is_large, lambda: add_commands(self.batch, text, 0))
            text = text[added_size:]
            await self.commit_if_full()
        for are_unnamed, run in groupby(commands_behind(text), lacks_number):
            for commands in gil.in_steps(run):
                if are_unnamed:
                    await self.identify(*commands)
                for position, command in enumerate(commands):
                    if self.skip_unchanged and position % FETCHED_COMMANDS_MAX == 0:
                        await self.fetch_foreign(commands[position : position + FETCHED_COMMANDS_MAX])
                    await self.add(command, is_large)
                    is_large = False
                    await self.give_way()
        await self.give_way()

    async def fetch_foreign(self, commands: list[BulkCommand]) -> None:
        """Fetch the documents of other shards that these commands may leave unchanged, unless a write is on its way."""
        self.fetched = {}
        if (neighbours := self.database.neighbours) is None:
            return
        holds = neighbours.holds
        ids = [command.id for command in commands if isinstance(command, Put) and command.id and not holds(command.id)]
        ids = [id for id in ids if key(id) not in self.batch_ids and key(id) not in self.under_way_ids]
        self.fetched = dict(zip(map(key, ids), await neighbours.fetch(ids), strict=True))

    async def give_way(self) -> None:
        """Yield to the event loop if this insert has run for BULK_INSERT_TURN_MS since it last did."""
        clock = self.request.server.clock
        if clock.monotonic_ms() > self.turn_end_ms:
            await asyncio.sleep(0)
            self.turn_end_ms = clock.monotonic_ms() + BULK_INSERT_TURN_MS

    async def keep_budget(self) -> None:
        """Reserve the memory in use from the budget for bodies. Raises: Overloaded.

        If the budget is short, all complete commands are written first.
        """
        claim = claim_of(self.request)
        size_bytes = self.pieces_size + self.batch.size_bytes + self.under_way_bytes
        if not claim.fits(size_bytes):
            await self.commit()
            await self.confirm()
            size_bytes = self.pieces_size
        await claim.hold(size_bytes)

    async def end_of(self, stream: BodyStream) -> None:
        """Read the end of the body for a moment, so that the connection can stay open."""
        try:
            async with asyncio.timeout(BULK_INSERT_END_WAIT_MS / 1_000):
                while await stream.read():
                    pass
        except TimeoutError, BodyBroken, PynoriError:
            return  # some clients wait for the answer first; the array was complete

    def cut(self, data: bytes) -> list[BulkCommand]:
        """The commands that are complete with this piece."""
        return commands_behind(self.cut_text(data))

    def cut_text(self, data: bytes) -> bytes:
        """Return the JSON of the commands that this piece completes, from the bracket or comma before the first one.

        The rest is kept in `pieces`. Commas that the official clients leave out are inserted.
        """
        end = self.framer.scan(data)
        if not end:
            if not self.framer.between:
                self.pieces.append(data)
                self.pieces_size += len(data)
                if self.pieces_size > DOCUMENT_SIZE_BYTES_MAX + COMMAND_OVERHEAD_BYTES:
                    raise LimitExceeded(f"a command is larger than DOCUMENT_SIZE_BYTES_MAX ({DOCUMENT_SIZE_BYTES_MAX})")
            elif self.first:
                self.pieces.append(data)
            else:
                self.pieces = [data]
            return b""
        self.pieces.append(data[:end])
        text = b"".join(self.pieces)
        self.pieces = [] if self.framer.ended else [data[end:]]
        self.pieces_size = 0
        text = text.lstrip(b" \t\r\n")
        if self.ends_series and text.startswith(b"{"):
            text = b"," + text
        self.ends_series = text.endswith(SERIES_END)
        expected_start = b"[" if self.first else b","
        self.first = False
        if self.follows_content and text.startswith(b"{"):
            text = b"," + text  # the Node client writes none behind attachments with which its insert begins
        self.follows_content = False
        if not text.startswith(expected_start):
            raise BulkInsertProtocolViolation("commands must be separated by one comma")
        if b'}{"Id":' not in data:  # earlier pieces hold only the beginning of the first command, which may be long
            return text
        return text.replace(SERIES_END + b'{"Id":', SERIES_END + b',{"Id":')  # no string of JSON can hold this

    async def add(self, command: BulkCommand, is_large: bool = False) -> None:
        if isinstance(command, PutAttachment):
            await self.add_attachment(command)
            return
        if self.skip_unchanged and command.id:
            is_long = is_large or is_large_document(self.database, command.id) or self.is_fetched_large(command.id)
            if await gil.run(is_long, partial(self.is_unchanged, command, command.id)):
                self.skipped += 1
                return
        if is_large:
            await asyncio.to_thread(command.add, self.batch)
        else:
            command.add(self.batch)
        if isinstance(command, Extending):
            self.tally(command)
        elif self.keeps_ids and command.id:
            self.batch_ids.add(key(command.id))
        await self.commit_if_full()

    async def add_attachment(self, command: PutAttachment) -> None:
        """Read the content that follows the command."""
        command.check()
        size_bytes = command.content_length
        if self.body is None or not self.body.is_marked or size_bytes is None or size_bytes < 0:
            raise BulkInsertProtocolViolation(
                f"the AttachmentPUT command for '{command.id}' must state in 'ContentLength' how many bytes follow it"
            )
        check_size(size_bytes)
        self.follows_content = True
        with closing(Uploads(self.database.contents)) as uploads:
            upload = await uploads.take(self.body.content(size_bytes))
            command.take(upload)
            await uploads.store()
            command.add(self.batch)
            self.tally(command)
            if len(upload.inline) < size_bytes:
                await self.commit()
                await self.confirm()  # its content is held until then
        await self.commit_if_full()

    def tally(self, command: Extending) -> None:
        self.batch_tallies[EXTENDING] += 1
        self.batch_tallies[command.tally] += command.tally_count()

    async def commit_if_full(self) -> None:
        full_bytes = BULK_INSERT_SHARED_COMMIT_BYTES if self.turns.is_shared else BULK_INSERT_COMMIT_SIZE_BYTES
        if len(self.batch) >= BULK_INSERT_COMMIT_COMMANDS or self.batch.size_bytes >= full_bytes:
            await self.commit()

    async def identify(self, *commands: BulkCommand) -> None:
        """Replace the `|` at the end of each id with a free number.

        If another client stores a document with that id first, the insert fails.
        """
        if not self.keeps_ids:
            await self.commit()
            await self.confirm()  # from here on, an id is in the database or in one of the two sets
            self.keeps_ids = True
        beside = self.batch_ids | self.under_way_ids
        ids = await resolve_identities(self.request, self.database, [str(put.id) for put in commands], beside)
        for command, id in zip(commands, ids, strict=True):
            command.id, command.change_vector = id, command.change_vector or ""

    def is_fetched_large(self, id: str) -> bool:
        foreign = self.fetched.get(key(id)) if self.fetched else None
        return isinstance(foreign, ForeignDocument) and foreign.size_bytes > LOOP_BODY_SIZE_BYTES_MAX

    def is_unchanged(self, command: BulkCommand, id: str) -> bool:
        """Return whether a put equals the stored document, and no pending write of this insert will change that."""
        if key(id) in self.batch_ids or key(id) in self.under_way_ids:
            self.fetched.pop(key(id), None)
            return False
        if (neighbours := self.database.neighbours) is not None and not neighbours.holds(id):
            foreign = self.fetched.pop(key(id), None)
            if not isinstance(command, Put) or not isinstance(foreign, ForeignDocument):
                return False
            return same_content(command.body(), foreign.json)
        try:
            stored = self.database.get(id)
        except DocumentConflict:
            stored = None  # what is written ends the conflict
        return isinstance(command, Put) and stored is not None and same_content(command.body(), stored.json)

    async def commit(self) -> None:
        """Submit the batch as soon as the one before is written, in a turn of the database."""
        await self.confirm()
        if len(self.batch):
            self.under_way_count = len(self.batch) - self.batch_tallies.pop(EXTENDING, 0)
            self.under_way_tallies, self.batch_tallies = self.batch_tallies, Counter()
            self.under_way_bytes = self.batch.size_bytes
            end_turn = await self.turns.take(self.database.id)
            try:
                self.under_way = self.database.submit(self.batch)
            except BaseException:
                end_turn()
                raise
            self.under_way.add_done_callback(lambda _: end_turn())
            self.under_way_ids = self.batch_ids
            self.batch = self.database.client_batch(self.request.id_separator(self.database))
            self.batch_ids = set()

    async def confirm(self) -> None:
        """Wait until the batch under way is committed, and update the operation's progress."""
        if self.under_way is not None:
            results = await shield(self.under_way)  # cancelling the future would not stop the commit
            self.under_way = None
            self.under_way_bytes = 0
            self.committed += self.under_way_count
            self.tallies += self.under_way_tallies
            self.batch_count += 1
            position = {"BatchCount": self.batch_count, "LastProcessedId": results[-1].id}
            self.operation.progress = self.progress(self.committed) | position
            self.under_way_ids = set()

    def progress(self, documents: int) -> dict[str, Any]:
        return {
            "Total": documents + self.skipped + self.tallies.total(),
            "DocumentsProcessed": documents + self.skipped,
            **{name: self.tallies[name] for name in TALLIES},
        }


def lacks_number(command: BulkCommand) -> bool:
    return isinstance(command, Put) and command.needs_identity


def commands_behind(text: bytes) -> list[BulkCommand]:
    """Parse the commands after the bracket or comma with which `text` begins. Raises: as `read_commands`."""
    return read_commands(b"".join((b"[", memoryview(text)[1:], b"]"))) if text else []


def read_commands(text: bytes) -> list[BulkCommand]:
    """The commands of an array. Raises: BadRequest for a kind that is not known, BulkInsertProtocolViolation."""
    try:
        try:
            return decode_commands(text)
        except msgspec.ValidationError:
            check_kinds(decode_names(text))
            raise
        except msgspec.DecodeError:
            if (strict := strict_json(text)) is None:
                raise
            return read_commands(strict)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise BulkInsertProtocolViolation(f"the body must be an array of commands: {error}") from None


class Decimal(str):
    """A number with a fraction, as its text: 1.0 is not 1, and no digit is lost."""


decode_exactly = msgspec.json.Decoder(float_hook=Decimal).decode


def same_content(sent: bytes, stored: bytes) -> bool:
    """Whether two documents are the same JSON, apart from what the server adds to @metadata."""
    with suppress(EngineError):  # the engine decides most cases, and does not keep the GIL
        if blittable_bytes(sent, document=True) == blittable_bytes(stored, document=True):
            return True
        sent_document = Document.from_json(sent, document=True)
        if "@metadata" in sent_document and sent_document != Document.from_json(stored, document=True):
            return False
    try:
        return equal(without_server_owned(sent), without_server_owned(stored))
    except msgspec.DecodeError, AttributeError, TypeError, RecursionError:
        return False


def equal(left: Any, right: Any) -> bool:
    """Equal in type and value; order counts in arrays only."""
    if type(left) is not type(right):
        return False
    if isinstance(left, dict):
        return left.keys() == right.keys() and all(equal(value, right[key]) for key, value in left.items())
    if isinstance(left, list):
        return len(left) == len(right) and all(equal(one, other) for one, other in zip(left, right, strict=True))
    return bool(left == right)


def without_server_owned(text: bytes) -> dict[str, Any]:
    document: dict[str, Any] = decode_exactly(text)
    metadata = document.pop("@metadata", {})
    kept = {key: value for key, value in metadata.items() if key.lower() not in SERVER_OWNED}
    return {**document, "@metadata": kept}
