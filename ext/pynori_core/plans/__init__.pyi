import asyncio
from collections.abc import Callable, Hashable, Iterable, Mapping
from typing import Any, ClassVar, Final, Protocol, final, overload

from pynori_core.documents import DocumentSnapshot, DocumentStore, SnapshotScan, StoredDocument
from pynori_core.encoding import Document
from pynori_core.expressions import Program
from pynori_core.index import IndexSnapshot, IndexStore, Matches, Ordered, Scalar, SortKey
from pynori_core.scoring import VectorSpace

# ---- plan

# Where a value comes from: the name of a parameter, or a constant. None: there is no value.
Slot = str | tuple[Scalar] | None
Point = tuple[int, int, Slot, Slot]  # the fields of x and y, a latitude, a longitude
Distance = tuple[Point, Slot, float, bool]  # origin, a rounding step that is null or 0, 1 km in its unit, descending
# One of:
#   ("all", conditions), ("any", conditions), ("not", condition)
#   ("equal", field, slot), ("in", field, slots), ("all in", field, slots), ("prefix", field, slot), ("exists", field)
#   ("suffix", field, slot), ("ids", slots), ("id prefix", slot)
#   ("pattern", field, slot, what gives the bytes of an Automaton of patterns.pyx for a regular expression)
#   ("boost", condition, slot of the factor, all its matches score alike)
#   ("range", field, slot of low, slot of high, low is included, high is included)
#   ("search", field, one of the engine's analyzers, slot, every word is needed, kind of text)
#       The text is that of a "search", of an "equal"ity or of a "prefix", or all its words are one "phrase".
#   ("proximity", a search for a "phrase", slot of the slop)
#   ("fuzzy", a search for an "equal" word, slot of the similarity)
#   ("translated", slot, what gives the condition for its value)
#   ("computed", what gives the condition for a snapshot and the parameters)
#   ("tokens", full-text field, list of tokens with their weights, the average length for BM25); not within a boost
#   ("term", field, string, what it adds to the score); likewise
#   ("clauses", conditions that are all required, a condition that only adds to the score or None)
#   ("neighbours", a condition without scores or None, what gives a Question); only as the whole condition
#   ("circle", field of cells, Point, slot of the radius, slot of its units)
Condition = tuple[object, ...]
# The arguments of `pynori_core.scoring.nearest` but the snapshot and `within`. It is made of a snapshot and parameters.
Question = tuple[int, VectorSpace, bytes, bytes, int, float, int]

# The name of a range in UTF-8, or a function that gives it for some parameters, and the plan of its condition.
PlainRange = tuple[bytes | Callable[[dict[str, Any]], bytes], Plan]
# A name as JSON, a field, and a byte for each kind of number.
PlainAggregation = tuple[bytes, int, bytes]
# Either a field whose terms are counted or some ranges, and the aggregations.
PlainFacet = tuple[int | None, tuple[PlainRange, ...], tuple[PlainAggregation, ...]]

class NotNative(Exception):
    """The query needs the Python form, which answers it or says what is wrong with it."""

@final
class Plan:
    """Its calls raise NotNative for whatever is not the plain case."""

    def __init__(
        self,
        condition: Condition | None,
        written_as: Callable[[Scalar], list[Scalar]],
        values_first: int = -1,
        keys: list[SortKey] | None = None,
        distance: Distance | None = None,
        by_score: bool = False,
        seed: Slot = None,
    ) -> None:
        """by_score: the best scores come first, and one key may decide among equal ones. seed: of a random order.

        written_as: gives all values that a string or a boolean stands for. values_first: the condition is so many
        equalities, then searches, then negations; -1: it is not, and what scores alike is declined.
        """
    def with_facets(self, facets: tuple[PlainFacet, ...]) -> Plan:
        """The same conditions, and plain facets."""
    def page(self, snapshot: IndexSnapshot, parameters: dict[str, Any], skip: int, limit: int) -> Ordered:
        """The entries of one page, with their scores if anything ranks them, and the total."""
    def matches(
        self, snapshot: IndexSnapshot, parameters: dict[str, Any], within: Matches | None = None
    ) -> Matches: ...

# ---- buckets

def matches_by_value(snapshot: IndexSnapshot, field: int, values: list[Scalar], within: Matches) -> list[Matches]:
    """Return for each value the entries of `within` whose field equals it."""

def counts_by_value(snapshot: IndexSnapshot, field: int, values: list[str]) -> list[int]:
    """Return `snapshot.count_of` for each value. Threads that release the GIL for every value slow each other down."""

