"""The part of `pynori import` and `pynori export` that handles RavenDB's dumps and embedded databases' folders."""

from __future__ import annotations

import io
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any, NoReturn

import click
import msgspec

from pynori import limits
from pynori.cli import exit_codes
from pynori.cli.backup_places import KEY_FILE, result_of
from pynori.cli.keys import given_key, key_of, with_keys
from pynori.cli.named_database import (
    ending_on_errors,
    is_served_encrypted,
    must_stay_unchanged,
    requiring_whole_database,
)
from pynori.cli.server import server_at
from pynori.cli.terminal import say, show
from pynori.client.http import HttpClient, RequestFailed, ServerNotReachable, database_path
from pynori.dumps.options import DEFAULT_TYPES, DumpOptions, types_of
from pynori.dumps.result import KINDS
from pynori.errors import InvalidArgument
from pynori.importer.rows import BrokenFile
from pynori.importer.source import PulledStream, peeked, unpacked
from pynori.runtime.files.encodings import evident_encoding
from pynori.runtime.reporting.log import one_line
from pynori.runtime.reporting.progress import shown_progress
from pynori.runtime.reporting.sizes import format_size
from pynori.runtime.system.rand import SystemRand
from pynori.security.keys import Key, key_in

if TYPE_CHECKING:
    from pynori.embed.dumps import OpenFolder

_DATA_OF_NO_COLLECTION = {"CompareExchange", "Subscriptions"}
DUMP_ONLY = ("only", "script", "dump_key_file")
_OPTIONS = (
    click.option(
        "--folder",
        type=click.Path(file_okay=False, path_type=Path),
        help="The folder of an embedded database, instead of --database.",
    ),
    with_keys,
    click.option("--only", help="Dumps: include only these types, such as Documents,Attachments,Indexes."),
    click.option(
        "--script",
        type=click.Path(exists=True, dir_okay=False, path_type=Path),
        help="Dumps: a JavaScript file that transforms each document, with its revisions and conflicts.",
    ),
    click.option("--dump-key-file", type=KEY_FILE, help="Dumps: the key that encrypts the file."),
)


def dump_options(function: Callable[..., None]) -> Callable[..., None]:
    for add in reversed(_OPTIONS):
        function = add(function)
    return function


def has_dump_name(file: Path | None) -> bool:
    """Return whether a file has the suffix of a RavenDB dump: .ravendbdump, .ravendump, .ravendb-full-backup etc."""
    return file is not None and file.suffix.lower().startswith(".ravend")


def check_target(database: str | None, given: Mapping[str, Any]) -> None:
    """Require --database or --folder, and refuse a folder's options together with --database."""
    if database is None and not given.get("folder"):
        raise click.UsageError("Missing option '--database'.")
    if database is not None:
        local = {"folder": given.get("folder"), "key_file": has_folder_key()}
        refuse_options(local, list(local), "a server's --database")


def require_encrypted_target(database: str | None, url: str, given: Mapping[str, Any]) -> None:
    """Raise UsageError unless the target of an import is encrypted, or would be created so."""
    if database is None:
        with ending_on_errors():
            is_encrypted = key_of(given["folder"]) is not None
    else:
        with server_at(url) as client:
            try:
                is_encrypted = is_served_encrypted(client, database)
            except RequestFailed as error:
                if error.status != 404:
                    raise
                is_encrypted = False
    if not is_encrypted:
        raise click.UsageError(
            "the file is encrypted, and the target is not. Use --in-the-clear, or import into an encrypted database "
            "(a new folder takes --key-file)."
        )


def has_folder_key() -> bool:
    return any(map(given_key, ("--key-file", "--master-key-file")))


def refuse_options(given: Mapping[str, Any], names: Sequence[str], what: str) -> None:
    """Raise UsageError if one of the named options is set, saying that it does not apply to `what`."""
    for name in names:
        if given.get(name):
            raise click.UsageError(f"--{name.replace('_', '-')} does not apply to {what}")


@contextmanager
def folder_at(given: Mapping[str, Any], create: bool = False, only_reads: bool = False) -> Iterator[OpenFolder]:
    """Open the folder that the options name. An error in doing so ends the program."""
    from pynori.embed.dumps import opened_folder

    with ending_on_errors(), ExitStack() as stack:
        key = key_of(given["folder"])
        read_only = only_reads and must_stay_unchanged(given["folder"], key)
        with requiring_whole_database(only_reads):
            folder = stack.enter_context(opened_folder(given["folder"], create, key, read_only=read_only))
        yield folder


def dump_key(given: Mapping[str, Any]) -> Key | None:
    try:
        return key_in(given.get("dump_key_file"))
    except InvalidArgument as error:
        raise click.UsageError(str(error)) from None


