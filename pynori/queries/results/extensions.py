"""Implements counters, revisions and time series in `include`, and `counter()` and `counterRaw()` in `select`.

These are the *extensions* of a document. The functions for counters and time series may take the *owner* as their first
argument: an alias, or a field that holds a document's id. Without it, they refer to the result's own document. The
classes here implement `ExtensionIncludes` of `includes.py`.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Sequence
from functools import partial, reduce
from typing import TYPE_CHECKING, Any

import msgspec
from pynori_core.documents import DocumentSnapshot

from pynori.documents.counters import ALL_COUNTERS, check_included, included_counters
from pynori.documents.revisions import included_revisions, moment_ticks
from pynori.documents.script_extensions import Answers
from pynori.documents.series.includes import Include, included_series
from pynori.documents.series.times import Period, Range
from pynori.errors import InvalidQuery, LimitExceeded
from pynori.limits import QUERY_INCLUDED_DOCUMENTS_MAX
from pynori.queries.json_text import METADATA, cut, decode, encode
from pynori.queries.match.rows import Row
from pynori.queries.values import Values
from pynori.rql.ast import Call, Path, Query, split_path
from pynori.rql.functions import misused
from pynori.rql.series import duration
from pynori.runtime.scheduling import jobs

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot

CounterNames = tuple[str, ...]  # each name once; no names stand for all counters of a document


class WantedSeries(msgspec.Struct, array_like=True, frozen=True):
    """An `Include` of one document, in a form that can be sent to another node."""

    id: str
    name: str
    range: Range | None
    period: Period | None
    last_count: int

    @classmethod
    def of(cls, id: str, include: Include) -> WantedSeries:
        part = include.part
        range = part if isinstance(part, Range) else None
        period = part if isinstance(part, Period) else None
        return cls(id, include.name, range, period, part if isinstance(part, int) else 0)

    @property
    def include(self) -> Include:
        return Include(self.name, self.range or self.period or self.last_count)


class WantedRevisions(msgspec.Struct, array_like=True):
    """The revisions with some change vectors, and those that some documents had at a time in ticks."""

    change_vectors: list[str]
    ids: list[str]
    before: int | None


class WantedExtensions(msgspec.Struct, array_like=True):
    """The extensions that results include, for a sharded database to read where they are. None: none of that kind."""

    counters: dict[str, CounterNames] | None = None
    series: list[WantedSeries] | None = None
    revisions: WantedRevisions | None = None

    def members(self, snapshot: DocumentSnapshot) -> dict[str, Any]:
        """Return the members that the response gets. The snapshot must have all documents that are named."""
        members: dict[str, Any] = {}
        if self.counters is not None:
            members |= _counter_members(snapshot, self.counters)
        if self.series is not None:
            members |= included_series(snapshot, [(wanted.id, wanted.include) for wanted in self.series])
        if (revisions := self.revisions) is not None:
            members |= included_revisions(snapshot, revisions.change_vectors, revisions.ids, revisions.before)
        return members


def _is_own(path: Path | None, query: Query) -> bool:
    """Return whether the owner of an extension is the result's own document."""
    return path is None or path.parts == (query.source.alias,)


def owner_ids(row: Row, path: Path | None, query: Query) -> list[str]:
    """Return the ids of the documents that a path refers to. For None, that is the row's own document."""
    if path is None or _is_own(path, query):
        return [row.id] if row.id else []
    jobs.check()  # the row may have to read its document
    if path.parts[0] in row.loaded:
        loaded = row.loaded[path.parts[0]]
        documents = loaded if isinstance(loaded, list) else [] if loaded is None else [loaded]
        # An alias without a further path stands for the ids of the loaded documents themselves.
        path_values = [decode(cut(value, path.parts[1:] or (METADATA, "@id")) or b"null") for value in documents]
    else:
        path_values = row.values_at(path.without(query.source.alias).text)
    return [value for value in path_values if isinstance(value, str) and value]