# ---- filters

class _Steps(Protocol):
    def capsule(self) -> object: ...

@final
class BoundScript:
    """A simple script, which is a `ScriptSteps`, with the JSON of its parameters."""

    def __init__(self, steps: _Steps, arguments: bytes) -> None: ...

@final
class DocumentFilter:
    """The condition of a `filter` with its parameters. Its methods raise ExpressionError if the condition fails."""

    def __init__(
        self,
        program: Program | None,
        parameters: Document,
        reads_metadata: bool,
        script: BoundScript | None = None,
        inner: tuple[DocumentFilter, ...] = (),
        open_batches: Callable[[DocumentSnapshot], Callable[[bytes], bytes]] | None = None,
    ) -> None:
        """With `reads_metadata`, the condition also sees the metadata that the server adds to a document.

        Without a program, `parameters` is the plan of `pynori.holds()`.
        A match also has to pass `script`, which gets the outcomes of `inner`. Only `NativeStages` take one.
        For a script that is not simple, `open_batches` instead returns a function like `PlainCalls.run_joined`.
        """
    def test_entries(
        self, index: IndexSnapshot, documents: DocumentSnapshot, ids: Matches | Ordered, are_groups: bool
    ) -> tuple[list[int], Ordered]:
        """Return the positions in `ids` of the entries that pass, and those entries with their scores."""
    def test_scan(self, scan: SnapshotScan, count_max: int) -> tuple[list[int], list[StoredDocument], int]:
        """Test the next documents. Return the positions of those that pass, those documents, and the number tested."""

# ---- fragments

class _Token(Protocol):
    @property
    def text(self) -> str: ...
    @property
    def start(self) -> int: ...
    @property
    def end(self) -> int: ...

@final
class Highlighter:
    """Cuts the fragments of one `highlight()`. Lengths count characters."""

    def __init__(
        self,
        words: Iterable[str],
        analyzer: int | Callable[[str], Iterable[_Token]],
        analyzed_length_max: int,
        fragment_length: int,
        fragment_count: int,
        pre_tags: Iterable[str],
        post_tags: Iterable[str],
    ) -> None:
        """`words` are the tokens of the search, and may have `*` and `?`. The nth word gets the nth pair of tags.

        `analyzer` is one of the engine's, or a function that returns the tokens of a text.
        """
    def fragments(self, text: str) -> list[str]:
        """Return the best fragments of a text, with their tags."""

# ---- stages

# A field that the engine highlights: its name as `"name":`, the names on its path in the document, and its highlighter.
Highlighted = tuple[bytes, tuple[bytes, ...], Highlighter]

# A field of `select`: its name in the result, the names under which the index may store it, its path in the document,
# and whether it is left out where it is missing. Each name is written as `"name":`.
Selected = tuple[bytes, tuple[bytes, ...], tuple[bytes, ...], bool]

@final
class Selection:
    """The fields of a `select`, for the Python form to cut out of one document at a time."""

    def __init__(self, fields: tuple[Selected, ...]) -> None: ...
    def project(self, json: bytes, stored: bytes) -> bytes | None:
        """Return the projection of a document without a score, or None if a field needs more than cutting.

        `stored` is the JSON of the fields that the index stores, or empty.
        """

