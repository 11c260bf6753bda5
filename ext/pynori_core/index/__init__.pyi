import os
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from types import TracebackType
from typing import Final, Self, final, overload

from pynori_core.base import CorruptError
from pynori_core.documents import DocumentSnapshot, StoredDocument
from pynori_core.expressions import Program
from pynori_core.storage import DiskHandle, PendingCommit, _Key

# ---- matches

@final
class Matches:
    """Entry ids, ascending and each once, in one native buffer (buffer protocol: format "Q", read-only).

    Immutable. Set arithmetic is native and gives up the interpreter's lock where it is long.
    """

    @staticmethod
    def of(ids: Iterable[int]) -> Matches:
        """Any ids in any order; also a buffer of format "Q", as numpy's uint64."""

    @staticmethod
    def union_all(parts: Sequence[Matches]) -> Matches: ...
    @staticmethod
    def intersect_all(parts: Sequence[Matches]) -> Matches:
        """Smallest first; of no part: ValueError."""

    def intersect(self, other: Matches) -> Matches: ...
    def union(self, other: Matches) -> Matches: ...
    def minus(self, other: Matches) -> Matches: ...
    def count_common(self, other: Matches) -> int:
        """len(self.intersect(other)) without making it."""

    def __and__(self, other: Matches) -> Matches: ...
    def __or__(self, other: Matches) -> Matches: ...
    def __sub__(self, other: Matches) -> Matches: ...
    def __len__(self) -> int: ...
    def __iter__(self) -> Iterator[int]: ...
    def __contains__(self, id: object) -> bool: ...
    @overload
    def __getitem__(self, index: int) -> int: ...
    @overload
    def __getitem__(self, index: slice) -> Matches:
        """Steps of 1 only. Shares the buffer."""

    def __buffer__(self, flags: int, /) -> memoryview: ...

@final
class Ordered:
    """Entry ids in the order of a sort or a ranking, with their scores if there are any.

    Buffer protocol as Matches. `scores` is None or a buffer of format "d" of the same length.
    """

    @staticmethod
    def of(ids: Iterable[int]) -> Ordered: ...
    @property
    def scores(self) -> memoryview | None: ...
    @property
    def total(self) -> int | None:
        """How many entries there were before skip and limit, where that was counted (rank), else None."""

    def matches(self) -> Matches: ...
    def __len__(self) -> int: ...
    def __iter__(self) -> Iterator[int]: ...
    @overload
    def __getitem__(self, index: int) -> int: ...
    @overload
    def __getitem__(self, index: slice) -> Ordered: ...
    def __buffer__(self, flags: int, /) -> memoryview: ...

# ---- feed

class FeedProgram:
    """What turns a document into entries without the interpreter; the base of FieldPaths and of compiled
    expressions. Its numbers of fields are those of the IndexWriter it is given to."""

class FieldPaths(FeedProgram):
    """One entry a document: each field gets what lies at its path.

    Paths: `a.b`, `lines[].product` (every item), `id()`, `@metadata.@last-modified`, `@metadata.@collection` and other
    properties of the metadata. What is not there gives no value; arrays give each of their items. Where nothing is
    stored under a step's name, it may be a property of C#: `tags.Count`, `at.Year`, `prices[].Key`.
    """

    fields: list[tuple[int, str]]
    def __init__(self, fields: Sequence[tuple[int, str]]) -> None:
        """(field number, path). ValueError for a path that is empty or has more than 16 steps."""

    def values_of(self, stored: StoredDocument) -> bytes:
        """What a feed would take of a document, as a JSON array of [field number, value]. One thread at a time."""

class TextAnalyzer:
    """What cuts texts into tokens without the interpreter; the base of native analyzers."""

# ---- collation

