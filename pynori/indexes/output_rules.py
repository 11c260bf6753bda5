"""Checks that a new map-reduce index may write its results to the output collection that it names.

The index must not read that collection, directly or through the outputs of other indexes, because its results would
then feed back into it in a cycle (a *circle*). The collection must also not hold documents that no index has written.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import closing
from typing import TYPE_CHECKING

import msgspec

from pynori.errors import IndexInvalid
from pynori.indexes.definition import IndexDefinition
from pynori.indexes.feeding import Feeder
from pynori.indexes.index import Index
from pynori.indexes.output import is_result_id
from pynori.letters import to_lower
from pynori.text.filters import lower

if TYPE_CHECKING:
    from pynori.documents.database import Database

LOOKED_AT_MAX = 1_024  # How many documents of the output collection are inspected.


def check_output(
    database: Database,
    definition: IndexDefinition,
    feeder: Feeder,
    indexes: Mapping[str, Index],
    earlier: list[tuple[IndexDefinition, Feeder]],
) -> None:
    """Raise IndexInvalid for results that the index would read itself, or that would mix with other documents.

    indexes: the existing ones, by lower-case name. earlier: the definitions with an output that come before it in the
    same request.
    """
    check_no_circle(definition, feeder, indexes, earlier)
    collection = definition.output_collection or ""
    if to_lower(collection) not in _outputs(indexes, earlier).values():
        _check_no_others(database, collection)


def check_no_circle(
    definition: IndexDefinition,
    feeder: Feeder,
    indexes: Mapping[str, Index],
    earlier: list[tuple[IndexDefinition, Feeder]],
) -> None:
    """Raise IndexInvalid for results that the index would read itself. The arguments are those of `check_output`."""
    reads = {key: _reads(index.feeder) for key, index in indexes.items() if index.feeder is not None}
    reads.update((to_lower(other.name), _reads(its_feeder)) for other, its_feeder in earlier)
    reads[to_lower(definition.name)] = _reads(feeder)
    outputs = _outputs(indexes, earlier)
    _check_unread(definition, definition.output_collection or "", reads, outputs)
    if definition.output_pattern is not None and definition.output_pattern_collection:
        _check_unread(definition, definition.output_pattern_collection, reads, outputs)


def _outputs(indexes: Mapping[str, Index], earlier: list[tuple[IndexDefinition, Feeder]]) -> dict[str, str]:
    """The collection that each index writes, in lower case."""
    outputs = {
        key: to_lower(index.definition.output_collection)
        for key, index in indexes.items()
        if isinstance(index.definition, IndexDefinition) and index.definition.output_collection is not None
    }
    outputs.update((to_lower(other.name), to_lower(other.output_collection or "")) for other, _ in earlier)
    return outputs


def _reads(feeder: Feeder) -> frozenset[str] | None:
    """The collections that a feeder reads or loads from, in lower case; None: any."""
    if feeder.collections is None or None in feeder.loaded_collections:
        return None
    loaded = {name for name in feeder.loaded_collections if name is not None}
    return frozenset({lower(name) for name in feeder.collections} | loaded)


def _check_no_others(database: Database, collection: str) -> None:
    """Refuse a collection that holds documents which no index has made."""
    with closing(database.stream(collection=collection, page_size=LOOKED_AT_MAX)) as documents:
        for json in documents:
            id = msgspec.json.decode(json)["@metadata"]["@id"]
            if not is_result_id(id, collection):
                raise IndexInvalid(
                    f"index results cannot be written to the collection '{collection}': it has documents that no "
                    f"index created, such as '{id}'"
                )


def _check_unread(
    definition: IndexDefinition, target: str, reads: Mapping[str, Iterable[str] | None], outputs: Mapping[str, str]
) -> None:
    """Refuse a definition whose documents in the collection `target` the index would read itself.

    reads: the collections that each index reads and loads, in lower case; None: all. The definition's own are among
    them. outputs: the collection that each index writes, in lower case.
    """
    start = to_lower(target)
    reached, waiting = {start}, [start]
    while waiting:
        collection = waiting.pop()
        for name, read_collections in reads.items():
            if read_collections is not None and collection not in read_collections:
                continue
            if name == to_lower(definition.name):
                raise IndexInvalid(
                    f"Index '{definition.name}' is defined to output the Reduce results to documents in Collection "
                    f"'{target}', which it reads itself, directly or through other indexes"
                )
            written = outputs.get(name)
            if written is not None and written not in reached:
                reached.add(written)
                waiting.append(written)
