"""Writes the documents whose rows were refused because a unique value was taken.

The row that frees the value may come in a later commit. So `Writer` *postpones* the document and goes on. Once the
stream has caught up, the postponed documents are read from the source again, and `Handovers` orders their writes.
"""

from __future__ import annotations

from collections.abc import Sequence

from pynori_core.documents import key_of

from pynori import limits
from pynori.cdc.loading import ROW_GONE, Loader
from pynori.cdc.mapping import Change, Key, MappedTable, RowFailed, document_id
from pynori.cdc.writer import REFUSALS, Writer
from pynori.documents.handovers import Handovers
from pynori.errors import DuplicateValue

# The rows that are read may be ahead of the stream, and need a value that a change yet to come will free.
_ATTEMPTS_MAX = 2

_Document = tuple[str, Key]  # its collection and its key


def write_postponed(writer: Writer, loader: Loader, roots: Sequence[MappedTable]) -> None:
    """Try to write the postponed documents, and list those as failed that have had their last attempt."""
    for failure in writer.failures.values():
        if failure.owner_id and failure.key is not None:  # It may be the other half of a swap.
            writer.postponed.setdefault((failure.collection, failure.key), _ATTEMPTS_MAX)
    writer.commit()
    rows = _read_postponed(writer, loader, roots)
    # The size of the rows does not tell that of their documents, so they are never tried all at once.
    handovers = Handovers({key_of(document_id(*document)): document for document in rows}, fits_at_once=False)
    for documents in handovers:
        try:
            writer.write_together([change for document in documents for change in rows[document]])
        except (RowFailed, *REFUSALS) as error:
            if not handovers.will_retry(error.document_id if isinstance(error, DuplicateValue) else ""):
                _count_attempt(writer, documents[0], rows[documents[0]][0], error)
        else:
            for document in documents:
                del writer.postponed[document]
                writer.failures.pop(document_id(*document), None)
    writer.commit()
    writer.check_failures()


def _read_postponed(writer: Writer, loader: Loader, roots: Sequence[MappedTable]) -> dict[_Document, list[Change]]:
    """Return the rows of as many postponed documents as may be in memory together."""
    rows: dict[_Document, list[Change]] = {}
    size_bytes = 0
    for root in roots:
        keys = [key for collection, key in writer.postponed if collection == root.collection]
        for start in range(0, len(keys), limits.CDC_REFRESH_DOCUMENTS_MAX):
            if size_bytes > limits.HANDOVER_SIZE_BYTES_MAX:
                return rows
            writer.keep_alive()
            page = keys[start : start + limits.CDC_REFRESH_DOCUMENTS_MAX]
            for key, changes in loader.read_documents(root, page).items():
                if reason := _why_unwritable(root, changes):
                    if not writer.has_too_many_failures:
                        del writer.postponed[root.collection, key]
                        writer.fail(Change(root, {}, (key,)), RowFailed(reason))
                    continue
                rows[root.collection, key] = changes
                size_bytes += sum(len(value or "") for change in changes for value in change.values.values())
    return rows


def _why_unwritable(root: MappedTable, changes: list[Change]) -> str:
    """Return why the changes that were read for a postponed document cannot replace its refused row, or ""."""
    if not changes:
        return "its unique value was taken, and it cannot be read again by its key"
    if changes[0].is_delete and root.definition.on_delete.ignore_deletes:
        return ROW_GONE
    return ""


def _count_attempt(writer: Writer, document: _Document, root_row: Change, error: Exception) -> None:
    """Note that a document was refused. After its last attempt it fails, unless the task has to stop anyway."""
    writer.postponed[document] += 1
    if writer.postponed[document] >= _ATTEMPTS_MAX and not writer.has_too_many_failures:
        del writer.postponed[document]
        writer.fail(root_row, error)
