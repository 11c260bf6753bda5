"""Checks the results of `Collection.migrate` against the collection's class."""

from __future__ import annotations

from typing import Any

from pynori.api.document import Document, members_of
from pynori.api.documents import Documents
from pynori.api.records import ReceivedDocument, Stored
from pynori.errors import DocumentDoesNotFit
from pynori.runtime.reporting.callers import warn_caller


def check_results(documents: Documents[Any], versions: list[tuple[Stored, ReceivedDocument]]) -> None:
    """Raise DocumentDoesNotFit for a result of the migration that is evidently a mistake.

    In general a result need not fit the class, since a later migration may complete it. There are two exceptions. One
    is a document that did fit before. The other lacks a required field that the function has added to another document,
    which became valid by that.
    """
    foreign = ((before, after) for before, after in versions if documents.model.is_foreign(before))
    if any(Document.of(before) != Document.of(after) for before, after in foreign):
        warn_caller(
            f"the migration also changes the documents of other classes in '{documents.name}'. "
            'To leave those alone, test document.get("@class") in its function.'
        )
    misfits = {after.id: error for _, after in versions if (error := _misfit(documents, after)) is not None}
    if not misfits:
        return
    added = {
        name
        for before, after in versions
        if after.id not in misfits and _misfit(documents, before) is not None
        for name in members_of(after.json).keys() - members_of(before.json).keys()
    }
    required = {field.name for shape in documents.model.shapes for field in shape.fields if field.default is None}
    for before, after in versions:
        if after.id not in misfits:
            continue
        forgotten_fields = (added & required) - members_of(after.json).keys()
        if forgotten_fields or _misfit(documents, before) is None:
            misfits[after.id].add_note(
                f"The migration of document '{after.id}' is not valid afterwards. Call migrate() again to resume. To "
                f"allow any result, call it on db.collection({documents.name!r})."
            )
            raise misfits[after.id]


def _misfit(documents: Documents[Any], stored: Stored) -> DocumentDoesNotFit | None:
    """Return the error with which the class refuses a document, or None if it fits."""
    try:
        documents.model.read(stored)
    except DocumentDoesNotFit as error:
        return error
    return None