# Flags that say how a key compares; without any, by value.
ORDER_BY_TEXT: Final[int]  # every value by its text
ORDER_BY_DIGITS: Final[int]  # the same, but runs of digits as numbers
ORDER_UNACCENTED: Final[int]  # strings by the letters that `set_plain_letters` has given
ORDER_BY_ID: Final[int]  # the id of the document instead of the field
ORDER_NULLS_HIGH: Final[int]  # null and no value stand above all values
ORDER_ONLY_NUMBERS: Final[int]  # what is neither a number nor a span counts as no value

ORDER_KEYS_MAX: Final[int]  # of one call
# (field, descending), perhaps with such flags.
SortKey = tuple[int, bool] | tuple[int, bool, int]

# ---- similar

def terms_like(
    snapshot: IndexSnapshot, field: int, word: str, measure: int, likeness_min: float, entries_min: int, limit: int
) -> list[str]:
    """The strings most like a word by a measure of pynori_core.text, without the word itself.

    The most alike come first, and of equal ones those in more entries. Words of more than 128 letters resemble nothing.
    """

# ---- near

def terms_near(
    snapshot: IndexSnapshot, field: int, word: str, edits_max: int, after: bytes | None, limit: int
) -> tuple[list[str], bytes | None]:
    """Return up to `limit` texts of terms, among which are all that are within `edits_max` edits of a word.

    The second result is the `after` for the next call, or None if there are no more terms.
    """

# ---- wildcards

def matches_of_wildcards(
    snapshot: IndexSnapshot, field: int, patterns: Sequence[str], entries_max: int
) -> list[Matches] | None:
    """What `wildcard` gives for each pattern, in one walk; None when they find more than `entries_max` together."""

# ---- best

def best_of(
    snapshot: IndexSnapshot, field: int, analyzer: int, text: str, every: bool, skip: int, limit: int
) -> Ordered | None:
    """The best entries for the text of a `search()`, with their scores and the number of all that match.

    analyzer: one of the engine's. every: each piece of the text must be there. Returns None unless the field is a text
    field and the text is a few words, phrases and beginnings.
    """

# ---- named

@final
class NamedFields:
    """The fields that an ExpressionFeed knows by name. It declines a document with another name, or with a value that
    is not plain."""

    def tell(self, name: str, number: int | None, stored: bool) -> None:
        """number: in the index; 0: it is not indexed; None: its values are declined. Not during a feed."""

# ---- program

@final
class ExpressionFeed(FeedProgram):
    """Feeds an index with the entries of a map. One feed at a time."""

    program: Program
    def __init__(self, program: Program, numbers: Mapping[str, int] | NamedFields) -> None:
        """numbers: of the index's fields by the names of the program's. NamedFields also take stored and created ones.

        ValueError for a program that is no map, or that marks values (spatial fields, boosts, dynamic fields) without
        NamedFields: those go through `Program.run`. KeyError when a field has no number.
        """

    def take_references(self) -> list[tuple[str, list[tuple[str, str | None]]]]:
        """(document, [(id that it loads, collection or None)]) of all documents fed since the last call.

        A document that loads nothing any more is in the list too, with an empty one, if the program loads at all.
        """

# ---- results

def write_documents(
    index: IndexSnapshot, documents: DocumentSnapshot, ids: Matches | Ordered, start: int, size_max: int,
    before: bytes, behind: bytes,
) -> tuple[bytes, int, int]:  # fmt: skip
    """The JSON of the documents of entries from `start` on, each between two texts.

    Ends behind the result with which it has `size_max` bytes. Gives (JSON, where to go on, how many entries had no
    document any more).
    """

# ---- comparable

def sort_keys(snapshot: IndexSnapshot, ids: Matches | Ordered, key: SortKey, is_last: bool) -> list[bytes]:
    """Return a string for each entry, such that strings of any index ascend in the order of the key.

    None is the beginning of another, so those of several keys can be joined. An entry without a value gets one byte:
    0, or 2 with ORDER_NULLS_HIGH, and for a descending key the complement. is_last: no later key decides ties.
    """

