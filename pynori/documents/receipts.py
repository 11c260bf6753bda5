"""Receipts make a write with a request id apply exactly once, and let a repeated request get the same results.

A client that has lost a response can send the write again with the same request id. That id names the one instance that
may apply the write, and that instance's last etag when the id was made. The writer stores the results (the *receipt*)
under the id in the same commit as the write, and refuses an id that it already has.

Replication carries each receipt along with its transaction, so any instance that has it can repeat the results. The
named instance can also *void* an id that it has not applied, which guarantees that it never will. TABLES.md has the
format.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Callable, Iterator, Sequence

import msgspec
from msgspec.structs import replace
from pynori_core.documents import Batch, CommandResult, DocumentSnapshot, StoredDocument
from pynori_core.tools import backup_records
from pynori_core.writer import add_receipts, result_count

from pynori.documents.patch import PatchResult
from pynori.documents.wire import TICKET_FIELD
from pynori.errors import Corrupt, InvalidArgument, with_our_errors
from pynori.limits import GIL_STEP_ITEMS, RECEIPT_SIZE_BYTES_MAX

PREFIX = b"receipt"  # of all their keys in the tree `database`
VOID = b"\0"  # the receipt of a request that is never applied
NEVER_EXPIRED = b"\xff" * 8  # in the place of the etag in a name that the writer must never refuse as too old
CLUSTER_WIDE = NEVER_EXPIRED + b"c"  # begins the names that a strong database makes from a `raft-request-id`
_EVICTED_ELSEWHERE = CLUSTER_WIDE + bytes(15)  # A shard has this receipt if it may not have inherited all the others.
SHARED_NUMBER_MIN = 1 << 63  # The names of a strong database begin with such a number (`shared_ids.py`).
# The writer evicts above 32 MiB, and a receipt has about 8 MiB at most. So more than this remains until they expire.
_EVICTION_SIZE_BYTES_MIN = 20 << 20
_SHARED_HORIZON = b"receipt horizon"
_BY_NAME, _BY_ETAG, _TOTALS = b"receipt/", b"receipts/", b"receipts"
# The count that marks receipts from another instance: the writer's RECEIPTS_ARRIVED.
_ARRIVED = struct.pack("<I", 0x7FFF_FFFF)
_FORM = re.compile(r"([A-Za-z0-9]{1,4})\.([\w-]{22})\.([0-9a-f]{48})", re.ASCII)
_COUNT, _ENTRY = struct.Struct("<I"), struct.Struct("<24sI")
_HEAD = struct.Struct("<QII")  # digest of the request, number of results, size of the outline
# The fields of the engine's ResultHeader: its size, the sizes of id and collection, the entries of the vector.
_RESULT = struct.Struct("<IxxHHH28x")
_VECTOR_ENTRY_SIZE_BYTES, _VECTOR_ENTRIES_MAX = 28, 255


def _in_url(database_id: str) -> str:
    return database_id.replace("+", "-").replace("/", "_")


def ticket(node_tag: str, database_id: str, last_etag: int) -> str:
    """Return the prefix of request ids for an instance. A client completes it with 32 random hexadecimal digits."""
    return f"{node_tag}.{_in_url(database_id)}.{last_etag:016x}"


class RequestId(msgspec.Struct, frozen=True):
    """A request id, taken apart."""

    node_tag: str
    instance: str
    name: bytes  # The name under which its receipt is stored: the etag, then the random part.
    etag: int  # The last etag that the named instance had when the id was made.

    @classmethod
    def parse(cls, text: str) -> RequestId:
        """Parse a request id. Raise InvalidArgument if it is malformed."""
        if (parts := _FORM.fullmatch(text)) is None:
            raise InvalidArgument(
                f"a request id must be the value of {TICKET_FIELD} and 32 hexadecimal digits, got '{text[:100]}'"
            )
        node_tag, instance, digits = parts.groups()
        return cls(node_tag, instance, bytes.fromhex(digits), int(digits[:16], 16))

    def is_for(self, database_id: str) -> bool:
        return self.instance == _in_url(database_id)


class _Patched(msgspec.Struct, array_like=True):
    """The result of a patch before it is written."""

    id: str
    status: str
    change_vector: str
    last_modified: str
    collection: str
    document: bytes | None
    written: int | None  # the position of the patch's write among the writer's results; None if it writes nothing


class Receipt(msgspec.Struct, frozen=True):
    """The last command of a request, which stores its results.

    digest: a hash of the request's body.
    keeps_documents: the stored results include the documents that patches have produced.
    """

    name: bytes
    digest: int
    keeps_documents: bool = False
    count: int = 0  # how many commands before it the writer runs
    # Encodes how the results of the request's commands follow from the writer's results. Empty if they are the same.
    outline: bytes = b""

    def after(
        self, count: int, results: Sequence[PatchResult | int], written: Sequence[tuple[PatchResult, int]]
    ) -> Receipt:
        """Return a copy with an outline, for a request whose patches have been turned into `count` writer commands.

        `results` and `written` are the fields of that `PatchRequest`.
        """
        positions = {id(patch): position for patch, position in written}
        outline = [
            result if isinstance(result, int) else _Patched(
                result.id, result.status, result.change_vector, result.last_modified, result.collection,
                result.document if self.keeps_documents else None, positions.get(id(result)),
            )
            for result in results
        ]  # fmt: skip
        return replace(self, count=count, outline=msgspec.msgpack.encode(outline))

    def add(self, batch: Batch) -> None:
        """Append the command that stores this receipt to the batch of its request."""
        count, outline = (self.count, self.outline) if self.outline else (result_count(batch), b"")
        if len(outline) > RECEIPT_SIZE_BYTES_MAX:
            # A receipt that promises more results than it has tells the reader that they were too large to keep.
            _add_own(batch, self.name, 0, _HEAD.pack(self.digest, count + 1, 0))
        else:
            _add_own(batch, self.name, count, _HEAD.pack(self.digest, count, len(outline)) + outline)

    def add_without_results(self, batch: Batch) -> None:
        """Append the command that stores only the fact that the batch was written."""
        _add_own(batch, self.name, 0, _HEAD.pack(self.digest, 1, 0))


def _add_own(batch: Batch, name: bytes, count: int, body: bytes) -> None:
    add_receipts(batch, b"".join((_COUNT.pack(count), _ENTRY.pack(name, len(body)), body)))


def voiding(name: bytes) -> Batch:
    """Return the batch that voids a request id. Writing it raises InvalidArgument if the id is used or has expired."""
    batch = Batch()
    _add_own(batch, name, 0, VOID)
    return batch


def drop_expired(batch: Batch) -> None:
    """Append a command that drops the receipts whose time is over. It is a purge that leaves all tombstones."""
    batch.purge_tombstones(0, 0)


# ---- reading


@with_our_errors
def _value(snapshot: DocumentSnapshot, key: bytes) -> bytes | None:
    return next((value for record_key, value in backup_records(snapshot, False, key, 1) if record_key == key), None)


def find(snapshot: DocumentSnapshot, name: bytes) -> bytes | None:
    """The receipt of this name, which may be VOID."""
    return _value(snapshot, _BY_NAME + name)


def digest_in(receipt: bytes) -> int:
    """Return the digest of a receipt that is not VOID."""
    digest: int = _HEAD.unpack_from(receipt)[0]
    return digest


def take_apart(receipt: bytes) -> tuple[int, bytes, list[bytes]]:
    """Return the number of results that a receipt should have, its outline, and the records of those that it has."""
    _, count, outline_size = _HEAD.unpack_from(receipt)
    outline_end = _HEAD.size + outline_size
    return count, receipt[_HEAD.size : outline_end], [result.record_bytes for result in _split(receipt, outline_end)]


def shared_horizon(snapshot: DocumentSnapshot) -> int:
    """Return the number below which this instance refuses the request ids of a strong database."""
    return int.from_bytes(_value(snapshot, _SHARED_HORIZON) or b"", "little")


def may_have_evicted(snapshot: DocumentSnapshot) -> bool:
    """Return whether a receipt whose time is not over may have been dropped for room."""
    if find(snapshot, _EVICTED_ELSEWHERE) is not None:
        return True
    return int.from_bytes((_value(snapshot, _TOTALS) or b"")[8:16], "little") > _EVICTION_SIZE_BYTES_MIN


def has_expired(snapshot: DocumentSnapshot, name: bytes) -> bool:
    """Whether this instance may have dropped a receipt of this name."""
    if (number := int.from_bytes(name[:8], "big")) >= SHARED_NUMBER_MIN:
        return number < shared_horizon(snapshot)
    # A name begins with an etag. The totals begin with the highest etag of this instance's dropped receipts.
    return number < int.from_bytes((_value(snapshot, _TOTALS) or b"")[:8], "little")


def results_in(
    receipt: bytes, digest: int, read: Callable[[str], StoredDocument | None]
) -> list[CommandResult | PatchResult] | None:
    """Decode the results in a receipt, or return None if they were too large to keep.

    Raises InvalidArgument if `digest` shows that the id was used for another request, and Corrupt for damage.
    """
    try:
        stored_digest, count, outline_size = _HEAD.unpack_from(receipt)
        if stored_digest != digest:
            raise InvalidArgument("the request id was used for another request. Use a new id for each request.")
        writer_results = list(_split(receipt, _HEAD.size + outline_size))
        if len(writer_results) != count:
            return None
        if not outline_size:
            return [*writer_results]
        outline = msgspec.msgpack.decode(receipt[_HEAD.size : _HEAD.size + outline_size], type=list[int | _Patched])
        return [
            writer_results[item] if isinstance(item, int) else _completed(item, writer_results, read)
            for item in outline
        ]
    except (struct.error, msgspec.DecodeError, IndexError) as error:
        raise Corrupt(f"the stored result of the request is damaged: {error}") from None


def _split(receipt: bytes, offset: int) -> Iterator[CommandResult]:
    """Yield the writer's results, which fill a receipt from `offset` to its end."""
    while offset < len(receipt):
        size, id_size, collection_size, entries = _RESULT.unpack_from(receipt, offset)
        needed = _RESULT.size + id_size + collection_size + entries * _VECTOR_ENTRY_SIZE_BYTES
        if not needed <= size <= len(receipt) - offset or entries > _VECTOR_ENTRIES_MAX:
            raise struct.error(f"the sizes at byte {offset} contradict each other")
        yield CommandResult(receipt[offset : offset + size])
        offset += size


