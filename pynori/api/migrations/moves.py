"""Keeps a document that a migration moves to another collection from getting its key given out again there."""

from __future__ import annotations

from collections.abc import Iterable

from pynori.api.backend import Backend
from pynori.api.keys import key_of
from pynori.api.migrations.workspace import Move
from pynori.documents.numbers import id_prefix


def pass_numbers_on(backend: Backend, moves: Iterable[Move]) -> None:
    """Have each collection that takes over keys skip the numbers of their source, also those of deleted documents."""
    prefixes: dict[tuple[str, str], None] = {}
    for move in moves:
        old_prefix = id_prefix(move.collection)
        new_prefix = id_prefix(move.new_collection)
        if move.id == move.new_id or key_of(old_prefix, move.id) == key_of(new_prefix, move.new_id):
            prefixes[old_prefix, new_prefix] = None
    for old_prefix, new_prefix in prefixes:
        backend.pass_numbers_on(old_prefix, new_prefix)
