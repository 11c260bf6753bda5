"""Runs the maps and the reduce of a JavaScript index on batches of JSON documents.

`JavaScriptMap` holds the maps of one index, and `JavaScriptReduce` its reduce. Both take a runner, which decides where
the scripts run. An index's worker passes `Scripts.workers`, so that maps run in child processes and do not hold the
server's GIL. If a map fails for a document, the error is returned in place of that document's entries.

An *entry* is an object that a map returns for a document. Its JSON goes to the reduce unchanged. For an index without a
reduce, `entry_fields` extracts the names, values and options of its fields.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import msgspec

from pynori.errors import JavaScriptError
from pynori.js.bridge import Input, Load, ScriptOutcome, call_all, encode, load_nothing
from pynori.js.engine import Program, ProgramRunner
from pynori.letters import to_lower

ALL_COLLECTIONS = "@all_docs"
DYNAMIC_FIELDS = "_"


@dataclass(frozen=True, slots=True)
class MapDescription:
    """What one map reads, as its source text declares."""

    source: str  # "Documents", "Counters" or "TimeSeries"
    collections: tuple[str, ...] | None  # None: every one
    name: str | None  # of the counter or time series; None: every one, and always None for documents


@dataclass(frozen=True, slots=True)
class MappedDocument:
    """The result of the maps for one document: the JSON of each entry, and the documents it refers to."""

    entries: list[bytes]
    references: list[tuple[str, str | None]]  # (id as the script gave it, collection it named)
    values: Mapping[str, bytes]  # the compare-exchange values that it read, by key; null: there was none


@dataclass(frozen=True, slots=True)
class EntryField:
    """One field of an entry.

    An option is None if the entry does not set it, and the index's definition then applies.
    """

    name: str
    value: Any  # the decoded JSON, or None for a spatial field
    indexing: str | None = None
    is_stored: bool | None = None
    term_vector: str | None = None
    boost: float | None = None
    spatial: str | tuple[float, float] | None = None  # well-known text, or latitude and longitude
    is_spatial: bool = False  # made by createSpatialField, even when it holds no location


class JavaScriptMap:
    """The maps of one index, compiled. Raises JavaScriptError when one does not compile."""

    def __init__(
        self, runner: ProgramRunner, maps: Sequence[str], additional_sources: Sequence[str] = (), realm: str = ""
    ) -> None:
        self._runner = runner
        self._program = Program("map", tuple(maps), tuple(additional_sources), realm)
        self.descriptions = [
            MapDescription(
                description["source"],
                None if description["collections"] is None else tuple(description["collections"]),
                description["name"],
            )
            for description in runner.define(self._program)
        ]
        if len({description.source for description in self.descriptions}) > 1:
            raise JavaScriptError("all maps of an index must read the same source: documents, counters or time series")

    @property
    def source(self) -> str:
        """What is mapped: "Documents", "Counters" or "TimeSeries"."""
        return self.descriptions[0].source

    @property
    def collections(self) -> list[str] | None:
        """The collections that are mapped, each once, as first spelt; None: every document."""
        by_lower_name: dict[str, str] = {}
        for description in self.descriptions:
            if description.collections is None or any(
                name.lower() == ALL_COLLECTIONS for name in description.collections
            ):
                return None
            for name in description.collections:
                by_lower_name.setdefault(to_lower(name), name)
        return list(by_lower_name.values())

    def map_batch(
        self, documents: Sequence[bytes], load: Load = load_nothing, *, collection: str | None = None,
        name: str | None = None, value_of: Load | None = None, only_names: bool = False,
    ) -> list[MappedDocument | JavaScriptError]:  # fmt: skip
        """Run each document through the maps of its collection, and return the results or errors in order.

        documents: the JSON of each document, with its metadata. A counter is {"Name", "Value", "DocumentId"}. A time
        series is {"DocumentId", "Name", "Start", "End", "Count", "Entries": [{"Timestamp", "Value", "Values", "Tag"}]}.
        load: reads the documents that maps load, from the snapshot that is being indexed.
        collection, name: given for counters and time series, to choose the maps that apply to them.
        value_of: as in `call_all`.
        only_names: an entry tells for each of its fields only whether it has a value, also for one that is undefined.
        """
        context = {"id": b"null", "collection": encode(collection), "name": encode(name)}
        if only_names:
            context["only_names"] = b"true"
        inputs = [Input({"self": document, **context}) for document in documents]
        outcomes = call_all(self._runner, self._program, inputs, load, value_of)
        return [
            outcome
            if isinstance(outcome, JavaScriptError)
            else MappedDocument([bytes(entry) for entry in outcome.entries], outcome.references, input.values)
            for input, outcome in zip(inputs, outcomes, strict=True)
        ]


class JavaScriptReduce:
    """The reduce of one index, compiled. Raises JavaScriptError when it does not compile."""

    def __init__(
        self, runner: ProgramRunner, reduce: str, additional_sources: Sequence[str] = (), realm: str = ""
    ) -> None:
        self._runner = runner
        self._program = Program("reduce", (reduce,), tuple(additional_sources), realm)
        runner.define(self._program)

    def keys(self, entries: Sequence[bytes]) -> list[str | JavaScriptError]:
        """Return the grouping key of each entry as JSON. Equal keys give identical strings."""
        if not entries:
            return []
        (outcome,) = self._call([group_input(entries, keys=True)])
        if isinstance(outcome, ScriptOutcome):
            return list(outcome.keys)
        if len(entries) == 1:
            return [outcome]
        # The call failed for some entry. Repeat it for each entry alone, so that only that entry gets the error.
        return [
            single if isinstance(single, JavaScriptError) else single.keys[0]
            for single in self._call([group_input([entry], keys=True) for entry in entries])
        ]

    def reduce_batch(self, groups: Sequence[Sequence[bytes]]) -> list[bytes | JavaScriptError | None]:
        """Reduce each group of entries that share a key. Return the JSON of each result, or None if it is not an
        object.

        A result may be passed back as an entry in a later call, together with other entries of the same key.
        """
        results: list[bytes | JavaScriptError | None] = []
        for outcome in self._call([group_input(group, keys=False) for group in groups]):
            if isinstance(outcome, JavaScriptError):
                results.append(outcome)
            else:
                value = bytes(outcome.value)
                results.append(value if value.startswith(b"{") else None)
        return results

    def _call(self, inputs: Sequence[Input]) -> list[ScriptOutcome | JavaScriptError]:
        return call_all(self._runner, self._program, inputs, load_nothing)


def group_input(entries: Sequence[bytes], keys: bool) -> Input:
    """Return the input of one call of the reduce. With `keys`, the call gives each entry's key and reduces nothing."""
    return Input({"values": b"[%b]" % b",".join(entries), "keys": b"true" if keys else b"false"})


