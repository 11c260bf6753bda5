"""The definition of an automatic index: which fields of which collection it holds, and what it is called.

The database creates an automatic index for a query that names no index. The fields that such a query requires are
themselves expressed as a definition, called a *need*. An index *covers* a need if it has all of those fields, each
indexed in the required way. When no index covers a need, `to_build` merges the need with the existing definitions of
the same kind, so that the new index can replace them. A collection thus ends up with one automatic index, plus one for
each grouping and one for each set of vector fields. Queries that scan first skip that merge (`Indexes.for_need`).

An index field is named after its path in the documents, wrapped in the way its strings are indexed: `Name`,
`exact(Name)`, `search(Name)`. The index of a grouping names its keys by their paths, a sum by the summed path, and the
count `Count`. If such a name is already taken, it uses `sum(path)` and `count()`.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from hashlib import blake2b
from typing import Any

from pynori.indexes.definition import AUTO_PREFIX
from pynori.indexes.fields import DOCUMENT_ID_FIELD, VectorFieldOptions
from pynori.letters import to_lower, to_upper
from pynori.limits import INDEX_GROUP_SUMS_MAX
from pynori.text.filters import lower
from pynori.vectors.values import EMBEDDINGS, TEXT

ALL_DOCUMENTS = "@all_docs"
COUNT_FIELD = "Count"
NAME_CHARACTERS_MAX = 256
AGGREGATIONS = ("None", "Sum", "Count", "Min", "Max", "Average")
# The name of a vector field: `vector.search(path)`, or `vector.search(embedding.text(path))` and the like.
_VECTORS = re.compile(rf"vector\.search\((?:({'|'.join(map(re.escape, EMBEDDINGS))})\((.*)\)|(.*))\)", re.DOTALL)


@dataclass(frozen=True, slots=True)
class AutoField:
    """One field of an automatic index, with the ways in which it is kept.

    name: its path in documents, a spatial call or a vector search, or the name of an aggregation.
    plain: the index keeps numbers, and whole strings in lower case, for everything but exact() and search().
    aggregation: what a grouping does with the values at `path`.
    """

    name: str
    plain: bool = True
    search: bool = False
    exact: bool = False
    highlighting: bool = False
    suggestions: bool = False
    spatial: tuple[str, ...] = ()
    aggregation: str = "None"
    path: str = ""

    def merged(self, other: AutoField) -> AutoField:
        """Return a field that is indexed in all the ways that either of the two fields is."""
        return replace(
            self,
            plain=self.plain or other.plain,
            search=self.search or other.search,
            exact=self.exact or other.exact,
            highlighting=self.highlighting or other.highlighting,
            suggestions=self.suggestions or other.suggestions,
        )

    def covers(self, other: AutoField) -> bool:
        """Return whether this field is indexed in every way that the other one is."""
        return not (
            (other.plain and not self.plain)
            or (other.search and not self.search)
            or (other.exact and not self.exact)
            or (other.highlighting and not self.highlighting)
            or (other.suggestions and not self.suggestions)
        )

    @property
    def vectors(self) -> tuple[str, VectorFieldOptions] | None:
        """The path and the options of a vector field, both parsed from its name. None for any other field."""
        match = None if self.plain else _VECTORS.fullmatch(self.name)
        if match is None:
            return None
        embedding_function, wrapped_path, bare_path = match.groups()
        if embedding_function:
            return wrapped_path, VectorFieldOptions(*EMBEDDINGS[embedding_function])
        return bare_path, VectorFieldOptions()

    @property
    def part_of_name(self) -> str:
        """The field's part of the index's name."""
        if self.vectors:
            return _upper_first(self.name)
        if self.spatial:
            return _upper_first(self.name.replace(",", "|").replace(" ", ""))
        kinds = (
            ("Search", self.search),
            ("Highlighting", self.highlighting),
            ("Exact", self.exact),
            ("Suggestions", self.suggestions),
        )
        parts = [f"{kind}({self.name})" for kind, is_set in kinds if is_set]
        return "And".join(parts) or self.name

    def to_json(self) -> dict[str, Any]:
        indexings = [
            word
            for word, is_set in (("Search", self.search), ("Highlighting", self.highlighting), ("Exact", self.exact))
            if is_set
        ]
        return {
            "Name": self.name,
            "Storage": "No",
            # Clients expect a single value in `Indexing`. `Indexings` has the complete list.
            "Indexing": indexings[0] if indexings else "Default",
            "Indexings": (["Default"] if self.plain else []) + indexings,
            "Aggregation": self.aggregation,
            "Path": self.path,
            "Spatial": {"Paths": list(self.spatial)} if self.spatial else None,
            "GroupByArrayBehavior": "NotApplicable",
            "Suggestions": self.suggestions,
            "IsNameQuoted": False,
            **({"Vector": {"SourceFieldName": self.vectors[0], **self.vectors[1].to_json()}} if self.vectors else {}),
        }

    @classmethod
    def from_json(cls, given: Mapping[str, Any]) -> AutoField:
        indexings = given["Indexings"]
        return cls(
            given["Name"],
            "Default" in indexings,
            "Search" in indexings,
            "Exact" in indexings,
            "Highlighting" in indexings,
            bool(given["Suggestions"]),
            tuple((given["Spatial"] or {}).get("Paths", ())),
            given["Aggregation"],
            given["Path"],
        )


@dataclass(frozen=True, slots=True)
class AutoGroup:
    """One key of a grouping. With `as_whole`, an array is a single key. Otherwise each of its items is a key."""

    path: str
    as_whole: bool = False

    @property
    def part_of_name(self) -> str:
        return f"Array({self.path})" if self.as_whole else self.path

    def to_json(self) -> dict[str, Any]:
        behaviour = "ByContent" if self.as_whole else "ByIndividualValues" if "[]" in self.path else "NotApplicable"
        return {
            "Name": self.path,
            "Storage": "Yes",
            "Indexing": "Default",
            "Aggregation": "None",
            "Spatial": None,
            "GroupByArrayBehavior": behaviour,
            "Suggestions": False,
            "IsNameQuoted": False,
        }

    @classmethod
    def from_json(cls, given: Mapping[str, Any]) -> AutoGroup:
        return cls(given["Name"], given["GroupByArrayBehavior"] == "ByContent")


@dataclass(frozen=True, slots=True)
class AutoIndexDefinition:
    """The definition of an automatic index.

    collection: the name as the documents spell it, or `@all_docs`.
    given_name: the name under which the index is stored. If it is empty, the name is derived from the fields.
    """

    collection: str
    fields: Mapping[str, AutoField] = field(default_factory=dict)
    group_by: tuple[AutoGroup, ...] = ()
    lock_mode: str = "Unlock"
    priority: str = "Normal"
    state: str = "Normal"
    given_name: str = field(default="", compare=False)

    @classmethod
    def of(
        cls, collection: str | None, fields: Iterable[AutoField], group_by: Iterable[AutoGroup] = ()
    ) -> AutoIndexDefinition:
        """Build the definition that a query needs.

        A collection of None means all documents. Fields of one name are merged.
        """
        by_name: dict[str, AutoField] = {}
        for wanted in fields:
            earlier = by_name.get(wanted.name)
            by_name[wanted.name] = wanted if earlier is None else earlier.merged(wanted)
        return cls(collection or ALL_DOCUMENTS, by_name, tuple(group_by))

    @property
    def name(self) -> str:
        """The name of the index, such as `Auto/Users/ByAgeAndName` or `Auto/Users/ByCountReducedByCity`."""
        if self.given_name:
            return self.given_name
        collection = "AllDocs" if self.collection.lower() == ALL_DOCUMENTS else self.collection
        parts = [self.fields[name].part_of_name for name in sorted(self.fields)]
        if parts:
            name = f"{AUTO_PREFIX}{collection}/By{'And'.join(parts)}"
        else:
            name = f"{AUTO_PREFIX}{collection}" + ("" if self.group_by else "/ById()")
        if self.group_by:
            name += "ReducedBy" + "And".join(sorted(group.part_of_name for group in self.group_by))
        if len(name) <= NAME_CHARACTERS_MAX:
            return name
        return f"{name[:NAME_CHARACTERS_MAX]}...{blake2b(name.encode(), digest_size=8).hexdigest()}"

    def named_among(self, taken: Mapping[str, object]) -> AutoIndexDefinition:
        """Return this definition with a name that no different index has. `taken` is keyed by lower-case name.

        Different definitions can derive the same name: their fields may differ only in case, or only one of them may
        keep a searched field plain too. A number is then appended.
        """
        name = self.name
        number = 1
        while (other := taken.get(to_lower(name))) is not None:
            if isinstance(other, AutoIndexDefinition) and self.same_content(other):
                break
            number += 1
            name = f"{self.name}/{number}"
        return replace(self, given_name=name)

    @property
    def type(self) -> str:
        return "AutoMapReduce" if self.group_by else "AutoMap"

    @property
    def is_map_reduce(self) -> bool:
        return bool(self.group_by)

    @property
    def summed_paths(self) -> list[str]:
        return [
            auto_field.path or auto_field.name for auto_field in self.fields.values() if auto_field.aggregation == "Sum"
        ]

    @property
    def source_type(self) -> str:
        return "Documents"

    @property
    def vector_fields(self) -> dict[str, tuple[str, VectorFieldOptions]]:
        return {
            name: auto_field.vectors
            for name, auto_field in self.fields.items()
            if not auto_field.plain and auto_field.vectors
        }

    @property
    def may_embed(self) -> bool:
        """Whether its batches may wait for an embedding model."""
        return any(options.source == TEXT for _, options in self.vector_fields.values())

    def same_kind(self, other: AutoIndexDefinition) -> bool:
        """Return whether one index could serve both definitions.

        Fields with vectors must be the same, so that a bad vector or a slow model does not affect other queries.
        """
        if lower(self.collection) != lower(other.collection) or set(self.group_by) != set(other.group_by):
            return False
        return self.vector_fields == other.vector_fields

    def covers(self, other: AutoIndexDefinition) -> bool:
        """Return whether an index with this definition can run every query that one with `other` can."""
        if not self.same_kind(other):
            return False
        return all(name in self.fields and self.fields[name].covers(wanted) for name, wanted in other.fields.items())

    def merged(self, other: AutoIndexDefinition) -> AutoIndexDefinition:
        """One definition of the same kind that covers both."""
        fields = dict(self.fields)
        for name, added in other.fields.items():
            fields[name] = fields[name].merged(added) if name in fields else added
        return replace(self, fields=fields, given_name="")

    @property
    def archived(self) -> str:
        """An automatic index leaves out archived documents."""
        return "ExcludeArchived"

    def same_content(self, other: AutoIndexDefinition) -> bool:
        """Whether each definition covers the other, so that their indexes hold the same."""
        return self.same_kind(other) and dict(self.fields) == dict(other.fields)

    def to_json(self) -> dict[str, Any]:
        """Return the definition as the database's record stores it."""
        return {
            "Name": self.name,
            "Type": self.type,
            "Collection": self.collection,
            "MapFields": {name: auto_field.to_json() for name, auto_field in self.fields.items()},
            "GroupByFields": {group.path: group.to_json() for group in self.group_by},
            "LockMode": self.lock_mode,
            "Priority": self.priority,
            "State": self.state,
        }

    @classmethod
    def from_json(cls, given: Mapping[str, Any]) -> AutoIndexDefinition:
        return cls(
            given["Collection"],
            {name: AutoField.from_json(auto_field) for name, auto_field in given["MapFields"].items()},
            tuple(AutoGroup.from_json(group) for group in given["GroupByFields"].values()),
            given["LockMode"],
            given["Priority"],
            given["State"],
            given.get("Name") or "",
        )

    def shown(self) -> dict[str, Any]:
        """Return the definition in the form of a static one, for clients that list indexes."""
        fields = dict(self.fields) | {group.path: AutoField(group.path) for group in self.group_by}
        fields = fields or {DOCUMENT_ID_FIELD: AutoField(DOCUMENT_ID_FIELD)}
        for name, auto_field in self.fields.items():
            fields |= {
                f"{kind}({name})": auto_field
                for kind, is_set in (("search", auto_field.search), ("exact", auto_field.exact))
                if is_set
            }
        parts = [f"<Name:{name}>" for name in self.fields]
        keys = [f"<Name:{group.path}>" for group in self.group_by]
        return {
            "Name": self.name,
            "Maps": [f"{self.collection}:[{';'.join(parts or keys)}]"],
            "Reduce": f"{self.collection}:[{';'.join(parts)}];GroupBy:[{';'.join(keys)}]" if keys else None,
            "Fields": {name: _shown_field(shown_field) for name, shown_field in fields.items()},
            "Configuration": {},
            "AdditionalSources": {},
            "AdditionalAssemblies": [],
            "LockMode": self.lock_mode,
            "Priority": self.priority,
            "State": self.state,
            "OutputReduceToCollection": None,
            "PatternForOutputReduceToCollectionReferences": None,
            "PatternReferencesCollectionName": None,
            "ReduceOutputIndex": None,
            "DeploymentMode": "Parallel",
            "Type": self.type,
            "IndexType": self.type,
            "SourceType": self.source_type,
            "IndexSourceType": self.source_type,
        }


