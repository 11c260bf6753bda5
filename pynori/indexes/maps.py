"""Runs the maps of a static index over batches of documents, behind one interface for C# and JavaScript.

For each document, the maps return a list of outputs or an error. In an index without a reduce, an output is an *entry*:
a list of fields to index. In an index with a reduce, it is a *row*: input for the reduce, as a binary document for C#
and as JSON for JavaScript.

A C# map is compiled to a program that the engine can often run without Python, which is called *native*. A map may load
other documents and compare-exchange values. Those loads are reported, so that the index can track them.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from decimal import Decimal
from typing import TYPE_CHECKING, Any, Protocol

from pynori_core.base import EngineError
from pynori_core.encoding import Document
from pynori_core.expressions import Boosted, Point, Shape
from pynori_core.index import ExpressionFeed

from pynori.errors import (
    BadRequest,
    CompilationError,
    Corrupt,
    InvalidJson,
    JavaScriptError,
    LimitExceeded,
    PynoriError,
    from_engine,
)
from pynori.expr.tree import (
    COMPARE_EXCHANGE,
    Cast,
    Coalesce,
    Conditional,
    Expression,
    Literal,
    Mark,
    Output,
    Stage,
    walk,
)
from pynori.expr.tree import Load as LoadNode
from pynori.indexes.attachment_texts import attachment_text
from pynori.indexes.definition import IndexDefinition
from pynori.indexes.entries import Field
from pynori.indexes.feeding import MapItem
from pynori.indexes.fields import FieldOptions
from pynori.indexes.references import ABSENT
from pynori.js.bridge import QUESTION, Load, encode
from pynori.js.engine import ProgramRunner
from pynori.js.index_scripts import EntryField, JavaScriptMap, entry_fields
from pynori.js_syntax.facts import facts_of
from pynori.limits import SCRIPT_LOAD_ROUNDS_MAX
from pynori.linq.lower import MapDefinition, MapSource, parse_map
from pynori.runtime.scheduling import gil
from pynori.text.filters import lower

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot
    from pynori_core.expressions import Program


# The namespaces of assemblies whose types a map may name. None of their code is run.
KNOWN_ASSEMBLIES = ("System", "Microsoft", "netstandard", "mscorlib")


class MapInput(Protocol):
    """A document, or a MapItem."""

    @property
    def id(self) -> str: ...
    @property
    def json(self) -> bytes: ...


@dataclass(slots=True)
class Mapped:
    """What the maps gave for one document."""

    entries: list[list[Field]] = field(default_factory=list)
    rows: list[bytes] = field(default_factory=list)
    loaded: list[str] = field(default_factory=list)
    values: Mapping[str, bytes] = field(default_factory=dict)  # JSON of compare-exchange values, by key


class Maps(Protocol):
    """All maps of one index."""

    source: str  # "Documents", "Counters" or "TimeSeries"
    collections: tuple[str, ...] | None
    loaded_collections: frozenset[str | None]
    loads_documents: bool  # Includes the untracked loads of scripts, because a shard has to check those too.
    reads_values: bool
    declared_fields: frozenset[str] | None

    def run(
        self, documents: Sequence[MapInput], collection: str, snapshot: DocumentSnapshot, *, as_rows: bool
    ) -> list[Mapped | PynoriError]:
        """Return, for each document in order, its entries (or its rows, with `as_rows`) or its error."""
        ...

    def reads(self, collection: str, name: str) -> bool:
        """Whether a map takes the counters or time series of this name."""
        ...

    def native(self, collection: str) -> Program | None:
        """The one program that feeds this collection without the interpreter; None when no single program can."""
        ...

    def row_programs(self, collection: str) -> list[Program] | None:
        """The programs that give the rows of this collection without the interpreter; None when they cannot."""
        ...


class LinqMaps:
    """Maps in C#."""

    def __init__(self, definition: IndexDefinition, value_of: Load) -> None:
        assemblies = [str(assembly.get("AssemblyName") or "") for assembly in definition.additional_assemblies]
        for name in assemblies:
            if name and not name.startswith(KNOWN_ASSEMBLIES):
                raise CompilationError(f"Cannot load assembly '{name}'.", "AdditionalAssemblies", name)
        self.maps = [
            parse_map(text, assemblies=assemblies, sources=definition.additional_sources) for text in definition.maps
        ]
        self.source: str = self.maps[0].kind.value
        self._check_shapes(definition)
        self.collections = _distinct_names(
            [name for linq_map in self.maps for name in (linq_map.collection, *linq_map.more_collections)]
        )
        self.loaded_collections: frozenset[str | None] = frozenset(
            name for linq_map in self.maps if linq_map.program.loads for name in _loaded_by(linq_map)
        )
        self.loads_documents = bool(self.loaded_collections)  # A shard has no C# map that loads without tracking.
        self._value_of = value_of
        self._maps_reading_values = [linq_map for linq_map in self.maps if _reads_values(linq_map)]
        self.reads_values = bool(self._maps_reading_values)
        has_dynamic_fields = any(creates_fields(linq_map.stages) for linq_map in self.maps)
        names = frozenset(name for linq_map in self.maps for name in linq_map.fields)
        self.declared_fields: frozenset[str] | None = None if has_dynamic_fields else names | definition.named_fields
        self._fields_to_fill = self.maps[0].fields if definition.missing_is_null else ()
        self._stored = frozenset(name for name in names if definition.options_of(name).is_stored)
        self._decimals = frozenset(name for linq_map in self.maps for name in _decimal_fields(linq_map))

    def _check_shapes(self, definition: IndexDefinition) -> None:
        """Raise CompilationError unless all maps return the same fields."""
        first = self.maps[0]
        for text, linq_map in zip(definition.maps, self.maps, strict=True):
            if set(linq_map.fields) != set(first.fields):
                raise CompilationError(
                    f"Map and Reduce functions of the index '{definition.name}' must return the same fields: "
                    f"one returns {', '.join(sorted(first.fields))}, another {', '.join(sorted(linq_map.fields))}",
                    "Maps",
                    text,
                )

    def run(
        self, documents: Sequence[MapInput], collection: str, snapshot: DocumentSnapshot, *, as_rows: bool
    ) -> list[Mapped | PynoriError]:
        maps = [linq_map for linq_map in self.maps if _reads(linq_map, collection)]
        value_of = self._value_of if self.reads_values else None
        outcomes = [_run_programs(_maps_for_input(maps, item), item, snapshot, as_rows, value_of) for item in documents]
        for outcome in outcomes:
            if isinstance(outcome, Mapped):
                outcome.entries = [self._complete_entry(entry) for entry in outcome.entries]
        return outcomes

    def reads(self, collection: str, name: str) -> bool:
        return any(_reads(linq_map, collection) and _name_matches(linq_map.name, name) for linq_map in self.maps)

    def _complete_entry(self, fields: list[Field]) -> list[Field]:
        """Finish an entry: drop empty lists unless stored, fill in missing fields as null, and convert decimals."""
        entry = [one for one in fields if one[1] != [] or one[0] in self._stored]  # each is (name, value, options)
        if self._fields_to_fill:
            present_names = {name for name, _, _ in entry}
            entry += [(name, None, None) for name in self._fields_to_fill if name not in present_names]
        return [self._exact(one) for one in entry] if self._decimals else entry

    def _exact(self, entry_field: Field) -> Field:
        """Convert the value to a Decimal if the map casts this field to decimal."""
        name, value, options = entry_field
        is_number = isinstance(value, int | float) and not isinstance(value, bool)
        return (name, Decimal(str(value)), options) if name in self._decimals and is_number else entry_field

    def native(self, collection: str) -> Program | None:
        maps = [linq_map for linq_map in self.maps if _reads(linq_map, collection)]
        if (
            len(maps) != 1
            or self._fields_to_fill
            or maps[0] in self._maps_reading_values
            or self._stored & self._decimals
        ):
            return None
        if any(isinstance(node, Mark) and node.kind not in ("field", "options") for node in walk(maps[0].stages)):
            return None
        return None if _reads_change_vector(maps[0]) else maps[0].program

    def row_programs(self, collection: str) -> list[Program] | None:
        maps = [linq_map for linq_map in self.maps if _reads(linq_map, collection)]
        if any(
            linq_map.program.has_marks or linq_map.program.loads or _reads_change_vector(linq_map) for linq_map in maps
        ):
            return None
        return [linq_map.program for linq_map in maps]