# ---- entries


def entry_fields(entry: bytes) -> list[EntryField]:
    """The fields of an entry's JSON, dynamic ones under their own names."""
    fields: list[EntryField] = []
    members = msgspec.json.decode(entry)
    if "$boost" in members and isinstance(members.get("$value"), dict):
        # The whole entry is boosted. Pass the boost on to each field whose value is not an object.
        entry_boost = members["$boost"]
        members = {
            name: value if isinstance(value, dict) else {"$value": value, "$boost": entry_boost}
            for name, value in members["$value"].items()
        }
    for name, value in members.items():
        if name == DYNAMIC_FIELDS:
            fields += dynamic_fields(value)
        else:
            fields.append(entry_field(name, value))
    return fields


def dynamic_fields(value: Any) -> list[EntryField]:
    """The fields that `createField` has made, in the value of an entry's member DYNAMIC_FIELDS."""
    items = value if isinstance(value, list) else [value]
    created = (item for item in items if isinstance(item, dict) and isinstance(item.get("$name"), str))
    return [entry_field(item["$name"], item) for item in created]


def entry_field(name: str, value: Any) -> EntryField:
    """Build a field from its value, unwrapping `$value`, `$name`, `$options`, `$boost` and `$spatial` if present."""
    if not isinstance(value, dict):
        return EntryField(name, value)
    if "$spatial" in value:
        return EntryField(name, None, spatial=place(value["$spatial"]), is_spatial=True)
    if "$value" not in value:
        return EntryField(name, value)
    explicit_name = value.get("$name")
    inner = entry_field(explicit_name if isinstance(explicit_name, str) else name, value["$value"])
    options = value.get("$options")
    options = {to_lower(str(key)): option for key, option in options.items()} if isinstance(options, dict) else {}
    boost = value.get("$boost")
    return EntryField(
        inner.name,
        inner.value,
        text_option(options, "indexing"),
        storage_option(options.get("storage")),
        text_option(options, "termvector"),
        float(boost) if isinstance(boost, int | float) and not isinstance(boost, bool) else None,
        inner.spatial,
        inner.is_spatial,
    )


def place(value: Any) -> str | tuple[float, float] | None:
    """Return the argument of createSpatialField as well-known text or as coordinates, or None if it is neither."""
    if isinstance(value, str):
        return value
    if isinstance(value, list) and len(value) == 2 and all(is_number(coordinate) for coordinate in value):
        return (float(value[0]), float(value[1]))
    return None


def is_number(value: Any) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool)


def text_option(options: Mapping[str, Any], name: str) -> str | None:
    value = options.get(name)
    return value if isinstance(value, str) else None


def storage_option(value: Any) -> bool | None:
    """The option for storing. Scripts write true and false, or Yes and No."""
    if isinstance(value, str):
        return {"yes": True, "no": False, "true": True, "false": False}.get(to_lower(value))
    return value if isinstance(value, bool) else None
