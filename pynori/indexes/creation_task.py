"""Writes a static index as a C# class for RavenDB's .NET client, whose `Execute` deploys the same definition."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final

from pynori.indexes.definition import ARCHIVED, IndexDefinition
from pynori.letters import to_lower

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
_SINGLE_VALUED: Final = (
    "Reduce", "OutputReduceToCollection", "PatternForOutputReduceToCollectionReferences",
    "PatternReferencesCollectionName", ARCHIVED,
)  # fmt: skip


def creation_task(definition: IndexDefinition) -> str:
    """Return the C# source of a class that deploys the definition."""
    definition_json = definition.to_json()
    fields = [
        f"[{_verbatim_string(name)}] = {_object('IndexFieldOptions', item)}"
        for name, item in definition_json["Fields"].items()
    ]
    assemblies = [item["AssemblyName"] for item in definition_json["AdditionalAssemblies"] if item.get("AssemblyName")]
    parts = [
        *_initializer("Maps =", [_verbatim_string(item) for item in definition.maps]),
        *(_property(name, definition_json[name]) for name in _SINGLE_VALUED if definition_json.get(name) is not None),
        *_initializer("Fields =", fields),
        *_initializer("Configuration =", _entries(definition.configuration)),
        *_initializer("AdditionalSources =", _entries(definition.additional_sources)),
        *_initializer(
            "AdditionalAssemblies =",
            [f"AdditionalAssembly.FromRuntime({_verbatim_string(item)})" for item in assemblies],
        ),
    ]
    class_ = "Index_" + re.sub(r"\W", "_", definition.name)
    body = ",\n".join(" " * 12 + item for item in parts)
    return f"""{_HEAD}public class {class_} : AbstractIndexCreationTask
{{
    public override string IndexName => {_verbatim_string(definition.name)};

    public override IndexDefinition CreateIndexDefinition()
    {{
        return new IndexDefinition
        {{
{body}
        }};
    }}
}}
"""


def _verbatim_string(text: str) -> str:
    """Return a string as a C# literal of the form `@"..."`, in which only quotes need escaping."""
    return '@"' + text.replace('"', '""') + '"'


def _entries(texts: Mapping[str, str]) -> list[str]:
    return [f"[{_verbatim_string(name)}] = {_verbatim_string(text)}" for name, text in texts.items()]


def _initializer(head: str, items: list[str]) -> list[str]:
    """Return a C# collection initializer with one item on each line, or nothing if there are no items."""
    margin = "\n" + " " * 12
    return [f"{head}{margin}{{{','.join(f'{margin}    {item}' for item in items)}{margin}}}"] if items else []


def _object(class_: str, members: Mapping[str, Any]) -> str:
    properties = (_property(name, value) for name, value in members.items() if value is not None)
    return f"new {class_} {{ {', '.join(properties)} }}"


def _property(name: str, value: Any) -> str:
    if name in _CLASSES:
        return f"{name} = {_object(_CLASSES[name], value)}"
    if name in _ENUMERATIONS:
        return f"{name} = {_ENUMERATIONS[name]}.{value}"
    return f"{name} = {_verbatim_string(value) if isinstance(value, str) else to_lower(str(value))}"
