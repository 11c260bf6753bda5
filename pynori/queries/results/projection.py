"""Implements `select`: turns rows into the JSON of results, as whole documents, chosen fields, or a script's output.

`projector_of` picks the *projector* for a query. Fields are cut out of the documents' JSON text, so that numbers keep
their digits. A projected result has `@projection` in its metadata, in addition to its document's metadata. Rows come in
batches, because a script runs on many rows in one call.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import compress
from typing import Final, Protocol

import msgspec

from pynori.documents.script_extensions import ANSWERS, Answers
from pynori.errors import InvalidQuery
from pynori.indexes.auto import count_field, sum_field
from pynori.letters import to_lower
from pynori.queries import values
from pynori.queries.dependencies import script_facts
from pynori.queries.json_text import (
    METADATA,
    cut,
    encode,
    fields_of,
    quoted,
    split_part,
    with_metadata,
)
from pynori.queries.match.rows import Row
from pynori.queries.plan.grouping import grouped_path, is_whole_key, key_names, script_sums
from pynori.queries.request import ProjectionBehavior
from pynori.queries.results.extensions import counter_getter
from pynori.queries.results.names import names_of, stored_names
from pynori.queries.values import Values
from pynori.rql.ast import (
    Call,
    Expression,
    Literal,
    Parameter,
    Path,
    Query,
    SelectField,
    as_path,
    declared_functions,
    is_id,
    walk,
)
from pynori.rql.functions import misused


def group_script(text: str, query: Query) -> str:
    """Wrap the script that projects a group, to give it `key()`, `count()` and `sum(x => x.Price)`.

    A name that the query already uses is not defined. The index has computed the sums, so `sum` just calls its function
    once, on an object that has each sum at its path.
    """
    keys = key_names(query)
    key = field_script(keys[0]) if len(keys) == 1 else _object_script({name: field_script(name) for name in keys})
    sums = _nested_object_script({path: field_script(sum_field(path, keys)) for path in script_sums(query)})
    functions = {"key": f"() => ({key})", "count": f"() => {field_script(count_field(keys))}", "sum": f"f => f({sums})"}
    names_in_use = {query.source.alias, *(load.alias for load in query.loads), *declared_functions(query)}
    names = [name for name in functions if name in text and name not in names_in_use]
    return f"(({', '.join(names)}) => ({text}))({', '.join(functions[name] for name in names)})" if names else text


def field_script(name: str) -> str:
    """Return the JavaScript that reads a field of a group. The field's name is a whole path, which may have dots."""
    return f"this[{quoted(name).decode()}]"


def _nested_object_script(values: Mapping[str, str]) -> str:
    """An object that has these expressions at their paths."""
    below: dict[str, dict[str, str]] = {}
    for path, value in values.items():
        name, _, rest = path.partition(".")
        below.setdefault(name, {})[rest] = value
    return _object_script({name: inner.get("") or _nested_object_script(inner) for name, inner in below.items()})


def _object_script(values: Mapping[str, str]) -> str:
    return "{" + ", ".join(f"{quoted(name).decode()}: {value}" for name, value in values.items()) + "}"


NULL = b"null"
OPEN_BRACKET, OPEN_BRACE = b"[{"
THIS: Final = Path(("this",))  # the document, in JavaScript
# What gives the JSON of one field of a row; None: the field is left out.
Getter = Callable[[Row], bytes | None]


class Projector(Protocol):
    """Makes the results of rows: one, several, or None for a document that is gone."""

    def render(self, rows: Sequence[Row]) -> Iterable[bytes | list[bytes] | None]: ...


class ScriptRunner(Protocol):
    """Runs an expression in JavaScript over rows. Its names are the source's alias and those of `load`."""

    def begin(self, rows: Sequence[Row]) -> bool:
        """Start on rows that `run` will get later, in the same order. Return False if reading ahead gains nothing."""

    def forget_begun(self) -> None:
        """Give up the rows that were begun, so that `run` takes any others."""

    def run(self, rows: Sequence[Row]) -> list[bytes]: ...


