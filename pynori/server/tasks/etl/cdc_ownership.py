"""Computes the fields of a CDC sink's definition that say which documents are its own. `cdc/FORMAT.md` lists them.

A sink puts a *mark* into each document that it writes. The mark is chosen when the sink is given a collection, from the
source's address and table, so a sink that is created again for them gets the same one. It then stays, even if the
source moves or the table is renamed.
"""

from __future__ import annotations

import hashlib
from collections.abc import Container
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


def choose_marks(
    task: Definition, earlier: Definition | None, location: tuple[str, ...], taken: Container[tuple[str, str]]
) -> dict[str, str]:
    """Return the `Marks` of a definition. taken: the collections and marks of the database's sinks."""
    source = hashlib.blake2b(msgspec.json.encode(location), digest_size=8).hexdigest()
    earlier_marks = marks_of(earlier)
    marks = {}
    for table in parse_sink(task).tables:
        collection = lower(table.collection_name)
        mark = f"{'.'.join(table.source)}@{source}"
        while (collection, mark) in taken:  # That sink may have moved to another source since.
            mark += "+"
        marks[collection] = earlier_marks.get(collection, mark)
    return marks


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
