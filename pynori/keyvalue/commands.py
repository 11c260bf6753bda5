"""The encoding of the commands, queries and outcomes of the key-value state machine. See FORMAT.md.

A *command* is a write, and is stored in a log entry. A *query* is a read, and does not enter the log. An *outcome* is
the result of either. Puts, deletes and gets of hashed keys, and the steps of a restore, have fixed binary layouts. The
other commands and queries are MessagePack arrays, which the structs below define.
"""

from __future__ import annotations

import struct
from typing import NamedTuple

import msgspec

from pynori.keyvalue.messages import Number

# The first byte of a command.
PUT, DELETE, BEGIN_RESTORE, LOAD, FINISH_RESTORE, CANCEL_RESTORE = 1, 2, 3, 4, 5, 6
EXTENDED = 7  # a `Command` in MessagePack follows
# Operation, whether there is a condition, sizes of key and idempotency key, time to live. Both keys, the condition and
# the value follow.
CHANGE_HEAD = struct.Struct("<BBHHQ")
CONDITION = struct.Struct("<QQ")
RESTORE_HEAD = struct.Struct("<BQ")  # operation, and the index of the restore's first entry
FORGET = b"\1"  # after the head of a restore's last entry: drop the idempotency keys too

# The first byte of an outcome.
FOUND, MISSING, MISMATCH, NO_VERSION = 0, 1, 2, 3
LOCK_LOST, LEASE_LOST, TOO_MANY, QUEUED = 4, 5, 6, 7
REUSED = 8  # The idempotency key was used for other values.
OUTCOME = struct.Struct("<BQQ")  # status, term, index
_NUMBERED_OUTCOME = struct.Struct("<BQQQ")
RECORD = struct.Struct("<QQQ")  # what is stored before a value: term, index, and when it expires
# What is stored for an idempotency key before the outcome: DIGEST_MARK, which no status has, and the values' digest.
DIGEST_HEAD = struct.Struct("<BQ")
DIGEST_MARK = 0xFF
KEY_REUSED = "the idempotency key was used for a write of other values, and this one was not applied. Use a new key."

GET = ord("g")  # the first byte of a query for the key that follows; all other queries are MessagePack arrays
ALL_NAMESPACES = b"\0"  # as the namespace of a scan: list the namespaces instead of keys


class Outcome(msgspec.Struct, gc=False):
    """The outcome of a `Command`. FORMAT.md says what `number` and `key` mean for each."""

    status: int
    term: int
    index: int
    number: int = 0
    key: bytes = b""


def pack_outcome(status: int, term: int, index: int, number: int, key: bytes = b"") -> bytes:
    return _NUMBERED_OUTCOME.pack(status, term, index, number) + key


def unpack_outcome(data: bytes) -> Outcome:
    if len(data) == OUTCOME.size:
        return Outcome(*OUTCOME.unpack(data))
    status, term, index, number = _NUMBERED_OUTCOME.unpack_from(data)
    return Outcome(status, term, index, number, data[_NUMBERED_OUTCOME.size :])


class Condition(msgspec.Struct, array_like=True, gc=False):
    """A precondition of a transaction on one key. Every field that is set must hold.

    The version (0, 0) requires that the key does not exist.
    """

    key: bytes
    version: tuple[int, int] | None = None
    value: bytes | None = None
    must_exist: bool = False
    lock_token: int = 0


class Write(NamedTuple):
    """A put of a transaction. It has a TTL or a lease, or neither."""

    key: bytes
    value: bytes
    ttl_ms: int = 0
    lease: int = 0


class Command(msgspec.Struct, array_like=True, gc=False):
    """A change within a namespace; the empty one is the hashed key space."""

    namespace: bytes
    idempotency_key: bytes


class Transaction(Command, tag=1):
    """Conditions, puts and deletions that are applied atomically. `prefixes` deletes all keys with those prefixes.

    With `is_partial`, the transaction has a single prefix, and deletes as many of its keys after `start_after` as the
    limits allow, instead of failing when there are too many.
    """

    conditions: list[Condition] = []
    puts: list[Write] = []
    deletes: list[bytes] = []
    prefixes: list[bytes] = []
    is_partial: bool = False
    start_after: bytes = b""


class GrantLease(Command, tag=2):
    lease: int
    ttl_ms: int


class RenewLease(Command, tag=3):
    lease: int


class RevokeLease(Command, tag=4):
    lease: int


class AcquireLock(Command, tag=5):
    """Takes or renews a lock. `holder` is a random number with which the client identifies itself.

    A renewal neither takes a free lock nor joins the queue.
    """

    key: bytes
    holder: int
    value: bytes
    ttl_ms: int
    may_wait: bool
    is_renewal: bool


class ReleaseLock(Command, tag=6):
    key: bytes
    holder: int


AnyCommand = Transaction | GrantLease | RenewLease | RevokeLease | AcquireLock | ReleaseLock


class _Query(msgspec.Struct, array_like=True):
    pass


class PositionQuery(_Query, tag=1):
    """Asks for the shard's applied index."""


class ScanQuery(_Query, tag=2):
    """Asks for up to `count` keys, and about `size_bytes` in all. Values above `value_size_bytes` are left out."""

    prefix: bytes
    after: bytes | None
    count: Number
    size_bytes: Number
    value_size_bytes: Number
    namespace: bytes = b""


class ChangesQuery(_Query, tag=3):
    """Asks for the changes to keys with `prefix` after the log index `after`.

    If `term` is not 0, the entry at `after` must have that term.
    """

    after: Number
    prefix: bytes
    term: int = 0


class ExportQuery(_Query, tag=4):
    """Asks for the part `number` of the export with the id `export`. A `number` of None ends the export."""

    export: Number
    number: Number | None


class ReadQuery(_Query, tag=5):
    """Asks for several keys of a namespace, as of one instant."""

    namespace: bytes
    keys: list[bytes]


class ListQuery(_Query, tag=6):
    """Asks for a page of a namespace, already encoded as the entries of a gRPC response."""

    namespace: bytes
    prefix: bytes
    after: bytes | None
    count: Number
    keys_only: bool


AnyQuery = PositionQuery | ScanQuery | ChangesQuery | ExportQuery | ReadQuery | ListQuery
Item = tuple[bytes, bytes, Number, Number, Number]  # of an export: key, value, term, index, time to live

encode = msgspec.msgpack.Encoder().encode
decode_command = msgspec.msgpack.Decoder(AnyCommand).decode
decode_query = msgspec.msgpack.Decoder(AnyQuery).decode
decode_items = msgspec.msgpack.Decoder(list[Item]).decode