def _faulty_map(runner: ProgramRunner, maps: Sequence[str], sources: Sequence[str], realm: str) -> str:
    """Return the first of some maps that does not compile on its own, or else the first of all."""
    for text in maps if len(maps) > 1 else ():
        try:
            JavaScriptMap(runner, [text], sources, realm)
        except JavaScriptError:
            return text
    return maps[0]


class ScriptMaps:
    """Maps in JavaScript."""

    def __init__(self, definition: IndexDefinition, runner: ProgramRunner, value_of: Load, realm: str = "") -> None:
        sources = tuple(definition.additional_sources.values())
        try:
            self._map = JavaScriptMap(runner, definition.maps, sources, realm)
        except JavaScriptError as error:
            raise CompilationError(str(error), "Maps", _faulty_map(runner, definition.maps, sources, realm)) from None
        self.source = self._map.source
        collections = self._map.collections
        self.collections = None if collections is None else tuple(collections)
        self._value_of = value_of
        facts = facts_of(*definition.maps, *sources)
        self.reads_values = "cmpxchg" in facts.global_names
        self.loaded_collections = _to_follow([None] if facts.loaded_collections is None else facts.loaded_collections)
        self.loads_documents = bool(self.loaded_collections) or facts.loads_untracked
        self.declared_fields: frozenset[str] | None = None

    def run(
        self, documents: Sequence[MapInput], collection: str, snapshot: DocumentSnapshot, *, as_rows: bool
    ) -> list[Mapped | PynoriError]:
        def load(id: str) -> bytes | None:
            if id.startswith(QUESTION):
                try:
                    return attachment_text(snapshot, id)
                except PynoriError as error:  # Only the document whose map asked for the attachment fails.
                    return encode({"error": str(error)})
            document = snapshot.get(id)
            return None if document is None else document.json

        results: list[Mapped | PynoriError] = []
        extension_collection = None if self.source == MapSource.DOCUMENTS.value else collection
        texts = [item.json for item in documents]
        for outcome in self._map.map_batch(texts, load, collection=extension_collection, value_of=self._value_of):
            if isinstance(outcome, JavaScriptError):
                results.append(outcome)
                continue
            mapped = Mapped(loaded=[id for id, _ in outcome.references if id], values=outcome.values)
            if as_rows:
                mapped.rows = outcome.entries
            else:
                try:
                    mapped.entries = [[script_field(item) for item in entry_fields(entry)] for entry in outcome.entries]
                except ValueError as error:  # a number in it is beyond a double
                    results.append(InvalidJson(f"an entry cannot be read: {error}"))
                    continue
            results.append(mapped)
        return results

    def reads(self, collection: str, name: str) -> bool:
        is_read = self.collections is None or lower(collection) in map(lower, self.collections)
        return is_read and any(_name_matches(description.name, name) for description in self._map.descriptions)

    def native(self, collection: str) -> Program | None:
        return None

    def row_programs(self, collection: str) -> list[Program] | None:
        return None