class Sources(msgspec.Struct, frozen=True):
    """What a projection needs besides the rows.

    script: returns a runner for a JavaScript expression.
    kept: the rows carry the fields that the index stores.
    """

    values: Values
    script: Callable[[str], ScriptRunner]
    kept: bool = False
    behavior: ProjectionBehavior = ProjectionBehavior.DEFAULT
    # The metadata has only `@projection`. For `distinct`, that makes equal results equal texts.
    bare_metadata: bool = False
    omits_missing: bool = False  # Leave out all missing fields, and not only those written with the alias.
    answers: Answers | None = None  # how counters are read, if some may be in other shards

    def metadata(self, row: Row) -> bytes:
        """The metadata of a projection: `@projection`, and its document's own."""
        raw = None if self.bare_metadata or row.is_group else row.metadata_json()
        if raw is None:
            return b'{"@projection":true}'
        return raw[:-1] + metadata_end(row.score)


def metadata_end(score: float | None) -> bytes:
    """Return the text that replaces the closing brace of a document's metadata in a projection."""
    return b',"@projection":true}' if score is None else b',"@projection":true,"@index-score":%b}' % encode(score)


def projector_of(query: Query, sources: Sources) -> Projector:
    """The projector for the query's `select`. Raises InvalidQuery."""
    select = query.select
    if select is None:
        return WholeDocuments()
    if (script := result_script(query)) is not None:
        return ScriptResults(sources.script(script), sources)
    if len(select.fields) == 1:
        single = _whole_result_projector(select.fields[0], query, sources)
        if single is not None:
            return single
    return Fields(query, select.fields, sources)


def result_script(query: Query) -> str | None:
    """Return the expression in JavaScript that gives a whole result, or None if `select` has none."""
    select = query.select
    if select is None:
        return None
    if select.script is not None:
        return group_script(select.script.text, query) if query.group_by else select.script.text
    if len(select.fields) != 1 or select.fields[0].alias is not None:
        return None
    expression = select.fields[0].expression
    is_declared = isinstance(expression, Call) and expression.name in declared_functions(query)
    return script_text(expression, query) if is_declared else None


def projected_parameters(query: Query) -> set[str]:
    """Return the names of the parameters whose values may appear in results."""
    fields = () if query.select is None else query.select.fields
    selected = {node.name for field in fields for node in walk(field.expression) if isinstance(node, Parameter)}
    return selected | script_facts(query).parameters


def _whole_result_projector(selected: SelectField, query: Query, sources: Sources) -> Projector | None:
    """Return the projector for a `select` whose one expression is the whole result, or None if `Fields` is needed.

    Such an expression is the source's alias, or a loaded document's alias.
    """
    expression = selected.expression
    if isinstance(expression, Path) and len(expression.parts) == 1 and not expression.quoted:
        name, _ = split_part(expression.parts[0])
        if name == query.source.alias:
            return WholeDocuments()
        if name in (load.alias for load in query.loads):
            return LoadedWhole(name, sources)
    return None


def script_text(expression: Expression, query: Query) -> str:
    """A value as JavaScript: a call of a declared function, or what may stand among its arguments."""
    if isinstance(expression, Call):
        arguments = expression.arguments or ((THIS,) if is_id(expression) else ())
        return f"{expression.name}({', '.join(script_text(argument, query) for argument in arguments)})"
    if isinstance(expression, Path) and not expression.quoted:
        names = (*THIS.parts, query.source.alias, *(load.alias for load in query.loads))
        if expression.parts[0] in names:
            return expression.parts[0] + _accessors(expression.names[1:])
        is_whole = query.group_by and (len(expression.parts) == 1 or expression.text in key_names(query))
        return field_script(expression.text) if is_whole else "this" + _accessors(expression.names)
    if isinstance(expression, Parameter):
        return "$" + expression.name
    if isinstance(expression, Literal | Path):
        return encode(expression.value if isinstance(expression, Literal) else expression.text).decode()
    raise InvalidQuery("a declared function takes fields, values and calls as arguments")


