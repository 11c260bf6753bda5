"""A dry run of an automatic map-reduce index, which shows its groups and what each document contributes to them.

This is the counterpart of `trial.py` for automatic indexes. It works on a temporary index in memory, and stores
nothing. A *row* is the contribution of one document to one group: a count and the values to be summed.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from typing import TYPE_CHECKING, Any

from pynori_core.index import IndexStore
from pynori_core.reduce import ReduceStore

from pynori.errors import InvalidArgument
from pynori.indexes.auto import AutoIndexDefinition
from pynori.indexes.auto_reduce_feeder import AutoReduceFeeder
from pynori.indexes.feeding import FeedResult, collections_to_read, documents_of, each_document
from pynori.indexes.trial import GROUP_ROWS_SHOWN_MAX, SHOWN_MAX

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot, StoredDocument

    from pynori.documents.database import Database


def auto_tree(definition: AutoIndexDefinition, database: Database, documents_max: int, id: str = "") -> dict[str, Any]:
    """Return the groups of the first `documents_max` documents of each collection, with their rows and results.

    If `id` is given, return only the groups to which that document contributes. The result has the same form as that of
    `trial.try_definition`. Blocks. Raises: InvalidArgument, CompilationError.
    """
    feeder = AutoReduceFeeder(definition)
    rows: dict[bytes, list[tuple[str, bytes]]] = {}  # (document, row) by key
    document_count = 0
    is_complete = True
    with closing(database.snapshot()) as snapshot, closing(IndexStore.create(None)) as store, store.write() as writer:
        groups = ReduceStore(writer)
        collections = collections_to_read(feeder, snapshot)
        requested = [match for name in collections if id for match in documents_of(snapshot, name, [id], FeedResult(0))]
        if id and not requested:
            raise InvalidArgument(f"there is no document '{id[:200]}' in {', '.join(collections)[:200]}")
        for document in requested:
            document_count += 1
            rows = {key: [(document.id, row)] for key, row in _rows(feeder, groups, snapshot, document)[:SHOWN_MAX]}
        for collection in collections:
            read = FeedResult(0)
            for document in each_document(snapshot, collection, 0, documents_max, read):
                is_already_mapped = bool(requested) and document.etag == requested[0].etag
                if not is_already_mapped:
                    document_count += 1
                    for key, row in _rows(feeder, groups, snapshot, document):
                        if key in rows or (not requested and len(rows) < SHOWN_MAX):
                            rows.setdefault(key, []).append((document.id, row))
            is_complete &= not read.more
        errors = [
            {"Document": failed_id, "Action": step, "Error": text}
            for failed_id, step, text in feeder.paths.take_errors()
        ]
        shown = list(_reduce_groups(feeder, groups, rows, errors))
    return {
        "Documents": document_count,
        "IsComplete": is_complete,
        "Entries": [],
        "Groups": shown,
        "Errors": errors[:SHOWN_MAX],
    }


def _rows(
    feeder: AutoReduceFeeder, groups: ReduceStore, snapshot: DocumentSnapshot, document: StoredDocument
) -> list[tuple[bytes, bytes]]:
    """Return the (key, row) pairs of one document.

    The document is fed into the empty store and reduced alone, so each group's result is the document's own row. It is
    then removed again.
    """
    groups.feed(snapshot, document.collection, document.etag - 1, feeder.paths, documents_max=1)
    keyed_rows = [(group.key, group.result) for group in groups.reduce(feeder.paths.reduce) if group.result is not None]
    groups.delete(document.id)
    return keyed_rows


def _reduce_groups(
    feeder: AutoReduceFeeder, groups: ReduceStore, rows: dict[bytes, list[tuple[str, bytes]]],
    errors: list[dict[str, str]],
) -> Iterator[dict[str, Any]]:  # fmt: skip
    """Reduce the collected rows, and yield each group for display. Failures are appended to `errors`."""
    for number, (key, row) in enumerate((key, row) for key, group_rows in rows.items() for _, row in group_rows):
        groups.put(str(number), [(key, row)])
    for group in groups.reduce(feeder.paths.reduce):
        if group.result is None:
            continue
        name = group.key.decode(errors="replace")
        contributions = rows[group.key]
        try:
            result = feeder.document(group.key, group.result)
        except ValueError as error:  # a number in it is beyond a double
            errors.append({"Document": "", "Action": "Reduce", "Error": f"{name[:100]}: {error}"})
            continue
        shown_rows = [
            {"Document": id, "Fields": feeder.document(group.key, row)}
            for id, row in contributions[:GROUP_ROWS_SHOWN_MAX]
        ]
        yield {"Key": name, "Results": [result], "RowsCount": len(contributions), "Rows": shown_rows}
