"""`pynori import`: store the rows of a file, or a dump. `pynori.importer` and `pynori.dumps` do the work."""

from __future__ import annotations

import os
import re
import stat
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, nullcontext, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, BinaryIO

import click
import msgspec

from pynori import limits
from pynori.cli import consistency, dumps, exit_codes
from pynori.cli.import_report import Report, show_preview
from pynori.cli.rows import BrokenFile, Row, detect_form, read_rows
from pynori.cli.server import URL, identities_in_use, node_with, server_at
from pynori.cli.terminal import end, say
from pynori.client.bulk_insert import IdRanges, bulk_insert
from pynori.client.http import HttpClient, RequestFailed, database_path
from pynori.documents.export.lines import ArchivedLine
from pynori.documents.export.rules import RulesOrder
from pynori.documents.export.versions import is_archived
from pynori.documents.numbers import id_prefix
from pynori.documents.unique_rules import UniqueRule
from pynori.dumps.options import DumpOptions
from pynori.dumps.result import DumpResult
from pynori.errors import BadRequest, Corrupt, InvalidArgument, SqlFailed, WrongKey
from pynori.importer.cover import NO_COVER, Cover
from pynori.importer.options import OPTIONS, ImportOptions, parse_options
from pynori.importer.other_kinds import is_dump
from pynori.importer.preview import preview
from pynori.importer.reader import Reader, open_reader
from pynori.importer.rejected import SUFFIX as REJECTED_SUFFIX
from pynori.importer.resume import Place, digest
from pynori.importer.rules import WITHOUT_RULES
from pynori.importer.run import run_import
from pynori.importer.source import Source
from pynori.importer.sql_rows import SQL_OPTIONS, SQLITE_MAGIC, Selection, SqlReader
from pynori.importer.state import State
from pynori.importer.target import DatabaseFacts, Refused, Stored, Target, Write, blames_document
from pynori.letters import to_lower
from pynori.runtime.files import filesystem
from pynori.security.keys import Key
from pynori.security.sealed import MAGIC, is_sealed, read_sealed
from pynori.text.filters import lower

__all__ = ["BrokenFile", "ImportRun", "Row", "State", "command", "detect_form", "id_prefix", "read_rows"]

STANDARD_INPUT = Path("-")
_NAME_SIZE_BYTES_MAX = 200  # of a file beside which others get longer names; file systems allow 255
_LOOKUP_IDS_MAX = 1_000  # whose documents one request reads


def _import_options(function: Callable[..., None]) -> Callable[..., None]:
    for option in reversed(OPTIONS):
        kind: dict[str, Any] = {"metavar": option.value} if option.value else {"is_flag": True}
        add = click.option(f"--{option.name}", option.field, multiple=option.is_repeatable, help=option.help, **kind)
        function = add(function)
    return function