@final
class NativeStages:
    """One shape of a query on one index: where its results come from, and how they are written."""

    def __init__(self, documents: DocumentStore, skip: Slot, take: Slot, score: bytes, size_bytes_max: int) -> None:
        """`score` is the JSON of the score of results that nothing ranks, or empty if they have none.

        A run gives up if its response, or the documents that it reads, exceed `size_bytes_max`.
        """
    def read_collection(self, name: str) -> None:
        """Take the results from the documents of a collection."""
    def read_ids(self, ids: tuple[Slot, ...]) -> None:
        """Take the documents that have these ids."""
    def read_prefix(self, prefix: Slot) -> None:
        """Take the documents whose ids begin with a prefix."""
    def read_found(self, find_for: Callable[[dict[str, Any]], Document]) -> None:
        """Take the results of a find in the collection. `find_for` returns its plan for some parameters."""
    def read_index(
        self,
        index: IndexStore,
        is_reduced: bool,
        is_once: bool,
        plan_for: Callable[[IndexSnapshot], Plan | None],
        is_plan_per_commit: bool,
    ) -> None:
        """Take the results from an index. `plan_for` is called when it has new fields, or else after each commit.

        With `is_once`, a document that has several matching entries counts once, by the first of them.
        """
    def filter_by(
        self, filter_for: Callable[[dict[str, Any]], DocumentFilter], limit: Slot, in_batches: bool = False
    ) -> None:
        """Leave out the matches that fail the filter for a request's parameters. Test at most `limit`.

        `in_batches` must be set if the filters have `open_batches`.
        """
    def highlight_by(self, highlights_for: Callable[[dict[str, Any]], tuple[Highlighted, ...] | None]) -> None:
        """Highlight some fields of the results of an index. If the function returns None, the run gives up."""
    def select(self, fields: tuple[Selected, ...], is_distinct: bool) -> None:
        """Write only these fields of each result."""
    def load_at(self, loads: tuple[tuple[bytes, tuple[bytes, ...]], ...]) -> None:
        """Load documents for the selected fields: each has the key that begins their paths, and the path of its id."""
    def select_metadata(self) -> None:
        """Write only the metadata of each document."""
    def include_at(self, paths: tuple[bytes, ...]) -> None:
        """Include the documents whose ids the matching documents have at these paths."""
    def project_by(self, script_for: Callable[[dict[str, Any]], BoundScript]) -> None:
        """Project by the simple script for a request's parameters."""
    def count_facets(self, names: tuple[bytes, ...]) -> None:
        """Write the plain facets of the plan, which have these names as JSON. Raises NotNative for none or many."""
    def note_results(self, ids: bool, rows: bool) -> None:
        """Fill these members of `Written`."""
    def run(
        self,
        index: IndexSnapshot | None,
        documents: DocumentSnapshot,
        parameters: dict[str, Any],
        skip: int,
        take: int,
        limit: int,
        loop_ms: float,
        page: tuple[object, int, object, object] | None = None,
    ) -> Written | Unfinished:
        """Run the stages for one request. `limit` is that of the query's own clause.

        On an event loop, pass the time that it may take as `loop_ms`, and it keeps the GIL. In a thread, pass 0. If
        Python has matched, `page` has the entries, the number of all matches, and a column or None each for their
        scores and their distances.
        """

@final
class Written:
    """What the native stages have made of a request."""

    head: Final[bytes]  # the response up to its totals: results, included documents and highlights
    match_count: Final[int]
    total: Final[int]
    skipped: Final[int]
    scanned: Final[int | None]
    ids: Final[bytes]  # a JSON array with the id of each result
    rows: Final[bytes]  # likewise with `[id, score, distance]`
    matched_ms: Final[float]
    retrieved_ms: Final[float]

@final
class Unfinished:
    """How far the native stages had come when one gave up."""

    is_matched: Final[bool]
    page: Final[Ordered | None]  # if the Python forms can go on with it

# ---- workers

@final
class Workers:
    """Native threads for the brief runs of one event loop. Raises OSError without a free descriptor."""

    descriptor: Final[int]
    pending: Final[int]
    def __init__(self, count_max: int, create_future: Callable[[], asyncio.Future[Any]]) -> None: ...
    def finish(self) -> None:
        """Resolve the futures of the runs that have ended. Due when `descriptor` is readable."""
    def close(self) -> None:
        """Wait for all runs, resolve their futures, and end the threads."""

# ---- literals

def lift_literals(text: str, parameters: dict[str, Any]) -> str:
    """The shape of a query. Its lifted values are added to the parameters."""

# ---- requests

def is_metadata_only(query_text: str) -> bool | None:
    """Return whether a URL's query string asks for metadata only, or None if it has an option that is unknown here."""

def result_etag(
    seed: int,
    last_etag: int,
    is_stale: bool,
    txn_id: int,
    text: str,
    start: int,
    page_size: int,
    parameters_json: bytes,
) -> int:
    """Return the etag of a response, a number of 63 bits. `txn_id` is the index's commit, or 0 without one."""

class LeftToPython(Exception):
    """The error of a worker's future if a native stage has given up. Its only argument is the `Call`."""

@final
class Finished:
    """The whole response to a query. Its body is empty if the client's cached copy is current."""

    body: Final[bytes]
    etag: Final[int]
    last_etag: Final[int]  # of the documents that it was made of
    is_volatile: Final[bool]  # it may change although no document does
    results: Final[list[bytes] | None]  # in place of the body, with the next three, after `try_run_directly`
    total: Final[int]
    scanned: Final[int | None]
    is_stale: Final[bool]
    call: Final[Call]
    taken_ms: Final[float]  # since the request was read
    waited_ms: Final[float]  # the part of that before its run began
    retrieved_ms: Final[float]  # and the part after matching
    result_count: Final[int | None]

