"""Builds the dicts of a columnar response. They equal those that its JSON would give, with all their attributes."""

from __future__ import annotations

import heapq
from collections.abc import Iterator, Sequence
from itertools import chain, compress
from typing import Any

from pynori.api.column_rows import (
    METADATA_END,
    TICKS_PER_SECOND,
    ColumnRows,
    json_cells,
    texts_of,
    time_text,
    versions_of,
)
from pynori.api.document import Document, decode, note_origin
from pynori.documents.column_batches import Batch, Column, Tag


def documents_of(rows: ColumnRows) -> list[Document]:
    """Return the results as dicts, in the order of `rows`."""
    parts = [chain.from_iterable(_with_fields(batch, rows.head.names) for batch in part.batches) for part in rows.parts]
    return list(heapq.merge(*parts, key=lambda document: (len(document.id), document.id)))


def _with_fields(batch: Batch, names: list[str]) -> list[Document]:
    documents = list(_empty_documents(batch))
    for name, column in zip(names, batch.fields, strict=True):
        having_field = compress(documents, column.tags)  # Tag.OMITTED is 0.
        for document, value in zip(having_field, _values_of(column), strict=True):
            document[name] = value
    return documents


def _values_of(column: Column) -> Sequence[Any]:
    """Return the values of the cells that are not omitted."""
    tags = set(column.tags)
    if tags == {Tag.STRING}:
        return list(map(bytes.decode, texts_of(column)))
    if tags == {Tag.INTEGER}:
        return column.numbers.cast("q").tolist()
    if min(tags) >= Tag.SPELLED:
        return column.numbers.cast("d").tolist()
    values: list[Any] = decode(b'{"cells":[%b]}' % b",".join(filter(None, json_cells(column))))["cells"]
    return values


def _empty_documents(batch: Batch) -> Iterator[Document]:
    """Yield a document for each row, with its attributes but without fields."""
    ids = list(map(bytes.decode, texts_of(batch.ids)))
    model = Document()
    json = b""
    node_tag = vector_end = ""
    is_flat = True  # Otherwise, copies of the model's metadata would share a list or a dict.
    for line, id, etag, ticks in versions_of(batch, ids):
        if line:
            json = line[:-2] + METADATA_END
            model = Document.from_json(json)
            vector_end = ""
            yield model
            continue
        if not vector_end:
            node_tag = model.change_vector.partition(":")[0]
            vector_end = model.change_vector.partition("-")[2]
            is_flat = not any(isinstance(value, list | dict) for value in model.metadata.values())
        seconds, fraction = divmod(ticks, TICKS_PER_SECOND)
        document = dict.__new__(Document)
        document.id = id
        document.change_vector = f"{node_tag}:{etag}-{vector_end}"
        document.collection = model.collection
        document.etag = 0
        document.last_modified = f"{time_text(seconds).decode()}.{fraction:07}Z"
        document.metadata = model.metadata.copy() if is_flat else Document.from_json(json).metadata
        if "@expires" in model.metadata:
            note_origin(document)
        yield document
