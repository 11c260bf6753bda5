"""Imports and exports dumps in RavenDB's format, which RavenDB calls the smuggler.

The modules that do the work are imported by the first request.
"""

from __future__ import annotations

import asyncio
import io
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import aclosing, asynccontextmanager, suppress
from dataclasses import replace
from functools import partial
from importlib import import_module
from typing import IO, NamedTuple
from urllib.parse import quote

from pynori import limits
from pynori.cluster.model.sharding import plain_name
from pynori.dumps.options import DumpOptions
from pynori.dumps.result import DumpResult
from pynori.errors import InvalidArgument, JavaScriptError, LimitExceeded, OperationCanceled, PynoriError
from pynori.http.core.access import Permission
from pynori.http.core.multipart import Parts
from pynori.http.core.request import Request
from pynori.http.core.response import PACKED, Response, StreamResponse, field, json_response
from pynori.http.core.stream import read_ahead
from pynori.importer.source import PulledStream
from pynori.server.base.operations import Operation
from pynori.server.services.imports import LoopCalls

RESULT_CLASS = "Documents.Smuggler.SmugglerResult"
OPTION_PARTS = ("importoptions", "csvimportoptions")


async def export(request: Request) -> Response | StreamResponse:
    """Export a consistent snapshot of the database as a RavenDB dump."""
    if request.number("startetag", 0) or request.number("startraftindex", 0):
        raise InvalidArgument("an export is always a complete snapshot. For changes only, use an incremental backup.")
    options = _options_of(request, request.body)

    async def pieces() -> AsyncIterator[bytes]:
        async with _operation(request, "DatabaseExport") as (operation, result):
            from pynori.server.transfer.dumps import export_dump

            dump = export_dump(request.server, request.open_database(), operation, options, result)
            async with aclosing(dump):
                async for piece in dump:
                    yield piece

    file_name = f"{quote(plain_name(request.database_name))}.ravendbdump"
    disposition = field("Content-Disposition", f"attachment; filename*=UTF-8''{file_name}")
    return await read_ahead(StreamResponse(pieces(), PACKED, disposition), limits.STREAM_CHUNK_SIZE_BYTES)


async def import_dump(request: Request) -> Response:
    """Import a RavenDB dump. The body is a form with `importOptions` and then the file, or the file alone."""
    async with _operation(request, "DatabaseImport") as (operation, result), _upload(request, operation) as upload:
        from pynori.server.transfer import dumps

        options = _options_of(request, upload.options)
        await dumps.import_dump(request.server, request.open_database(), operation, upload.file, options, result)
    return json_response(operation.state()["Result"])


async def preview_dump(request: Request) -> Response:
    """Return the collections, indexes and other items of the RavenDB dump in the body. Nothing is stored."""
    async with _operation(request, "DatabaseImport") as (operation, _), _upload(request, operation) as upload:
        from pynori.dumps.preview import preview

        summary = await request.server.imports.run(operation, lambda _: preview(upload.file, operation.check_killed))
        while request.stream is not None and await request.stream.read():  # browsers read no response before that
            pass
    return json_response(summary)


async def import_csv(request: Request) -> Response:
    """Import a CSV file into `collection`, following RavenDB's rules."""
    async with (
        _operation(request, "CollectionImportFromCsv") as (operation, result),
        _upload(request, operation) as upload,
    ):
        from pynori.dumps.import_csv import run_csv_import
        from pynori.server.transfer.dumps import run_writes

        collection = request.text("collection") or upload.name.partition(".")[0] or request.required("collection")
        separator = request.id_separator(request.open_database().database)
        work = partial(run_csv_import, upload.file, upload.options, collection, separator)
        await run_writes(request.server, request.open_database(), operation, DumpOptions(), result, work)
    return json_response(operation.state()["Result"])


def _options_of(request: Request, json: bytes) -> DumpOptions:
    is_admin, is_operator = request.may(Permission.DATABASE_ADMIN), request.may(Permission.OPERATOR)
    return replace(DumpOptions.from_json(json), is_admin=is_admin, is_operator=is_operator)


@asynccontextmanager
async def _operation(request: Request, kind: str) -> AsyncIterator[tuple[Operation, DumpResult]]:
    """Register an operation, and yield it with its result. It completes or fails with the block."""
    operations, result = request.open_database().operations, DumpResult(request.server.clock)
    description = "Export" if kind == "DatabaseExport" else "Import"
    operation = request.start_operation(operations, kind, description, request.number("operationid", 0))
    operation.classes = f"{RESULT_CLASS}+SmugglerProgress", RESULT_CLASS
    try:
        await asyncio.to_thread(import_module, "pynori.server.transfer.dumps")
        yield operation, result
    except BaseException as error:
        operation.fail(error if isinstance(error, Exception) else OperationCanceled("the client disconnected"))
        raise
    operation.complete(result.to_json())


class _Upload(NamedTuple):
    options: bytes
    name: str
    file: IO[bytes]  # for a thread


@asynccontextmanager
async def _upload(request: Request, operation: Operation) -> AsyncIterator[_Upload]:
    """Yield the options, the name and the file of an upload, which is either a form or the file alone."""
    stream, on_loop = request.stream, LoopCalls(operation)
    assert stream is not None
    content_type = request.fields.get(b"content-type", b"")

    def file_of(read: Callable[[], Awaitable[bytes]]) -> IO[bytes]:
        async def gathered() -> bytes:
            """Read several pieces at once, because each call from the thread costs more than reading a small piece."""
            buffer = bytearray()
            while len(buffer) < limits.DUMP_PIECE_SIZE_BYTES and (piece := await read()):
                buffer += piece
            return bytes(buffer)

        return io.BufferedReader(PulledStream(lambda _: on_loop(gathered)))

    try:
        if not content_type.lower().startswith(b"multipart/"):
            yield _Upload(b"", "", file_of(stream.read))
            return
        parts = Parts(stream, content_type)
        options = await _options_part(parts)
        pieces = (piece async for piece in parts.pieces() if piece)
        yield _Upload(options, parts.disposition("filename"), file_of(lambda: anext(pieces, b"")))
        if await parts.next():
            raise InvalidArgument(
                "the file was imported, but the form part after it was ignored. Send the options first."
            )
    except (InvalidArgument, JavaScriptError) as error:
        operation.fail(error)
        with suppress(PynoriError):  # clients read no answer before they have sent all
            while await stream.read():
                pass
        raise


async def _options_part(parts: Parts) -> bytes:
    """Read the form's parts with options and return them, leaving `parts` at the part with the file."""
    options = b""
    while await parts.next():
        if parts.disposition("name").lower() not in OPTION_PARTS:
            return options
        async for piece in parts.pieces():
            options += piece
            if len(options) > limits.DUMP_OPTIONS_SIZE_BYTES_MAX:
                raise LimitExceeded(
                    f"the options exceed DUMP_OPTIONS_SIZE_BYTES_MAX ({limits.DUMP_OPTIONS_SIZE_BYTES_MAX})"
                )
    raise InvalidArgument("the form has no part with a file")
