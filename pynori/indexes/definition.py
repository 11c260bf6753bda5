"""The definition of a static index, which is an index that a user has written.

This module validates the JSON that a client sends, and returns it with all defaults filled in. Some parts of a
definition determine what the index holds: maps, reduce, fields, sources, configuration and output. Changing one of
those rebuilds the index. The lock mode, the priority and the state can change without a rebuild.

The language (C# or JavaScript) and the source (documents, counters or time series) are recognized from the text of the
maps. This module does not compile them.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import msgspec

from pynori import limits
from pynori.documents.time_rules import archived_rule_in
from pynori.errors import CompilationError, InvalidArgument
from pynori.indexes.fields import ALL_FIELDS, FieldOptions, choice
from pynori.indexes.map_texts import is_script, source_of, words_of
from pynori.indexes.settings import (
    ANALYZER,
    ARCHIVED_DEFAULT,
    EMPTY_ENTRIES,
    MISSING_AS_NULL,
    SEARCH_ANALYZER,
    check_configuration,
)
from pynori.letters import to_lower
from pynori.text.analyzers import is_called

LOCK_MODES = ("Unlock", "LockedIgnore", "LockedError")
PRIORITIES = ("Low", "Normal", "High")
STATES = ("Normal", "Disabled", "Idle", "Error")
DEPLOYMENT_MODES = ("Parallel", "Rolling")
ARCHIVED = "ArchivedDataProcessingBehavior"
ARCHIVED_RULES = ("ExcludeArchived", "IncludeArchived", "ArchivedOnly")  # in the order of the engine's ArchivedRule
REPLACEMENT_PREFIX = "ReplacementOf/"
AUTO_PREFIX = "Auto/"


@dataclass(frozen=True, slots=True)
class IndexDefinition:
    """A static index. Create it with `from_json`, which validates it."""

    name: str
    maps: tuple[str, ...]
    reduce: str | None = None
    fields: Mapping[str, FieldOptions] = field(default_factory=dict)
    configuration: Mapping[str, str] = field(default_factory=dict)
    additional_sources: Mapping[str, str] = field(default_factory=dict)
    additional_assemblies: tuple[Mapping[str, Any], ...] = ()
    lock_mode: str = "Unlock"
    priority: str = "Normal"
    state: str = "Normal"
    output_collection: str | None = None
    output_pattern: str | None = None
    output_pattern_collection: str | None = None
    reduce_output_index: int | None = None
    deployment_mode: str = "Parallel"
    analyzers: Mapping[str, str] = field(default_factory=dict)  # The code of the custom analyzers that fields use.
    archived: str = ARCHIVED_RULES[0]
    compound_fields: tuple[tuple[str, ...], ...] = ()  # a hint for RavenDB, which is kept but changes no entry
    states_archived: bool = False  # `archived` was given, so no default replaces it

    @classmethod
    def from_json(cls, given: Mapping[str, Any], name: str | None = None) -> IndexDefinition:
        """Parse and validate the definition that a client sends.

        Raises: InvalidArgument if it is malformed; CompilationError for errors that clients show beside the definition.
        """
        index_name = name if name is not None else check_index_name(given.get("Name"))
        try:
            return cls(
                index_name,
                _maps(given.get("Maps")),
                _text(given, "Reduce"),
                _fields(given.get("Fields")),
                _texts(given, "Configuration"),
                _texts(given, "AdditionalSources"),
                _assemblies(given.get("AdditionalAssemblies")),
                choice(given.get("LockMode"), LOCK_MODES, "Unlock", "LockMode"),
                choice(given.get("Priority"), PRIORITIES, "Normal", "Priority"),
                choice(given.get("State"), STATES, "Normal", "State"),
                _text(given, "OutputReduceToCollection"),
                _text(given, "PatternForOutputReduceToCollectionReferences"),
                _text(given, "PatternReferencesCollectionName"),
                _whole_number(given, "ReduceOutputIndex"),
                choice(given.get("DeploymentMode"), DEPLOYMENT_MODES, "Parallel", "DeploymentMode"),
                _texts(given, "Analyzers"),
                choice(given.get(ARCHIVED), ARCHIVED_RULES, ARCHIVED_RULES[0], ARCHIVED),
                _compound_fields(given.get("CompoundFields")),
                given.get(ARCHIVED) is not None,
            ).checked()
        except ValueError as error:
            raise InvalidArgument(f"Index '{index_name}': {error}") from None

    def checked(self) -> IndexDefinition:
        """Return this definition after checking that its parts fit together. Raises CompilationError."""
        check_configuration(self.name, self.configuration)
        scripts = {is_script(text) for text in self.maps}
        if len(scripts) > 1:
            raise CompilationError(
                f"Index '{self.name}' has maps in JavaScript and in C#; all must use one language", "Maps"
            )
        if len({source_of(text) for text in self.maps}) > 1:
            raise CompilationError(f"Index '{self.name}' cannot contain maps with different source types.", "Maps")
        if self.output_collection is not None and self.reduce is None:
            raise CompilationError(
                f"Index '{self.name}' has no reduce, so there is nothing to write to the collection "
                f"'{self.output_collection}'",
                "OutputReduceToCollection",
            )
        if self.output_pattern is not None and self.output_collection is None:
            raise CompilationError(
                f"Index '{self.name}' has a pattern for references, but no OutputReduceToCollection",
                "PatternForOutputReduceToCollectionReferences",
            )
        return self

    def to_json(self) -> dict[str, Any]:
        """Return the complete definition, in the form that clients send and read."""
        return {
            "Name": self.name,
            "Maps": list(self.maps),
            "Reduce": self.reduce,
            "Fields": {name: options.to_json() for name, options in self.fields.items()},
            "Configuration": dict(self.configuration),
            "AdditionalSources": dict(self.additional_sources),
            "AdditionalAssemblies": [dict(assembly) for assembly in self.additional_assemblies],
            "LockMode": self.lock_mode,
            "Priority": self.priority,
            "State": self.state,
            "OutputReduceToCollection": self.output_collection,
            "PatternForOutputReduceToCollectionReferences": self.output_pattern,
            "PatternReferencesCollectionName": self.output_pattern_collection,
            "ReduceOutputIndex": self.reduce_output_index,
            "DeploymentMode": self.deployment_mode,
            # Left out by default, so that definitions which were stored without it stay the same.
            **({ARCHIVED: self.archived} if self.states_archived or self.archived != ARCHIVED_RULES[0] else {}),
            **({"CompoundFields": [list(names) for names in self.compound_fields]} if self.compound_fields else {}),
            "Type": self.type,
            "IndexType": self.type,
            "SourceType": self.source_type,
            "IndexSourceType": self.source_type,
        }

    @property
    def type(self) -> str:
        """Map, MapReduce, JavaScriptMap or JavaScriptMapReduce."""
        language = "JavaScript" if is_script(self.maps[0]) else ""
        return language + ("Map" if self.reduce is None else "MapReduce")

    @property
    def is_map_reduce(self) -> bool:
        return self.reduce is not None

    @property
    def source_type(self) -> str:
        """Documents, TimeSeries or Counters."""
        return source_of(self.maps[0])

    @property
    def may_embed(self) -> bool:
        """Whether its batches may wait for an embedding model."""
        creates = any("CreateVector" in text or "createVector" in text for text in (*self.maps, self.reduce or ""))
        return creates or any(options.vector is not None for options in self.fields.values())

    def options_of(self, name: str) -> FieldOptions:
        """The options that hold for a field of the index, whatever the case of its name."""
        field_options = next(
            (candidate for key, candidate in self.fields.items() if to_lower(key) == to_lower(name)), FieldOptions()
        )
        general = self.fields.get(ALL_FIELDS)
        options = field_options if general is None else field_options.over(general)
        analyzer_name = self._default_analyzer(options)
        if analyzer_name != options.analyzer:
            options = replace(options, analyzer=analyzer_name)
        custom_name = (
            None
            if analyzer_name is None
            else next((key for key in self.analyzers if is_called(key, analyzer_name)), None)
        )
        return (
            options
            if custom_name is None
            else replace(options, analyzer=custom_name, analyzer_code=self.analyzers[custom_name])
        )

    def with_analyzers(self, registered: Mapping[str, str]) -> IndexDefinition:
        """Return this definition with the code of the custom analyzers that it uses.

        `registered` has the code of all custom analyzers, by name.
        """
        analyzer_names = [options.analyzer for options in self.fields.values() if options.analyzer is not None]
        analyzer_names += [name for name in map(self._setting, (ANALYZER, SEARCH_ANALYZER)) if name]
        used = {
            name: code for name, code in registered.items() if any(is_called(name, wanted) for wanted in analyzer_names)
        }
        return self if used == self.analyzers else replace(self, analyzers=used)

    def default_archived(self, settings: Mapping[str, str | None]) -> str:
        """Return the rule for archived documents that a database with these settings gives it if it states none."""
        own_rule = archived_rule_in(self.configuration, ARCHIVED_DEFAULT)
        return own_rule or archived_rule_in(settings, ARCHIVED_DEFAULT) or ARCHIVED_RULES[0]

    def with_default_archived(self, settings: Mapping[str, str | None]) -> IndexDefinition:
        """Return this definition as a database with these settings deploys it."""
        return self if self.states_archived else replace(self, archived=self.default_archived(settings))

    @property
    def missing_is_null(self) -> bool:
        """Whether a field that a map gives no value is kept as null."""
        return self._setting(MISSING_AS_NULL).lower() == "true"

    @property
    def reads_attachments(self) -> bool:
        """Whether its maps may read the content of attachments."""
        words = words_of((*self.maps, *self.additional_sources.values()), is_script(self.maps[0]))
        return not words.isdisjoint(["loadattachment", "loadattachments"])

    @property
    def reduce_creates_fields(self) -> bool:
        """Whether the results of its reduce may have dynamic fields. A script can pass on those of its maps."""
        if self.reduce is None:
            return False
        if not is_script(self.maps[0]):
            return "createfield" in words_of((self.reduce,), are_scripts=False)
        texts = (self.reduce, *self.maps, *self.additional_sources.values())
        return not words_of(texts, are_scripts=True).isdisjoint(["createfield", "$name"])

    @property
    def keeps_empty(self) -> bool:
        """Whether the index keeps an entry without fields, so that a query for everything finds its document.

        A geospatial index does, since an order by distance also includes the documents without a location.
        """
        # This search also matches in comments. Stored entries depend on it, so changing it would require a rebuild.
        has_places = any("createspatialfield" in text.lower() for text in self.maps)
        return has_places or self._setting(EMPTY_ENTRIES).lower() == "true"

    def _setting(self, name: str) -> str:
        values = (value for key, value in self.configuration.items() if to_lower(key) == name)
        return next(values, "").strip()

    def _default_analyzer(self, options: FieldOptions) -> str | None:
        """Return the name of a field's analyzer: its own, or else the default from the configuration.

        Return None for a default that keeps whole strings in lower case, since the index does that without an analyzer.
        """
        if options.analyzer is not None or not options.is_indexed or options.is_exact:
            return options.analyzer
        name = self._setting(SEARCH_ANALYZER if options.is_text else ANALYZER)
        return None if not name or is_called("LowerCaseKeywordAnalyzer", name) else name

    @property
    def named_fields(self) -> frozenset[str]:
        """The fields that have options of their own."""
        return frozenset(name for name in self.fields if name != ALL_FIELDS)

    def same_content(self, other: IndexDefinition) -> bool:
        """Whether both definitions make the same entries. Lock mode, priority, state and deployment do not matter.

        An index stays as it is when an analyzer that it was built with is no longer registered.
        """
        if any(self.analyzers.get(name) != code for name, code in other.analyzers.items()):
            return False
        return _content(self) == _content(other)

    def differs_from(self, other: IndexDefinition) -> bool:
        """Return whether deploying this definition over `other` would change anything. The state is ignored."""
        if self.compound_fields != other.compound_fields:
            return True
        return not self.same_content(other) or (self.lock_mode, self.priority) != (other.lock_mode, other.priority)

    def renamed(self, name: str) -> IndexDefinition:
        return replace(self, name=name)


def check_index_name(name: object) -> str:
    """Return the name if an index may be called so. Raises: InvalidArgument."""
    if not isinstance(name, str) or not name.strip():
        raise InvalidArgument("the index name must not be empty")
    if len(name.encode("utf-8", "replace")) > limits.INDEX_NAME_SIZE_BYTES_MAX:
        raise InvalidArgument(
            f"the index name '{name[:40]}...' is longer than INDEX_NAME_SIZE_BYTES_MAX = "
            f"{limits.INDEX_NAME_SIZE_BYTES_MAX} bytes"
        )
    if name.lower().startswith(REPLACEMENT_PREFIX.lower()):
        raise InvalidArgument(
            f"the name '{name}' is not permitted: '{REPLACEMENT_PREFIX}' is reserved for replacements"
        )
    if name.lower().startswith(AUTO_PREFIX.lower()):
        raise InvalidArgument(f"the name '{name}' is not permitted: '{AUTO_PREFIX}' is reserved for auto indexes")
    return name


def _content(definition: IndexDefinition) -> tuple[Any, ...]:
    """Return the parts of a definition that determine its entries, normalized for comparison."""
    return (
        frozenset(_lines(text) for text in definition.maps),
        None if definition.reduce is None else _lines(definition.reduce),
        {to_lower(name): options for name, options in definition.fields.items() if options != FieldOptions()},
        dict(definition.configuration),
        dict(definition.additional_sources),
        [dict(assembly) for assembly in definition.additional_assemblies],
        definition.output_collection,
        definition.output_pattern,
        definition.output_pattern_collection,
        definition.archived,
    )


def _lines(text: str) -> str:
    return text.replace("\r\n", "\n").strip()


def _maps(value: object) -> tuple[str, ...]:
    maps = [value] if isinstance(value, str) else value
    if not isinstance(maps, Sequence) or not maps:
        raise CompilationError("an index must have at least one map", "Maps")
    for text in maps:
        if not isinstance(text, str) or not text.strip():
            raise CompilationError("a map must be a non-empty string", "Maps", str(text)[:200])
    if len(maps) > limits.INDEX_MAPS_MAX:
        raise InvalidArgument(f"an index can have at most {limits.INDEX_MAPS_MAX} maps (INDEX_MAPS_MAX)")
    return tuple(maps)


def _fields(value: object) -> dict[str, FieldOptions]:
    if value is None:
        return {}
    if not isinstance(value, Mapping):
        raise ValueError("'Fields' must be an object")
    if len(value) > limits.INDEX_FIELDS_MAX:
        raise InvalidArgument(f"an index can have at most {limits.INDEX_FIELDS_MAX} fields (INDEX_FIELDS_MAX)")
    return {str(name): FieldOptions.from_json(str(name), options) for name, options in value.items()}


def _text(given: Mapping[str, Any], key: str) -> str | None:
    value = given.get(key)
    if value is None or value == "":
        return None
    if not isinstance(value, str):
        raise ValueError(f"'{key}' must be a string")
    return value


def _texts(given: Mapping[str, Any], key: str) -> dict[str, str]:
    value = given.get(key)
    if value is None:
        return {}
    if not isinstance(value, Mapping):
        raise ValueError(f"'{key}' must be an object of strings")
    # Settings may come as numbers and booleans; they are kept as the texts that they stand for.
    return {str(name): _setting(setting) for name, setting in value.items() if setting is not None}


def _setting(value: object) -> str:
    if isinstance(value, bool):
        return "true" if value else "false"
    return str(value)


def _whole_number(given: Mapping[str, Any], key: str) -> int | None:
    value = given.get(key)
    if value is None:
        return None
    if isinstance(value, bool) or not isinstance(value, int):
        raise ValueError(f"'{key}' must be an integer")
    return value


def _assemblies(value: object) -> tuple[Mapping[str, Any], ...]:
    if value is None:
        return ()
    if not isinstance(value, Sequence) or not all(isinstance(assembly, Mapping) for assembly in value):
        raise ValueError("'AdditionalAssemblies' must be a list of objects")
    return tuple(dict(assembly) for assembly in value)


def _compound_fields(value: object) -> tuple[tuple[str, ...], ...]:
    try:
        return msgspec.convert(value or (), tuple[tuple[str, ...], ...])
    except msgspec.ValidationError:
        raise ValueError("'CompoundFields' must be a list of lists of field names") from None
