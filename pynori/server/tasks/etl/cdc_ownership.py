"""Computes the fields of a CDC sink's definition that say which documents are its own. `cdc/FORMAT.md` lists them."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

import msgspec

from pynori.cdc.definition import Replacement, Sink, parse_sink
from pynori.errors import InvalidArgument
from pynori.etl.definitions import Definition
from pynori.text.filters import lower


def marks_of(task: Definition | None) -> dict[str, str]:
    """Return the marks of a stored sink, by collection in lower case."""
    return {lower(table.collection_name): table.mark for table in _stored_sink(task).tables}


def replacement_of(
    task: Definition, earlier: Definition | None, generation: int, *, replaces_all: bool, replaces_new: bool
) -> Any:
    """Return the `Replaces` of a definition that is going to run in a generation.

    replaces_all: the user has asked for it. replaces_new: it goes without asking for collections that are added.
    """
    before = _stored_sink(earlier).replaces
    collections = set(before.collections if before.generation == generation else ())
    if replaces_all:
        collections.update(marks_of(task))
    elif replaces_new:
        collections.update(marks_of(task).keys() - marks_of(earlier).keys())
    return msgspec.to_builtins(Replacement(tuple(sorted(collections)), generation, before.count + replaces_all))


def _stored_sink(task: Definition | None) -> Sink:
    with suppress(InvalidArgument):  # An invalid task came with a database record, and has never run.
        return parse_sink(task or {})
    return Sink()
