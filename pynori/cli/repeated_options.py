"""Refuses an option that takes one value and is given twice, of which click would silently keep the last."""

from __future__ import annotations

from collections import Counter

import click


def subcommands_of(command: click.Command) -> click.Group | None:
    """Return the group that has a command's subcommands. A command that also runs by itself keeps one in `group`."""
    return command if isinstance(command, click.Group) else getattr(command, "group", None)


def refuse_repeated_options(command: click.Command, words: list[str], parent: click.Context) -> None:
    """Raise UsageError if the words after a command's name repeat such an option of it, or of its subcommand."""
    while words and (group := subcommands_of(command)) and (subcommand := group.get_command(parent, words[0])):
        command = subcommand
        words = words[1:]
    context = click.Context(command, parent, resilient_parsing=True)  # Other mistakes are reported later.
    _, _, given = command.make_parser(context).parse_args(list(words))
    for option, count in Counter(given).items():
        if count > 1 and isinstance(option, click.Option) and not (option.multiple or option.is_flag):
            raise click.UsageError(f"{option.opts[0]} takes one value, but was given {count} times")
