"""Import over HTTP: the body is a file, and the query string has the options of `pynori import`."""

from __future__ import annotations

import asyncio
import io
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import IO, Any

import msgspec

from pynori import limits
from pynori.cluster.model.sharding import plain_name
from pynori.documents.export.rules import RulesOrder
from pynori.documents.unique_rules import UniqueRule
from pynori.errors import FileIsDump, InvalidArgument, PynoriError, StorageFailed
from pynori.http.core.access import Permission
from pynori.http.core.request import Request
from pynori.http.core.response import Response, StreamResponse, encode_json, json_response
from pynori.http.core.stream import read_ahead
from pynori.importer.cover import Cover
from pynori.importer.options import OPTIONS, ImportOptions, parse_options
from pynori.importer.plan import Position
from pynori.importer.preview import describe, preview
from pynori.importer.reader import open_reader
from pynori.importer.rejected import Rejection
from pynori.importer.resume import Place, digest
from pynori.importer.rows import BrokenFile, DumpFile
from pynori.importer.run import Counts, run_import
from pynori.importer.source import PulledStream, Source
from pynori.letters import to_lower
from pynori.server.base.operations import Operation
from pynori.server.services.imports import LocalTarget, LoopCalls

OWN_KEYS = ("name", "dry-run", "list-sheets", "operation-id")


async def post(request: Request) -> Response | StreamResponse:
    """Import a CSV, JSON, Excel or Parquet file, or preview the import with `dry-run`."""
    operations = request.open_database().operations
    options = options_of(request)
    if request.fields.get(b"content-type", b"").lower().startswith(b"multipart/"):
        raise InvalidArgument("the body must be the file itself, not a form; with curl, use --data-binary @FILE")
    operation = request.start_operation(operations, "DatabaseImport", "Import", request.number("operation-id", 0))
    upload = Upload(request, options, operation)
    try:
        answer = await request.server.imports.run(operation, upload.run)
    except (Exception, asyncio.CancelledError) as error:
        upload.rejected.close()
        operation.fail(error)
        raise
    operation.complete(msgspec.to_builtins(upload.counts))
    if isinstance(answer, StreamResponse):  # only a whole response can be kept for a repetition of the request
        return await read_ahead(answer, limits.IDEMPOTENT_RESPONSE_SIZE_BYTES_MAX)
    return answer


async def post_rules(request: Request) -> Response:
    """Check or store the `Rules` of an export as JSON lines. Only a database admin may add declarations or schemas."""
    try:
        order = msgspec.convert(request.json_object(), RulesOrder)
    except msgspec.ValidationError as error:
        raise InvalidArgument(f"the rules are malformed: {error}") from None
    return json_response({"NewRules": await _import_rules(request, order)})


async def _import_rules(request: Request, order: RulesOrder) -> list[UniqueRule]:
    await asyncio.to_thread(import_module, "pynori.server.transfer.dumps")  # It takes long to import.
    from pynori.server.transfer.dumps import import_rules

    return await import_rules(request.server, request.open_database(), order, request.may(Permission.DATABASE_ADMIN))


def options_of(request: Request) -> ImportOptions:
    """Parse the import options in the query string, or raise InvalidArgument.

    An unknown key is an error too, because a misspelled `dry-run` must not store anything.
    """
    valid_keys = [*OWN_KEYS, *(option.name for option in OPTIONS)]
    for key in request.query:
        if key not in valid_keys:
            raise InvalidArgument(f"unknown import option '{key}'; expected one of {', '.join(valid_keys)}")
    try:
        return parse_options(lambda option: request.texts(option.name))
    except ValueError as error:
        raise InvalidArgument(str(error)) from None


class Upload:
    """One import of an uploaded file. It is created on the event loop, and `run` is called in a thread.

    It is also the importer's observer, which gets the calls `begun`, `note`, `progress` and `reject`.
    """

    def __init__(self, request: Request, options: ImportOptions, operation: Operation) -> None:
        self._request = request
        self._options = options
        self._operation = operation
        self._loop = asyncio.get_running_loop()
        self._on_loop = LoopCalls(operation)
        database = request.open_database().database
        self._cover = Cover(database.options.key)
        self._target = LocalTarget(database, self._on_loop, self._import_rules)
        self._summary: dict[str, Any] = {"File": None, "Notes": []}
        self.counts = Counts()
        self.rejected = database.temporary_file(limits.CHUNK_SIZE_BYTES)

    def run(self, folder: Path) -> Response | StreamResponse:
        stream = self._request.stream
        assert stream is not None
        body = io.BufferedReader(PulledStream(lambda size: self._on_loop(stream.read)))
        name = self._request.text("name")
        try:
            with closing(Source(body, name, encrypted=self._cover.is_encrypted)) as source:
                if self._request.flag("list-sheets"):
                    from pynori.importer.tables.workbook import list_sheets  # its library takes long to import

                    self.rejected.close()
                    return json_response({"Sheets": list_sheets(source.whole())})
                self._reader = reader = open_reader(source, self._options)
                file_identity = name or self._cover.hide(reader.first_row())
                stem = digest(
                    to_lower(plain_name(self._request.database_name)), self._options.collection, file_identity
                )
                place = Place(folder / stem, cover=self._cover)
                if self._request.flag("dry-run"):
                    self.rejected.close()
                    return json_response(preview(reader, self._target, place))
                run_import(reader, self._target, place, self, self.counts)
        except DumpFile as error:
            raise FileIsDump(str(error)) from None
        except BrokenFile as error:
            stored = (
                f"; {self.counts.stored} documents are stored, and importing the corrected file will not duplicate them"
            )
            raise InvalidArgument(f"{error}{stored if self.counts.stored else ''}") from None
        except PynoriError:
            raise
        except OSError as error:
            raise StorageFailed(f"the import cannot use its files: {error}") from error
        return StreamResponse(with_rejected_rows(msgspec.to_builtins(self.counts) | self._summary, self.rejected))

    def _import_rules(self, order: RulesOrder) -> list[UniqueRule]:
        return self._on_loop(partial(_import_rules, self._request, order))

    def begun(self) -> None:
        self._summary["File"] = describe(self._reader)

    def note(self, text: str) -> None:
        self._summary["Notes"].append(text)

    def progress(self, counts: Counts | None, position: Position) -> None:
        self._operation.check_killed()
        offset, size_bytes = position
        phase = {"Phase": "Checking" if counts is None else "Storing", "BytesRead": offset, "BytesTotal": size_bytes}
        progress = msgspec.to_builtins(self.counts) | phase
        self._loop.call_soon_threadsafe(setattr, self._operation, "progress", progress)  # it notifies watchers

    def reject(self, entry: Rejection) -> None:
        if self.rejected.tell() > limits.IMPORT_SPOOL_SIZE_BYTES_MAX:
            raise BrokenFile(f"the rejected rows exceed IMPORT_SPOOL_SIZE_BYTES_MAX; line {entry.line}: {entry.reason}")
        self.rejected.write((b"," if self.rejected.tell() else b"") + encode_json(entry))


def with_rejected_rows(summary: dict[str, Any], rejected: IO[bytes]) -> Iterator[bytes]:
    """Yield the summary as a JSON object, with the rows in the file `rejected` as its last member."""
    with rejected:
        yield encode_json(summary)[:-1] + b',"RejectedRows":['
        rejected.seek(0)
        yield from iter(lambda: rejected.read(limits.STREAM_CHUNK_SIZE_BYTES), b"")
        yield b"]}"
