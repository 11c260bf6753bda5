"""Chooses and creates the feeder for an index definition. `feeding.py` explains what a feeder is.

This module also extracts the *content* of a definition: the parts that determine the entries. Two definitions with the
same content can use the same index files.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import msgspec
from pynori_core.base import xxh3_64_of

from pynori.errors import InvalidArgument
from pynori.indexes.auto import AutoIndexDefinition
from pynori.indexes.auto_feeder import AutoMapFeeder
from pynori.indexes.auto_reduce_feeder import AutoReduceFeeder
from pynori.indexes.definition import ARCHIVED, ARCHIVED_RULES, IndexDefinition
from pynori.indexes.entries import analyzer_of
from pynori.indexes.extension_feeder import for_source
from pynori.indexes.feeding import Feeder
from pynori.indexes.output import OutputPermit, OutputWriter
from pynori.indexes.reference_pattern import ReferencePattern

if TYPE_CHECKING:
    from pynori.documents.database import Database
    from pynori.indexes.maps import Maps

# The properties of a definition that can change without a rebuild.
IN_PLACE = ("LockMode", "Priority", "State", "DeploymentMode", "CompoundFields")


def make_feeder(
    definition: IndexDefinition | AutoIndexDefinition, database: Database, output_permit: OutputPermit | None = None
) -> Feeder:
    """Compile a definition and return its feeder. Raises CompilationError if the definition cannot be used."""
    embedder = database.options.embedder
    if isinstance(definition, AutoIndexDefinition):
        return AutoReduceFeeder(definition) if definition.is_map_reduce else AutoMapFeeder(definition, embedder)
    # Static indexes need the compilers. Import them late, so that a program's first query does not wait for them.
    from pynori.indexes.reduce_feeder import StaticReduceFeeder
    from pynori.indexes.reducers import make_reducer
    from pynori.indexes.static_feeder import StaticMapFeeder

    for name in definition.fields:
        # Report an unknown analyzer when the definition is deployed, instead of at the first document.
        analyzer_of(name, definition.options_of(name))
    analyzer_of("*", definition.options_of("*"))  # of fields without options of their own
    runner = database.scripts
    maps = maps_for(definition, database)
    if not definition.is_map_reduce:
        return for_source(maps, StaticMapFeeder(definition, maps, embedder))
    output = make_output(definition, database, output_permit)
    reducer = make_reducer(definition, maps, runner, database.id)
    keeps_parts = database.options.buckets is not None
    return for_source(maps, StaticReduceFeeder(definition, maps, reducer, output, embedder, keeps_parts))


def make_output(
    definition: IndexDefinition | AutoIndexDefinition, database: Database, permit: OutputPermit | None
) -> OutputWriter | None:
    """Return the writer of an index's output collection, if it has one."""
    if isinstance(definition, AutoIndexDefinition) or not definition.is_map_reduce:
        return None
    if definition.output_collection is None:
        return None
    pattern = None if definition.output_pattern is None else ReferencePattern(definition.output_pattern)
    return OutputWriter(database, definition.output_collection, pattern, definition.output_pattern_collection, permit)


def maps_for(definition: IndexDefinition, database: Database) -> Maps:
    """Compile the maps of a definition as a database runs them. Raises: CompilationError."""
    from pynori.indexes.maps import make_maps
    from pynori.indexes.shard_loads import SameBucketMaps

    maps = make_maps(definition, database.scripts, database.value_of, database.id)
    buckets = database.options.buckets
    return SameBucketMaps(maps, buckets) if buckets is not None and maps.loads_documents else maps


def has_output(definition: IndexDefinition | AutoIndexDefinition) -> bool:
    return isinstance(definition, IndexDefinition) and definition.output_collection is not None


def check_new(definition: IndexDefinition) -> None:
    """Apply the checks that only new definitions must pass. Definitions that are already stored are exempt.

    Raises: InvalidArgument, CompilationError.
    """
    from pynori.indexes.reducers import check_key

    if "//" in definition.name:
        raise InvalidArgument(  # in RavenDB's words
            f"Index name '{definition.name}' is not permitted. Index name cannot contain // (double slashes)"
        )
    check_key(definition)


def content_of(definition: IndexDefinition | AutoIndexDefinition) -> dict[str, Any]:
    """Return a definition's JSON without the properties that can change without a rebuild."""
    content = {name: value for name, value in definition.to_json().items() if name not in IN_PLACE}
    if content.get(ARCHIVED) == ARCHIVED_RULES[0]:  # the entries are the same whether or not this rule is stated
        del content[ARCHIVED]
    if isinstance(definition, IndexDefinition) and definition.analyzers:
        content["Analyzers"] = dict(definition.analyzers)
    return content


def content_digest(definition: IndexDefinition | AutoIndexDefinition) -> int:
    """Return a hash of `content_of`, by which shards compare their definitions."""
    return xxh3_64_of(msgspec.json.encode(content_of(definition), order="sorted"))
