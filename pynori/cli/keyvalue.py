"""`pynori kv`: read, write, list and watch the keys of the key-value service."""

from __future__ import annotations

import os
import re
import sys
from base64 import b64decode
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, BinaryIO

import click
import msgspec

from pynori import errors, limits
from pynori.cli import exit_codes
from pynori.cli.caution import DRY_RUN, show_dry_run
from pynori.cli.server import tls_keywords, with_tls
from pynori.cli.terminal import AS_JSON, end, print_json, say, show, show_bytes, show_cells
from pynori.kv import Client, Namespace, Version, connect
from pynori.kv.options import DEFAULT_ADDRESS, DEFAULT_TIMEOUT_S
from pynori.rpc.json_forms import entry_form, text_form, version_form

_EXIT_CODES = (
    (errors.NodesNotReachable, exit_codes.NOT_REACHABLE),
    (errors.Forbidden, exit_codes.NOT_ALLOWED),
    (errors.PreconditionFailed, exit_codes.CONFLICT),
    (errors.BadRequest, exit_codes.WRONG_USAGE),
)
_UNITS = {"ms": 0.001, "": 1, "s": 1, "m": 60, "h": 3_600, "d": 86_400}
_STALE = click.option("--stale", is_flag=True, help="Let any replica respond, possibly with an old value.")
_LINES = click.option("--json", "as_json", is_flag=True, help="Print one JSON object per line.")


def _seconds(context: click.Context, option: click.Parameter, text: str | None) -> float | None:
    match = re.fullmatch(r"([0-9]+(?:\.[0-9]+)?)(ms|s|m|h|d|)", text or "")
    if text is not None and (match is None or not float(match[1])):
        raise click.BadParameter(f"it must be a positive duration, such as 30, 500ms, 10m or 2h, got '{text}'")
    return None if match is None else float(match[1]) * _UNITS[match[2]]


def _version(context: click.Context, option: click.Parameter, text: str | None) -> Version | None:
    match = re.fullmatch(r"([0-9]{1,19})-([0-9]{1,19})", text or "")
    if text is not None and match is None:
        raise click.BadParameter(f"it must be a version as `put` prints it, such as 2-17, got '{text}'")
    return None if match is None else Version(int(match[1]), int(match[2]))


_IF_MATCH = click.option("--if-match", metavar="VERSION", callback=_version, help="Only if the key has this version.")


def _with_address[Verb: Callable[..., Any]](verb: Verb) -> Verb:
    options: tuple[Callable[[Verb], Verb], ...] = (
        with_tls,
        click.option("--timeout", default=f"{DEFAULT_TIMEOUT_S:g}s", callback=_seconds, metavar="DURATION",
                     show_default=True, help="How long to retry."),
        click.option("--rpc-addr", "--url", "address", default=DEFAULT_ADDRESS, envvar="PYNORI_RPC_ADDR",
                     metavar="ADDRESS", show_default=True, help="The gRPC addresses of nodes, separated by commas."),
    )  # fmt: skip
    for option in options:
        verb = option(verb)
    return verb


def _with_server[Verb: Callable[..., Any]](verb: Verb) -> Verb:
    """Add the options of the subcommands that take keys."""
    base64 = click.option(
        "--base64", "is_base64", is_flag=True, help="The keys and values in the arguments are base64."
    )
    namespace = click.option("--namespace", metavar="NAME", help="Use this namespace instead of the hashed keys.")
    return _with_address(namespace(base64(verb)))


@click.group
def command() -> None:
    """Read and write the key-value service of a server that runs with --rpc-addr.

    \b
    pynori kv put config/limit 100
    pynori kv put logo < logo.png
    pynori kv get config/limit
    pynori kv scan config/
    pynori kv watch config/ --prefix
    pynori kv delete jobs/ --prefix --namespace billing
    """


@command.command()
@click.argument("key")
@_STALE
@AS_JSON
@_with_server
def get(key: str, stale: bool, as_json: bool, is_base64: bool, **server: Any) -> None:
    """Print the value of KEY. A pipe or a file gets exactly its bytes. Exit code 5: the key does not exist."""
    with _connected(**server) as kv:
        entry = kv.get(_bytes(key, is_base64), stale=stale)
    if entry is None:
        end(exit_codes.NOT_FOUND, f"there is no key '{_shown(_bytes(key, is_base64))}'")
    if as_json:
        print_json(**entry_form(entry.key, entry.value, entry.version, round((entry.ttl or 0) * 1_000)))
    else:
        show_bytes(entry.value)


