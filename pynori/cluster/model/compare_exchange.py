"""The types and the storage keys of compare-exchange values and cluster-wide transactions.

A *compare-exchange value* is stored under a case-insensitive key, with the raft index of the command that last wrote
it. A change must name that index, or 0 for "must not exist". So of several concurrent changes one wins, and the others
are told the winner's value. A value may have an expiration time, by which a second table then lists it.

A *cluster-wide transaction* changes such values and documents atomically. Each of its documents has a *guard*, the
value `rvn-atomic/<id>`. The guard's index is also in the document's change vector, as "TRXN:<index>-<id of the
database's transactions>", so a client that has read the document can name it.

The state keeps a transaction's document commands under its raft index until each instance of the database has applied
them, in the order of the indexes. The documents get the change vector "RAFT:<count>-<id of the group>", where `count`
numbers the document commands of all such transactions of the database.

A guard cannot tell a deleted document from one that no transaction has written, and knows nothing of ordinary writes. A
*checked* transaction rests on a `Basis` instead, for which an instance has compared the documents themselves. Its
writes replace only the `CheckedVersions`.

The transaction of a *session* of RavenDB's clients relies on guards. In a group of several instances it has checked
versions too, and *precedence* over the earlier ordinary writes that they leave out. Without checked versions, a
transaction *overwrites* whatever it finds. That is safe for a single instance, which applies it before the response.

A *place* is a key in one of the state's tables.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from functools import reduce
from typing import Any

import msgspec

from pynori import limits
from pynori.cluster.model.records import group_id, values_id
from pynori.cluster.model.vector_merge import merge_vectors
from pynori.errors import CompareExchangeKeyTooBig, InvalidArgument
from pynori.letters import to_lower

GUARD_INDEX = re.compile(r"TRXN:(\d+)-([A-Za-z0-9+/]+)")
_TRANSACTION_ENTRY = re.compile(r"(RAFT|TRXN):([0-9]{1,20})-([A-Za-z0-9+/]+)")
GUARD_PREFIX = "rvn-atomic/"
POSITION = "cluster transactions"  # of a database: the raft index of the last transaction that it has applied
# Large tables of the state, see TABLES.md.
VALUES = "compare_exchange"
EXPIRY = "compare_exchange_expiry"
TRANSACTIONS = "transactions"
VECTOR_ENTRIES_MAX = 252  # of a checked version. A row holds two more, for `RAFT` and `TRXN`.
_GROUP_ID_SIZE = 22  # characters of base64, among which a "/" may be


class StoredValue(msgspec.Struct, frozen=True):
    """A value as it is kept; `value` is the JSON text that was given: an object with "Object" and "@metadata"."""

    index: int
    key: str  # as it was spelt when it was written
    value: bytes
    expires: int  # ticks of 100 ns since the year 1; 0: never


class ExchangeOutcome(msgspec.Struct, frozen=True):
    """What became of one put or delete."""

    index: int  # of the command if it succeeded, else of the value that is there; 0: none
    value: bytes | None  # after a put the new one, after a delete the old one, after a failure the present one
    successful: bool


class CheckedVersions(msgspec.Struct, frozen=True):
    """The versions that the checking instance had of the documents which a transaction writes.

    One vector stands for all of them as far as the instance had every write that it counts. That keeps a large
    transaction small, and covers no version that the instance lacked.
    """

    common_vector: str
    newer_entries: dict[str, str]  # by id, the entries of a version's vector that may not be claimed for the others
    deleted_collections: dict[str, str]  # by id, the collection of each existing document that is deleted

    def vector_of(self, id: str) -> str:
        """Return a change vector that covers the checked version of a document."""
        return merge_vectors(self.common_vector, self.newer_entries.get(id, ""))


def fit_in_row(*vectors: str) -> bool:
    """Return whether a cluster-wide write has room for the merged entries of some change vectors."""
    try:
        merged = reduce(merge_vectors, vectors, "")
    except InvalidArgument:  # They have more entries than any vector can.
        return False
    return merged.count(",") < VECTOR_ENTRIES_MAX


class Transaction(msgspec.Struct, frozen=True):
    """Document commands of one cluster-wide transaction, for the instances of the database to apply."""

    index: int
    first: int  # number of its first document command among those of all transactions of the database
    guarded: bool
    commands: list[DocumentCommand]
    ticks: int = 0  # when it was proposed, in units of 100 ns since the year 1; 0 if that is not known
    checked: CheckedVersions | msgspec.UnsetType = msgspec.UNSET  # unless it overwrites
    has_precedence: bool | msgspec.UnsetType = msgspec.UNSET  # True for a session's transaction with `checked`


class DocumentCommand(msgspec.Struct, frozen=True, gc=False):
    """A put, or a delete when `document` is None."""

    id: str
    document: str | None


class Basis(msgspec.Struct, frozen=True):
    """What one instance has checked for a transaction: some documents, as they were at a raft index."""

    database: str  # the name of its group
    group: str  # the id of that group
    node: str
    since: int  # it had applied all transactions up to this raft index
    ids: list[str]
    versions: CheckedVersions | None = None  # None if it does not limit what the transaction replaces
    has_precedence: bool = False  # The versions are those of a session, which may include documents outside `ids`.


class Cell(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """The JSON form in which a value is stored."""

    index: int
    key: str
    value: msgspec.Raw
    expires: int = 0


class _CommandId(msgspec.Struct, gc=False):
    id: str


class _CommandIds(msgspec.Struct, gc=False):
    """A `Transaction` of which only the ids are decoded."""

    commands: list[_CommandId]


_decode_command_ids = msgspec.json.Decoder(list[_CommandIds]).decode
_decode_cell = msgspec.json.Decoder(Cell).decode
_decode_cells = msgspec.json.Decoder(list[Cell]).decode
read_transaction = msgspec.json.Decoder(Transaction).decode


def read_written_ids(rows: Sequence[bytes]) -> list[str]:
    """Return the ids that some stored transactions write, without decoding their documents."""
    transactions = _decode_command_ids(b"[%b]" % b",".join(rows))
    return [command.id for transaction in transactions for command in transaction.commands]


def read_stored(data: bytes) -> StoredValue:
    cell = _decode_cell(data)
    return StoredValue(cell.index, cell.key, bytes(cell.value), cell.expires)


def read_all_stored(rows: Sequence[bytes]) -> list[StoredValue]:
    """Return what `read_stored` makes of each row, in one call of the decoder."""
    return [StoredValue(cell.index, cell.key, bytes(cell.value), cell.expires) for cell in read_cells(rows)]


def read_cells(rows: Sequence[bytes]) -> list[Cell]:
    """Decode rows without copying their values."""
    return _decode_cells(b"[%b]" % b",".join(rows))


def stored_bytes(value: StoredValue) -> bytes:
    return msgspec.json.encode(Cell(value.index, value.key, msgspec.Raw(value.value), value.expires))


def guard_index(change_vector: str, transactions_id: str) -> int:
    """The index that a document's guard had when the document got this change vector; 0: it had none."""
    return next((int(index) for index, id in GUARD_INDEX.findall(change_vector) if id == transactions_id), 0)


