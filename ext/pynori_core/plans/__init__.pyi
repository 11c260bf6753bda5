import asyncio
from collections.abc import Callable, Hashable
from typing import Any, ClassVar, Final, Protocol, final, overload

from pynori_core.documents import DocumentSnapshot, DocumentStore
from pynori_core.index import IndexSnapshot, IndexStore, Matches, Ordered, Scalar, SortKey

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
#   ("search", field, one of the engine's analyzers, slot, every word is needed, "search" or "equal" or "prefix")
#   ("circle", field of cells, Point, slot of the radius, slot of its units)
Condition = tuple[object, ...]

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
    ) -> None:
        """by_score: the best scores come first, and one key may decide among equal ones.

        written_as: gives all values that a string or a boolean stands for. values_first: the condition is so many
        equalities, then searches, then negations; -1: it is not, and what scores alike is declined.
        """
    def with_facets(self, fields: tuple[int, ...]) -> Plan:
        """The same conditions, and the fields of plain facets."""
    def page(self, snapshot: IndexSnapshot, parameters: dict[str, Any], skip: int, limit: int) -> Ordered:
        """The entries of one page, with their scores if anything ranks them, and the total."""
    def matches(
        self, snapshot: IndexSnapshot, parameters: dict[str, Any], within: Matches | None = None
    ) -> Matches: ...

# ---- ready

# A field of a result: its name, its names among what is stored, its path in the JSON; each name as `"name":`.
# Last: whether it is left out where it is missing.
Selected = tuple[bytes, tuple[bytes, ...], tuple[bytes, ...], bool]

@final
class Call:
    text: Final[str]
    parameters: Final[dict[str, Any]]
    known: Final[Known]

def result_etag(seed: int, txn_id: int, text: str, start: int, page_size: int, values: bytes) -> int:
    """A positive number of 63 bits. txn_id: of the index, or 0. values: the JSON of the parameters."""

@final
class ReadyQuery:
    def __init__(self, documents: DocumentStore, skip: Slot, take: Slot, score: bytes, size_bytes_max: int) -> None:
        """score: the JSON of that of results which nothing ranks; empty: they have none."""
    def read_collection(self, name: str) -> None:
        """Results are documents of a collection."""
    def read_ids(self, ids: tuple[Slot, ...]) -> None: ...
    def read_prefix(self, prefix: Slot) -> None: ...
    def read_index(
        self, index: IndexStore, is_reduced: bool, is_once: bool, plan_for: Callable[[IndexSnapshot], Plan]
    ) -> None:
        """Results are entries of an index. `plan_for` is called once for each commit.

        is_once: a document counts once, by its first entry.
        """
    def select(self, fields: tuple[Selected, ...], is_distinct: bool) -> None: ...
    def include_at(self, paths: tuple[bytes, ...]) -> None:
        """The documents that the documents of results name at these paths go along."""
    def project_by(self, project: Callable[[bytes, list[float] | None, bytes], bytes | None]) -> None:
        """It gets a line for each document, their scores and the JSON of the parameters, and joins its results.

        With None it declines a document.
        """
    def aggregate_by(
        self, aggregate: Callable[[IndexSnapshot, Matches, dict[str, Any]], list[bytes]], plain_names: tuple[bytes, ...]
    ) -> None:
        """It makes the results of all matches, unless the engine can. plain_names: as JSON, if all facets are plain."""
    def finish_by(
        self, finish: Callable[[bytes, DocumentSnapshot, dict[str, Any], float], tuple[bytes, int]], always: bool
    ) -> None:
        """It makes results and includes of the page's rows, and tells how many it has skipped.

        It gets a JSON array of `[id, what is stored, score, distance]`, the documents, the parameters, and the
        milliseconds so far. Unless `always`, it takes over once the engine has declined a result.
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
    """What the query string of a URL asks for; None: it has options that prepared queries do not know."""

class Known:
    native: ReadyQuery
    seed: int
    facts: bytes
    until_ms: float
    commits: int
    changes: int | None
    stale_index: object
    progress: object
    rest: int
    rested: int
    is_slow: Final[bool]

class _Changing(Protocol):
    changes: int

class ReadyRequests:
    """Base of those of one database.

    A subclass defines `remember(name)` for a new shape, `renew(known, decoded body, metadata only)` for one whose
    fields no longer hold, `rest(known)` for a failed run, and `may_share(known)`: whether workers may run it now.
    """

    unreadable: ClassVar[tuple[type[Exception], ...]]  # of the subclass: what `decode` raises for wrong JSON
    unanswered: ClassVar[tuple[type[Exception], ...]]  # likewise: what a run raises beyond the plain case
    blocking: ClassVar[tuple[type[Exception], ...]]  # likewise: what a run raises that belongs into a thread
    known: Final[dict[Hashable, Known]]
    slow_ms: float  # a shape with more CPU time on average is left to `defer`
    loop_ms_max: float  # so is a single run that takes longer
    brief_ms: float  # a shape with a mean between these two may run in workers
    brief_ms_max: float
    worker_ms_max: float  # for one run there
    def __init__(
        self,
        documents: DocumentStore,
        size_bytes_max: int,
        decode: Callable[[bytes], object],
        encode: Callable[[object], bytes],
        now_ms: Callable[[], float] | None,
        indexes: _Changing,
    ) -> None:
        """now_ms: None stands for the monotonic clock of the system."""
    @property
    def commits(self) -> int:
        """Grows with each commit of the documents. A snapshot that begins later sees at least these."""
    @overload
    def answer(self, body: bytes, metadata_only: bool = False) -> tuple[bytes, int] | None:
        """The answer to the body of a request, and its result etag; None: it is for `defer` or the general path."""
    @overload
    def answer(
        self, body: bytes, metadata_only: bool, workers: Workers | None, cached: bytes | None = None
    ) -> tuple[bytes, int] | asyncio.Future[tuple[bytes, int]] | None:
        """Or the future of a worker's answer, which may fail with what `declined()` of the subclass gives.

        cached: the `If-None-Match` of the request. If that is the etag, the answer is empty.
        """
    def defer(self, body: bytes, metadata_only: bool = False, is_cold: bool = False) -> Call | None:
        """What `run` takes, for a body that `answer` has left because it is slow; else None.

        is_cold: it may wait for the disk, so `answer` was not asked.
        """
    def run(self, call: Call, index: IndexSnapshot | None, documents: DocumentSnapshot) -> tuple[bytes, int]:
        """As `answer`, from any thread. Raises one of `unanswered`."""
