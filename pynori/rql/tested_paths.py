"""Notes in the query of a subscription which stored fields its workers test with a field expression.

The note is a final comment, so it can change with the workers' class while the subscription keeps its position.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

import msgspec

_NOTE: Final = re.compile(r" /\* workers test (\[[^/]*\]) \*/\Z")


def note_of(paths: Iterable[tuple[str, ...]]) -> str:
    """Return the text to append to a query."""
    listed = msgspec.json.encode(sorted(set(paths))).decode().replace("/", "\\u002f")
    return f" /* workers test {listed} */"


def split_note(query: str) -> tuple[str, list[tuple[str, ...]]]:
    """Return a query without its note, and the paths in that."""
    if (note := _NOTE.search(query)) is None:
        return query, []
    try:
        return query[: note.start()], msgspec.json.decode(note[1], type=list[tuple[str, ...]])
    except msgspec.DecodeError:
        return query, []