def _completed(
    patched: _Patched, simple: Sequence[CommandResult], read: Callable[[str], StoredDocument | None]
) -> PatchResult:
    result = PatchResult(*msgspec.structs.astuple(patched)[:-1])
    if patched.written is not None:
        result.complete(simple[patched.written], read)
    return result


# ---- other instances


@with_our_errors
def outgoing(snapshot: DocumentSnapshot, since: int, until: int) -> bytes:
    """This instance's receipts of the transactions that end after the etag `since` and up to `until`.

    A transaction that changes nothing has the etag of the one before it. Its receipt is included, perhaps for a second
    time, if its name begins with NEVER_EXPIRED.
    """
    start = _BY_ETAG + since.to_bytes(8, "big") + NEVER_EXPIRED
    end = _BY_ETAG + (until + 1).to_bytes(8, "big")
    pieces: list[bytes] = []
    count = min(until - since + 1, GIL_STEP_ITEMS)
    while records := [(key, value) for key, value in backup_records(snapshot, False, start, count) if key < end]:
        # A key is _BY_ETAG, an etag and the receipt's name. A value's last byte is 1 if this instance made the receipt.
        for key, value in records:
            name = key[len(end) :]
            if value[-1] and (receipt := find(snapshot, name)):
                pieces += (_ENTRY.pack(name, len(receipt)), receipt)
        start = records[-1][0] + b"\0"
    return b"".join(pieces)


