"""Implements `include`: collects the ids that the results refer to, and appends those documents to the response.

A path is looked up in the result's document, and then in its projection. A document that is already a whole result is
not written again, and a missing one is left out. A document in conflict is only marked as such, and a client learns
more by loading it.

The same clause can include compare-exchange values and *extensions* (counters, time series and revisions), which become
further members of the response.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol

import msgspec
from pynori_core.base import ConflictError

from pynori.errors import LimitExceeded
from pynori.limits import QUERY_INCLUDED_DOCUMENTS_MAX
from pynori.queries import memory
from pynori.queries.json_text import RawObject, cut, decode, fields_of, quoted, split_part
from pynori.queries.match.rows import Row
from pynori.queries.results.extensions import (
    RevisionIncludes,
    WantedExtensions,
    read_counter_includes,
    read_revision_includes,
    read_series_includes,
)
from pynori.queries.values import FUNCTIONS, Values
from pynori.rql.ast import Call, Expression, Parameter, Path, Query, as_path, children, split_path, walk
from pynori.runtime.scheduling import jobs
from pynori.runtime.threadsafe.locking import Locked
from pynori.text.filters import lower

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot, StoredDocument

    from pynori.documents.other_shards import ForeignDocument

# A path whose values get a prefix, as in `Company(companies/)`, or a suffix, as in `Company[{0}/details]`.
AFFIXED = re.compile(r"(?P<path>[^({]+)(?:\((?P<prefix>.*)\)|\[\{0\}(?P<suffix>.*)\])")
_items_of = msgspec.json.Decoder(list[msgspec.Raw]).decode


class ExtensionIncludes(Protocol):
    """Collects one kind of extension, such as counters, for the results of one query."""

    def add(self, ids: Sequence[str], rows: Iterable[Row]) -> None:
        """Note what some results need. Their rows may be made only on demand, so use the ids where they suffice."""

    def members(self, snapshot: DocumentSnapshot) -> dict[str, Any]:
        """Read what was collected, and return it as members of the response."""

    def describe(self, wanted: WantedExtensions) -> None:
        """Record in `wanted` what `members` would read, so that other shards can read it instead."""


BeginExtension = Callable[[], ExtensionIncludes]

# What reads the arguments of a function in `include`, by its name.
EXTENSION_INCLUDES: dict[str, Callable[[Sequence[Call], Query, Values], BeginExtension]] = {
    "counters": read_counter_includes,
    "revisions": read_revision_includes,
    "timeseries": read_series_includes,
}


class IncludeArguments(msgspec.Struct, frozen=True):
    """What the functions in `include` ask for. Requests may share this, so none of them changes it."""

    value_paths: Sequence[Path]  # of the keys of compare-exchange values
    extensions: Mapping[str, BeginExtension]  # by the name of the function


class IncludeClause(Locked):
    """The `include` of a query, sorted by kind. The requests of a shape share one, in any thread."""

    def __init__(self, query: Query) -> None:
        super().__init__()
        self.query = query
        self.paths = tuple(item.without(query.source.alias) for item in query.includes if isinstance(item, Path))
        calls: dict[str, list[Call]] = {}  # by the name of the function
        for item in query.includes:
            if isinstance(item, Call):
                calls.setdefault(item.name, []).append(item)
        self._value_arguments = [argument for (argument,) in (call.arguments for call in calls.get("cmpxchg", ()))]
        self._extension_calls = {name: calls[name] for name in EXTENSION_INCLUDES if name in calls}
        self.has_members = bool(self._value_arguments or self._extension_calls)  # whether it adds some to a response
        self.is_explained = "explanations" in calls
        arguments = [argument for item in query.includes for argument in children(item)]
        self._is_constant = not any(_may_vary(node) for argument in arguments for node in walk(argument))
        self._constant_arguments: IncludeArguments | None = None

    def read_arguments(self, values: Values) -> IncludeArguments:
        """Return the arguments for a request. They are read only once if all of them are written in the query."""
        if self._constant_arguments is not None:
            return self._constant_arguments
        value_paths = []
        for argument in self._value_arguments:
            path = as_path(argument) or Path(split_path(values.text(argument, "the path of cmpxchg()")))
            value_paths.append(path.without(self.query.source.alias))
        extensions = {}
        for name, calls in self._extension_calls.items():
            extensions[name] = EXTENSION_INCLUDES[name](calls, self.query, values)
        arguments = IncludeArguments(value_paths, extensions)
        if self._is_constant:
            with self._lock:
                self._constant_arguments = arguments
        return arguments


def _may_vary(node: Expression) -> bool:
    """Return whether a node may have another value in the next request."""
    return isinstance(node, Parameter) or (isinstance(node, Call) and node.name in FUNCTIONS)


class Includes:
    """What the results of one query include."""

    def __init__(
        self, clause: IncludeClause, values: Values, by_scripts: Mapping[tuple[str, str], None], *, are_whole: bool
    ) -> None:
        """Begin to collect the includes of one request.

        by_scripts: what the query's scripts have included so far. It grows while results are produced.
        are_whole: the results are whole documents, so none of them needs to be included again.
        """
        arguments = clause.read_arguments(values)
        self._by_scripts = by_scripts
        self._are_whole = are_whole
        self.paths = clause.paths
        self._values = values
        self._value_paths = arguments.value_paths
        self._extensions: dict[str, ExtensionIncludes] = {}
        for name, begin in arguments.extensions.items():
            self._extensions[name] = begin()
        self._value_keys: dict[str, None] = {}
        self._ids: dict[str, str] = {}  # as written, by lower case, in the order in which they were met
        self._result_ids: set[str] = set()  # in lower case, of the results that are whole documents

    @property
    def wanted(self) -> bool:
        """Whether results name anything to include."""
        return bool(self.paths or self._value_paths or self._extensions)

    @property
    def may_have_documents(self) -> bool:
        """Whether the results so far may have named a document."""
        return bool(self._ids or self._by_scripts)

    def add(self, row: Row, result: bytes) -> None:
        """Collect what one result refers to. `result` is the JSON that the projection made of the row."""
        if self._extensions or self._value_paths:
            self.add_for_members((row.id,), (row,), result)
        if not self.paths and not self._by_scripts:
            return
        count_before = len(self._result_ids) + len(self._ids)
        if self._are_whole:
            self._result_ids.add(lower(row.id))
        for path in self.paths:
            ids_by_names = self._ids_at_path(row, result, path.names) if path.names != path.parts else []
            for id in ids_by_names or self._ids_at_path(row, result, path.parts):
                self._ids.setdefault(lower(id), id)
        memory.hold((len(self._result_ids) + len(self._ids) - count_before) * memory.VALUE_SIZE_BYTES)
        self._check_count()

    def add_for_members(self, ids: Sequence[str], rows: Iterable[Row], result: bytes = b"") -> None:
        """Take in the extensions and compare-exchange values that rows name, but not the documents.

        ids: those of the rows. result: what a projection has made of the one row, if keys may be in there.
        """
        for extension in self._extensions.values():
            extension.add(ids, rows)
        if not self._value_paths:
            return
        for row in rows:
            jobs.check()
            for path in self._value_paths:
                for key in self._ids_at_path(row, result, path.parts):
                    self._value_keys[key] = None

    def _ids_at_path(self, row: Row, result: bytes, parts: tuple[str, ...]) -> list[str]:
        """Return the ids at a path: in a loaded document, in the row's document or, failing that, in its result."""
        if parts == ("id()",):
            return [row.id] if row.id else []
        if len(parts) > 1 and parts[0] in row.loaded:
            loaded = row.loaded[parts[0]]
            documents = loaded if isinstance(loaded, list) else [] if loaded is None else [loaded]
            return [id for document in documents for id in ids_at(document, parts[1:])]
        ids = ids_at(row.fields, parts)
        if not ids and not self._are_whole and result.startswith(b"{"):
            return ids_at(fields_of(result), parts)
        return ids

    def compare_exchange_values(self) -> dict[str, Any] | None:
        """The compare-exchange values that results name by their keys; None when the query includes none."""
        keys = list(self._value_keys)
        if self._by_scripts:
            keys += [key for kind, key in self._by_scripts if kind == "cmpxchg"]
        if not self._value_paths and not keys:
            return None
        values = {}
        for key in filter(None, keys):  # An empty string names no value.
            values[key] = self._values.compare_exchange(key) or {"Key": key, "Index": -1, "Value": None}
        return values

    def extension_members(self, snapshot: DocumentSnapshot) -> dict[str, Any]:
        """Return the members of the response for the included counters, time series and revisions."""
        members: dict[str, Any] = {}
        for extension in self._all_extensions():
            members |= extension.members(snapshot)
        return members

    def wanted_extensions(self) -> WantedExtensions:
        """Return what `extension_members` would read."""
        wanted = WantedExtensions()
        for extension in self._all_extensions():
            extension.describe(wanted)
        return wanted

    def wanted_ids(self) -> tuple[list[str], list[str]]:
        """Return the ids of the documents to include, and in lower case those of the results that need not be."""
        self._take_from_scripts()
        return list(self._ids.values()), list(self._result_ids)

    def _all_extensions(self) -> Iterable[ExtensionIncludes]:
        extensions = self._extensions
        if self._by_scripts and any(kind == "revisions" for kind, _ in self._by_scripts):
            extensions = dict(extensions)
            revisions = extensions.pop("revisions", None) or RevisionIncludes()
            assert isinstance(revisions, RevisionIncludes)
            revisions.add_from_scripts(self._by_scripts)
            extensions["revisions"] = revisions
        return extensions.values()

    def members(self, snapshot: DocumentSnapshot) -> dict[str, Any]:
        """Return the members of the response for both extensions and compare-exchange values."""
        members = self.extension_members(snapshot) if self._extensions or self._by_scripts else {}
        if (included_values := self.compare_exchange_values()) is not None:
            members["CompareExchangeValueIncludes"] = included_values
        return members

    def _take_from_scripts(self) -> None:
        for kind, id in self._by_scripts:
            if kind == "document":
                self._ids.setdefault(lower(id), id)
        self._check_count()

    def _check_count(self) -> None:
        check_included_count(len(self._ids))

    def write(self, snapshot: DocumentSnapshot) -> Iterator[bytes]:
        """The properties of `Includes`, without its braces."""
        self._take_from_scripts()
        read = partial(snapshot.get, conflict_raises=True)
        separator = b""
        for lowered, id in self._ids.items():
            if lowered not in self._result_ids and (member := included_member(id, read)):
                yield separator + member
                separator = b","


