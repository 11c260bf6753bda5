from collections.abc import Callable, Iterator, Sequence
from typing import Any, final

from pynori_core.documents import DocumentSnapshot
from pynori_core.expressions import Program
from pynori_core.index import Fed, IndexWriter

# ---- store

# Takes (key, rows) of several jobs, returns for each the row that they become, or the exception that it failed with.
ReduceFunction = Callable[[list[tuple[bytes, list[bytes]]]], Sequence[bytes | BaseException]]

class RowProgram:
    """A map without the interpreter: gives the rows of documents."""

    def take_errors(self) -> list[tuple[str, str, str]]:
        """(document, Map or Reduce, message) of documents that failed since the last call; they have no rows."""

class RowReduce:
    """A reduce without the interpreter."""

@final
class ReducedGroup:
    """A group that changed."""

    id: str  # 32 hexadecimal digits, from the key alone
    entry_id: str  # the document id for its entry: hexadecimal, and the same as long as the group has rows
    key: bytes
    result: bytes | None  # None: the group has no rows any more, or it failed
    error: str | None

@final
class ReduceStore:
    """The rows and partial results of an index, within one of its writers: they are committed together."""

    reduced_count: int  # groups that `reduce` has reduced, yielded or not
    def __init__(self, writer: IndexWriter, *, only_counts: bool = False) -> None:
        """only_counts: each row is that of `SumReduce(0)` for one, so a new index need not keep them.

        Raises: ValueError without it for an index that began with it.
        """

    def put(self, document_id: str, rows: Sequence[tuple[bytes, bytes]]) -> bool:
        """Replace the (key, row) pairs that a document gives. Whether anything changed.

        A key has 1 byte to 64 MB, a row up to 64 MB. Only groups whose rows change are reduced again.
        """

    def delete(self, document_id: str) -> bool: ...
    def feed(
        self, documents: DocumentSnapshot, collection: str | None, since_etag: int, program: RowProgram, *,
        documents_max: int = ..., etags: memoryview | None = None,
    ) -> Fed:  # fmt: skip
        """As IndexWriter.feed, natively; reduce with the same program's `reduce`. `entries` counts rows."""

    def feed_tombstones(
        self, documents: DocumentSnapshot, collection: str | None, since_etag: int, *, documents_max: int = ...
    ) -> Fed: ...
    def reduce(
        self,
        function: ReduceFunction | RowReduce,
        fields: Sequence[tuple[bytes, int]] = (),
        entry_ids: list[str] | None = None,
    ) -> Iterator[ReducedGroup]:
        """Reduce all groups that changed since this object was made or last reduced; go through all of it before the
        commit. A group whose function failed is reduced as a whole when it changes again. Groups come by their keys.

        fields: (name, number) of the fields of a RowReduce's results; for a SumReduce the parts of the key, the sums
        and the count. Then a group with plain values, or without rows, is not yielded: its entry is put natively.
        entry_ids: gets the `entry_id` of each changed group, also of those that are not yielded.
        """

    def group_ids(self) -> Iterator[tuple[str, str]]:
        """Yield the `entry_id` and the `id` of every group. The store must not change meanwhile."""

    def rows(self, key: bytes) -> list[bytes]:
        """All rows of a group, in the order in which they came."""

    @property
    def group_count(self) -> int: ...
    @property
    def row_count(self) -> int: ...

# ---- program

@final
class ProgramRows(RowProgram):
    """For ReduceStore.feed: rows of maps, as blittable documents, under the JSON of a key.

    `encode` writes the JSON of a value with names in order; it is called for keys that are not written natively.
    """

    def __init__(self, programs: Sequence[Program], key: Program, encode: Callable[[Any], bytes]) -> None: ...

@final
class ProgramReduce(RowReduce):
    """For ReduceStore.reduce: `partial` makes a row of a part of a group's rows, `whole` that of the group."""

    def __init__(self, partial: Program, whole: Program) -> None: ...

# ---- sums

@final
class SumReduce(RowReduce):
    """Adds up natively. A row says how many documents it stands for, and for each field a sum or nothing."""

    fields: int
    def __init__(self, fields: int) -> None: ...
    def pack(self, count: int, sums: Sequence[int | float | None]) -> bytes: ...
    def unpack(self, row: bytes) -> tuple[int, list[int | float | None]]:
        """Sums of integers stay integers while they fit into 64 bits."""

# ---- group_paths

@final
class GroupPaths(RowProgram):
    """The map of an auto map-reduce index: a document goes to the group of what lies at `keys`, and adds 1 and what
    lies at `sums`.

    The key of a group is the JSON array of its values as they stand in the document, null for what is missing. Paths
    through the items of an array (`lines[].product`) give a row for each item, in step with one another. `as_array`
    names keys whose whole array is one value; so it is without `[]`. A sum through the items of a key adds each item to
    its row; any other sum adds all its numbers to each row.
    """

    def __init__(self, keys: Sequence[str], sums: Sequence[str], *, as_array: Sequence[str] = ()) -> None: ...
    @property
    def reduce(self) -> SumReduce: ...