@with_our_errors
def for_successors(snapshot: DocumentSnapshot, etag: int, room_bytes: int) -> bytes:
    """Return receipts that were stored at an etag or later, in the form of `outgoing`.

    These are all those of cluster-wide batches, and the newest others that fit into `room_bytes`.
    """
    entries = [_ENTRY.pack(_EVICTED_ELSEWHERE, len(VOID)) + VOID] if may_have_evicted(snapshot) else []
    for name in reversed(list(_names_since(snapshot, etag))):
        is_required = name.startswith(CLUSTER_WIDE)
        if not is_required and room_bytes <= 0:
            continue
        if (receipt := find(snapshot, name)) is None:
            continue
        entry = _ENTRY.pack(name, len(receipt)) + receipt
        if not is_required:
            room_bytes -= len(entry)
        if is_required or room_bytes >= 0:
            entries.append(entry)
    return b"".join(entries)


def _names_since(snapshot: DocumentSnapshot, etag: int) -> Iterator[bytes]:
    """Yield the names of the receipts that were stored at an etag or later, the oldest first."""
    start = _BY_ETAG + etag.to_bytes(8, "big")
    name_offset = len(start)
    while keys := [
        key for key, _ in backup_records(snapshot, False, start, GIL_STEP_ITEMS) if key.startswith(_BY_ETAG)
    ]:
        yield from (key[name_offset:] for key in keys)
        start = keys[-1] + b"\0"


def add_arrived(batch: Batch, receipts: bytes) -> None:
    """Add to a batch the receipts that `outgoing` returned on another instance. The writer validates them."""
    if receipts:
        add_receipts(batch, _ARRIVED + receipts)
