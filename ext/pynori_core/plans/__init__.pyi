import asyncio
from collections.abc import Callable, Hashable, Iterable
from enum import Enum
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
    """The query needs the general path, which answers it or says what is wrong with it."""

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
        program: Program,
        parameters: Document,
        reads_metadata: bool,
        script: BoundScript | None = None,
        inner: tuple[DocumentFilter, ...] = (),
        open_batches: Callable[[DocumentSnapshot], Callable[[bytes], bytes]] | None = None,
    ) -> None:
        """With `reads_metadata`, the condition also sees the metadata that the server adds to a document.

        A match also has to pass `script`, which gets the outcomes of `inner`. Only a prepared query may have one.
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

# ---- prepared

# A field that the engine highlights: its name as `"name":`, the names on its path in the document, and its highlighter.
Highlighted = tuple[bytes, tuple[bytes, ...], Highlighter]

# A field of `select`: its name in the result, the names under which the index may store it, its path in the document,
# and whether it is left out where it is missing. Each name is written as `"name":`.
Selected = tuple[bytes, tuple[bytes, ...], tuple[bytes, ...], bool]

@final
class Selection:
    """The fields of a `select`, for the general path to cut out of one document at a time."""

    def __init__(self, fields: tuple[Selected, ...]) -> None: ...
    def project(self, json: bytes, stored: bytes) -> bytes | None:
        """Return the projection of a document without a score, or None if a field needs more than cutting.

        `stored` is the JSON of the fields that the index stores, or empty.
        """

@final
class PreparedResult:
    """The response of a prepared query. Its body is empty if the client's cached copy is current."""

    body: Final[bytes]
    etag: Final[int]
    is_volatile: Final[bool]  # it may change although no document does

@final
class Call:
    """One request for a prepared query."""

    text: Final[str]
    parameters: Final[dict[str, Any]]
    entry: Final[CacheEntry]

def result_etag(seed: int, txn_id: int, text: str, start: int, page_size: int, parameters_json: bytes) -> int:
    """Return the etag of a response, a number of 63 bits. `txn_id` is the index's last commit, or 0 without one."""

@final
class PreparedQuery:
    """One shape of a query on one index: where its results come from, and how they are written."""

    def __init__(self, documents: DocumentStore, skip: Slot, take: Slot, score: bytes, size_bytes_max: int) -> None:
        """`score` is the JSON of the score of results that nothing ranks, or empty if they have none.

        A run is declined if its response, or the documents that it reads, exceed `size_bytes_max`.
        """
    def resolve_by(self, values_for: Callable[[dict[str, Any]], Any], is_volatile: bool) -> None:
        """Let a function make the `Values` of a request from its parameters, for the other functions here.

        With `is_volatile`, the slots of conditions read the `parameters` of those values, which may have gained some.
        """
    def read_collection(self, name: str) -> None:
        """Take the results from the documents of a collection."""
    def read_ids(self, ids: tuple[Slot, ...]) -> None:
        """Take the documents that have these ids."""
    def read_prefix(self, prefix: Slot) -> None:
        """Take the documents whose ids begin with a prefix."""
    def read_index(
        self, index: IndexStore, is_reduced: bool, is_once: bool, plan_for: Callable[[IndexSnapshot], Plan | None]
    ) -> None:
        """Take the results from an index. `plan_for` is called once for each of its commits.

        With `is_once`, a document that has several matching entries counts once, by the first of them.
        """
    def match_by(
        self, match: Callable[[IndexSnapshot, DocumentSnapshot, Any, int, int], tuple[Matches | Ordered, int, Any, Any]]
    ) -> None:
        """Let a function find the page if there is no plan, or if the plan declines a request's values.

        It gets the snapshots, the values, and how many matches to skip and to take. It returns the entries, the number
        of all matches, and a column or None each for the scores and the distances of the entries.
        """
    def filter_by(
        self, filter_for: Callable[[dict[str, Any], bytes], DocumentFilter], limit: Slot, in_batches: bool = False
    ) -> None:
        """Leave out the matches that fail the filter for a request's parameters and body. Test at most `limit`.

        `in_batches` must be set if the filters have `open_batches`.
        """
    def highlight_by(self, highlights_for: Callable[[dict[str, Any]], tuple[Highlighted, ...] | None]) -> None:
        """Highlight some fields of the results of an index. If the function returns None, `finish_by` takes over."""
    def explain_by(self, explain: Callable[[bytes], bytes]) -> None:
        """Where the engine writes the results, append what a function makes of their rows (see `finish_by`)."""
    def select(self, fields: tuple[Selected, ...], is_distinct: bool) -> None:
        """Write only these fields of each result."""
    def load_at(self, loads: tuple[tuple[bytes, tuple[bytes, ...]], ...]) -> None:
        """Load documents for the selected fields: each has the key that begins their paths, and the path of its id."""
    def select_metadata(self) -> None:
        """Write only the metadata of each document."""
    def include_at(self, paths: tuple[bytes, ...]) -> None:
        """Include the documents whose ids the matching documents have at these paths."""
    def project_by(
        self, project: Callable[[bytes, list[float] | None, DocumentSnapshot, Any, bytes], bytes | None]
    ) -> None:
        """Let a function project the documents.

        It gets one document on each line, their scores, the snapshot, and the request's values and body. It returns the
        results with commas between them, or None to decline.
        """
    def project_natively_by(self, script_for: Callable[[dict[str, Any], bytes], BoundScript]) -> None:
        """Project by the simple script for a request's parameters and body.

        If a document needs more, the function of an earlier `project_by` takes over.
        """
    def aggregate_by(
        self, aggregate: Callable[[IndexSnapshot, Matches, dict[str, Any]], list[bytes]], plain_names: tuple[bytes, ...]
    ) -> None:
        """Let a function compute facets from all matches, unless the engine can.

        The engine can if all facets are plain. `plain_names` then has their names, as JSON.
        """
    def suggest_by(self, suggest: Callable[[IndexSnapshot, Any], list[bytes]]) -> None:
        """Let a function make all results from the index and the values. Nothing is matched."""
    def list_entries_by(self, list_entries: Callable[[IndexSnapshot, list[int]], bytes]) -> None:
        """Let a function make the results from the entries of a short page. No document is read."""
    def add_members_by(
        self, further_members: Callable[[bytes, DocumentSnapshot, Any, float, float], bytes], needs_ids: bool
    ) -> None:
        """Let a function add members to a response whose results the engine has written, each after a comma.

        It gets a JSON array with the ids of the results, which is empty unless it `needs_ids`. The other arguments are
        the documents, the values, and the milliseconds that it took to find the page and to write it.
        """
    def finish_by(
        self, finish: Callable[[bytes, DocumentSnapshot, Any, float, bytes], tuple[bytes, int]], always: bool
    ) -> None:
        """Let a function make the results and includes: always, or once the engine has declined a result.

        It gets a JSON array of `[id, stored fields, score, distance]`, the documents, the values, the
        milliseconds so far, and the request's body. It returns the JSON, and the number of skipped rows.
        """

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

