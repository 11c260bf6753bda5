"""The public classes for a document's *extensions*: its attachments, counters, time series and revisions.

Each class is a handle for one document, and calls the backend's `Operations`. Every call first looks the document up,
so it fails if that does not exist in the collection. `IndexState` is defined here too.
"""

from __future__ import annotations

import io
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING, Any, BinaryIO, NamedTuple

from pynori import limits
from pynori.api.backend import Operations
from pynori.api.document import METADATA, decode, members_of
from pynori.api.documents import Documents
from pynori.api.keys import Key
from pynori.api.names import folded
from pynori.api.shield import Shield
from pynori.api.write_order import ordered, stop_if_cancelled
from pynori.errors import AttachmentDoesNotExist, ConcurrencyError, InvalidArgument, OperationFailed

if TYPE_CHECKING:
    import numpy
    from numpy.typing import NDArray

# The start of the year 1 and the end of the year 9999, in milliseconds since 1970.
TIME_MIN_MS, TIME_MAX_MS = -62_135_596_800_000, 253_402_300_799_999


class Attachment(NamedTuple):
    """A description of an attachment.

    Attributes:
        name: The attachment's name.
        content_type: Its MIME type, or `""`.
        size: Its size in bytes.
        hash: The hash of its content.
    """

    name: str
    content_type: str
    size: int
    hash: str


class Revision[T](NamedTuple):
    """An earlier or the current version of a document.

    Attributes:
        value: The object, or `None` if this revision records a deletion.
        change_vector: The version.
        last_modified: The time of the write, in ISO 8601 format.
    """

    value: T | None
    change_vector: str
    last_modified: str


class Entries(NamedTuple):
    """A range of a time series, in time order.

    Attributes:
        times: The timestamps in UTC, as a `datetime64[ms]` array.
        values: A float64 array with one row for each entry. An entry with fewer values than others is padded with NaN.
        tags: The tag of each entry, or `None`.
    """

    times: NDArray[numpy.datetime64]
    values: NDArray[numpy.float64]
    tags: list[str | None]


class IndexState(NamedTuple):
    """The state of an index, as returned by `Database.index_state`.

    Attributes:
        name: The index name.
        state: `"Normal"`, `"Idle"`, `"Disabled"` or `"Error"`.
        is_stale: Whether the index has yet to process some writes.
        entries: The number of index entries.
        errors: Pairs of a document id and the reason why it could not be indexed, oldest first.
    """

    name: str
    state: str
    is_stale: bool
    entries: int
    errors: list[tuple[str, str]]


class _OfDocument:
    def __init__(self, documents: Documents[Any], key: Key) -> None:
        self._documents = documents
        self._key = key
        self._new_id = documents.id_of(key)

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self._new_id!r})"

    @property
    def _operations(self) -> Operations:
        return self._documents.database.backend.operations

    @property
    def _writes(self) -> Operations:
        """The backend's operations, for a write. Raises inside the function of a transaction."""
        self._documents.database.refuse_in_transaction()
        stop_if_cancelled(begins_write=True)
        return self._operations

    @property
    def _id(self) -> str:
        return self._documents.required(self._key, is_for_write=False).id

    @property
    def _id_to_write(self) -> str:
        return self._documents.required(self._key).id


class Attachments(_OfDocument):
    """The files attached to a document, as returned by `Collection.attachments`. Names are case-insensitive."""

    def all(self) -> list[Attachment]:
        """Return a description of each attachment."""
        stored = self._documents.required(self._key, is_for_write=False)
        self._documents.database.note_read(stored)
        metadata = decode(bytes(members_of(stored.json)[METADATA]))
        listed = metadata.get("@attachments") or ()
        return [Attachment(entry["Name"], entry["ContentType"] or "", entry["Size"], entry["Hash"]) for entry in listed]

    @ordered("_documents.database")
    def put(self, name: str, content: bytes | BinaryIO, content_type: str = "") -> None:
        """Create or replace an attachment. A binary file object is streamed from its current position."""
        if isinstance(content, bytes | bytearray | memoryview):
            content = io.BytesIO(content)
        if not hasattr(content, "read") or isinstance(content, io.TextIOBase):
            raise InvalidArgument(f"content must be bytes or a binary file, got a {type(content).__name__}")
        put = partial(self._writes.put_attachment, self._id_to_write, name, content_type)
        source = _source_of(content)
        shield = Shield(self._documents.database.backend.write_order)
        shield.run(partial(put, lambda: shield.read_in_caller(source())))

    def open(self, name: str) -> BinaryIO:
        """Return a seekable binary file that streams an attachment.

        Raises:
            AttachmentDoesNotExist: The document has no attachment with this name.
        """
        attachment = next((candidate for candidate in self.all() if folded(candidate.name) == folded(name)), None)
        if attachment is None:
            raise AttachmentDoesNotExist(f"document '{self._key}' has no attachment '{name}'")
        return io.BufferedReader(_Download(self._documents, self._id, attachment), limits.ATTACHMENT_READ_SIZE_BYTES)

    @ordered("_documents.database")
    def delete(self, name: str) -> None:
        """Delete an attachment if it exists."""
        self._writes.delete_attachment(self._id_to_write, name)


