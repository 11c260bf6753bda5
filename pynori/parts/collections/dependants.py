"""Refuses a rename or a drop that would silently break an index, a subscription or a task.

None of them can follow a rename by itself, because its script or query names the collection. A drop leaves the name,
so those that only read it go on, and see the deletions. One that writes the collection would never repair it.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from enum import Enum, auto
from typing import Any, Final, NamedTuple

from pynori.documents.collection_names import stems_prefix
from pynori.documents.collection_operations import Order
from pynori.documents.unique_rules import Path
from pynori.errors import InvalidArgument
from pynori.indexes.auto import AutoIndexDefinition
from pynori.indexes.definition import IndexDefinition
from pynori.indexes.index import Index
from pynori.rql.parser import parse
from pynori.rql.tested_paths import split_note
from pynori.text.filters import lower

ALL_DOCUMENTS: Final = "@all_docs"  # in place of a collection
_LOAD: Final = re.compile(r"\bload(Path|Document)?\b", re.IGNORECASE)


class Language(Enum):
    """That of a definition."""

    RQL = auto()
    SCRIPT = auto()  # C#, JavaScript, or anything else that is not parsed
    SCHEMA = auto()


class Dependant(NamedTuple):
    """Something whose definition names collections."""

    title: str
    reads: Sequence[str] = ()
    writes: Sequence[str] = ()
    source: str = ""  # the part of the definition that names fields
    language: Language = Language.SCRIPT
    tested_paths: Sequence[Path] = ()  # the fields that the workers of a subscription test

    @property
    def may_meet_any(self) -> bool:
        """Whether it may see the documents of any collection, as it does if it loads them by their ids."""
        may_load = self.language is not Language.SCHEMA and _LOAD.search(self.source) is not None
        return may_load or ALL_DOCUMENTS in map(lower, (*self.reads, *self.writes))

    def may_choose(self, collection: str) -> bool:
        """Return whether it could choose a collection by a string which it has, such as a constant."""
        has_string = any(f"{quote}{lower(collection)}{quote}" in lower(self.source) for quote in "\"'`")
        return has_string and self.may_meet_any


def subscription_dependants(entries: Iterable[Mapping[str, Any]]) -> Iterator[Dependant]:
    for entry in entries:
        title = f"the subscription '{entry['SubscriptionName']}'"
        query, paths = split_note(entry["Query"])
        yield Dependant(title, [parse(query).source.name], source=query, language=Language.RQL, tested_paths=paths)


def is_caused_by(index: Index, collection: str) -> bool:
    """Return whether the queries or searches of a collection have created an index."""
    if isinstance(index.definition, AutoIndexDefinition):
        return lower(index.definition.collection) == lower(collection)
    return index.definition.name.startswith(stems_prefix(lower(collection)))


def refuse_dependants(order: Order, indexes: Iterable[Index], others: Iterable[Dependant]) -> None:
    """Raise InvalidArgument, which lists all that stands in the way of an order."""
    reasons = []
    for dependant in (*list_index_dependants(indexes, order.collection), *others):
        written = set(map(lower, dependant.writes))
        reasons += [f"{dependant.title} writes '{name}'" for name in order.names if lower(name) in written]
        if order.new_name is not None and lower(order.collection) in map(lower, dependant.reads):
            reasons.append(f"{dependant.title} reads '{order.collection}'")
        elif order.new_name is not None and dependant.may_choose(order.collection):
            reasons.append(f"{dependant.title} may read '{order.collection}', since it has that name as a string")
    if reasons:
        listed = ", and ".join(dict.fromkeys(reasons))
        raise InvalidArgument(f"{order.title} is refused, because {listed}. Change or delete each of them first.")


def list_index_dependants(indexes: Iterable[Index], collection: str) -> Iterator[Dependant]:
    """Yield the static indexes, except those that the searches of a collection have created."""
    for index in indexes:
        definition = index.definition
        if not isinstance(definition, IndexDefinition) or is_caused_by(index, collection):
            continue
        loaded = () if index.feeder is None else index.feeder.loaded_collections
        mapped = [ALL_DOCUMENTS] if index.collections is None else index.collections
        reads = [name for name in (*mapped, *loaded) if name]
        writes = [] if definition.output_collection is None else [definition.output_collection]
        if writes and definition.output_pattern is not None:
            writes.append(definition.output_pattern_collection or f"{writes[0]}/References")
        source = "\n".join((*definition.maps, *definition.additional_sources.values()))
        yield Dependant(f"the index '{definition.name}'", reads, writes, source)
