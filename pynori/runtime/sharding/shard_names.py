"""The names of the groups of a sharded database, such as `shop$4`, and how messages refer to them.

A shell reads `shop$4` as `shop`, so a message must not show that name where somebody might copy it into a command.
"""

from __future__ import annotations

from typing import Final

SEPARATOR: Final = "$"


def split_name(name: str) -> tuple[str, int | None]:
    """Return the database and the number of the shard that a group's name stands for, or None for the number."""
    database, _, number = name.partition(SEPARATOR)
    return (database, int(number)) if number.isascii() and number.isdecimal() else (name, None)


def describe_group(name: str, noun: str = "") -> str:
    """Return "shard 4 of shop" for a shard, and the name itself for a database. `noun` precedes that name."""
    database, number = split_name(name)
    described = f"{noun} {database}" if noun else database
    return described if number is None else f"shard {number} of {described}"
