"""The bytes of the commands, queries and outcomes of the state machine of keys. See FORMAT.md."""

from __future__ import annotations

import struct

import msgspec

from pynori.shards.messages import Number

# The first byte of a command.
PUT, DELETE, BEGIN_RESTORE, LOAD, FINISH_RESTORE, CANCEL_RESTORE = 1, 2, 3, 4, 5, 6
# Operation, whether there is a condition, sizes of key and idempotency key, time to live. Both keys, the condition and
# the value follow.
CHANGE_HEAD = struct.Struct("<BBHHQ")
CONDITION = struct.Struct("<QQ")
RESTORE_HEAD = struct.Struct("<BQ")  # operation, and the index of the restore's first entry

# The first byte of an outcome.
FOUND, MISSING, MISMATCH, NO_VERSION = 0, 1, 2, 3
OUTCOME = struct.Struct("<BQQ")  # status, term, index
RECORD = struct.Struct("<QQQ")  # what is stored before a value: term, index, and when it expires

GET = ord("g")  # the first byte of a query for the key that follows; all other queries are MessagePack arrays


class _Query(msgspec.Struct, array_like=True):
    pass


class PositionQuery(_Query, tag=1):
    """The applied index."""


class ScanQuery(_Query, tag=2):
    """Up to `count` keys and about `size_bytes`. Values above `value_size_bytes` are left out."""

    prefix: bytes
    after: bytes | None
    count: Number
    size_bytes: Number
    value_size_bytes: Number


class ChangesQuery(_Query, tag=3):
    after: Number
    prefix: bytes


class ExportQuery(_Query, tag=4):
    """A part of an export; without a number, its end."""

    export: Number
    number: Number | None


AnyQuery = PositionQuery | ScanQuery | ChangesQuery | ExportQuery
Item = tuple[bytes, bytes, Number, Number, Number]  # of an export: key, value, term, index, time to live

encode = msgspec.msgpack.Encoder().encode
decode_query = msgspec.msgpack.Decoder(AnyQuery).decode
decode_items = msgspec.msgpack.Decoder(list[Item]).decode