class _FileOrUrl(click.Path):
    """An argument that is a file's path or a URL. A URL is passed on as a string, without the checks for a path."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        is_url = isinstance(value, str) and re.match(r"[\w+:]+://", value) and not os.path.exists(value)
        return value if is_url else super().convert(value, param, ctx)


@click.command
@click.argument("file", type=_FileOrUrl(exists=True, dir_okay=False, allow_dash=True, path_type=Path))
@click.option("--database", help="The target database. Not needed with --dry-run.")
@URL
@click.option("--create", is_flag=True, help="Create the database if it does not exist.")
@click.option("--dry-run", is_flag=True, help="Show how the beginning of the file is read, and store nothing.")
@click.option("--table", metavar="NAME", help="The table or view of a SQL database; it may have a schema.")
@click.option("--query", metavar="SQL", help="A query on a SQL database, instead of --table.")
@_import_options
@dumps.dump_options
@click.option("--in-the-clear", is_flag=True, help="Import an encrypted file into a database that is not encrypted.")
def command(
    file: Path | str, database: str | None, url: str, create: bool, dry_run: bool = False, table: str | None = None,
    query: str | None = None, **given: Any,
) -> None:  # fmt: skip
    """Import CSV, JSON, Excel, Parquet, a RavenDB dump or a SQL table. FILE may be compressed; - is standard input.

    \b
    pynori import people.csv --collection People --dry-run
    pynori import people.csv --database crm --collection People --id-field email
    pynori import prices.csv --database shop --collection Products --id-field sku --merge
    pynori import export.jsonl.gz --database shop                  rows with @metadata
    pynori import shop.ravendbdump --folder shop --create          into an embedded database
    pynori import postgresql://app@db/shop --table orders --database shop
    pynori import shop.sqlite --query 'select * from orders' --collection Orders --database shop

    \b
    The format is detected unless options set it. After an interruption, the same command resumes the import.
    If a row would overwrite a document that differs, nothing is stored without --replace or --merge.
    Exit codes: 0 all rows are stored, 8 some were rejected, 3 no server, 5 no such database, 1 failed.
    """
    if not dry_run:
        dumps.check_target(database, given)
    try:
        options = parse_options(lambda option: _texts(given.get(option.field)))
    except ValueError as error:
        raise click.UsageError(str(error)) from None
    try:
        if isinstance(file, str) or table or query or _is_sqlite(file):
            source_url = file
            if isinstance(file, str):
                file = Path("the source")  # Error messages name `file`, and a URL may contain a password.
            _import_sql(source_url, Selection(table, query), options, dry_run, database, url, create, given)
            return
        _import_file(file, options, dry_run, database, url, create, given)
    except (BrokenFile, Corrupt, WrongKey) as error:
        end(exit_codes.FAILED, f"{file}: {error}")
    except BrokenPipeError:
        raise  # the reader of the preview has enough; click ends the program without a word
    except OSError as error:
        end(exit_codes.FAILED, f"{error.filename or file}: {error.strerror}")
    except KeyboardInterrupt:
        end(exit_codes.INTERRUPTED, "interrupted. Run the same command to resume.")


def _import_file(
    file: Path,
    options: ImportOptions,
    dry_run: bool,
    database: str | None,
    url: str,
    create: bool,
    given: dict[str, Any],
) -> None:
    with ExitStack() as stack:
        stream = stack.enter_context(nullcontext(sys.stdin.buffer) if file == STANDARD_INPUT else file.open("rb"))
        source = stack.enter_context(closing(Source(stream, file.name, encrypted=dumps.has_folder_key())))
        key = dumps.dump_key(given) if is_sealed(source.open().read(len(MAGIC))) else None
        if key is not None and not dry_run and not given.get("in_the_clear"):
            dumps.require_encrypted_target(database, url, given)
        if key is not None and not dumps.has_dump_name(file):
            plain = read_sealed(source.packed(), key, "the file")
            source = stack.enter_context(closing(Source(plain, file.name, encrypted=True)))
            given = given | {"dump_key_file": None}
        if options.rows_at is None and _is_dump(file, source):
            for option in OPTIONS:
                if given.get(option.field) and option.name not in ("collection", "replace"):
                    raise click.UsageError(f"--{option.name} does not apply to a dump")
            if dry_run:
                dumps.show_sections(source.packed(), dumps.options_json(given, None))
            else:
                _import_dump(source, database, url, create, given)
            return
        dumps.refuse_options(given, dumps.DUMP_ONLY, "a file of rows")
        if dry_run:
            show_preview(preview(open_reader(source, options)))
        else:
            _import_rows(file, open_reader(source, options), database, url, create, given, key)


def _is_sqlite(file: Path) -> bool:
    if not filesystem.is_file(file):
        return False
    with file.open("rb") as stream:
        return os.pread(stream.fileno(), len(SQLITE_MAGIC), 0) == SQLITE_MAGIC


def _import_sql(
    source: Path | str, selection: Selection, options: ImportOptions, dry_run: bool, database: str | None, url: str,
    create: bool, given: dict[str, Any],
) -> None:  # fmt: skip
    dumps.refuse_options(given, dumps.DUMP_ONLY, "a SQL database")
    for option in OPTIONS:
        if given.get(option.field) and option.name not in SQL_OPTIONS:
            raise click.UsageError(f"--{option.name} does not apply to a SQL database")
    if selection.table and selection.query:
        raise click.UsageError("--table and --query cannot be used together")
    if selection.query and options.collection is None:
        raise click.UsageError("--query requires --collection")
    try:
        with closing(SqlReader(source, selection, options)) as reader:
            if dry_run:
                show_preview(preview(reader))
            else:
                _import_rows(STANDARD_INPUT, reader, database, url, create, given)
    except InvalidArgument as error:
        raise click.UsageError(str(error)) from None
    except (BrokenFile, SqlFailed, BadRequest) as error:
        end(exit_codes.FAILED, str(error))


def _is_dump(file: Path, source: Source) -> bool:
    if dumps.has_dump_name(file):
        return True
    start = source.open().read(limits.IMPORT_PIECE_SIZE_BYTES)
    return is_sealed(start) or is_dump(start.decode("utf-8-sig", "replace"))


def _import_dump(source: Source, database: str | None, url: str, create: bool, given: dict[str, Any]) -> None:
    options = dumps.options_json(given, given.get("collection"))
    with dumps.watched(source.packed(), source.size_bytes) as file:
        if database is None:
            with _suggesting_create(create), dumps.folder_at(given, create) as folder:
                counted = DumpResult()
                folder.import_dump(file, DumpOptions.from_json(options), counted)
            result = counted.to_json()
        else:
            with _server_with(url, database, create, limits.DUMP_ANSWER_WAIT_MS) as client:
                remote = dumps.RemoteDump(client, database)
                remote.send(file, options)
                result = remote.result()
    dumps.report("The dump was imported.", result)


def _import_rows(
    file: Path,
    reader: Reader,
    database: str | None,
    url: str,
    create: bool,
    given: dict[str, Any],
    key: Key | None = None,
) -> None:
    """Store the rows of a reader, and exit. `key` is the one that its file was encrypted with."""
    collection, id_field = reader.options.collection, reader.options.id_field
    if database is None:
        from pynori.server.services.imports import FolderTarget

        with _suggesting_create(create), dumps.folder_at(given, create) as folder:
            target = FolderTarget(folder.database, folder.on_loop, folder.import_rules)
            run = ImportRun(target, file, folder.database.name, collection, id_field)
            run.store(reader, Cover(folder.database.options.key or key), key)
    else:
        with _server_with(url, database, create, limits.CLIENT_TIMEOUT_MS) as client:
            run = ImportRun(client, file, database, collection, id_field)
            run.store(reader, Cover(key), key)
    run.report()


def _texts(value: str | bool | tuple[str, ...] | None) -> Sequence[str]:
    if isinstance(value, tuple):
        return value
    return [] if value is None else [str(value)]


@contextmanager
def _server_with(url: str, database: str, create: bool, timeout_ms: int) -> Iterator[HttpClient]:
    """Yield a client of a node that has the database. With `create`, first create the database if it is missing."""
    with server_at(url, timeout_ms) as client:
        try:
            if create:
                created = client.call("PUT", "/admin/databases?empty=true", {"DatabaseName": database})
                if len(created["Topology"]["Members"]) > 1:
                    consistency.say_missing_failover(client, database)
        except RequestFailed as error:
            if error.status != 409:
                raise
    with _suggesting_create(create), server_at(node_with(url, database), timeout_ms) as client:
        yield client


@contextmanager
def _suggesting_create(create: bool) -> Iterator[None]:
    """Add a hint to the message that ends the program when the database is not found at the start."""
    try:
        yield
    except SystemExit as ending:
        if ending.code == exit_codes.NOT_FOUND and not create and not identities_in_use():
            say("To import into a new database, add --create.")
        raise


class ImportRun:
    """One import of one file."""

    def __init__(
        self, client: HttpClient | Target, file: Path, database: str, collection: str | None, id_field: str | None
    ) -> None:
        self._target = RemoteTarget(client, database) if isinstance(client, HttpClient) else client
        self._file = file
        self._database = database
        self._options = ImportOptions(collection, id_field)
        self._report = Report()
        self._may_lack_digits = False

    def go(self, source: BinaryIO, form: str, keep_text: bool) -> None:
        """Import the open file."""
        with closing(Source(source, self._file.name)) as opened:
            self.store(open_reader(opened, replace(self._options, form=form, keep_text=keep_text)))

    def store(self, reader: Reader, cover: Cover = NO_COVER, key: Key | None = None) -> None:
        """Import the rows that are not done yet. `key` encrypts the file of rejected rows."""
        place = replace(self._place(reader), cover=cover)
        self._may_lack_digits = isinstance(reader, SqlReader) and reader.may_lack_digits
        with self._report.watching(reader, place.path(REJECTED_SUFFIX), key):
            run_import(reader, self._target, place, self._report, self._report.counts)

    def report(self) -> None:
        """Say what was done, and exit."""
        self._report.summarize()
        is_partial = self._report.counts.rejected or self._report.counts.left_over
        sys.exit(exit_codes.PARTLY_DONE if is_partial or self._may_lack_digits else exit_codes.DONE)

    def _place(self, reader: Reader) -> Place:
        """Decide where the import keeps its progress, so that it can be resumed.

        That is beside the file if possible. For a SQL source, a pipe, or a folder that is not writable, it is in the
        user's state folder.
        """
        file = self._file
        if isinstance(reader, SqlReader):
            return Place(_state_folder() / f"sql-{digest(to_lower(self._database), reader.kind, reader.statement)}")
        if file == STANDARD_INPUT or not filesystem.is_file(file) or file.parent in (Path("/dev"), Path("/dev/fd")):
            name = digest(to_lower(self._database), self._options.collection, reader.first_row())
            return Place(_state_folder() / f"pipe-{name}")
        status = file.stat()
        if len(os.fsencode(file.name)) > _NAME_SIZE_BYTES_MAX or not os.access(file.parent, os.W_OK):
            file = _state_folder() / f"file-{digest(str(file.resolve()))}"
        return Place(file, status.st_size, status.st_mtime_ns, file_identity=f"{status.st_ino} {status.st_ctime_ns}")


def _state_folder() -> Path:
    """A folder that only this user can write: at home, or among the temporary files if home is read-only too."""
    with suppress(OSError, RuntimeError):
        folder = Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local/state") / "pynori/imports"
        folder.mkdir(0o700, parents=True, exist_ok=True)
        if os.access(folder, os.W_OK):
            return folder
    folder = Path(tempfile.gettempdir()) / f"pynori-imports-{os.getuid()}"
    folder.mkdir(0o700, exist_ok=True)
    status = folder.lstat()
    if status.st_uid != os.getuid() or not stat.S_ISDIR(status.st_mode):
        raise BrokenFile(f"{folder} belongs to another user. Set XDG_STATE_HOME to a folder of your own.")
    return folder


class _LoadedMetadata(msgspec.Struct):
    id: str = msgspec.field(name="@id")
    change_vector: str = msgspec.field(name="@change-vector")
    collection: object = msgspec.field(name="@collection", default=None)


class _LoadedDocument(msgspec.Struct):
    metadata: _LoadedMetadata = msgspec.field(name="@metadata")


class _Loaded(msgspec.Struct, rename="pascal"):
    results: list[msgspec.Raw]


class RemoteTarget:
    """A database of a server, as the target of an import."""

    def __init__(self, client: HttpClient, database: str) -> None:
        self._client = client
        self._database = database
        self._ranges: dict[str, IdRanges] = {}

    def facts(self) -> DatabaseFacts:
        statistics = self._client.get_json(database_path(self._database, "/stats"))
        id, vector = statistics.get("DatabaseId") or "", statistics.get("DatabaseChangeVector") or ""
        return DatabaseFacts(self._client.url, self._database, id, vector, statistics.get("CountOfDocuments", 0))

    def stored(self, ids: Sequence[str]) -> list[Stored | None]:
        by_id: dict[str, Stored] = {}
        for start in range(0, len(ids), _LOOKUP_IDS_MAX):
            by_id |= {lower(stored.id): stored for stored in self._load(ids[start : start + _LOOKUP_IDS_MAX])}
        return [by_id.get(lower(id)) for id in ids] if by_id else [None] * len(ids)

    def _load(self, ids: Sequence[str]) -> Iterator[Stored]:
        """Yield the documents that exist. One in conflict fails the whole request, and is found by bisection."""
        try:
            response = self._client.request(
                "POST", database_path(self._database, "/docs"), msgspec.json.encode({"Ids": ids})
            )
        except RequestFailed as error:
            if error.status not in (404, 409):
                raise
            if error.status == 409 and len(ids) == 1:
                yield Stored(ids[0])
            elif error.status == 409:
                yield from self._load(ids[: len(ids) // 2])
                yield from self._load(ids[len(ids) // 2 :])
            return
        for json in map(bytes, msgspec.json.decode(response, type=_Loaded).results):
            if json != b"null":
                metadata = msgspec.json.decode(json, type=_LoadedDocument).metadata
                collection = metadata.collection if isinstance(metadata.collection, str) else ""
                yield Stored(metadata.id, json, metadata.change_vector, collection or "@empty")

    def new_ids(self, prefix: str, count: int) -> list[str]:
        return self._ranges.setdefault(prefix, IdRanges(self._client, self._database, prefix)).take(count)

    def skip_numbers(self, tag: str, last: int) -> None:
        """Reserve the first range after `last`, and give all of it back."""
        query = {"tag": tag, "identityPartsSeparator": "/", "lastMax": last}
        unused = self._client.get_json(database_path(self._database, "/hilo/next", query))
        query = {"tag": tag, "end": unused["High"], "last": unused["Low"] - 1}
        self._client.request("PUT", database_path(self._database, "/hilo/return", query))

    def store(self, documents: Sequence[Write]) -> None:
        try:
            bulk_insert(self._client, self._database, documents)
        except RequestFailed as error:
            if not blames_document(error.status, error.wire_name):
                raise
            raise Refused(str(error)) from error
        if archived := [id for id, body, _ in documents if is_archived(body)]:
            self._archive(archived)

    def _archive(self, ids: list[str]) -> None:
        """Archive these documents on the server.

        A bulk insert keeps their mark, but does not set their archived flag.
        """
        refused = self.store_extensions(msgspec.json.encode(ArchivedLine(id)) + b"\n" for id in ids)
        for position, reason in refused.items():
            raise BrokenFile(f"the document '{ids[position]}' was stored, but could not be archived: {reason}")

    def differing_extensions(self, lines: list[bytes]) -> list[int]:
        path = database_path(self._database, "/import/extensions", {"dry-run": "true"})
        response = self._client.request("POST", path, b"".join(lines))
        return msgspec.json.decode(response, type=dict[str, list[int]])["Differing"]

    def store_extensions(self, pieces: Iterator[bytes]) -> dict[int, str]:
        answer = self._client.request("POST", database_path(self._database, "/import/extensions"), pieces)
        return msgspec.json.decode(answer, type=dict[str, dict[int, str]])["Refused"]

    def import_rules(self, order: RulesOrder) -> list[UniqueRule]:
        path = database_path(self._database, "/import/rules")
        try:
            # The check of a rule reads its whole collection, which may take longer than an ordinary request.
            with HttpClient(self._client.url, limits.DUMP_ANSWER_WAIT_MS) as client:
                client.tls = self._client.tls
                client.identities = self._client.identities
                response = client.request("POST", path, msgspec.json.encode(order))
        except RequestFailed as error:
            if error.wire_name.endswith("RouteNotFoundException"):
                if not order.rules:  # Such a server runs no migrations, so any history fits it.
                    return []
                raise Refused(f"this server cannot import the rules that the file has. {WITHOUT_RULES}") from error
            if error.status not in (400, 409):
                raise
            raise Refused(str(error)) from error
        return msgspec.json.decode(response, type=dict[str, list[UniqueRule]])["NewRules"]
