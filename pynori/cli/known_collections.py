"""Keeps a misspelt collection from becoming a task, a subscription or a rule that never applies to anything."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from contextlib import closing
from difflib import get_close_matches

import click

from pynori import Database
from pynori.cli import exit_codes
from pynori.cli.terminal import end
from pynori.client.backend import ServerBackend
from pynori.client.http import database_path
from pynori.client.node import Call
from pynori.text.filters import lower

ALLOW_EMPTY = click.option("--allow-empty", is_flag=True, help="Accept a collection that has no documents yet.")


def collection_names(opened: Database) -> list[str]:
    """Return the names of all collections, including the empty ones, which `Database.collections` leaves out."""
    backend = opened.backend
    if isinstance(backend, ServerBackend):
        call = Call("GET", database_path(backend.name, "/collections/stats", {"includeEmpty": "true"}))
        return list(backend.router.send(call)[0].json()["Collections"])
    with closing(backend.snapshot()) as snapshot:
        return [name for name, *_ in snapshot.collections()]


def require_collections(wanted: Iterable[str], known: Collection[str]) -> None:
    """End the program unless each wanted collection is among the known ones, in any case."""
    for name in wanted:
        if lower(name) not in map(lower, known):
            advice = "".join(f" Did you mean '{similar}'?" for similar in get_close_matches(name, known, 1))
            end(exit_codes.NOT_FOUND, f"there is no collection '{name}'.{advice} To wait for it, add --allow-empty.")