def _source_of(file: BinaryIO) -> Callable[[], Iterator[bytes]]:
    """Return a function that yields the content of a file in pieces.

    After a failover it is called again, and starts again at the same position. That fails if the file cannot seek.
    """
    start = file.tell() if getattr(file, "seekable", bool)() else None
    is_begun = False

    def pieces() -> Iterator[bytes]:
        nonlocal is_begun
        try:
            if start is not None:
                file.seek(start)
            elif is_begun:
                raise OperationFailed("the upload was interrupted, and its file is not seekable. Upload it again.")
            is_begun = True
            while piece := file.read(limits.CHUNK_SIZE_BYTES):
                yield piece
        except OSError as error:  # An OSError would be mistaken for a lost connection.
            raise OperationFailed(f"the attachment's file cannot be read: {error}") from error

    return pieces


class _Download(io.RawIOBase):
    """A seekable stream that reads an attachment in ranges, and fails if the attachment changes meanwhile."""

    def __init__(self, documents: Documents[Any], id: str, attachment: Attachment) -> None:
        self._database = documents.database
        self._id = id
        self._attachment = attachment
        self._offset = 0

    def readable(self) -> bool:
        return True

    seekable = readable

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        self._offset = max(0, offset + (0, self._offset, self._attachment.size)[whence])
        return self._offset

    def readall(self) -> bytes:
        return b"".join(iter(lambda: self.read(limits.ATTACHMENT_READ_SIZE_BYTES), b""))

    def readinto(self, buffer: Any) -> int:
        name = self._attachment.name
        size = min(len(buffer), limits.ATTACHMENT_READ_SIZE_BYTES)
        end = min(self._offset + size, self._attachment.size)
        if end <= self._offset:
            return 0
        hash, data = self._database.backend.operations.read_attachment(self._id, name, self._offset, end)
        if hash != self._attachment.hash:
            raise ConcurrencyError(f"attachment '{name}' of document '{self._id}' has changed while it was being read")
        # No data would be mistaken for the end of the file. A short range is harmless, since the next read continues
        # it.
        if not data:
            raise OperationFailed(f"the response with attachment '{name}' of document '{self._id}' is incomplete")
        buffer[: len(data)] = data
        self._offset += len(data)
        return len(data)


class Counters(_OfDocument):
    """The counters of a document, as returned by `Collection.counters`.

    A counter is a 64-bit integer stored next to the document. Increments on different nodes never conflict.
    """

    def all(self) -> dict[str, int]:
        """Return the value of each counter, by name."""
        return self._operations.counters(self._id)

    @ordered("_documents.database")
    def increment(self, name: str, by: int = 1) -> int:
        """Add to a counter, creating it if necessary, and return its new value."""
        if not hasattr(by, "__index__") or not -(2**63) <= by < 2**63:
            raise InvalidArgument(f"by must be a 64-bit integer, got {by!r:.60}")
        return self._writes.add_to_counter(self._id_to_write, name, int(by))

    @ordered("_documents.database")
    def delete(self, name: str) -> None:
        """Delete a counter if it exists."""
        self._writes.delete_counter(self._id_to_write, name)