def weighted_scores(
    snapshot: IndexSnapshot, field: int, tokens: Sequence[tuple[str, float]], ids: Matches | Ordered, average: float
) -> memoryview:
    """As `IndexSnapshot.scores`, for tokens whose boosts include their inverse document frequencies."""

# ---- store

# A value as it comes back: a string field gives its terms (lower-cased unless exact).
Scalar = None | bool | int | float | str
# What a field takes. Text fields: str (cut by the field's analyzer), or a list of (token, position).
FieldInput = Scalar | Sequence[Scalar] | Sequence[tuple[str, int]]
Ids = Matches | Ordered

@final
class IndexField:
    """How a field is kept. Compared by what it says."""

    number: int
    name: str
    exact: bool
    text: bool  # tokens with frequencies and positions, and each entry's number of tokens: it can be ranked

@final
class Fed:
    """What a `feed` did."""

    last_etag: int  # of the last item that was looked at: where to go on
    documents: int  # documents or tombstones that were looked at
    entries: int  # entries these documents have now
    deleted: int  # documents that were in the index and left it
    more: bool  # the limit ended it, not the end of the collection
    size_bytes: int  # of its batch, as `bytes_max` counts them
    declined: bool  # it ended before a document that the program leaves to the interpreter; `more` is true
    errors: list[tuple[str, str]]  # (document id, message); these documents have no entry. At most 500 are kept
    failed: int  # how many documents had an error

@final
class IndexStore:
    """One index on disk, or in memory. Any number of snapshots, one writer at a time."""

    @staticmethod
    def create(
        directory: str | os.PathLike[str] | DiskHandle | None, *, scratch_bytes_max: int = 0, checkpoint_bytes: int = 0,
        key: _Key | None = None,
    ) -> IndexStore:  # fmt: skip
        """None: in memory."""

    @staticmethod
    def open(
        directory: str | os.PathLike[str] | DiskHandle, *, read_only: bool = False, scratch_bytes_max: int = 0,
        checkpoint_bytes: int = 0, key: _Key | None = None,
    ) -> IndexStore:  # fmt: skip
        """Raises CorruptError when the files are damaged, or hold something else than an index."""

    def close(self) -> None:
        """Busy while a snapshot or a writer is open."""

    def __enter__(self) -> Self: ...
    def __exit__(
        self, kind: type[BaseException] | None, value: BaseException | None, traceback: TracebackType | None
    ) -> None: ...
    @property
    def closed(self) -> bool: ...
    @property
    def directory(self) -> str: ...
    @property
    def id(self) -> bytes: ...
    def read(self) -> IndexSnapshot:
        """The index as of the last commit. Close it soon: it holds up checkpoints."""

    def write(self) -> IndexWriter:
        """Waits for the writer before."""

    def try_write(self) -> IndexWriter | None:
        """Like `write`, but return None instead of waiting.

        That happens while another writer is open, while sealed commits are not durable yet, and while changed pages
        exceed their memory allowance. It goes ahead while `make_durable` or a checkpoint is writing.
        """

    def make_durable(self) -> None:
        """Make all published commits durable. Blocks, unless they are already. After DiskFull they stay visible."""

    def checkpoint(self) -> None: ...
    def statistics(self) -> dict[str, int]:
        """Of the environment; see Env.statistics."""