class Fallback(Enum):
    """Where a request has to go when `PreparedRequests.try_run` has no result for it."""

    GENERAL_PATH = "general path"
    THREAD = "thread"

class CacheEntry:
    """What is known about one shape of a query. requests.pyx describes the fields."""

    query: PreparedQuery
    etag_seed: int
    response_fields: bytes
    valid_until_ms: float
    document_commits: int
    index_changes: int | None
    stale_index: object
    stale_progress: object
    find_variant: Callable[[dict[str, Any]], CacheEntry | None] | None
    read_outside_state: Callable[[], object] | None
    outside_state: object
    backoff: int
    skips_left: int
    is_slow: Final[bool]

class _Changing(Protocol):
    changes: int

class PreparedRequests:
    """The part of one database's prepared queries that runs for every request.

    A subclass sets the three tuples of errors, and defines these methods:

    - `add_shape(key)` puts an entry for a new shape into the cache.
    - `refresh(entry, decoded_body, metadata_only)` brings an entry up to date, and returns whether it could.
    - `back_off(entry)` notes that a run was declined.
    - `may_use_workers(entry)` returns whether workers may run the shape now.
    - `declined_error()` returns the error for the future of a run that a worker has declined.
    """

    decoding_errors: ClassVar[tuple[type[Exception], ...]]  # what `decode` raises for a malformed body
    declining_errors: ClassVar[tuple[type[Exception], ...]]  # what a run raises if it needs the general path
    blocking_errors: ClassVar[tuple[type[Exception], ...]]  # what a run raises if it needs a thread
    cache: Final[dict[Hashable, CacheEntry]]
    brief_ms: float  # a shape whose mean CPU time lies between these two may run in workers
    brief_ms_max: float
    slow_ms: float  # a shape with a higher mean runs in threads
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
    @property
    def document_commits(self) -> int:
        """A number that grows with each commit of the documents. A later snapshot sees at least these commits."""
    @overload
    def try_run(self, body: bytes, metadata_only: bool = False) -> PreparedResult | Fallback:
        """Run the query in a request's body on the event loop, or return where the request has to go."""
    @overload
    def try_run(
        self, body: bytes, metadata_only: bool, workers: Workers | None, cached_etag: bytes | None = None
    ) -> PreparedResult | asyncio.Future[PreparedResult] | Fallback:
        """With workers, the outcome may also be a future, which fails with `declined_error()` if they decline.

        `cached_etag` is the request's `If-None-Match`. If it is current, the result has no body.
        """
    def call_for_thread(self, body: bytes, metadata_only: bool = False, is_cold: bool = False) -> Call | None:
        """Return the call for `run_in_thread`, or None if the request needs the general path.

        Use it after `Fallback.THREAD`, or with `is_cold` instead of `try_run` if the query may wait for the disk.
        """
    def run_in_thread(self, call: Call, index: IndexSnapshot | None, documents: DocumentSnapshot) -> PreparedResult:
        """Run a call on the given snapshots, in any thread. Raises one of `declining_errors` to decline it."""