def check_included_count(count: int) -> None:
    """Raise LimitExceeded if a query includes too many documents."""
    if count > QUERY_INCLUDED_DOCUMENTS_MAX:
        name = f"QUERY_INCLUDED_DOCUMENTS_MAX ({QUERY_INCLUDED_DOCUMENTS_MAX})"
        raise LimitExceeded(f"the query includes more documents than {name}")


def included_member(id: str, read: Callable[[str], StoredDocument | ForeignDocument | None]) -> bytes:
    """Return the property of `Includes` for a document, or nothing if it is missing. `read` raises at a conflict."""
    try:
        document = read(id)
    except ConflictError:
        # Node's client demands a change vector before it looks at the mark.
        return b'%b:{"@metadata":{"@id":%b,"@change-vector":"","@conflict":true}}' % (quoted(id), quoted(id))
    return (
        b"" if document is None else quoted(document.id) + b":" + document.json
    )  # The key is the id in its stored case.


def ids_at(fields: RawObject, parts: tuple[str, ...]) -> list[str]:
    """The ids at a path. It has the forms of a load's path (`pynori_core/documents/includes.pxd`), and `[n]`."""
    if len(parts) == 1 and parts[0].isalnum() and (json := bytes(fields.get(parts[0], b""))).startswith(b'"'):
        return [decode(json)]  # the usual case: a plain name that holds a string
    prefix = suffix = ""
    if parts[-1].endswith((")", "]")) and (affixed := AFFIXED.fullmatch(".".join(parts))):
        parts = split_path(affixed["path"])
        prefix = affixed["prefix"] or ""
        suffix = affixed["suffix"] or ""
    texts: list[str] = []
    _add_texts_in_object(texts, fields, parts, is_entered=False)
    if not (prefix or suffix):
        return texts
    return [id for text in texts for id in (prefix + text + suffix, text)]


