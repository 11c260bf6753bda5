"""`pynori export`: a database as JSON lines or as a dump of RavenDB, as `pynori import` takes them."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing
from difflib import get_close_matches
from gzip import GzipFile
from itertools import chain, islice
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, NamedTuple, TypeAlias, cast

import click
import msgspec

from pynori import limits
from pynori.cli import dumps, exit_codes
from pynori.cli.export_rules import (
    ExportedDocument,
    SourceRules,
    read_served_migrations,
    read_served_numbers,
    read_served_rules,
)
from pynori.cli.files import write_lines
from pynori.cli.named_database import ending_on_errors, is_served_encrypted
from pynori.cli.outputs import open_output, output_key, with_protection
from pynori.cli.rows import BrokenFile, array_elements
from pynori.cli.server import URL, node_with, server_at
from pynori.cli.terminal import end, say
from pynori.client.http import HttpClient, RequestFailed, database_path
from pynori.documents.collection_names import MIGRATIONS
from pynori.documents.export.migrations import between
from pynori.documents.export.rules import CarriedRules, History, with_rules
from pynori.documents.operation_marks import refuse_running
from pynori.dumps.options import DumpOptions
from pynori.dumps.result import DumpResult
from pynori.importer.contents import with_ttl
from pynori.importer.extensions import extension_kind
from pynori.letters import to_lower
from pynori.text.filters import lower

if TYPE_CHECKING:
    from pynori.embed.dumps import OpenFolder

_NO_EVIDENT_END = (
    "an incomplete export would go unnoticed: JSON lines have no end, and the response came through a proxy without "
    "an end mark. The proxy drops Pynori-End-Mark. "
    "Use --format dump, --documents-only, or the server's own address."
)
_NO_STATIC_INDEXES = "The static indexes were not exported, because JSON lines cannot hold them. Use --format dump."
_GZIP_LEVEL = 6  # as of the gzip command
# The suffixes that promise another content than an export has, each with the way to get such a file.
_OTHER_SUFFIXES = {
    **dict.fromkeys((".csv", ".tsv", ".xlsx"), "Use `pynori query --csv`"),
    ".parquet": "Use `pynori query --parquet`",
    **dict.fromkeys((".zip", ".zst", ".xz", ".bz2"), "Use .gz, or pipe the export into the compressor"),
}


class _Served(NamedTuple):
    client: HttpClient
    name: str


Source: TypeAlias = "_Served | OpenFolder"


@click.command
@click.option("--database", help="The database to export.")
@click.option("--collection", help="Export only the documents of this collection.")
@click.option(
    "--output",
    "-o",
    type=click.Path(dir_okay=False, path_type=Path),
    help="The file to write; *.gz compresses JSON lines. Without it, the documents go to stdout.",
)
@click.option("--documents-only", is_flag=True, help="Leave out attachments, counters, time series and revisions.")
@click.option("--no-rules", is_flag=True, help="JSON lines: leave out unique rules, indexes, schemas and classes.")
@click.option(
    "--format",
    "form",
    type=click.Choice(["jsonl", "dump"], case_sensitive=False),
    help="A dump is in RavenDB's format, and includes static indexes and the configuration.  "
    "[default: dump for *.ravendbdump, else jsonl]",
)
@click.option("--gzip", is_flag=True, help="Dumps: compress with gzip instead of zstd, for older versions of RavenDB.")
@click.option(
    "--include-secrets",
    is_flag=True,
    help="Dumps: also export connection strings, with their passwords, and the tasks that use them.",
)
@dumps.dump_options
@with_protection
@URL
def command(
    database: str | None, collection: str | None, output: Path | None, url: str, documents_only: bool = False,
    form: str | None = None, **given: Any,
) -> None:  # fmt: skip
    """Export a database as JSON lines or as a RavenDB dump, with attachments, counters, time series and revisions.

    \b
    pynori export --database shop --output shop.jsonl
    pynori export --database shop --collection Orders --output orders.jsonl.gz
    pynori export --folder shop --output shop.ravendbdump

    JSON lines keep expiry, unique rules, declared indexes and schemas. Only a dump has static indexes.
    Only you can read the file. An encrypted database needs --output-key-file or --in-the-clear.
    """
    dumps.check_target(database, given)
    name = "" if output is None else to_lower(output.name)
    suffix = Path(name.removesuffix(".gz")).suffix
    if form is None and suffix in _OTHER_SUFFIXES:
        raise click.UsageError(f"an export is not a {suffix} file. {_OTHER_SUFFIXES[suffix]}, or give --format.")
    is_dump = dumps.has_dump_name(output) if form is None else form == "dump"
    if is_dump:
        dumps.refuse_options(given, ["no_rules"], "a dump. Choose its parts with --only.")
    if not is_dump:
        dumps.refuse_options(given, (*dumps.DUMP_ONLY, "gzip", "include_secrets"), "JSON lines. Add --format dump.")
    elif output is None and sys.stdout.isatty():
        raise click.UsageError("a dump is binary and cannot go to a terminal. Name a file with --output.")
    elif documents_only:
        dumps.refuse_options(given, ["only"], "--documents-only")
        given["only"] = "Documents"
    try:
        with ExitStack() as stack:
            source = _open_source(stack, database, url, is_dump, given)
            key = output_key(_is_encrypted(source), dumps.dump_key(given))
            if collection is not None:
                _require_collection(source, collection)
            file = stack.enter_context(open_output(output, key))
            if is_dump:
                result = _write_dump(file, source, dumps.options_json(given | {"dump_key_file": None}, collection))
            else:
                if name.endswith(".gz"):
                    file = cast(BinaryIO, stack.enter_context(GzipFile("", "wb", _GZIP_LEVEL, file)))
                summary = _write_lines(file, source, collection, documents_only, bool(given.get("no_rules")))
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


def _open_source(stack: ExitStack, database: str | None, url: str, is_dump: bool, given: dict[str, Any]) -> Source:
    if database is None:
        return stack.enter_context(dumps.folder_at(given, only_reads=True))
    timeout_ms = limits.DUMP_ANSWER_WAIT_MS if is_dump else limits.CLIENT_TIMEOUT_MS
    return _Served(stack.enter_context(server_at(node_with(url, database), timeout_ms)), database)


def _is_encrypted(source: Source) -> bool:
    if not isinstance(source, _Served):
        return source.database.options.key is not None
    return is_served_encrypted(source.client, source.name)


def _require_collection(source: Source, collection: str) -> None:
    """End the program unless the database has a collection of this name, or once had documents in one."""
    if isinstance(source, _Served):
        path = database_path(source.name, "/collections/stats", {"includeEmpty": "true"})
        names = list(source.client.get_json(path)["Collections"])
    else:
        with closing(source.database.snapshot()) as snapshot:
            names = [name for name, *_ in snapshot.collections()]
    if lower(collection) not in map(lower, names):
        advice = "".join(f" Did you mean '{name}'?" for name in get_close_matches(collection, names, 1))
        end(exit_codes.NOT_FOUND, f"there is no collection '{collection}', so nothing was exported.{advice}")


def _write_dump(file: BinaryIO, source: Source, options: bytes) -> dict[str, Any]:
    if isinstance(source, _Served):
        remote = dumps.RemoteDump(source.client, source.name)
        remote.receive(file, options)
        return remote.result()
    file.writelines(source.export_dump(DumpOptions.from_json(options), counted := DumpResult()))
    return counted.to_json()


def _write_lines(file: BinaryIO, source: Source, collection: str | None, documents_only: bool, no_rules: bool) -> str:
    """Export a database as JSON lines, and return the summary to print once the file is complete."""
    carried = 0

    def counted(line: bytes) -> bytes:
        nonlocal carried
        carried += bool(extension_kind(line))
        return line

    with ExitStack() as stack:
        if isinstance(source, _Served):
            rules = read_served_rules(source.client, source.name)
            statistics = source.client.get_json(database_path(source.name, "/stats"))
            conflict_count = statistics.get("CountOfDocumentsConflicts")
            read = _everything if not documents_only and _carries(statistics) else _documents
            lines = read(source.client, source.name, collection)
            if collection:
                lines, history = _begin_with_history(source, collection, lines)
            else:  # These numbers are from the time as a folder, and no write changes them.
                history = History(numbers=read_served_numbers(source.client, source.name, ""))
        else:
            from pynori.documents.export.writing import exported_text

            rules = SourceRules(*source.read_rules())
            conflict_count = source.database.conflict_count
            snapshot = stack.enter_context(closing(source.database.snapshot()))
            lines = exported_text(snapshot, collection or "", True, not documents_only)
            history = History.of_snapshot(snapshot, collection or "")
        if conflict_count and documents_only:
            why = f"--documents-only would leave out the documents in conflict, and this database has {conflict_count}"
            end(exit_codes.CONFLICT, f"{why}. Resolve them, or export without that option.")
        with ending_on_errors():
            all_rules = CarriedRules.of_record(rules.record, collection or "", history)
            carried_rules = all_rules.only_migrations() if no_rules else all_rules
            lines = with_rules(map(with_ttl, lines) if rules.has_expiration else lines, carried_rules)
            count = write_lines(file, map(counted, lines))
    summary = f"{count - carried} documents exported" + (f", and {carried} lines of extensions" if carried else "")
    return f"{summary}\n{_NO_STATIC_INDEXES}" if rules.has_static_indexes and not collection else summary


def _begin_with_history(source: _Served, collection: str, lines: Iterator[bytes]) -> tuple[Iterator[bytes], History]:
    """Begin to read the lines of a server, and return all of them with the history of their snapshot."""
    earlier = read_served_migrations(source.client, source.name)
    first_lines = list(islice(lines, 1))
    with HttpClient(source.client.url, limits.CLIENT_TIMEOUT_MS) as client:  # The other connection is streaming.
        client.tls = source.client.tls
        client.identities = source.client.identities
        later = read_served_migrations(client, source.name)
        numbers = read_served_numbers(client, source.name, collection)
    return chain(first_lines, lines), History(between(earlier, later), numbers)


def _carries(statistics: dict[str, object]) -> bool:
    kinds = ("RevisionDocuments", "Attachments", "CounterEntries", "TimeSeriesSegments", "DocumentsConflicts")
    return any(statistics.get(f"CountOf{kind}") for kind in kinds)


def _everything(client: HttpClient, database: str, collection: str | None) -> Iterator[bytes]:
    """Yield the lines of a server's full export, which includes extensions.

    RavenDB lacks that route, so such a server is refused.
    """
    begun = bytearray()
    try:
        query = {"collection": collection or "", "no-rules": "true"}  # The command adds them, whatever the route.
        pieces = client.stream("GET", database_path(database, "/export", query))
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
        why = "this server cannot export its conflicts and extensions as JSON lines"
        end(exit_codes.FAILED, f"{why}. Use --format dump, or --documents-only.")
    if begun:
        raise BrokenFile("it ends in the middle of a line")


def _documents(client: HttpClient, database: str, collection: str | None) -> Iterator[bytes]:
    """Yield the lines of a stream of all documents. Its route also serves plain reads, so it refuses no mark."""

    def is_wanted(name: str) -> bool:
        return collection is None or to_lower(name) == to_lower(collection)

    pieces = client.stream("GET", database_path(database, "/streams/docs"))
    for _, text in array_elements(lambda: next(pieces, b"")):
        line = text.encode("utf-8")
        if collection is None and MIGRATIONS not in text:  # Most lines need not be decoded.
            yield line
            continue
        metadata = msgspec.json.decode(line, type=ExportedDocument).metadata
        if metadata.collection == MIGRATIONS:
            with ending_on_errors():
                refuse_running(metadata.id, line, is_wanted)
        if is_wanted(metadata.collection):
            yield line
