"""Keeps a misspelt collection from becoming a task, a subscription or a rule that never applies to anything."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from difflib import get_close_matches

import click

from pynori.cli import exit_codes
from pynori.cli.terminal import end
from pynori.text.filters import lower

ALLOW_EMPTY = click.option("--allow-empty", is_flag=True, help="Accept a collection that has no documents yet.")


def require_collections(wanted: Iterable[str], known: Collection[str]) -> None:
    """End the program unless each wanted collection is among the known ones, in any case."""
    for name in wanted:
        if lower(name) not in map(lower, known):
            advice = "".join(f" Did you mean '{similar}'?" for similar in get_close_matches(name, known, 1))
            end(exit_codes.NOT_FOUND, f"there is no collection '{name}'.{advice} To wait for it, add --allow-empty.")
