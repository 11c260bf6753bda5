"""The output of all subcommands: data goes to stdout, and messages to stderr.

An error ends the program with a message and one of the documented exit codes. Only this module writes to a terminal. It
escapes control characters, so that a name stored in a database cannot send commands to the terminal.
"""

from __future__ import annotations

import sys
from typing import Any, NoReturn

import click

from pynori.runtime.reporting.log import one_line

AS_JSON = click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")


def print_json(**facts: Any) -> None:
    """Print the JSON document that `--json` asks for. Its field `v` is the version of its format."""
    import msgspec

    show(msgspec.json.encode({"v": 1, **facts}).decode())


def show(*lines: str) -> None:
    """Write lines to stdout."""
    for line in lines:
        click.echo(one_line(line))


def show_csv(text: str) -> None:
    """Write CSV to stdout: as it is into a file or a pipe, and row by row to a terminal."""
    if sys.stdout.isatty():
        show(*text.removesuffix("\r\n").split("\r\n"))
    else:
        click.echo(text.encode(), nl=False)


def show_cells(*cells: str) -> None:
    """Write one line to stdout, with tabs between the cells and none within them."""
    click.echo("\t".join(map(one_line, cells)))


def show_bytes(data: bytes) -> None:
    """Write bytes to stdout: as they are into a file or a pipe, and as lines of text to a terminal."""
    if sys.stdout.isatty():
        show(*data.decode("utf-8", "backslashreplace").removesuffix("\n").split("\n"))
    else:
        click.echo(data, nl=False)


def say(text: str) -> None:
    """Write a text to stderr; it may have several lines."""
    for line in text.split("\n"):
        print(one_line(line), file=sys.stderr, flush=True)


def end(code: int, message: str) -> NoReturn:
    """Say why, and exit with `code`, one of exit_codes."""
    say(f"pynori: {message}")
    sys.exit(code)
