"""`pynori export`: the documents of a database as JSON lines with their @metadata, as `pynori import` takes them."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from pathlib import Path

import click
import msgspec

from pynori.cli import exit_codes
from pynori.cli.files import whole_file, write_lines
from pynori.cli.rows import BrokenFile, array_elements
from pynori.cli.server import URL, server_at
from pynori.cli.terminal import end, say
from pynori.client.http import HttpClient, RequestFailed, database_path
from pynori.importer.extensions import extension_kind


class _Metadata(msgspec.Struct):
    collection: str = msgspec.field(name="@collection", default="@empty")


class _Document(msgspec.Struct):
    metadata: _Metadata = msgspec.field(name="@metadata", default_factory=_Metadata)


@click.command
@click.option("--database", required=True, help="The database to export.")
@click.option("--collection", help="Export only the documents of this collection.")
@click.option(
    "--output",
    "-o",
    type=click.Path(dir_okay=False, path_type=Path),
    help="The file to write. Without it, the documents go to stdout.",
)
@click.option("--documents-only", is_flag=True, help="Leave out attachments, counters, time series and revisions.")
@URL
def command(database: str, collection: str | None, output: Path | None, url: str, documents_only: bool = False) -> None:
    """Write the documents of a database as JSON lines, and behind them what they carry.

    \b
    pynori export --database shop --output shop.jsonl
    pynori export --database shop --collection Orders | gzip > orders.jsonl.gz
    """
    carried = 0

    def counted(line: bytes) -> bytes:
        nonlocal carried
        carried += bool(extension_kind(line))
        return line

    try:
        with server_at(url) as client:
            statistics = client.get_json(database_path(database, "/stats"))
            read = _everything if not documents_only and _carries(statistics) else _documents
            lines = map(counted, read(client, database, collection))
            if output is None:
                count = write_lines(sys.stdout.buffer, lines)
            else:
                with whole_file(output) as file:
                    count = write_lines(file, lines)
    except BrokenFile as error:
        end(exit_codes.FAILED, f"the server's answer has broken off: {error}")
    except BrokenPipeError:
        # The reader of the output has ended. Python would still flush to it, and fail again.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        sys.exit(exit_codes.DONE)
    except OSError as error:
        end(exit_codes.FAILED, f"{error.filename or output or 'standard output'}: {error.strerror}")
    say(f"{count - carried} documents exported" + (f", and {carried} lines of what they carry" if carried else ""))
    if conflicts := statistics.get("CountOfDocumentsConflicts"):
        say(f"Warning: an export leaves out documents in conflict, and this database has {conflicts}.")


def _carries(statistics: dict[str, object]) -> bool:
    kinds = ("RevisionDocuments", "Attachments", "CounterEntries", "TimeSeriesSegments")
    return any(statistics.get(f"CountOf{kind}") for kind in kinds)


def _everything(client: HttpClient, database: str, collection: str | None) -> Iterator[bytes]:
    """RavenDB lacks the route."""
    begun = bytearray()
    try:
        for piece in client.stream("GET", database_path(database, "/export", {"collection": collection or ""})):
            ended, newline, rest = piece.rpartition(b"\n")
            if newline:
                yield from bytes(begun + ended).split(b"\n")
                begun.clear()
            begun += rest
    except RequestFailed as error:
        if not error.wire_name.endswith("RouteNotFoundException"):
            raise
        say("This server gives only its documents, without attachments, counters, time series and revisions.")
        yield from _documents(client, database, collection)
    if begun:
        raise BrokenFile("it ends within a line")


def _documents(client: HttpClient, database: str, collection: str | None) -> Iterator[bytes]:
    pieces = client.stream("GET", database_path(database, "/streams/docs"))
    for _, text in array_elements(lambda: next(pieces, b"")):
        line = text.encode("utf-8")
        if collection is None or _is_of(line, collection):
            yield line


def _is_of(document: bytes, collection: str) -> bool:
    return msgspec.json.decode(document, type=_Document).metadata.collection.lower() == collection.lower()
