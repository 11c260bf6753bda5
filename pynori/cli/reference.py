"""Generates docs/cli.md from the help of each command: `python -m pynori.cli.reference > docs/cli.md`."""

from __future__ import annotations

import inspect
from collections.abc import Iterator

import click

from pynori.cli import exit_codes
from pynori.cli.main import VERBS, cli
from pynori.cli.repeated_options import subcommands_of
from pynori.cli.terminal import show
from pynori.runtime.net.address import SERVER

HEAD = """\
<!-- Generated from the help of the commands. Regenerate it with: python -m pynori.cli.reference > docs/cli.md -->

# Command line (CLI)

`pynori SUBCOMMAND --help` prints the same text as this page. Data goes to stdout, and messages go to stderr.
Subcommands that connect to a server read its URL from `--url` or `PYNORI_URL`.
"""
TLS_NAMES = ("certificate", "certificate_key", "certificate_password", "authority", "token")
COMMON_ROWS = (
    f"- `--url TEXT`: The URL of the server, or of any node of the cluster. Default: `{SERVER}`.",
    "- `--json`: Print one JSON document.",
)


def page() -> str:
    """The whole reference."""
    lines = [HEAD, "| subcommand | purpose |", "| --- | --- |"]
    lines += [f"| [`{name}`](#pynori-{name}) | {sentence} |" for name, (_, sentence) in VERBS.items()]
    lines += ["", "## Exit codes", "", "| code | meaning |", "| --- | --- |"]
    lines += [f"| {code} | {meaning} |" for code, meaning in exit_codes.MEANINGS.items()]
    commands = _children(cli)
    lines += ["", "## Common options", "", *COMMON_ROWS, "", "### TLS options", ""]
    lines += [
        _row(option) for option in commands["query"].params if isinstance(option, click.Option) and _is_tls(option)
    ]
    for name, command in commands.items():
        lines += _section(f"pynori {name}", command, "##")
    return "\n".join(lines) + "\n"


def _children(command: click.Command) -> dict[str, click.Command]:
    group = subcommands_of(command)
    if group is None:
        return {}
    context = click.Context(group)
    return {name: child for name in group.list_commands(context) if (child := group.get_command(context, name))}


def _section(path: str, command: click.Command, level: str) -> Iterator[str]:
    usage = " ".join(command.collect_usage_pieces(click.Context(command)))
    options = [option for option in command.params if isinstance(option, click.Option) and not option.hidden]
    common = [f"`{option.opts[0]}`" for option in options if _row(option) in COMMON_ROWS]
    common += ["the TLS options"] if any(map(_is_tls, options)) else []
    common_note = f" ([common options](#common-options): {', '.join(common)})" if common else ""
    first, *paragraphs = inspect.cleandoc(command.help or "").split("\n\n")
    yield from ("", f"{level} {path}", "", f"`{f'{path} {usage}'.rstrip()}`{common_note}. {_joined(first)}")
    for paragraph in paragraphs:
        is_verbatim = paragraph.startswith("\b\n")
        yield from ("", "```text", paragraph[2:], "```") if is_verbatim else ("", _joined(paragraph))
    if rows := [_row(option) for option in options if not _is_tls(option) and _row(option) not in COMMON_ROWS]:
        yield from ("", *rows)
    for name, child in _children(command).items():
        yield from _section(f"{path} {name}", child, "###")


def _joined(text: str) -> str:
    return " ".join(text.split())


def _is_tls(option: click.Option) -> bool:
    return option.name in TLS_NAMES and not option.expose_value


def _row(option: click.Option) -> str:
    """Built from the attributes, because the text of click's own help differs between its versions."""
    choices = "|".join(map(str, getattr(option.type, "choices", ())))
    value = "" if option.is_flag else f" {option.metavar or choices or _value_name(option)}"
    meaning = _joined(option.help or "")
    if option.show_default:
        meaning += f" Default: `{option.default}`."
    if option.required:
        meaning += " Required."
    return f"- `{', '.join(option.opts + option.secondary_opts)}{value}`: {meaning}".rstrip(": ")


def _value_name(option: click.Option) -> str:
    if isinstance(option.type, click.Path):
        return "PATH"
    return "NUMBER" if option.type.name.startswith(("integer", "float")) else "TEXT"


if __name__ == "__main__":
    show(*page().splitlines())