class TimeSeries(_OfDocument):
    """One time series of a document, as returned by `Collection.series`.

    Timestamps have millisecond precision, and those without a time zone are UTC. Ranges include both ends.
    """

    def __init__(self, documents: Documents[Any], key: Key, name: str) -> None:
        super().__init__(documents, key)
        self._name = name

    @ordered("_documents.database")
    def append(self, times: Any, values: Any, tag: str | None = None) -> None:
        """Add entries, replacing those with the same timestamp. Each 65,536 entries are one transaction.

        Args:
            times: A `datetime`, or a list or array of them.
            values: For each timestamp, a number or a row of up to 32 numbers.
            tag: A string stored with each entry, such as the id of a device.
        """
        import numpy

        times_ms = _times_ms(times)
        try:
            rows = numpy.array(values, "<f8")
        except (TypeError, ValueError) as error:
            raise InvalidArgument(f"values must be numbers: {error}") from error
        if times_ms.ndim == 0:  # A single timestamp takes all the values.
            rows = rows.reshape(1, -1)
        elif rows.ndim == 1:  # Each timestamp has one value.
            rows = rows[:, None]
        times_ms = times_ms.reshape(-1)
        if rows.ndim != 2 or len(rows) != len(times_ms) or not 0 < rows.shape[1] <= limits.SERIES_VALUES_MAX:
            raise InvalidArgument(
                f"values must have {len(times_ms)} rows of 1 to {limits.SERIES_VALUES_MAX} numbers, got {rows.shape}"
            )
        if numpy.isnan(rows).any():
            raise InvalidArgument("values must not contain NaN. Leave out those entries.")
        if len((tag or "").encode()) > limits.SERIES_TAG_SIZE_BYTES_MAX:
            raise InvalidArgument(f"tag must have at most {limits.SERIES_TAG_SIZE_BYTES_MAX} bytes, got {tag!r:.60}")
        if self._name[:4].lower() == "inc:":
            raise InvalidArgument(f"an incremental time series takes no appends, got '{self._name}'")
        id = self._id_to_write
        order = numpy.argsort(times_ms, kind="stable")
        for start in range(0, len(order), limits.SERIES_ARRAY_ENTRIES):
            part = order[start : start + limits.SERIES_ARRAY_ENTRIES]
            self._writes.append_series(id, self._name, times_ms[part].tobytes(), rows[part].tobytes(), tag)

    def get(self, start: Any = None, end: Any = None) -> Entries:
        """Return the entries from `start` to `end` as NumPy arrays. `None` is an open end."""
        import numpy

        id = self._id
        low, high = _range_ms(start, end)
        pages = []
        tags: list[str | None] = []
        while low <= high:
            # The timestamps, and each column of values, come as packed numbers of 8 bytes.
            times, columns, tag_runs = self._operations.read_series(id, self._name, low, high)
            if not times:
                break
            pages.append((times, columns))
            for tag, count in tag_runs:
                tags += [tag] * count
            low = int.from_bytes(times[-8:], "little") + 1
        width = max((len(columns) for _, columns in pages), default=1)
        values = numpy.full((len(tags), width), numpy.nan)
        row = 0
        for times, columns in pages:
            for column_index, column in enumerate(columns):
                values[row : row + len(times) // 8, column_index] = numpy.frombuffer(column, "<f8")
            row += len(times) // 8
        since_1970 = numpy.frombuffer(b"".join(times for times, _ in pages), "<i8") + TIME_MIN_MS
        return Entries(since_1970.view("M8[ms]"), values, tags)

    @ordered("_documents.database")
    def delete(self, start: Any = None, end: Any = None) -> None:
        """Delete the entries from `start` to `end`. `None` is an open end."""
        self._writes.delete_series(self._id_to_write, self._name, *_range_ms(start, end))


def _range_ms(start: Any, end: Any) -> tuple[int, int]:
    high = TIME_MAX_MS - TIME_MIN_MS if end is None else int(_times_ms(end))
    return 0 if start is None else int(_times_ms(start)), high


def _times_ms(times: Any) -> Any:
    """Convert one timestamp or many to a NumPy array of milliseconds since the year 1. Raises InvalidArgument."""
    import numpy

    def in_utc(time: Any) -> Any:
        return time.astimezone(UTC).replace(tzinfo=None) if isinstance(time, datetime) and time.tzinfo else time

    is_zoned = getattr(getattr(times, "dtype", None), "tz", None) is not None  # of pandas
    array = numpy.asarray(times, "M8[ms]" if is_zoned else None)
    try:
        if array.dtype.kind not in "MOU" and array.size:
            raise ValueError(f"got {array.dtype}")
        if array.dtype.kind == "O":
            array = numpy.array([in_utc(time) for time in array.flat], "M8[ms]").reshape(array.shape)
        since_1970 = array.astype("M8[ms]").astype("<i8")
    except (TypeError, ValueError) as error:
        raise InvalidArgument(f"times must be datetimes: {error}") from error
    if since_1970.ndim > 1 or (
        since_1970.size and not TIME_MIN_MS <= since_1970.min() <= since_1970.max() <= TIME_MAX_MS
    ):
        raise InvalidArgument("times must be a flat list of datetimes in the years 1 to 9999, without NaT")
    return since_1970 - TIME_MIN_MS