@final
class Binding:
    """The pipeline of a shape for the index that serves it at present. requests.pyx describes the fields."""

    pipeline: Any
    stages: NativeStages | None
    add_members: Callable[[Written, DocumentSnapshot, dict[str, Any]], bytes] | None
    index: Any
    store: IndexStore | None
    open_moment: Callable[[], object] | None
    parameters_for: Callable[[dict[str, Any], DocumentSnapshot], dict[str, Any]] | None
    etag_seed: int
    outside_etag: Callable[[], int] | None
    is_volatile: bool
    requires_all: bool
    counts_results: bool
    response_fields: bytes
    valid_until_ms: float
    index_changes: int

class CacheEntry:
    """What is known about one shape of a query. requests.pyx describes the fields."""

    binding: Binding | None
    find_variant: Callable[[Mapping[str, Any]], CacheEntry] | None
    written_digits: Callable[[dict[str, Any], bytes], Mapping[str, Any]] | None
    is_slow: Final[bool]
    def __init__(self, slow_ms: float) -> None:
        """The shape is slow while the mean CPU time of its runs is above `slow_ms`."""
    def start_timing(self) -> float:
        """Return the argument for `end_timing`."""
    def end_timing(self, began_ms: float, divisor: float) -> None:
        """Count a run that has ended in the thread in which it began, with this part of its CPU time."""
    def note_timeout(self, time_ms: float) -> None:
        """Count a run that has not ended on the event loop within this time."""

@final
class Call:
    """One request, with its shape. requests.pyx describes the fields."""

    text: Final[str]
    parameters: Final[dict[str, Any]]
    parameters_json: Final[bytes]
    written: Final[Mapping[str, Any] | None]
    start: Final[int]
    page_size: Final[int]
    entry: Final[CacheEntry]
    binding: Final[Binding | None]
    is_unmatched: Final[bool]
    is_unwritten: Final[bool]
    needs_thread: Final[bool]

class _Changing(Protocol):
    changes: int

class _Query(Protocol):
    @property
    def members(self) -> object: ...
    @property
    def body(self) -> bytes: ...

class QueryRequests:
    """The part of one database's pipelines that runs for every request.

    A subclass sets the three tuples of errors, and defines these methods:

    - `add_shape(key, decoded_body, flags)` puts an entry for a new shape into the cache, and returns it.
    - `bind(entry, parameters)` returns a current Binding for an entry, or None.
    - `may_use_workers(entry)` returns whether workers may run the shape now.
    """

    decoding_errors: ClassVar[tuple[type[Exception], ...]]  # what `decode` raises for a malformed body
    declining_errors: ClassVar[tuple[type[Exception], ...]]  # what a stage raises if it gives up
    blocking_errors: ClassVar[tuple[type[Exception], ...]]  # what a stage raises if it needs a thread
    cache: Final[dict[Hashable, CacheEntry]]
    python_stage_count: Final[int]
    brief_ms: float  # a shape whose mean CPU time lies between these two may run in workers
    brief_ms_max: float
    loop_ms_max: float  # the deadline of one run on the event loop
    worker_ms_max: float  # the deadline of one run in a worker
    def __init__(
        self,
        documents: DocumentStore,
        size_bytes_max: int,
        decode: Callable[[bytes], object],
        encode: Callable[[object], bytes],
        now_ms: Callable[[], float] | None,
        indexes: _Changing,
    ) -> None:
        """With None for `now_ms`, the system's monotonic clock is read."""
    def count_python_stages(self, count: int) -> None:
        """Add to `python_stage_count`. Any thread may call this."""
    def read_call(self, body: bytes, flags: Hashable) -> Call | None:
        """Find the shape of a request and its index. Return None if the body is large, unusual or wrong."""
    def try_run_directly(self, query: _Query, flags: Hashable) -> Finished | Call | None:
        """As `try_run`, for a request whose `members` are what `decode` returns. The response has no valid etag.

        `body` is read only for parameters that are not plain. Results without includes or the like come as a list.
        """
    @overload
    def try_run(self, body: bytes, flags: Hashable) -> Finished | Call | None:
        """As `read_call`, but run the query in this thread if its stages are all native, and it need not wait."""
    @overload
    def try_run(
        self, body: bytes, flags: Hashable, workers: Workers | None, cached_etag: bytes | None = None
    ) -> Finished | Call | asyncio.Future[Finished] | None:
        """With workers, the outcome may also be a future, which fails with `LeftToPython` if a stage gives up.

        `cached_etag` is the request's `If-None-Match`. If it is current, the response has no body.
        """
