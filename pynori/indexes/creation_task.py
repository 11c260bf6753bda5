"""Writes a static index as a C# class for RavenDB's .NET client, whose `Execute` deploys the same definition."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final

from pynori.indexes.definition import ARCHIVED, IndexDefinition

_HEAD: Final = """using System.Collections.Generic;
using Raven.Client.Documents.Indexes;
using Raven.Client.Documents.Indexes.Spatial;
using Raven.Client.Documents.Indexes.Vector;

"""
# For properties of a definition's JSON, the C# enumeration or class to which their values belong.
_ENUMERATIONS: Final = {
    "Storage": "FieldStorage", "Indexing": "FieldIndexing", "TermVector": "FieldTermVector", "Type": "SpatialFieldType",
    "Strategy": "SpatialSearchStrategy", "Units": "SpatialUnits", "SourceEmbeddingType": "VectorEmbeddingType",
    "DestinationEmbeddingType": "VectorEmbeddingType", ARCHIVED: f"Raven.Client.Documents.DataArchival.{ARCHIVED}",
}  # fmt: skip
_CLASSES: Final = {"Spatial": "SpatialOptions", "Vector": "VectorOptions"}
_SINGLE: Final = (
    "Reduce", "OutputReduceToCollection", "PatternForOutputReduceToCollectionReferences",
    "PatternReferencesCollectionName", ARCHIVED,
)  # fmt: skip


def creation_task(definition: IndexDefinition) -> str:
    """Return the C# source of a class that deploys the definition."""
    given = definition.to_json()
    fields = [f"[{_text(name)}] = {_object('IndexFieldOptions', each)}" for name, each in given["Fields"].items()]
    assemblies = [each["AssemblyName"] for each in given["AdditionalAssemblies"] if each.get("AssemblyName")]
    parts = [
        *_listed("Maps =", [_text(each) for each in definition.maps]),
        *(_property(name, given[name]) for name in _SINGLE if given.get(name) is not None),
        *_listed("Fields =", fields),
        *_listed("Configuration =", _entries(definition.configuration)),
        *_listed("AdditionalSources =", _entries(definition.additional_sources)),
        *_listed("AdditionalAssemblies =", [f"AdditionalAssembly.FromRuntime({_text(each)})" for each in assemblies]),
    ]
    class_ = "Index_" + re.sub(r"\W", "_", definition.name)
    body = ",\n".join(" " * 12 + each for each in parts)
    return f"""{_HEAD}public class {class_} : AbstractIndexCreationTask
{{
    public override string IndexName => {_text(definition.name)};

    public override IndexDefinition CreateIndexDefinition()
    {{
        return new IndexDefinition
        {{
{body}
        }};
    }}
}}
"""


def _text(text: str) -> str:
    return '@"' + text.replace('"', '""') + '"'


def _entries(texts: Mapping[str, str]) -> list[str]:
    return [f"[{_text(name)}] = {_text(text)}" for name, text in texts.items()]


def _listed(head: str, items: list[str]) -> list[str]:
    """Return a C# collection initializer with one item on each line, or nothing if there are no items."""
    margin = "\n" + " " * 12
    return [f"{head}{margin}{{{','.join(f'{margin}    {each}' for each in items)}{margin}}}"] if items else []


def _object(class_: str, given: Mapping[str, Any]) -> str:
    properties = (_property(name, value) for name, value in given.items() if value is not None)
    return f"new {class_} {{ {', '.join(properties)} }}"


def _property(name: str, value: Any) -> str:
    if name in _CLASSES:
        return f"{name} = {_object(_CLASSES[name], value)}"
    if name in _ENUMERATIONS:
        return f"{name} = {_ENUMERATIONS[name]}.{value}"
    return f"{name} = {_text(value) if isinstance(value, str) else str(value).lower()}"