@command.command()
@click.argument("key")
@click.argument("value", required=False)
@click.option("--file", type=click.File("rb"), help="Read the value from this file.")
@click.option("--ttl", metavar="DURATION", callback=_seconds, help="Expire after this time, such as 30s, 10m or 2h.")
@_IF_MATCH
@click.option("--if-absent", is_flag=True, help="Only if the key does not exist.")
@click.option("--idempotency-key", help="A repetition with the same string is not applied again.")
@AS_JSON
@_with_server
def put(
    key: str, value: str | None, file: BinaryIO | None, as_json: bool, is_base64: bool, address: str, timeout: float,
    namespace: str | None, **options: Any,
) -> None:  # fmt: skip
    """Store VALUE, or else standard input, and print the version. Exit code 6: the condition does not hold."""
    if value is not None and file is not None:
        raise click.UsageError("give either VALUE or --file")
    data = _bytes(value, is_base64) if value is not None else _read_value(file or sys.stdin.buffer)
    with _connected(address, timeout, namespace) as kv:
        version = kv.put(_bytes(key, is_base64), data, **options)
    if as_json:
        print_json(version=version_form(version))
    else:
        show(str(version))


@command.command()
@click.argument("key")
@click.option("--prefix", "is_prefix", is_flag=True, help="Delete all keys of the --namespace that begin with KEY.")
@_IF_MATCH
@AS_JSON
@DRY_RUN
@_with_server
def delete(
    key: str, is_prefix: bool, if_match: Version | None, as_json: bool, dry_run: bool, is_base64: bool, **server: Any
) -> None:
    """Delete KEY. A missing key is not an error."""
    deleted = _bytes(key, is_base64)
    if is_prefix:
        if server["namespace"] is None or if_match is not None:
            raise click.UsageError("--prefix needs --namespace, and excludes --if-match")
        _delete_prefix(deleted, as_json, dry_run, **server)
        return
    with _connected(**server) as kv:
        existed = _would_delete(kv, deleted, if_match) if dry_run else kv.delete(deleted, if_match=if_match)
    if as_json:
        print_json(tombstoned=existed)
    elif dry_run:
        show_dry_run(f"delete the key '{_shown(deleted)}'" if existed else "delete nothing: there is no such key")
    else:
        say("deleted" if existed else "there was no such key")


def _delete_prefix(prefix: bytes, as_json: bool, dry_run: bool, address: str, timeout: float, namespace: str) -> None:
    with _client(address, timeout) as client:
        kv = client.namespace(namespace)
        count = sum(1 for _ in kv.scan(prefix, keys_only=True)) if dry_run else kv.delete_prefix(prefix)
    if as_json:
        print_json(deleted=count)
    elif dry_run:
        show_dry_run(f"delete the keys that begin with '{_shown(prefix)}': {count:,}")
    else:
        say(f"deleted keys: {count:,}")


def _would_delete(kv: Client | Namespace, key: bytes, if_match: Version | None) -> bool:
    """Return whether a key exists. Raises PreconditionFailed if its deletion would."""
    entry = kv.get(key)
    if if_match is not None and (entry is None or entry.version != if_match):
        state = "does not exist" if entry is None else f"has the version {entry.version}"
        raise errors.PreconditionFailed(f"the condition does not hold: the key {state}")
    return entry is not None


@command.command()
@click.argument("prefix", default="")
@click.option("--start-after", default="", metavar="KEY", help="Begin after this key.")
@click.option("--limit", type=click.IntRange(0), help="Print at most this many keys.")
@click.option("--keys-only", is_flag=True, help="Leave out the values.")
@_STALE
@_LINES
@_with_server
def scan(
    prefix: str, start_after: str, limit: int | None, keys_only: bool, stale: bool, as_json: bool, is_base64: bool,
    **server: Any,
) -> None:  # fmt: skip
    """Print the keys that begin with PREFIX in byte order, each with a tab and its value.

    Backslashes, control characters and bytes that are not UTF-8 are escaped.
    """
    start, after = _bytes(prefix, is_base64), _bytes(start_after, is_base64)
    with _connected(**server) as kv:
        for entry in kv.scan(start, start_after=after, limit=limit, keys_only=keys_only, stale=stale):
            if not as_json:
                cells = (entry.key,) if keys_only else (entry.key, entry.value)
                _row(*cells)
            elif keys_only:
                _line(text_form("key", entry.key))
            else:
                _line(entry_form(entry.key, entry.value, entry.version, round((entry.ttl or 0) * 1_000)))