def counter_getter(call: Call, query: Query, values: Values, answers: Answers) -> Callable[[Row], bytes]:
    """Return a function that gives the JSON of a selected counter for a row. Raises InvalidQuery."""
    *leading_arguments, name_argument = call.arguments
    owner = leading_arguments[0] if leading_arguments else None
    if owner is not None and not isinstance(owner, Path):
        raise misused(call)
    name = (
        name_argument.text if isinstance(name_argument, Path) else values.text(name_argument, "the name of a counter")
    )
    read = answers[call.name]
    missing = b"{}" if call.name == "counterRaw" else b"null"

    def get(row: Row) -> bytes:
        ids = owner_ids(row, owner, query)
        counter = read(row.snapshot, ids[0], name) if ids else None
        return missing if counter is None else encode(counter)

    return get


def read_counter_includes(calls: Sequence[Call], query: Query, values: Values) -> Callable[[], CounterIncludes]:
    """Read the arguments of `include counters()`, and return a function that begins to collect those counters."""
    wanted: list[tuple[Path | None, CounterNames]] = []
    for call in calls:
        first = call.arguments[0] if call.arguments else None
        owner = first if isinstance(first, Path) and not first.quoted else None
        names = values.scalars(call.arguments if owner is None else call.arguments[1:])
        if not all(isinstance(name, str) for name in names):
            raise misused(call)
        wanted.append((owner, () if ALL_COUNTERS in names else tuple(dict.fromkeys(map(str, names)))))
    own_names = None
    if all(_is_own(owner, query) for owner, _ in wanted):
        own_names = reduce(join_names, [names for _, names in wanted])
    return partial(CounterIncludes, query, wanted, own_names)


class CounterIncludes:
    """The counters that the results of one query include."""

    def __init__(
        self, query: Query, wanted: Sequence[tuple[Path | None, CounterNames]], own_names: CounterNames | None
    ) -> None:
        """`own_names` has all wanted names if they all belong to the results' own documents, and is None otherwise."""
        self._query = query
        self._wanted = wanted
        self._own_names = own_names
        self._names: dict[str, CounterNames] = {}  # by the id of the document

    def add(self, ids: Sequence[str], rows: Iterable[Row]) -> None:
        if self._own_names is not None:
            self._names.update(dict.fromkeys(filter(None, ids), self._own_names))  # a group has no id
        else:
            self._add_by_paths(rows)
        check_included(len(self._names))

    def _add_by_paths(self, rows: Iterable[Row]) -> None:
        for row in rows:
            for owner, names in self._wanted:
                for id in owner_ids(row, owner, self._query):
                    earlier_names = self._names.setdefault(id, names)
                    if earlier_names is not names:
                        self._names[id] = join_names(earlier_names, names)

    def members(self, snapshot: DocumentSnapshot) -> dict[str, Any]:
        return _counter_members(snapshot, self._names.copy())

    def describe(self, wanted: WantedExtensions) -> None:
        wanted.counters = self._names


def _counter_members(snapshot: DocumentSnapshot, names: dict[str, CounterNames]) -> dict[str, Any]:
    return {"CounterIncludes": included_counters(snapshot, names), "IncludedCounterNames": names}


def join_names(earlier: CounterNames, later: CounterNames) -> CounterNames:
    """Return the union of two sets of counter names, where an empty one stands for all counters."""
    if not earlier or not later:
        return ()
    return tuple(dict.fromkeys(earlier + later))


DATE = re.compile(r"\d{4}-\d\d-\d\d")


def read_revision_includes(calls: Sequence[Call], query: Query, values: Values) -> Callable[[], RevisionIncludes]:
    """Read the arguments of `include revisions()`, and return a function that begins to collect those revisions.

    Each argument is a timestamp, or the path of change vectors.
    """
    paths: list[str] = []
    before: int | None = None
    for call in calls:
        for argument in call.arguments:
            text = argument.text if isinstance(argument, Path) else values.text(argument, "an argument of revisions()")
            if not DATE.match(text):
                paths.append(Path(split_path(text)).without(query.source.alias).text)
            elif before is None:
                before = moment_ticks(text, "the timestamp of revisions()")
            else:
                raise InvalidQuery("a query can include the revisions of only one timestamp")
    return partial(RevisionIncludes, paths, before)