def _accessors(names: Sequence[str]) -> str:
    return "".join(
        f".{name}" if name.partition("[")[0].isidentifier() else f"[{quoted(name).decode()}]" for name in names
    )


# ---------------------------------------------------------------- whole documents


class WholeDocuments:
    """Documents as they are, with score and distance in their metadata where there are any."""

    def render(self, rows: Sequence[Row]) -> list[bytes | None]:
        return [self._one(row) for row in rows]

    def _one(self, row: Row) -> bytes | None:
        json = row.json
        if json is not None and row.is_group and METADATA not in row.fields:
            # Clients look into the metadata of every result, also of one that stands for no document.
            return json[:-1] + (b"," if row.fields else b"") + b'"@metadata":{}}'
        if json is None or (row.score is None and row.distance is None):
            return json
        metadata_members = []
        if row.score is not None:
            metadata_members.append(b'"@index-score":' + encode(row.score))
        if row.distance is not None:
            metadata_members.append(b'"@spatial":' + encode({"Distance": row.distance}))
        return with_metadata(json, b",".join(metadata_members))


class MetadataOnly:
    """Nothing of documents but their metadata."""

    def render(self, rows: Sequence[Row]) -> list[bytes | None]:
        return [row.with_only_metadata() for row in rows]


class LoadedWhole:
    """The projector for `select` of a loaded document's alias. A missing document gives an object without fields."""

    def __init__(self, alias: str, sources: Sources) -> None:
        self._alias = alias
        self._sources = sources

    def render(self, rows: Sequence[Row]) -> list[bytes | list[bytes] | None]:
        return [self._one(row) for row in rows]

    def _one(self, row: Row) -> bytes | list[bytes]:
        loaded = row.loaded.get(self._alias)
        if isinstance(loaded, list):
            return [encode(document) for document in loaded]
        return b'{"@metadata":%b}' % self._sources.metadata(row) if loaded is None else encode(loaded)


def loaded_json(row: Row, alias: str) -> bytes | None:
    """A loaded document (or an array of them) as JSON; None when there is none."""
    loaded = row.loaded.get(alias)
    return None if loaded is None else encode(loaded)


# ---------------------------------------------------------------- fields


