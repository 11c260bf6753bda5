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
_MADE_ANEW = "a dump contains only simple automatic indexes; the next query creates this one again"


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
    given = decoded(index.index_definition, _Automatic)
    groups = [AutoGroup(each.name, each.group_by_array_behavior == "ByContent") for each in given.group_by_fields]
    fields = [_field_of(each, [group.path for group in groups]) for each in given.map_fields]
    whole = AutoIndexDefinition.of(given.collections[0], fields, groups)
    if whole.name == given.name:
        return whole
    # The names differ because RavenDB also indexes the plain values of a searched field, without saying so in the
    # index's name. Leave those values out.
    narrow = (replace(each, plain=not (each.search or each.exact or each.highlighting)) for each in fields)
    return AutoIndexDefinition.of(given.collections[0], narrow, groups)


def _field_of(given: _Field, keys: list[str]) -> AutoField:
    if given.spatial or given.vector or given.has_quoted_name or given.aggregation not in range(len(_AGGREGATIONS)):
        raise InvalidArgument(_MADE_ANEW)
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
        fields = {name: each | {"Analyzer": None} if isinstance(each, dict) else each for name, each in fields.items()}
    return {**definition, "Fields": fields}


def automatic_element(definition: AutoIndexDefinition) -> dict[str, Any]:
    """Return the element for an automatic index. Raises InvalidArgument if a dump has no form for it."""
    fields = []
    for each in definition.fields.values():
        if each.spatial or each.vectors or each.aggregation not in _AGGREGATIONS or "(" in each.name:
            raise InvalidArgument(_MADE_ANEW)
        indexing = ", ".join(sorted({"Default", *each.to_json()["Indexings"]}))
        aggregation = _AGGREGATIONS.index(each.aggregation)
        fields.append(_Field(each.name, indexing, aggregation, has_suggestions=each.suggestions))
    shape = {
        "Name": definition.name, "Version": _AUTO_VERSION, "Collections": [definition.collection], "LockMode": 0,
        "Priority": 1, "State": 0, "MapFields": fields,
    }  # fmt: skip
    if definition.group_by:
        shape["GroupByFields"] = [
            _Field(each.path, group_by_array_behavior=each.to_json()["GroupByArrayBehavior"])
            for each in definition.group_by
        ]
        shape["GroupByFieldNames"] = [each.path for each in definition.group_by]
    return {"Type": "AutoMapReduce" if definition.group_by else "AutoMap", "IndexDefinition": shape}