@final
class IndexWriter:
    """One write transaction: all of it is durable after `commit`, or nothing. Leaving the `with` block without an
    exception commits. What was put is seen by the writer's own `entries_of` and `meta` only."""

    def merge(self) -> None:
        """Bring what was put into the trees now, so that `changed_bytes` counts its pages."""

    @property
    def size_before_bytes(self) -> int:
        """Of all pages that the index had when this writer began."""

    @property
    def rewritten_bytes(self) -> int:
        """The part of `changed_bytes` in pages that were there before, which each further commit may write again."""

    @property
    def changed_bytes(self) -> int:
        """The memory of the pages that it has changed, and of the entries that are not in pages yet."""
    def __enter__(self) -> Self: ...
    def __exit__(
        self, kind: type[BaseException] | None, value: BaseException | None, traceback: TracebackType | None
    ) -> None: ...
    def field(
        self, name: str, *, exact: bool = False, text: bool = False, typed: bool = False,
        analyzer: Callable[[str], Sequence[tuple[str, int]]] | TextAnalyzer | None = None,
    ) -> int:  # fmt: skip
        """The number of a field; it is made when there is none of that name.

        ValueError when it is there with other options. `analyzer` is for this writer only: it cuts the strings of a
        text field that come as str; `feed` needs a TextAnalyzer.

        typed, of a new field: texts that spell moments and spans of time are compared as times, unless it is a text
        field; numbers find spans as ticks; ranges of texts and patterns find every value by its text.
        """

    def fields(self) -> list[IndexField]: ...
    def put(
        self, document_id: str, entries: Sequence[Mapping[int, FieldInput]],
        stored: Sequence[bytes | None] | None = None,
    ) -> None:  # fmt: skip
        """Replace what the document has in the index. Only terms that changed are written; entry ids are kept.

        `stored`: for each entry bytes of the caller's that `IndexSnapshot.stored` gives back.
        """

    def put_object(
        self, document_id: str, row: bytes, fields: Sequence[tuple[bytes, int]], stored: bytes | None
    ) -> bool:  # fmt: skip
        """As put, one entry of the properties of a blittable object, natively. False: nothing was put, since the object
        holds objects or arrays in one of the fields, or a field is a text field."""

    def delete(self, document_id: str) -> bool:
        """Whether it had entries."""

    def entries_of(self, document_id: str) -> list[int]: ...
    def feed(
        self, documents: DocumentSnapshot, collection: str | None, since_etag: int, program: FeedProgram, *,
        documents_max: int = ..., bytes_max: int = ..., etags: memoryview | None = None,
    ) -> Fed:  # fmt: skip
        """Put the documents of a collection (None: of all) with a higher etag, in etag order, natively.

        Ends after `documents_max` documents or when what they gave takes more than `bytes_max` of memory.
        etags: put these documents instead, in this order. `documents` of the result counts those that are gone too,
        and alone tells whether there are more.
        """

    def feed_tombstones(
        self, documents: DocumentSnapshot, collection: str | None, since_etag: int, *, documents_max: int = ...
    ) -> Fed:
        """Delete the documents that tombstones with a higher etag name."""

    def meta(self, key: str) -> bytes | None: ...
    def set_meta(self, key: str, value: bytes | None) -> None:
        """Up to 64 MB under any key of 1 to 500 bytes; None removes it. For definition, state, last etags."""

    def commit(self) -> None: ...
    def seal(self) -> PendingCommit:
        """As commit, but returns before it is durable, which the PendingCommit tells; the next writer may begin at
        once, on top of this one. Snapshots see it when it is durable."""

    def publish(self) -> int:
        """Commit without writing to the disk, and return the `txn_id` that new snapshots have.

        The commit becomes durable with the next `commit`, `seal`, `make_durable`, checkpoint or `close`. A crash before
        that loses it. Waits for sealed commits that are not durable yet.
        """

    def abort(self) -> None:
        """Undo everything. Ending twice does no harm."""

