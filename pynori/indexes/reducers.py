"""Runs the reduce of a static index, behind one interface for C# and JavaScript.

A reduce works on *rows*. A row is an output of a map or an earlier output of the reduce, since a reduce accepts its own
results as input. `keys` returns the group key of each row, and `reduce` combines the rows of a group into one row.
`entries` converts that row into results, each with the fields to index and the JSON that a query returns.

A shard keeps a *part* of each group, which is later reduced together with those of the other shards. `native_part`,
`complete`, `try_each` and `with_other_numbers` exist for that (`part_rows.py`).
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import TYPE_CHECKING, Any, Final, Protocol

import msgspec
from pynori_core.base import EngineError
from pynori_core.encoding import Document, blittable_bytes
from pynori_core.expressions import DynamicField, WithOptions
from pynori_core.reduce import ProgramReduce, ProgramRows

from pynori.errors import CompilationError, JavaScriptError, OperationFailed, PynoriError, from_engine
from pynori.expr import tree
from pynori.indexes.definition import IndexDefinition
from pynori.indexes.fields import FieldOptions
from pynori.indexes.maps import LinqMaps, Maps, creates_fields, script_field
from pynori.js.engine import ProgramRunner
from pynori.js.index_scripts import DYNAMIC_FIELDS, EntryField, JavaScriptReduce, dynamic_fields
from pynori.linq.lower import parse_reduce
from pynori.linq.marks import with_marks
from pynori.linq.reduces import INPUT, RESULTS_FIELD

if TYPE_CHECKING:
    from pynori_core.expressions import Program

TRIAL_INCREMENT: Final = 1_009  # large enough to change the integer average of a small group

Jobs = Sequence[tuple[bytes, list[bytes]]]
Result = tuple[dict[str, Any], bytes]  # the fields that the index takes, and the JSON that a query gives

encode: Callable[[Any], bytes] = msgspec.json.Encoder(order="sorted").encode


class Reducer(Protocol):
    """The reduce of one index. `native`, if not None, lets the engine do the work of `reduce` without Python."""

    declared_fields: frozenset[str] | None
    native: ProgramReduce | None
    row_fields: tuple[str, ...]  # The fields of a natively reduced row. Empty unless that row is one plain result.
    fans_out: bool  # a group may have several results
    native_part: ProgramReduce | None  # as `native`, but a group becomes a row that can be reduced again
    # The reduce's text proves that a row from `native_part` can replace the rows that it was reduced from.
    takes_own_results: bool

    def keys(self, rows: Sequence[bytes]) -> list[bytes | PynoriError]: ...

    def rows(self, programs: Sequence[Program]) -> ProgramRows | None:
        """Return an object with which the engine runs these maps and computes their keys, or None if it cannot."""
        ...

    def reduce(self, jobs: Jobs) -> list[bytes | BaseException]: ...

    def complete(self, reduced: bytes, part: Sequence[bytes]) -> bytes:
        """Return the result of a group. Raises PynoriError.

        `reduced` is the row that `native_part` or `reduce` made. `part` has that row, or the rows that it was made of.
        """
        ...

    def try_each(self, groups: Sequence[list[bytes]]) -> list[bytes | None]:
        """Return what the reduce makes of each list of rows, or None where it fails."""
        ...

    def with_other_numbers(self, row: bytes) -> bytes:
        """Return a row for the same group, in which the numbers are different."""
        ...

    def entry(self, row: bytes) -> Result: ...

    def entries(self, row: bytes) -> list[Result]: ...


class LinqReducer:
    """A reduce in C#; rows are blittable documents."""

    def __init__(self, definition: IndexDefinition, maps: Maps) -> None:
        assert definition.reduce is not None
        nested = [name for name, options in definition.fields.items() if options.vector or options.spatial]
        self._reduce = parse_reduce(definition.reduce, sources=definition.additional_sources, nested=nested)
        if isinstance(maps, LinqMaps):
            map_fields, reduce_fields = set(maps.maps[0].fields), set(self._reduce.fields)
            if map_fields != reduce_fields:
                raise CompilationError(
                    f"Map and Reduce functions of the index '{definition.name}' must return the same fields: the map "
                    f"returns {', '.join(sorted(map_fields))}, the reduce {', '.join(sorted(reduce_fields))}",
                    "Reduce",
                    definition.reduce,
                )
        names = frozenset(self._reduce.fields) | definition.named_fields
        self.declared_fields = None if creates_fields(self._reduce.stages) else names
        self.fans_out = self._reduce.keeps_rows
        self.row_fields: tuple[str, ...] = () if self.fans_out or self._reduce.has_marks else self._reduce.fields
        self.native: ProgramReduce | None = ProgramReduce(self._reduce.partial, self._reduce.program)
        self.native_part: ProgramReduce | None = ProgramReduce(self._reduce.partial, self._reduce.partial)
        are_plain = [
            field.kind == "key" or (field.kind, field.source) == ("sum", field.name)
            for field in self._reduce.aggregates
        ]
        self.takes_own_results = self.fans_out or (self._reduce.keeps_key and all(are_plain))

    def rows(self, programs: Sequence[Program]) -> ProgramRows | None:
        return ProgramRows(programs, self._reduce.key_program, encode)

    def keys(self, rows: Sequence[bytes]) -> list[bytes | PynoriError]:
        keys: list[bytes | PynoriError] = []
        for row in rows:
            try:
                keys.append(encode(self._reduce.key_program.value(Document.from_bytes(row))))
            except EngineError as error:
                keys.append(from_engine(error))
        return keys

    def reduce(self, jobs: Jobs) -> list[bytes | BaseException]:
        raise AssertionError("a reduce in C# is native")

    def complete(self, reduced: bytes, part: Sequence[bytes]) -> bytes:
        try:
            results = self._reduce.program.documents(list(map(Document.from_bytes, part)))
        except EngineError as error:
            raise from_engine(error) from error
        if len(results) != 1:
            raise OperationFailed("a reduce must return one result for a group")
        return results[0]

    def try_each(self, groups: Sequence[list[bytes]]) -> list[bytes | None]:
        outcomes: list[bytes | None] = []
        for rows in groups:
            try:
                results = self._reduce.program.documents(list(map(Document.from_bytes, rows)))
                outcomes.append(b"".join(results))
            except EngineError:
                outcomes.append(None)
        return outcomes

    def with_other_numbers(self, row: bytes) -> bytes:
        return blittable_bytes(_with_other_numbers(Document.from_bytes(row).to_json(), self._reduce.key_fields))

    def entry(self, row: bytes) -> Result:
        document = Document.from_bytes(row)
        return document.to_python(), document.to_json()

    def entries(self, row: bytes) -> list[Result]:
        fields, json = self.entry(row)
        results = [(fields, json)]
        if self.fans_out:
            texts = msgspec.json.decode(json, type=dict[str, list[msgspec.Raw]])[RESULTS_FIELD]
            results = [
                (result, bytes(text)) for result, text in zip(fields[RESULTS_FIELD], texts, strict=True) if result
            ]
        return [with_marks(*result) for result in results] if self._reduce.has_marks else results


