"""Describes the source of a query without running it, by the code that chooses that source for a run.

It creates no index, and does not count as a run of the query's shape.
"""

from __future__ import annotations

import struct
from contextlib import closing
from typing import TYPE_CHECKING, Final

from pynori_core.values import stored_indexes

from pynori.documents.find_runs import begin_find
from pynori.documents.query_sources import QuerySource
from pynori.documents.value_indexes import StoredIndex
from pynori.errors import with_our_errors
from pynori.queries.match.finds import collection_key_of, find_plan_of
from pynori.queries.pipeline.planned import PlannedQuery, plan_without_index
from pynori.queries.plan.planner import Access
from pynori.runtime.scheduling import gil

if TYPE_CHECKING:
    from pynori.documents.database import Database
    from pynori.queries.pipeline.cache import Pipelines
    from pynori.queries.request import QueryRequest

# These describe a stored `Column` (`documents/VALUES.md`).
_COLUMN_HEAD: Final = struct.Struct("<I?xxxxH")  # its size, whether it descends, and the size of its default
_NAME_SIZE: Final = struct.Struct("<I")
_FURTHER_PATH: Final = b"\xff"


async def describe_source(pipelines: Pipelines, request: QueryRequest) -> QuerySource:
    """Return where a query would get its candidates now. Raises InvalidQuery and IndexDoesNotExist."""
    planned = await plan_without_index(pipelines, request)
    access = planned.plan.access
    if access is Access.FIND:
        return await gil.run(True, lambda: _source_of_find(pipelines.database, planned))
    if access in (Access.IDS, Access.PREFIX):
        return QuerySource("ids")
    if planned.source is None or planned.source.would_scan:
        return QuerySource("scan")
    needed = planned.plan.requirements
    index = pipelines.indexes.find(planned.plan.index_name) if needed is None else pipelines.indexes.covering(needed)
    return QuerySource("RQL index", () if index is None else (index.name,))


@with_our_errors
def _source_of_find(database: Database, planned: PlannedQuery) -> QuerySource:
    collection_key = collection_key_of(planned.plan)
    find_plan = find_plan_of(planned.plan.query, planned.values.parameters)
    with closing(database.snapshot()) as snapshot:
        find = begin_find(snapshot, collection_key, find_plan)
        numbers = dict.fromkeys(find.index_numbers())
        stored = {index.number: index for index in map(StoredIndex._make, stored_indexes(snapshot, collection_key))}
        document_count, _, _ = snapshot.collection_counts(collection_key) or (0, 0, 0)
    indexes = tuple(_title_of(stored[number].columns) for number in numbers)
    wanted_index = _title_of(find.wanted_columns) if find.wanted_columns else None
    return QuerySource("value index" if indexes else "scan", indexes, wanted_index, is_empty=not document_count)


def _title_of(columns: bytes) -> str:
    """Return the fields of some stored columns, each as `indexes=` names it."""
    titles = []
    while columns:
        size, is_descending, default_size = _COLUMN_HEAD.unpack_from(columns)
        names = _path_in(columns[_COLUMN_HEAD.size + default_size : size])
        titles.append(("-" if is_descending else "") + ".".join(names))
        columns = columns[size:]
    return ", ".join(titles)


def _path_in(encoded: bytes) -> list[str]:
    """Return the names of a column's first path."""
    names = []
    while encoded:
        end = _NAME_SIZE.size + _NAME_SIZE.unpack_from(encoded)[0]
        name = encoded[_NAME_SIZE.size : end]
        if name == _FURTHER_PATH:
            break
        names.append(name.decode(errors="replace"))
        encoded = encoded[end:]
    return names