@final
class IndexSnapshot:
    """The index as of one commit. May be used by several threads; long calls give up the interpreter's lock.

    Wherever `within` is given, only entries of it are answered, and what is cheaper is done: reading the terms, or
    looking at each entry of `within`. `field` is a field's number; ValueError when there is none.
    """

    # Called with damage that was met, before it is raised; may raise something else in its place.
    on_damage: Callable[[CorruptError], object] | None

    def close(self) -> None: ...
    def __enter__(self) -> Self: ...
    def __exit__(
        self, kind: type[BaseException] | None, value: BaseException | None, traceback: TracebackType | None
    ) -> None: ...

    # What there is.

    @property
    def txn_id(self) -> int:
        """Grows with each commit: for ETags of answers."""

    @property
    def entry_count(self) -> int: ...
    @property
    def document_count(self) -> int: ...
    def fields(self) -> list[IndexField]: ...
    def field(self, name: str) -> IndexField | None: ...
    def meta(self, key: str) -> bytes | None: ...
    def stop_after(self, milliseconds: float, of_cpu: bool = False) -> None:
        """Set a deadline, after which running and later calls raise. Any thread may move it."""

    # Sets of entries.

    def all(self) -> Matches: ...
    def exists(self, field: int, *, within: Matches | None = None) -> Matches:
        """Entries that have a value, null included."""

    def equal(self, field: int, value: Scalar, *, within: Matches | None = None) -> Matches:
        """A string is lower-cased as the field's own values are; for text fields it is one token, as it is."""

    def in_(self, field: int, values: Sequence[Scalar], *, within: Matches | None = None) -> Matches: ...
    def range(
        self, field: int, low: Scalar, high: Scalar, *, include_low: bool = True, include_high: bool = True,
        within: Matches | None = None,
    ) -> Matches:  # fmt: skip
        """Values between two of the same kind. None: open, to the end of the other one's kind. ValueError when both
        are None or the kinds differ."""

    def ranges(self, field: int, bounds: Sequence[tuple[Scalar, Scalar]]) -> Matches:
        """Entries with a value in one of these ranges, from the low one on to below the high one."""

    def prefix(self, field: int, text: str, *, within: Matches | None = None) -> Matches: ...
    def suffix(self, field: int, text: str, *, within: Matches | None = None) -> Matches:
        """Looks at every string term of the field; so do contains, wildcard and terms_matching.

        The result includes all entries that `cut` finds, since the index does not have the end of their text.
        """

    def cut(self, field: int, *, within: Matches | None = None) -> Matches:
        """The entries with a term that has only the beginning of its text. `equal` still tells such texts apart."""

    def contains(self, field: int, text: str, *, within: Matches | None = None) -> Matches: ...
    def wildcard(self, field: int, pattern: str, *, within: Matches | None = None) -> Matches:
        """`*` any text, `?` any one character. What stands before the first of them narrows the walk."""

    def terms_matching(
        self, field: int, predicate: Callable[[str], object], *, prefix: str = "", within: Matches | None = None
    ) -> Matches:
        """String terms for which the predicate is true, as for regular expressions."""

    def terms_chosen(
        self, field: int, choose: Callable[[list[str]], Sequence[bool]], step: int, *, within: Matches | None = None
    ) -> Matches:
        """Terms other than null whose text a function chooses. It gets up to `step` texts at a time."""

    def documents_in(self, ids: Sequence[str]) -> Matches:
        """Entries of these documents; ids that are not there are passed over."""

    def documents_with_prefix(self, prefix: str) -> Matches: ...
    def documents_between(
        self, low: str | None, high: str | None, *, include_low: bool = True, include_high: bool = True
    ) -> Matches:
        """Entries of the documents whose ids lie between two texts, in lower case. None: open."""

    # Terms.

    def count_of(self, field: int, value: Scalar) -> int:
        """len(equal(field, value)) without reading all of it."""

    def count_estimate(self, field: int, low: Scalar, high: Scalar, *, limit: int = ...) -> int:
        """About how many entries `range` would give, counted up to `limit`; for planning."""

    def terms(
        self, field: int, *, after: Scalar | object = ..., prefix: str = "", limit: int = 1024
    ) -> list[tuple[Scalar, int]]:
        """Terms in their order with the number of their entries, from behind `after` on."""

    def term_counts(
        self, field: int, within: Matches, take: Callable[[list[tuple[Scalar, int]]], None] | None = None
    ) -> list[tuple[Scalar, int]]:
        """Terms that entries of `within` have, in their order, with how many of these have each: facets.

        take: may get them in steps, so that they are never all in memory; only the rest is returned.
        """

    # Order.

    def ordered(
        self, field: int, *, descending: bool = False, within: Matches | None = None, skip: int = 0, limit: int = ...
    ) -> Ordered:
        """Entries in the field's order, by walking its terms: for sorting much with a small limit.

        Entries with several values stand where their lowest value does (descending: the highest), those without any
        value before all others (descending: behind them). Entries that are equal stand in the order of their ids.
        """

    def sort(self, within: Ids | None, keys: Sequence[SortKey], *, skip: int = 0, limit: int = ...) -> Ordered:
        """As `ordered`, for several keys. Both walk terms or look at entries, as costs less.

        A later key decides between no value and null, and between the spellings of a moment.
        """

    # Entries.

    def documents(self, ids: Ids) -> list[str]:
        """Ids of their documents as they are spelt, one for each entry."""

    def distinct_documents(self, ids: Ids, *, limit: int = ...) -> Ordered:
        """The first entry of each document, in the order given."""

    def stored(self, ids: Ids) -> list[bytes | None]: ...
    def values(self, ids: Ids, field: int) -> list[list[Scalar]]:
        """The terms of a field of each entry, in the order of terms (not that of the document)."""

    def ranks(self, within: Matches, key: SortKey) -> memoryview:
        """A double for each entry (format "d") that ascends as the key does; equal ones have the same."""

    def numbers(self, ids: Ids, field: int) -> memoryview:
        """The first number of each entry as doubles (format "d"), NaN where there is none."""

    def aggregate(self, within: Matches, field: int) -> tuple[int, float, float, float]:
        """(count, sum, min, max) of all numbers of the field, spans as ticks; NaN for min and max of nothing."""

    # Full text. A token that is not there is passed over.

    def postings(self, field: int, token: str) -> list[tuple[int, list[int]]]:
        """(entry, positions) of a token in a text field; the number of positions is the frequency."""

    def text_statistics(self, field: int) -> tuple[int, int]:
        """(entries with the field, tokens in all of them)."""

    def phrase(
        self, field: int, tokens: Sequence[tuple[str, int]], *, slop: int = 0, within: Matches | None = None
    ) -> Matches:
        """Entries where the tokens stand as far from each other as in the query; `slop`: their places, each less its
        position in the query, may lie so far apart."""

    def rank(
        self, field: int, tokens: Sequence[tuple[str, float]], *, within: Matches | None = None, skip: int = 0,
        limit: int = ..., required: bool = False,
    ) -> Ordered:  # fmt: skip
        """The best entries by BM25 (k1 1.2, b 0.75) of (token, boost), highest score first, with scores.

        `required`: only entries that have all tokens.
        """

    def scores(self, field: int, tokens: Sequence[tuple[str, float]], ids: Ids, *, average: float = 0) -> memoryview:
        """The BM25 scores of these entries, format "d"; 0 where no token matches. To add up over several fields.

        average: how many tokens an entry has that is neither long nor short; 0: as many as the field's on average.
        """

# ---- backlog

def order_backlog(
    writer: IndexWriter, documents: DocumentSnapshot, collection: str, since_etag: int, bytes_max: int
) -> tuple[memoryview, int, int]:
    """The etags of the next documents, as many as `bytes_max` can sort, in the order of the pages that they change.

    Also returns how many of the first ones the index has already, and the highest etag. The others are in etag order.
    """

# ---- text_analyzer

@final
class NativeAnalyzer(TextAnalyzer):
    """Cuts texts as `analyze.terms` does with the same number. ValueError for a number that is no analyzer."""

    analyzer: int
    def __init__(self, analyzer: int) -> None: ...

def set_plain_letters(without_accents: Callable[[str], str]) -> None: ...
