from collections.abc import Callable, Hashable
from typing import Any, ClassVar, Final, Protocol, final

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
#   ("range", field, slot of low, slot of high, low is included, high is included)
#   ("search", field, one of the engine's analyzers, slot, every word is needed)
#   ("circle", field of cells, Point, slot of the radius, slot of its units)
Condition = tuple[object, ...]

@final
class Plan:
    """Its calls raise LookupError, OverflowError, TypeError or ValueError for whatever is not the plain case."""

    def __init__(
        self,
        condition: Condition | None,
        written_as: Callable[[Scalar], list[Scalar]],
        values_first: int = -1,
        keys: list[SortKey] | None = None,
        distance: Distance | None = None,
    ) -> None:
        """Without keys and distance the best scores come first.

        written_as: gives all values that a string or a boolean stands for. values_first: the condition is so many
        equalities, then searches, then negations; -1: it is not, and prefixes in searches are declined.
        """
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
    def read_collection(self, name: str, id: Slot) -> None:
        """Results are the documents of a collection, or the one whose id is in a slot."""
    def read_index(self, index: IndexStore, is_reduced: bool, plan_for: Callable[[IndexSnapshot], Plan]) -> None:
        """Results are entries of an index. `plan_for` is called once for each commit."""
    def select(self, fields: tuple[Selected, ...]) -> None: ...
    def include_at(self, paths: tuple[bytes, ...]) -> None:
        """The documents that whole results name at these paths go along."""
    def project_by(self, project: Callable[[bytes, list[float] | None, bytes], bytes]) -> None:
        """It gets a line for each document, their scores and the JSON of the parameters, and joins its results."""
    def aggregate_by(self, aggregate: Callable[[IndexSnapshot, Matches, dict[str, Any]], list[bytes]]) -> None:
        """It makes the results of all matches."""

# ---- literals

def lift_literals(text: str, parameters: dict[str, Any]) -> str:
    """The shape of a query. Its lifted values are added to the parameters."""

# ---- requests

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

    A subclass defines `remember(name)` for a new shape, `renew(known, decoded body)` for one whose fields no longer
    hold, and `rest(known)` for a failed run.
    """

    unreadable: ClassVar[tuple[type[Exception], ...]]  # of the subclass: what `decode` raises for wrong JSON
    unanswered: ClassVar[tuple[type[Exception], ...]]  # likewise: what a run raises beyond the plain case
    known: Final[dict[Hashable, Known]]
    slow_ms: float  # a shape with more CPU time on average is left to `defer`
    loop_ms_max: float  # so is a single run that takes longer
    def __init__(
        self,
        documents: DocumentStore,
        size_bytes_max: int,
        decode: Callable[[bytes], object],
        encode: Callable[[object], bytes],
        now_ms: Callable[[], float],
        indexes: _Changing,
    ) -> None: ...
    @property
    def commits(self) -> int:
        """Grows with each commit of the documents. A snapshot that begins later sees at least these."""
    def answer(self, body: bytes) -> tuple[bytes, int] | None:
        """The answer to the body of a request, and its result etag; None: it is for `defer` or the general path."""
    def defer(self, body: bytes) -> Call | None:
        """What `run` takes, for a body that `answer` has left because it is slow; else None."""
    def run(self, call: Call, index: IndexSnapshot | None, documents: DocumentSnapshot) -> tuple[bytes, int]:
        """As `answer`, from any thread. Raises one of `unanswered`."""
