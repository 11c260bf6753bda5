"""`pynori export`: a database as JSON lines or as a dump of RavenDB, as `pynori import` takes them."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing, nullcontext
from itertools import chain
from pathlib import Path
from typing import Any, BinaryIO

import click
import msgspec

from pynori import limits
from pynori.cli import dumps, exit_codes
from pynori.cli.files import write_lines
from pynori.cli.outputs import whole_file
from pynori.cli.rows import BrokenFile, array_elements
from pynori.cli.server import URL, node_with, server_at
from pynori.cli.terminal import end, say
from pynori.client.http import HttpClient, RequestFailed, database_path
from pynori.dumps.options import DumpOptions
from pynori.dumps.result import DumpResult
from pynori.importer.extensions import extension_kind
from pynori.letters import to_lower

_NO_EVIDENT_END = (
    "an incomplete export would go unnoticed: JSON lines have no end, and the response came through a proxy without "
    "an end mark. The server is older than 0.4.0, or the proxy drops Pynori-End-Mark. "
    "Use --format dump, --documents-only, or the server's own address."
)


class _Metadata(msgspec.Struct):
    collection: str = msgspec.field(name="@collection", default="@empty")


class _Document(msgspec.Struct):
    metadata: _Metadata = msgspec.field(name="@metadata", default_factory=_Metadata)


@click.command
@click.option("--database", help="The database to export.")
@click.option("--collection", help="Export only the documents of this collection.")
@click.option(
    "--output",
    "-o",
    type=click.Path(dir_okay=False, path_type=Path),
    help="The file to write. Without it, the documents go to stdout.",
)
@click.option("--documents-only", is_flag=True, help="Leave out attachments, counters, time series and revisions.")
@click.option(
    "--format",
    "form",
    type=click.Choice(["jsonl", "dump"], case_sensitive=False),
    help="A dump is in RavenDB's format and includes indexes.  [default: dump for *.ravendbdump, else jsonl]",
)
@click.option("--gzip", is_flag=True, help="Dumps: compress with gzip instead of zstd, for older versions of RavenDB.")
@dumps.dump_options
@URL
def command(
    database: str | None, collection: str | None, output: Path | None, url: str, documents_only: bool = False,
    form: str | None = None, **given: Any,
) -> None:  # fmt: skip
    """Export a database as JSON lines or as a RavenDB dump, with attachments, counters, time series and revisions.

    \b
    pynori export --database shop --output shop.jsonl
    pynori export --database shop --collection Orders | gzip > orders.jsonl.gz
    pynori export --folder shop --output shop.ravendbdump
    """
    dumps.check_target(database, given)
    is_dump = dumps.has_dump_name(output) if form is None else form == "dump"
    if not is_dump:
        dumps.refuse_options(given, (*dumps.DUMP_ONLY, "gzip"), "JSON lines. Add --format dump.")
    elif output is None and sys.stdout.isatty():
        raise click.UsageError("a dump is binary and cannot go to a terminal. Name a file with --output.")
    elif documents_only:
        dumps.refuse_options(given, ["only"], "--documents-only")
        given["only"] = "Documents"
    try:
        with nullcontext(sys.stdout.buffer) if output is None else whole_file(output) as file:
            if is_dump:
                result = _write_dump(file, database, url, dumps.options_json(given, collection), given)
            else:
                summary = _write_lines(file, database, url, collection, documents_only, given)
    except BrokenFile as error:
        end(exit_codes.FAILED, f"the server's response is incomplete: {error}")
    except BrokenPipeError:
        # The reader of the output has ended. Python would still flush to it, and fail again.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        sys.exit(exit_codes.DONE)
    except OSError as error:
        end(exit_codes.FAILED, f"{error.filename or output or 'standard output'}: {error.strerror}")
    if is_dump:
        dumps.report("The dump was written.", result)
    say(summary)


def _write_dump(
    file: BinaryIO, database: str | None, url: str, options: bytes, given: dict[str, Any]
) -> dict[str, Any]:
    if database is None:
        with dumps.folder_at(given) as folder:
            file.writelines(folder.export_dump(DumpOptions.from_json(options), counted := DumpResult()))
        result = counted.to_json()
    else:
        with server_at(node_with(url, database), limits.DUMP_ANSWER_WAIT_MS) as client:
            remote = dumps.RemoteDump(client, database)
            remote.receive(file, options)
            result = remote.result()
    file.flush()
    return result


def _write_lines(
    file: BinaryIO, database: str | None, url: str, collection: str | None, documents_only: bool, given: dict[str, Any]
) -> str:
    """Export a database as JSON lines, and return the summary to print once the file is complete."""
    carried = 0

    def counted(line: bytes) -> bytes:
        nonlocal carried
        carried += bool(extension_kind(line))
        return line

    with ExitStack() as stack:
        if database is None:
            from pynori.documents.export.writing import exported_text

            opened = stack.enter_context(dumps.folder_at(given)).database
            snapshot, conflicts = stack.enter_context(closing(opened.snapshot())), opened.conflict_count
            lines = exported_text(snapshot, collection or "", True, not documents_only)
        else:
            client = stack.enter_context(server_at(node_with(url, database)))
            statistics = client.get_json(database_path(database, "/stats"))
            read = _everything if not documents_only and _carries(statistics) else _documents
            lines, conflicts = read(client, database, collection), statistics.get("CountOfDocumentsConflicts")
        count = write_lines(file, map(counted, lines))
    if conflicts and documents_only:
        say(f"Warning: --documents-only leaves out documents in conflict, and this database has {conflicts}.")
    return f"{count - carried} documents exported" + (f", and {carried} lines of extensions" if carried else "")


def _carries(statistics: dict[str, object]) -> bool:
    kinds = ("RevisionDocuments", "Attachments", "CounterEntries", "TimeSeriesSegments", "DocumentsConflicts")
    return any(statistics.get(f"CountOf{kind}") for kind in kinds)


def _everything(client: HttpClient, database: str, collection: str | None) -> Iterator[bytes]:
    """Yield the lines of a server's full export, which includes extensions.

    RavenDB lacks that route, so for such a server only the documents are exported.
    """
    begun = bytearray()
    try:
        pieces = client.stream("GET", database_path(database, "/export", {"collection": collection or ""}))
        first = next(pieces, b"")
        if not client.is_end_evident:
            end(exit_codes.FAILED, _NO_EVIDENT_END)
        for piece in chain([first], pieces):
            ended, newline, rest = piece.rpartition(b"\n")
            if newline:
                yield from bytes(begun + ended).split(b"\n")
                begun.clear()
            begun += rest
    except RequestFailed as error:
        if not error.wire_name.endswith("RouteNotFoundException"):
            raise
        say("This server exports only documents as JSON lines. For conflicts and extensions, use --format dump.")
        yield from _documents(client, database, collection)
        return
    if begun:
        raise BrokenFile("it ends in the middle of a line")
    if not client.had_end_mark:
        # An older server cuts a stream when it stops or the caller loses its permission. This request then fails too.
        client.get_json(database_path(database, "/stats"))


def _documents(client: HttpClient, database: str, collection: str | None) -> Iterator[bytes]:
    pieces = client.stream("GET", database_path(database, "/streams/docs"))
    for _, text in array_elements(lambda: next(pieces, b"")):
        line = text.encode("utf-8")
        if collection is None or _is_of(line, collection):
            yield line


def _is_of(document: bytes, collection: str) -> bool:
    return to_lower(msgspec.json.decode(document, type=_Document).metadata.collection) == to_lower(collection)
