"""Feeds documents into the automatic index of a `group by` query, which counts and sums by key.

The engine does the grouping and the sums. This module is apart from `reduce_feeder.py` so that a first `group by` does
not import the compilers that static indexes need. `feeding.py` describes the methods of a feeder.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Any

import msgspec
from pynori_core.reduce import GroupPaths, ReduceStore

from pynori.errors import CompilationError, PynoriError
from pynori.indexes.auto import ALL_DOCUMENTS, AutoIndexDefinition, count_field, sum_field
from pynori.indexes.auto_feeder import PLAIN, kept_fields
from pynori.indexes.entries import EntryWriter
from pynori.indexes.feeding import FeedResult
from pynori.indexes.group_log import GroupLog, position_of
from pynori.limits import INDEX_ERROR_SIZE_MAX

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot
    from pynori_core.index import Fed, IndexWriter
    from pynori_core.reduce import ReducedGroup, ReduceFunction, RowProgram, RowReduce

    from pynori.indexes.references import References


class GroupFeeder:
    """The base of the feeders of map-reduce indexes. It takes deleted documents out of their groups."""

    _groups: ReduceStore | None = None  # set by `start`, for each batch

    def __init__(self) -> None:
        self.log = GroupLog()
        # A merge sets this to have the errors of the groups that fail at present kept in it, by the groups' ids.
        self.failures: dict[str, list[str]] | None = None
        self.failed_vector_count = 0  # of the last batch; these are not in `failures`

    @property
    def groups(self) -> ReduceStore:
        """The rows of the present batch. A merge puts those of the shards here."""
        assert self._groups is not None, "start comes first"
        return self._groups

    def forget(
        self, writer: IndexWriter, documents: DocumentSnapshot, collection: str, since_etag: int, documents_max: int
    ) -> FeedResult:
        assert self._groups is not None, "start comes first"
        fed = self._groups.feed_tombstones(documents, collection, since_etag, documents_max=documents_max)
        return FeedResult.of(fed)

    def remove(self, writer: IndexWriter, id: str) -> None:
        assert self._groups is not None, "start comes first"
        self._groups.delete(id)

    def _reduce(
        self,
        writer: IndexWriter,
        function: ReduceFunction | RowReduce,
        plain: Sequence[tuple[bytes, int]],
        result: FeedResult,
    ) -> Iterator[ReducedGroup]:
        """Reduce the changed groups, and yield those whose entries the caller must write.

        While some groups fail, the engine gets no `plain` fields, so that their recovery is noticed.
        """
        if self.failures is not None:
            return _track_failures(self.groups.reduce(function, () if self.failures else plain), result, self.failures)
        if self.log.is_followed:
            return self._reduce_and_log(position_of(writer), function, plain)
        return self.groups.reduce(function, plain)

    def _reduce_and_log(
        self, position: int, function: ReduceFunction | RowReduce, plain: Sequence[tuple[bytes, int]]
    ) -> Iterator[ReducedGroup]:
        group_ids: list[str] = []
        yield from self.groups.reduce(function, plain, group_ids)
        self.log.record(position, group_ids)


def _track_failures(
    groups: Iterable[ReducedGroup], result: FeedResult, failures: dict[str, list[str]]
) -> Iterator[ReducedGroup]:
    """Yield some groups, and update `failures` by what the caller adds to `result` for each."""
    for group in groups:
        failed_count = result.failed
        error_count = len(result.errors)
        yield group
        if result.failed > failed_count:
            failures[group.entry_id] = [message for *_, message in result.errors[error_count:]]
        else:
            failures.pop(group.entry_id, None)


class AutoReduceFeeder(GroupFeeder):
    """Feeds an automatic index with a grouping, natively from the document to the sums."""

    loaded_collections: frozenset[str | None] = frozenset()
    reads_values = False
    references: References | None = None

    def __init__(self, definition: AutoIndexDefinition, takes_parts: bool = False) -> None:
        """Set `takes_parts` when merging shards, where a single row may stand for many documents."""
        super().__init__()
        self._takes_parts = takes_parts
        reads_all_documents = definition.collection.lower() == ALL_DOCUMENTS
        self.collections: tuple[str, ...] | None = None if reads_all_documents else (definition.collection,)
        self._keys = [group.path for group in definition.group_by]
        self._sums = [sum_field(path, self._keys) for path in definition.summed_paths]
        self._count = count_field(self._keys)
        unsupported = [
            wanted for wanted in definition.fields.values() if wanted.aggregation not in ("None", "Sum", "Count")
        ]
        if unsupported:
            raise CompilationError(
                f"an auto index can only sum and count. For '{unsupported[0].aggregation}' of '{unsupported[0].path}', "
                "define an index",
                "Fields",
            )
        array_keys = [group.path for group in definition.group_by if group.as_whole]
        try:
            self.paths = GroupPaths(self._keys, definition.summed_paths, as_array=array_keys)
        except ValueError as error:
            raise CompilationError(str(error), "Fields") from None
        # If a key is also searched or compared exactly, the index keeps those forms of it too.
        self._kept = [kept for key in self._keys if key in definition.fields
                      for kept in kept_fields(definition.fields[key])]  # fmt: skip
        self._options = {name: options for name, _, options in self._kept}
        self.declared_fields: frozenset[str] | None = frozenset((*self._keys, *self._options, *self._sums, self._count))
        self._entries: EntryWriter | None = None

    def start(self, writer: IndexWriter) -> None:
        self._groups = ReduceStore(writer, only_counts=not self._sums and not self._takes_parts)
        self._entries = EntryWriter(writer, lambda name: self._options.get(name, PLAIN))

    def feed(
        self, writer: IndexWriter, documents: DocumentSnapshot, collection: str, since_etag: int, documents_max: int,
        etags: memoryview | None = None,
    ) -> FeedResult:  # fmt: skip
        assert self._groups is not None, "start comes first"
        fed = self._groups.feed(documents, collection, since_etag, self.paths, documents_max=documents_max, etags=etags)
        return result_of(fed, self.paths)

    def feed_ids(
        self, writer: IndexWriter, documents: DocumentSnapshot, collection: str, ids: Sequence[str]
    ) -> FeedResult:
        return FeedResult(0)  # an automatic index loads no other documents

    def finish(self, writer: IndexWriter, documents: DocumentSnapshot) -> FeedResult:
        assert self._groups is not None and self._entries is not None, "start comes first"
        result = FeedResult(0)
        names = [*self._keys, *self._sums, self._count]
        is_plain = sorted(names) == sorted({*names, *self._options})  # each is kept once, under a name of its own
        plain = plain_fields(self._entries, names) if is_plain else []
        for group in self._reduce(writer, self.paths.reduce, plain, result):
            if group.result is None:
                writer.put(group.entry_id, [])
                continue
            try:
                document = self.document(group.key, group.result)
            except ValueError as error:  # a number in it is beyond a double
                writer.put(group.entry_id, [])
                result.refuse("", "Reduce", f"{group.key.decode(errors='replace')[:100]}: {error}")
                continue
            entry = dict(document)
            entry.update((name, document[path]) for name, path, _ in self._kept)
            self._entries.put_reduced(group.entry_id, entry, msgspec.json.encode(document))
        result.documents = self._groups.reduced_count
        return result

    def document(self, key: bytes, row: bytes) -> dict[str, Any]:
        """Convert a group's key and reduced row into the result that a query returns. Raises: ValueError."""
        count, sums = self.paths.reduce.unpack(row)
        document: dict[str, Any] = dict(zip(self._keys, msgspec.json.decode(key), strict=True))
        for name, total in zip(self._sums, sums, strict=True):
            document[name] = 0 if total is None else total
        document[self._count] = count
        return document


def result_of(fed: Fed, program: RowProgram) -> FeedResult:
    """Convert the engine's report into a FeedResult, with the errors of the documents that `program` rejected."""
    result = FeedResult.of(fed)
    result.errors = [(id, action, text[:INDEX_ERROR_SIZE_MAX]) for id, action, text in program.take_errors()]
    return result


def plain_fields(entries: EntryWriter, names: Iterable[str]) -> list[tuple[bytes, int]]:
    """Return the name and number of each field, so that the engine can index results without Python.

    Return an empty list if any of the fields is not a plain one.
    """
    fields: list[tuple[bytes, int]] = []
    for name in names:
        try:
            number = entries.plain_number(name)
        except PynoriError, ValueError:  # such as a name that is too long; each group reports it
            return []
        if number is None:
            return []
        fields.append((name.encode(), number))
    return fields
