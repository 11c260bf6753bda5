"""Runs a find (`finds.py`) in the engine, on a snapshot and with the value indexes that this has."""

from __future__ import annotations

from pynori_core.base import EngineError
from pynori_core.documents import DocumentSnapshot
from pynori_core.encoding import Document
from pynori_core.values import Find

from pynori.errors import InvalidQuery
from pynori.runtime.scheduling import jobs


def parse_plan(text: str | bytes) -> Document:
    """Return the plan of a find as the engine reads it. Raises InvalidQuery."""
    try:
        return Document.from_json(text)
    except (EngineError, TypeError, UnicodeError) as error:
        raise InvalidQuery(f"the plan of a find must be a JSON object: {error}") from None


def begin_find(snapshot: DocumentSnapshot, collection_key: bytes, plan: Document) -> Find:
    """Choose the indexes of a find. Raises InvalidQuery."""
    try:
        return Find(snapshot, collection_key, plan)
    except ValueError:
        raise InvalidQuery("the plan of a find is malformed") from None


def finish_find(find: Find) -> Find:
    """Run a find to its end, unless the job of this thread is cancelled or out of time."""
    while find.step():
        jobs.check()
    return find