@command.command()
@click.argument("key")
@click.option("--prefix", "is_prefix", is_flag=True, help="Watch all keys that begin with KEY.")
@click.option("--after", metavar="VERSION", callback=_version, help="Begin with the changes after this version of KEY.")
@click.option("--count", type=click.IntRange(1), help="Exit after this many changes.")
@_LINES
@_with_server
def watch(
    key: str, is_prefix: bool, after: Version | None, count: int | None, as_json: bool, is_base64: bool, **server: Any
) -> None:
    """Print each change of KEY until Ctrl-C: `put`, `delete` or `expire`, the version, the key and the value."""
    watched = _bytes(key, is_base64)
    with (
        _connected(**server) as kv,
        kv.watch(None if is_prefix else watched, prefix=watched if is_prefix else None, after=after) as events,
    ):
        say("watching")
        for number, event in enumerate(events, 1):
            kind = "put" if event.value is not None else "expire" if event.expired else "delete"
            if as_json:
                value = {} if event.value is None else text_form("value", event.value)
                _line({"type": kind, **text_form("key", event.key), **value, "version": version_form(event.version)})
            else:
                _row(kind.encode(), str(event.version).encode(), event.key, event.value or b"")
            if number == count:
                return


@command.command()
@AS_JSON
@_with_address
def namespaces(as_json: bool, address: str, timeout: float) -> None:
    """Print the names of the namespaces that have keys. It needs the clearance of an operator."""
    with _client(address, timeout) as client:
        names = client.namespaces()
    if as_json:
        print_json(namespaces=names)
    elif names:
        show(*names)


@contextmanager
def _connected(address: str, timeout: float, namespace: str | None) -> Iterator[Client | Namespace]:
    """Yield the client of a namespace or, without one, of the hashed keys."""
    with _client(address, timeout) as client:
        yield client if namespace is None else client.namespace(namespace)


@contextmanager
def _client(address: str, timeout: float) -> Iterator[Client]:
    """Yield a connected client. An error in the block ends the program with the exit code for its kind."""
    try:
        with connect(address, timeout=timeout, **tls_keywords()) as kv:
            yield kv
    except errors.PynoriError as error:
        end(next((code for kind, code in _EXIT_CODES if isinstance(error, kind)), exit_codes.FAILED), str(error))
    except KeyboardInterrupt:
        sys.exit(exit_codes.INTERRUPTED)


def _bytes(argument: str, is_base64: bool) -> bytes:
    """Return an argument as the bytes that the shell has passed, or decode it from Base64."""
    try:
        return b64decode(argument, validate=True) if is_base64 else os.fsencode(argument)
    except ValueError:
        raise click.UsageError(f"with --base64 an argument must be base64, got {argument[:60]!r}") from None


def _read_value(source: BinaryIO) -> bytes:
    if source.isatty():
        raise click.UsageError("no value given. Pass VALUE, use --file, or pipe it in.")
    data = source.read(limits.KV_VALUE_SIZE_BYTES_MAX + 1)
    if len(data) > limits.KV_VALUE_SIZE_BYTES_MAX:
        most = f"KV_VALUE_SIZE_BYTES_MAX ({limits.KV_VALUE_SIZE_BYTES_MAX})"
        end(exit_codes.WRONG_USAGE, f"a value must have at most {most} bytes, got more")
    return data


def _shown(data: bytes) -> str:
    return data.replace(b"\\", b"\\\\").decode("utf-8", "backslashreplace")


def _row(*cells: bytes) -> None:
    show_cells(*map(_shown, cells))


def _line(form: dict[str, Any]) -> None:
    show(msgspec.json.encode(form).decode())