class Fields:
    """The projector for a list of fields. It makes one getter for each, and joins their values with the metadata."""

    def __init__(self, query: Query, fields: Sequence[SelectField], sources: Sources) -> None:
        self._sources = sources
        self._query = query
        self._grouped = bool(query.group_by)
        self._alias = query.source.alias
        self._loads = {load.alias for load in query.loads}
        self._declared = declared_functions(query)
        named = zip(names_of(fields, query), fields, strict=True)
        self._getters = [(quoted(name) + b":", self._getter(field)) for name, field in named]
        self._scripts = [getter for _, getter in self._getters if isinstance(getter, ScriptGetter)]

    def render(self, rows: Sequence[Row]) -> list[bytes | None]:
        for script in self._scripts:
            script.prepare(rows)
        return [None if row.json is None else self._one(row) for row in rows]

    def _one(self, row: Row) -> bytes:
        pieces = []
        for name, getter in self._getters:
            value = getter(row)
            if value is not None:
                pieces.append(name + value)
        pieces.append(b'"@metadata":' + self._sources.metadata(row))
        return b"{" + b",".join(pieces) + b"}"

    def _getter(self, selected: SelectField) -> Getter:
        expression = selected.expression
        if isinstance(expression, Literal) and selected.alias is None:
            # A quoted string may be the name of a field that is also a keyword.
            expression = as_path(expression) or expression
        if self._grouped:
            return self._group_getter(expression)
        if isinstance(expression, Path):
            return self._path_getter(expression)
        if isinstance(expression, Literal | Parameter):
            constant = self._sources.values.json_of(expression)
            return lambda row: constant
        if isinstance(expression, Call):
            return self._call_getter(expression)
        raise InvalidQuery("select takes fields, values and calls")

    def _group_getter(self, expression: Expression) -> Getter:
        """A key or an aggregation of a group, whose properties are named by paths as a whole."""
        query = self._query
        if is_whole_key(expression, query):
            pieces = [(quoted(name) + b":", name) for name in key_names(query)]
            return lambda row: b"{%b}" % b",".join(head + bytes(row.fields.get(name, NULL)) for head, name in pieces)
        path = grouped_path(expression, query) or as_path(expression)
        if path is None:
            raise InvalidQuery("a query with group by can select only keys, count() and sum()")
        text = path.without(self._alias).text
        lowered = to_lower(text)

        def get(row: Row) -> bytes:
            value = row.fields.get(text)
            if value is None:
                value = next((candidate for name, candidate in row.fields.items() if to_lower(name) == lowered), None)
            return NULL if value is None else bytes(value)

        return get

    def _path_getter(self, path: Path) -> Getter:
        parts = path.parts
        alias, _ = split_part(parts[0])
        if alias in self._loads and not path.quoted:
            if len(parts) == 1:
                return lambda row: loaded_json(row, alias)
            return lambda row: loaded_field(row, (alias, *parts[1:]))
        if parts == (self._alias,):
            return lambda row: row.json
        document_path = path.without(self._alias)
        has_alias = document_path is not path
        missing = None if self._sources.omits_missing or has_alias else NULL
        get = self._document_getter(document_path, missing)
        return self._stored_getter(document_path, get) if self._sources.kept else get

    def _document_getter(self, path: Path, missing: bytes | None) -> Getter:
        """Return a getter that cuts a field out of the row's document, and gives `missing` if it is not there."""
        names, parts = path.names, path.parts
        is_required = self._sources.behavior is ProjectionBehavior.FROM_DOCUMENT_OR_THROW
        if names == parts and not is_required:
            return lambda row: cut(row.fields, parts) or missing

        def get(row: Row) -> bytes | None:
            value = cut(row.fields, names) or cut(row.fields, parts)
            if value is None and is_required:
                raise InvalidQuery(
                    f"Could not extract field '{path.text}' from document '{row.id}', because document does not "
                    "contain such a field."
                )
            return value or missing

        return get

    def _stored_getter(self, path: Path, of_document: Getter) -> Getter:
        """Return a getter that reads the index's stored field or, if the behavior allows, the document's."""
        name, underscored_name = stored_names(path)
        behavior = self._sources.behavior

        def get(row: Row) -> bytes | None:
            value = row.kept_field(name) or row.kept_field(underscored_name)
            if value is not None:
                return value
            if behavior is ProjectionBehavior.FROM_INDEX_OR_THROW:
                raise InvalidQuery(f"the field '{path.text}' is not stored in the index")
            return None if behavior is ProjectionBehavior.FROM_INDEX else of_document(row)

        return get

    def _call_getter(self, call: Call) -> Getter:
        if call.name in self._declared:
            return ScriptGetter(self._sources.script(script_text(call, self._query)))
        return GETTERS[call.name](self, call)

    def _constant_getter(self, call: Call) -> Getter:
        constant = encode(self._sources.values.of(call))
        return lambda row: constant

    def _counter_getter(self, call: Call) -> Getter:
        return counter_getter(call, self._query, self._sources.values, self._sources.answers or ANSWERS)

    def _score_getter(self, call: Call) -> Getter:
        return lambda row: encode(row.score)

    def _id_getter(self, call: Call) -> Getter:
        argument = call.arguments[0] if call.arguments else None
        if isinstance(argument, Path) and argument.parts[0] in self._loads:
            metadata_id = (argument.parts[0], METADATA, "@id")
            return lambda row: loaded_field(row, metadata_id)
        return lambda row: quoted(row.id)

    def _metadata_getter(self, call: Call) -> Getter:
        path = as_path(call.arguments[0])
        if path is None or (path.text != self._alias and path.text not in self._loads):
            raise misused(call)
        return self._path_getter(Path((path.text, METADATA)))