class ScriptReducer:
    """A reduce in JavaScript; rows are JSON."""

    declared_fields: frozenset[str] | None = None
    native: ProgramReduce | None = None
    native_part: ProgramReduce | None = None
    row_fields: tuple[str, ...] = ()
    fans_out = False
    takes_own_results = False

    def __init__(self, definition: IndexDefinition, runner: ProgramRunner, realm: str = "") -> None:
        assert definition.reduce is not None
        sources = tuple(definition.additional_sources.values())
        try:
            self._reduce = JavaScriptReduce(runner, definition.reduce, sources, realm)
        except JavaScriptError as error:
            raise CompilationError(str(error), "Reduce", definition.reduce) from None

    def rows(self, programs: Sequence[Program]) -> ProgramRows | None:
        return None

    def keys(self, rows: Sequence[bytes]) -> list[bytes | PynoriError]:
        keys = self._reduce.keys(rows)
        return [key if isinstance(key, JavaScriptError) else key.encode() for key in keys]

    def reduce(self, jobs: Jobs) -> list[bytes | BaseException]:
        no_object_error = OperationFailed("the reduce must return an object")
        return [
            no_object_error if result is None else result
            for result in self._reduce.reduce_batch([rows for _, rows in jobs])
        ]

    def complete(self, reduced: bytes, part: Sequence[bytes]) -> bytes:
        return reduced

    def try_each(self, groups: Sequence[list[bytes]]) -> list[bytes | None]:
        return [result if isinstance(result, bytes) else None for result in self._reduce.reduce_batch(groups)]

    def with_other_numbers(self, row: bytes) -> bytes:
        return _with_other_numbers(row, ())  # a script gets the key of a group from its first row

    def entry(self, row: bytes) -> Result:
        fields = msgspec.json.decode(row)
        if created := [_created_field(field) for field in dynamic_fields(fields.get(DYNAMIC_FIELDS))]:
            fields[DYNAMIC_FIELDS] = created
        return fields, row

    def entries(self, row: bytes) -> list[Result]:
        return [self.entry(row)]


def _with_other_numbers(json: bytes, kept_fields: Collection[str]) -> bytes:
    """Return the JSON of a row in which each number is larger, except in some fields."""

    def changed(value: Any) -> Any:
        if isinstance(value, dict):
            return {name: changed(inner) for name, inner in value.items()}
        if isinstance(value, list):
            return list(map(changed, value))
        return value + TRIAL_INCREMENT if type(value) in (int, float) else value

    try:
        fields = msgspec.json.decode(json)
    except msgspec.DecodeError:  # a number is out of range
        return json
    return msgspec.json.encode(changed(fields) | {name: fields[name] for name in kept_fields if name in fields})


def _created_field(field: EntryField) -> WithOptions:
    """Return a dynamic field of a script in the form that CreateField gives."""
    name, value, options = script_field(field)
    return WithOptions(DynamicField(name, value), (options or FieldOptions()).to_json())


def check_key(definition: IndexDefinition) -> None:
    """Refuse a reduce in C# that groups by a field which the maps lack. Raises: CompilationError."""
    if definition.reduce is None or definition.type.startswith("JavaScript"):
        return
    reduce = parse_reduce(definition.reduce, sources=definition.additional_sources)
    for node in tree.walk(reduce.key):
        if isinstance(node, tree.Member) and node.source == INPUT and node.name not in reduce.fields:
            raise CompilationError(  # in RavenDB's words
                f"Failed to compile index '{definition.name}': Group by field '{node.name}' was not found on the list "
                f"of index fields ({', '.join(reduce.fields)})",
                "Reduce",
                definition.reduce,
            )


def make_reducer(definition: IndexDefinition, maps: Maps, runner: ProgramRunner, realm: str = "") -> Reducer:
    """Compile the reduce of a definition. Raises: CompilationError."""
    if definition.type.startswith("JavaScript"):
        return ScriptReducer(definition, runner, realm)
    return LinqReducer(definition, maps)