def to_build(need: AutoIndexDefinition, existing: Iterable[AutoIndexDefinition]) -> AutoIndexDefinition:
    """Return the definition to build for a query that no index covers.

    It is merged with the existing definitions of its kind, as far as INDEX_GROUP_SUMS_MAX allows. A field for
    `search()` or `exact()` is also kept plain, so that a later comparison or sort by it needs no second build.
    """
    fields = {
        name: replace(auto_field, plain=True) if auto_field.search or auto_field.exact else auto_field
        for name, auto_field in need.fields.items()
    }
    built = replace(need, fields=fields)
    for definition in existing:
        if definition.same_kind(need):
            wider = built.merged(definition)
            if len(wider.summed_paths) <= INDEX_GROUP_SUMS_MAX:
                built = wider
    return built


def count_field(keys: Collection[str]) -> str:
    """Return the name of the field that holds a group's count. `keys` are the paths that are grouped by."""
    return "count()" if COUNT_FIELD in keys else COUNT_FIELD


def sum_field(path: str, keys: Collection[str]) -> str:
    """Return the name of the field that holds the sum of a path. `keys` are the paths that are grouped by."""
    return f"sum({path})" if path in keys or path == COUNT_FIELD else path


def _shown_field(auto_field: AutoField) -> dict[str, Any]:
    shown = auto_field.to_json()
    return {
        "Storage": None,
        "Indexing": shown["Indexing"] if shown["Indexing"] != "Default" else None,
        "TermVector": None,
        "Spatial": None,
        "Analyzer": None,
        "Suggestions": auto_field.suggestions or None,
    }


def _upper_first(text: str) -> str:
    return to_upper(text[:1]) + text[1:]
