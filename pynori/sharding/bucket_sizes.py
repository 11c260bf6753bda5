"""Estimates how the bytes of a database are spread over the buckets, to which the ids of its documents hash.

Each kind of row (documents, revisions, attachments, counters, time series) is read separately, so that a few large
attachments are found among any number of documents. A kind with few rows is read completely. The others are sampled:
short *runs* of consecutive rows are read at evenly spaced etags, and each row gets a *weight*, which is the number of
rows that it represents.

The *content* of an attachment, its bytes, is stored once however many rows refer to it, and those rows may be in
different buckets. Contents are therefore counted separately from rows.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing
from functools import partial
from itertools import islice
from typing import Final, NamedTuple

from pynori_core.documents import DocumentSnapshot, id_bucket

from pynori.documents.attachments import Attachment, listed_attachments
from pynori.documents.contents import Content
from pynori.documents.database import Database
from pynori.documents.kinds import Flag, Kind
from pynori.errors import with_our_errors

ROWS_MAX: Final = 50_000  # At most this many rows of each kind are read.
RUN_COUNT: Final = 2_000  # A kind with more rows is sampled in this many runs.
# Neighbouring buckets share an entry of the result as long as it has at most 1/ENTRY_COUNT of all bytes.
ENTRY_COUNT: Final = 2_000
ROW_OVERHEAD_BYTES: Final = 150  # about what the header, the id and the keys of a row take
EXTENSION_KINDS: Final = (Kind.REVISION, Kind.ATTACHMENT, Kind.COUNTER, Kind.SEGMENT)


class BucketSizes(NamedTuple):
    """The bytes of a database by bucket. Small buckets are counted under a neighbour."""

    rows: list[tuple[int, int]]  # a bucket, and the bytes of its documents and extensions
    contents: list[tuple[list[int], int]]  # some buckets, and the bytes of the attachments that each of them needs


class _Row(NamedTuple):
    etag: int
    bucket: int
    size_bytes: int
    attachments: Sequence[Attachment] = ()


_Read = Callable[[int, int], list[_Row]]  # returns the rows after an etag, up to a count


@with_our_errors
def measure_buckets(database: Database) -> BucketSizes:
    """Return the sizes of the buckets. Call it in a thread."""
    row_bytes = Counter[int]()
    references: defaultdict[Content, list[tuple[int, float]]] = defaultdict(list)
    with closing(database.snapshot()) as snapshot:
        for row, weight in _weighted_rows(snapshot):
            row_bytes[row.bucket] += round(weight * (ROW_OVERHEAD_BYTES + row.size_bytes))
            for attachment in row.attachments:
                references[attachment.content].append((row.bucket, weight))
    return BucketSizes(_condense(row_bytes), _list_contents(references))


def _weighted_rows(snapshot: DocumentSnapshot) -> Iterator[tuple[_Row, float]]:
    document_count, _, last_etag = snapshot.counts()
    yield from _sample(partial(_read_documents, snapshot), document_count, last_etag)
    for kind in EXTENSION_KINDS:
        live_count, deletion_count, last_etag = snapshot.extension_counts(kind)
        yield from _sample(partial(_read_extensions, snapshot, kind), live_count + deletion_count, last_etag)


def _sample(read: _Read, row_count: int, last_etag: int) -> Iterator[tuple[_Row, float]]:
    """Yield all rows of one kind or a sample of them, each with the number of rows that it represents."""
    if row_count <= ROWS_MAX:
        yield from ((row, 1.0) for row in read(0, row_count))
        return
    run_length = ROWS_MAX // RUN_COUNT
    step = -(-last_etag // RUN_COUNT)  # rounded up
    for start in range(0, last_etag, step):
        end = min(start + step, last_etag)
        run = [row for row in read(start, run_length) if row.etag <= end]
        # A full run covers only the first etags of its step, and represents the rest. A shorter one has all its rows.
        weight = (end - start) / (run[-1].etag - start) if len(run) == run_length else 1.0
        yield from ((row, weight) for row in run)


def _read_documents(snapshot: DocumentSnapshot, etag: int, count: int) -> list[_Row]:
    with snapshot.documents_since(etag) as scan:
        heads = islice(iter(scan.next_head, None), count)
        return [_Row(head.etag, id_bucket(head.id), head.size_bytes) for head in heads]


def _read_extensions(snapshot: DocumentSnapshot, kind: Kind, etag: int, count: int) -> list[_Row]:
    rows = []
    for item in snapshot.extensions_since(kind, etag, count, kind is Kind.ATTACHMENT):
        attachments = []
        if kind is Kind.ATTACHMENT and not item.deleted:
            attachments = [Attachment.of(item.body, item.change_vector)]
        elif kind is Kind.REVISION and not item.deleted and item.item_flags & Flag.HAS_ATTACHMENTS:
            revision = snapshot.revision(item.change_vector, metadata_only=True)
            attachments = listed_attachments(revision.json, item.change_vector) if revision else []
        rows.append(_Row(item.etag, id_bucket(item.id), item.body_size, attachments))
    return rows


def _list_contents(references: Mapping[Content, Sequence[tuple[int, float]]]) -> list[tuple[list[int], int]]:
    """Return the contents with their buckets. A content is stored once, however many rows refer to it."""
    unshared_bytes = Counter[int]()
    shared = []
    for content, weighted_buckets in references.items():
        buckets = sorted({bucket for bucket, _ in weighted_buckets})
        if len(buckets) > 1:
            shared.append((buckets, content.size_bytes))
        else:
            weight = weighted_buckets[0][1] if len(weighted_buckets) == 1 else 1
            unshared_bytes[buckets[0]] += round(weight * content.size_bytes)
    return shared + [([bucket], size_bytes) for bucket, size_bytes in _condense(unshared_bytes)]


def _condense(sizes: Counter[int]) -> list[tuple[int, int]]:
    """Return (bucket, bytes) pairs in which small neighbouring buckets are added up under the first of them.

    A large bucket always has an entry of its own.
    """
    entry_bytes_max = sizes.total() // ENTRY_COUNT
    entries: list[tuple[int, int]] = []
    for bucket, size_bytes in sorted(sizes.items()):
        if entries and entries[-1][1] + size_bytes <= entry_bytes_max:
            first_bucket, earlier_bytes = entries.pop()
            entries.append((first_bucket, earlier_bytes + size_bytes))
        else:
            entries.append((bucket, size_bytes))
    return entries
