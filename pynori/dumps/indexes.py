"""Converts index definitions from and to their form in a dump.

A static index has the same form as in a client's request. An automatic index has a form of RavenDB's own, which is
converted field by field. Only simple ones are converted. Leaving out the others does no harm, because the next query
that needs one creates it again.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

import msgspec

from pynori.dumps.elements import Element, decoded
from pynori.errors import InvalidArgument
from pynori.indexes.auto import AutoField, AutoGroup, AutoIndexDefinition, count_field, sum_field

_AGGREGATIONS = ("None", "Count", "Sum")  # by their numbers in a dump
_AUTO_VERSION = 72004
_NOT_SIMPLE = "a dump contains only simple automatic indexes; the next query creates this one again"


class _Index(Element):
    type: str
    index_definition: msgspec.Raw


class _Field(Element):
    name: str
    indexing: str = "Default"
    aggregation: int = 0
    spatial: Any = None
    vector: Any = None
    has_suggestions: bool = False
    has_quoted_name: bool = False
    group_by_array_behavior: str = "NotApplicable"


class _Automatic(Element):
    name: str
    collections: tuple[str]
    map_fields: tuple[_Field, ...] = ()
    group_by_fields: tuple[_Field, ...] = ()


def definition_of(text: bytes) -> dict[str, Any] | AutoIndexDefinition:
    """Parse an element of the section `Indexes`. A static index is returned as the dictionary that a client would send.

    Raises the errors of `decoded`, and InvalidArgument for an automatic index that is not simple.
    """
    index = decoded(text, _Index)
    if not index.type.startswith("Auto"):
        return decoded(index.index_definition, dict[str, Any])
    automatic = decoded(index.index_definition, _Automatic)
    groups = [
        AutoGroup(field.name, field.group_by_array_behavior == "ByContent") for field in automatic.group_by_fields
    ]
    fields = [_field_of(field, [group.path for group in groups]) for field in automatic.map_fields]
    definition = AutoIndexDefinition.of(automatic.collections[0], fields, groups)
    if definition.name == automatic.name:
        return definition
    # The names differ because RavenDB also indexes the plain values of a searched field, without saying so in the
    # index's name. Leave those values out.
    narrowed_fields = (
        replace(field, plain=not (field.search or field.exact or field.highlighting)) for field in fields
    )
    return AutoIndexDefinition.of(automatic.collections[0], narrowed_fields, groups)


def _field_of(given: _Field, keys: list[str]) -> AutoField:
    if given.spatial or given.vector or given.has_quoted_name or given.aggregation not in range(len(_AGGREGATIONS)):
        raise InvalidArgument(_NOT_SIMPLE)
    aggregation = _AGGREGATIONS[given.aggregation]
    if aggregation == "Count":
        return AutoField(count_field(keys), aggregation=aggregation)
    if aggregation == "Sum":
        return AutoField(sum_field(given.name, keys), aggregation=aggregation, path=given.name)
    search, exact, highlighting = (word in given.indexing for word in ("Search", "Exact", "Highlighting"))
    return AutoField(given.name, True, search, exact, highlighting, given.has_suggestions)


def without_analyzers(definition: Mapping[str, Any]) -> dict[str, Any]:
    fields = definition.get("Fields")
    if isinstance(fields, dict):
        fields = {
            name: options | {"Analyzer": None} if isinstance(options, dict) else options
            for name, options in fields.items()
        }
    return {**definition, "Fields": fields}


def automatic_element(definition: AutoIndexDefinition) -> dict[str, Any]:
    """Return the element for an automatic index. Raises InvalidArgument if a dump has no form for it."""
    fields = []
    for field in definition.fields.values():
        if field.spatial or field.vectors or field.aggregation not in _AGGREGATIONS or "(" in field.name:
            raise InvalidArgument(_NOT_SIMPLE)
        indexing = ", ".join(sorted({"Default", *field.to_json()["Indexings"]}))
        aggregation = _AGGREGATIONS.index(field.aggregation)
        fields.append(_Field(field.name, indexing, aggregation, has_suggestions=field.suggestions))
    shape = {
        "Name": definition.name, "Version": _AUTO_VERSION, "Collections": [definition.collection], "LockMode": 0,
        "Priority": 1, "State": 0, "MapFields": fields,
    }  # fmt: skip
    if definition.group_by:
        shape["GroupByFields"] = [
            _Field(field.path, group_by_array_behavior=field.to_json()["GroupByArrayBehavior"])
            for field in definition.group_by
        ]
        shape["GroupByFieldNames"] = [field.path for field in definition.group_by]
    return {"Type": "AutoMapReduce" if definition.group_by else "AutoMap", "IndexDefinition": shape}