def has_later_transaction(change_vector: str, earlier_vector: str) -> bool:
    """Return whether a change vector includes a cluster-wide transaction that another one does not."""
    earlier = {(tag, id): int(number) for tag, number, id in _TRANSACTION_ENTRY.findall(earlier_vector)}
    entries = _TRANSACTION_ENTRY.findall(change_vector)
    return any(int(number) > earlier.get((tag, id), 0) for tag, number, id in entries)


def check_key(key: str) -> str:
    """Return a key unchanged, or raise InvalidArgument if it is empty and CompareExchangeKeyTooBig if too long."""
    if not key:
        raise InvalidArgument("a compare-exchange key must not be empty")
    size_bytes = len(key.encode("utf-8", "surrogatepass"))
    if size_bytes > limits.COMPARE_EXCHANGE_KEY_SIZE_BYTES_MAX:
        raise CompareExchangeKeyTooBig(
            f"the compare-exchange key '{key[:40]}...' has {size_bytes} bytes, at most "
            f"COMPARE_EXCHANGE_KEY_SIZE_BYTES_MAX = {limits.COMPARE_EXCHANGE_KEY_SIZE_BYTES_MAX} are allowed"
        )
    return key


# ---------------------------------------------------------------- keys of the tables


def value_place(record: Mapping[str, Any], key: str) -> str:
    """Return the key in the table VALUES for a database's compare-exchange key."""
    return f"{values_id(record)}/{to_lower(key)}"


def group_of(place: str) -> str:
    """The id of the group to which the value at a place belongs."""
    return place[: place.index("/", _GROUP_ID_SIZE)]


def expiry_place(expires: int, place: str) -> str:
    """Where the table EXPIRY notes that the value at `place` expires."""
    return f"{expires:016x}/{place}"


def expiring(expiry: str) -> tuple[int, str]:
    """Split a key of the table EXPIRY into the time of expiration and the value's place."""
    expires, _, place = expiry.partition("/")
    return int(expires, 16), place


def transaction_place(record: Mapping[str, Any], index: int) -> str:
    """Where a transaction of a database lies in the table TRANSACTIONS."""
    return f"{group_id(record)}/{index:016x}"


def transaction_index(place: str) -> int:
    """The raft index of the transaction at a place."""
    return int(place.rpartition("/")[2], 16)