def make_maps(definition: IndexDefinition, runner: ProgramRunner, value_of: Load, realm: str = "") -> Maps:
    """Compile the maps of a definition. Raises: CompilationError.

    value_of: returns the JSON of the compare-exchange value with a key.
    realm: the owner of the scripts, normally the database's id. Two realms never share a JavaScript context.
    """
    if definition.type.startswith("JavaScript"):
        return ScriptMaps(definition, runner, value_of, realm)
    return LinqMaps(definition, value_of)


def feeding_program(program: Program, numbers: dict[str, int]) -> ExpressionFeed | None:
    """The program in the form that feeds an index natively; None when it cannot."""
    try:
        return ExpressionFeed(program, numbers)
    except ValueError, KeyError:
        return None


def _run_programs(
    maps: Sequence[MapDefinition], document: MapInput, snapshot: DocumentSnapshot, as_rows: bool,
    value_of: Load | None,
) -> Mapped | PynoriError:  # fmt: skip
    """Run C# maps on one document. `value_of` is None if they read no compare-exchange values."""
    source = Document.from_json(document.json)
    values: dict[str, bytes] = {}
    try:
        # Only running a map reveals which values it reads. Fetch those and run it again, until none is missing.
        for _ in range(SCRIPT_LOAD_ROUNDS_MAX):
            mapped, references = _run_once(maps, source, document.id, snapshot, as_rows, values)
            missing_keys = [key for key, kind in references if kind == COMPARE_EXCHANGE and key not in values]
            if value_of is None or not missing_keys:
                mapped.loaded = followed(references)
                mapped.values = {key: value for key, value in values.items() if not key.startswith(QUESTION)}
                return mapped
            for key in missing_keys:
                values[key] = attachment_text(snapshot, key) if key.startswith(QUESTION) else value_of(key) or ABSENT
    except (BadRequest, JavaScriptError, Corrupt) as error:
        return error
    except EngineError as error:
        return from_engine(error)
    return LimitExceeded(
        f"the maps read compare-exchange values one after the other, more than SCRIPT_LOAD_ROUNDS_MAX "
        f"({SCRIPT_LOAD_ROUNDS_MAX}) times"
    )