def options_json(given: Mapping[str, Any], collection: str | None) -> bytes:
    """Convert the command's options to the JSON that a server's import and export take."""
    options: dict[str, Any] = {
        "SkipRevisionCreation": True,
        "Collections": [collection] if collection else [],
        "IncludeSecrets": bool(given.get("include_secrets")),
        "TransformVersions": True,
        "Replace": bool(given.get("replace")),
    }
    if given.get("gzip"):
        options["CompressionAlgorithm"] = "Gzip"
    try:
        if given.get("only"):
            options["OperateOnTypes"] = ",".join(sorted(types_of(given["only"])))
        elif collection:
            options["OperateOnTypes"] = ",".join(sorted(DEFAULT_TYPES - _DATA_OF_NO_COLLECTION))
        if given.get("script"):
            script = given["script"].read_bytes()
            options["TransformScript"] = script.decode(evident_encoding(script) or "utf-8").lstrip("\ufeff")
        if key := dump_key(given):
            options["EncryptionKey"] = key.text()
    except InvalidArgument as error:
        raise click.UsageError(str(error)) from None
    except UnicodeDecodeError:
        raise click.UsageError(f"{given['script']} is not valid UTF-8") from None
    return msgspec.json.encode(options)


@contextmanager
def watched(file: IO[bytes], size_bytes: int | None) -> Iterator[IO[bytes]]:
    """Wrap a file so that reading it shows progress."""
    offset = 0

    def read(size: int) -> bytes:
        nonlocal offset
        piece = file.read(max(size, limits.CHUNK_SIZE_BYTES))
        offset += len(piece)
        move(f"{format_size(offset)} read", offset, size_bytes)
        return piece

    with shown_progress() as move:
        yield io.BufferedReader(PulledStream(read))


def show_sections(file: IO[bytes], options: bytes) -> None:
    """Check a dump and print the number of items in each section. This is the dry run of an import."""
    from pynori.dumps.reader import check_dump

    with ending_on_errors():
        counts = check_dump(file, DumpOptions.from_json(options).key)
    show("The dump is intact. Nothing was stored.", *(f"  {name}: {count:,}" for name, count in counts.items()))


class RemoteDump:
    """One import into or export from a server, which may be RavenDB."""

    def __init__(self, client: HttpClient, database: str) -> None:
        self._client = client
        self._database = database
        self._id = client.get_json(database_path(database, "/operations/next-operation-id"))["Id"]

    def _path(self, verb: str) -> str:
        return database_path(self._database, f"/smuggler/{verb}", {"operationId": self._id})

    def send(self, file: IO[bytes], options: bytes) -> None:
        boundary = SystemRand().random_bytes(16).hex()
        head = f"--{boundary}\r\nContent-Disposition: form-data; name=".encode()

        def form() -> Iterator[bytes]:
            yield b'%b"importOptions"\r\n\r\n%b\r\n%b"file"; filename="dump"\r\n\r\n' % (head, options, head)
            yield from iter(lambda: file.read(limits.CHUNK_SIZE_BYTES), b"")
            yield f"\r\n--{boundary}--\r\n".encode()

        with self._explained():
            self._client.request("POST", self._path("import"), form(), f"multipart/form-data; boundary={boundary}")

    def receive(self, file: IO[bytes], options: bytes) -> None:
        """Write the server's dump to a file. Raises BrokenFile if it is incomplete."""
        pieces = self._client.stream("POST", self._path("export"), options)

        def copy_piece(size: int) -> bytes:
            piece = next(pieces, b"")
            file.write(piece)
            return piece

        with self._explained():
            _, dump = peeked(io.BufferedReader(PulledStream(copy_piece)), 1)  # This sends the request.
            if not self._client.had_end_mark:
                _require_end(dump)
            file.writelines(pieces)

    @contextmanager
    def _explained(self) -> Iterator[None]:
        """If the connection breaks during the block, raise the error of the server's operation, if it has one.

        A server that fails in the middle of a transfer can only close the connection.
        """
        try:
            yield
        except ServerNotReachable, BrokenFile:
            with suppress(RequestFailed):
                self.result()
            raise

    def result(self) -> dict[str, Any]:
        paths = (database_path(self._database, f"/operations/{verb}") for verb in ("state", "kill"))
        return result_of(self._client, {"OperationId": self._id}, *paths)


def _require_end(dump: IO[bytes]) -> None:
    """Read a dump, and raise BrokenFile unless its compression and its JSON end."""
    last = b""
    text = unpacked(dump)
    while piece := text.read(limits.CHUNK_SIZE_BYTES):
        last = piece.rstrip() or last
    if not last.endswith(b"}"):
        raise BrokenFile("the dump is truncated")


def report(done: str, result: Mapping[str, Any]) -> NoReturn:
    """Say what was read and what was left out, and exit."""
    counts = {kind: result.get(kind) or {} for kind in KINDS}
    counts["Attachments"] = counts["Documents"].get("Attachments") or {}
    say(done)
    for kind, each in counts.items():
        words = (("read", "ReadCount"), ("skipped", "SkippedCount"), ("left out", "ErroredCount"))
        if amounts := [f"{each[field]:,} {word}" for word, field in words if each.get(field)]:
            say(f"  {kind}: {', '.join(amounts)}")
    problems = [each.partition("] ")[2] for each in result.get("Messages") or () if " INFO] " not in each[:20]]
    for problem in problems:
        say(one_line(problem))
    sys.exit(exit_codes.PARTLY_DONE if any(each.get("ErroredCount") for each in counts.values()) else exit_codes.DONE)