# The method that makes the getter for each function of `select`.
GETTERS: Final[dict[str, Callable[[Fields, Call], Getter]]] = {
    "id": Fields._id_getter,
    "getMetadata": Fields._metadata_getter,
    "counter": Fields._counter_getter,
    "counterRaw": Fields._counter_getter,
    "score": Fields._score_getter,
    **dict.fromkeys(values.FUNCTIONS, Fields._constant_getter),
}


def loaded_field(row: Row, parts: Sequence[str]) -> bytes | None:
    """A field of a loaded document; None when it has none. Several documents give one flat array."""
    loaded = row.loaded.get(parts[0])
    if loaded is None:
        return None
    if isinstance(loaded, list):
        texts = (cut(item, parts[1:]) or b"[]" for item in loaded)
        return b"[%b]" % b",".join(filter(None, (item[1:-1] if item[0] == OPEN_BRACKET else item for item in texts)))
    return cut(loaded, parts[1:])


# ---------------------------------------------------------------- scripts


class ScriptGetter:
    """Gives a field by a declared function, which runs once for a batch of rows."""

    def __init__(self, runner: ScriptRunner) -> None:
        self._runner = runner
        self._results: dict[int, bytes] = {}

    def prepare(self, rows: Sequence[Row]) -> None:
        present = [row for row in rows if row.json is not None]
        self._results = {id(row): result for row, result in zip(present, self._runner.run(present), strict=True)}

    def __call__(self, row: Row) -> bytes:
        return self._results[id(row)]


class ScriptResults:
    """Gives whole results by a script. Objects get metadata. Each object of an array is a result of its own."""

    def __init__(self, runner: ScriptRunner, sources: Sources) -> None:
        self._runner = runner
        self._sources = sources

    def begin(self, rows: Sequence[Row]) -> bool:
        """Start the script on these rows ahead of `render`, like `ScriptRunner.begin`."""
        return self._runner.begin([row for row in rows if row.json])

    def forget_begun(self) -> None:
        self._runner.forget_begun()

    def render(self, rows: Sequence[Row]) -> list[bytes | list[bytes] | None]:
        texts = [row.json for row in rows]
        script_results = iter(self._runner.run(list(compress(rows, texts))))
        finished: list[bytes | list[bytes] | None] = []
        shows_metadata = not self._sources.bare_metadata
        score: float | None = None
        metadata_ending = metadata_end(score)
        for row, text in zip(rows, texts, strict=True):
            if not text:
                finished.append(None)
                continue
            result = next(script_results)
            properties, metadata_key, metadata = text.rpartition(b'"@metadata":')
            # A fast path with the same result as `_finish`, for the usual case: the script returns an object without
            # metadata, and the document has one `@metadata`.
            if (
                shows_metadata
                and metadata_key
                and row.id
                and result[:2] == b'{"'
                and metadata_key not in properties
                and metadata_key not in result
            ):
                if row.score is not score:
                    score, metadata_ending = row.score, metadata_end(row.score)
                finished.append(b"%b,%b%b%b}" % (result[:-1], metadata_key, metadata[:-2], metadata_ending))
            else:
                finished.append(self._finish_all(row, result))
        return finished

    def _finish_all(self, row: Row, result: bytes) -> bytes | list[bytes] | None:
        """Turn what the script returned for a row into its result, or into several if it is an array."""
        if result[0] != OPEN_BRACKET:
            return self._finish(row, result)
        finished = (self._finish(row, bytes(item)) for item in msgspec.json.decode(result, type=list[msgspec.Raw]))
        return [item for item in finished if item is not None]

    def _finish(self, row: Row, result: bytes) -> bytes | None:
        """Add the row's metadata to an object that has none. Null gives no result, and other values are unchanged."""
        if result[0] != OPEN_BRACE:
            return None if result == NULL else result
        if result.find(b'"@metadata"') > 0 and METADATA in fields_of(result):
            return result
        separator = b"" if result == b"{}" else b","
        return result[:-1] + separator + b'"@metadata":' + self._sources.metadata(row) + b"}"