def _run_once(
    maps: Sequence[MapDefinition], source: Document, id: str, snapshot: DocumentSnapshot, as_rows: bool,
    values: Mapping[str, bytes],
) -> tuple[Mapped, list[tuple[str, str | None]]]:  # fmt: skip
    """Run the maps with the values fetched so far, and return their outputs and the loads that they report."""
    mapped = Mapped()
    references: list[tuple[str, str | None]] = []
    parameters = Document.from_json(gil.joined_object(values)) if values else None
    keywords: dict[str, Any] = {
        "id": id, "snapshot": snapshot, "references": references, "parameters": parameters
    }  # fmt: skip
    for linq_map in maps:
        if as_rows:
            mapped.rows += linq_map.program.documents(source, **keywords)
        else:
            mapped.entries += [
                [(name, value, None) for name, value in entry.items()]
                for entry in linq_map.program.entries(source, **keywords)
            ]
    return mapped, references


def followed(references: Iterable[tuple[str, str | None]]) -> list[str]:
    """Return the ids of the loaded documents that the index must track, from a program's (id, collection) pairs."""
    return [id for id, collection in references if id and collection != COMPARE_EXCHANGE]


def script_field(each: EntryField) -> Field:
    """Convert a field that a script has given for the entry writer."""
    value = each.value
    if each.is_spatial:
        if isinstance(each.spatial, str):
            value = Shape(each.spatial)
        elif each.spatial is None:
            value = None
        else:
            value = Point(*each.spatial)
    elif each.boost is not None:
        value = Boosted(value, each.boost)
    options = None
    if each.indexing is not None or each.is_stored is not None:
        storage = None if each.is_stored is None else "Yes" if each.is_stored else "No"
        options_json = {"Storage": storage, "Indexing": each.indexing}
        options = FieldOptions.from_json(each.name, options_json)
    return each.name, value, options


def _decimal_fields(linq_map: MapDefinition) -> list[str]:
    """The fields that a map casts to decimal."""
    outputs = [node for node in walk(linq_map.stages) if isinstance(node, Output)]
    return [name for output in outputs for name, value in output.fields if _is_decimal(value)]


def _is_decimal(node: Expression) -> bool:
    if isinstance(node, Conditional):
        return _is_decimal(node.yes) and _is_decimal(node.no)
    if isinstance(node, Coalesce):
        return _is_decimal(node.left) and _is_decimal(node.right)
    return isinstance(node, Cast) and node.type == "decimal"


def _reads_values(linq_map: MapDefinition) -> bool:
    """Whether a map reads compare-exchange values."""
    loads = (node for node in walk(linq_map.stages) if isinstance(node, LoadNode))
    return any(node.collection == Literal(COMPARE_EXCHANGE) for node in loads)


def _reads_change_vector(linq_map: MapDefinition) -> bool:
    """Return whether a map reads the change vector. That is only in a document's JSON, not in its stored body."""
    return Literal("@change-vector") in walk(linq_map.stages)


def creates_fields(stages: Stage) -> bool:
    """Whether entries may have fields that the definition does not name."""
    return any(isinstance(node, Mark) and node.kind == "field" for node in walk(stages))


def _loaded_by(linq_map: MapDefinition) -> Collection[str | None]:
    """The collections that a map loads from, in lower case; None among them: any."""
    named = [node.collection for node in walk(linq_map.stages) if isinstance(node, LoadNode) and node.is_followed]
    texts = [node.value if isinstance(node, Literal) and isinstance(node.value, str) else None for node in named]
    return _to_follow(name for name in texts if name != COMPARE_EXCHANGE)


def _to_follow(named: Iterable[str | None]) -> frozenset[str | None]:
    """Return the lower-case collections to watch for loads from the named ones. None stands for any collection.

    A load can also return a document without a collection, so `@empty` is added.
    """
    collections = {None if name is None or lower(name) == "@all_docs" else lower(name) for name in named}
    return frozenset({*collections, "@empty"}) if collections else frozenset()


def _reads(linq_map: MapDefinition, collection: str) -> bool:
    return linq_map.collection is None or lower(collection) in map(
        lower, (linq_map.collection, *linq_map.more_collections)
    )


def _name_matches(wanted: str | None, name: str) -> bool:
    return wanted is None or lower(wanted) == lower(name)


def _maps_for_input(maps: list[MapDefinition], map_input: MapInput) -> list[MapDefinition]:
    return (
        [linq_map for linq_map in maps if _name_matches(linq_map.name, map_input.name)]
        if isinstance(map_input, MapItem)
        else maps
    )


def _distinct_names(names: Sequence[str | None]) -> tuple[str, ...] | None:
    """Return the names without case-insensitive duplicates, or None if one of them is None."""
    by_lower_name: dict[str, str] = {}
    for name in names:
        if name is None:
            return None
        by_lower_name.setdefault(lower(name), name)
    return tuple(by_lower_name.values())