class RevisionIncludes:
    """The revisions that a query includes: by the change vectors at some paths, and by a time in ticks."""

    def __init__(self, paths: Sequence[str] = (), before: int | None = None) -> None:
        self._paths = paths
        self._before = before
        self._ids: dict[str, None] = {}
        self._change_vectors: dict[str, None] = {}

    def add(self, ids: Sequence[str], rows: Iterable[Row]) -> None:
        self._ids.update(dict.fromkeys(ids))
        if not self._paths:
            return
        for row in rows:
            for path in self._paths:
                jobs.check()
                self._change_vectors.update({value: None for value in row.values_at(path) if isinstance(value, str)})

    def add_from_scripts(self, includes: Iterable[tuple[str, str]]) -> None:
        """Add the revisions that scripts have included, as (kind, value) pairs. The last timestamp wins."""
        for kind, text in includes:
            if kind == "revisions of":
                self._ids[text] = None
            elif kind == "revisions" and DATE.match(text):
                self._before = moment_ticks(text, "the timestamp of includes.revisions()")
            elif kind == "revisions":
                self._change_vectors[text] = None

    def members(self, snapshot: DocumentSnapshot) -> dict[str, Any]:
        return included_revisions(snapshot, self._change_vectors, self._ids, self._before)

    def describe(self, wanted: WantedExtensions) -> None:
        wanted.revisions = WantedRevisions(list(self._change_vectors), list(self._ids), self._before)


def read_series_includes(calls: Sequence[Call], query: Query, values: Values) -> Callable[[], SeriesIncludes]:
    """Read the arguments of `include timeseries()`, and return a function that begins to collect those ranges."""
    return partial(SeriesIncludes, query, [_include_of(call, values) for call in calls])


class SeriesIncludes:
    """`include timeseries([document,] name [, from, to | last(count) | last(amount, unit)])`."""

    def __init__(self, query: Query, includes: Sequence[tuple[Path | None, Include]]) -> None:
        self._query = query
        self._includes = includes
        self._wanted: dict[tuple[str, Include], None] = {}

    def add(self, ids: Sequence[str], rows: Iterable[Row]) -> None:
        for row in rows:
            for owner, include in self._includes:
                for id in owner_ids(row, owner, self._query):
                    self._wanted[id, include] = None
        if len(self._wanted) > QUERY_INCLUDED_DOCUMENTS_MAX:
            limit = f"QUERY_INCLUDED_DOCUMENTS_MAX ({QUERY_INCLUDED_DOCUMENTS_MAX})"
            raise LimitExceeded(f"the query includes more time series than {limit}")

    def members(self, snapshot: DocumentSnapshot) -> dict[str, Any]:
        return included_series(snapshot, self._wanted)

    def describe(self, wanted: WantedExtensions) -> None:
        wanted.series = [WantedSeries.of(id, include) for id, include in self._wanted]


def _include_of(call: Call, values: Values) -> tuple[Path | None, Include]:
    """Read one `timeseries()` of `include`. Return the path of its owner, if it has one, and the range it wants."""
    first = call.arguments[0]
    owner = first if isinstance(first, Path) and not first.quoted and call.arguments[1:] else None
    name_argument, *rest = call.arguments if owner is None else call.arguments[1:]
    name = values.text(name_argument, "the name of a time series")
    match rest:
        case []:
            return owner, Include(name, Range())
        case [low, high]:
            return owner, Include(name, Range.parse(values.of(low), values.of(high)))
        case [Call(function, arguments)] if function.lower() == "last" and len(arguments) in (1, 2):
            amount, *units = map(values.of, arguments)
            one_unit = duration(f"1 {units[0]}") if units else None
            return owner, Include.last(name, amount, *([one_unit.unit] if one_unit else units))
    raise misused(call)
