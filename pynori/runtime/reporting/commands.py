"""Writes the commands that messages advise, so that a person can paste them into a POSIX shell.

A command that contains any value must come from here. `tests/test_printed_commands.py` enforces that.
"""

from __future__ import annotations

import shlex

from pynori.runtime.sharding.shard_names import split_name


def format_command(subcommand: str, *arguments: object, **options: object) -> str:
    """Return a command line of `pynori` in which a shell changes nothing.

    subcommand: its fixed words, such as "cluster drain". options: as `format_options` takes them.
    """
    words = [str(argument) for argument in arguments]
    quoted = [shlex.quote(word) for word in words]
    flags = format_options(**options)
    looks_like_option = any(word.startswith("-") for word in words)
    rest = [flags, "--", *quoted] if looks_like_option else [*quoted, flags]
    return " ".join(filter(None, ["pynori", subcommand, *rest]))


def format_group_command(subcommand: str, group_name: str, *arguments: object) -> str:
    """Return a subcommand of `pynori database` for a database, or for a shard, which it names with `--shard`."""
    database, number = split_name(group_name)
    return format_command(f"database {subcommand}", database, *arguments, shard=number)


def format_options(**options: object) -> str:
    """Return options for a command line. An underscore becomes a hyphen, True is a switch, and None is left out."""
    words = []
    for name, value in options.items():
        if value is None:
            continue
        words.append("--" + name.replace("_", "-"))
        if value is not True:
            words.append(shlex.quote(str(value)))
    return " ".join(words)