def _add_texts_in_object(texts: list[str], fields: RawObject, parts: tuple[str, ...], is_entered: bool) -> None:
    """Append the texts at a path in an object. is_entered: the path has `[]` after this object."""
    name, entered = (parts[0], None) if parts[0] in fields else split_part(parts[0])
    if name in fields:
        value_json = cut(fields, parts[:1]) if isinstance(entered, int) else bytes(fields[name])
        _add_texts(texts, value_json or b"null", parts[1:], entered == "[]")
    elif name == "$Keys" and len(parts) == 1:
        texts.extend(fields)
    elif name == "$Values" or is_entered:
        for value in fields.values():
            _add_texts(texts, bytes(value), parts[1:] if name == "$Values" else parts)


def _add_texts(texts: list[str], json: bytes, parts: tuple[str, ...], is_entered: bool = False) -> None:
    """Append the strings and whole numbers at a path below a value."""
    if json.startswith(b"["):
        for item in _items_of(json):
            _add_texts(texts, bytes(item), parts)
    elif parts:
        if json.startswith(b"{"):
            _add_texts_in_object(texts, fields_of(json), parts, is_entered)
    elif json.startswith(b'"'):
        texts.append(decode(json))
    elif json.removeprefix(b"-").isdigit():
        texts.append(json.decode())
